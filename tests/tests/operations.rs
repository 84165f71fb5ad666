//! Operations on a cluster in use: restarts, new certificates, and lost or full disks. Clients continue, and
//! the black-box checker must accept all that they observed.

mod host;

use std::path::Path;
use std::process::Command;

use holdfast_report::{is_installed, is_linux, skip};
use holdfast_tests::client::Client;
use holdfast_tests::cluster::status;
use holdfast_tests::links::LinkState;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Schemes, Server};
use holdfast_tests::ring3::{Plan, Run, filler};
use holdfast_tests::wait::until;

/// Number of writes that must be acknowledged after each step.
const WRITES: u64 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_restarted_one_by_one() {
    if !is_linux() {
        return;
    }
    let mut run = Run::start(Plan::new(11, 3)).await;
    for index in 0..3 {
        run.note(format!("m{index} is restarted"));
        run.cluster.members[index].terminate();
        run.spawn(index);
        run.cluster.members[index].wait_ready();
        run.await_writes(WRITES).await;
    }
    println!("{:?}", run.end().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_change_to_certificates_of_another_authority() {
    if !is_linux() {
        return;
    }
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = |name: &str| scratch.path().join(name);
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    let bundle = old.write(&path("ca.pem"));
    let pair = old.issue(&path("member"), "member", &["127.0.0.1"]);
    let named = [("cert-file", &pair.cert), ("key-file", &pair.key), ("trusted-ca-file", &bundle)];
    let mut plan = Plan::new(13, 3);
    plan.schemes = Schemes { client: "http", peer: "https" };
    plan.flags.extend(named.map(|(flag, path)| format!("--peer-{flag}={}", path.display())));
    plan.flags.push("--peer-client-cert-auth".to_owned());
    let mut run = Run::start(plan).await;
    // First both authorities are trusted, then the new one issues all certificates, then the old one is removed. New
    // connections are made after each step.
    let steps: [(&str, &dyn Fn()); 3] = [
        ("both are trusted", &|| old.write_with(&new, &bundle)),
        ("the new one issues all certificates", &|| {
            drop(new.issue(&path("member"), "member", &["127.0.0.1"]))
        }),
        ("the old one is removed", &|| drop(new.write(&bundle))),
    ];
    for (what, step) in steps {
        run.await_writes(WRITES).await;
        run.note(what);
        step();
        run.links.set_all(LinkState::Refused);
        run.links.set_all(LinkState::Open);
    }
    run.await_writes(WRITES).await;
    println!("{:?}", run.end().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_its_disk_is_replaced() {
    if !is_linux() {
        return;
    }
    let mut run = Run::start(Plan::steady(14, 3)).await;
    run.await_writes(WRITES).await;
    let lost = run.cluster.leader().await;
    let status = status(&run.cluster.members[lost].endpoint()).await.expect("it leads");
    run.note(format!("m{lost} loses its disk"));
    run.kill(lost);
    std::fs::remove_dir_all(run.cluster.members[lost].directory()).expect("it existed");
    run.cluster.leader().await;
    run.cluster.change(&["member", "remove", &format!("{:x}", status.leader)]).await;
    run.cluster.add(&run.cluster.members[lost], false).await;
    run.note("it is started under another id");
    run.cluster.members[lost].bootstrap(&["--initial-cluster-state", "existing"]);
    run.spawn(lost);
    run.cluster.members[lost].wait_ready();
    println!("{:?}", run.end().await);
}

/// Runs its further arguments in a namespace in which they can mount file systems, also without root.
const UNSHARE: [&str; 3] = ["unshare", "--map-root-user", "--mount"];

/// Returns whether file systems can be mounted under `UNSHARE`. Otherwise skips the check.
fn can_mount() -> bool {
    if !(is_linux() && is_installed(&["unshare", "mount"])) {
        return false;
    }
    let mut mount = Command::new(UNSHARE[0]);
    let output = mount.args(&UNSHARE[1..]).args(["mount", "-t", "tmpfs", "none", "/etc"]).output();
    let output = output.expect("unshare is installed");
    if !output.status.success() {
        skip(format!("mounts need root or user namespaces: {}", String::from_utf8_lossy(&output.stderr)));
    }
    output.status.success()
}

/// Puts the data directory of a member on a small file system with little free space.
fn use_small_disk(member: &mut Server) {
    let directory = member.directory().to_string_lossy().into_owned();
    std::fs::create_dir_all(&directory).expect("scratch is writable");
    let script =
        r#"mount -t tmpfs -o size=160m,mode=700 none "$0"; head -c 154M /dev/zero > "$0/ballast"; exec "$@""#;
    member.set_launcher(&[&UNSHARE[..], &["/bin/sh", "-ec", script, &directory]].concat());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_blocks_only_its_member() {
    if !can_mount() {
        return;
    }
    let mut run =
        Run::start_changed(Plan::new(15, 3), |cluster| use_small_disk(&mut cluster.members[1])).await;
    let others = run.cluster.members[0].endpoint();
    until("the disk is full", async || {
        // A request that fails during an election may have been written as well.
        Client::new(&others).kv.txn(filler()).await.ok();
        run.cluster.members[1].log().contains("the disk has no space for the log")
    })
    .await;
    run.note("the disk of m1 is full");
    run.await_writes(2 * WRITES).await;
    run.note("the disk of m1 has space again");
    let member = &run.cluster.members[1];
    let root_of_member = Path::new("/proc").join(member.pid().to_string()).join("root");
    let directory = member.directory().strip_prefix("/").expect("an absolute path");
    std::fs::remove_file(root_of_member.join(directory).join("ballast"))
        .expect("it was written at the start");
    println!("{:?}", run.end().await);
}
