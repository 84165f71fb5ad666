//! Values that have a meaning of their own in Go's programs. `special_values.txt` states it for each flag.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use holdfast_ctl::cli::spec::{Spec, ValueKind};
use holdfast_ctl::command::table;
use holdfast_tests::client::Client;
use holdfast_tests::process::{built, clear_settings, ctl_command, run_ctl};
use holdfast_tests::proxy_process::{ProxyProcess, free_address};
use holdfast_tests::wait::{CTL_TIMEOUTS, until};

use super::effects::{mentions, test_source};
use super::setup::Site;

/// The kinds of flags that need a row.
const KINDS: [ValueKind; 4] = [ValueKind::Duration, ValueKind::Int, ValueKind::Texts, ValueKind::Uint];

/// Each flag with its command, and its evidence.
fn rows() -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("special_values.txt").lines();
    let row = |line: &'static str| match line.split(" | ").collect::<Vec<_>>()[..] {
        [flag, _meaning, evidence] => (flag, evidence),
        _ => panic!("special_values.txt: invalid row: {line}"),
    };
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(row).collect()
}

fn collect_from_table(command: &str, spec: &Spec, found: &mut BTreeSet<String>) {
    let flags = spec.flags.iter().filter(|flag| KINDS.contains(&flag.kind));
    found.extend(flags.map(|flag| format!("{command} --{}", flag.name)));
    for spec in spec.commands {
        collect_from_table(&format!("{command} {}", spec.name()), spec, found);
    }
}

/// The table of `holdfastutl` is in its program, so this reads its help.
fn collect_from_help(words: &[&str], found: &mut BTreeSet<String>) {
    let print = |last: &str| {
        let output = Command::new(built("holdfastutl")).args(&words[1..]).arg(last).output();
        String::from_utf8(output.expect("the tool was built").stdout).expect("text")
    };
    let help = print("--help");
    let flags = if words.len() == 1 { print("options") } else { help.clone() };
    for line in flags.lines() {
        let mut parts = line.split_whitespace().skip_while(|part| !part.starts_with("--"));
        if let (Some(flag), Some(kind)) = (parts.next(), parts.next())
            && KINDS.map(ValueKind::name).contains(&kind)
        {
            found.insert(format!("{} {flag}", words.join(" ")));
        }
    }
    let commands = help.lines().skip_while(|line| *line != "Available Commands:").skip(1);
    for name in commands.map_while(|line| line.split_whitespace().next()) {
        collect_from_help(&[words, &[name]].concat(), found);
    }
}

#[test]
fn table_has_exactly_the_numbers_durations_and_lists_of_the_tools() {
    let mut found = BTreeSet::new();
    collect_from_table("holdfastctl", &table::ROOT, &mut found);
    collect_from_table("holdfast", &holdfast_proxy::ROOT, &mut found);
    collect_from_help(&["holdfastutl"], &mut found);
    let listed: BTreeSet<String> = rows().into_iter().map(|(flag, _)| flag.to_owned()).collect();
    let different: Vec<_> = found.symmetric_difference(&listed).collect();
    assert!(different.is_empty(), "add these to special_values.txt, or remove them: {different:?}");
}

#[test]
fn evidence_of_each_row_uses_its_flag() {
    for (flag, evidence) in rows() {
        let name = flag.rsplit(' ').next().expect("a split has a last part");
        let is_used = match evidence.split_once("::") {
            Some((path, test)) => {
                let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(path);
                let file = std::fs::read_to_string(path).unwrap_or_default();
                test_source(&file, test).is_some_and(|source| mentions(source, name))
            }
            None if evidence == "recorded" => {
                let mut lines = include_str!("../../golden/ctl/special_values.txt").lines();
                lines.any(|line| flag.split(' ').skip(1).all(|word| mentions(line, word)))
            }
            None => ["source", "own"].contains(&evidence),
        };
        assert!(is_used, "{flag}: {evidence}");
    }
}

