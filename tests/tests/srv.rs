//! Members of a new cluster that find each other through DNS SRV records.

use std::path::{Path, PathBuf};
use std::process::Output;

use holdfast_tests::dns::NameServer;
use holdfast_tests::process::{Program, Server, built, ctl_command};
use holdfast_tests::wait::until_logged;

fn members(scratch: &Path, count: usize) -> Vec<Server> {
    let name = |n: usize| format!("m{n}");
    (1..=count).map(|n| Server::new(Program::holdfast(), &scratch.join(name(n)), &name(n))).collect()
}

/// Sets the only name server of the member's resolver.
fn set_name_server(path: &Path, server: NameServer) {
    std::fs::write(path, format!("nameserver {}\n", server.serve())).expect("scratch is writable");
}

/// Starts a name server with the peer ports of these members. It truncates its responses over UDP.
fn resolv_conf(scratch: &Path, domain: &str, ports: &[u16]) -> PathBuf {
    let records = ports.iter().map(|port| (format!("_etcd-server._tcp.{domain}"), *port, "localhost"));
    let path = scratch.join("resolv.conf");
    set_name_server(
        &path,
        NameServer { records: records.collect(), truncates_udp: true, failing: Vec::new() },
    );
    path
}

fn ctl(server: &Server, args: &[&str]) -> String {
    let mut command = ctl_command(&built("holdfastctl"), &server.endpoint());
    command.args(args);
    let Output { status, stdout, stderr } = command.output().expect("the tool was built");
    assert!(status.success(), "{args:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8_lossy(&stdout).into_owned()
}

#[test]
fn three_members_find_each_other_by_truncated_responses_and_do_not_query_again() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut members = members(scratch.path(), 3);
    let ports: Vec<u16> = members.iter().map(|member| member.peer_port).collect();
    let path = resolv_conf(scratch.path(), "example.test", &ports);
    for member in &mut members {
        member.bootstrap(&["--discovery-srv", "example.test", "--initial-cluster-token", "by-dns"]);
        member.set_variable("HOLDFAST_RESOLV_CONF", &path.to_string_lossy());
        member.spawn();
    }
    members.iter_mut().for_each(Server::wait_ready);
    assert_eq!(ctl(&members[0], &["put", "a", "1"]), "OK\n");
    let list = ctl(&members[0], &["member", "list"]);
    for n in 1..4 {
        assert!(list.contains(&format!(", started, m{n}, http://localhost:")), "{list}");
    }
    // A restarted member has its cluster's members on disk, so it does not need the records.
    std::fs::write(&path, "nameserver 127.0.0.1:9\n").expect("scratch is writable");
    members[1].kill();
    members[1].spawn();
    members[1].wait_ready();
    assert_eq!(ctl(&members[1], &["get", "a", "--print-value-only"]), "1\n");
}

#[test]
fn member_without_srv_record_reports_that() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = resolv_conf(scratch.path(), "example.test", &[9]);
    for (domain, text) in [
        ("example.test", "cannot find local etcd member \\\"m1\\\" in SRV records"),
        (
            "other.test",
            "error querying DNS SRV records for _etcd-server lookup _etcd-server._tcp.other.test: no such host",
        ),
    ] {
        let mut member = members(&scratch.path().join(domain), 1).remove(0);
        std::fs::create_dir_all(scratch.path().join(domain)).expect("scratch is writable");
        member.bootstrap(&["--discovery-srv", domain]);
        member.set_variable("HOLDFAST_RESOLV_CONF", &path.to_string_lossy());
        member.spawn();
        assert_eq!(member.wait_end().code(), Some(1));
        assert!(member.log().contains(text), "{}", member.log_tail());
    }
}

/// A member that knew only some of the records would form a smaller cluster and accept writes.
#[tokio::test]
async fn member_waits_until_all_srv_records_exist() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut member = members(scratch.path(), 1).remove(0);
    let path = scratch.path().join("resolv.conf");
    let plain = "_etcd-server._tcp.a.test".to_owned();
    let secure = "_etcd-server-ssl._tcp.a.test".to_owned();
    let complete =
        NameServer { records: vec![(plain.clone(), member.peer_port, "localhost")], ..Default::default() };
    let mut unknown_target = complete.clone();
    unknown_target.records.push((plain, 1, "no-such-host.invalid"));
    member.bootstrap(&["--discovery-srv", "a.test"]);
    member.set_variable("HOLDFAST_RESOLV_CONF", &path.to_string_lossy());

    set_name_server(&path, NameServer { failing: vec![secure], ..complete.clone() });
    member.spawn();
    until_logged(&member, &["_etcd-server-ssl._tcp.a.test: name server 127.0.0.1: server misbehaving"]).await;
    set_name_server(&path, unknown_target);
    until_logged(&member, &["lookup no-such-host.invalid: "]).await;
    assert!(!member.log().contains("starting local member"), "{}", member.log_tail());
    set_name_server(&path, complete);
    member.wait_ready();
    assert_eq!(ctl(&member, &["member", "list"]).lines().count(), 1);
}

#[test]
fn address_in_both_srv_services_is_refused() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut member = members(scratch.path(), 1).remove(0);
    let path = scratch.path().join("resolv.conf");
    let services = ["_etcd-server._tcp.a.test", "_etcd-server-ssl._tcp.a.test"];
    let records = services.map(|service| (service.to_owned(), 9, "localhost")).into();
    set_name_server(&path, NameServer { records, ..Default::default() });
    member.bootstrap(&["--discovery-srv", "a.test"]);
    member.set_variable("HOLDFAST_RESOLV_CONF", &path.to_string_lossy());
    member.spawn();
    assert_eq!(member.wait_end().code(), Some(1));
    let text = "both _etcd-server-ssl._tcp.a.test and _etcd-server._tcp.a.test name localhost:9";
    assert!(member.log().contains(text), "{}", member.log_tail());
}
