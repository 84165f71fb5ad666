//! Encodes large responses in chunks, while the connection sends them.
//!
//! tonic encodes a whole message before it sends the first byte. For a list of all keys, or for the events of a
//! transaction with a million keys, this would delay all other clients of the thread, and would need memory for a
//! second copy of the response.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::vec;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::Stream;
use futures_util::future::{Either, ready};
use futures_util::stream::{self, Empty};
use holdfast_api::proto::etcdserverpb::response_op::Response as Op;
use holdfast_api::proto::etcdserverpb::{
    DeleteRangeResponse, RangeResponse, RangeStreamResponse, ResponseOp, TxnResponse,
};
use holdfast_api::wire::{self, Events, KeyValue, WatchResponse};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use prost::encoding::{self, WireType, encode_key, encode_varint};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::counted_body::{CountedByNode, holding};
use super::http_router;
use crate::core_handle::HeldMemory;
use crate::readers::Reader;
use crate::service::respond_holding;

/// Size of a chunk. A chunk can be longer, because a key and its value are always in the same one.
const CHUNK_BYTES: usize = 64 << 10;

/// Capacity of a chunk, with space for a usual key and value at its end. Growing it would copy the chunk.
const CHUNK_CAPACITY_BYTES: usize = CHUNK_BYTES + CHUNK_BYTES / 4;

/// The largest buffer that a stream uses again.
const KEPT_BYTES_MAX: usize = 2 << 10;

/// The smallest response that is encoded in chunks.
const LARGE_BYTES: usize = 4 * CHUNK_BYTES;

/// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/grpc.go (maxSendBytes).
const SEND_BYTES_MAX: usize = i32::MAX as usize;

type Frames = Pin<Box<dyn Stream<Item = Result<Frame<Bytes>, Status>> + Send>>;

/// The body that replaces tonic's, as an extension of the response. An extension must be `Clone`.
#[derive(Clone)]
struct LargeResponse(Arc<Mutex<Option<Frames>>>, Previews);

impl LargeResponse {
    fn new(
        messages: impl Stream<Item = Result<impl EncodeInChunks, Status>> + Send + Unpin + 'static,
    ) -> LargeResponse {
        let frames = ResponseFrames::new(messages);
        let previews = frames.previews.clone();
        LargeResponse(Arc::new(Mutex::new(Some(Box::pin(frames)))), previews)
    }
}

/// An extension of a response, through which the gateway can read each long message once before the body returns it.
/// So it can compute the length of the JSON without keeping the message. A preview shares keys and values with its
/// message. `None`: nothing needs previews.
#[derive(Clone, Default)]
pub(crate) struct Previews(Arc<Mutex<Option<VecDeque<Preview>>>>);

/// The encoding of a long message, in chunks.
pub(crate) struct Preview {
    bytes: usize,
    parts: Parts,
}

impl Previews {
    /// Requests previews of all messages that the body has not begun.
    pub fn subscribe(&self) {
        *self.queue() = Some(VecDeque::new());
    }

    /// Takes the preview of the next message, which has this length. `None`: the body returns the message at once.
    pub fn take(&self, bytes: usize) -> Option<Preview> {
        self.queue().as_mut()?.pop_front_if(|preview| preview.bytes == bytes)
    }

    fn queue(&self) -> MutexGuard<'_, Option<VecDeque<Preview>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Iterator for Preview {
    type Item = BytesMut;

    fn next(&mut self) -> Option<BytesMut> {
        let mut chunk = BytesMut::new();
        self.parts.encode(&mut chunk);
        (!chunk.is_empty()).then_some(chunk)
    }
}

/// Returns whether tonic compresses the response: it does if the client compresses its requests.
fn is_compressed(request: &MetadataMap) -> bool {
    request.contains_key("grpc-encoding")
}

/// Creates a response with `message`. If the message is large, it is stored as an extension, from which
/// `with_large_body` creates the body. `held`: the memory of the message. `request`: the metadata of the request.
/// Errors: the message is longer than gRPC allows.
pub(crate) fn respond_in_chunks<T: EncodeInChunks>(
    message: T,
    held: Option<HeldMemory>,
    request: &MetadataMap,
) -> Result<Response<T>, Status> {
    let bytes = message.encoded_len();
    check_length(bytes)?;
    let mut response = respond_holding(message, held);
    if bytes >= LARGE_BYTES && !is_compressed(request) {
        let message = std::mem::take(response.get_mut());
        response.extensions_mut().insert(LargeResponse::new(stream::once(ready(Ok(message)))));
    }
    Ok(response)
}

