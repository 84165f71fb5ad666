//! Tests of unary calls: headers, refusals, limits, and unsupported methods.

use holdfast_core::Status as Refusal;
use holdfast_net::connection_memory::ConnectionMemory;
use holdfast_net::listen::{ConnectionLimit, SocketOptions};
use holdfast_net::proto::{etcdserverpb as pb, healthpb};
use holdfast_net::service::KvService;
use pb::kv_server::Kv as _;
use tonic::{Code, Request, Status};

use crate::fake_node::{NodeEvent, TERM};
use crate::{Port, get, get_from, put};

fn assert_refused(status: &Status, expected: Refusal) {
    assert_eq!(status.code() as i32, expected.code() as i32);
    assert_eq!(status.message(), expected.text());
}

#[tokio::test]
async fn put_and_range_have_full_headers() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    let response = kv.put(put("a", "1")).await.expect("the put succeeds").into_inner();
    let header = pb::ResponseHeader { cluster_id: 100, member_id: 200, revision: 2, raft_term: TERM };
    assert_eq!(response, pb::PutResponse { header: Some(header), prev_kv: None });
    let response = kv.range(get("a")).await.expect("the range request succeeds").into_inner();
    assert_eq!(response.header, Some(header));
    assert_eq!(response.count, 1);
    assert_eq!((&response.kvs[0].key[..], &response.kvs[0].value[..]), (&b"a"[..], &b"1"[..]));
    assert_eq!(response.kvs[0].mod_revision, 2);
}

#[tokio::test]
async fn refusal_keeps_code_and_text() {
    let port = Port::open().await;
    let status = port.kv().await.range(get("compacted")).await.expect_err("the request is refused");
    assert_refused(&status, Refusal::Compacted);
}

#[tokio::test]
async fn oversize_message_is_refused_as_by_grpc_go() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    let status = kv.put(put("k", vec![0; 2_097_152])).await.expect_err("the request is refused");
    assert_eq!(status.code(), Code::ResourceExhausted);
    let length = 2_097_152 + 3 + 5;
    assert_eq!(status.message(), format!("grpc: received message larger than max ({length} vs. 2097152)"));
    // The largest message that is accepted.
    kv.put(put("k", vec![0; 2_097_152 - 8])).await.expect("the message is at the limit");
}

#[tokio::test]
async fn expired_deadline_has_the_error_of_go_and_abandons_the_call() {
    let mut port = Port::open().await;
    let mut request = Request::new(get("hang"));
    request.metadata_mut().insert("grpc-timeout", "5m".parse().expect("the value is ASCII"));
    // Over the network, tonic's client would time out at the same moment, with an error of its own.
    let status =
        KvService::new(port.core_handle.clone()).range(request).await.expect_err("the deadline has expired");
    assert_refused(&status, Refusal::ContextDeadlineExceeded);
    let Some(NodeEvent::Pending(waiter)) = port.events.recv().await else { panic!("expected the call") };
    assert_eq!(port.events.recv().await, Some(NodeEvent::Abandon(waiter)));
}

#[tokio::test]
async fn cancelled_call_is_abandoned() {
    let mut port = Port::open().await;
    let mut kv = port.kv().await;
    let call = tokio::spawn(async move { kv.put(put("hang", "")).await });
    let Some(NodeEvent::Pending(waiter)) = port.events.recv().await else { panic!("expected the call") };
    call.abort();
    assert_eq!(port.events.recv().await, Some(NodeEvent::Abandon(waiter)));
}

#[tokio::test]
async fn missing_leader_fails_only_calls_that_require_one() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    port.core_handle.set_leader_known(false);
    kv.range(get("a")).await.expect("the call requires no leader");
    let mut request = Request::new(get("a"));
    request.metadata_mut().insert("hasleader", "true".parse().expect("the value is ASCII"));
    let status = kv.range(request).await.expect_err("the request is refused");
    assert_refused(&status, Refusal::NoLeader);
}

