//! After a restart, a member reports the same sizes, alarms and past revisions as before. Also, each member has its own
//! quota.

use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_report::is_linux;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Schemes, Server, built, ctl_command, http_get, run_ctl};
use holdfast_tests::wait::block_until;

const MB: usize = 1_000_000;

fn run_ok(server: &Server, args: &[&str]) -> String {
    let (is_done, text) = run_ctl(&built("holdfastctl"), server, args);
    assert!(is_done, "{args:?}: {text}");
    text
}

/// The size of the database according to the metrics.
fn size(server: &Server) -> usize {
    let page = http_get(server.client_port, "/metrics").expect("it serves");
    let line = page.lines().find_map(|line| line.strip_prefix("etcd_mvcc_db_total_size_in_bytes "));
    line.expect("it exists").parse::<f64>().expect("a number") as usize
}

/// The lines that a server has logged since its log was `before`.
fn new_log_lines(server: &Server, before: &str) -> String {
    server.log().split_off(before.len())
}

fn restart(server: &mut Server) -> String {
    assert!(server.terminate().code().is_none_or(|code| code == 0), "{}", server.log_tail());
    let before = server.log();
    server.spawn();
    server.wait_ready();
    before
}

#[test]
fn restart_keeps_the_size_and_logs_no_old_alarms() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &["--quota-backend-bytes=2500000"]);
    let value = "x".repeat(9 * MB / 10);
    let file = scratch.path().join("value");
    std::fs::write(&file, &value).expect("scratch is writable");
    let put = || {
        let stdin = std::fs::File::open(&file).expect("just written");
        let mut ctl = ctl_command(&built("holdfastctl"), &server.endpoint());
        ctl.args(["put", "big"]).stdin(stdin).output().expect("the tool was built").status.success()
    };
    assert!(put() && put() && !put(), "two puts fit into the quota");
    run_ok(&server, &["compact", "3"]);
    run_ok(&server, &["del", "big"]);
    run_ok(&server, &["compact", "4"]);
    run_ok(&server, &["alarm", "disarm"]);
    // Without a defragmentation, the database keeps its maximum size.
    let large = size(&server);
    assert!(large > 18 * MB / 10, "{large}");
    let before = restart(&mut server);
    assert_eq!(size(&server), large);
    let log = new_log_lines(&server, &before);
    for old in ["alarm raised", "alarm disarmed", "storing new hash", "took too long"] {
        assert!(!log.contains(old), "{old} is logged again:\n{log}");
    }
    // The member repeats both compactions, and logs that it has completed the last one.
    block_until("the compaction is logged", || {
        new_log_lines(&server, &before).contains("scheduled compaction")
    });
    let log = new_log_lines(&server, &before);
    assert_eq!(log.matches("scheduled compaction").count(), 1, "{log}");
    assert!(log.contains(r#""msg":"finished scheduled compaction","compact-revision":4"#), "{log}");
    run_ok(&server, &["defrag"]);
    let small = size(&server);
    assert!(small < MB / 10, "{small}");
    block_until("the new size is on the disk", || {
        let text = std::fs::read_to_string(server.directory().join("member/db-size")).unwrap_or_default();
        text.trim_end().ends_with(&format!(" {small}"))
    });
    server.kill();
    server.spawn();
    server.wait_ready();
    assert_eq!(size(&server), small);
}

#[test]
fn member_raises_the_alarm_when_another_members_write_exceeds_its_quota() {
    let mut cluster =
        ProcessCluster::prepare(&std::env::temp_dir(), Program::holdfast(), Schemes::PLAIN, 2, &[]);
    cluster.members[0].set_flags(&["--quota-backend-bytes=20000"]);
    cluster.start_all();
    let value = "x".repeat(30_000);
    run_ok(&cluster.members[1], &["put", "k", &value]);
    block_until("the alarm is raised", || {
        run_ok(&cluster.members[1], &["alarm", "list"]).contains("NOSPACE")
    });
    let (is_done, text) = run_ctl(&built("holdfastctl"), &cluster.members[1], &["put", "l", "v"]);
    assert!(!is_done && text.contains("database space exceeded"), "{text}");
}

/// Builds a library that sets the wall clock ahead by `ahead_s` seconds in programs that preload it.
fn false_clock(scratch: &Path, ahead_s: i64) -> PathBuf {
    let (source, library) = (scratch.join("clock.c"), scratch.join(format!("clock{ahead_s}.so")));
    let text = format!(
        "#include <time.h>\n#include <unistd.h>\n#include <sys/syscall.h>\n\
         int clock_gettime(clockid_t which, struct timespec *shown) {{\n\
           int result = (int)syscall(SYS_clock_gettime, which, shown);\n\
           if (result == 0 && which == CLOCK_REALTIME) shown->tv_sec += {ahead_s};\n\
           return result;\n}}\n"
    );
    std::fs::write(&source, text).expect("scratch is writable");
    let mut compiler = Command::new("cc");
    compiler.args(["-D_GNU_SOURCE", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source);
    assert!(compiler.status().expect("a C compiler is installed").success());
    library
}

/// The current time in RFC 3339.
fn now() -> String {
    chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
}

#[test]
fn wrong_clock_spoils_only_the_times_of_its_own_run() {
    if !is_linux() {
        return;
    }
    for ahead_s in [-7200, 365 * 24 * 3600] {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let library = false_clock(scratch.path(), ahead_s);
        let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
        let at = |server: &Server, time: &str| {
            run_ctl(&built("holdfastctl"), server, &["get", "k", "--at", time]).1
        };
        run_ok(&server, &["put", "k", "before"]);
        let before = now();
        assert_eq!(at(&server, &before), "k\nbefore\n");
        // A time has a revision only between two changes whose times are right.
        run_ok(&server, &["put", "k", "last"]);

        server.set_variable("LD_PRELOAD", &library.to_string_lossy());
        restart(&mut server);
        run_ok(&server, &["put", "k", "during"]);
        let during = now();
        assert!(at(&server, &before).contains("the clock of this member shows"));

        server.set_variable("LD_PRELOAD", "");
        restart(&mut server);
        run_ok(&server, &["put", "k", "after"]);
        assert_eq!(at(&server, &now()), "k\nafter\n");
        assert_eq!(at(&server, &before), "k\nbefore\n");
        assert!(at(&server, &during).contains("the leader's clock was wrong or was set"));
    }
}
