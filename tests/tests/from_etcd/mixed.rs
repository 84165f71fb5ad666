//! Members of Holdfast in a running cluster of etcd.

use std::process::Command;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::or_skip;
use holdfast_tests::auth_script::{AuthScript, By, Call};
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::etcd::{VERSION, release};
use holdfast_tests::pair::plan;
use holdfast_tests::process::{Program, Server, built, http_get, run_ctl};
use holdfast_tests::script::{Request, is_deterministic};
use holdfast_tests::send_auth::Callers;
use holdfast_tests::wait::{until, until_logged};

use super::history::{is_suitable, log_in_as_root, view};
use super::{assert_equal_hashes, become_holdfast, check_config, ids, releases};

pub const FLAGS: [&str; 3] = ["--bcrypt-cost=4", "--unsafe-no-fsync", "--strict-reconfig-check=false"];

/// Adds a learner of Holdfast, and returns it before its first start.
pub async fn add_learner(cluster: &mut ProcessCluster) -> Server {
    let mut learner = cluster.new_member();
    cluster.add(&learner, true).await;
    let all = format!("{},{}={}", cluster.initial_cluster(), learner.name(), learner.peer_url());
    learner.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
    become_holdfast(&mut learner);
    learner
}

pub fn start(server: &mut Server) {
    server.spawn();
    server.wait_ready();
}

pub fn swap(server: &mut Server) {
    server.kill();
    become_holdfast(server);
    start(server);
}

pub fn metric(server: &Server, name: &str) -> u64 {
    let page = http_get(server.client_port, "/metrics").expect("it serves metrics");
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect("it has the metric")
}

