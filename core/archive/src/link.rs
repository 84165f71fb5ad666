//! The format of links.
//!
//! Shape: `MAGIC`, the byte `FORMAT`, `LinkContents` as protobuf, and the SHA-256 of the link's name and of these
//! bytes.

use std::fmt;

use bytes::Bytes;
use chrono::{DateTime, SecondsFormat};
use holdfast_core::base::{KeyValue, LeaseId};
use holdfast_core::internal::mvcc::Record;
use prost::{Enumeration, Message};
use sha2::{Digest as _, Sha256};

use crate::cursor::Cursor;
use crate::names::{BaseName, LinkName, Name};
use crate::objects::{ObjectFault, ObjectReadError};

const MAGIC: &[u8] = b"HFASTLNK";
const FORMAT: u8 = 1;
const HASH_BYTES: usize = 32;

/// A link that was read and found intact.
#[derive(Clone, Debug)]
pub struct Link {
    pub name: LinkName,
    pub hash: Vec<u8>,
    pub contents: LinkContents,
}

/// What an uploader needs of a link to write the next one.
#[derive(Clone, Debug, Default)]
pub struct Head {
    pub name: LinkName,
    pub hash: Vec<u8>,
    pub summary: LinkSummary,
}

#[derive(Clone, PartialEq, Message)]
pub struct LinkContents {
    /// The hash of the link before this one; empty in the first.
    #[prost(bytes = "vec", tag = 1)]
    pub previous_hash: Vec<u8>,
    #[prost(message, required, tag = 2)]
    pub summary: LinkSummary,
    /// Consecutive changes. A large revision is spread over several links.
    #[prost(message, repeated, tag = 3)]
    pub changes: Vec<ArchivedChange>,
    /// Invariant: the revision of each is complete at the end of this link.
    #[prost(message, repeated, tag = 4)]
    pub samples: Vec<RevisionSample>,
    #[prost(message, optional, tag = 5)]
    pub base: Option<Base>,
}

/// The state of a generation after a link. A base has the number of the link that names it.
#[derive(Clone, PartialEq, Message)]
pub struct LinkSummary {
    #[prost(fixed64, tag = 1)]
    pub cluster_id: u64,
    #[prost(message, required, tag = 2)]
    pub cursor: Cursor,
    /// The last time whose revision is known and complete.
    #[prost(int64, tag = 3)]
    pub unix_ms: i64,
    /// The oldest base that is kept. Objects that only earlier bases need may be removed.
    #[prost(uint64, tag = 4)]
    pub first_base: u64,
    #[prost(uint64, tag = 5)]
    pub last_base: u64,
    #[prost(message, required, tag = 6)]
    pub last_file: BaseFile,
    /// When the last scheduled base began.
    #[prost(int64, tag = 7)]
    pub scheduled_unix_ms: i64,
    /// The last base that has passed its check, or 0.
    #[prost(uint64, tag = 8)]
    pub checked_base: u64,
    #[prost(int64, tag = 9)]
    pub checked_unix_ms: i64,
    /// The result of the last check. A failure ends the generation.
    #[prost(enumeration = "CheckResult", tag = 10)]
    pub verdict: i32,
    /// When the generation began.
    #[prost(int64, tag = 11)]
    pub start_unix_ms: i64,
    /// Oldest first. A step is dropped after the deltas that it concerns.
    #[prost(message, repeated, tag = 12)]
    pub clock_steps: Vec<ClockStep>,
}

/// The clock of an uploader has jumped, or differs from that of the uploader before it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClockStep {
    #[prost(int64, tag = 1)]
    pub from_ms: i64,
    #[prost(int64, tag = 2)]
    pub to_ms: i64,
    /// The first link that has recorded the step.
    #[prost(uint64, tag = 3)]
    pub link: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum CheckResult {
    Passed = 0,
    /// An object is missing, cut or altered.
    Damaged = 1,
    /// All objects are intact, but a base and its deltas do not lead to the next base.
    Mismatch = 2,
}

