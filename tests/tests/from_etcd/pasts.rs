//! A healthy etcd moves whatever has happened to it, and `check-config` knows that beforehand.

use std::process::Command;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::or_skip;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::etcd::{EARLIER_VERSIONS, VERSION, release};
use holdfast_tests::process::{Schemes, Server, http_get};
use holdfast_tests::wait::{until, until_logged};

use super::mixed::{FLAGS, add_learner, fill, start, swap};
use super::{assert_equal_hashes, become_holdfast, check_config, hash, ids, releases};

/// Checks each member while it runs, and replaces it, the leader last.
async fn assert_moves(cluster: &mut ProcessCluster) {
    let leader = cluster.leader().await;
    let last = cluster.members.len() - 1;
    cluster.members.swap(leader, last);
    let old = status(&cluster.members[last].endpoint()).await.expect("served");
    for member in &mut cluster.members {
        let (is_valid, problems) = check_config(member, &[]);
        assert!(is_valid && !problems.contains("not checked"), "{problems}");
        let old_ids = ids(member).await;
        swap(member);
        assert_eq!(ids(member).await, old_ids);
    }
    assert_equal_hashes(cluster, None).await;
    let status = status(&cluster.members[0].endpoint()).await.expect("served");
    assert_eq!(status.header.unwrap_or_default().revision, old.header.unwrap_or_default().revision);
}