/// Puts keys from several clients, and returns the last revision.
pub async fn fill(server: &Server, count: usize, value_bytes: usize) -> i64 {
    use futures_util::{StreamExt, stream};
    let client = Client::new(&server.endpoint());
    let put = async |number| client.clone().put(format!("k{}", number % 500), vec![b'v'; value_bytes]).await;
    let revisions = stream::iter(0..count).map(put).buffer_unordered(32);
    revisions.fold(0, async |last, revision| revision.expect("served").max(last)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_receives_the_log_and_a_snapshot_and_is_removed() {
    for (_, etcd) in releases() {
        let mut cluster = ProcessCluster::start(etcd, 1, &[&FLAGS[..], &["--snapshot-count=100"]].concat());
        fill(&cluster.members[0], 10, 10).await;
        let mut learner = add_learner(&mut cluster).await;
        start(&mut learner);
        assert!(!learner.log().contains("applied snapshot"));
        until_logged(&learner, &["has the same data"]).await;
        learner.kill();
        // etcd keeps 5,000 entries before its snapshot.
        fill(&cluster.members[0], 5500, 500).await;
        start(&mut learner);
        assert!(learner.log().contains("applied snapshot"), "{}", learner.log_tail());
        until("the learner has compared further writes", async || {
            fill(&cluster.members[0], 1, 10).await;
            metric(&learner, "holdfast_etcd_equal_writes") > 0
        })
        .await;
        assert!(cluster.ctl_text(&["cluster"]).contains("m2 runs Holdfast. Its data has been equal"));
        cluster.change(&["member", "remove", &format!("{:x}", ids(&learner).await.1)]).await;
        assert_eq!(learner.wait_end().code(), Some(0), "{}", learner.log_tail());
        fill(&cluster.members[0], 1, 10).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_database_is_compared_at_its_compactions() {
    let Some((_, etcd)) = releases().pop() else { return };
    let mut cluster = ProcessCluster::start(etcd, 1, &FLAGS);
    fill(&cluster.members[0], 500, 40_000).await;
    let mut learner = add_learner(&mut cluster).await;
    start(&mut learner);
    let mut client = Client::new(&cluster.endpoints()[0]);
    until("the learner has compared further writes", async || {
        let revision = client.put("small", "v").await.expect("served");
        client.kv.compact(pb::CompactionRequest { revision, physical: true }).await.expect("served");
        // Members keep the hashes of their last ten compactions.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        metric(&learner, "holdfast_etcd_equal_writes") > 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_has_the_hash_of_a_cluster_whose_revision_was_raised() {
    let Some((etcd, etcdutl)) = or_skip(release(VERSION)) else { return };
    let mut cluster = ProcessCluster::start(etcd, 1, &FLAGS);
    fill(&cluster.members[0], 10, 10).await;
    let backup = cluster.scratch().join("backup.db").display().to_string();
    cluster.ctl_text(&["snapshot", "save", &backup]);
    let all = cluster.initial_cluster();
    let member = &mut cluster.members[0];
    member.kill();
    std::fs::remove_dir_all(member.directory()).expect("it exists");
    let mut restore = Command::new(etcdutl);
    restore.args(["snapshot", "restore", &backup, "--bump-revision=1000", "--mark-compacted", "--name=m1"]);
    restore.args(["--initial-cluster", &all, "--initial-advertise-peer-urls", &member.peer_url()]);
    assert!(
        restore.arg("--data-dir").arg(member.directory()).output().expect("it is built").status.success()
    );
    start(member);
    let revision = fill(member, 10, 10).await;
    cluster.ctl_text(&["compaction", "--physical", &(revision - 2).to_string()]);
    let mut learner = add_learner(&mut cluster).await;
    for _ in ["from the snapshot", "from its checkpoint"] {
        start(&mut learner);
        until("the data is equal", async || cluster.ctl_text(&["cluster"]).contains("has been equal")).await;
        let all = ["get", "", "--from-key", "--consistency=s"];
        assert_eq!(run_ctl(&built("holdfastctl"), &learner, &all).1, cluster.ctl_text(&all));
        learner.kill();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_that_cannot_follow_or_has_left_does_not_harm_etcd() {
    let Some((_, etcd)) = releases().pop() else { return };
    let mut cluster = ProcessCluster::start(etcd, 1, &[&FLAGS[..], &["--corrupt-check-time=200ms"]].concat());
    let mut learner = add_learner(&mut cluster).await;
    let mut client = Client::new(&cluster.endpoints()[0]);
    let before = status(&cluster.endpoints()[0]).await.expect("served");
    learner.set_variable("ETCD_FROM_ETCD", "false");
    learner.spawn();
    assert_eq!(learner.wait_end().code(), Some(1));
    assert!(learner.log().contains("another member runs etcd"), "{}", learner.log_tail());

    become_holdfast(&mut learner);
    learner.set_flags(&["--quota-backend-bytes=10000"]);
    start(&mut learner);
    fill(&cluster.members[0], 100, 1000).await;
    let put =
        pb::request_op::Request::RequestPut(pb::PutRequest { key: "deep".into(), ..Default::default() });
    let around = |request| pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(request) }],
        ..Default::default()
    };
    let deep = (0..60).fold(around(put), |txn, _| around(pb::request_op::Request::RequestTxn(txn)));
    // The response is too deep for this client, too.
    client.kv.txn(deep).await.ok();
    assert_eq!(learner.wait_end().code(), Some(1));
    assert!(learner.log().contains("is a transaction that is nested too deeply"), "{}", learner.log_tail());

    // etcd keeps connecting to a learner that has become a cluster of its own, and must not be dismissed.
    learner.set_flags(&["--force-new-cluster"]);
    start(&mut learner);
    let mut alone = Client::new(&learner.endpoint());
    let lease = alone.grant(3).await.expect("served");
    let remaining = pb::LeaseTimeToLiveRequest { id: lease, keys: false };
    until("seconds have passed", async || {
        alone.lease.lease_time_to_live(remaining).await.expect("served").into_inner().ttl < 0
    })
    .await;
    client.put("k", "v").await.expect("etcd still serves");
    let after = status(&cluster.endpoints()[0]).await.expect("served");
    assert_eq!((after.raft_term, after.errors), (before.raft_term, Vec::new()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_with_other_data_serves_no_client_but_still_votes() {
    let Some((_, etcd)) = releases().pop() else { return };
    let mut cluster = ProcessCluster::start(etcd, 3, &FLAGS);
    let leader = cluster.leader().await;
    let member = &mut cluster.members[(leader + 1) % 3];
    Client::new(&member.endpoint()).put("k", "the right value").await.expect("served");
    member.terminate();
    let database = member.directory().join("member/snap/db");
    let mut bytes = std::fs::read(&database).expect("etcd has written it");
    while let Some(at) = bytes.windows(9).position(|part| part == b"the right") {
        bytes[at..at + 9].copy_from_slice(b"the wrong");
    }
    std::fs::write(database, bytes).expect("it is writable");
    become_holdfast(member);
    member.spawn();
    until_logged(member, &["differs from that of etcd"]).await;
    let refusal = Client::new(&member.endpoint()).get("k", 0).await.expect_err("its data differs");
    assert_eq!(refusal.message(), "there is no connection available");
    assert_eq!(metric(member, "holdfast_etcd_differs"), 1);
    let (is_healthy, overview) = run_ctl(&built("holdfastctl"), &cluster.members[leader], &["cluster"]);
    assert!(!is_healthy && overview.contains("Do not continue"), "{overview}");
    cluster.members[(leader + 2) % 3].kill();
    fill(&cluster.members[leader], 1, 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_that_remains_after_the_takeover_is_dismissed_and_converted() {
    for (_, etcd) in releases() {
        let mut cluster = ProcessCluster::start(etcd, 3, &FLAGS);
        let leader = cluster.leader().await;
        let [first, second] = [1, 2].map(|distance| (leader + distance) % 3);
        swap(&mut cluster.members[first]);
        swap(&mut cluster.members[second]);
        let target_id = ids(&cluster.members[first]).await.1;
        let mut client = Client::new(&cluster.members[first].endpoint());
        let refusal = client.cluster.member_remove(pb::MemberRemoveRequest { id: target_id }).await;
        assert!(refusal.expect_err("etcd leads").message().contains("to a member that runs etcd"));
        let member = &mut cluster.members[leader];
        let mut old = Client::new(&member.endpoint());
        until("Holdfast leads", async || {
            // It declines until the two members have found each other.
            let request = old.maintenance.move_leader(pb::MoveLeaderRequest { target_id });
            tokio::time::timeout(std::time::Duration::from_secs(4), request).await.ok();
            client.maintenance.status(pb::StatusRequest {}).await.expect("served").into_inner().leader
                == target_id
        })
        .await;
        client.put("k", "after").await.expect("served");
        member.wait_end();
        become_holdfast(member);
        start(member);
        assert_equal_hashes(&cluster, None).await;
    }
}

/// etcd hands over only to a member that it counts as active.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_etcd_hands_over_when_it_stops() {
    for (_, etcd) in releases() {
        let mut cluster = ProcessCluster::start(etcd, 3, &FLAGS);
        let leader = cluster.leader().await;
        cluster.members.swap(0, leader);
        cluster.members[1..].iter_mut().for_each(swap);
        until("the members have followed for some seconds", async || {
            fill(&cluster.members[1], 1, 10).await;
            metric(&cluster.members[2], "holdfast_etcd_equal_writes") > 0
        })
        .await;
        let last = &mut cluster.members[0];
        last.terminate();
        assert!(last.log().contains("leadership transfer finished"), "{}", last.log_tail());
    }
}

/// Sends the same calls of several users to a follower of etcd and to a single member of Holdfast.
async fn compare_responses(follower: &Server, minor: u32, seed: u64, count: u64) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let alone = Server::start(Program::holdfast(), scratch.path(), &[STEADY, &FLAGS].concat());
    let [mut expected, mut found] =
        [&alone, follower].map(|server| Callers::new(Client::new(&server.endpoint())));
    let mut script = AuthScript::new(seed);
    for _ in 0..count {
        let (by, call) = script.draw();
        let is_comparable = match &call {
            Call::Keys(request) => is_deterministic(request),
            Call::MemberList { .. } | Call::MemberRemove | Call::MoveLeader | Call::Status => false,
            _ => true,
        };
        if !is_comparable || !is_suitable(&call, minor) {
            continue;
        }
        let response = found.request(&by, call.clone()).await;
        let is_refused = response.text.starts_with("refused");
        // Before 3.7, the ranges of both branches are checked, and before everything else.
        if minor < 7 && is_refused && matches!(call, Call::Keys(Request::Txn(_))) {
            continue;
        }
        assert_eq!(
            response.text,
            expected.request(&by, call.clone()).await.text,
            "3.{minor}, seed {seed}: {call:?}"
        );
        script.keys.revision = script.keys.revision.max(response.revision);
        if let (Call::Keys(Request::Compact(compact)), false) = (&call, is_refused) {
            script.keys.compact_revision = compact.revision;
        }
        if let (By::User(user), true) = (&by, response.text.contains("invalid auth token")) {
            script.on_rejected_token(user);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_are_served_through_etcd_and_keep_everything_in_the_move() {
    let Some(plan) = plan(&[1], 1500) else { return };
    for (minor, etcd) in releases() {
        for seed in &plan.seeds {
            let mut cluster = ProcessCluster::start(etcd.clone(), 3, &FLAGS);
            let leader = cluster.leader().await;
            let [first, second] = [1, 2].map(|distance| (leader + distance) % 3);
            swap(&mut cluster.members[first]);
            compare_responses(&cluster.members[first], minor, *seed, plan.requests).await;
            let mut root = log_in_as_root(&cluster.members[first]).await;
            root.auth.auth_enable(root.request(pb::AuthEnableRequest {})).await.expect("root exists");
            for issuer in [first, leader] {
                let mut root = log_in_as_root(&cluster.members[issuer]).await;
                let put = root.request(pb::PutRequest { key: "last".into(), ..Default::default() });
                root.kv.put(put).await.expect("root may write");
                assert_equal_hashes(&cluster, Some(root.token.expect("auth is enabled"))).await;
            }
            let expected = view(&cluster.members[leader]).await;
            assert_eq!(view(&cluster.members[first]).await, expected, "3.{minor}, seed {seed}");
            swap(&mut cluster.members[second]);
            swap(&mut cluster.members[leader]);
            assert_eq!(view(&cluster.members[leader]).await, expected, "3.{minor}, seed {seed}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_returns_to_etcd_before_the_takeover() {
    for (_, etcd) in releases() {
        let mut cluster = ProcessCluster::start(etcd, 3, &FLAGS);
        let leader = cluster.leader().await;
        cluster.members.swap(0, leader);
        cluster.members[1..].iter_mut().for_each(swap);
        let mut client = Client::new(&cluster.endpoints()[0]);
        for _ in 0..2 {
            let mut leaving = cluster.members.remove(1);
            fill(&leaving, 10, 10).await;
            client
                .cluster
                .member_remove(pb::MemberRemoveRequest { id: ids(&leaving).await.1 })
                .await
                .expect("served");
            assert_eq!(leaving.wait_end().code(), Some(0), "{}", leaving.log_tail());
            let mut joining = cluster.new_member();
            let add = pb::MemberAddRequest { peer_ur_ls: vec![joining.peer_url()], is_learner: false };
            client.cluster.member_add(add).await.expect("served");
            // A joining etcd uses the first list that it receives.
            fill(&cluster.members[1], 1, 10).await;
            let all = format!("{},{}={}", cluster.initial_cluster(), joining.name(), joining.peer_url());
            joining.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
            start(&mut joining);
            cluster.members.push(joining);
            assert_equal_hashes(&cluster, None).await;
        }
    }
}

#[tokio::test]
async fn check_before_the_move_names_too_little_memory() {
    let Some((_, etcd)) = releases().pop() else { return };
    let cluster = ProcessCluster::start(etcd, 1, &FLAGS);
    let member = &cluster.members[0];
    fill(member, 40, 1_000_000).await;
    let check = |limit: &str| check_config(member, &["--memory-limit-bytes", limit]);
    until("etcd has written its database", async || check("30000000").1.contains("is enough for only 20 MB"))
        .await;
    let (is_valid, warnings) = check("1000000000");
    assert!(is_valid && !warnings.contains("not checked"), "{warnings}");
}
