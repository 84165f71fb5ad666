//! `holdfastctl cluster` finds faults that no status shows, or says that it could not check for them.

use std::time::Duration;

use holdfast_report::is_linux;
use holdfast_tests::cluster::{ProcessCluster, STEADY};
use holdfast_tests::etcd::all_programs;
use holdfast_tests::links::{LinkState, Links};
use holdfast_tests::process::{Program, Schemes, Server};
use holdfast_tests::wait::until;

use super::ctl;
use super::split_brain::examine;

async fn until_shown(cluster: &ProcessCluster, flags: &[&str], code: i32, part: &str) {
    until(part, async || {
        let (found, text) = examine(&cluster.endpoints(), flags);
        eprintln!("{text}");
        found == Some(code) && text.contains(part)
    })
    .await;
}

#[tokio::test]
async fn restart_loop_is_found_and_a_rolling_restart_is_none() {
    for program in all_programs() {
        let mut cluster = ProcessCluster::start(program, 3, &[]);
        for member in &mut cluster.members {
            member.terminate();
            member.spawn();
            member.wait_ready();
        }
        let (_, text) = examine(&cluster.endpoints(), &[]);
        assert!(!text.contains("has restarted") && !text.contains("It restarts in a loop"), "{text}");
        let looping = (cluster.leader().await + 1) % 3;
        let is_loop = |cluster: &ProcessCluster| {
            let (code, text) = examine(&cluster.endpoints(), &["-w", "json"]);
            code == Some(1) && text.contains(r#""kind":"restart_loop""#)
        };
        // A run may end before it is recorded, or before the others have connected, so the number of restarts varies.
        until("the loop is reported while the member is down, and while it runs", async || {
            cluster.members[looping].kill();
            let is_reported_while_down = is_loop(&cluster);
            cluster.members[looping].spawn();
            cluster.members[looping].wait_ready();
            is_reported_while_down && is_loop(&cluster)
        })
        .await;
    }
}

#[tokio::test]
async fn user_without_root_learns_what_was_not_checked() {
    for program in all_programs() {
        let mut cluster = ProcessCluster::start(program, 2, &["--bcrypt-cost=4"]);
        for words in [&["user", "add", "root:r"][..], &["user", "add", "app:a"], &["auth", "enable"]] {
            ctl(&cluster.members[0], words);
        }
        cluster.members.iter_mut().for_each(Server::wait_ready);
        until_shown(&cluster, &["--user=app:a"], 0, "was not compared, because that needs the role root")
            .await;
        assert!(!examine(&cluster.endpoints(), &["--user=app:a"]).1.contains("Nothing needs attention"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_and_broken_links_are_found_while_the_cluster_has_a_leader() {
    if !is_linux() {
        return;
    }
    let parent = std::env::temp_dir();
    let mut cluster = ProcessCluster::prepare(&parent, Program::holdfast(), Schemes::PLAIN, 3, STEADY);
    let links = Links::between(&mut cluster.members).await;
    cluster.start_all();
    until_shown(&cluster, &[], 0, "Nothing needs attention.").await;
    links.set_all(LinkState::Delayed(Duration::from_millis(200)));
    until_shown(&cluster, &[], 1, "for a linearizable read. The network between the members is slow").await;
    links.set_all(LinkState::Open);
    let leader = cluster.leader().await;
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    links.set(one, other, LinkState::Refused);
    links.set(other, one, LinkState::Refused);
    until_shown(&cluster, &[], 1, &format!("m{} has received nothing from m{}", one + 1, other + 1)).await;
    links.set_all(LinkState::Open);
    until_shown(&cluster, &[], 0, "Nothing needs attention.").await;
}