#[test]
fn variables_are_read_as_by_pflag() {
    let site = Site::new();
    let server = site.start("one", &[]);
    let run = |variables: &[(&str, &str)], args: &[&str]| {
        let mut command = Command::new(built("holdfastctl"));
        clear_settings(&mut command);
        command.env("ETCDCTL_ENDPOINTS", format!("\"{}\"\r", server.endpoint()));
        let output = command.envs(variables.iter().copied()).args(args).output().expect("the tool was built");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    // An invalid boolean is false, so that a quoted "false" does not turn TLS off.
    let variables = [("ETCDCTL_INSECURE_TRANSPORT", "\"false\""), ("ETCDCTL_KEEPALIVE_TIME", "30")];
    let (is_ok, printed) = run(&variables, &[&CTL_TIMEOUTS[..], &["--debug", "get", "k"]].concat());
    assert!(is_ok && printed.contains("ETCDCTL_INSECURE_TRANSPORT=false\n"), "{printed}");
    assert!(printed.contains("ETCDCTL_KEEPALIVE_TIME=0s\n"), "{printed}");
    let (_, printed) = run(&[("ETCDCTL_COMMAND_TIMEOUT", "30")], &["--debug", "get", "k"]);
    assert!(printed.contains("ETCDCTL_COMMAND_TIMEOUT=5s\n"), "{printed}");
}

#[tokio::test]
async fn mirror_without_a_limit_copies_a_revision_as_one() {
    let site = Site::new();
    let (source, destination) = (site.start("source", &[]), site.start("destination", &[]));
    let (mut from, mut to) = (Client::new(&source.endpoint()), Client::new(&destination.endpoint()));
    for key in ["a", "b"] {
        from.put(key, "v").await.expect("it serves");
    }
    let mut command = ctl_command(&built("holdfastctl"), &source.endpoint());
    command.args(["make-mirror", "--max-txn-ops=0", "--rev=-1", &destination.endpoint()]);
    let mut mirror = command.stdout(Stdio::null()).spawn().expect("the tool was built");
    until("the keys are copied", async || to.get("b", 0).await.is_ok_and(|found| found.is_some())).await;
    assert!(run_ctl(&built("holdfastctl"), &source, &["del", "a", "c"]).0);
    until("the keys are deleted", async || to.get("b", 0).await.is_ok_and(|found| found.is_none())).await;
    mirror.kill().expect("it is a child process");
    mirror.wait().expect("it is a child process");
    // Two puts, and one transaction.
    assert_eq!(to.put("c", "v").await.expect("it serves"), 5);
}

#[tokio::test]
async fn proxies_accept_quoted_endpoints_and_limits_of_0() {
    let site = Site::new();
    let server = site.start("one", &[]);
    let endpoints = ["--endpoints", &format!("\"{}\"", server.endpoint())];
    let gateway = ProxyProcess::start("gateway", &endpoints, None);
    // An empty host stands for all addresses.
    let address = free_address();
    let listen = ["--listen-addr", &format!(":{}", address.port()), "--listen-cipher-suites="];
    let limits = ["--max-concurrent-streams=0", "--max-recv-bytes=0", "--max-send-bytes=-1"];
    let proxy =
        ProxyProcess::start_at(address, "grpc-proxy", &[&endpoints[..], &listen, &limits].concat(), None);
    for proxy in [gateway, proxy] {
        let mut client = Client::new(&proxy.endpoint());
        client.put("k", "v").await.expect("it serves");
        assert!(client.get("k", 0).await.expect("it serves").is_some());
    }
}

#[tokio::test]
async fn proxies_repeat_a_task_with_a_negative_interval_at_once() {
    let endpoints = format!("--endpoints={}", free_address());
    let gateway = ProxyProcess::start("gateway", &[&endpoints, "--retry-delay=-1s"], None);
    let _client = TcpStream::connect(gateway.address).expect("it listens");
    until("an attempt fails", async || gateway.log().contains("failed to activate endpoint")).await;

    let site = Site::new();
    let server = site.start("one", &[]);
    let endpoints = format!("--endpoints=127.0.0.1:{}", server.client_port);
    let proxy = ProxyProcess::start("grpc-proxy", &[&endpoints, "--endpoints-auto-sync-interval=-1s"], None);
    until("the endpoints are replaced", async || proxy.log().contains("set etcd endpoints by autoSync"))
        .await;
}
