//! `--members-file`. The tests of the chart add TLS, scaling and a restore.

use std::fs;
use std::path::PathBuf;

use holdfast_tests::client::Client;
use holdfast_tests::cluster::STEADY;
use holdfast_tests::process::{Program, Server, built, http_get, run_ctl};
use holdfast_tests::wait::{until, until_logged};

use crate::whole_volumes::{copy_of, id_of, put_back};

pub fn three_hosts(scratch: &tempfile::TempDir) -> [Server; 3] {
    let file = scratch.path().join("members");
    let mut hosts =
        ["a", "b", "c"].map(|name| Server::new(Program::holdfast(), &scratch.path().join(name), name));
    let lines = hosts.each_ref().map(|host| format!("{}={}\n", host.name(), host.peer_url()));
    fs::write(&file, lines.concat()).expect("scratch is writable");
    let flag = format!("--members-file={}", file.display());
    hosts.iter_mut().for_each(|host| host.set_flags(&[STEADY, &[&flag]].concat()));
    hosts
}

async fn until_it_votes_and_has_the_colour(host: &Server) {
    // A learner refuses this read.
    let mut client = Client::new(&host.endpoint());
    until("the new member votes", async || client.get("colour", 0).await.is_ok_and(|found| found.is_some()))
        .await;
}

/// The file of a small member that has its whole log.
pub const SEGMENT: &str = "member/wal/0000000000000001.wal";

/// Offsets in a segment: in its header, and in its first frame.
pub const IN_HEADER: usize = 32;
const IN_FRAME: usize = 4100;

/// Flips a bit in the log of a stopped member. Returns the path and the new contents of the segment.
pub fn flip_bit(host: &Server, offset: usize) -> (PathBuf, Vec<u8>) {
    let path = host.directory().join(SEGMENT);
    let mut bytes = fs::read(&path).expect("the member has a log");
    bytes[offset] ^= 1;
    fs::write(&path, &bytes).expect("scratch is writable");
    (path, bytes)
}

async fn start_with_a_colour(hosts: &mut [Server]) {
    hosts.iter_mut().for_each(Server::spawn);
    hosts.iter_mut().for_each(Server::wait_ready);
    Client::new(&hosts[0].endpoint()).put("colour", "blue").await.expect("there is a leader");
}

fn assert_refused(host: &mut Server, reason: &str) {
    host.spawn();
    assert_eq!(host.wait_end().code(), Some(1));
    assert!(host.log().lines().next_back().is_some_and(|line| line.contains(reason)), "{}", host.log_tail());
}

#[tokio::test]
async fn empty_hosts_wait_for_a_silent_one_and_a_lost_member_is_replaced() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut hosts = three_hosts(&scratch);
    hosts[..2].iter_mut().for_each(Server::spawn);
    until_logged(&hosts[0], &["waits to join", "c does not respond"]).await;
    hosts[2].spawn();
    hosts.iter_mut().for_each(Server::wait_ready);
    Client::new(&hosts[0].endpoint()).put("colour", "blue").await.expect("there is a leader");

    hosts[0].kill();
    fs::remove_dir_all(hosts[0].directory()).expect("scratch is writable");
    hosts[0].spawn();
    until_it_votes_and_has_the_colour(&hosts[0]).await;
    let logs = hosts.each_ref().map(Server::log).concat();
    assert!(logs.contains("changed the members to match --members-file"));
    assert!(logs.contains("remove a, which has lost its data"));
}

#[tokio::test]
async fn member_with_an_old_copy_of_its_data_recovers_under_its_id() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut hosts = three_hosts(&scratch);
    hosts.iter_mut().for_each(Server::spawn);
    hosts.iter_mut().for_each(Server::wait_ready);
    let host = &mut hosts[0];
    let id = id_of(host).await;
    host.terminate();
    let copy = copy_of(host);
    // After two runs, the log shows that the copy is old, whichever member leads.
    for _ in 0..2 {
        host.spawn();
        host.wait_ready();
        Client::new(&host.endpoint()).put("colour", "blue").await.expect("there is a leader");
        host.terminate();
    }
    put_back(host, &copy);
    host.spawn();
    until_it_votes_and_has_the_colour(host).await;
    assert_eq!(id_of(host).await, id);
    assert!(!host.directory().join("removed").exists());
}