/// Creates a response with a stream of messages, which are stored like the large message of `respond_in_chunks`.
pub(crate) fn respond_with_stream<T: EncodeInChunks, S>(
    messages: S,
    request: &MetadataMap,
) -> Response<Either<S, Empty<S::Item>>>
where
    S: Stream<Item = Result<T, Status>> + Send + Unpin + 'static,
{
    if is_compressed(request) {
        return Response::new(Either::Left(messages));
    }
    let mut response = Response::new(Either::Right(stream::empty()));
    response.extensions_mut().insert(LargeResponse::new(messages));
    response
}

/// Replaces the empty body of a response that `respond_in_chunks` or `respond_with_stream` has created with its
/// messages, and makes the body keep their memory.
pub(super) fn with_large_body(mut response: http_router::Response) -> http_router::Response {
    if let Some(LargeResponse(frames, previews)) = response.extensions_mut().remove()
        && let Some(frames) = frames.lock().expect("no thread panics while it holds the lock").take()
    {
        *response.body_mut() = Body::new(StreamBody::new(frames));
        response.extensions_mut().insert(previews);
    }
    let mut reader = response.extensions_mut().remove::<Reader>();
    if let Some(held) = response.extensions_mut().remove::<HeldMemory>() {
        reader = held.reader();
        response.extensions_mut().insert(CountedByNode);
        let hold = move |frame: Frame<Bytes>| frame.map_data(|bytes| holding(bytes, held.clone()));
        response = response.map(|body| Body::new(body.map_frame(hold)));
    }
    match reader {
        Some(reader) => response.map(|body| reader.share(body)),
        None => response,
    }
}

/// Returns the length of a message as it is sent in its prefix. Errors: the message is longer than gRPC allows.
pub(super) fn check_length(bytes: usize) -> Result<u32, Status> {
    if bytes <= SEND_BYTES_MAX {
        return Ok(bytes as u32);
    }
    let text = format!("grpc: trying to send message larger than max ({bytes} vs. {SEND_BYTES_MAX})");
    Err(Status::resource_exhausted(text))
}

/// The frames of a gRPC response: each message after a flag and its length, and finally the status.
struct ResponseFrames<S> {
    messages: S,
    /// The rest of the current message.
    parts: Parts,
    previews: Previews,
    chunk: BytesMut,
    /// The status to send after the current message; `None`: more messages may follow.
    end: Option<Status>,
    has_ended: bool,
}

impl<S> ResponseFrames<S> {
    fn new(messages: S) -> ResponseFrames<S> {
        ResponseFrames {
            messages,
            parts: Parts::default(),
            previews: Previews::default(),
            chunk: BytesMut::new(),
            end: None,
            has_ended: false,
        }
    }

    /// Begins the frame of a message. Errors: the message is longer than gRPC allows.
    fn begin(&mut self, message: impl EncodeInChunks) -> Result<(), Status> {
        let bytes = message.encoded_len();
        let length = check_length(bytes)?;
        self.chunk.reserve(5 + if bytes <= CHUNK_BYTES { bytes } else { 0 });
        self.chunk.put_u8(0);
        self.chunk.put_u32(length);
        if bytes <= CHUNK_BYTES {
            message.encode_raw(&mut self.chunk);
            return Ok(());
        }
        message.append_to(&mut self.parts);
        if let Some(queue) = &mut *self.previews.queue() {
            queue.push_back(Preview { bytes, parts: self.parts.clone() });
        }
        Ok(())
    }
}

impl<T: EncodeInChunks, S: Stream<Item = Result<T, Status>> + Unpin> Stream for ResponseFrames<S> {
    type Item = Result<Frame<Bytes>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        while !this.has_ended {
            this.parts.encode(&mut this.chunk);
            let is_full = this.chunk.len() >= CHUNK_BYTES;
            let next = match (is_full, &this.end) {
                (false, None) => Pin::new(&mut this.messages).poll_next(cx),
                _ => Poll::Pending,
            };
            match next {
                Poll::Ready(Some(Ok(message))) => this.end = this.begin(message).err(),
                Poll::Ready(Some(Err(status))) => this.end = Some(status),
                Poll::Ready(None) => this.end = Some(Status::ok("")),
                Poll::Pending if !this.chunk.is_empty() => {
                    // A stream may be idle for long, so it keeps no large buffer.
                    let chunk = if this.chunk.capacity() > KEPT_BYTES_MAX {
                        std::mem::take(&mut this.chunk)
                    } else {
                        this.chunk.split()
                    };
                    return Poll::Ready(Some(Ok(Frame::data(chunk.freeze()))));
                }
                Poll::Pending => {
                    let Some(status) = this.end.take() else { return Poll::Pending };
                    this.has_ended = true;
                    let mut trailers = HeaderMap::new();
                    status.add_header(&mut trailers)?;
                    return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
                }
            }
        }
        Poll::Ready(None)
    }
}

/// A message that can be encoded part by part. The concatenated parts equal the result of `Message::encode`.
pub(crate) trait EncodeInChunks: Message + Default + Send + 'static {
    fn append_to(self, parts: &mut Parts);
}

