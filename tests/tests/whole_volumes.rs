//! Whole volumes that are put back, copied, or left from another cluster. The simulator tries all their combinations;
//! these tests show that the server follows the same verdicts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::process::{Program, Server, built, http_get, run_ctl};
use holdfast_tests::wait::{until, until_logged};

use crate::members_file::three_hosts;

/// Copies the directory of a member that is stopped.
pub fn copy_of(member: &Server) -> PathBuf {
    let copy = member.directory().with_extension("copy");
    assert!(
        Command::new("cp").arg("-a").args([member.directory(), &copy]).status().expect("it runs").success()
    );
    copy
}

pub fn put_back(member: &Server, copy: &Path) {
    fs::remove_dir_all(member.directory()).expect("the directory exists");
    fs::rename(copy, member.directory()).expect("the copy exists");
}

async fn put(member: &Server, key: &str) {
    Client::new(&member.endpoint()).put(key.to_owned(), "value").await.expect("a majority runs");
}

async fn has(member: &Server, key: &str) -> bool {
    Client::new(&member.endpoint()).get(key.to_owned(), 0).await.expect("a majority runs").is_some()
}

pub async fn id_of(member: &Server) -> u64 {
    status(&member.endpoint()).await.expect("it serves").header.expect("it has a header").member_id
}

fn restart(member: &mut Server) {
    member.terminate();
    member.spawn();
    member.wait_ready();
}

#[tokio::test]
async fn cold_copies_of_all_members_continue_with_the_newest() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, STEADY);
    let mut copies = Vec::new();
    for member in &mut cluster.members {
        put(member, &format!("before the copy of {}", member.name())).await;
        member.terminate();
        copies.push(copy_of(member));
        member.spawn();
        member.wait_ready();
    }

    cluster.members.iter_mut().for_each(Server::kill);
    for (member, copy) in cluster.members.iter_mut().zip(copies) {
        put_back(member, &copy);
        member.set_flags(&[]);
        member.spawn();
    }
    cluster.members.iter_mut().for_each(Server::wait_ready);

    let newest = cluster.members[2].name().to_owned();
    until_logged(&cluster.members[0], &["the newest copy", &newest]).await;

    // The first two have skipped a run, which their next start must remember.
    for member in &mut cluster.members {
        restart(member);
        assert!(has(member, &format!("before the copy of {newest}")).await);
        put(member, "after").await;
    }
}

#[tokio::test]
async fn learner_with_the_newest_copy_holds_up_no_election_and_keeps_its_data() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, STEADY);
    let mut learner = cluster.new_member();
    cluster.add(&learner, true).await;
    let all = format!("{},{}={}", cluster.initial_cluster(), learner.name(), learner.peer_url());
    learner.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state=existing"]);
    learner.spawn();
    learner.wait_ready();

    cluster.members.iter_mut().for_each(Server::kill);
    let copies: Vec<PathBuf> = cluster.members.iter().map(copy_of).collect();
    cluster.members.iter_mut().for_each(Server::spawn);
    cluster.members.iter_mut().for_each(Server::wait_ready);
    put(&cluster.members[0], "only on the learner").await;
    restart(&mut learner);

    learner.terminate();
    cluster.members.iter_mut().for_each(Server::kill);
    learner.spawn();
    for (member, copy) in cluster.members.iter_mut().zip(copies) {
        put_back(member, &copy);
        member.set_flags(&[]);
        member.spawn();
    }
    cluster.members.iter_mut().for_each(Server::wait_ready);
    put(&cluster.members[0], "after").await;

    until_logged(&learner, &["work without this member", "keep all directories"]).await;
    until_logged(&cluster.members[0], &["split brain"]).await;
    let page = http_get(cluster.members[0].client_port, "/metrics").expect("it serves metrics");
    assert!(page.contains("holdfast_split_brain_members 1"), "{page}");
}

#[tokio::test]
async fn cluster_with_another_id_stops_a_lone_member_only_if_that_is_empty() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, STEADY);
    let (emptied, others) = cluster.members.split_first_mut().expect("there are three");

    emptied.bootstrap(&["--initial-cluster", &format!("{}={}", emptied.name(), emptied.peer_url())]);

    for is_written in [false, true] {
        emptied.kill();
        others.iter_mut().for_each(Server::kill);
        fs::remove_dir_all(emptied.directory()).expect("scratch is writable");
        emptied.spawn();
        emptied.wait_ready();
        if is_written {
            put(emptied, "key").await;
        }

        others.iter_mut().for_each(Server::spawn);
        if !is_written {
            assert!(!emptied.wait_end().success());
            assert!(emptied.log_tail().contains("has the right data"), "{}", emptied.log_tail());
        }
    }
    until("the split is in the metric", async || {
        http_get(emptied.client_port, "/metrics")
            .is_some_and(|it| it.contains("holdfast_split_brain_members 1"))
    })
    .await;
    assert!(has(emptied, "key").await);
}

