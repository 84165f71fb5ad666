//! Watch streams: many watchers on one call, with requests and responses in both directions.
//!
//! One task handles both directions: requests are read only when the transport polls for responses. So a client that
//! reads no responses cannot send requests without limit.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::Stream;
use futures_util::future::Either;
use futures_util::stream::Empty;
use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::wire;
use holdfast_core::Status as Refusal;
use holdfast_core::boundary::StreamOp;
use tonic::{Code, Request, Response, Status, Streaming};

use super::call_options::{CallOptions, LimitedStream};
use super::credentials::credentials;
use super::refusal::{refusal, with_grpc_go_text};
use super::{MESSAGE_OVERHEAD_BYTES, origin};
use crate::core_handle::{CoreHandle, WatchHandle};
#[cfg(not(madsim))]
use crate::listen::respond_with_stream;
use crate::readers::Reader;

/// Number of requests that are read in one poll, so that a client with many requests does not delay its own responses.
const REQUESTS_PER_POLL_MAX: usize = 64;

/// A stream has so many new watchers on their way through the core. More would fill its queue for all clients.
const CREATING_MAX: u32 = 64;

/// Number of responses that are sent before the next requests are read, even if more responses are waiting.
const RESPONSES_IN_A_ROW_MAX: u32 = 64;

/// Credit that is returned to the core even if more responses are waiting.
const CREDIT_BYTES_MIN: u64 = 64 << 10;

/// Implements the gRPC service `etcdserverpb.Watch`.
#[derive(Clone, Debug)]
pub struct WatchService {
    core_handle: CoreHandle,
}

impl WatchService {
    pub fn new(core_handle: CoreHandle) -> WatchService {
        WatchService { core_handle }
    }
}

#[tonic::async_trait]
impl pb::watch_server::Watch for WatchService {
    type WatchStream = Either<LimitedStream<WatchStream>, Empty<Result<pb::WatchResponse, Status>>>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (metadata, extensions, requests) = request.into_parts();
        let options = CallOptions::check(&self.core_handle, &metadata).await?;
        let core_handle = self.core_handle.with_origin(origin(&extensions));
        let stream = WatchStream {
            requests: Some(requests),
            handle: core_handle.open_stream(credentials(&metadata, &extensions)).map_err(refusal)?,
            core_handle: self.core_handle.clone(),
            fragments: None,
            sent_bytes: 0,
            responses_in_a_row: 0,
            creating_count: 0,
        };
        let reader = Reader::of(&extensions);
        stream.handle.read_by(&reader);
        let stream = options.limit_endless(&self.core_handle, stream);
        #[cfg(not(madsim))]
        let mut response = respond_with_stream(stream, &metadata);
        #[cfg(madsim)]
        let mut response = Response::new(Either::Left(stream));
        response.extensions_mut().insert(reader);
        Ok(response)
    }
}

/// The responses of one watch stream.
pub struct WatchStream {
    /// `None`: the client has closed its side. The stream stays open, and its watchers continue.
    requests: Option<Streaming<pb::WatchRequest>>,
    handle: WatchHandle,
    core_handle: CoreHandle,
    /// The rest of a response that is sent in fragments.
    fragments: Option<Fragments>,
    /// Credit for the responses that were returned since the core last received some. The transport has taken all of
    /// them when it polls for the next one.
    sent_bytes: u64,
    /// Number of responses since requests were last read.
    responses_in_a_row: u32,
    /// The watchers that the core has yet to create or to refuse.
    creating_count: u32,
}

impl WatchStream {
    /// Passes requests to the core. Errors: the request side is broken, which ends the stream.
    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        for _ in 0..REQUESTS_PER_POLL_MAX {
            // The next response wakes the stream.
            let Some(requests) = self.requests.as_mut().filter(|_| self.creating_count < CREATING_MAX) else {
                return Ok(());
            };
            match Pin::new(requests).poll_next(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Some(Ok(request))) => {
                    if let Some(op) = convert::stream_op(request) {
                        self.creating_count += u32::from(matches!(op, StreamOp::Create(_)));
                        self.handle.send(op);
                    }
                }
                Poll::Ready(Some(Err(status))) => return Err(request_error(status)),
                Poll::Ready(None) => self.requests = None,
            }
        }
        cx.waker().wake_by_ref();
        Ok(())
    }
}

