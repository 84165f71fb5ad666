//! The remedy that a refusal names makes the member move, without a backup.

use std::process::Command;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::or_skip;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY};
use holdfast_tests::etcd::{EARLIER_VERSIONS, server_of};
use holdfast_tests::http;
use holdfast_tests::process::{Program, Server, built, run};
use holdfast_tests::wait::until;

use super::mixed::{FLAGS, add_learner, swap};
use super::{assert_equal_hashes, assert_refused, check_config, ids, releases, start};

/// A release that does not record a promotion in its database.
const FORGETS_PROMOTIONS: &str = "v3.5.16";

fn restart(member: &mut Server, program: &Program, flags: &[&str]) {
    member.terminate();
    start(member, program, flags);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_that_etcd_has_not_recorded_is_repaired_by_restarts() {
    let Some(faulty) = or_skip(server_of(FORGETS_PROMOTIONS)) else { return };
    let Some(repaired) = or_skip(server_of(EARLIER_VERSIONS[0])) else { return };
    let mut cluster = ProcessCluster::start(faulty.clone(), 2, &FLAGS);
    let mut learner = add_learner(&mut cluster).await;
    learner.set_variable("ETCD_FROM_ETCD", "false");
    start(&mut learner, &faulty, &FLAGS);
    let id = ids(&learner).await.1;
    let mut leader = Client::new(&cluster.members[cluster.leader().await].endpoint());
    until("the learner has caught up", async || {
        let promoted = leader.cluster.member_promote(pb::MemberPromoteRequest { id }).await;
        promoted.inspect_err(|why| assert!(why.message().contains("in sync with leader"), "{why}")).is_ok()
    })
    .await;

    // It is upgraded first, so the others still run the faulty release when it publishes its name.
    cluster.members.insert(0, learner);
    Client::new(&cluster.members[1].endpoint()).get("k", 0).await.expect("served");
    cluster.members[1].terminate();
    assert_refused(
        &mut cluster.members[1],
        "upgrade all members to etcd 3.5.36 or later, and then restart each",
    );
    start(&mut cluster.members[1], &faulty, &FLAGS);

    for _ in ["upgrade", "once more"] {
        cluster.members.iter_mut().for_each(|member| restart(member, &repaired, &FLAGS));
    }
    cluster.members.iter_mut().for_each(swap);
    assert_equal_hashes(&cluster, None).await;
}

#[tokio::test]
async fn member_moves_when_its_v2_keys_are_deleted() {
    let Some(etcd) = or_skip(server_of(EARLIER_VERSIONS[0])) else { return };
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut member = Server::start(etcd.clone(), scratch.path(), &["--enable-v2"]);
    Client::new(&member.endpoint()).put("k", "v").await.expect("served");
    assert_eq!(http::send(member.client_port, "PUT", "/v2/keys/old/key?value=v", &[], "").await.status, 201);
    restart(&mut member, &etcd, &["--enable-v2", "--snapshot-count=1"]);
    member.terminate();
    assert_refused(
        &mut member,
        "delete them through that API, and restart each etcd once with --snapshot-count=1",
    );

    start(&mut member, &etcd, &["--enable-v2"]);
    assert_eq!(
        http::send(member.client_port, "DELETE", "/v2/keys/old?recursive=true", &[], "").await.status,
        200
    );
    restart(&mut member, &etcd, &["--snapshot-count=1"]);
    until("etcd has taken a snapshot", async || check_config(&member, &[]).0).await;
    swap(&mut member);
    assert!(Client::new(&member.endpoint()).get("k", 0).await.expect("served").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_that_has_stopped_at_an_entry_moves_when_etcd_has_applied_it() {
    let Some((minor, etcd)) = releases().pop() else { return };
    let flags = [STEADY, &FLAGS].concat();
    let mut cluster = ProcessCluster::start(etcd.clone(), 3, &flags);
    let leader = cluster.leader().await;
    cluster.members.swap(0, leader);
    let mut client = Client::new(&cluster.members[0].endpoint());
    let member = &mut cluster.members[2];
    swap(member);

    let put =
        pb::request_op::Request::RequestPut(pb::PutRequest { key: "deep".into(), ..Default::default() });
    let around = |request| pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(request) }],
        ..Default::default()
    };
    let deep = (0..60).fold(around(put), |txn, _| around(pb::request_op::Request::RequestTxn(txn)));
    // The response is too deep for this client, too.
    client.kv.txn(deep).await.ok();
    assert_eq!(member.wait_end().code(), Some(1));
    let remedies = ["`holdfastutl to-etcd`", "let etcd apply that entry"];
    assert!(remedies.iter().all(|remedy| member.log().contains(remedy)), "{}", member.log_tail());

    let mut convert = Command::new(built("holdfastutl"));
    run(convert.args(["to-etcd", &format!("--version=3.{minor}"), "--data-dir"]).arg(member.directory()));
    start(member, &etcd, &flags);
    assert!(Client::new(&member.endpoint()).get("deep", 0).await.expect("served").is_some());
    member.terminate();
    swap(member);
    assert_equal_hashes(&cluster, None).await;
}
