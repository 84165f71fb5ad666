//! What the comparisons with etcd find, and what they cost it.

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Server, built, run_ctl};
use holdfast_tests::wait::{until, until_logged};

use super::mixed::{FLAGS, add_learner, fill, metric, start, swap};
use super::{assert_equal_hashes, become_holdfast, ids, releases};

/// The first member leads. `None`: there is no etcd.
async fn start_cluster(size: usize) -> Option<ProcessCluster> {
    let mut cluster = ProcessCluster::start(releases().pop()?.1, size, &FLAGS);
    let leader = cluster.leader().await;
    cluster.members.swap(0, leader);
    Some(cluster)
}

async fn make_large(cluster: &ProcessCluster) {
    fill(&cluster.members[0], 20, 1_000_000).await;
}

/// How often an etcd has hashed its database.
fn hash_count(etcd: &Server) -> u64 {
    metric(etcd, "etcd_mvcc_hash_rev_duration_seconds_count")
}

async fn await_compared(member: &Server, part: &str) {
    until(part, async || metric(member, &format!("holdfast_etcd_compared{{part=\"{part}\"}}")) == 1).await;
}

/// The output of `cluster`, in one line.
fn overview(cluster: &ProcessCluster) -> String {
    let (_, text) = run_ctl(&built("holdfastctl"), &cluster.members[0], &["cluster"]);
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Changes the database of an etcd when it has all writes, and starts Holdfast with it.
async fn swap_with_damage(member: &mut Server, right: &[u8], wrong: &[u8]) {
    Client::new(&member.endpoint()).get("k", 0).await.expect("served");
    member.terminate();
    let database = member.directory().join("member/snap/db");
    let mut bytes = std::fs::read(&database).expect("etcd has written it");
    let mut from = 0;
    while let Some(at) = bytes[from..].windows(right.len()).position(|part| part == right) {
        from += at + right.len();
        bytes[from - right.len()..from].copy_from_slice(wrong);
    }
    assert!(from > 0, "the database has {right:?}");
    std::fs::write(database, bytes).expect("it is writable");
    become_holdfast(member);
    member.spawn();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_follower_of_etcd_hashes_a_large_database_once() {
    let Some(mut cluster) = start_cluster(3).await else { return };
    make_large(&cluster).await;
    swap(&mut cluster.members[1]);
    await_compared(&cluster.members[1], "keys").await;
    swap(&mut cluster.members[1]);
    await_compared(&cluster.members[1], "keys").await;
    assert_eq!([0, 2].map(|etcd| hash_count(&cluster.members[etcd])), [0, 1]);

    let target_id = ids(&cluster.members[2]).await.1;
    let mut client = Client::new(&cluster.endpoints()[0]);
    client.maintenance.move_leader(pb::MoveLeaderRequest { target_id }).await.expect("served");
    swap(&mut cluster.members[0]);
    await_compared(&cluster.members[0], "keys").await;
    cluster.members[..2].iter_mut().for_each(swap);
    assert_eq!(overview(&cluster).matches("has been equal").count(), 2, "{}", overview(&cluster));
    assert_eq!(hash_count(&cluster.members[2]), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_has_only_the_leader_to_ask_waits_for_compactions() {
    let Some(mut cluster) = start_cluster(2).await else { return };
    make_large(&cluster).await;
    swap(&mut cluster.members[1]);
    until_logged(&cluster.members[1], &["keys of this member are not compared yet"]).await;
    let text = overview(&cluster);
    assert!(text.contains("would pause etcd's leader") && text.contains("Users and roles are not"), "{text}");
    let mut client = Client::new(&cluster.endpoints()[0]);
    let mut compact = async || {
        let revision = client.put("small", "v").await.expect("served");
        client.kv.compact(pb::CompactionRequest { revision, physical: true }).await.expect("served");
    };
    let mut next = std::time::Instant::now();
    until("the keys are compared", async || {
        // Members keep the hashes of their last ten compactions.
        if next <= std::time::Instant::now() {
            compact().await;
            next = std::time::Instant::now() + std::time::Duration::from_secs(2);
        }
        cluster.members[1].log().contains("has the same data")
    })
    .await;
    assert_eq!(hash_count(&cluster.members[0]), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_other_keys_refuses_clients_after_a_restart_without_a_comparison() {
    let Some(mut cluster) = start_cluster(3).await else { return };
    make_large(&cluster).await;
    Client::new(&cluster.endpoints()[0]).put("k", "the right value").await.expect("served");
    swap_with_damage(&mut cluster.members[1], b"the right", b"the wrong").await;
    let verdict = cluster.members[1].directory().join("member/etcd-comparison");
    until("the member has recorded the difference", async || verdict.exists()).await;
    cluster.members[1..].iter_mut().for_each(Server::kill);
    cluster.members[1].spawn();
    let log = || cluster.members[1].log();
    until("it refuses clients again", async || log().matches("differs from that of etcd").count() == 2).await;
    assert_eq!(hash_count(&cluster.members[0]), 0);
}

/// etcd's hash then includes what the compaction has not removed yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_compaction_without_keys_is_no_difference() {
    let Some((_, etcd)) = releases().pop() else { return };
    let slow = ["--compaction-batch-limit=1", "--compaction-sleep-interval=1h"];
    let mut cluster = ProcessCluster::start(etcd, 1, &[&FLAGS[..], &slow].concat());
    let last = fill(&cluster.members[0], 10, 10).await;
    cluster.ctl_text(&["del", "--prefix", "k"]);
    cluster.ctl_text(&["compaction", &(last + 1).to_string()]);
    let mut learner = add_learner(&mut cluster).await;
    learner.set_flags(&FLAGS);
    start(&mut learner);
    until("etcd has been asked twice", async || hash_count(&cluster.members[0]) >= 2).await;
    fill(&cluster.members[0], 1, 10).await;
    until_logged(&learner, &["has the same data"]).await;
    assert_eq!(metric(&learner, "holdfast_etcd_differs"), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_permission_is_found_when_the_second_member_has_moved() {
    let Some(mut cluster) = start_cluster(3).await else { return };
    cluster.ctl_text(&["role", "add", "reader"]);
    cluster.ctl_text(&["role", "grant-permission", "reader", "read", "the right key"]);
    swap_with_damage(&mut cluster.members[1], b"the right", b"the wrong").await;
    until_logged(&cluster.members[1], &["users and roles are not compared yet"]).await;
    cluster.members[1].wait_ready();
    swap(&mut cluster.members[2]);
    for member in &cluster.members[1..] {
        until("it has found the difference", async || metric(member, "holdfast_etcd_differs") == 1).await;
        assert!(member.log().contains("users or roles differ"), "{}", member.log_tail());
    }
    assert!(overview(&cluster).contains("Do not continue"), "{}", overview(&cluster));
    // The two members must still be able to lead.
    cluster.members[0].kill();
    until_logged(&cluster.members[1], &["has taken over"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_that_the_leader_lacks_is_found() {
    let Some(mut cluster) = start_cluster(3).await else { return };
    // Protobuf writes the id as the five bytes below.
    let grant = pb::LeaseGrantRequest { id: 0x7_ffff_ffff, ttl: 600 };
    Client::new(&cluster.endpoints()[0]).lease.lease_grant(grant).await.expect("served");
    swap_with_damage(&mut cluster.members[1], b"\x08\xff\xff\xff\xff\x7f", b"\x08\xfe\xff\xff\xff\x7f").await;
    until_logged(&cluster.members[1], &["lacks a lease of this member", "00000007fffffffe"]).await;
    until("it is reported", async || metric(&cluster.members[1], "holdfast_etcd_differs") == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_and_roles_that_come_and_go_are_no_difference() {
    for (_, etcd) in releases() {
        let mut cluster = ProcessCluster::start(etcd, 3, &FLAGS);
        let leader = cluster.leader().await;
        cluster.members.swap(0, leader);
        let mut client = Client::new(&cluster.endpoints()[0]);
        client.grant(600).await.expect("served");
        let changes = tokio::spawn(async move {
            loop {
                client.lease.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 600 }).await.ok();
                client.lease.lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.ok();
                client.auth.role_add(pb::AuthRoleAddRequest { name: "r".to_owned() }).await.ok();
                client.auth.role_delete(pb::AuthRoleDeleteRequest { role: "r".to_owned() }).await.ok();
            }
        });
        for member in &mut cluster.members[1..] {
            swap(member);
            await_compared(member, "leases").await;
        }
        changes.abort();
        await_compared(&cluster.members[2], "users").await;
        assert_equal_hashes(&cluster, None).await;
    }
}