#[tokio::test]
async fn lost_leader_ends_the_wait_for_a_turn_if_the_call_requires_one() {
    let memory = ConnectionMemory::default();
    memory.set_share(holdfast_core::internal::memory::ClientShare::UNLIMITED);
    let connection_limit = ConnectionLimit::default().with_memory(&memory);
    let mut port = Port::open_with(SocketOptions { connection_limit, ..SocketOptions::default() }).await;
    let [mut first, mut second] = [port.kv().await, port.kv().await];
    tokio::spawn(async move { first.put(put("hang", vec![0; 500_000])).await });
    assert!(matches!(port.events.recv().await, Some(NodeEvent::Pending(_))));

    let mut request = Request::new(put("k", vec![0; 50_000]));
    request.metadata_mut().insert("hasleader", "true".parse().expect("the value is ASCII"));
    let waiting = tokio::spawn(async move { second.put(request).await });
    while memory.clients().iter().all(|client| client.account.waiting_count == 0) {
        assert!(!waiting.is_finished(), "the first put fills the window");
        tokio::task::yield_now().await;
    }

    port.core_handle.set_leader_known(false);
    let status = waiting.await.expect("it does not panic").expect_err("it gets no turn");
    assert_refused(&status, Refusal::NoLeader);
}

#[tokio::test]
async fn client_version_must_be_utf8() {
    let port = Port::open().await;
    let mut request = Request::new(get("a"));
    let version =
        tonic::metadata::MetadataValue::try_from(&b"3.\xff"[..]).expect("metadata may contain any byte");
    request.metadata_mut().insert("client-api-version", version);
    let status = port.kv().await.range(request).await.expect_err("the request is refused");
    assert_refused(&status, Refusal::InvalidClientApiVersion);
}

/// A put inside `depth` nested transactions.
fn nested(depth: u32) -> pb::TxnRequest {
    let mut txn = pb::TxnRequest::default();
    for _ in 0..depth {
        let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(txn)) };
        txn = pb::TxnRequest { success: vec![op], ..pb::TxnRequest::default() };
    }
    txn
}

#[tokio::test]
async fn txn_nested_too_deeply_is_an_invalid_argument() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    kv.txn(nested(48)).await.expect("the nesting is at the limit");
    // The first one is refused when it is converted, the second one when it is decoded.
    for depth in [49, 90] {
        let status = kv.txn(nested(depth)).await.expect_err("the nesting exceeds the limit");
        assert_eq!(status.code(), Code::InvalidArgument);
        assert_eq!(status.message(), "holdfast: transactions are nested too deeply (at most 48 levels)");
    }
}

#[tokio::test]
async fn stopped_node_fails_calls_with_server_stopped() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    port.node.abort();
    port.node.await.expect_err("the task was aborted");
    let status = kv.range(get_from("a")).await.expect_err("the node has stopped");
    assert_refused(&status, Refusal::Stopped);
}

#[tokio::test]
async fn maintenance_returns_status_and_hashes() {
    let port = Port::open().await;
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(port.channel().await);
    let status =
        maintenance.status(pb::StatusRequest {}).await.expect("the status request succeeds").into_inner();
    assert_eq!(status.version, "3.7.4");
    assert_eq!(status.storage_version, "3.7.0");
    assert_eq!(status.downgrade_info, Some(pb::DowngradeInfo::default()));
    assert_eq!((status.leader, status.raft_index, status.raft_term), (200, 9, TERM));
    let defragment =
        maintenance.defragment(pb::DefragmentRequest {}).await.expect("the defragmentation succeeds");
    assert_eq!(defragment.into_inner().header, None);
    let alarms = async |maintenance: &mut pb::maintenance_client::MaintenanceClient<_>, alarm| {
        let request = pb::AlarmRequest { alarm, ..pb::AlarmRequest::default() };
        maintenance.alarm(request).await.expect("the alarm request succeeds").into_inner().alarms
    };
    let stored = pb::AlarmMember { member_id: 3, alarm: pb::AlarmType::Nospace as i32 };
    assert_eq!(alarms(&mut maintenance, 0).await, [stored]);
    assert_eq!(alarms(&mut maintenance, 77).await, []);
}

/// Headers of the cluster service have no revision, as in etcd.
#[tokio::test]
async fn member_list_header_has_no_revision() {
    let port = Port::open().await;
    let mut cluster = pb::cluster_client::ClusterClient::new(port.channel().await);
    let response = cluster.member_list(pb::MemberListRequest { linearizable: true }).await;
    let response = response.expect("the member list is returned").into_inner();
    let header = pb::ResponseHeader { cluster_id: 100, member_id: 200, revision: 0, raft_term: TERM };
    assert_eq!(response.header, Some(header));
    assert_eq!(response.members[0].name, "fake");
}

