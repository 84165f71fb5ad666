//! How the server reads its settings, and the first line of its log. The modules test the effect of each flag, and
//! `flags/effects.txt` lists those tests.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server, built, clear_settings};
use holdfast_tests::wait::until;

mod discovery;
mod effects;
mod embedded;
mod keepalive;
mod logs;
mod member;
mod proxies;
mod raft;
mod setup;
mod special_values;
mod tls;

#[tokio::test]
async fn server_logs_its_settings_first_and_finds_its_log_without_the_flag() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = |name: &str| scratch.path().join(name).to_string_lossy().into_owned();
    let wal = path("elsewhere/wal");
    let log = path("logs/etcd.log");
    let outputs = format!("stderr,{log}");
    let flags =
        ["--wal-dir", &wal, "--log-outputs", &outputs, "--enable-log-rotation", "--socket-reuse-port"];
    let others = [
        "--snapshot-catchup-entries=1000",
        "--v2-deprecation=gone",
        "--feature-gates=LeaseCheckpoint=true",
        "--warning-unary-request-duration=1us",
        "--bootstrap-defrag-threshold-megabytes=1000",
    ];
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[&flags[..], &others].concat());
    let written = server.log();
    let first = written.lines().find(|line| line.contains("\"msg\":\"starting an etcd server\""));
    let first = first.expect("the server logs its settings");
    for part in [
        "\"snapshot-catchup-entries\":1000",
        "\"v2-deprecation\":\"write-only\"",
        "\"member-initialized\":false",
        "\"initial-cluster-token\":\"etcd-cluster\"",
        "LeaseCheckpoint=true",
        &format!("\"wal-dir\":\"{wal}\""),
    ] {
        assert!(first.contains(part), "{part}: {first}");
    }
    let sizes = written.lines().find(|line| line.contains("\"msg\":\"Skipping defragmentation\""));
    assert!(
        sizes.expect("the size is logged").contains("\"bootstrap-defrag-threshold-bytes\":1048576000"),
        "{sizes:?}"
    );
    assert!(fs::read_to_string(&log).expect("the log file exists").contains(first));
    assert!(fs::read_dir(&wal).expect("the server created it").next().is_some());

    Client::new(&server.endpoint()).put("k", "kept").await.expect("served");
    // The line is written after the response was sent.
    until("the slow call is logged", async || {
        let log = server.log();
        log.lines().any(|line| line.contains("request stats") && line.contains("/etcdserverpb.KV/Put"))
    })
    .await;
    server.kill();
    server.set_flags(&[]);
    server.spawn();
    server.wait_ready();
    let found = Client::new(&server.endpoint()).get("k", 0).await.expect("served");
    assert_eq!(found.map(|(value, _)| value), Some("kept".into()));
}

/// If the process may not lock its memory, `--memory-mlock` prevents the start.
#[tokio::test]
async fn memory_is_locked_or_the_start_refused() {
    if !Path::new("/proc/self/status").exists() {
        return holdfast_report::skip("locked memory is read from /proc, which only Linux has");
    }
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::new(Program::holdfast(), &scratch.path().join("data"), "one");
    let cluster = format!("one={}", server.peer_url());
    server.bootstrap(&["--initial-cluster", &cluster, "--memory-mlock"]);
    server.spawn();
    let logged = async |text: &str| server.log().contains(text);
    until("the server starts or exits", async || {
        logged("ready to serve client requests").await || logged("--memory-mlock: cannot lock memory").await
    })
    .await;
    if logged("--memory-mlock: cannot lock memory").await {
        assert_eq!(server.wait_end().code(), Some(1));
        return;
    }
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("it runs");
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:")).expect("the kernel reports it");
    assert!(!locked.trim().starts_with("0 "), "{locked}");
}