#[tokio::test]
async fn copy_beside_its_original_ends_and_does_no_harm() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, STEADY);
    let follower = (cluster.leader().await + 1) % 3;
    let original = &mut cluster.members[follower];
    original.terminate();
    let data = copy_of(original);
    original.spawn();
    original.wait_ready();

    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut copy = Server::new(Program::holdfast(), scratch.path(), original.name());
    fs::create_dir_all(copy.directory()).expect("scratch is writable");
    put_back(&copy, &data);
    copy.spawn();
    assert!(!copy.wait_end().success());
    assert!(copy.log_tail().contains("another process with the ID of this member"), "{}", copy.log_tail());

    put(original, "key").await;
    restart(original);
    assert!(has(original, "key").await);
}

#[tokio::test]
async fn volume_of_an_earlier_cluster_costs_the_other_hosts_nothing() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut hosts = three_hosts(&scratch);
    let start_all = |hosts: &mut [Server]| {
        hosts.iter_mut().for_each(Server::spawn);
        hosts.iter_mut().for_each(Server::wait_ready);
    };

    // The earlier cluster shrinks to its last host.
    start_all(&mut hosts);
    for removed in 0..2 {
        let id = format!("{:x}", id_of(&hosts[removed]).await);
        let remove = || run_ctl(&built("holdfastctl"), &hosts[2], &["member", "remove", &id]);
        until("the connections are old enough", async || !remove().1.contains("unhealthy cluster")).await;
        hosts[removed].wait_end();
        put(&hosts[2], "earlier").await;
    }
    hosts[2].terminate();
    let earlier = copy_of(&hosts[2]);
    hosts.iter().for_each(|host| fs::remove_dir_all(host.directory()).expect("the directory exists"));

    start_all(&mut hosts);
    put(&hosts[0], "key").await;
    hosts[2].terminate();
    put_back(&hosts[2], &earlier);

    // The stale host comes first, so it serves, and lists both others as removed when they start.
    hosts[0].terminate();
    hosts[1].terminate();
    start_all(&mut hosts[2..]);
    start_all(&mut hosts[..2]);
    for host in &hosts[..2] {
        assert!(has(host, "key").await);
        assert!(!host.directory().join("removed").exists());
    }

    assert!(!hosts[2].wait_end().success());
    assert!(hosts[2].log_tail().contains("`holdfastctl member replace`"), "{}", hosts[2].log_tail());
    assert!(!hosts[2].directory().join("removed").exists());
}

#[tokio::test]
async fn old_host_joins_a_forced_cluster_that_has_all_its_writes() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut hosts = three_hosts(&scratch);
    hosts.iter_mut().for_each(Server::spawn);
    hosts.iter_mut().for_each(Server::wait_ready);
    put(&hosts[0], "key").await;
    hosts[1].kill();
    put(&hosts[0], "later").await;
    hosts[0].kill();
    hosts[2].kill();

    let file = format!("--members-file={}", scratch.path().join("members").display());
    hosts[0].set_flags(&[&file, "--force-new-cluster"]);
    hosts[0].spawn();
    hosts[0].wait_ready();
    hosts[1].spawn();
    until_logged(&hosts[1], &["this host sets its data aside"]).await;
    hosts[1].wait_ready();
    assert!(hosts[1].directory().join("removed/member").exists());
}

/// Writes a key, starts the member again with these flags, and returns by how much the next write raises the revision.
async fn step_of_revision(member: &mut Server, flags: &[&str]) -> i64 {
    let before = Client::new(&member.endpoint()).put("key", "before").await.expect("it serves");
    member.set_flags(&[STEADY, flags].concat());
    restart(member);
    Client::new(&member.endpoint()).put("key", "after").await.expect("it serves") - before
}

#[tokio::test]
async fn forced_start_skips_revisions_once_unless_they_are_kept() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let member = &mut Server::start(Program::holdfast(), scratch.path(), STEADY);
    assert_eq!(step_of_revision(member, &["--force-new-cluster", "--keep-revisions"]).await, 1);
    assert_eq!(step_of_revision(member, &[]).await, 1);

    assert!(step_of_revision(member, &["--force-new-cluster"]).await > 1_000_000_000_000);
    assert_eq!(step_of_revision(member, &["--force-new-cluster"]).await, 1);
    assert!(member.log().contains("ignored --force-new-cluster"), "{}", member.log_tail());
}

#[tokio::test]
async fn history_can_be_read_after_a_compaction_before_or_among_skipped_revisions() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let member = &mut Server::start(Program::holdfast(), scratch.path(), STEADY);
    step_of_revision(member, &["--force-new-cluster"]).await;

    let ctl = built("holdfastctl");
    for revision in ["2", "3", "1000"] {
        assert!(run_ctl(&ctl, member, &["compact", revision]).0);
        let (is_ok, text) = run_ctl(&ctl, member, &["history", "key"]);
        assert!(is_ok && text.contains("before") && text.contains("after"), "{text}");
    }
}
