//! Caches the responses to serializable ranges for one second.
//!
//! A serializable range may return old data, so that any number of clients with the same request cost the cluster one
//! range per second. A client that writes through this proxy reads its own writes: a write removes the keys that it
//! touches from the cache, and older responses are not added any more. Writes through other members or proxies become
//! visible after a second (in etcd, only when the key is written through the same proxy).
//! Source: etcd 3.7.4 server/proxy/grpcproxy/cache/store.go.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use holdfast_api::proto::etcdserverpb as pb;
use prost::Message as _;

use super::caller::CallerMetadata;

const TTL: Duration = Duration::from_secs(1);
const ENTRIES_MAX: usize = 2048;
const BYTES_MAX: usize = 64 << 20;

/// The key of an entry. It includes the caller, because permissions differ between callers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CacheKey {
    pub caller: CallerMetadata,
    pub request: pb::RangeRequest,
}

#[derive(Debug)]
struct Entry {
    response: pb::RangeResponse,
    until: Instant,
}

#[derive(Debug, Default)]
/// Responses to ranges, by request and caller.
pub struct Cache {
    entries: HashMap<CacheKey, Entry>,
    bytes: usize,
    /// Highest revision of a write through this proxy.
    last_write_revision: i64,
}

impl Cache {
    pub fn get(&self, key: &CacheKey, now: Instant) -> Option<&pb::RangeResponse> {
        self.entries.get(key).filter(|entry| entry.until > now).map(|entry| &entry.response)
    }

    /// Adds a response, unless it is older than the last write through this proxy.
    pub fn add(&mut self, key: CacheKey, response: pb::RangeResponse, now: Instant) {
        let revision = response.header.map_or(0, |header| header.revision);
        let bytes = response.encoded_len();
        if revision < self.last_write_revision || bytes > BYTES_MAX {
            return;
        }
        // All entries were read within about a second, so that it costs little to clear the cache.
        if self.entries.len() >= ENTRIES_MAX || self.bytes + bytes > BYTES_MAX {
            self.clear();
        }
        self.bytes += bytes;
        if let Some(old) = self.entries.insert(key, Entry { response, until: now + TTL }) {
            self.bytes -= old.response.encoded_len();
        }
    }

    /// Removes the entries that a write may have changed. `revision`: 0 if it is not known whether the write succeeded.
    pub fn invalidate(&mut self, key: &[u8], range_end: &[u8], revision: i64) {
        self.last_write_revision = self.last_write_revision.max(revision);
        let bytes = &mut self.bytes;
        self.entries.retain(|CacheKey { request, .. }, entry| {
            let may_have_changed = overlap((&request.key, &request.range_end), (key, range_end));
            *bytes -= if may_have_changed { entry.response.encoded_len() } else { 0 };
            !may_have_changed
        });
    }

    /// Removes everything. Needed after a compaction, because cached revisions may have been compacted.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }
}

/// Whether two ranges have a key in common. The ends are those of requests: empty means a single key, `\0` means no
/// end.
fn overlap(first: (&[u8], &[u8]), second: (&[u8], &[u8])) -> bool {
    let is_before_end = |key: &[u8], (start, end): (&[u8], &[u8])| match end {
        [] => key <= start,
        [0] => true,
        end => key < end,
    };
    is_before_end(first.0, second) && is_before_end(second.0, first)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache_key(key: &'static str, range_end: &'static str) -> CacheKey {
        let request = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
        CacheKey { caller: CallerMetadata::default(), request }
    }

    fn respond(revision: i64) -> pb::RangeResponse {
        let header = Some(pb::ResponseHeader { revision, ..Default::default() });
        pb::RangeResponse { header, ..Default::default() }
    }

    #[test]
    fn cached_response_is_used_until_it_expires_or_a_key_is_written() {
        let mut cache = Cache::default();
        let now = Instant::now();
        cache.add(cache_key("a", "c"), respond(5), now);
        assert_eq!(cache.get(&cache_key("a", "c"), now), Some(&respond(5)));
        assert_eq!(cache.get(&cache_key("a", "b"), now), None);
        assert_eq!(cache.get(&cache_key("a", "c"), now + TTL), None);
        cache.invalidate(b"c", b"", 6);
        assert_eq!(cache.get(&cache_key("a", "c"), now), Some(&respond(5)));
        cache.invalidate(b"b", b"", 7);
        assert_eq!(cache.get(&cache_key("a", "c"), now), None);
        // The response was in flight when the write was acknowledged.
        cache.add(cache_key("a", "c"), respond(6), now);
        assert_eq!((cache.count(), cache.bytes), (0, 0));
        let with_token = CacheKey {
            caller: CallerMetadata { token: Some("t".into()), ..CallerMetadata::default() },
            ..cache_key("a", "")
        };
        cache.add(cache_key("a", ""), respond(7), now);
        assert_eq!(cache.get(&with_token, now), None, "callers with different tokens share no responses");
    }

    #[test]
    fn ranges_overlap_if_they_have_a_key_in_common() {
        for (first, second, expected) in [
            ((&b"a"[..], &b""[..]), (&b"a"[..], &b""[..]), true),
            ((b"a", b""), (b"b", b""), false),
            ((b"a", b"b"), (b"b", b""), false),
            ((b"a", b"c"), (b"b", b"d"), true),
            ((b"b", b"\0"), (b"z", b""), true),
            ((b"b", b"\0"), (b"a", b""), false),
            ((b"\0", b"\0"), (b"a", b"b"), true),
        ] {
            assert_eq!(overlap(first, second), expected, "{first:?} {second:?}");
            assert_eq!(overlap(second, first), expected, "{second:?} {first:?}");
        }
    }
}
