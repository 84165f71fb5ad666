//! A member with bad data costs no acknowledged write. `ci/bad-disks` runs more cases, also with etcd.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Command, Output};

use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::process::{Program, Server, built};
use holdfast_tests::wait::{until, until_logged};

use crate::whole_volumes::{copy_of, put_back};

const VALUE: &str = "an-acknowledged-value";

/// The roles of three stopped members, of which only the first two have `VALUE`.
struct Roles {
    intact: usize,
    bad: usize,
    lagging: usize,
}

async fn stop_after_a_write_on_two() -> (ProcessCluster, Roles) {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, STEADY);
    let intact = cluster.leader().await;
    let roles = Roles { intact, bad: (intact + 1) % 3, lagging: (intact + 2) % 3 };
    until_logged(&cluster.members[intact], &["updated the version of the cluster's state"]).await;
    cluster.ctl_text(&["endpoint", "health"]);

    cluster.members[roles.lagging].kill();
    put(&cluster.members[intact]).await;
    cluster.members[roles.bad].kill();
    cluster.members[intact].kill();
    cluster.members.iter_mut().for_each(|member| member.set_flags(&[]));
    (cluster, roles)
}

async fn put(member: &Server) {
    Client::new(&member.endpoint()).put("key", VALUE).await.expect("a majority runs");
}

async fn has_value(member: &mut Server) -> bool {
    member.wait_ready();
    Client::new(&member.endpoint()).get("key", 0).await.expect("a majority runs").is_some()
}

fn flip_bit_of_value(member: &Server) {
    let path = member.directory().join("member/wal/0000000000000001.wal");
    let log = fs::read(&path).expect("the member has a log");
    let at = log.windows(VALUE.len()).position(|bytes| bytes == VALUE.as_bytes()).expect("it has the value");
    let file = fs::OpenOptions::new().write(true).open(path).expect("the log is writable");
    file.write_all_at(&[log[at] ^ 1], at as u64).expect("the log is writable");
}

fn accept_loss(member: &Server, flags: &[&str]) -> Output {
    let mut command = Command::new(built("holdfastutl"));
    command
        .args(["accept-loss", "--data-dir"])
        .arg(member.directory())
        .args(flags)
        .output()
        .expect("it starts")
}

async fn until_status_has(member: &Server, text: &str) {
    let has_text = |errors: Vec<String>| errors.iter().any(|error| error.contains(text));
    until(text, async || status(&member.endpoint()).await.is_ok_and(|status| has_text(status.errors))).await;
}

/// Starts the damaged member and the one without the write, until the first says that it waits for the third.
async fn start_without_the_write() -> (ProcessCluster, Roles) {
    let (mut cluster, roles) = stop_after_a_write_on_two().await;
    flip_bit_of_value(&cluster.members[roles.bad]);
    cluster.members[roles.bad].spawn();
    cluster.members[roles.lagging].spawn();

    let awaited = format!("waits for {} (", cluster.members[roles.intact].name());
    until_status_has(&cluster.members[roles.bad], &awaited).await;
    (cluster, roles)
}

#[tokio::test]
async fn member_with_a_damaged_last_write_waits_for_its_copy_even_without_its_ledger() {
    let (mut cluster, Roles { intact, bad, .. }) = start_without_the_write().await;
    cluster.members[bad].kill();
    fs::remove_file(cluster.members[bad].directory().join("member/ledger")).expect("it has the doubt");
    cluster.members[bad].spawn();
    until_status_has(
        &cluster.members[bad],
        &format!("in the log of {} is damaged", cluster.members[bad].name()),
    )
    .await;

    cluster.members[intact].spawn();
    assert!(has_value(&mut cluster.members[bad]).await);
}

#[tokio::test]
async fn operator_gives_up_a_member_after_a_warning() {
    let (mut cluster, Roles { bad, .. }) = start_without_the_write().await;
    let member = &mut cluster.members[bad];

    let warning = accept_loss(member, &[]);
    assert!(
        !warning.status.success() && String::from_utf8_lossy(&warning.stdout).contains("a write is lost if")
    );
    assert!(accept_loss(member, &["--yes"]).status.success());
    assert!(!has_value(member).await);
}

#[tokio::test]
async fn empty_member_that_starts_first_is_refused_by_the_next() {
    let (mut cluster, Roles { intact, bad, lagging }) = stop_after_a_write_on_two().await;
    fs::remove_dir_all(cluster.members[bad].directory()).expect("the directory exists");
    cluster.members[bad].spawn();
    until_status_has(&cluster.members[bad], "this member waits for").await;

    cluster.members[lagging].spawn();
    assert!(!cluster.members[bad].wait_end().success());
    assert!(cluster.members[bad].log().contains("knows of a later run of this member"));

    cluster.members[intact].spawn();
    assert!(has_value(&mut cluster.members[lagging]).await);
}

#[tokio::test]
async fn forced_start_beside_a_majority_changes_nothing() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, STEADY);
    put(&cluster.members[0]).await;
    let member = &mut cluster.members[0];
    member.terminate();

    member.set_flags(&["--force-new-cluster"]);
    member.spawn();
    assert!(!member.wait_end().success());
    assert!(member.log().contains("would create a second cluster"));

    member.set_flags(STEADY);
    member.spawn();
    assert!(has_value(member).await);
}

#[tokio::test]
async fn single_member_with_a_damaged_last_write_needs_consent() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let member = &mut Server::start(Program::holdfast(), scratch.path(), &[]);
    put(member).await;
    member.kill();
    flip_bit_of_value(member);

    member.spawn();
    assert!(!member.wait_end().success());
    assert!(member.log_tail().contains("holdfastutl accept-loss"));

    assert!(accept_loss(member, &["--yes"]).status.success());
    member.spawn();
    assert!(!has_value(member).await);
}

/// A cluster that has grown from one member to three, and a copy of the first one's directory from before that.
async fn grow_cluster() -> (ProcessCluster, PathBuf) {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 1, STEADY);
    let first = &mut cluster.members[0];
    first.terminate();
    let copy = copy_of(first);
    first.spawn();
    first.wait_ready();

    for _ in 0..2 {
        let mut joining = cluster.new_member();
        cluster.add(&joining, false).await;
        let all = format!("{},{}={}", cluster.initial_cluster(), joining.name(), joining.peer_url());
        joining.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state=existing"]);
        joining.spawn();
        joining.wait_ready();
        cluster.members.push(joining);
    }
    (cluster, copy)
}

/// The member stops at each start, and no operator can overrule that.
fn assert_refused(member: &mut Server) {
    for _ in 0..2 {
        member.spawn();
        assert!(!member.wait_end().success());
        let remedy =
            "keep this directory; see docs/operate/troubleshooting.md#the-data-directory-is-empty-or-old";
        assert!(member.log_tail().contains(remedy), "{}", member.log_tail());
        assert!(member.log_tail().contains("`holdfastctl member replace`"), "{}", member.log_tail());
        assert!(!accept_loss(member, &["--yes"]).status.success());
    }
}

#[tokio::test]
async fn first_member_of_a_grown_cluster_does_not_found_it_again() {
    let (mut cluster, copy) = grow_cluster().await;
    let first = &mut cluster.members[0];
    put(first).await;
    first.terminate();
    fs::remove_dir_all(first.directory()).expect("the directory exists");
    assert_refused(first);

    put_back(first, &copy);
    first.spawn();
    assert!(has_value(first).await);
}