impl Stream for WatchStream {
    type Item = Result<pb::WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(mut fragments) = self.fragments.take()
            && let Some(fragment) = fragments.next()
        {
            self.fragments = Some(fragments);
            return Poll::Ready(Some(self.poll_requests(cx).map(|()| fragment)));
        }
        let mut response = if self.responses_in_a_row < RESPONSES_IN_A_ROW_MAX {
            self.handle.poll_recv(cx)
        } else {
            Poll::Pending
        };
        // Requests and credit cost as much as a response, so that many responses share them.
        if response.is_pending() || self.sent_bytes >= CREDIT_BYTES_MIN {
            let bytes = std::mem::take(&mut self.sent_bytes);
            if bytes > 0 {
                self.handle.send(StreamOp::Credit { bytes });
            }
        }
        if response.is_pending() {
            self.responses_in_a_row = 0;
            if let Err(status) = self.poll_requests(cx) {
                return Poll::Ready(Some(Err(status)));
            }
            response = self.handle.poll_recv(cx);
        }
        let Poll::Ready(response) = response else { return Poll::Pending };
        self.responses_in_a_row += 1;
        let Some(response) = response else {
            return Poll::Ready(Some(Err(refusal(Refusal::Stopped))));
        };
        self.sent_bytes += response.credit_bytes();
        self.creating_count = self.creating_count.saturating_sub(response.created.into());
        let may_split = response.fragment;
        let identity = self.core_handle.identity();
        let message_bytes_max = identity.request_bytes_max as usize + MESSAGE_OVERHEAD_BYTES;
        let response = convert::watch_response(identity, response);
        if !may_split || !is_oversize(&response, message_bytes_max) {
            return Poll::Ready(Some(Ok(response)));
        }
        let mut chunks = Fragments { response, sent: 0, bytes_max: message_bytes_max };
        let chunk = chunks.next().expect("an oversize response has events");
        self.fragments = Some(chunks);
        Poll::Ready(Some(Ok(chunk)))
    }
}

/// The status of a stream whose request side is broken. If the client has cancelled the call, it is `etcdserver: watch
/// canceled`.
fn request_error(status: Status) -> Status {
    match status.code() {
        Code::Cancelled => refusal(Refusal::WatchCanceled),
        _ => with_grpc_go_text(status),
    }
}

fn is_oversize(response: &pb::WatchResponse, bytes_max: usize) -> bool {
    use prost::Message;
    response.events.len() >= 2 && response.encoded_len() >= bytes_max
}

/// Splits a response into fragments of less than `bytes_max` bytes. A single event is never split.
/// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/watch.go (sendFragments).
struct Fragments {
    response: pb::WatchResponse,
    /// Number of events in earlier fragments.
    sent: usize,
    bytes_max: usize,
}

impl Iterator for Fragments {
    type Item = pb::WatchResponse;

    fn next(&mut self) -> Option<pb::WatchResponse> {
        let all = self.response.events.len();
        if self.sent == all {
            return None;
        }
        let mut chunk = pb::WatchResponse {
            events: wire::Events::default(),
            fragment: true,
            cancel_reason: self.response.cancel_reason.clone(),
            ..self.response
        };
        let mut bytes = chunk.len_without_events();
        let mut end = self.sent;
        for event in &self.response.events[self.sent..] {
            bytes += wire::event_len(event);
            if end > self.sent && bytes >= self.bytes_max {
                break;
            }
            end += 1;
        }
        chunk.events = self.response.events.slice(self.sent..end);
        chunk.fragment = end < all;
        self.sent = end;
        Some(chunk)
    }
}

#[cfg(test)]
mod tests;
