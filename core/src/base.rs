//! Ids, counters and small types that all modules use.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Nanoseconds of a monotonic clock since the process started.
/// Never compared between members, never written to disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// The instant `ns` nanoseconds later; saturates, so that "never" is `Instant(u64::MAX)`.
    pub fn plus_ns(self, ns: u64) -> Instant {
        Instant(self.0.saturating_add(ns))
    }

    /// Nanoseconds from `earlier` to this instant; 0 if `earlier` is later.
    pub fn since_ns(self, earlier: Instant) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl fmt::LowerHex for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::LowerHex::fmt(&self.0, f)
            }
        }
    };
}

id!(
    /// Id of a member, as etcd derives it; 0 is "none".
    MemberId(u64)
);
id!(
    /// Id of a cluster, as etcd derives it.
    ClusterId(u64)
);
id!(
    /// A term of Raft.
    Term(u64)
);
id!(
    /// Index of an entry in the Raft log, from 1.
    LogIndex(u64)
);
id!(
    /// Sequence number of a log frame on this member's disk, from 1; 0 is "before the first frame".
    /// It is not an offset in bytes, so that it depends neither on padding nor on segment headers. It rises over all
    /// runs of a member; the numbers of a torn tail are issued again.
    Lsn(u64)
);
id!(
    /// Main revision of the store; an empty store is at 1.
    ///
    /// The core stores and passes revisions in this type. They are `i64`, as in etcd's API, only in what it shares with
    /// programs: requests, responses, notes, commands, messages, records, the journal, and the public signatures that
    /// programs already use, including those in hidden modules. Code that only passes a revision between those leaves
    /// it an `i64`; other code converts it where it reads or fills one of them. The conversion checks nothing, since
    /// requests give a meaning to 0 and to negative numbers.
    Revision(i64)
);
id!(
    /// Id of a lease; 0 is "no lease", negative ones are legal.
    LeaseId(i64)
);
id!(
    /// Id of a watcher on its stream, from 0; -1 where there is none.
    WatchId(i64)
);
id!(
    /// Id of a client's watch stream, chosen by the program around the core. Not reused until the process restarts.
    StreamId(u64)
);
id!(
    /// Id of a caller that waits for one `Effect::Reply`, chosen by the program around the core. Not reused until the
    /// process restarts.
    WaiterId(u64)
);

impl Revision {
    pub(crate) const MAX: Revision = Revision(i64::MAX);

    pub(crate) fn next(self) -> Revision {
        Revision(self.0 + 1)
    }

    pub(crate) fn previous(self) -> Revision {
        Revision(self.0 - 1)
    }

    /// The number of revisions from `earlier` to this one; negative if `earlier` is later.
    pub(crate) fn since(self, earlier: Revision) -> i64 {
        self.0 - earlier.0
    }
}

impl WaiterId {
    /// The low bits of an id, which distinguish the waiters of one client. The others identify the client.
    const NUMBER_BITS: u32 = 52;

    /// The id of a waiter of this client. All clients get equal shares of the work for reads. Only the low 12 bits of
    /// `client` count, so it may be a hash. `number`: unique in the process, and less than 2^52.
    pub fn of_client(client: u16, number: u64) -> WaiterId {
        assert!(number >> WaiterId::NUMBER_BITS == 0, "the number leaves room for the client");
        WaiterId(u64::from(client) << WaiterId::NUMBER_BITS | number)
    }

    /// The client that `of_client` was given.
    pub fn client(self) -> u16 {
        (self.0 >> WaiterId::NUMBER_BITS) as u16
    }
}

/// The kind of an alarm. In a query, `None` means all kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Alarm {
    /// No alarm.
    #[default]
    None = 0,
    /// A member has reached its quota, so the cluster refuses requests that need space.
    NoSpace = 1,
    /// The data of a member differs, so the cluster refuses requests for keys and leases.
    Corrupt = 2,
}

impl Alarm {
    const ALL: [Alarm; 3] = [Alarm::None, Alarm::NoSpace, Alarm::Corrupt];

    /// The number on disk, and in etcd's protocol.
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// `None`: there is no alarm with this number.
    pub fn from_number(number: i32) -> Option<Alarm> {
        Alarm::ALL.into_iter().find(|alarm| i32::from(alarm.number()) == number)
    }

    /// The name in protobuf text and in etcd's tools.
    pub fn name(self) -> &'static str {
        match self {
            Alarm::None => "NONE",
            Alarm::NoSpace => "NOSPACE",
            Alarm::Corrupt => "CORRUPT",
        }
    }
}

/// etcd's ResponseHeader without the ids of cluster and member, which the crate `net` adds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The revision of the store when the request was executed.
    pub revision: i64,
    /// Term of the last applied entry. As in etcd, Raft may already be in a later term.
    pub raft_term: u64,
}

