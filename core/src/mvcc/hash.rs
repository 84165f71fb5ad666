//! HashKV: a checksum of the history, equal on all members with the same data.

use super::Mvcc;
use super::changes::Changes;
use super::record::{Point, RecordRef, Rev};
use crate::base::Revision;
use crate::work::spend_bytes;

/// Computes the hash of all changes up to a revision, in slices.
///
/// Excludes changes that a compaction at `compact` removes, and tombstones at `compact`, which earlier releases removed
/// too. So the result does not depend on how many records have already been removed. Until the hash is complete, the
/// caller must not call `compact_step` for a compaction after `compact`.
#[derive(Clone, Debug)]
pub struct HashRun {
    revision: Revision,
    compact_revision: Revision,
    next: Rev,
    crc: u32,
    formula: Formula,
}

#[derive(Clone, Copy, Debug)]
enum Formula {
    /// That of all releases of Holdfast, which their members can therefore compare.
    Own,
    /// Of the changes up to the compact revision, etcd hashes only those that are still current at the hashed revision.
    /// If no key exists at that revision, it hashes all that it has: `without_keys` is that result, until a key is
    /// found.
    /// Source: etcd 3.7.4 server/storage/mvcc/hash.go (kvHasher), key_index.go (keep).
    Etcd { without_keys: Option<u32> },
}

/// The hash of a store without records. Not 0, because JSON leaves zeros out, and clients would miss the field. etcd's
/// hash is not 0 either, since it starts with the name of a bucket.
const EMPTY: u32 = u32::MAX;

impl HashRun {
    /// Starts the hash at revision `rev` with the compact revision `compact` (-1: never compacted).
    pub fn new(rev: i64, compact: i64) -> HashRun {
        HashRun { crc: EMPTY, ..HashRun::part(rev, compact) }
    }

    /// Starts a hash that becomes part of another one.
    pub fn part(rev: i64, compact: i64) -> HashRun {
        HashRun {
            revision: Revision(rev),
            compact_revision: Revision(compact),
            next: Rev::default(),
            crc: 0,
            formula: Formula::Own,
        }
    }

    /// Starts the hash that etcd returns for a revision.
    pub fn as_etcd(rev: i64, compact: i64) -> HashRun {
        let crc = crc32c::crc32c(b"key");
        HashRun { crc, formula: Formula::Etcd { without_keys: Some(crc) }, ..HashRun::part(rev, compact) }
    }

    /// Starts the hash that etcd records for a compaction at `rev`. A deletion at that revision counts as a key there.
    pub fn as_etcd_compaction(rev: i64, before: i64) -> HashRun {
        HashRun { formula: Formula::Etcd { without_keys: None }, ..HashRun::as_etcd(rev, before) }
    }

    /// Continues, and returns the hash when it is complete. `work`: one unit for each record, and more for long ones.
    pub fn step(&mut self, mvcc: &Mvcc, work: &mut u32) -> Option<u32> {
        let is_clean = mvcc.is_compacted_at(self.compact_revision.0);
        for record in mvcc.history(self.next.main.0, self.next.sub) {
            if record.revision() > self.revision {
                break;
            }
            self.next = record.rev();
            if *work == 0 {
                return None;
            }
            *work -= 1;
            if mvcc.is_kept(&record, self.compact_revision, is_clean) {
                spend_bytes(work, record.bytes());
                self.add(mvcc, &record);
            }
        }
        Some(match self.formula {
            Formula::Etcd { without_keys: Some(crc) } => crc,
            _ => self.crc,
        })
    }

    fn add(&mut self, mvcc: &Mvcc, record: &RecordRef) {
        let Formula::Etcd { without_keys } = &mut self.formula else {
            self.crc = crc_of(record, self.crc);
            return;
        };
        let is_compacted = record.revision() <= self.compact_revision;
        let is_current =
            (is_compacted || without_keys.is_some()) && is_current_for_etcd(mvcc, record, self.revision);
        *without_keys = without_keys.filter(|_| !is_current).map(|crc| etcd_crc_of(record, crc));
        if is_current || !is_compacted {
            self.crc = etcd_crc_of(record, self.crc);
        }
    }
}

