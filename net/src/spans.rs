//! Distributed tracing: the spans of calls, for an OpenTelemetry collector.
//!
//! While a sampled call is polled, its span is the *current parent* of the thread. So each request that the call sends
//! to the node gets a span, and no service has to pass one on.
//!
//! OpenTelemetry's SDK is not used. A member needs only one message of its protocol and one header, and must bound the
//! memory of spans, which any client can ask for.
//!
//! Cost of a call that is not traced: one read of a thread-local variable for each request.

#[cfg(not(madsim))]
mod calls;
#[cfg(not(madsim))]
mod collector;
#[cfg(not(madsim))]
mod export;
#[cfg(not(madsim))]
mod export_log;
mod otlp;
mod queue;
pub(crate) mod requests;
#[cfg(not(madsim))]
mod retries;

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
#[cfg(not(madsim))]
pub use calls::Tracer;
#[cfg(not(madsim))]
pub use export::{Exporter, is_address};
use prost::Message as _;

use self::otlp::{Attribute, Event, Value};
use self::queue::Queue;

/// Keys and other texts of clients are cut after this length.
const TEXT_BYTES_MAX: usize = 256;

thread_local! {
    static CURRENT_PARENT: RefCell<Option<Parent>> = const { RefCell::new(None) };
}

/// A span, which is exported when it is dropped.
#[derive(Debug)]
pub struct Span {
    message: otlp::Span,
    began_at: Instant,
    /// What the children of this span need.
    as_parent: Parent,
}

/// The place of new spans in their trace.
#[derive(Clone, Debug)]
struct Parent {
    trace_id: u128,
    /// `None`: the next span is the root.
    span_id: Option<u64>,
    /// The header `tracestate`.
    trace_state: Bytes,
    is_range_stream: bool,
    queue: Arc<Queue>,
}

impl Span {
    fn begin(parent: &Parent, name: &str) -> Span {
        let span_id = rand::random_range(1..=u64::MAX);
        let message = otlp::Span {
            trace_id: parent.trace_id.to_be_bytes().into(),
            span_id: span_id.to_be_bytes().into(),
            trace_state: parent.trace_state.clone(),
            parent_span_id: parent.span_id.map_or(Vec::new(), |id| id.to_be_bytes().into()),
            name: short_text(name.as_bytes()),
            kind: otlp::INTERNAL,
            start_unix_ns: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64,
            ..otlp::Span::default()
        };
        Span {
            message,
            began_at: Instant::now(),
            as_parent: Parent { span_id: Some(span_id), ..parent.clone() },
        }
    }

    pub fn began_at(&self) -> Instant {
        self.began_at
    }

    /// Exports a child that has already ended.
    pub fn add_child(&self, name: &str, began_at: Instant, ended_at: Instant) {
        let mut child = Span::begin(&self.as_parent, name);
        child.message.start_unix_ns = self.unix_ns(began_at);
        child.message.end_unix_ns = Some(self.unix_ns(ended_at.max(began_at)));
    }

    pub fn add_event(&mut self, name: &str, at: Instant) {
        self.message.events.push(Event {
            unix_ns: self.unix_ns(at),
            name: name.to_owned(),
            attributes: Vec::new(),
        });
    }

    pub fn add_error(&mut self, text: &str) {
        let attributes = vec![Attribute::new("exception.message", text)];
        let unix_ns = self.unix_ns(Instant::now());
        self.message.events.push(Event { unix_ns, name: "exception".to_owned(), attributes });
    }

    fn with(mut self, key: &str, value: impl Into<Value>) -> Span {
        self.message.attributes.push(Attribute::new(key, value));
        self
    }

    /// A step of the wall clock does not change the length of a span.
    fn unix_ns(&self, at: Instant) -> u64 {
        self.message.start_unix_ns + at.saturating_duration_since(self.began_at).as_nanos() as u64
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        self.message.end_unix_ns = self.message.end_unix_ns.or_else(|| Some(self.unix_ns(Instant::now())));
        self.as_parent.queue.push(self.message.encode_to_vec().into());
    }
}

/// A collector refuses a whole batch for one text that is not UTF-8.
fn short_text(bytes: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).into_owned();
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}
