//! Performs one operation many times on three members, and prints how many. Without an argument, lists the operations.
//!
//! `ci/counts` runs this program under callgrind, which counts only what happens inside [`counted`].

mod cluster;

use std::process::ExitCode;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::base::{LeaseId, StreamId};
use holdfast_core::boundary::{Input, StreamOp, WatchCreate};
use holdfast_core::request::{
    CompactRequest, Compare, CompareTarget, CompareUnion, Credentials, LeaseGrantRequest, PutRequest,
    RangeRequest, Request, RequestOp, Response, TxnRequest,
};

use cluster::Cluster;

/// Returns the number by which its counts are divided: of requests, events, keys or revisions.
type Operation = fn(&mut Cluster) -> usize;

const OPERATIONS: [(&str, Operation); 8] = [
    ("put", puts),
    ("put-with-quotas", puts_with_quotas),
    ("get", gets),
    ("transaction", transactions),
    ("renewal", renewals),
    ("event", events),
    ("revocation", revocation),
    ("compaction", compaction),
];

const KEY_COUNT: usize = 4_000;
const REQUESTS_PER_TURN: usize = 16;
const VALUE: Bytes = Bytes::from_static(&[b'v'; 256]);
const NO_LEASE: LeaseId = LeaseId(0);

fn main() -> ExitCode {
    let Some(name) = std::env::args().nth(1) else {
        OPERATIONS.iter().for_each(|(name, _)| println!("{name}"));
        return ExitCode::SUCCESS;
    };
    let Some((_, operation)) = OPERATIONS.iter().find(|(known, _)| *known == name) else {
        eprintln!("holdfast-counts: there is no operation `{name}`");
        return ExitCode::from(2);
    };

    println!("{}", operation(&mut Cluster::start()));
    ExitCode::SUCCESS
}

/// Creates keys.
fn puts(cluster: &mut Cluster) -> usize {
    counted(cluster, put_requests(KEY_COUNT, NO_LEASE)).len()
}

/// Creates keys in one of a hundred groups.
fn puts_with_quotas(cluster: &mut Cluster) -> usize {
    let rules = "/registry/*/ 1GiB\n/registry/leases/ none".parse().expect("they are valid");
    cluster.pass(&Input::PrefixQuotas(Arc::new(rules)));
    let of_kind = |kind| Request::Put(put(format!("/registry/kind-{kind}/key").into(), NO_LEASE));
    send(cluster, (1..100).map(of_kind).collect());
    puts(cluster)
}

/// Reads single keys linearizably.
fn gets(cluster: &mut Cluster) -> usize {
    send(cluster, put_requests(KEY_COUNT, NO_LEASE));

    let responses = counted(cluster, keys(KEY_COUNT).map(get).map(Request::Range).collect());
    assert!(responses.iter().all(|response| matches!(response, Response::Range(range) if range.count == 1)));
    responses.len()
}

/// Updates keys as Kubernetes does: a put if the key is unchanged, and a get otherwise.
fn transactions(cluster: &mut Cluster) -> usize {
    let first_revision = revision(cluster) + 1;
    send(cluster, put_requests(KEY_COUNT, NO_LEASE));

    let updates = keys(KEY_COUNT).zip(first_revision..).map(|(key, mod_revision)| {
        let union = CompareUnion::Mod(mod_revision);
        Request::Txn(TxnRequest {
            compare: vec![Compare {
                key: key.clone(),
                target: CompareTarget::Mod,
                union,
                ..Compare::default()
            }],
            success: vec![RequestOp::Put(put(key.clone(), NO_LEASE))],
            failure: vec![RequestOp::Range(get(key))],
        })
    });

    let responses = counted(cluster, updates.collect());
    assert!(responses.iter().all(|response| matches!(response, Response::Txn(txn) if txn.succeeded)));
    responses.len()
}

