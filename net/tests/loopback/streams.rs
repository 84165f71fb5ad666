//! Tests of streams: watches, ranges in chunks, keep-alives.

use futures_util::stream;
use holdfast_core::Status as Refusal;
use holdfast_core::boundary::StreamOp;
use holdfast_net::proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming};

use crate::fake_node::{NodeEvent, TERM};
use crate::{Port, get, get_from, put};

fn create(fragment: bool) -> pb::WatchRequest {
    let request = pb::WatchCreateRequest {
        key: "a".into(),
        range_end: vec![0].into(),
        fragment,
        ..pb::WatchCreateRequest::default()
    };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
}

fn progress() -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})) }
}

/// Opens a watch stream. Dropping the returned sender half-closes it.
async fn open(port: &Port) -> (mpsc::UnboundedSender<pb::WatchRequest>, Streaming<pb::WatchResponse>) {
    open_with(port, |_| {}).await
}

async fn open_with(
    port: &Port,
    prepare: impl FnOnce(&mut tonic::metadata::MetadataMap),
) -> (mpsc::UnboundedSender<pb::WatchRequest>, Streaming<pb::WatchResponse>) {
    let (requests, queue) = mpsc::unbounded_channel();
    let queue = stream::unfold(queue, |mut queue: mpsc::UnboundedReceiver<_>| async move {
        queue.recv().await.map(|request| (request, queue))
    });
    let mut request = Request::new(queue);
    prepare(request.metadata_mut());
    let responses = port.watch().await.watch(request).await.expect("the watch is opened").into_inner();
    (requests, responses)
}

async fn next(responses: &mut Streaming<pb::WatchResponse>) -> pb::WatchResponse {
    responses.message().await.expect("the stream is open").expect("there is a response")
}

async fn end<T: std::fmt::Debug>(responses: &mut Streaming<T>) -> Status {
    responses.message().await.expect_err("the stream ends with an error")
}

fn assert_ended(status: &Status, expected: Refusal) {
    assert_eq!(status.code() as i32, expected.code() as i32);
    assert_eq!(status.message(), expected.text());
}

#[tokio::test]
async fn watch_continues_after_half_close() {
    let port = Port::open().await;
    let (requests, mut responses) = open(&port).await;
    requests.send(create(false)).expect("the stream is open");
    requests.send(pb::WatchRequest::default()).expect("the stream is open");
    requests.send(progress()).expect("the stream is open");
    let created = next(&mut responses).await;
    assert!(created.created);
    let header = pb::ResponseHeader { cluster_id: 100, member_id: 200, revision: 1, raft_term: TERM };
    assert_eq!(created.header, Some(header));
    assert_eq!(next(&mut responses).await.watch_id, -1);
    drop(requests);
    let mut kv = port.kv().await;
    for revision in 2..5 {
        kv.put(put("k", "v")).await.expect("the put succeeds");
        let response = next(&mut responses).await;
        assert_eq!(response.events.len(), 1);
        assert_eq!(response.events[0].kv.mod_revision, revision);
    }
}

#[tokio::test]
async fn credit_is_returned_when_the_event_was_read() {
    let mut port = Port::open().await;
    let (requests, mut responses) = open(&port).await;
    requests.send(create(false)).expect("the stream is open");
    next(&mut responses).await;
    let Some(NodeEvent::Op(StreamOp::Create(_))) = port.events.recv().await else {
        panic!("expected create")
    };
    port.kv().await.put(put("key", "value")).await.expect("the put succeeds");
    let event = next(&mut responses).await.events[0].clone();
    assert_eq!(
        port.events.recv().await,
        Some(NodeEvent::Op(StreamOp::Credit { bytes: event.credit_bytes() }))
    );
}

#[tokio::test]
async fn cancelled_watch_call_closes_its_stream() {
    let mut port = Port::open().await;
    let (requests, mut responses) = open(&port).await;
    requests.send(create(false)).expect("the stream is open");
    next(&mut responses).await;
    assert!(matches!(port.events.recv().await, Some(NodeEvent::Op(StreamOp::Create(_)))));
    // tonic's client resets a call when both of its directions are dropped.
    drop((responses, requests));
    assert_eq!(port.events.recv().await, Some(NodeEvent::Op(StreamOp::Close)));
}

#[tokio::test]
async fn large_response_is_fragmented_on_request() {
    let port = Port::open().await;
    let (requests, mut responses) = open(&port).await;
    requests.send(create(true)).expect("the stream is open");
    next(&mut responses).await;
    port.kv().await.put(put("burst", "")).await.expect("the put succeeds");
    let mut keys = Vec::new();
    let mut fragments = Vec::new();
    while fragments.last() != Some(&false) {
        let chunk = next(&mut responses).await;
        assert_eq!(chunk.header.expect("each fragment has a header").revision, 1);
        fragments.push(chunk.fragment);
        keys.extend(chunk.events.iter().map(|event| event.kv.key.to_vec()));
    }
    assert_eq!(fragments, [true, true, false]);
    assert_eq!(keys, [b"big0", b"big1", b"big2"]);
}

#[tokio::test]
async fn large_response_is_not_fragmented_by_default() {
    let port = Port::open().await;
    let (requests, mut responses) = open(&port).await;
    requests.send(create(false)).expect("the stream is open");
    next(&mut responses).await;
    port.kv().await.put(put("burst", "")).await.expect("the put succeeds");
    let response = next(&mut responses).await;
    assert_eq!((response.events.len(), response.fragment), (3, false));
}

