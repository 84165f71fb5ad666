//! Measures the writes of a Kubernetes cluster. There are few a second, and each comes at its own time, however long
//! the ones before it take.

use std::time::Duration;

use bytes::Bytes;
use holdfast_net::proto::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at};

use super::Figures;
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::process::Server;

const LENGTH: Duration = Duration::from_secs(60);
/// Each node renews its lease object every ten seconds, as the kubelet does.
const NODES: u32 = 500;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
const LEASE_BYTES: usize = 500;
/// A new pod is created at this interval, and its status changes three times.
const POD_INTERVAL: Duration = Duration::from_millis(100);
const POD_WRITES: u32 = 4;
const POD_BYTES: usize = 2_500;
/// The API server reads the current revision before it answers a list from its cache.
const LOOK_UP_INTERVAL: Duration = Duration::from_millis(20);

/// Latencies of all writes during a minute and of reads of the current revision, and what the server used for them.
pub async fn writes(server: &Server) -> Figures {
    let clients = load::connections(&server.endpoint());
    let client = |index: u32| clients[index as usize % clients.len()].clone();
    let (cpu_before, written_before) = (server.cpu_s(), server.written_mb());
    let started = Instant::now();
    let mut writers = JoinSet::new();
    for node in 0..NODES {
        writers.spawn(renew(client(node), node, started));
    }
    let look_ups = tokio::spawn(look_up_revisions(client(0), started));
    let mut pods = interval_at(started, POD_INTERVAL);
    for pod in 0.. {
        if pods.tick().await >= started + LENGTH {
            break;
        }
        writers.spawn(create_pod(client(pod), pod));
    }
    let measured = |latencies| load::Measured::new(started.elapsed(), latencies);
    let look_ups = measured(look_ups.await.expect("the client does not panic"));
    let measured = measured(writers.join_all().await.concat());
    vec![
        ("p50 ms", measured.quantile_ms(0.5)),
        ("p99 ms", measured.quantile_ms(0.99)),
        ("p99.9 ms", measured.quantile_ms(0.999)),
        ("worst ms", measured.quantile_ms(1.0 - f64::EPSILON)),
        ("look-up p99 ms", look_ups.quantile_ms(0.99)),
        ("server CPU s", server.cpu_s() - cpu_before),
        ("MB written", server.written_mb() - written_before),
    ]
}

/// Renews the lease object of a node until the end.
async fn renew(mut client: Client, node: u32, started: Instant) -> Vec<Duration> {
    let key = Bytes::from(format!("/registry/leases/kube-node-lease/node-{node:05}"));
    let mut renewals = interval_at(started + RENEWAL_INTERVAL * node / NODES, RENEWAL_INTERVAL);
    let (mut revision, mut latencies) = (0, Vec::new());
    while renewals.tick().await < started + LENGTH {
        let sent = Instant::now();
        revision = update(&mut client, &key, LEASE_BYTES, revision).await;
        latencies.push(sent.elapsed());
    }
    latencies
}

/// Reads the current revision until the end.
async fn look_up_revisions(mut client: Client, started: Instant) -> Vec<Duration> {
    let (mut look_ups, mut latencies) = (interval_at(started, LOOK_UP_INTERVAL), Vec::new());
    while look_ups.tick().await < started + LENGTH {
        let sent = Instant::now();
        client.get("/registry/health", 0).await.expect("served");
        latencies.push(sent.elapsed());
    }
    latencies
}

async fn create_pod(mut client: Client, pod: u32) -> Vec<Duration> {
    let key = Bytes::from(format!("/registry/pods/default/pod-{pod:05}"));
    let (mut revision, mut latencies) = (0, Vec::new());
    for _ in 0..POD_WRITES {
        let sent = Instant::now();
        revision = update(&mut client, &key, POD_BYTES, revision).await;
        latencies.push(sent.elapsed());
    }
    latencies
}

/// Writes an object as an API server does: only if it was not changed after `revision`. Returns its new revision.
pub async fn update(client: &mut Client, key: &Bytes, bytes: usize, revision: i64) -> i64 {
    let is_unchanged = pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    };
    let put = pb::PutRequest { key: key.clone(), value: vec![b'v'; bytes].into(), ..Default::default() };
    let get = pb::RangeRequest { key: key.clone(), ..Default::default() };
    let op = |request| pb::RequestOp { request: Some(request) };
    let txn = pb::TxnRequest {
        compare: vec![is_unchanged],
        success: vec![op(Op::RequestPut(put))],
        failure: vec![op(Op::RequestRange(get))],
    };
    let response = client.kv.txn(txn).await.expect("served").into_inner();
    assert!(response.succeeded, "nothing else writes {key:?}");
    response.header.expect("every response has a header").revision
}
