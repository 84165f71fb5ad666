//! Members of a new cluster that find each other through a discovery service, which is a Holdfast or a real etcd.

use std::path::Path;
use std::process::Output;

use holdfast_report::skip;
use holdfast_tests::cluster::STEADY;
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, Server, built, ctl_command};

fn ctl(server: &Server, flags: &[&str], args: &[&str]) -> String {
    let mut command = ctl_command(&built("holdfastctl"), &server.endpoint());
    command.args(flags).args(args);
    let Output { status, stdout, stderr } = command.output().expect("the tool was built");
    assert!(status.success(), "{args:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8_lossy(&stdout).into_owned()
}

fn size_key(token: &str) -> String {
    format!("/_etcd/registry/{token}/_config/size")
}

/// A member that only has the address of the discovery service.
fn member(scratch: &Path, name: &str, service: &Server, token: &str) -> Server {
    let mut member = Server::new(Program::holdfast(), &scratch.join(name), name);
    member.bootstrap(&["--discovery-token", token, "--discovery-endpoints", &service.endpoint()]);
    member.set_flags(STEADY);
    member
}

/// Checks that a member exits with code 1 and logs the reason.
fn check_refused(member: &mut Server, why: &str) {
    member.spawn();
    assert_eq!(member.wait_end().code(), Some(1));
    let log = member.log();
    assert!(log.contains(why), "{why}: {}", member.log_tail());
    assert!(log.contains("do not reuse discovery token"), "{}", member.log_tail());
}

/// Checks a cluster of three members and one of a single member, and then members that start too late, have a wrong
/// token or restart.
fn check_discovery(program: Program) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut service = Server::start(program, scratch.path(), &[]);
    ctl(&service, &[], &["put", &size_key("three"), "3"]);
    let names = ["m1", "m2", "m3"];
    let mut members = names.map(|name| member(scratch.path(), name, &service, "three"));
    members.iter_mut().for_each(Server::spawn);
    members.iter_mut().for_each(Server::wait_ready);
    assert_eq!(ctl(&members[0], &[], &["put", "a", "1"]), "OK\n");
    let list = ctl(&members[0], &[], &["member", "list"]);
    assert_eq!(list.lines().count(), 3, "{list}");
    names.iter().for_each(|name| assert!(list.contains(&format!(", started, {name}, ")), "{list}"));

    check_refused(&mut member(scratch.path(), "late", &service, "three"), "discovery: cluster is full");
    check_refused(&mut member(scratch.path(), "lost", &service, "unknown"), "discovery: size key not found");
    ctl(&service, &[], &["put", &size_key("odd"), "many"]);
    check_refused(&mut member(scratch.path(), "odd", &service, "odd"), "discovery: size key is bad");

    ctl(&service, &[], &["put", &size_key("one"), "1"]);
    let mut alone = member(scratch.path(), "alone", &service, "one");
    alone.spawn();
    alone.wait_ready();
    assert_eq!(ctl(&alone, &[], &["member", "list"]).lines().count(), 1);

    // A restarted member has its cluster's members on disk, so it does not need the service.
    service.kill();
    members[1].kill();
    members[1].spawn();
    members[1].wait_ready();
    assert_eq!(ctl(&members[1], &[], &["get", "a", "--print-value-only"]), "1\n");
    assert!(members[1].log().contains("discovery token is ignored since cluster already initialized"));
}

#[test]
fn members_discover_each_other_through_holdfast() {
    check_discovery(Program::holdfast());
}

#[test]
fn members_discover_each_other_through_etcd() {
    match real_etcd() {
        Ok(etcd) => check_discovery(etcd),
        Err(why) => skip(why),
    }
}

/// Members that start while the service is down join once it is available. The service requires a certificate and a
/// password.
#[test]
fn discovery_waits_for_a_service_with_tls_and_users() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = |name: &str| scratch.path().join(name);
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let authority = Authority::new("ours");
    let ca = text(&authority.write(&path("ca.pem")));
    let pair = authority.issue(&path("service"), "service", &["127.0.0.1"]);
    let (cert, key) = (text(&pair.cert), text(&pair.key));
    let secure = ["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &ca, "--client-cert-auth"];
    let schemes = Schemes { client: "https", peer: "http" };
    let mut service = Server::start_as(Program::holdfast(), schemes, scratch.path(), &secure);
    let credentials = ["--cacert", &ca, "--cert", &cert, "--key", &key];
    ctl(&service, &credentials, &["put", &size_key("t"), "1"]);
    ctl(&service, &credentials, &["user", "add", "root:secret"]);
    ctl(&service, &credentials, &["user", "grant-role", "root", "root"]);
    ctl(&service, &credentials, &["auth", "enable"]);

    // The password is sent with the first connection, which must wait for the service.
    let mut flags = vec!["--discovery-cacert", &ca, "--discovery-cert", &cert, "--discovery-key", &key];
    flags.extend(["--discovery-dial-timeout", "60s", "--discovery-user"]);
    let mut unauthorized = member(scratch.path(), "unauthorized", &service, "t");
    unauthorized.bootstrap(&[&flags[..], &["root:wrong"]].concat());
    check_refused(&mut unauthorized, "authentication failed, invalid user ID or password");

    service.kill();
    let mut waiting = member(scratch.path(), "waiting", &service, "t");
    waiting.bootstrap(&[&flags[..], &["root:secret"]].concat());
    waiting.spawn();
    service.spawn();
    waiting.wait_ready();
    assert_eq!(ctl(&waiting, &[], &["member", "list"]).lines().count(), 1);
}
