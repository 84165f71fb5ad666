//! Flags for elections, membership and the connections between members.
//!
//! A test of a timeout sets it above its default and checks that the event does not come earlier. A slow machine can
//! only delay the event.

use std::time::{Duration, Instant};

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::process::{Program, Schemes, Server, free_port, http_get};
use holdfast_tests::wait::until;
use holdfast_tests::wait::until_logged;
use rustix::process::{Pid, Signal, kill_process};

use super::setup::Site;

#[tokio::test]
async fn elections_and_heartbeats_follow_the_configured_times() {
    let flags = ["--heartbeat-interval=700", "--election-timeout=3500"];
    let mut cluster =
        ProcessCluster::prepare(&std::env::temp_dir(), Program::holdfast(), Schemes::PLAIN, 2, &flags);
    let started = Instant::now();
    cluster.start_all();
    // The first tick may come at once.
    assert!(started.elapsed() >= Duration::from_millis(3500 - 700), "{:?}", started.elapsed());
    let leader = &cluster.members[cluster.leader().await];
    let sent_bytes = || {
        let page = http_get(leader.client_port, "/metrics").expect("it serves");
        let line = page.lines().find(|line| line.starts_with("etcd_network_peer_sent_bytes_total"));
        line.expect("the leader has sent messages").to_owned()
    };
    until("the leader sends nothing for three default intervals", async || {
        let before = sent_bytes();
        tokio::time::sleep(Duration::from_millis(300)).await;
        sent_bytes() == before
    })
    .await;
}

#[tokio::test]
async fn strict_check_refuses_a_change_that_endangers_the_quorum() {
    let mut cluster =
        ProcessCluster::prepare(&std::env::temp_dir(), Program::holdfast(), Schemes::PLAIN, 2, STEADY);
    cluster.members[0].set_flags(&[STEADY, &["--strict-reconfig-check=false"]].concat());
    cluster.start_all();
    let add_absent_voter = async |member: &Server| {
        let peer_ur_ls = vec![format!("http://127.0.0.1:{}", free_port())];
        let add = pb::MemberAddRequest { peer_ur_ls, is_learner: false };
        Client::new(&member.endpoint()).cluster.member_add(add).await
    };
    let [lenient, strict] = &cluster.members[..] else { panic!("there are two members") };
    add_absent_voter(lenient).await.expect("two of three voters are a quorum");
    // After a linearizable read, the member has applied the addition.
    Client::new(&strict.endpoint()).get("k", 0).await.expect("it serves");
    let refused = add_absent_voter(strict).await.expect_err("two of four voters are no quorum");
    assert_eq!(refused.message(), "etcdserver: re-configuration failed due to not enough started members");
    add_absent_voter(lenient).await.expect("this member does not check");
}

/// Starts a learner that joins the cluster of `leader`, and waits until it serves clients.
async fn join(site: &Site, leader: &Server, state: &str) -> Server {
    let name = format!("{}-learner", leader.name());
    let mut learner = Server::new(Program::holdfast(), &site.path(&name), &name);
    let add = pb::MemberAddRequest { peer_ur_ls: vec![learner.peer_url()], is_learner: true };
    Client::new(&leader.endpoint()).cluster.member_add(add).await.expect("a single member is healthy");
    let both = format!("{}={},{name}={}", leader.name(), leader.peer_url(), learner.peer_url());
    learner.set_flags(&["--initial-cluster", &both, state]);
    learner.spawn();
    until("the learner responds", async || status(&learner.endpoint()).await.is_ok()).await;
    learner
}

#[tokio::test]
async fn added_member_joins_the_existing_cluster() {
    let site = Site::new();
    let leader = site.start("one", &[]);
    let learner = join(&site, &leader, "--initial-cluster-state=existing").await;
    let cluster_id = async |server: &Server| {
        let status = Client::new(&server.endpoint()).maintenance.status(pb::StatusRequest {}).await;
        status.expect("it serves").into_inner().header.expect("every response has a header").cluster_id
    };
    assert_eq!(cluster_id(&learner).await, cluster_id(&leader).await);
}

/// Freezes the learner of a new cluster, and writes to its leader. Returns how long it takes until the leader logs
/// `reason`: from before the two connect, and from before the writes.
async fn time_until_disconnected(flags: &[&str], reason: &str) -> (Duration, Duration) {
    let site = Site::new();
    let leader = site.start("one", flags);
    let started = Instant::now();
    let learner = join(&site, &leader, "--initial-cluster-state=existing").await;
    let pid = Pid::from_raw(learner.pid().cast_signed()).expect("it runs");
    kill_process(pid, Signal::STOP).expect("it is a child process");
    let mut client = Client::new(&leader.endpoint());
    let frozen = Instant::now();
    // Fills the window of the connection.
    for _ in 0..4 {
        client.put("k", vec![0; 1 << 20]).await.expect("the leader is the only voter");
    }
    until_logged(&leader, &[reason]).await;
    (started.elapsed(), frozen.elapsed())
}

#[tokio::test]
async fn connection_to_a_frozen_member_lasts_until_its_timeout() {
    let ((read, _), (_, write)) = tokio::join!(
        time_until_disconnected(
            &["--raft-read-timeout=9s", "--raft-write-timeout=1h"],
            "has stopped sending"
        ),
        time_until_disconnected(
            &["--raft-read-timeout=1h", "--raft-write-timeout=9s"],
            "has stopped receiving"
        ),
    );
    assert!(read.min(write) >= Duration::from_secs(9), "{read:?}, {write:?}");
}
