//! Automatic compaction, and the integrity checks that members run on each other.

use std::time::{Duration, Instant};

use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Server, built, run_ctl};
use holdfast_tests::wait::{WITHIN, block_until};

/// Puts a key, and returns the revision.
fn put(server: &Server) -> i64 {
    let (is_done, text) = run_ctl(&built("holdfastctl"), server, &["put", "k", "v", "-w", "json"]);
    assert!(is_done, "{text}");
    let response: serde_json::Value = serde_json::from_str(&text).expect("the output is JSON");
    response["header"]["revision"].as_i64().expect("a put has a revision")
}

/// Reads the key at a revision. Any other error than that of a compaction fails the test.
fn is_compacted(server: &Server, revision: i64) -> bool {
    let (is_done, text) = run_ctl(&built("holdfastctl"), server, &["get", "k", &format!("--rev={revision}")]);
    assert!(is_done || text.contains("required revision has been compacted"), "{text}");
    !is_done
}

#[test]
fn history_older_than_the_retention_is_compacted() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--auto-compaction-retention=2s"]);
    let began = Instant::now();
    let oldest = put(&server);
    let newest = put(&server);
    block_until("the oldest revision is compacted", || is_compacted(&server, oldest));
    assert!(began.elapsed() >= Duration::from_secs(2), "history younger than the retention was compacted");
    assert!(!is_compacted(&server, newest));
    assert!(server.log().contains(r#""msg":"starting auto periodic compaction""#));
}

#[test]
fn periodic_compaction_works_if_restarts_are_more_frequent_than_its_period() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let retention = Duration::from_secs(12);
    let mut started = Instant::now();
    let mut server = Server::start(Program::holdfast(), scratch.path(), &["--auto-compaction-retention=12s"]);
    let mut written = Instant::now();
    let mut revision = put(&server);
    block_until("a short run compacts what an earlier run has written", || {
        if started.elapsed() > retention / 3 {
            server.kill();
            started = Instant::now();
            server.spawn();
            server.wait_ready();
        }
        let newest = (Instant::now(), put(&server));
        if !is_compacted(&server, revision) {
            return false;
        }
        assert!(written.elapsed() >= retention, "history younger than the retention was compacted");
        // If the machine has stalled, this run may have lasted a whole period, and then it proves nothing.
        (written, revision) = newest;
        started.elapsed() < retention
    });
}

/// Members with equal data that compare it all the time find no difference, and log the comparisons. One of them is
/// restarted.
#[test]
fn corruption_checks_of_equal_members_raise_no_alarm() {
    let flags = [
        "--corrupt-check-time=500ms",
        "--compact-hash-check-time=500ms",
        "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true",
    ];
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &flags);
    let ctl = built("holdfastctl");
    let began = Instant::now();
    let mut revision = 1;
    let logged = |cluster: &ProcessCluster, text: &str| {
        cluster.members.iter().any(|member| member.log().contains(text))
    };
    while !(logged(&cluster, "\"number-of-peers-checked\":2")
        && logged(&cluster, "\"number-of-hashes-checked\":1"))
    {
        assert!(run_ctl(&ctl, &cluster.members[0], &["put", "k", "v"]).0);
        revision += 1;
        if revision % 10 == 0 {
            assert!(run_ctl(&ctl, &cluster.members[1], &["compaction", &revision.to_string()]).0);
        }
        assert!(began.elapsed() < WITHIN, "no member compares its data:\n{}", cluster.members[0].log_tail());
        std::thread::sleep(Duration::from_millis(20));
    }
    cluster.members[2].kill();
    cluster.members[2].spawn();
    cluster.members[2].wait_ready();
    assert!(cluster.members[2].log().contains("initial corruption checking passed; no corruption"));
    assert_eq!(run_ctl(&ctl, &cluster.members[2], &["alarm", "list"]), (true, String::new()));
}
