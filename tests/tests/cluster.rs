//! Clusters of real processes: starts, crashes, and changes of membership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::stream;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::{or_skip, rings};
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{FailoverClient, ProcessCluster, STEADY, status};
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::process::{Program, Server, free_port, http_get};
use holdfast_tests::wait::until;
use tonic::Code;

const WRITERS: usize = 4;

/// Clients that write to keys of their own until they are stopped. They return the acknowledged writes by revision.
struct Writers {
    end: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    tasks: Vec<tokio::task::JoinHandle<BTreeMap<i64, (String, String)>>>,
}

impl Writers {
    fn start(endpoints: &[String], round: usize) -> Writers {
        let end = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let tasks = (0..WRITERS)
            .map(|writer| {
                let (mut client, end) = (FailoverClient::new(endpoints, writer), Arc::clone(&end));
                let acknowledged = Arc::clone(&acknowledged);
                tokio::spawn(async move {
                    let mut reported = BTreeMap::new();
                    for i in 0.. {
                        if end.load(Ordering::Relaxed) {
                            break;
                        }
                        let key = format!("key-{writer}-{}", i % 50);
                        let value = format!("{round}-{writer}-{i}-{}", "v".repeat(i % 300));
                        if let Ok(revision) = client.put(key.clone(), value.clone()).await {
                            reported.insert(revision, (key, value));
                            acknowledged.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                    reported
                })
            })
            .collect();
        Writers { end, acknowledged, tasks }
    }

    /// Waits until this many more writes are acknowledged.
    async fn await_writes(&self, count: usize) {
        let total = self.acknowledged.load(Ordering::Relaxed) + count;
        until("writes are acknowledged", async || self.acknowledged.load(Ordering::Relaxed) >= total).await;
    }

    async fn end(self, reported: &mut BTreeMap<i64, (String, String)>) {
        self.end.store(true, Ordering::Relaxed);
        for task in self.tasks {
            for (revision, put) in task.await.expect("writers do not panic") {
                let before = reported.insert(revision, put);
                assert!(before.is_none(), "revision {revision} was returned twice: {before:?}");
            }
        }
    }
}

/// Checks that `server` has all acknowledged writes, at the revisions that were returned for them.
async fn check_acknowledged(server: &Server, reported: &BTreeMap<i64, (String, String)>) {
    let mut client = Client::new(&server.endpoint());
    for (revision, (key, value)) in reported {
        let found = client.get(key.clone(), *revision).await.expect("served");
        let (found, mod_revision) =
            found.unwrap_or_else(|| panic!("{}: {key} at {revision} is lost", server.name()));
        assert_eq!((&found[..], mod_revision), (value.as_bytes(), *revision), "{}: {key}", server.name());
    }
    rings::count("acked_writes_found", reported.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_serves_writes_of_the_others() {
    let cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let leader = cluster.leader().await;
    for (i, member) in cluster.members.iter().enumerate() {
        let (key, value) = (format!("from-{i}"), format!("value-{i}"));
        Client::new(&member.endpoint()).put(key.clone(), value.clone()).await.expect("served");
        for other in &cluster.members {
            let found = Client::new(&other.endpoint()).get(key.clone(), 0).await.expect("served");
            assert_eq!(
                found.map(|(found, _)| found),
                Some(value.clone().into()),
                "{key} on {}",
                other.name()
            );
        }
    }
    // Followers forward requests that only the leader can serve.
    let follower = (leader + 1) % 3;
    let mut client = Client::new(&cluster.members[follower].endpoint());
    let lease = client.grant(100).await.expect("served");
    let mut kept = client
        .lease
        .lease_keep_alive(stream::iter([pb::LeaseKeepAliveRequest { id: lease }]))
        .await
        .expect("served")
        .into_inner();
    let kept = kept.message().await.expect("served").expect("a response");
    assert_eq!(kept.ttl, 100);
    let moved = pb::MoveLeaderRequest { target_id: 1 };
    let refused = client.maintenance.move_leader(moved).await.expect_err("a follower");
    assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, "etcdserver: not leader"));

    let [leader_metrics, follower_metrics] = [leader, follower]
        .map(|index| http_get(cluster.members[index].client_port, "/metrics").expect("served"));
    assert!(
        leader_metrics.contains("\netcd_server_is_leader 1\n")
            && follower_metrics.contains("\netcd_server_is_leader 0\n")
    );
    assert!(follower_metrics.contains("\netcd_server_has_leader 1\n"));
    for name in ["etcd_network_peer_sent_bytes_total", "etcd_network_active_peers"] {
        assert_eq!(
            follower_metrics.lines().filter(|line| line.starts_with(&format!("{name}{{"))).count(),
            2,
            "{name}"
        );
    }
    for member in &cluster.members {
        let members = http_get(member.peer_port, "/members").expect("served");
        assert_eq!(members.matches("\"clientURLs\":[").count(), 3, "{members}");
        let version = http_get(member.peer_port, "/version").expect("served");
        assert!(version.contains("\"etcdserver\":\"3.7.4\""), "{version}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_when_leaders_are_killed() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let mut reported = BTreeMap::new();
    for round in 0..4 {
        let leader = cluster.leader().await;
        let writers = Writers::start(&cluster.endpoints(), round);
        writers.await_writes(30).await;
        cluster.members[leader].kill();
        let next = cluster.leader().await;
        assert_ne!(next, leader);
        writers.await_writes(30).await;
        writers.end(&mut reported).await;
        cluster.members[leader].spawn();
        cluster.members[leader].wait_ready();
    }
    cluster.leader().await;
    for member in &cluster.members {
        check_acknowledged(member, &reported).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_leader_transfers_leadership() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let leader = cluster.leader().await;
    let term = status(&cluster.members[leader].endpoint()).await.expect("served").raft_term;
    let writers = Writers::start(&cluster.endpoints(), 0);
    let ended = cluster.members[leader].terminate();
    assert!(ended.code().is_none(), "the signal ends the process, as in etcd: {ended}");
    let log = cluster.members[leader].log();
    assert!(!log.contains("leadership was not handed over"), "{log}");
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    let after = status(&cluster.members[next].endpoint()).await.expect("served").raft_term;
    assert_eq!(after, term + 1, "exactly one election");
    let mut reported = BTreeMap::new();
    writers.end(&mut reported).await;
    check_acknowledged(&cluster.members[next], &reported).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_joins_with_the_printed_variables_and_catches_up_under_load() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    fill(&cluster).await;
    let writers = Writers::start(&cluster.endpoints(), 0);
    let joining = cluster.new_member();
    let printed = cluster.add(&joining, false).await;
    let variables = printed.lines().filter_map(|line| line.split_once('=')).collect::<Vec<_>>();
    let unquoted = |text: &str| text.trim_matches('"').to_owned();
    let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), unquoted(value))).collect();
    cluster.members.push(joining);
    let index = cluster.members.len() - 1;
    cluster.members[index].set_variables(variables);
    cluster.members[index].spawn();
    cluster.members[index].wait_ready();
    let mut reported = BTreeMap::new();
    writers.end(&mut reported).await;
    check_acknowledged(&cluster.members[index], &reported).await;
    let log = cluster.members[index].log();
    assert!(log.contains("applied snapshot"), "{log}");

    // The leader is removed: it logs this and exits with 0, the others elect a new leader, and it cannot rejoin.
    let leader = cluster.leader().await;
    let id = status(&cluster.members[leader].endpoint()).await.expect("served").leader;
    cluster.change(&["member", "remove", &format!("{id:x}")]).await;
    let ended = cluster.members[leader].wait_end();
    assert_eq!(ended.code(), Some(0), "{}", cluster.members[leader].log_tail());
    let gone = "the member has been permanently removed from the cluster";
    assert!(cluster.members[leader].log().contains(gone));
    cluster.members[leader].spawn();
    assert_eq!(cluster.members[leader].wait_end().code(), Some(0), "{}", cluster.members[leader].log_tail());
    cluster.leader().await;
    let list = cluster.ctl_text(&["member", "list"]);
    assert_eq!(list.lines().filter(|line| line.contains(", started, ")).count(), 3, "{list}");

    let port = cluster.members[cluster.leader().await].client_port;
    let has_forgotten =
        async || http_get(port, "/metrics").is_some_and(|text| !text.contains(&format!("{id:x}")));
    until("the metrics of the removed member are gone", has_forgotten).await;
}

/// The first lists that the new member receives do not contain it, like those of a follower that lags.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_member_waits_for_a_list_with_its_addition() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 1, &[]);
    let mut joining = cluster.new_member();
    let all = format!("{},{}={}", cluster.initial_cluster(), joining.name(), joining.peer_url());
    joining.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
    joining.spawn();
    until("a list has arrived", async || joining.log().contains("member count is unequal")).await;
    let add = pb::MemberAddRequest { peer_ur_ls: vec![joining.peer_url()], is_learner: false };
    Client::new(&cluster.members[0].endpoint()).cluster.member_add(add).await.expect("it is added");
    joining.wait_ready();
    assert!(cluster.ctl_text(&["member", "list"]).contains(", started, m2"));
}

/// This happens with a firewall, or if the variables that `member add` prints are used without a listen URL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_without_incoming_connections_joins_and_restarts() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 1, &[]);
    fill(&cluster).await;
    let mut joining = cluster.new_member();
    // No process listens on this port.
    joining.set_proxy_port(free_port());
    let url = joining.peer_url();
    cluster.add(&joining, false).await;
    cluster.members.push(joining);
    let all = cluster.initial_cluster();
    cluster.members[1].bootstrap(&["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
    // With two members, a majority is both, so each write needs messages in both directions.
    for round in 0..3 {
        cluster.members[1].spawn();
        cluster.members[1].wait_ready();
        for member in &cluster.members {
            let (key, value) = (format!("{}-{round}", member.name()), format!("value-{round}"));
            Client::new(&member.endpoint()).put(key.clone(), value.clone()).await.expect("served");
            for other in &cluster.members {
                let found = Client::new(&other.endpoint()).get(key.clone(), 0).await.expect("served");
                assert_eq!(
                    found.map(|(found, _)| found),
                    Some(value.clone().into()),
                    "{key} on {}",
                    other.name()
                );
            }
        }
        if round < 2 {
            cluster.members[1].kill();
        }
    }
    let log = cluster.members[1].log();
    assert!(log.contains("applied snapshot"), "{log}");
    until("both logs contain the URL", async || {
        let logged = |index: usize, what: &str| {
            cluster.members[index].log().lines().any(|line| line.contains(what) && line.contains(&url))
        };
        logged(0, "prober detected unhealthy status")
            && logged(1, "does not listen at its advertised peer URL")
    })
    .await;
}

/// Writes more log than is kept in memory for followers, so that a joining member needs a snapshot.
async fn fill(cluster: &ProcessCluster) {
    let mut client = Client::new(&cluster.endpoints()[0]);
    for i in 0..80 {
        client.put(format!("filling-{i}"), vec![b'f'; 1 << 20]).await.expect("served");
    }
}

/// Q73: a learner serves only serializable ranges, Status and Snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn q73_learner_serves_few_requests_until_promoted() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 1, &[]);
    cluster.ctl_text(&["put", "a", "1"]);
    let learner = cluster.new_member();
    cluster.add(&learner, true).await;
    cluster.members.push(learner);
    let all = cluster.initial_cluster();
    let learner = &mut cluster.members[1];
    learner.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
    learner.spawn();
    let endpoint = learner.endpoint();
    until("the learner has received the key", async || {
        let request = pb::RangeRequest { key: "a".into(), serializable: true, ..Default::default() };
        let found = Client::new(&endpoint).kv.range(request).await;
        found.is_ok_and(|found| found.into_inner().count == 1)
    })
    .await;
    let mut client = Client::new(&endpoint);
    let refused = "etcdserver: rpc not supported for learner";
    let put = client.put("a", "2").await.expect_err("a learner");
    assert_eq!((put.code(), put.message()), (Code::FailedPrecondition, refused));
    let watch = client.watch.watch(stream::pending()).await.expect_err("a learner");
    assert_eq!((watch.code(), watch.message()), (Code::FailedPrecondition, refused));
    let range = pb::RangeRequest { key: "a".into(), serializable: true, ..Default::default() };
    let streamed = client.kv.range_stream(range).await.expect_err("a learner");
    assert_eq!(streamed.message(), refused);
    let before = status(&endpoint).await.expect("served");
    assert!(before.is_learner, "{before:?}");
    let id = before.header.unwrap_or_default().member_id;
    cluster.ctl_text(&[
        "--endpoints",
        &cluster.members[0].endpoint(),
        "member",
        "promote",
        &format!("{id:x}"),
    ]);
    until("it is a voter", async || !status(&endpoint).await.expect("served").is_learner).await;
    client.put("a", "3").await.expect("a voter");
    cluster.ctl_text(&["get", "a"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_an_empty_disk_is_refused_under_its_old_id() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let leader = cluster.leader().await;
    let mut client = Client::new(&cluster.members[leader].endpoint());
    for i in 0..20 {
        client.put(format!("k{i}"), "v".to_owned()).await.expect("served");
    }
    let index = (leader + 1) % 3;
    cluster.members[index].kill();
    std::fs::remove_dir_all(cluster.members[index].directory()).expect("it existed");
    for state in ["new", "existing"] {
        cluster.members[index].bootstrap(&["--initial-cluster-state", state]);
        cluster.members[index].spawn();
        assert_eq!(cluster.members[index].wait_end().code(), Some(1));
        let log = cluster.members[index].log_tail();
        assert!(log.contains("has already been bootstrapped"), "{state}: {log}");
    }
    assert!(client.get("k19", 0).await.expect("served").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_is_refused_as_a_peer_and_logged() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut ours = Server::new(Program::holdfast(), &scratch.path().join("ours"), "ours");
    let mut theirs = Server::new(etcd, &scratch.path().join("theirs"), "theirs");
    let both = format!("ours={},theirs={}", ours.peer_url(), theirs.peer_url());
    theirs.bootstrap(&["--initial-cluster", &both]);
    theirs.spawn();
    // An etcd that finds a peer of another kind at its start may exit at once, even before the holdfast member has
    // connected to it.
    let port = theirs.peer_port;
    until("etcd serves its peer port", async || http_get(port, "/version").is_some()).await;
    ours.bootstrap(&["--initial-cluster", &both]);
    ours.spawn();
    let lines =
        ["the server at a peer URL is an etcd", "a real etcd tries to connect as a peer and is refused"];
    for line in lines {
        until(line, async || {
            if theirs.has_ended() {
                theirs.spawn();
            }
            ours.log().contains(line)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_members_tolerate_two_failures_and_one_continues_alone() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 5, &[]);
    let leader = cluster.leader().await;
    let writers = Writers::start(&cluster.endpoints(), 0);
    writers.await_writes(30).await;
    cluster.members[leader].kill();
    cluster.members[(leader + 1) % 5].kill();
    let next = cluster.leader().await;
    writers.await_writes(30).await;
    let mut reported = BTreeMap::new();
    writers.end(&mut reported).await;
    check_acknowledged(&cluster.members[next], &reported).await;
    // Only one member is left, and the others are lost for good.
    for index in 0..5 {
        cluster.members[index].kill();
    }
    let alone = &mut cluster.members[next];
    alone.set_flags(&[STEADY, &["--force-new-cluster"]].concat());
    alone.spawn();
    alone.wait_ready();
    alone.kill();
    alone.set_flags(STEADY);
    alone.spawn();
    alone.wait_ready();
    let list = cluster.ctl_text(&["member", "list"]);
    assert_eq!(list.lines().count(), 1, "{list}");
    check_acknowledged(&cluster.members[next], &reported).await;
    cluster.ctl_text(&["put", "it", "goes on"]);
}