/// etcd overlooks a key that the hashed revision deletes and then puts again.
/// Source: etcd 3.7.4 server/storage/mvcc/key_index.go (doCompact).
fn is_current_for_etcd(mvcc: &Mvcc, record: &RecordRef, revision: Revision) -> bool {
    let was_deleted = |changes: &Changes| {
        let before = |next| changes.at(Point { next }).filter(|change| change.main == revision);
        std::iter::successors(before(record.rev()), |change| before(change.rev())).any(|change| !change.live)
    };
    mvcc.is_kept(record, revision, false)
        && !(record.create == revision.0
            && mvcc.index.get(record.key, &mvcc.history).is_some_and(was_deleted))
}

/// Shape: the key and the value of the record in etcd's database. The key is the revision, with a mark for a tombstone.
/// The value is the message `mvccpb.KeyValue`, which for a tombstone contains only the key, and is empty without a key.
fn etcd_crc_of(record: &RecordRef, crc: u32) -> u32 {
    let mut fields = Fields { crc, buffer: [0; 64], len: 0 };
    fields.push(&record.main.to_be_bytes());
    fields.push(b"_");
    fields.push(&u64::from(record.sub).to_be_bytes());
    if record.is_tombstone() {
        fields.push(b"t");
    }
    fields.bytes(1, record.key);
    if !record.is_tombstone() && !record.key.is_empty() {
        fields.number(2, record.create);
        fields.number(3, record.main);
        fields.number(4, record.version);
        fields.bytes(5, &record.value);
        fields.number(6, record.lease.0);
    }
    fields.flush()
}

/// Hashes the fields of a protobuf message, without a copy of the long ones. Empty fields are left out.
struct Fields {
    crc: u32,
    /// What precedes the next long field: at most three numbers and a length, of 11 bytes each.
    buffer: [u8; 64],
    len: usize,
}

impl Fields {
    fn number(&mut self, field: u8, value: i64) {
        if value != 0 {
            self.push(&[field << 3]);
            self.push_varint(value.cast_unsigned());
        }
    }

    fn bytes(&mut self, field: u8, value: &[u8]) {
        const WITH_LENGTH: u8 = 2;
        if !value.is_empty() {
            self.push(&[field << 3 | WITH_LENGTH]);
            self.push_varint(value.len() as u64);
            self.crc = crc32c::crc32c_append(self.flush(), value);
        }
    }

    fn push_varint(&mut self, mut value: u64) {
        const CONTINUES: u8 = 0x80;
        while value >= CONTINUES.into() {
            self.push(&[value as u8 | CONTINUES]);
            value >>= 7;
        }
        self.push(&[value as u8]);
    }

    fn push(&mut self, bytes: &[u8]) {
        self.buffer[self.len..][..bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    fn flush(&mut self) -> u32 {
        crc32c::crc32c_append(self.crc, &self.buffer[..std::mem::take(&mut self.len)])
    }
}

/// Shape: the lengths of key and value, the numbers of the record, key, value; little-endian. The lengths separate key
/// and value.
fn crc_of(record: &RecordRef, crc: u32) -> u32 {
    let numbers = [
        record.key.len() as i64,
        record.value.len() as i64,
        record.main,
        i64::from(record.sub),
        record.create,
        record.version,
        record.lease.0,
    ];
    let mut fields = [0; 8 * 7];
    for (bytes, number) in fields.chunks_exact_mut(8).zip(numbers) {
        bytes.copy_from_slice(&number.to_le_bytes());
    }
    let crc = crc32c::crc32c_append(crc, &fields);
    let crc = crc32c::crc32c_append(crc, record.key);
    crc32c::crc32c_append(crc, &record.value)
}