#[derive(Clone, PartialEq, Message)]
pub struct Base {
    /// The link that names this base. The changes up to the base's revision are complete there.
    #[prost(uint64, tag = 1)]
    pub number: u64,
    #[prost(message, required, tag = 2)]
    pub file: BaseFile,
    /// The first link that may have changes after the base. Deltas continue while a base is saved.
    #[prost(uint64, tag = 3)]
    pub first_link: u64,
    /// The hash of the link before `first_link`.
    #[prost(bytes = "vec", tag = 4)]
    pub previous_hash: Vec<u8>,
    /// The base before this one, or 0.
    #[prost(uint64, tag = 5)]
    pub previous_base: u64,
    /// The changes between this moment and the base were compacted before they could be saved.
    #[prost(message, optional, tag = 6)]
    pub gap_after: Option<ArchivedMoment>,
    /// The base was due, and was not only saved because of a gap.
    #[prost(bool, tag = 7)]
    pub is_scheduled: bool,
}

#[derive(Clone, PartialEq, Message)]
pub struct BaseFile {
    #[prost(message, required, tag = 1)]
    pub name: BaseName,
    /// The SHA-256 with which the snapshot ends.
    #[prost(bytes = "vec", tag = 2)]
    pub hash: Vec<u8>,
    #[prost(uint64, tag = 3)]
    pub bytes: u64,
    /// The first time at which the cluster was known to have reached the revision, after the download began.
    #[prost(int64, tag = 4)]
    pub unix_ms: i64,
}

/// A revision that the cluster had reached at a time of the uploader's clock.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ArchivedMoment {
    #[prost(int64, tag = 1)]
    pub unix_ms: i64,
    #[prost(int64, tag = 2)]
    pub revision: i64,
}

/// The result of a linearizable read. The times at which events arrive would be wrong after an outage.
#[derive(Clone, PartialEq, Message)]
pub struct RevisionSample {
    #[prost(message, required, tag = 1)]
    pub moment: ArchivedMoment,
    #[prost(message, optional, tag = 2)]
    pub tables: Option<TableChanges>,
}

/// What has changed in the leases, users and roles since the last sample that has read them.
#[derive(Clone, PartialEq, Message)]
pub struct TableChanges {
    /// The changes begin with empty tables. The first ones after the start of a base are complete.
    #[prost(bool, tag = 1)]
    pub is_complete: bool,
    /// The TTLs of new leases, by id.
    #[prost(btree_map = "sfixed64, int64", tag = 2)]
    pub granted: std::collections::BTreeMap<i64, i64>,
    #[prost(sfixed64, repeated, tag = 3)]
    pub ended: Vec<i64>,
    /// All users and roles, as the message `holdfast.v1.Accounts`.
    #[prost(bytes = "vec", optional, tag = 4)]
    pub accounts: Option<Vec<u8>>,
}

/// A `Record` in a link.
#[derive(Clone, PartialEq, Message)]
pub struct ArchivedChange {
    #[prost(int64, tag = 1)]
    pub main: i64,
    #[prost(uint32, tag = 2)]
    pub sub: u32,
    #[prost(bytes = "bytes", tag = 3)]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = 4)]
    pub value: Bytes,
    #[prost(int64, tag = 5)]
    pub create: i64,
    #[prost(int64, tag = 6)]
    pub version: i64,
    #[prost(int64, tag = 7)]
    pub lease: i64,
}

impl Link {
    pub fn decode(name: LinkName, mut bytes: Bytes) -> Result<Link, ObjectReadError> {
        let altered = || ObjectFault::Altered.of(Name::Link(name));
        let hash = bytes.split_off(bytes.len().checked_sub(HASH_BYTES).ok_or_else(altered)?).to_vec();
        if hash != hash_of(name, &bytes) {
            return Err(altered());
        }
        if bytes.strip_prefix(MAGIC).and_then(<[u8]>::first) != Some(&FORMAT) {
            return Err(ObjectReadError::Unreadable(format!(
                "{} was written by a later release",
                Name::Link(name)
            )));
        }
        let contents = LinkContents::decode(bytes.slice(MAGIC.len() + 1..)).map_err(|_| altered())?;
        if !contents.is_possible(name.number) {
            return Err(altered());
        }
        Ok(Link { name, hash, contents })
    }

    pub fn head(&self) -> Head {
        Head { name: self.name, hash: self.hash.clone(), summary: self.contents.summary.clone() }
    }
}

