//! `holdfastctl` has the same output and exit code as etcdctl, for each command and format.
//!
//! `golden/ctl/*.txt` contain the output of the real etcdctl 3.7.4 with a real etcd 3.7.4. `UPDATE=1` records it again
//! if both are installed.

use std::io::{BufRead, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use holdfast_report::{is_installed, or_skip, skip};
use holdfast_tests::cli_command::{self, CliRunner};
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::etcd::{etcdctl, real_etcd};
use holdfast_tests::foreign::in_terminal;
use holdfast_tests::process::{Program, Server, Signal, built, ctl_command, send_signal};
use holdfast_tests::wait::{CTL_TIMEOUTS, block_until, until};

/// Files whose output depends on etcd's storage, such as the size of its database.
const ONLY_WITH_ETCD: &[&str] = &["sizes"];

/// Ids are derived from these, so they are the same for each server and run.
const FLAGS: &[&str] = &[
    "--initial-advertise-peer-urls",
    "http://127.0.0.1:1",
    "--initial-cluster",
    "default=http://127.0.0.1:1",
];

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/ctl")
}

/// Runs each file on a new server. Returns path, expected and actual output.
fn run_all(program: &Path, server: &Program, excluded: &[&str]) -> Vec<(PathBuf, String, String)> {
    let mut all = Vec::new();
    for (name, path) in cli_command::files(&golden()) {
        if excluded.contains(&name.as_str()) {
            continue;
        }
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let running = Server::start(server.clone(), scratch.path(), FLAGS);
        // Messages contain the name by which the program was called.
        let link = scratch.path().join("etcdctl");
        std::os::unix::fs::symlink(program, &link).expect("scratch is writable");
        let runner =
            CliRunner { program: link, port: running.client_port, scratch: scratch.path().to_owned() };
        let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        let found = cli_command::run(&runner, &text);
        all.push((path, text, found));
    }
    assert!(!all.is_empty(), "no files in {}", golden().display());
    all
}

