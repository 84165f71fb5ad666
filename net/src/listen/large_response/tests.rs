use futures_util::{FutureExt, StreamExt};
use holdfast_api::proto::etcdserverpb::{PutResponse, ResponseHeader};
use holdfast_core::base;
use holdfast_core::boundary::{EventKind, WatchEvent};

use super::*;

fn header() -> Option<ResponseHeader> {
    Some(ResponseHeader { revision: 7, ..Default::default() })
}

fn key_value(version: usize, bytes: usize) -> base::KeyValue {
    let (key, value) = (version.to_string().as_bytes().into(), vec![b'v'; bytes].into());
    let (version, lease) = (version as i64, base::LeaseId(0));
    base::KeyValue { key, value, create_revision: 2, mod_revision: 3, version, lease }
}

fn key_values(values: &[usize]) -> Vec<KeyValue> {
    values.iter().enumerate().map(|(version, bytes)| KeyValue(key_value(version, *bytes))).collect()
}

fn range(values: &[usize]) -> RangeResponse {
    RangeResponse { header: header(), kvs: key_values(values), more: true, count: 9 }
}

fn txn(values: &[usize]) -> TxnResponse {
    let delete = DeleteRangeResponse { header: None, deleted: 3, prev_kvs: key_values(values) };
    let put = PutResponse { header: header(), prev_kv: None };
    let nested_txn = TxnResponse {
        header: None,
        succeeded: false,
        responses: vec![ResponseOp { response: Some(Op::ResponseRange(range(values))) }],
    };
    let ops = [
        Some(Op::ResponsePut(put)),
        Some(Op::ResponseDeleteRange(delete)),
        None,
        Some(Op::ResponseTxn(nested_txn)),
        Some(Op::ResponseRange(range(values))),
    ];
    let responses = ops.map(|response| ResponseOp { response }).into();
    TxnResponse { header: header(), succeeded: true, responses }
}

fn watch(values: &[usize]) -> WatchResponse {
    let event = |(version, bytes): (usize, &usize)| {
        let (kv, prev_kv) = (key_value(version, *bytes), (version % 2 == 0).then(|| key_value(version, 5)));
        WatchEvent { kind: if version % 3 == 0 { EventKind::Delete } else { EventKind::Put }, kv, prev_kv }
    };
    let events: Vec<WatchEvent> = values.iter().enumerate().map(event).collect();
    WatchResponse { header: header(), watch_id: 4, events: Arc::new(events).into(), ..Default::default() }
}

/// The frames of a response with these messages: the data, and the trailers with the status.
fn sent<T: EncodeInChunks>(messages: Vec<Result<T, Status>>) -> (Vec<Bytes>, HeaderMap) {
    let frames =
        ResponseFrames::new(stream::iter(messages)).map(|frame| frame.expect("encoding cannot fail"));
    let frames: Vec<Frame<Bytes>> = frames.collect().now_or_never().expect("all messages are available");
    let (mut data, mut trailers) = (Vec::new(), None);
    for frame in frames {
        assert!(trailers.is_none(), "no frame follows the status");
        match frame.into_data() {
            Ok(bytes) => data.push(bytes),
            Err(last) => trailers = last.into_trailers().ok(),
        }
    }
    (data, trailers.expect("a response ends with its status"))
}

fn check_bytes<T: EncodeInChunks + Clone>(message: &T, longest: usize) {
    let (data, trailers) = sent(vec![Ok(message.clone()), Ok(T::default())]);
    assert_eq!(trailers["grpc-status"], "0");
    assert!(data.iter().all(|chunk| chunk.len() <= CHUNK_BYTES + longest + 64));
    let length = (message.encoded_len() as u32).to_be_bytes();
    assert_eq!(data.concat(), [&[0][..], &length, &message.encode_to_vec(), &[0; 5]].concat());
}

#[test]
fn chunks_are_the_messages_that_tonic_would_send() {
    for values in [&[][..], &[3], &[1 << 20, 0, 70_000, 1], &[100; 3000]] {
        let longest = values.iter().copied().max().unwrap_or_default();
        check_bytes(&range(values), longest);
        check_bytes(&txn(values), longest);
        check_bytes(&watch(values), longest);
    }
}

#[test]
fn status_follows_the_messages_that_precede_it() {
    let (data, trailers) = sent(vec![Ok(range(&[3])), Err(Status::not_found("gone")), Ok(range(&[4]))]);
    assert_eq!(data.concat()[5..], range(&[3]).encode_to_vec());
    assert_eq!(
        (&trailers["grpc-status"], &trailers["grpc-message"]),
        (&"5".parse().expect("it is ASCII"), &"gone".parse().expect("it is ASCII"))
    );
}

#[test]
fn tonic_encodes_small_and_compressed_responses() {
    let (plain, mut compressing) = (MetadataMap::new(), MetadataMap::new());
    compressing.insert("grpc-encoding", "gzip".parse().expect("the value is valid"));
    for (bytes, request, is_chunked) in
        [(100, &plain, false), (LARGE_BYTES, &plain, true), (LARGE_BYTES, &compressing, false)]
    {
        let response =
            respond_in_chunks(range(&[bytes]), None, request).expect("the message is short enough");
        assert_eq!(response.extensions().get::<LargeResponse>().is_some(), is_chunked);
        assert_eq!(response.get_ref().kvs.is_empty(), is_chunked);
    }
}