#[tokio::test]
async fn initial_member_that_may_have_lost_its_disk_returns_under_a_new_id() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut hosts = three_hosts(&scratch);
    // Without its file, c responds but does not start. To the others, it looks like a member that has voted, and has
    // lost its disk before it published its name.
    let flag = |name: &str| format!("--members-file={}", scratch.path().join(name).display());
    hosts[2].set_flags(&[&flag("missing")]);
    hosts.iter_mut().for_each(Server::spawn);
    hosts[..2].iter_mut().for_each(Server::wait_ready);
    Client::new(&hosts[0].endpoint()).put("colour", "blue").await.expect("there is a leader");
    let (_, initial) = run_ctl(&built("holdfastctl"), &hosts[0], &["member", "list"]);
    assert!(initial.contains("unstarted"), "{initial}");

    hosts[2].kill();
    hosts[2].set_flags(&[STEADY, &[&flag("members")]].concat());
    hosts[2].spawn();
    until_it_votes_and_has_the_colour(&hosts[2]).await;
    let id = id_of(&hosts[2]).await;
    assert!(!initial.contains(&format!("{id:x}")), "{id:x} in {initial}");
}

#[tokio::test]
async fn damaged_member_is_replaced_once_a_day_and_its_files_are_kept() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut hosts = three_hosts(&scratch);
    let log = scratch.path().join("log");
    hosts[0].bootstrap(&[&format!("--wal-dir={}", log.display())]);
    start_with_a_colour(&mut hosts).await;
    let host = &mut hosts[0];
    host.terminate();

    let unmounted = scratch.path().join("unmounted");
    fs::rename(&log, &unmounted).expect("scratch is writable");
    assert_refused(host, "mount the disk of the log");
    fs::rename(&unmounted, &log).expect("scratch is writable");

    let (_, damaged) = flip_bit(host, IN_FRAME);
    host.spawn();
    until_it_votes_and_has_the_colour(host).await;
    assert!(fs::read(host.directory().join("removed").join(SEGMENT)).expect("it is kept") == damaged);
    let metrics = http_get(host.client_port, "/metrics").expect("it serves");
    assert!(metrics.contains("holdfast_disk_replacements_total 1"));

    host.terminate();
    flip_bit(host, IN_FRAME);
    assert_refused(host, "within the last day");
}

#[tokio::test]
async fn damaged_majority_touches_nothing_until_a_majority_is_intact() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut hosts = three_hosts(&scratch);
    start_with_a_colour(&mut hosts).await;
    hosts[0].terminate();
    hosts[1].terminate();
    fs::remove_file(hosts[0].directory().join(SEGMENT)).expect("scratch is writable");
    let (path, damaged) = flip_bit(&hosts[1], IN_HEADER);

    hosts[..2].iter_mut().for_each(Server::spawn);
    for host in &hosts[..2] {
        until("it is alive", async || http_get(host.client_port, "/livez").is_some()).await;
        assert_eq!(http_get(host.client_port, "/readyz"), None);
        assert!(!host.directory().join("removed").exists());
    }
    assert!(fs::read(path).expect("it is in its place") == damaged);
    let (_, shown) = run_ctl(&built("holdfastctl"), &hosts[2], &["cluster", "-w", "json"]);
    assert_eq!(shown.matches("\"damage\"").count(), 2, "{shown}");
    let (_, shown) = run_ctl(&built("holdfastctl"), &hosts[0], &["cluster", "--command-timeout=1s"]);
    assert!(shown.contains("its data directory is damaged"), "{shown}");

    hosts[1].kill();
    flip_bit(&hosts[1], IN_HEADER);
    hosts[1].spawn();
    until_it_votes_and_has_the_colour(&hosts[0]).await;
}
