//! `why` after a forced start or a restore, which the simulator does not have.

use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::process::{Program, Server, Signal, built};
use holdfast_tests::wait::{block_until, until};

use super::{ctl, hold, path_in, run};

/// Creates a second cluster, which is possible only while the member and the others do not reach each other.
pub fn force(cluster: &mut ProcessCluster, forced: usize) {
    let signal_all = |cluster: &ProcessCluster, signal| {
        cluster.members.iter().filter(|member| member.is_running()).for_each(|member| member.signal(signal));
    };
    cluster.members[forced].terminate();
    signal_all(cluster, Signal::STOP);

    let member = &mut cluster.members[forced];
    member.set_flags(&["--force-new-cluster", "--listen-peer-urls=http://127.0.0.1:0"]);
    member.spawn();
    member.wait_ready();
    signal_all(cluster, Signal::CONT);
}

/// The answer to a question, once the timelines have the forced start.
fn after_forced_start(member: &Server, question: &[&str]) -> String {
    let mut text = String::new();
    block_until("the start is recorded", || {
        text = ctl(member, &[&["why"], question].concat());
        text.contains("was started with --force-new-cluster at")
    });
    text
}

#[tokio::test]
async fn forced_copy_is_not_mistaken_for_the_cluster_that_it_has_left() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let leader = cluster.leader().await;
    let copy = (leader + 1) % 3;
    let lease = hold(&cluster.members[copy], "lock", "600");
    force(&mut cluster, copy);
    let (leader, copy) = (&cluster.members[leader], &cluster.members[copy]);
    ctl(copy, &["lease", "revoke", &lease]);
    ctl(leader, &["put", "later", "v"]);

    let text = after_forced_start(leader, &["leader"]);
    assert!(!text.contains(&format!("{} became the leader", copy.name())), "{text}");
    assert!(text.contains("is a cluster of its own"), "{text}");
    assert!(ctl(leader, &["why", "lease", &lease]).contains("has not ended"));

    block_until("the copy has recorded its election", || {
        ctl(copy, &["why", "leader"]).contains("as the only member")
    });
    let text = after_forced_start(copy, &["leader"]);
    assert!(
        text.starts_with(&format!("It is unknown whether {} has lost the leadership", leader.name())),
        "{text}"
    );
    assert!(text.contains(&format!("{} is no longer a member", leader.name())), "{text}");
    assert!(after_forced_start(copy, &["key", "later"]).starts_with("It is unknown whether the key"));
    let text = ctl(copy, &["why", "key", "lock"]);
    assert!(text.contains("was revoked"), "{text}");
}

#[test]
fn restored_member_does_not_deny_what_came_after_its_backup() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let backup = path_in(scratch.path(), "backup.db");
    ctl(&server, &["snapshot", "save", &backup]);
    let lease = hold(&server, "later", "600");
    server.terminate();
    std::fs::remove_dir_all(server.directory()).expect("scratch is writable");
    let directory = path_in(server.directory(), "");
    let (code, text) =
        run(&built("holdfastutl"), &["snapshot", "restore", &backup, "--data-dir", &directory]);
    assert_eq!(code, Some(0), "{text}");
    server.spawn();
    server.wait_ready();
    block_until("the election is recorded", || {
        ctl(&server, &["journal", "--timeline"]).contains("leads in term")
    });
    for (question, answer) in [
        (&["key", "later"][..], "It is unknown whether the key"),
        (&["lease", &lease], "they are incomplete"),
        (&["leader"], "No loss of a leader is recorded."),
    ] {
        let text = ctl(&server, &[&["why"], question].concat());
        assert!(text.contains(answer) && text.contains("as after a restore"), "{text}");
    }
}

#[test]
fn only_member_does_not_know_when_it_was_killed() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    for runs in 1..=4 {
        if runs > 1 {
            server.kill();
            server.spawn();
            server.wait_ready();
        }
        block_until("the election is recorded", || {
            ctl(&server, &["journal", "--timeline"]).matches("leads in term").count() == runs
        });
    }
    let text = ctl(&server, &["why", "leader"]);
    for part in
        ["at or before", "was down from an unknown time", "has restarted 3 times", "Keep its data directory"]
    {
        assert!(text.contains(part), "{text}");
    }
}

#[tokio::test]
async fn member_without_a_leader_does_not_vouch_for_its_data() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let lease = hold(&cluster.members[0], "lock", "600");
    cluster.members[1..].iter_mut().for_each(Server::kill);
    let member = &cluster.members[0];
    until("the member knows no leader", async || {
        status(&member.endpoint()).await.expect("it runs").leader == 0
    })
    .await;
    assert!(ctl(member, &["why", "key", "lock"]).starts_with("No leader has confirmed"));
    let text = ctl(member, &["why", "lease", &lease]);
    assert!(text.contains("no leader has answered whether it still exists"), "{text}");
}
