//! Logs a line `request stats` for each unary call that takes longer than `--warning-unary-request-duration`.
//!
//! Cost for all other calls: one allocation, and the first frame of a request is kept until its call has ended.
//! Source: etcd 3.7.4 server/etcdserver/api/v3rpc/interceptor.go (logUnaryRequestStats).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::go::duration::GoDuration;
use holdfast_api::tls::Remote;
use tracing::warn;

use crate::logs::short;

/// Limit for the bytes of a length in protobuf, which have seven bits each. It is sufficient for any message that a
/// server accepts.
const LENGTH_DIGITS_MAX: usize = 5;

/// Data of a call in progress for its log line.
#[derive(Debug)]
pub struct SlowCallLog {
    remote: Option<Remote>,
    first_frame: Arc<OnceLock<Bytes>>,
    slow_after: Duration,
}

impl SlowCallLog {
    pub fn new(remote: Option<Remote>, slow_after: Duration) -> SlowCallLog {
        SlowCallLog { remote, first_frame: Arc::default(), slow_after }
    }

    /// Returns the cell for the first frame of the request body, with gRPC's header.
    pub fn first_frame(&self) -> Arc<OnceLock<Bytes>> {
        Arc::clone(&self.first_frame)
    }

    /// Must be called when the call has ended. Fast calls are not logged.
    pub fn log_if_slow(&self, path: &str, code: &str, took: Duration, response_bytes: usize) {
        if took <= self.slow_after {
            return;
        }
        let remote = self.remote.map_or("No remote client info.".to_owned(), |remote| remote.to_string());
        let frame = self.first_frame.get().map_or(&[][..], |frame| &frame[..]);
        let (request_bytes, content) = match frame.split_first_chunk::<5>() {
            Some(([0, length @ ..], message)) => (u32::from_be_bytes(*length), content(path, message)),
            // The message is compressed.
            Some(([_, length @ ..], _)) => (u32::from_be_bytes(*length), String::new()),
            None => (0, String::new()),
        };
        warn!(
            "time spent" = %GoDuration::from(took),
            remote,
            "response type" = path,
            "response code" = code,
            "request size" = request_bytes,
            "response size" = response_bytes,
            "request content" = content,
            "request stats"
        );
    }
}

/// Formats the keys in a request. Of a value, only the size is logged, because readers of the log may not be allowed to
/// read it.
fn content(path: &str, message: &[u8]) -> String {
    let is_put = path == "/etcdserverpb.KV/Put";
    if !is_put && !matches!(path, "/etcdserverpb.KV/Range" | "/etcdserverpb.KV/DeleteRange") {
        return String::new();
    }
    let quoted = |bytes: &[u8]| format!("{:?}", short(bytes));
    let Some((_, key, rest)) = take_field(1, message) else { return String::new() };
    let key = quoted(key);
    match take_field(2, rest) {
        Some((length, ..)) if is_put => format!("key:{key} value_size:{length}"),
        Some((_, range_end, _)) => format!("key:{key} range_end:{}", quoted(range_end)),
        None => format!("key:{key}"),
    }
}

/// Parses a bytes field at the start of a message. Clients write fields in ascending order. Returns its length, the
/// part of it that is available, and the rest of the message.
fn take_field(number: u8, message: &[u8]) -> Option<(usize, &[u8], &[u8])> {
    let rest = message.strip_prefix(&[number << 3 | 2])?;
    let digits = rest.iter().take(LENGTH_DIGITS_MAX).position(|digit| *digit < 0x80)? + 1;
    let (length, rest) = rest.split_at(digits);
    let length = length.iter().rev().fold(0, |length, digit| length << 7 | usize::from(digit & 0x7f));
    let (bytes, rest) = rest.split_at(length.min(rest.len()));
    Some((length, bytes, rest))
}

#[cfg(test)]
mod tests {
    use super::content;

    #[test]
    fn slow_request_is_logged_with_its_keys_but_not_its_value() {
        let range = content("/etcdserverpb.KV/Range", b"\x0a\x02a\n\x12\x01b\x18\x03");
        assert_eq!(range, r#"key:"a\n" range_end:"b""#);
        // The value has 300 bytes, of which only the first are available.
        let put = content("/etcdserverpb.KV/Put", b"\x0a\x01k\x12\xac\x02secret");
        assert_eq!(put, r#"key:"k" value_size:300"#);
        assert_eq!(content("/etcdserverpb.Auth/Authenticate", b"\x0a\x04root\x12\x06secret"), "");
        for broken in [&b""[..], b"\x0a", b"\x0a\xff\xff\xff\xff\xff\xff", b"\x12\x01k"] {
            assert_eq!(content("/etcdserverpb.KV/Range", broken), "");
        }
    }
}
