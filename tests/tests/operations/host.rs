//! One member and its machine: service managers, signals, limits, and missing files.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};

use holdfast_report::is_linux;
use holdfast_tests::foreign::in_terminal;
use holdfast_tests::process::{Program, Server, Signal, built, free_port, is_release_build, run_ctl};
use holdfast_tests::wait::{WITHIN, block_until};

const SIGTERM: i32 = 15;

/// A cluster with a single member, not started.
fn sole_member(scratch: &Path) -> Server {
    let mut server = Server::new(Program::holdfast(), &scratch.join("data"), "m");
    let cluster = format!("m={}", server.peer_url());
    server.bootstrap(&["--initial-cluster", &cluster]);
    server
}

/// Reads messages up to the first that has this line.
fn read_until(manager: &UnixDatagram, line: &str) {
    let mut message = [0; 4096];
    loop {
        let length = manager.recv(&mut message).unwrap_or_else(|error| panic!("no {line}: {error}"));
        if String::from_utf8_lossy(&message[..length]).lines().any(|received| received == line) {
            return;
        }
    }
}

#[test]
fn service_manager_is_notified_of_start_health_and_stop() {
    if !is_linux() {
        return;
    }
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let socket = scratch.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("scratch is writable");
    manager.set_read_timeout(Some(WITHIN)).expect("a time above 0");
    let mut server = sole_member(scratch.path());
    server.set_variable("NOTIFY_SOCKET", &socket.to_string_lossy());
    server.set_variable("WATCHDOG_USEC", "200000");
    server.spawn();
    read_until(&manager, "READY=1");
    assert!(run_ctl(&built("holdfastctl"), &server, &["put", "k", "v"]).0, "it serves when it is ready");
    read_until(&manager, "WATCHDOG=1");
    server.signal(Signal::TERM);
    read_until(&manager, "STOPPING=1");
    assert_eq!(server.wait_end().signal(), Some(SIGTERM));
}

#[test]
fn ignored_signals_do_not_stop_a_member() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = sole_member(scratch.path());
    server.spawn();
    server.wait_ready();
    for signal in [
        Signal::USR1,
        Signal::USR2,
        Signal::ALARM,
        Signal::VTALARM,
        Signal::PROF,
        Signal::IO,
        #[cfg(target_os = "linux")]
        Signal::POWER,
        Signal::XCPU,
        Signal::XFSZ,
        Signal::PIPE,
        Signal::WINCH,
    ] {
        server.signal(signal);
        let (is_done, text) = run_ctl(&built("holdfastctl"), &server, &["put", "k", "v"]);
        assert!(is_done && !server.has_ended(), "{signal:?}: {text}");
    }
}

#[test]
fn sigterm_stops_a_member_that_waits_for_others() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    // The other member accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let other = silent.local_addr().expect("it is bound");
    let mut server = Server::new(Program::holdfast(), &scratch.path().join("data"), "m");
    let cluster = format!("m={},other=http://{other}", server.peer_url());
    server.bootstrap(&["--initial-cluster", &cluster]);
    server.spawn();
    block_until("it serves its peers", || {
        assert!(!server.has_ended(), "{}", server.log_tail());
        server.log().contains("serving peer traffic")
    });
    assert_eq!(server.terminate().signal(), Some(SIGTERM));
}

#[test]
fn stopping_member_refuses_connections_while_it_waits_for_a_call() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let connect = || TcpStream::connect(("127.0.0.1", server.client_port));
    let call = connect().expect("the member serves");
    let header =
        "POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n";
    (&call).write_all(header.as_bytes()).expect("the connection is open");
    let mut statuses =
        BufReader::new(&call).lines().map_while(Result::ok).filter(|line| line.starts_with("HTTP/"));
    assert_eq!(statuses.next().as_deref(), Some("HTTP/1.1 100 Continue"));
    server.signal(Signal::TERM);
    block_until("connections are refused", || connect().is_err());
    (&call).write_all(b"{}").expect("the connection is open");
    assert!(statuses.next().is_some(), "the port was open until the process ended");
}

#[test]
fn file_size_limit_is_reported() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = sole_member(scratch.path());
    server.set_launcher(&["/bin/sh", "-ec", r#"ulimit -f 100; exec "$@""#, "sh"]);
    server.spawn();
    let status = server.wait_end();
    let log = server.log();
    assert_eq!(status.code(), Some(1), "{status}: {log}");
    assert!(log.to_lowercase().contains("file too large"), "{log}");
}

#[test]
fn member_runs_without_environment_standard_streams_etc_and_proc() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    if !super::can_mount() {
        return;
    }
    let script = "for path in /etc /proc; do mount -t tmpfs -o ro none $path; done; \
        umask 0; exec env -i \"$@\" <&- >&-";
    let mut server = sole_member(scratch.path());
    server.set_launcher(&[&super::UNSHARE[..], &["/bin/sh", "-ec", script, "sh"]].concat());
    server.spawn();
    server.wait_ready();
    assert!(run_ctl(&built("holdfastctl"), &server, &["put", "k", "v"]).0);
    for directory in ["", "member", "member/wal"] {
        let path = server.directory().join(directory);
        let mode = std::fs::metadata(&path).expect("the server created it").permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{}", path.display());
    }
}

#[test]
fn only_a_build_without_optimisation_logs_that_it_is_slow() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    server.terminate();

    let log = server.log();
    let expected = if is_release_build() { 0 } else { 1 };
    assert_eq!(log.matches("This build is not optimised").count(), expected, "{log}");
}

#[test]
fn first_request_is_shown_in_a_terminal_and_never_in_a_log() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let log = Server::start(Program::holdfast(), scratch.path(), &[]).log();
    assert!(log.lines().all(|line| line.starts_with('{')), "{log}");

    let [clients, peers] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let flags = format!(
        "--listen-client-urls={clients} --advertise-client-urls={clients} --listen-peer-urls={peers}"
    );
    let Some(mut terminal) = in_terminal(&format!("exec '{}' {flags}", built("holdfast").display())) else {
        return;
    };
    terminal.current_dir(scratch.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = terminal.spawn().expect("it is installed");
    let mut screen = BufReader::new(terminal.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let shown = screen.find(|line| line.contains("put greeting")).expect("a command is shown");
    let directory = built("holdfastctl").with_file_name("");
    let put = Command::new("/bin/sh").args(["-c", &shown]).env("PATH", directory).output();
    // Ctrl-C.
    terminal.stdin.as_mut().expect("piped").write_all(b"\x03").expect("the terminal is open");
    assert!(screen.any(|line| line.contains("closed etcd server")));
    terminal.wait().expect("it is a child process");
    assert_eq!(put.expect("there is a shell").stdout, b"OK\n", "{shown}");
}