/// Renews each of many leases once.
fn renewals(cluster: &mut Cluster) -> usize {
    const LEASE_COUNT: i64 = 4_000;
    let leases = (1..=LEASE_COUNT).map(LeaseId);
    send(cluster, leases.clone().map(grant).collect());

    let responses = counted(cluster, leases.map(|id| Request::LeaseKeepAlive { id }).collect());
    assert!(responses.iter().all(|response| matches!(response, Response::LeaseKeepAlive { ttl: 1.., .. })));
    responses.len()
}

/// Delivers each put to so many streams that the put itself is a small part of the cost.
fn events(cluster: &mut Cluster) -> usize {
    const STREAM_COUNT: usize = 1_000;
    const PUT_COUNT: usize = 160;
    for stream in (1..).map(StreamId).take(STREAM_COUNT) {
        let all_keys = WatchCreate { key: "/".into(), range_end: "0".into(), ..WatchCreate::default() };
        cluster.send_on_stream(stream, StreamOp::Open { credentials: Credentials::None });
        cluster.send_on_stream(stream, StreamOp::Create(all_keys));
    }

    counted(cluster, put_requests(PUT_COUNT, NO_LEASE));
    assert_eq!(cluster.event_count, STREAM_COUNT * PUT_COUNT);
    cluster.event_count
}

/// Revokes a lease with more keys than one turn deletes.
fn revocation(cluster: &mut Cluster) -> usize {
    const LEASED_KEY_COUNT: usize = 30_000;
    let id = LeaseId(1);
    send(cluster, vec![grant(id)]);
    send(cluster, put_requests(LEASED_KEY_COUNT, id));

    counted(cluster, vec![Request::LeaseRevoke { id }]);
    assert!(cluster.nodes().all(|node| node.gauges().keys == 0));
    LEASED_KEY_COUNT
}

/// Removes the older revisions of each key.
fn compaction(cluster: &mut Cluster) -> usize {
    const OLDER_REVISIONS: usize = 3;
    for _ in 0..=OLDER_REVISIONS {
        send(cluster, put_requests(KEY_COUNT, NO_LEASE));
    }

    let request = CompactRequest { revision: revision(cluster), physical: true };
    counted(cluster, vec![Request::Compact(request)]);

    let removed_count = OLDER_REVISIONS * KEY_COUNT;
    assert!(cluster.nodes().all(|node| node.gauges().compacted_records == removed_count as u64));
    removed_count
}

/// Like `send`. callgrind clears its counts when this function begins, and writes them when `stop_counting` does.
#[inline(never)]
fn counted(cluster: &mut Cluster, requests: Vec<Request>) -> Vec<Response> {
    let responses = send(cluster, requests);
    stop_counting();
    responses
}

#[inline(never)]
fn stop_counting() {
    // The compiler would remove the call of an empty function.
    std::hint::black_box(());
}

fn send(cluster: &mut Cluster, requests: Vec<Request>) -> Vec<Response> {
    let mut responses = Vec::with_capacity(requests.len());
    let mut requests = requests.into_iter();
    while requests.len() > 0 {
        responses.extend(cluster.call(requests.by_ref().take(REQUESTS_PER_TURN)));
    }
    responses
}

fn revision(cluster: &Cluster) -> i64 {
    cluster.nodes().map(|node| node.gauges().revision).max().expect("the cluster has members")
}

/// Different keys of 36 bytes, in a scattered order.
fn keys(count: usize) -> impl Iterator<Item = Bytes> {
    const PRIME: usize = 7919;
    (0..count).map(move |index| format!("/registry/pods/default/pod-{:09}", index * PRIME % count).into())
}

fn put_requests(count: usize, lease: LeaseId) -> Vec<Request> {
    keys(count).map(|key| Request::Put(put(key, lease))).collect()
}

fn put(key: Bytes, lease: LeaseId) -> PutRequest {
    PutRequest { key, value: VALUE, lease, ..PutRequest::default() }
}

fn get(key: Bytes) -> RangeRequest {
    RangeRequest { key, ..RangeRequest::default() }
}

fn grant(id: LeaseId) -> Request {
    Request::LeaseGrant(LeaseGrantRequest { id, ttl: 60 })
}