fn check(runs: Vec<(PathBuf, String, String)>) {
    let mut failures = Vec::new();
    for (path, expected, found) in runs {
        if let Some(difference) = cli_command::difference(&expected, &found) {
            failures.push(format!("{}:\n{difference}", path.display()));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn holdfastctl_output_matches_the_recorded_one() {
    check(run_all(&built("holdfastctl"), &Program::holdfast(), ONLY_WITH_ETCD));
}

#[test]
fn holdfastctl_output_matches_with_a_real_etcd() {
    match real_etcd() {
        Ok(etcd) => check(run_all(&built("holdfastctl"), &etcd, &[])),
        Err(why) => skip(why),
    }
}

#[test]
fn recorded_output_is_that_of_etcdctl() {
    let Some((etcdctl, etcd)) = or_skip(etcdctl()).zip(or_skip(real_etcd())) else { return };
    let runs = run_all(&etcdctl, &etcd, &[]);
    if std::env::var_os("UPDATE").is_some() {
        for (path, _, found) in runs {
            std::fs::write(&path, found).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        }
        return;
    }
    check(runs);
}

fn holdfastctl(endpoints: &str, args: &[&str]) -> Command {
    let mut command = ctl_command(&built("holdfastctl"), endpoints);
    command.args(args);
    command
}

fn describe(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

#[test]
fn watch_continues_after_its_server_was_killed() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let endpoint = server.endpoint();
    let put = |value: &str| {
        let output = holdfastctl(&endpoint, &["put", "k", value]).output().expect("it can be started");
        assert_eq!(describe(&output).0, "OK\n", "{}", describe(&output).1);
    };
    put("one");
    let mut watch = holdfastctl(&endpoint, &["watch", "k", "--rev=2"]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().expect("it can be started");
    let mut lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    let mut event = || -> Vec<String> { lines.by_ref().take(3).map(|line| line.expect("text")).collect() };
    assert_eq!(event(), ["PUT", "k", "one"]);
    server.kill();
    server.spawn();
    server.wait_ready();
    put("two");
    put("three");
    assert_eq!(event(), ["PUT", "k", "two"]);
    assert_eq!(event(), ["PUT", "k", "three"]);
    watch.kill().expect("it is a child process");
    watch.wait().expect("it is a child process");
}

#[test]
fn endpoints_that_cannot_be_reached_are_named_in_time() {
    let dead = "127.0.0.1:9,unix:///nonexistent/socket";
    for (args, exit) in [(vec!["get", "k"], 1), (vec!["put", "k", "v"], 1), (vec!["lease", "list"], 2)] {
        let began = Instant::now();
        let flags = ["--dial-timeout=300ms", "--command-timeout=1s"];
        let output = holdfastctl(dead, &args).args(flags).output().expect("it can be started");
        assert!(began.elapsed() >= Duration::from_secs(1), "{:?}", began.elapsed());
        let (_, stderr) = describe(&output);
        assert_eq!(output.status.code(), Some(exit), "{stderr}");
        for part in [
            "\"endpoint\":\"127.0.0.1:9\",\"error\":\"dial tcp 127.0.0.1:9: connect: connection refused\"",
            "\"endpoint\":\"unix:///nonexistent/socket\",\"error\":\"dial unix",
            "Error: context deadline exceeded: 127.0.0.1:9: nothing listens there (connection refused), unix:",
        ] {
            assert_eq!(stderr.matches(part).count(), 1, "{part} in\n{stderr}");
        }
    }
}

/// Starts a command without a reachable server, and returns when it reports that.
fn waiting(endpoint: &str, args: &[&str]) -> Child {
    let mut command = holdfastctl(endpoint, args);
    command
        .args(["--dial-timeout=100ms", "--command-timeout=5m"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("it can be started");
    let mut line = String::new();
    BufReader::new(child.stderr.as_mut().expect("piped")).read_line(&mut line).expect("text");
    assert!(line.contains("endpoint cannot be reached"), "{line}");
    child
}

#[test]
fn commands_wait_for_a_server_that_starts_later() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let endpoint = server.endpoint();
    server.kill();
    let put = waiting(&endpoint, &["put", "k", "v"]);
    let mut watch = waiting(&endpoint, &["watch", "k", "--rev=1"]);
    let lock = waiting(&endpoint, &["lock", "l", "echo", "held"]);
    server.spawn();
    server.wait_ready();
    for (waiting, expected) in [(put, "OK\n"), (lock, "held\n")] {
        assert_eq!(describe(&waiting.wait_with_output().expect("it is a child process")).0, expected);
    }
    let lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    assert_eq!(lines.take(3).map(|line| line.expect("text")).collect::<Vec<_>>(), ["PUT", "k", "v"]);
    watch.kill().expect("it is a child process");
    watch.wait().expect("it is a child process");
}

#[test]
fn signal_ends_a_command_that_is_still_connecting() {
    for args in [&["lock", "l"][..], &["elect", "e", "me"]] {
        let mut child = waiting("127.0.0.1:9", args);
        // Not SIGINT: tests that a shell runs in the background ignore it.
        send_signal(&child, Signal::TERM);
        assert_eq!(child.wait().expect("it is a child process").signal(), Some(15), "{args:?}");
    }
}

/// Starts a load balancer that closes the first three connections, as if its server was down. Returns its endpoint.
fn load_balancer(server: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for client in listener.incoming().skip(3) {
            let client = client.expect("a connection");
            let server = TcpStream::connect(server.trim_start_matches("http://")).expect("it serves");
            let clone = |end: &TcpStream| end.try_clone().expect("a descriptor");
            let (mut from, mut to) = (clone(&client), clone(&server));
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            let (mut from, mut to) = (server, client);
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        }
    });
    endpoint
}

#[test]
fn silent_connection_counts_as_failed() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let mut put = holdfastctl(&load_balancer(server.endpoint()), &["put", "k", "v"]);
    let output = put.arg("--command-timeout=5m").output().expect("it can be started");
    assert_eq!(describe(&output), ("OK\n".to_owned(), String::new()));
}

#[test]
fn passwords_may_be_typed_ahead() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let flags = format!("--endpoints={} {}", server.endpoint(), CTL_TIMEOUTS.join(" "));
    let line = format!("{} {flags} user add u", built("holdfastctl").display());
    let Some(mut script) = in_terminal(&line).filter(|_| is_installed(&["stty"])) else { return };
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it is installed");
    script.stdin.take().expect("piped").write_all(b"secret\nsecret\n").expect("it reads");
    let (printed, _) = describe(&script.wait_with_output().expect("it is a child process"));
    assert!(printed.ends_with("User u created\r\n"), "{printed}");
}

#[test]
fn closed_output_ends_a_command_as_sigpipe_would() {
    let mut help = holdfastctl("127.0.0.1:9", &["help"]);
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let output = help.stdout(writer).stderr(Stdio::piped()).output().expect("it can be started");
    assert_eq!((output.status.code(), describe(&output).1.as_str()), (Some(141), ""));
}

#[test]
fn one_endpoint_that_serves_is_enough() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let endpoints = format!("127.0.0.1:9,{},unix://nonexistent", server.endpoint());
    for _ in 0..5 {
        let output = holdfastctl(&endpoints, &["put", "k", "v"]).output().expect("it can be started");
        assert_eq!(describe(&output), ("OK\n".to_owned(), String::new()));
    }
}