/// Runs `holdfast` without the environment variables that it reads.
fn holdfast(directory: &Path, arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(built("holdfast"));
    clear_settings(&mut command);
    let output = command.args(arguments).current_dir(directory).stdin(Stdio::null()).output();
    let output = output.expect("it can be started");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// A configuration file with several misspelt keys; the server starts without them.
const MISSPELT: &str = "name: one
quota-backend-byte: 8589934592
client-transport-security:
cert-file: server.crt
peer-transport-security:
  peer-client-cert-auth: true
";

#[test]
fn a_start_warns_of_each_misspelt_key_with_its_line() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::new(Program::holdfast(), &scratch.path().join("data"), "one");
    let client = server.endpoint();
    let peer = server.peer_url();
    let path = scratch.path().join("c.yml");
    let urls = format!(
        "data-dir: {}\nlisten-client-urls: {client}\nadvertise-client-urls: {client}\nlisten-peer-urls: {peer}\n\
         initial-advertise-peer-urls: {peer}\ninitial-cluster: one={peer}\n",
        server.directory().display()
    );
    fs::write(&path, format!("{MISSPELT}{urls}")).expect("scratch is writable");
    server.set_flags(&["--config-file", path.to_str().expect("a name in UTF-8")]);
    server.spawn();
    server.wait_ready();
    let log = server.log();
    for part in [
        "c.yml:2: quota-backend-byte: unknown; did you mean quota-backend-bytes?",
        "c.yml:4: cert-file: unknown; indent it to put it into client-transport-security (line 3)",
        "c.yml:6: peer-client-cert-auth: unknown; the config file calls it peer-transport-security.client-cert-auth",
        "ignored, as all settings come from the config file: --advertise-client-urls, ",
    ] {
        assert_eq!(log.matches(part).count(), 1, "{part} in\n{log}");
    }
}

#[test]
fn check_config_names_all_problems_and_changes_nothing() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = |name: &str| scratch.path().join(name);
    let rest = "data-dir: file/data\nelection-timeout: 300\nlisten-client-urls: https://127.0.0.1:34900\n\
                log-level: loud\ninitial-cluster: two=http://localhost:2380\nmax-txn-ops: many\n";
    fs::write(path("c.yml"), format!("{MISSPELT}{rest}")).expect("scratch is writable");
    fs::write(path("file"), "").expect("scratch is writable");
    let (code, out, err) = holdfast(scratch.path(), &["check-config", "--config-file=c.yml"]);
    assert_eq!((code, out.as_str()), (Some(1), "9 problems\n"), "{err}");
    for part in [
        "c.yml:2: quota-backend-byte: unknown; did you mean quota-backend-bytes?",
        "c.yml:12: max-txn-ops: invalid value \"many\"",
        "--election-timeout[300ms] should be at least as 5 times as --heartbeat-interval[100ms] (c.yml:8)",
        "--cert-file, --key-file) must be provided for client url https://127.0.0.1:34900",
        "loud",
        "--data-dir: ",
        "couldn't find local name \"one\" in the initial cluster configuration",
    ] {
        assert!(
            err.lines().any(|line| line.starts_with("problem: ") && line.contains(part)),
            "{part} in\n{err}"
        );
    }
    let mut left: Vec<_> =
        fs::read_dir(scratch.path()).expect("ours").map(|found| found.expect("ours").file_name()).collect();
    left.sort();
    assert_eq!(left, ["c.yml", "file"]);
}

#[test]
fn check_config_reads_what_a_start_would_read() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let good = [
        "check-config",
        "--show-settings",
        "--name=one",
        "--quota-backend-bytes=8GiB",
        "--data-dir=new/data",
    ];
    let (code, out, err) = holdfast(scratch.path(), &good);
    assert_eq!(code, Some(0), "{err}");
    assert_eq!(
        out,
        "--data-dir=new/data  # command line\n--name=one  # command line\n--quota-backend-bytes=8GiB  # command line\n\
         the \
         configuration is valid\n"
    );
    assert!(!scratch.path().join("new").exists());
    let files =
        ["--cert-file=none.crt", "--key-file=none.key", "--listen-client-urls=https://127.0.0.1:34900"];
    let advertised = "--advertise-client-urls=https://127.0.0.1:34900";
    let (code, _, err) = holdfast(scratch.path(), &[&["check-config", advertised], &files[..]].concat());
    assert_eq!(code, Some(1));
    for file in ["open none.crt: no such file", "open none.key: no such file"] {
        assert_eq!(err.matches(file).count(), 1, "{err}");
    }
    let (code, out, _) = holdfast(scratch.path(), &["check-config", "--help"]);
    assert!(code == Some(0) && out.contains("--show-settings"), "{out}");
}

