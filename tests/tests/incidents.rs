//! `why`, `incident` and recordings with real processes: each fault is named, and the simulator repeats its outcome.

mod breaks;
mod faults;
mod keys;
mod recordings;
mod recurring;
mod split_brain;

use std::path::Path;
use std::process::{Command, Stdio};

use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Server, Signal, built, built_simulator, run_ctl};
use holdfast_tests::wait::{block_until, until_logged};

pub use self::breaks::force;

/// Runs a program. Returns its exit code, and its output and errors with single spaces.
fn run(program: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output().expect("it was built");
    (output.status.code(), words(&String::from_utf8_lossy(&[output.stdout, output.stderr].concat())))
}

fn simulate(arguments: &[&str]) -> (Option<i32>, String) {
    run(&built_simulator(), arguments)
}

/// Runs `holdfastctl`, which must succeed, against one member. Returns its output and errors with single spaces.
fn ctl(server: &Server, arguments: &[&str]) -> String {
    let (is_done, text) = run_ctl(&built("holdfastctl"), server, arguments);
    assert!(is_done, "{arguments:?}: {text}");
    words(&text)
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn path_in(directory: &Path, name: &str) -> String {
    directory.join(name).to_str().expect("the scratch directory has a plain name").to_owned()
}

/// Grants a lease, and puts a key with it. Returns its id.
fn hold(server: &Server, key: &str, ttl: &str) -> String {
    let granted = ctl(server, &["lease", "grant", ttl]);
    let lease = granted.split(' ').nth(1).expect("the id follows `lease`").to_owned();
    ctl(server, &["put", key, "secret value", "--lease", &lease]);
    lease
}

fn wait_until_deleted(server: &Server, key: &str) {
    block_until("the key is deleted", || ctl(server, &["get", key, "--consistency=s"]).is_empty());
}

#[test]
fn each_end_of_a_key_has_its_answer() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let expired = hold(&server, "lock\x1b[2J", "5");
    let revoked = hold(&server, "revoked", "600");
    let alive = hold(&server, "alive", "600");
    ctl(&server, &["put", "deleted", "v"]);
    ctl(&server, &["del", "deleted"]);
    ctl(&server, &["lease", "revoke", &revoked]);
    wait_until_deleted(&server, "lock\x1b[2J");
    for (question, answer) in [
        (["key", "lock\x1b[2J"], format!("Lease {expired}, with a TTL of 5 s, expired at")),
        (["lease", &expired], "Its holder 127.0.0.1 received it at".to_owned()),
        (["key", "revoked"], "was revoked by a client".to_owned()),
        (["key", "deleted"], "A client has requested that".to_owned()),
        (["key", "alive"], "exists".to_owned()),
        (["key", "other"], "has never existed".to_owned()),
        (["lease", &alive], "has not ended".to_owned()),
        (["lease", "77"], "It is unknown what became of lease".to_owned()),
    ] {
        let text = ctl(&server, &["why", question[0], question[1]]);
        assert!(text.contains(&answer) && !text.contains('\x1b'), "{question:?}: {text}");
    }
    assert!(ctl(&server, &["why", "leader"]).starts_with("No leader was lost."));
    assert!(ctl(&server, &["history", "--prefix", "lock"]).contains(&format!("lease {expired} expired")));
    assert!(ctl(&server, &["history", "deleted", "--why"]).contains("a client deleted it"));
}

#[tokio::test]
async fn handover_that_nobody_takes_is_not_called_one() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 2, &[]);
    let leader = cluster.leader().await;
    let follower = 1 - leader;
    // The offer is only sent to a member that has the whole log.
    until_logged(&cluster.members[follower], &["updated the version of the cluster's state"]).await;
    ctl(&cluster.members[follower], &["put", "k", "v"]);

    cluster.members[follower].signal(Signal::STOP);
    cluster.members[leader].terminate();
    cluster.members[follower].kill();
    cluster.start_all();

    let text = ctl(&cluster.members[leader], &["why", "leader"]);
    let name = cluster.members[follower].name();
    assert!(text.contains(&format!("because it shuts down, but {name} did not take over.")), "{text}");
}

#[tokio::test]
async fn members_without_a_timeline_are_named() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    cluster.members[1].terminate();
    cluster.members[1].set_flags(&[holdfast_tests::cluster::STEADY, &["--local-journal=false"]].concat());
    cluster.members[1].spawn();
    cluster.members[1].wait_ready();
    cluster.members[2].kill();
    let text = ctl(&cluster.members[0], &["why", "leader"]);
    assert!(text.contains("m2 has no journal.") && text.contains("m3 does not respond"), "{text}");
}

#[tokio::test]
async fn timelines_survive_kill_9_and_are_read_from_the_directories() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let leader = cluster.leader().await;
    hold(&cluster.members[leader], "private/lock", "5");
    wait_until_deleted(&cluster.members[leader], "private/lock");
    // The election flushes the timelines, so each member must have applied the expiry before it.
    cluster.members.iter().for_each(|member| assert_eq!(ctl(member, &["get", "private/lock"]), ""));
    cluster.members[leader].kill();
    let name = cluster.members[leader].name().to_owned();
    let other = (leader + 1) % 3;
    block_until("the timelines have the new leader", || {
        ctl(&cluster.members[other], &["why", "leader"]).contains("became the leader")
    });
    // A follower that outlived the new leader would record a second loss, and `explain` describes the last one.
    let follower = 3 - leader - cluster.leader().await;
    cluster.members[follower].kill();
    cluster.members.iter_mut().for_each(Server::kill);

    let utl = built("holdfastutl");
    let file = path_in(cluster.scratch(), "stopped.incident");
    let directories: Vec<String> = cluster.members.iter().map(|it| path_in(it.directory(), "")).collect();
    let directories: Vec<&str> = directories.iter().map(String::as_str).collect();
    let save = |flags: &[&str]| {
        let (code, text) = run(&utl, &[&["incident", "save", &file], flags, &directories].concat());
        assert!(code == Some(0) && text.contains("of 3 members"), "{text}");
        std::fs::read_to_string(&file).expect("it was written")
    };
    let redacted = save(&["--redact"]);
    for text in ["private", "127.0.0.1", "\"m1\""] {
        assert!(!redacted.contains(text), "{text} is in {redacted}");
    }
    let whole = save(&[]);
    assert!(whole.contains("private/lock") && !whole.contains("secret"), "{whole}");
    let (code, text) = run(&utl, &["incident", "explain", &file]);
    assert!(
        code == Some(0) && text.contains(&format!("The process of {name} ended without a shutdown")),
        "{text}"
    );

    std::fs::write(&file, &whole[..whole.len() - 100]).expect("it was written");
    let (code, text) = run(&utl, &["incident", "explain", &file]);
    assert!(code == Some(0) && text.contains("The file is incomplete"), "{text}");
    std::fs::write(&file, "something else").expect("it was written");
    let (code, text) = run(&utl, &["incident", "explain", &file]);
    assert!(code == Some(1) && text.contains("it is not the file of an incident"), "{text}");
}

#[test]
fn journal_has_the_requests_of_all_members() {
    let cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    for (member, role) in cluster.members.iter().zip(["a", "b", "c"]) {
        ctl(member, &["role", "add", role]);
    }
    block_until("all three requests are recorded", || {
        let journal = ctl(&cluster.members[0], &["journal"]);
        ["m1", "m2", "m3"].iter().all(|name| journal.contains(&format!("member {name} (")))
    });
    assert!(ctl(&cluster.members[0], &["journal", "--timeline"]).contains(" is elected in term "));
}
