//! Decides which gRPC calls are traced, and keeps the span of each until its response has ended.
//!
//! Source: etcd 3.7.4 server/embed/config_tracing.go; otelgrpc 0.68 `stats_handler.go`; W3C Trace Context.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame};
use tonic::body::Body;
use tonic::{Code, Status};

use super::otlp::{self, Attribute};
use super::queue::Queue;
use super::{CURRENT_PARENT, Parent, Span, short_text};
use crate::headers;
use crate::listen::Call;

const MILLION: u32 = 1_000_000;

/// The bit in the flags of `traceparent`.
const SAMPLED: u128 = 1;

/// A longer `tracestate` is dropped, as the standard allows.
const TRACE_STATE_BYTES_MAX: usize = 512;

/// The codes that mean a failure of the server, and not a mistake of the client.
const SERVER_ERRORS: [Code; 6] = [
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

/// Begins the spans of calls. Clones share one exporter.
#[derive(Clone, Debug)]
pub struct Tracer {
    pub(super) samples_per_million: u32,
    pub(super) queue: Arc<Queue>,
}

/// The header `traceparent`.
#[derive(Debug, PartialEq, Eq)]
struct Caller {
    trace_id: u128,
    span_id: u64,
    is_sampled: bool,
}

/// The span of a call.
pub(crate) struct CallSpan {
    span: Span,
    /// `None`: the call has not ended, or its client has canceled it.
    status: Option<Status>,
}

impl Tracer {
    /// A caller that has a trace decides whether its call is sampled. The rate applies to the others.
    pub(crate) fn sample(&self, request: &http::Request<Body>) -> Option<CallSpan> {
        let header = |name| headers::find(request.headers(), name)?.to_str().ok();
        let (trace_id, span_id) = match header("traceparent").and_then(Caller::parse) {
            Some(Caller { trace_id, span_id, is_sampled: true }) => (trace_id, Some(span_id)),
            None if rand::random_range(0..MILLION) < self.samples_per_million => (rand::random(), None),
            _ => return None,
        };

        let method = request.uri().path().trim_start_matches('/');
        let trace_state =
            header("tracestate").filter(|text| span_id.is_some() && text.len() <= TRACE_STATE_BYTES_MAX);
        let parent = Parent {
            trace_id,
            span_id,
            trace_state: trace_state.unwrap_or_default().to_owned().into(),
            is_range_stream: method == "etcdserverpb.KV/RangeStream",
            queue: Arc::clone(&self.queue),
        };

        let mut span =
            Span::begin(&parent, method).with("rpc.method", method).with("rpc.system.name", "grpc");
        span.message.kind = otlp::SERVER;
        Some(CallSpan { span, status: None })
    }
}

impl Caller {
    fn parse(text: &str) -> Option<Caller> {
        const INVALID_VERSION: u128 = 0xff;
        let mut fields = text.split('-');
        let mut number = |digit_count: usize| {
            let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let field =
                fields.next().filter(|field| field.len() == digit_count && field.bytes().all(is_digit))?;
            u128::from_str_radix(field, 16).ok()
        };

        let version = number(2).filter(|version| *version != INVALID_VERSION)?;
        let trace_id = number(32).filter(|id| *id != 0)?;
        let span_id = number(16).filter(|id| *id != 0)? as u64;
        let is_sampled = number(2)? & SAMPLED != 0;

        // Later versions may have more fields.
        (version > 0 || fields.next().is_none()).then_some(Caller { trace_id, span_id, is_sampled })
    }
}

impl CallSpan {
    /// Runs a call and its stream of responses inside this span.
    pub fn around(mut self, mut call: Call) -> Call {
        Box::pin(async move {
            let response = poll_fn(|cx| self.as_current(|| call.as_mut().poll(cx))).await?;
            self.read_status(response.headers());
            Ok(response.map(|body| Body::new(TracedBody { body, call: self })))
        })
    }

    fn as_current<T>(&self, poll: impl FnOnce() -> T) -> T {
        CURRENT_PARENT.set(Some(self.span.as_parent.clone()));
        let polled = poll();
        CURRENT_PARENT.set(None);
        polled
    }

    fn read_status(&mut self, headers: &HeaderMap) {
        self.status = Status::from_header_map(headers);
    }
}

impl Drop for CallSpan {
    fn drop(&mut self) {
        let status = self.status.take().unwrap_or_else(|| Status::cancelled(""));
        let message = &mut self.span.message;
        message.attributes.push(Attribute::new("rpc.response.status_code", &code_name(status.code())));

        if SERVER_ERRORS.contains(&status.code()) {
            message.status =
                otlp::Status { code: otlp::ERROR, message: short_text(status.message().as_bytes()) };
        }
    }
}

/// A name such as `NOT_FOUND`.
fn code_name(code: Code) -> String {
    let mut name = String::new();
    for letter in format!("{code:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

struct TracedBody {
    body: Body,
    call: CallSpan,
}

impl HttpBody for TracedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let TracedBody { body, call } = self.get_mut();
        let frame = ready!(call.as_current(|| Pin::new(body).poll_frame(cx)));

        if let Some(Ok(frame)) = &frame
            && let Some(trailers) = frame.trailers_ref()
        {
            call.read_status(trailers);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_header_names_no_caller() {
        let valid = format!("00-{:032x}-{:016x}-01", 0xa, 0xb);
        assert_eq!(Caller::parse(&valid), Some(Caller { trace_id: 0xa, span_id: 0xb, is_sampled: true }));
        assert!(Caller::parse(&(valid.replacen("00", "01", 1) + "-more")).is_some());

        for (from, to) in
            [("00", "ff"), ("a", "0"), ("b", "0"), ("a", "A"), ("a", "aa"), ("-01", "-01-x"), ("-01", "")]
        {
            assert_eq!(Caller::parse(&valid.replacen(from, to, 1)), None, "{from} as {to}");
        }
    }
}