#[tokio::test]
async fn membership_changes_and_their_responses_keep_all_fields() {
    let port = Port::open().await;
    let mut cluster = pb::cluster_client::ClusterClient::new(port.channel().await);
    let header = Some(pb::ResponseHeader { cluster_id: 100, member_id: 200, revision: 0, raft_term: TERM });
    let urls = vec!["http://b:2380".to_owned(), "http://a:2380".to_owned()];
    let member = |id, urls: &[String], is_learner| pb::Member {
        id,
        peer_ur_ls: urls.to_vec(),
        is_learner,
        ..pb::Member::default()
    };

    let add = pb::MemberAddRequest { peer_ur_ls: urls.clone(), is_learner: true };
    let added = cluster.member_add(add).await.expect("the member is added").into_inner();
    let expected = member(9, &urls, true);
    assert_eq!((added.header, added.member, added.members), (header, Some(expected.clone()), vec![expected]));

    let removed =
        cluster.member_remove(pb::MemberRemoveRequest { id: 5 }).await.expect("the member is removed");
    let expected = pb::MemberRemoveResponse { header, members: vec![member(5, &[], false)] };
    assert_eq!(removed.into_inner(), expected);
    let status =
        cluster.member_remove(pb::MemberRemoveRequest { id: 404 }).await.expect_err("the id is unknown");
    assert_eq!((status.code(), status.message()), (Code::NotFound, "etcdserver: member not found"));

    let update = pb::MemberUpdateRequest { id: 6, peer_ur_ls: urls.clone() };
    let updated = cluster.member_update(update).await.expect("the member is updated").into_inner();
    assert_eq!(updated, pb::MemberUpdateResponse { header, members: vec![member(6, &urls, false)] });

    let promoted =
        cluster.member_promote(pb::MemberPromoteRequest { id: 7 }).await.expect("the member is promoted");
    let expected = pb::MemberPromoteResponse { header, members: vec![member(7, &[], false)] };
    assert_eq!(promoted.into_inner(), expected);
}

#[tokio::test]
async fn move_leader_has_no_header_and_keeps_refusals() {
    let port = Port::open().await;
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(port.channel().await);
    let response = maintenance
        .move_leader(pb::MoveLeaderRequest { target_id: 200 })
        .await
        .expect("member 200 is the leader");
    assert_eq!(response.into_inner(), pb::MoveLeaderResponse { header: None });
    let status =
        maintenance.move_leader(pb::MoveLeaderRequest { target_id: 3 }).await.expect_err("the id is unknown");
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert_eq!(status.message(), "etcdserver: bad leader transferee");
}

#[tokio::test]
async fn downgrade_checks_its_version_and_action() {
    let port = Port::open().await;
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(port.channel().await);
    let request = |action, version: &str| pb::DowngradeRequest { action, version: version.to_owned() };
    let response =
        maintenance.downgrade(request(1, "3.6.2")).await.expect("the version is valid").into_inner();
    assert_eq!(response.version, "3.6");
    assert_eq!(response.header.map(|header| header.raft_term), Some(TERM));
    let status = maintenance.downgrade(request(0, "x")).await.expect_err("the version is invalid");
    assert_refused(&status, Refusal::WrongDowngradeVersionFormat);
    let status = maintenance.downgrade(request(7, "3.6")).await.expect_err("the action is unknown");
    assert_refused(&status, Refusal::UnknownMethod);
}

#[tokio::test]
async fn health_service_reports_only_the_whole_server() {
    use healthpb::health_check_response::ServingStatus;
    let port = Port::open().await;
    let mut health = healthpb::health_client::HealthClient::new(port.channel().await);
    let check = |service: &str| healthpb::HealthCheckRequest { service: service.to_owned() };
    let response = health.check(check("")).await.expect("the health request succeeds").into_inner();
    assert_eq!(response.status(), ServingStatus::Serving);
    let status = health.check(check("etcdserverpb.KV")).await.expect_err("the service is unknown");
    assert_eq!((status.code(), status.message()), (Code::NotFound, "unknown service"));
    for (service, expected) in [("", ServingStatus::Serving), ("x", ServingStatus::ServiceUnknown)] {
        let mut watch = health.watch(check(service)).await.expect("the watch is opened").into_inner();
        let first = watch.message().await.expect("the stream is open").expect("there is a response");
        assert_eq!(first.status(), expected);
    }
    let list =
        health.list(healthpb::HealthListRequest {}).await.expect("the list request succeeds").into_inner();
    assert_eq!(list.statuses[""].status(), ServingStatus::Serving);
}