/// The parts of a message that are not encoded yet.
#[derive(Clone, Default)]
pub(crate) struct Parts(VecDeque<Part>);

#[derive(Clone)]
enum Part {
    Encoded(BytesMut),
    /// Key-value pairs of a repeated field with this number.
    KeyValues(u32, vec::IntoIter<KeyValue>),
    /// The events of a watch response, from this index on.
    Events(Events, usize),
}

impl Parts {
    /// Returns the buffer at the end of the parts, for fields that need not be encoded in chunks.
    fn small_fields(&mut self) -> &mut BytesMut {
        if !matches!(self.0.back(), Some(Part::Encoded(_))) {
            self.0.push_back(Part::Encoded(BytesMut::new()));
        }
        match self.0.back_mut() {
            Some(Part::Encoded(bytes)) => bytes,
            _ => unreachable!("the last part is encoded"),
        }
    }

    /// Encodes the key and the length of a message that is the field `number` of another one.
    fn begin_message(&mut self, number: u32, bytes: usize) {
        encode_key(number, WireType::LengthDelimited, self.small_fields());
        encode_varint(bytes as u64, self.small_fields());
    }

    /// Encodes until `chunk` is full or the message ends.
    fn encode(&mut self, chunk: &mut BytesMut) {
        while chunk.len() < CHUNK_BYTES
            && let Some(part) = self.0.front_mut()
        {
            chunk.reserve(CHUNK_CAPACITY_BYTES - chunk.len());
            if part.encode(chunk) {
                self.0.pop_front();
            }
        }
    }
}

impl Part {
    /// Encodes until `chunk` is full or the part ends. Returns whether it has ended.
    fn encode(&mut self, chunk: &mut BytesMut) -> bool {
        while chunk.len() < CHUNK_BYTES {
            match self {
                Part::Encoded(bytes) => {
                    chunk.extend_from_slice(bytes);
                    return true;
                }
                Part::KeyValues(number, kvs) => {
                    let Some(kv) = kvs.next() else { return true };
                    chunk.reserve(encoding::message::encoded_len(*number, &kv));
                    encoding::message::encode(*number, &kv, chunk);
                }
                Part::Events(events, next) => {
                    let Some(event) = events.get(*next) else { return true };
                    *next += 1;
                    chunk.reserve(wire::event_len(event));
                    wire::encode_event(event, chunk);
                }
            }
        }
        false
    }
}

impl EncodeInChunks for RangeResponse {
    fn append_to(self, parts: &mut Parts) {
        let RangeResponse { header, kvs, more, count } = self;
        // Fields may be encoded as separate messages one after the other, since protobuf merges them.
        RangeResponse { header, ..Default::default() }.encode_raw(parts.small_fields());
        parts.0.push_back(Part::KeyValues(2, kvs.into_iter()));
        RangeResponse { more, count, ..Default::default() }.encode_raw(parts.small_fields());
    }
}

impl EncodeInChunks for RangeStreamResponse {
    fn append_to(self, parts: &mut Parts) {
        if let Some(range) = self.range_response {
            append_field(1, range, parts);
        }
    }
}

impl EncodeInChunks for DeleteRangeResponse {
    fn append_to(self, parts: &mut Parts) {
        let DeleteRangeResponse { header, deleted, prev_kvs } = self;
        DeleteRangeResponse { header, deleted, ..Default::default() }.encode_raw(parts.small_fields());
        parts.0.push_back(Part::KeyValues(3, prev_kvs.into_iter()));
    }
}

impl EncodeInChunks for TxnResponse {
    fn append_to(self, parts: &mut Parts) {
        let TxnResponse { header, succeeded, responses } = self;
        TxnResponse { header, succeeded, ..Default::default() }.encode_raw(parts.small_fields());
        for response in responses {
            parts.begin_message(3, response.encoded_len());
            match response.response {
                Some(Op::ResponseRange(range)) => append_field(1, range, parts),
                Some(Op::ResponseDeleteRange(delete)) => append_field(3, delete, parts),
                Some(Op::ResponseTxn(txn)) => append_field(4, txn, parts),
                other => ResponseOp { response: other }.encode_raw(parts.small_fields()),
            }
        }
    }
}

/// Appends a message that is the field `number` of another one.
fn append_field(number: u32, message: impl EncodeInChunks, parts: &mut Parts) {
    parts.begin_message(number, message.encoded_len());
    message.append_to(parts);
}

impl EncodeInChunks for WatchResponse {
    fn append_to(mut self, parts: &mut Parts) {
        let events = std::mem::take(&mut self.events);
        self.encode_raw(parts.small_fields());
        parts.0.push_back(Part::Events(events, 0));
    }
}

#[cfg(test)]
mod tests;
