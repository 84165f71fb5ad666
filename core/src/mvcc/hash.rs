//! HashKV: a checksum of the history, equal on all members with the same data.

use super::Mvcc;
use super::record::{RecordRef, Rev};
use crate::work::spend_bytes;

/// Computes the hash of all changes up to a revision, in slices.
///
/// Excludes changes that a compaction at `compact` removes, and tombstones at `compact`, which earlier releases removed
/// too. So the result does not depend on how many records have already been removed. Until the hash is complete, the
/// caller must not call `compact_step` for a compaction after `compact`.
#[derive(Clone, Debug)]
pub struct HashRun {
    revision: i64,
    compact_revision: i64,
    next: Rev,
    crc: u32,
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
        HashRun { revision: rev, compact_revision: compact, next: Rev::default(), crc: 0 }
    }

    /// Continues, and returns the hash when it is complete. `work`: one unit for each record, and more for long ones.
    pub fn step(&mut self, mvcc: &Mvcc, work: &mut u32) -> Option<u32> {
        let is_clean = mvcc.is_compacted_at(self.compact_revision);
        for record in mvcc.history(self.next.main, self.next.sub) {
            if record.main > self.revision {
                break;
            }
            self.next = record.rev();
            if *work == 0 {
                return None;
            }
            *work -= 1;
            if mvcc.is_kept(&record, self.compact_revision, is_clean) {
                spend_bytes(work, record.bytes());
                self.crc = crc_of(&record, self.crc);
            }
        }
        Some(self.crc)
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