#[test]
fn completion_scripts_source_cleanly() {
    for (shell, check) in [("bash", "-n"), ("zsh", "-n"), ("fish", "--no-execute")] {
        let script = holdfastctl("127.0.0.1:9", &["completion", shell]).output().expect("it can be started");
        assert!(script.status.success() && script.stdout.len() > 1000, "{}", describe(&script).1);
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("script");
        std::fs::write(&path, &script.stdout).expect("scratch is writable");
        if is_installed(&[shell]) {
            let output = Command::new(shell).arg(check).arg(&path).output().expect("it is installed");
            assert!(output.status.success(), "{}", describe(&output).1);
        }
    }
}

#[test]
fn user_without_a_password_is_refused_at_once() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let endpoint = server.endpoint();
    // No command may wait for a timeout, so these are long.
    let run = |args: &[&str]| {
        let mut command = holdfastctl(&endpoint, args);
        describe(
            &command.args(["--command-timeout=5m", "--dial-timeout=5m"]).output().expect("it can be started"),
        )
    };
    for args in
        [&["user", "add", "root:pw"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]]
    {
        assert_eq!(run(args).1, "");
    }
    let empty = "etcdserver: user name is empty";
    for (args, cause) in [
        (&["--user=root:", "get", "k"][..], "--user root was given without a password"),
        (&["--user=root:", "put", "k", "v"], "--user root was given without a password"),
        (&["--user=root", "get", "k"], "--user root was given without a password"),
        (&["--user=:pw", "get", "k"], "the cluster asks for a user: --user NAME[:PASSWORD]"),
        (&["--user=:", "get", "k"], "the cluster asks for a user: --user NAME[:PASSWORD]"),
        (&["--password=pw", "get", "k"], "the cluster asks for a user: --user NAME[:PASSWORD]"),
        (&["get", "k"], "the cluster asks for a user: --user NAME[:PASSWORD]"),
    ] {
        assert_eq!(run(args).1, format!("Error: {empty}: {cause}\n"), "{args:?}");
    }
    // Here the empty name is in the request itself.
    let add = run(&["--user=root:pw", "user", "add", "", "--new-user-password=x"]);
    assert_eq!(add.1, "Error: empty user name is not allowed\n");
    let delete = run(&["--user=root:pw", "user", "delete", ""]);
    assert!(delete.1.starts_with("Error: etcdserver: user name"), "{}", delete.1);
}

#[tokio::test]
async fn missing_leader_is_reported() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 2, &[]);
    let endpoints: Vec<String> = cluster.members.iter().map(Server::endpoint).collect();
    cluster.members[1].kill();
    let cause = format!("the cluster has no leader ({} answers, {} does not)", endpoints[0], endpoints[1]);
    until("the remaining member has no leader", async || {
        let get = holdfastctl(&endpoints.join(","), &["get", "k", "--command-timeout=300ms"]).output();
        describe(&get.expect("it can be started"))
            .1
            .ends_with(&format!("Error: context deadline exceeded: {cause}\n"))
    })
    .await;
}

