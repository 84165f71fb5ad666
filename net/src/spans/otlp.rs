//! The messages of OTLP, with the fields that a member uses.
//!
//! Source: opentelemetry-proto 1.11 `trace/v1/trace.proto`, `common/v1/common.proto`,
//! `collector/trace/v1/trace_service.proto`.

use bytes::Bytes;
use prost::{Message, Oneof};

use super::short_text;

/// The kinds of spans.
pub const INTERNAL: i32 = 1;
pub const SERVER: i32 = 2;

/// The code of a status.
pub const ERROR: i32 = 2;

#[derive(Message)]
pub struct ExportRequest {
    #[prost(message, required, tag = 1)]
    pub resource_spans: ResourceSpans,
}

#[derive(Message)]
pub struct ExportResponse {
    #[prost(message, required, tag = 1)]
    pub partial_success: PartialSuccess,
}

/// Empty if the collector has accepted all spans and has no warning.
#[derive(Message)]
pub struct PartialSuccess {
    #[prost(int64, tag = 1)]
    pub rejected_spans: i64,
    /// It is read as bytes, so that a text which is not UTF-8 does not hide the count.
    #[prost(bytes, tag = 2)]
    pub error_message: Vec<u8>,
}

#[derive(Message)]
pub struct ResourceSpans {
    #[prost(message, required, tag = 1)]
    pub resource: Resource,
    #[prost(message, required, tag = 2)]
    pub scope_spans: ScopeSpans,
}

#[derive(Clone, Message)]
pub struct Resource {
    #[prost(message, repeated, tag = 1)]
    pub attributes: Vec<Attribute>,
}

#[derive(Message)]
pub struct ScopeSpans {
    #[prost(message, required, tag = 1)]
    pub scope: Scope,
    /// Each is an encoded `Span`.
    #[prost(bytes = "bytes", repeated, tag = 2)]
    pub spans: Vec<Bytes>,
}

#[derive(Message)]
pub struct Scope {
    #[prost(string, tag = 1)]
    pub name: String,
}

#[derive(Message)]
pub struct Span {
    #[prost(bytes = "vec", tag = 1)]
    pub trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = 2)]
    pub span_id: Vec<u8>,
    #[prost(bytes = "bytes", tag = 3)]
    pub trace_state: Bytes,
    #[prost(bytes = "vec", tag = 4)]
    pub parent_span_id: Vec<u8>,
    #[prost(string, tag = 5)]
    pub name: String,
    #[prost(int32, tag = 6)]
    pub kind: i32,
    #[prost(fixed64, tag = 7)]
    pub start_unix_ns: u64,
    #[prost(fixed64, optional, tag = 8)]
    pub end_unix_ns: Option<u64>,
    #[prost(message, repeated, tag = 9)]
    pub attributes: Vec<Attribute>,
    #[prost(message, repeated, tag = 11)]
    pub events: Vec<Event>,
    #[prost(message, required, tag = 15)]
    pub status: Status,
}

#[derive(Message)]
pub struct Event {
    #[prost(fixed64, tag = 1)]
    pub unix_ns: u64,
    #[prost(string, tag = 2)]
    pub name: String,
    #[prost(message, repeated, tag = 3)]
    pub attributes: Vec<Attribute>,
}

#[derive(Message)]
pub struct Status {
    #[prost(string, tag = 2)]
    pub message: String,
    #[prost(int32, tag = 3)]
    pub code: i32,
}

#[derive(Clone, Message)]
pub struct Attribute {
    #[prost(string, tag = 1)]
    key: String,
    #[prost(message, required, tag = 2)]
    value: AnyValue,
}

#[derive(Clone, Message)]
struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 2, 3")]
    value: Option<Value>,
}

#[derive(Clone, Oneof)]
pub enum Value {
    #[prost(string, tag = 1)]
    Text(String),
    #[prost(bool, tag = 2)]
    Bool(bool),
    #[prost(int64, tag = 3)]
    Int(i64),
}

impl Attribute {
    pub fn new(key: &str, value: impl Into<Value>) -> Attribute {
        Attribute { key: key.to_owned(), value: AnyValue { value: Some(value.into()) } }
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for Value {
    fn from(text: &T) -> Value {
        Value::Text(short_text(text.as_ref()))
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Value {
        Value::Bool(value)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Value {
        Value::Int(value)
    }
}