/// The database of such a member has Raft's configuration of the cluster that was saved.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_moves() {
    for version in EARLIER_VERSIONS.into_iter().chain([VERSION]) {
        let Some((etcd, etcdutl)) = or_skip(release(version)) else { continue };
        let saved = ProcessCluster::start(etcd.clone(), 1, &FLAGS);
        fill(&saved.members[0], 10, 10).await;
        let backup = saved.scratch().join("backup.db").display().to_string();
        saved.ctl_text(&["snapshot", "save", &backup]);
        for (size, is_bumped) in [(1, false), (1, true), (3, false), (3, true)] {
            let flags = [STEADY, &FLAGS].concat();
            let mut cluster =
                ProcessCluster::prepare(saved.scratch(), etcd.clone(), Schemes::PLAIN, size, &flags);
            for member in &cluster.members {
                let mut restore = Command::new(&etcdutl);
                restore.args(["snapshot", "restore", &backup, "--name", member.name()]);
                restore.args(["--initial-cluster", &cluster.initial_cluster()]);
                restore.args(["--initial-advertise-peer-urls", &member.peer_url()]);
                restore.args(if is_bumped { &["--bump-revision=1000", "--mark-compacted"][..] } else { &[] });
                let output = restore.arg("--data-dir").arg(member.directory()).output().expect("it is built");
                assert!(output.status.success(), "{output:?}");
            }
            cluster.start_all();
            // A change that etcd refuses leaves the configuration in its database as it is.
            let taken =
                pb::MemberAddRequest { peer_ur_ls: vec![cluster.members[0].peer_url()], is_learner: true };
            Client::new(&cluster.endpoints()[0])
                .cluster
                .member_add(taken)
                .await
                .expect_err("the URL is taken");
            assert_moves(&mut cluster).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forced_member_with_its_own_wal_dir_and_an_alarm_moves() {
    for (_, etcd) in releases() {
        let mut cluster = ProcessCluster::prepare(&std::env::temp_dir(), etcd, Schemes::PLAIN, 3, STEADY);
        let wal_dir = format!("--wal-dir={}", cluster.scratch().join("log").display());
        cluster.members[0].set_flags(&[STEADY, &[&wal_dir]].concat());
        cluster.start_all();
        fill(&cluster.members[0], 10, 10).await;
        let alarm = pb::AlarmRequest { action: 1, member_id: ids(&cluster.members[1]).await.1, alarm: 1 };
        cluster.members.iter_mut().for_each(Server::kill);
        cluster.members.truncate(1);
        let member = &mut cluster.members[0];
        member.set_flags(&[&wal_dir, "--force-new-cluster"]);
        start(member);
        let mut client = Client::new(&member.endpoint());
        client.maintenance.alarm(alarm).await.expect("served");
        let expected = hash(&mut client, 0).await.expect("served");
        let (is_valid, problems) = check_config(member, &[&wal_dir]);
        assert!(is_valid, "{problems}");
        let (is_valid, problems) = check_config(member, &[]);
        assert!(!is_valid && problems.contains("if etcd has run with --wal-dir"), "{problems}");
        member.kill();
        become_holdfast(member);
        member.spawn();
        // With an alarm, the member is not healthy.
        until("Holdfast serves", async || {
            hash(&mut Client::new(&member.endpoint()), 0).await == Some(expected)
        })
        .await;
        let refusal = Client::new(&member.endpoint()).put("k", "v").await.expect_err("the alarm remains");
        assert!(refusal.message().contains("database space exceeded"), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_without_keys_moves_with_its_learner_and_a_removed_member() {
    for (_, etcd) in releases() {
        let mut cluster = ProcessCluster::start(etcd.clone(), 3, &FLAGS);
        let leader = cluster.leader().await;
        let removed = cluster.members.remove((leader + 1) % 3);
        cluster.change(&["member", "remove", &format!("{:x}", ids(&removed).await.1)]).await;
        // etcd 3.5 would drop a change that follows the last one at once.
        Client::new(&cluster.endpoints()[0]).get("k", 0).await.expect("served");
        Client::new(&cluster.endpoints()[1]).get("k", 0).await.expect("served");
        let mut learner = add_learner(&mut cluster).await;
        learner.set_program(etcd);
        learner.set_variable("ETCD_FROM_ETCD", "false");
        learner.spawn();
        until_logged(&learner, &["serving client traffic"]).await;
        assert!(check_config(&learner, &[]).0);
        swap(&mut learner);
        until_logged(&learner, &["has the same data"]).await;
        assert_moves(&mut cluster).await;
        until_logged(&learner, &["has taken over"]).await;
    }
}

async fn await_version(cluster: &ProcessCluster, minor: u32) {
    let version = format!("\"etcdcluster\":\"3.{minor}.0\"");
    let has_it =
        |member: &Server| http_get(member.client_port, "/version").is_some_and(|it| it.contains(&version));
    until("the cluster has changed its version", async || cluster.members.iter().all(has_it)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgraded_cluster_whose_downgrade_was_cancelled_moves() {
    let [(_, first), later @ ..] = &releases()[..] else { return };
    let mut cluster = ProcessCluster::start(first.clone(), 1, &FLAGS);
    for (minor, etcd) in later {
        fill(&cluster.members[0], 10, 10).await;
        cluster.members[0].terminate();
        cluster.members[0].set_program(etcd.clone());
        start(&mut cluster.members[0]);
        await_version(&cluster, *minor).await;
    }
    if let Some((minor, _)) = later.last() {
        cluster.ctl_text(&["downgrade", "enable", &format!("3.{}", minor - 1)]);
        await_version(&cluster, minor - 1).await;
        cluster.ctl_text(&["downgrade", "cancel"]);
    }
    assert_moves(&mut cluster).await;
    await_version(&cluster, 7).await;
}

/// The members of such a cluster apply entries as their own release does, whatever the version of the cluster is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_in_a_downgrade_moves_and_stays_in_it() {
    use pb::request_op::Request::{RequestPut, RequestRange};
    for (minor, etcd) in releases().into_iter().filter(|(minor, _)| *minor > 5) {
        let mut cluster = ProcessCluster::start(etcd, 3, &FLAGS);
        await_version(&cluster, minor).await;
        let leader = cluster.leader().await;
        cluster.members.swap(0, leader);
        // One member learns of the downgrade from the log, and one from its database.
        swap(&mut cluster.members[1]);
        let mut client = Client::new(&cluster.endpoints()[0]);
        let enable = pb::DowngradeRequest { action: 1, version: format!("3.{}", minor - 1) };
        client.maintenance.downgrade(enable).await.expect("served");
        until("the cluster has the earlier version", async || {
            let versions = http_get(cluster.members[2].client_port, "/version").unwrap_or_default();
            versions.contains(&format!("\"etcdcluster\":\"3.{}.0\"", minor - 1))
        })
        .await;
        cluster.members[2].terminate();
        assert!(check_config(&cluster.members[2], &[]).0);
        swap(&mut cluster.members[2]);
        if minor == 7 {
            let future =
                RequestRange(pb::RangeRequest { key: "k".into(), revision: 99, ..Default::default() });
            let put = RequestPut(pb::PutRequest { key: "k".into(), ..Default::default() });
            let success = [future, put].map(|op| pb::RequestOp { request: Some(op) }).into();
            client
                .kv
                .txn(pb::TxnRequest { success, ..Default::default() })
                .await
                .expect_err("3.7 refuses it");
        }
        client.put("last", "v").await.expect("served");
        assert_equal_hashes(&cluster, None).await;
        swap(&mut cluster.members[0]);
        for member in &cluster.members {
            let downgrade =
                status(&member.endpoint()).await.expect("served").downgrade_info.unwrap_or_default();
            assert_eq!((downgrade.enabled, downgrade.target_version), (true, format!("3.{}.0", minor - 1)));
        }
        cluster.ctl_text(&["downgrade", "cancel"]);
        await_version(&cluster, 7).await;
    }
}
