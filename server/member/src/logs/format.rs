//! Formats an event as one line.

use std::fmt;

use chrono::{DateTime, FixedOffset, Local};
use serde_json::{Number, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::FATAL;
use super::limit::RateLimit;
use crate::config::LogFormat;

/// Marks the debug text of a `List` as JSON. It is a control character, with which other fields do not begin.
const JSON_MARK: char = '\u{1e}';

/// Limit for the text of a field, which may come from a client. Only a fatal error is written in full.
const FIELD_BYTES_MAX: usize = 2048;

/// A list of texts as the value of a field: `"listen-client-urls" = ?List(&urls)` is written as a JSON array, as in
/// etcd.
pub struct List<'a, T>(pub &'a [T]);

impl<T: fmt::Display> fmt::Debug for List<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items: Vec<Value> = self.0.iter().map(|item| Value::String(item.to_string())).collect();
        write!(f, "{JSON_MARK}{}", Value::Array(items))
    }
}

/// Formats lines as etcd does.
pub struct EtcdFormat {
    format: LogFormat,
    limit: RateLimit,
    /// Returns the local time. Tests replace it.
    now: fn() -> DateTime<FixedOffset>,
}

impl EtcdFormat {
    pub fn new(format: LogFormat, limit: RateLimit) -> EtcdFormat {
        EtcdFormat { format, limit, now: || Local::now().fixed_offset() }
    }

    #[cfg(test)]
    pub fn with_clock(format: LogFormat, now: fn() -> DateTime<FixedOffset>) -> EtcdFormat {
        EtcdFormat { format, limit: RateLimit::default(), now }
    }
}

impl<S, N> FormatEvent<S, N> for EtcdFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut line: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let metadata = event.metadata();
        let mut fields = Fields::default();
        event.record(&mut fields);
        if metadata.target() != FATAL {
            fields.shorten();
            let first = fields.named.first().and_then(|(_, value)| value.as_str());
            if !self.limit.admits(metadata, &fields.message, first) {
                return Ok(());
            }
        }
        let time = time_text((self.now)());
        let level = level_name(metadata);
        let caller = caller_text(metadata);
        match self.format {
            LogFormat::Json => {
                write!(line, "{{\"level\":\"{level}\",\"ts\":\"{time}\"")?;
                if let Some(caller) = caller {
                    write!(line, ",\"caller\":{}", Value::String(caller))?;
                }
                write!(line, ",\"msg\":{}", Value::String(fields.message))?;
                for (name, value) in &fields.named {
                    write!(line, ",{}:{value}", Value::String((*name).to_owned()))?;
                }
                writeln!(line, "}}")
            }
            LogFormat::Console => {
                write!(line, "{time}\t{level}")?;
                if let Some(caller) = caller {
                    write!(line, "\t{caller}")?;
                }
                write!(line, "\t{}", fields.message)?;
                for (index, (name, value)) in fields.named.iter().enumerate() {
                    let before = if index == 0 { "\t{" } else { ", " };
                    write!(line, "{before}{}: {value}", Value::String((*name).to_owned()))?;
                }
                writeln!(line, "{}", if fields.named.is_empty() { "" } else { "}" })
            }
        }
    }
}

/// The first `bytes_max` bytes of a text, with a mark if there are more.
pub fn shortened(text: &[u8], bytes_max: usize) -> String {
    let (kept, rest) = text.split_at(text.len().min(bytes_max));
    String::from_utf8_lossy(kept).into_owned() + if rest.is_empty() { "" } else { "..." }
}

/// Formats a time as `2026-07-23T10:00:00.123456Z`. Outside UTC, the offset replaces the `Z`, as in `+0200`.
fn time_text(time: DateTime<FixedOffset>) -> String {
    let zone = if time.offset().local_minus_utc() == 0 { "Z" } else { "%z" };
    time.format(&format!("%Y-%m-%dT%H:%M:%S%.6f{zone}")).to_string()
}

fn level_name(metadata: &Metadata<'_>) -> &'static str {
    if metadata.target() == FATAL {
        return "fatal";
    }
    match *metadata.level() {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        Level::DEBUG | Level::TRACE => "debug",
    }
}

/// Formats the last folder other than `src`, the file and the line: `server/member/src/logs.rs` becomes
/// `server/logs.rs:12`.
fn caller_text(metadata: &Metadata<'_>) -> Option<String> {
    let file = metadata.file()?;
    let line = metadata.line()?;
    let mut parts = file.rsplit(['/', '\\']).filter(|part| *part != "src");
    let name = parts.next()?;
    Some(match parts.next() {
        Some(folder) => format!("{folder}/{name}:{line}"),
        None => format!("{name}:{line}"),
    })
}

/// The fields of an event in their order, with JSON values.
#[derive(Default)]
struct Fields {
    message: String,
    named: Vec<(&'static str, Value)>,
}

impl Fields {
    fn shorten(&mut self) {
        let texts = self.named.iter_mut().filter_map(|(_, value)| match value {
            Value::String(text) => Some(text),
            _ => None,
        });
        for text in texts.chain([&mut self.message]).filter(|text| text.len() > FIELD_BYTES_MAX) {
            *text = shortened(text.as_bytes(), FIELD_BYTES_MAX);
        }
    }

    fn push(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(text)) => self.message = text,
            ("message", value) => self.message = value.to_string(),
            (name, value) => self.named.push((name, value)),
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        let list = text.strip_prefix(JSON_MARK).and_then(|json| serde_json::from_str(json).ok());
        self.push(field, list.unwrap_or(Value::String(text)));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.push(field, Value::String(value.to_owned()));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.push(field, Value::String(value.to_string()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.push(field, Value::Bool(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.push(field, Value::Number(value.into()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.push(field, Value::Number(value.into()));
    }

    /// JSON has neither NaN nor infinity. They are written as texts, as in etcd.
    fn record_f64(&mut self, field: &Field, value: f64) {
        let number = Number::from_f64(value).map(Value::Number);
        self.push(field, number.unwrap_or_else(|| Value::String(value.to_string())));
    }
}
