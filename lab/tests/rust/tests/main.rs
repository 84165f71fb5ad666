//! The client is `etcdctl`, so that the project compiles nothing but the crate under test.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use holdfast_lab::{Cluster, Error};

fn etcdctl(etcd: &Cluster, arguments: &str) -> Child {
    let mut command = Command::new("etcdctl");
    command.env("ETCDCTL_ENDPOINTS", etcd.member("follower").unwrap().endpoint);
    command.args(arguments.split(' ')).stdout(Stdio::piped()).spawn().unwrap()
}

fn output(etcd: &Cluster, arguments: &str) -> String {
    String::from_utf8(etcdctl(etcd, arguments).wait_with_output().unwrap().stdout).unwrap()
}

/// Waits until `etcdctl lock job` has the lock, and returns its lease.
fn locked(client: &mut Child) -> i64 {
    let key = BufReader::new(client.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    i64::from_str_radix(key.strip_prefix("job/").unwrap(), 16).unwrap()
}

#[test]
fn holder_dies_and_the_waiter_gets_the_lock() {
    let etcd = Cluster::start().unwrap();
    etcd.kill("leader").unwrap();
    let mut holder = etcdctl(&etcd, "lock --ttl=3600 job");
    locked(&mut holder);
    let mut waiter = etcdctl(&etcd, "lock --ttl=3600 job");
    while output(&etcd, "get --prefix job").matches("job/").count() < 2 {}
    holder.kill().unwrap();
    holder.wait().unwrap();
    etcd.elapse(Duration::from_secs(7200)).unwrap();
    etcd.expire_lease(locked(&mut waiter)).unwrap();
    assert!(!waiter.wait().unwrap().success());
}

#[test]
fn each_action_is_understood() -> Result<(), Error> {
    let etcd = Cluster::start_with(5, &[])?;
    assert_eq!(etcd.endpoints().len(), 5);
    let grant =
        || i64::from_str_radix(output(&etcd, "lease grant 60").split(' ').nth(1).unwrap(), 16).unwrap();
    etcd.freeze()?;
    etcd.save("start")?;
    etcd.expire_lease(grant())?;
    etcd.revoke_lease(grant())?;
    etcd.load("start")?;
    etcd.elapse(Duration::from_millis(20))?;
    etcd.advance(Duration::from_millis(20))?;
    etcd.unfreeze()?;
    etcd.compact()?;
    etcd.move_leader("follower")?;
    etcd.close_connections()?;
    etcd.lose_replies(1)?;
    etcd.slow_disk("n1", Duration::from_millis(20))?;
    etcd.fill_disk("n1")?;
    etcd.pause("n2")?;
    etcd.isolate("n3")?;
    etcd.heal()?;
    etcd.restart("n1")?;
    etcd.drop_quorum()?;
    etcd.reset()?;
    assert!(etcd.report()?.contains("20ms has passed"));
    assert!(etcd.act("isolat n1").unwrap_err().to_string().contains("did you mean `isolate`"));
    let refused = Cluster::start_with(3, &["--max-txn-opps=1"]).unwrap_err();
    assert!(refused.to_string().contains("max-txn-opps"), "{refused}");
    Ok(())
}

#[test]
fn ending() -> Result<(), Error> {
    let etcd = Cluster::start()?;
    etcd.kill("n2")?;
    let ending = std::env::var("ENDING").unwrap_or_default();
    if ending == "kill" {
        std::process::exit(137);
    }
    assert_ne!(ending, "fail");
    Ok(())
}