#[test]
fn wrong_port_or_scheme_is_reported() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let secure = server.endpoint().replace("http:", "https:");
    for (endpoint, cause) in [
        (secure, "it does not speak TLS, so begin the endpoint with http://"),
        (
            server.peer_url(),
            "it is no port for clients, but one for members (--listen-peer-urls) or for metrics",
        ),
    ] {
        // The command ends only by a timeout. If that comes before the server's first response, no cause is known.
        block_until(cause, || {
            let get = holdfastctl(&endpoint, &["get", "k", "--command-timeout=300ms"]).output();
            let (_, stderr) = describe(&get.expect("it can be started"));
            let has_cause = stderr.ends_with(&format!(": {endpoint}: {cause}\n"));
            assert!(has_cause || stderr.contains("Error: context deadline exceeded"), "{stderr}");
            has_cause
        });
    }
}

#[test]
fn misspelt_commands_flags_and_variables_are_reported_together() {
    let mut command = holdfastctl("127.0.0.1:9", &["get", "--prefx", "k", "--limt=3"]);
    let output = command.output().expect("it can be started");
    let expected = "Error: unknown flag: --prefx; did you mean --prefix?\nError: unknown flag: --limt; did you mean \
                    --limit?\nUsage:\n";
    assert!(
        output.status.code() == Some(1) && describe(&output).1.starts_with(expected),
        "{}",
        describe(&output).1
    );
    // etcdctl prints its help and exits with 0 instead.
    let output = holdfastctl("127.0.0.1:9", &["endpoint", "helth"]).output().expect("it can be started");
    let expected =
        "Error: unknown command \"helth\" for \"holdfastctl endpoint\"\n\nDid you mean this?\n\thealth\n";
    assert!(
        output.status.code() == Some(1) && describe(&output).1.starts_with(expected),
        "{}",
        describe(&output).1
    );
    let mut command = holdfastctl("127.0.0.1:9", &["get", "k", "--command-timeout=10ms"]);
    let output = command.env("ETCDCTL_ENDPOINT", "a").env("ETCDCTL_PASWORD", "secret").output();
    let (_, stderr) = describe(&output.expect("it can be started"));
    let names = "ETCDCTL_ENDPOINT (did you mean ETCDCTL_ENDPOINTS?), ETCDCTL_PASWORD (did you mean ETCDCTL_PASSWORD?)";
    assert!(stderr.contains(names) && !stderr.contains("secret"), "{stderr}");
}

#[test]
fn unknown_commands_fail_and_name_the_right_one() {
    let run = |line: &str| {
        let (program, words) = line.split_once(' ').expect("a program and its words");
        Command::new(built(program)).args(words.split(' ')).output().expect("it can be started")
    };
    for (line, advice) in [
        ("holdfastctl snapshot restore s.db --data-dir d", "\tholdfastutl snapshot restore\n"),
        ("holdfastctl -w table snap status s.db", "\tholdfastutl snapshot status\n"),
        ("holdfastctl defrag --data-dir d", "`holdfastutl defrag --data-dir`"),
        ("holdfastctl hashkv", "\tholdfastutl hashkv\n\tholdfastctl endpoint hashkv\n"),
        ("holdfastctl cluster-health", "\tholdfastctl endpoint health --cluster\n"),
        ("holdfastctl alarm clear", "Available commands: disarm, list\n"),
        ("holdfastctl snapshot  s.db", "unknown command \"\" for \"holdfastctl snapshot\""),
        ("holdfastctl auth -- enable", "unknown command \"enable\""),
        ("holdfastutl snapshot save s.db", "\tholdfastctl snapshot save\n"),
        ("holdfastutl member list", "\tholdfastctl member\n"),
        ("holdfastutl restore s.db", "\tholdfastutl snapshot restore\n"),
        ("holdfast gateway strat", "\tstart\n"),
        ("holdfast snapshot save s.db", "`snapshot` is a command of holdfastctl"),
    ] {
        let output = run(line);
        let errors = describe(&output).1;
        assert!(output.status.code() == Some(1) && errors.contains(advice), "{line}: {errors}");
    }
    for line in ["holdfastctl snapshot", "holdfastutl snapshot", "holdfast lab"] {
        let output = run(line);
        assert!(output.status.success() && output.stderr.is_empty() && !output.stdout.is_empty(), "{line}");
    }
}