#[test]
fn all_flag_errors_are_reported_together_with_the_exit_codes_of_etcd() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (code, out, err) = holdfast(scratch.path(), &["--nmae=a", "--data_dir", "d", "--pre-vote=yes"]);
    assert_eq!((code, out.as_str()), (Some(2), ""));
    let lines: Vec<&str> = err.lines().take(4).collect();
    assert_eq!(
        lines,
        [
            "flag provided but not defined: -nmae; did you mean --name?",
            "flag provided but not defined: -data_dir; did you mean --data-dir?",
            "invalid boolean value \"yes\" for -pre-vote: parse error; write true",
            "Usage:",
        ]
    );
    let (code, _, err) = holdfast(scratch.path(), &["chek-config"]);
    assert!(code == Some(1) && err.contains("did you mean check-config?"), "{err}");
}

#[test]
fn version_flag_names_the_release_after_the_lines_of_etcd() {
    for (program, lines_of_etcd) in [
        ("holdfast", "etcd Version: 3.7.4\n"),
        ("holdfastctl", "etcdctl version: 3.7.4\nAPI version: 3.7\n"),
        ("holdfastutl", "etcdutl version: 3.7.4\nAPI version: 3.7\n"),
    ] {
        let output = Command::new(built(program)).arg("--version").output().expect("it can be started");
        let expected = format!("{lines_of_etcd}Holdfast Version: {}\n", env!("CARGO_PKG_VERSION"));
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    }
}

/// A reader that has read enough closes the pipe, as `head` does.
#[test]
fn closed_output_pipe_ends_a_program_without_error() {
    for (program, arguments) in [
        ("holdfast", &["--help"][..]),
        ("holdfast", &["--version"]),
        ("holdfast", &["check-config", "--help"]),
        ("holdfast", &["gateway", "--help"]),
        ("holdfastutl", &["--help"]),
        ("holdfastutl", &["version"]),
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = Command::new(built(program));
        let output = command.args(arguments).stdout(writer).stderr(Stdio::piped()).output();
        let output = output.expect("it can be started");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!((output.status.code(), stderr.as_str()), (Some(141), ""), "{program} {arguments:?}");
    }
    // A program must not panic either if it cannot print an error message.
    for arguments in [&["--no-such"][..], &["no-such"], &["check-config", "--no-such"]] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let status =
            Command::new(built("holdfast")).args(arguments).stdout(Stdio::null()).stderr(writer).status();
        let code = status.expect("it can be started").code();
        assert!(matches!(code, Some(1 | 2)), "{arguments:?}: {code:?}");
    }
}

#[test]
fn config_file_is_read_as_editors_save_it() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let text = "\u{feff}name: zürich\r\nmax-txn-ops: 7\r\n";
    let utf16 = |bytes_of: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes_of).collect::<Vec<u8>>();
    for bytes in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        fs::write(scratch.path().join("c.yml"), bytes).expect("scratch is writable");
        let mut command = Command::new(built("holdfast"));
        command.args(["check-config", "--show-settings", "--config-file=c.yml"]).current_dir(scratch.path());
        let printed = command.output().expect("it was built").stdout;
        let expected = "--max-txn-ops=7  # c.yml:2\n--name=zürich  # c.yml:1\nthe configuration is valid\n";
        assert_eq!(String::from_utf8_lossy(&printed), expected);
    }
}

#[test]
fn help_names_all_commands_of_the_server() {
    let help = Command::new(built("holdfast")).arg("--help").output().expect("it was built").stdout;
    let help = String::from_utf8_lossy(&help);
    for command in holdfast_server::command::table::root().commands {
        assert!(help.contains(&format!("\n  holdfast {} ", command.name())), "{}", command.name());
    }
}

#[test]
fn help_fits_a_terminal_and_flags_without_effect_cause_a_warning() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (_, help, _) = holdfast(scratch.path(), &["--help"]);
    assert_eq!(help.lines().find(|line| line.len() > 120), None);
    let flags = [
        "--grpc-keepalive-min-time=1s",
        "--initial-election-tick-advance=false",
        "--bootstrap-defrag-threshold-megabytes=1",
        "--client-cert-file=c",
        "--client-key-file=k",
    ];
    let (code, _, warnings) = holdfast(scratch.path(), &[&["check-config"], &flags[..]].concat());
    assert_eq!(code, Some(0), "{warnings}");
    for (name, _) in flags.map(|flag| flag.split_once('=').expect("it has a value")) {
        assert!(warnings.contains(&format!("warning: {name} has no effect: ")), "{name} in\n{warnings}");
    }
}
