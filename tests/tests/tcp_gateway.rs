//! `holdfast gateway start`: forwards connections to any server that is reachable.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{ChildStdout, Command, Output, Stdio};

use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::dns;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, Server, built, http_get};
use holdfast_tests::proxy_process::ProxyProcess;
use holdfast_tests::wait::until;

fn start(flags: &[&str], name_server: Option<&Path>) -> ProxyProcess {
    ProxyProcess::start("gateway", flags, name_server)
}

#[tokio::test]
async fn clients_continue_while_one_server_is_down() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let endpoints = cluster.endpoints().join(",");
    let gateway = start(&["--endpoints", &endpoints, "--retry-delay=200ms"], None);
    for index in 0..3 {
        cluster.members[index].kill();
        // Connections alternate between the servers, so one of these would have gone to the stopped one. Unlike
        // holdfastctl, this client does not connect again after a failure.
        for _ in 0..4 {
            assert!(http_get(gateway.address.port(), "/version").is_some(), "{}", gateway.log());
        }
        cluster.leader().await;
        assert_eq!(gateway.run_ctl(&["put", "a", "1"]), "OK\n");
        cluster.members[index].spawn();
        cluster.members[index].wait_ready();
        until("the server is used again", async || gateway.log().matches("\"activated\"").count() > index)
            .await;
    }
}

#[test]
fn watch_works_through_the_gateway() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let gateway = start(&["--endpoints", &server.endpoint()], None);
    let mut watch =
        gateway.ctl(&["watch", "k", "--rev=1"]).stdout(Stdio::piped()).spawn().expect("the tool was built");
    let mut lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    let next = |lines: &mut std::io::Lines<BufReader<ChildStdout>>| {
        (0..3).map(|_| lines.next().expect("an event").expect("text")).collect::<Vec<_>>()
    };
    for value in ["1", "2"] {
        gateway.run_ctl(&["put", "k", value]);
        assert_eq!(next(&mut lines), ["PUT", "k", value]);
    }
    watch.kill().expect("it is a child process");
    watch.wait().expect("it is a child process");
}

#[test]
fn endpoints_are_found_by_their_srv_records() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let names = dns::serve(vec![("_etcd-client-blue._tcp.example.test".to_owned(), server.client_port)]);
    let resolv_conf = scratch.path().join("resolv.conf");
    std::fs::write(&resolv_conf, format!("nameserver {names}\n")).expect("scratch is writable");
    let srv = ["--discovery-srv=example.test", "--discovery-srv-name=blue", "--insecure-discovery"];
    let gateway = start(&srv, Some(&resolv_conf));
    assert_eq!(gateway.run_ctl(&["put", "a", "1"]), "OK\n");
}

#[test]
fn endpoints_of_srv_records_need_a_certificate_for_the_domain() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = |name: &str| scratch.path().join(name);
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let hosts = ["example.test", "127.0.0.1"];
    let (ours, other) = (Authority::new("ours"), Authority::new("other"));
    let ca = text(&ours.write(&path("ca.pem")));
    let schemes = Schemes { client: "https", peer: "http" };
    let servers = [("trusted", &ours), ("untrusted", &other)].map(|(name, authority)| {
        let pair = authority.issue(&path(name), name, &hosts);
        let flags = ["--cert-file", &text(&pair.cert), "--key-file", &text(&pair.key)];
        let directory = path(&format!("{name}-server"));
        std::fs::create_dir(&directory).expect("scratch is writable");
        Server::start_as(Program::holdfast(), schemes, &directory, &flags)
    });
    let service = "_etcd-client-ssl._tcp.example.test";
    let names = dns::serve(servers.iter().map(|server| (service.to_owned(), server.client_port)).collect());
    let resolv_conf = path("resolv.conf");
    std::fs::write(&resolv_conf, format!("nameserver {names}\n")).expect("scratch is writable");
    let gateway = start(&["--discovery-srv=example.test", "--trusted-ca-file", &ca], Some(&resolv_conf));
    // Clients alternate between the servers if there are several.
    for n in 0..4 {
        let put = ["put", "a", &n.to_string(), "--cacert", &ca];
        assert_eq!(gateway.run_ctl(&put), "OK\n");
    }
    let refused = format!("localhost:{}", servers[1].client_port);
    let log = gateway.log();
    let is_refusal = |line: &str| line.contains("failed to validate") && line.contains(&refused);
    assert!(log.lines().any(is_refusal), "{log}");
}

#[test]
fn invalid_settings_are_reported_with_exit_code_1() {
    let cases: [(&[&str], &str); 6] = [
        (&["start", "--endpoints="], "no endpoints found"),
        (&["start", "--endpoints=nohost"], "error parsing endpoint \"nohost\""),
        (&["start", "--listen-addr=nowhere"], "failed to validate listen address: nowhere"),
        (
            &["start", "--listen-addr=127.0.0.1:2379"],
            "SRV or endpoint (127.0.0.1:2379->127.0.0.1:2379) should not resolve to the gateway listen addr \
             (127.0.0.1:2379)",
        ),
        (
            &["start", "--endpoints=no.such.host.invalid:1"],
            "failed to resolve endpoint host: no.such.host.invalid",
        ),
        (&["start", "--nosuch"], "unknown flag: --nosuch"),
    ];
    for (args, text) in cases {
        let mut command = Command::new(built("holdfast"));
        let Output { status, stdout, stderr } =
            command.arg("gateway").args(args).stdin(Stdio::null()).output().expect("the program was built");
        let printed = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert_eq!(status.code(), Some(1), "{args:?}: {printed}");
        assert!(printed.contains(text), "{args:?}: {printed}");
    }
}