/// A key. The index, the history and responses share its allocation.
pub type Key = Arc<[u8]>;

/// A value. It has its own allocation: as a slice, it would keep a network buffer or a log entry in memory.
pub type Value = Bytes;

/// A key with its value and revisions, as clients see it. The event of a deletion has only `key` and `mod_revision`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key, which is never empty.
    pub key: Key,
    /// The value at `mod_revision`.
    pub value: Value,
    /// The revision at which the key was last created.
    pub create_revision: i64,
    /// The revision of its last change.
    pub mod_revision: i64,
    /// The number of puts since it was created.
    pub version: i64,
    /// The lease that deletes the key when it ends; 0 if there is none.
    pub lease: LeaseId,
}

/// A set of keys: one key, a half-open interval, or all keys from one on.
/// Source: `key` and `range_end` in etcd's API.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyRange {
    /// The first key of the range.
    pub start: Bytes,
    /// Where the range ends.
    pub end: RangeEnd,
}

/// The end of a `KeyRange`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RangeEnd {
    /// Only the key `start`.
    Single,
    /// Keys before this one. The range is empty if this is not after `start`.
    Before(Bytes),
    /// All keys from `start` on.
    Unbounded,
}

impl KeyRange {
    /// Reads `key` and `range_end` as etcd does: an empty `range_end` means one key, a single zero byte all keys from
    /// `key` on.
    pub fn new(key: Bytes, range_end: Bytes) -> KeyRange {
        let end = match &range_end[..] {
            [] => RangeEnd::Single,
            [0] => RangeEnd::Unbounded,
            _ => RangeEnd::Before(range_end),
        };
        KeyRange { start: key, end }
    }

    /// The range of one key.
    pub fn single(key: Bytes) -> KeyRange {
        KeyRange { start: key, end: RangeEnd::Single }
    }

    /// All keys. (No key is empty.)
    pub fn all() -> KeyRange {
        KeyRange { start: Bytes::new(), end: RangeEnd::Unbounded }
    }

    /// Whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && self.is_before_end(key)
    }

    /// Whether `key`, known to be at or after `start`, is before the end.
    pub fn is_before_end(&self, key: &[u8]) -> bool {
        match &self.end {
            RangeEnd::Single => key == &self.start[..],
            RangeEnd::Before(end) => key < &end[..],
            RangeEnd::Unbounded => true,
        }
    }

    /// Whether no key can be in the range, because `range_end` is not after `key`.
    pub fn is_empty(&self) -> bool {
        matches!(&self.end, RangeEnd::Before(end) if end <= &self.start)
    }

    /// The parts of this range before and after `gap`, which has to be wider than a single key.
    pub(crate) fn without(&self, gap: &KeyRange) -> [Option<KeyRange>; 2] {
        if self.is_single() {
            return [(!gap.contains(&self.start)).then(|| self.clone()), None];
        }
        let end = if self.is_before_end(&gap.start) {
            RangeEnd::Before(gap.start.clone())
        } else {
            self.end.clone()
        };
        let before = KeyRange { start: self.start.clone(), end };
        let after =
            gap.end_key().map(|key| KeyRange { start: key.max(&self.start).clone(), end: self.end.clone() });
        [Some(before), after].map(|part| part.filter(|part| !part.is_empty()))
    }

    /// The first key after a range that is wider than a single key; `None` if the range has no end.
    pub(crate) fn end_key(&self) -> Option<&Bytes> {
        match &self.end {
            RangeEnd::Single => unreachable!("the range is wider than a single key"),
            RangeEnd::Before(end) => Some(end),
            RangeEnd::Unbounded => None,
        }
    }

    /// Whether the range is one key.
    pub fn is_single(&self) -> bool {
        self.end == RangeEnd::Single
    }
}

/// The finalizer of splitmix64: mixes the bits of `x`.
pub(crate) fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_end_of_one_zero_byte_is_unbounded() {
        let range = KeyRange::new(Bytes::from_static(b"b"), Bytes::from_static(b"\0"));
        assert!(range.contains(b"b"));
        assert!(range.contains(b"zz"));
        assert!(!range.contains(b"a"));
    }

    #[test]
    fn range_is_empty_if_its_end_is_not_after_its_key() {
        let range = KeyRange::new(Bytes::from_static(b"b"), Bytes::from_static(b"a"));
        assert!(range.is_empty());
        assert!(!range.contains(b"b"));
    }

    #[test]
    fn single_key_range_contains_only_that_key() {
        let range = KeyRange::single(Bytes::from_static(b"k"));
        assert!(range.contains(b"k"));
        assert!(!range.contains(b"k\0"));
    }
}