impl LinkContents {
    /// Whether an uploader can have written this as the link `number`. Readers calculate with its numbers.
    fn is_possible(&self, number: u64) -> bool {
        let LinkContents { summary, samples, base, .. } = self;
        let end = ArchivedMoment { unix_ms: summary.unix_ms, revision: summary.cursor.revision };
        let moments =
            samples.iter().map(|sample| sample.moment).chain(base.iter().map(Base::moment)).chain([end]);
        let mut numbers = moments.flat_map(|moment| [moment.unix_ms, moment.revision]);

        numbers.all(|number| (0..i64::MAX / 2).contains(&number))
            && summary.first_base.max(summary.last_base) <= number
            && base
                .as_ref()
                .is_none_or(|base| base.number == number && (1..=number).contains(&base.first_link))
    }
}

impl Head {
    /// A link after this one, which changes nothing yet.
    pub fn successor(&self) -> LinkContents {
        LinkContents {
            previous_hash: self.hash.clone(),
            summary: self.summary.clone(),
            ..LinkContents::default()
        }
    }

    /// Encodes the link after this one.
    pub fn append(&self, contents: LinkContents) -> (Head, Bytes) {
        let name = self.name.next();
        let mut bytes = [MAGIC, &[FORMAT]].concat();
        bytes.reserve(contents.encoded_len() + HASH_BYTES);
        contents.encode(&mut bytes).expect("a vector grows");
        let hash = hash_of(name, &bytes);
        bytes.extend(&hash);
        (Head { name, hash, summary: contents.summary }, bytes.into())
    }
}

fn hash_of(name: LinkName, bytes: &[u8]) -> Vec<u8> {
    Sha256::new().chain_update(Name::Link(name).to_string()).chain_update(bytes).finalize().to_vec()
}

impl LinkSummary {
    /// The last time and the last revision that can be restored. The revision may be of a slightly later time.
    pub fn end(&self) -> ArchivedMoment {
        ArchivedMoment { unix_ms: self.unix_ms, revision: self.cursor.complete_revision() }
    }
}

impl Base {
    pub fn moment(&self) -> ArchivedMoment {
        ArchivedMoment { unix_ms: self.file.unix_ms, revision: self.file.name.revision }
    }
}

impl ArchivedMoment {
    /// How much older than a requested time the restored state may be. It is usually less than a second.
    pub const PRECISION_MS: i64 = 3000;

    pub(crate) fn not_before(self, first: ArchivedMoment) -> ArchivedMoment {
        ArchivedMoment {
            unix_ms: self.unix_ms.max(first.unix_ms),
            revision: self.revision.max(first.revision),
        }
    }

    pub(crate) fn not_after(self, last: ArchivedMoment) -> ArchivedMoment {
        ArchivedMoment { unix_ms: self.unix_ms.min(last.unix_ms), revision: self.revision.min(last.revision) }
    }

    /// Whether this moment can stand for a time between it and the next one.
    pub(crate) fn stands_for(self, unix_ms: i64, next: ArchivedMoment) -> bool {
        next.revision == self.revision || unix_ms.saturating_sub(self.unix_ms) <= ArchivedMoment::PRECISION_MS
    }

    /// The time in RFC 3339, as `--at` accepts it.
    pub fn time(self) -> String {
        let time = DateTime::from_timestamp_millis(self.unix_ms).unwrap_or_default();
        time.to_rfc3339_opts(SecondsFormat::Millis, true)
    }
}

impl fmt::Display for ArchivedMoment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (revision {})", self.time(), self.revision)
    }
}

impl ArchivedChange {
    pub(crate) fn new(kv: KeyValue, sub: u32) -> ArchivedChange {
        let KeyValue { key, value, create_revision: create, mod_revision: main, version, lease } = kv;
        ArchivedChange {
            main,
            sub,
            key: Bytes::copy_from_slice(&key),
            value,
            create,
            version,
            lease: lease.0,
        }
    }

    /// Copies the key and the value, which would otherwise keep their whole link in memory.
    pub(crate) fn to_record(&self) -> Record {
        let ArchivedChange { main, sub, create, version, .. } = *self;
        let value = Bytes::copy_from_slice(&self.value);
        Record { main, sub, key: self.key[..].into(), value, create, version, lease: LeaseId(self.lease) }
    }
}
