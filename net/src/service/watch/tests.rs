use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use holdfast_api::clock::WallClock;
use holdfast_core::base::{ClusterId, KeyValue, LeaseId, MemberId, WatchId};
use holdfast_core::boundary::{self, EventKind, WatchEvent};
use holdfast_core::request::Credentials;
use pb::watch_request::RequestUnion;
use prost::Message;
use tonic::codec::Codec;

use super::*;
use crate::core_handle::{Inbound, ServerInfo};

fn event(key: usize, value_bytes: usize) -> WatchEvent {
    let kv = KeyValue {
        key: Arc::from(format!("k{key}").as_bytes()),
        value: Bytes::from(vec![b'v'; value_bytes]),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        lease: LeaseId(0),
    };
    WatchEvent { kind: EventKind::Put, kv, prev_kv: None }
}

fn response(value_bytes: &[usize]) -> pb::WatchResponse {
    let events: Vec<WatchEvent> =
        value_bytes.iter().enumerate().map(|(key, &bytes)| event(key, bytes)).collect();
    pb::WatchResponse {
        header: Some(pb::ResponseHeader { revision: 9, ..pb::ResponseHeader::default() }),
        watch_id: 5,
        events: Arc::new(events).into(),
        ..pb::WatchResponse::default()
    }
}

fn fragments_of(value_bytes: &[usize], bytes_max: usize) -> Vec<pb::WatchResponse> {
    Fragments { response: response(value_bytes), sent: 0, bytes_max }.collect()
}

#[test]
fn fragments_are_smaller_than_the_limit_and_complete() {
    let response = response(&[300; 20]);
    let chunks = fragments_of(&[300; 20], 1000);
    let lengths: Vec<usize> = chunks.iter().map(|chunk| chunk.events.len()).collect();
    assert_eq!(lengths, [3, 3, 3, 3, 3, 3, 2]);
    for chunk in &chunks {
        assert!(chunk.encoded_len() < 1000);
        assert_eq!(chunk.watch_id, 5);
        assert_eq!(chunk.header, response.header);
    }
    let events: Vec<WatchEvent> = chunks.iter().flat_map(|chunk| chunk.events.to_vec()).collect();
    assert_eq!(events, response.events.to_vec());
    let fragments: Vec<bool> = chunks.iter().map(|chunk| chunk.fragment).collect();
    assert_eq!(fragments, [true, true, true, true, true, true, false]);
}

#[test]
fn event_above_the_limit_has_its_own_fragment() {
    let lengths: Vec<usize> =
        fragments_of(&[10, 5000, 10, 10], 1000).iter().map(|chunk| chunk.events.len()).collect();
    assert_eq!(lengths, [1, 1, 2]);
}

#[test]
fn single_event_is_never_oversize() {
    assert!(!is_oversize(&response(&[5000]), 1000));
    assert!(is_oversize(&response(&[5000, 0]), 1000));
    assert!(!is_oversize(&response(&[10, 10]), 1000));
}

/// The body of a call with one request.
fn body(request: &pb::WatchRequest) -> http_body_util::Full<Bytes> {
    let message = request.encode_to_vec();
    let length = u32::try_from(message.len()).expect("a short message");
    http_body_util::Full::from([&[0], &length.to_be_bytes()[..], &message].concat())
}

#[tokio::test]
async fn requests_are_read_although_responses_are_waiting() {
    let identity = ServerInfo {
        cluster_id: ClusterId(1),
        member_id: MemberId(2),
        request_bytes_max: 1_572_864,
        election_timeout_ms: 1000,
        wall: WallClock::TRUE,
    };
    let (core_handle, mut inbox) = CoreHandle::new(identity, None);
    let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
    let body = body(&pb::WatchRequest { request_union: Some(progress) });
    let mut codec = tonic_prost::ProstCodec::<(), pb::WatchRequest>::default();
    let mut stream = WatchStream {
        requests: Some(Streaming::new_request(codec.decoder(), body, None, None)),
        handle: core_handle.open_stream(Credentials::None).expect("the inbox exists"),
        core_handle,
        fragments: None,
        sent_bytes: 0,
        responses_in_a_row: 0,
        creating_count: 0,
    };
    let Ok(Inbound::OpenStream { out, .. }) = inbox.try_recv() else { panic!("expected the stream") };
    let response = boundary::WatchResponse {
        revision: 2,
        raft_term: 1,
        watch_id: WatchId(0),
        created: false,
        canceled: false,
        compact_revision: 0,
        cancel_reason: "",
        fragment: false,
        events: Arc::new(vec![event(1, 10)]),
    };
    let (count, credit_bytes) = (RESPONSES_IN_A_ROW_MAX + 1, response.credit_bytes());
    (0..2 * count).for_each(|_| out.send(response.clone()).expect("the stream is open"));
    for _ in 0..count {
        assert!(stream.next().await.is_some_and(|response| response.is_ok()));
    }
    let mut received = Vec::new();
    while let Ok(Inbound::Stream { op, .. }) = inbox.try_recv() {
        received.push(op);
    }
    // The credit for the last response follows when the transport requests the next one.
    let bytes = credit_bytes * u64::from(RESPONSES_IN_A_ROW_MAX);
    assert_eq!(received, [StreamOp::Credit { bytes }, StreamOp::Progress]);
}