#[tokio::test]
async fn oversize_watch_request_ends_the_stream_with_the_error_of_grpc_go() {
    let port = Port::open().await;
    let (requests, mut responses) = open(&port).await;
    let request = pb::WatchCreateRequest { key: vec![b'k'; 3 << 20].into(), ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
    requests.send(request).expect("the stream is open");
    let status = end(&mut responses).await;
    assert_eq!(status.code(), tonic::Code::ResourceExhausted);
    assert!(status.message().starts_with("grpc: received message larger than max ("), "{status}");
}

#[tokio::test]
async fn lost_leader_ends_streams_that_require_one() {
    let port = Port::open().await;
    let (_requests, mut without_leader) = open(&port).await;
    let require_leader = |metadata: &mut tonic::metadata::MetadataMap| {
        metadata.insert("hasleader", "true".parse().expect("the value is ASCII"));
    };
    let (_requests, mut with_leader) = open_with(&port, require_leader).await;
    port.core_handle.set_leader_known(false);
    assert_ended(&end(&mut with_leader).await, Refusal::NoLeader);
    port.core_handle.close();
    assert_ended(&end(&mut without_leader).await, Refusal::Stopped);
}

#[tokio::test]
async fn range_stream_has_growing_chunks() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    for key in 0..100 {
        kv.put(put(&format!("k{key:03}"), "v")).await.expect("the put succeeds");
    }
    let chunks = chunks(&port, get_from("k")).await;
    let lengths: Vec<usize> = chunks.iter().map(|chunk| chunk.kvs.len()).collect();
    assert_eq!(lengths, [10, 20, 40, 30]);
    let (last, others) = chunks.split_last().expect("there is at least one chunk");
    for chunk in others {
        assert_eq!((chunk.header, chunk.count, chunk.more), (None, 0, false));
    }
    let unary = kv.range(get_from("k")).await.expect("the range request succeeds").into_inner();
    assert_eq!((last.header, last.count, last.more), (unary.header, 100, false));
    let kvs: Vec<_> = chunks.iter().flat_map(|chunk| chunk.kvs.clone()).collect();
    assert_eq!(kvs, unary.kvs);
}

#[tokio::test]
async fn range_stream_applies_the_limit_and_sets_more() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    for key in 0..40 {
        kv.put(put(&format!("k{key:03}"), "v")).await.expect("the put succeeds");
    }
    let chunks = chunks(&port, pb::RangeRequest { limit: 15, ..get_from("k") }).await;
    let lengths: Vec<usize> = chunks.iter().map(|chunk| chunk.kvs.len()).collect();
    assert_eq!(lengths, [10, 5]);
    assert_eq!((chunks[1].count, chunks[1].more), (40, true));
}

#[tokio::test]
async fn range_stream_chunks_shrink_for_large_values() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    for key in 0..16 {
        kv.put(put(&format!("k{key:03}"), vec![b'v'; 400 << 10])).await.expect("the put succeeds");
    }
    let lengths: Vec<usize> =
        chunks(&port, get_from("k")).await.iter().map(|chunk| chunk.kvs.len()).collect();
    assert_eq!(lengths, [10, 5, 1]);
}

#[tokio::test]
async fn empty_range_stream_has_one_chunk() {
    let port = Port::open().await;
    for request in [get("absent"), pb::RangeRequest { count_only: true, ..get_from("a") }] {
        let chunks = chunks(&port, request).await;
        assert_eq!(chunks.len(), 1);
        assert_eq!((chunks[0].kvs.len(), chunks[0].count), (0, 0));
        assert_eq!(chunks[0].header.expect("the last chunk has a header").revision, 1);
    }
}

#[tokio::test]
async fn range_stream_refuses_sort_orders() {
    let port = Port::open().await;
    let mut kv = port.kv().await;
    let request = pb::RangeRequest { sort_order: 2, ..get_from("a") };
    let status = kv.range_stream(request).await.expect_err("the request is refused");
    assert_ended(&status, Refusal::RangeStreamSort);
    let mut refused = kv.range_stream(get("compacted")).await.expect("the stream is opened").into_inner();
    assert_ended(&end(&mut refused).await, Refusal::Compacted);
}

async fn chunks(port: &Port, request: pb::RangeRequest) -> Vec<pb::RangeResponse> {
    let mut kv = port.kv().await.max_decoding_message_size(16 << 20);
    let mut stream = kv.range_stream(request).await.expect("the stream is opened").into_inner();
    let mut chunks = Vec::new();
    while let Some(chunk) = stream.message().await.expect("the stream does not fail") {
        chunks.push(chunk.range_response.expect("each chunk contains a response"));
    }
    chunks
}

#[tokio::test]
async fn keep_alive_responses_keep_the_order() {
    let port = Port::open().await;
    let mut lease = pb::lease_client::LeaseClient::new(port.channel().await);
    let requests = stream::iter([5, 6, 5].map(|id| pb::LeaseKeepAliveRequest { id }));
    let mut responses = lease.lease_keep_alive(requests).await.expect("keep alive").into_inner();
    for (id, ttl) in [(5, 60), (6, 0), (5, 60)] {
        let response = responses.message().await.expect("the stream is open").expect("there is a response");
        assert_eq!((response.id, response.ttl), (id, ttl));
        assert_eq!(response.header.expect("the response has a header").member_id, 200);
    }
    assert!(responses.message().await.expect("the stream ends without an error").is_none());
}
