//! `holdfastctl member replace`.

use std::fs;
use std::path::Path;

use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Server};

use crate::members_file::{IN_HEADER, SEGMENT, flip_bit};

/// Runs the command for m3. Errors: its message.
fn replace(cluster: &ProcessCluster, dir: &Path, flags: &[&str]) -> Result<(), String> {
    let dir = format!("--data-dir={}", dir.display());
    let output = cluster.ctl(&[&["member", "replace", "m3", "--wait=60s", &dir], flags].concat());
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[track_caller]
fn assert_fails(result: Result<(), String>, reason: &str) {
    assert!(result.as_ref().is_err_and(|text| text.contains(reason)), "{result:?}");
}

#[test]
fn damaged_or_empty_member_returns_with_its_usual_flags_even_after_interruptions() {
    const ROOT: &str = "--user=root:secret";
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &["--bcrypt-cost=4"]);
    cluster.ctl_text(&["user", "add", "root:secret"]);
    cluster.ctl_text(&["user", "add", "guest:secret"]);
    cluster.ctl_text(&["auth", "enable"]);
    let dir = cluster.members[2].directory().to_owned();
    let assert_three_voters = |cluster: &ProcessCluster| {
        let list = cluster.ctl_text(&[ROOT, "member", "list"]);
        assert_eq!(
            list.lines().filter(|it| it.contains(", started") && it.ends_with("false")).count(),
            3,
            "{list}"
        );
    };

    cluster.members[2].terminate();
    let (_, damaged) = flip_bit(&cluster.members[2], IN_HEADER);
    assert_fails(replace(&cluster, &dir, &["--user=guest:secret"]), "permission denied");
    for _ in 0..2 {
        assert_fails(replace(&cluster, &dir, &[ROOT, "--wait=0s"]), "run this command again");
    }
    cluster.members[2].spawn();
    assert_eq!(replace(&cluster, &dir, &[ROOT]), Ok(()));
    assert!(fs::read(dir.join("removed").join(SEGMENT)).expect("it is kept") == damaged);
    assert_fails(replace(&cluster, &dir, &[ROOT]), "m3 is running");

    cluster.members[2].terminate();
    assert_three_voters(&cluster);
    fs::remove_dir_all(&dir).expect("scratch is writable");
    assert_fails(replace(&cluster, &dir, &[ROOT]), "is no directory");
    cluster.members[2].spawn();
    assert!(!cluster.members[2].wait_end().success());
    assert!(cluster.members[2].log_tail().contains("has already been bootstrapped"));

    fs::remove_dir_all(&dir).expect("scratch is writable");
    fs::create_dir(&dir).expect("scratch is writable");
    assert_fails(replace(&cluster, &dir, &[ROOT, "--wait=0s"]), "run this command again");
    cluster.members[2].spawn();
    assert_eq!(replace(&cluster, &dir, &[ROOT]), Ok(()));

    cluster.members[2].terminate();
    assert_three_voters(&cluster);
    assert!(!dir.join("removed").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_flag_that_has_stayed_in_the_settings_is_named() {
    const LAX: &str = "--strict-reconfig-check=false";
    let mut cluster = ProcessCluster::start(Program::holdfast(), 1, &[LAX]);
    let forced = &mut cluster.members[0];
    forced.terminate();
    forced.set_flags(&[LAX, "--force-new-cluster"]);
    forced.spawn();
    forced.wait_ready();

    for _ in 0..2 {
        let mut member = cluster.new_member();
        cluster.add(&member, false).await;
        let all = format!("{},{}={}", cluster.initial_cluster(), member.name(), member.peer_url());
        member.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state=existing"]);
        member.set_flags(&[LAX]);
        member.spawn();
        member.wait_ready();
        cluster.members.push(member);
    }

    cluster.members[0].terminate();
    let dir = format!("--data-dir={}", cluster.members[0].directory().display());
    cluster.ctl(&["member", "replace", cluster.members[0].name(), "--wait=0s", &dir]);

    let forced = &mut cluster.members[0];
    forced.spawn();
    assert!(!forced.wait_end().success());
    assert!(
        forced.log_tail().contains("--force-new-cluster is still in its settings"),
        "{}",
        forced.log_tail()
    );
    forced.set_flags(&[LAX]);
    forced.spawn();
    forced.wait_ready();
}

#[test]
fn nothing_is_changed_for_a_wrong_directory_or_without_a_majority() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 5, &[]);
    let before = cluster.ctl_text(&["member", "list"]);
    let dirs: Vec<_> = cluster.members.iter().map(|member| member.directory().to_owned()).collect();
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut foreign = Server::start(Program::holdfast(), scratch.path(), &[]);
    foreign.terminate();

    cluster.members[2].terminate();
    assert_fails(replace(&cluster, &dirs[0], &[]), "in use by a running member");
    assert_fails(replace(&cluster, foreign.directory(), &[]), "files of another cluster");
    cluster.members[3].terminate();
    assert_fails(replace(&cluster, &dirs[3], &[]), "files of another member");

    cluster.members[4].kill();
    assert_fails(replace(&cluster, &dirs[2], &["--command-timeout=1s"]), "nothing is changed");
    assert_eq!(cluster.ctl_text(&["member", "list", "--consistency=s"]), before);
    assert!(dirs.iter().all(|dir| !dir.join("replacement").exists()));
}
