//! The memory of the store: what its keys take, what a compaction would free, and what a deletion would add.

use super::chunk::RECORD_OVERHEAD_BYTES;
use super::{Mvcc, RecordRef, ValueRef, packed};
use crate::base::KeyValue;
use crate::footprint::{self, block_bytes};

/// The memory of a tombstone besides its key: its record, and the list that the index needs for a second change.
const TOMBSTONE_BYTES: u64 = 84;

/// Sums over the records, in the unit of `Mvcc::bytes`.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// The newest records of the keys that have no tombstone, and the memory of these keys.
    live_bytes: u64,
    live_key_bytes: u64,
    /// All records that have become history in this store, including those that were compacted since.
    superseded_bytes: u64,
}

impl Usage {
    /// Counts the newest record of a key. `before`: the previous one, if the key existed.
    pub fn add(&mut self, record: &RecordRef, before: Option<&RecordRef>) {
        if record.is_tombstone() {
            self.superseded_bytes += size(record);
        } else {
            self.live_bytes += size(record);
            self.live_key_bytes += stored_key_bytes(record.key);
        }
        if let Some(before) = before {
            let bytes = size(before);
            self.live_bytes -= bytes;
            self.live_key_bytes -= stored_key_bytes(before.key);
            self.superseded_bytes += bytes;
        }
    }
}

impl Mvcc {
    /// The memory of the index, the history and its stamps. Unlike `bytes`, it differs between members.
    pub fn allocated_bytes(&self) -> u64 {
        self.history.allocated_bytes()
            + self.index.allocated_bytes
            + self.groups.allocated_bytes()
            + self.stamps.revisions.allocated_bytes()
    }

    /// The blocks that compactions have replaced. Each one stays in memory while a reader has one of its values.
    pub(crate) fn retired_bytes(&self) -> u64 {
        self.history.retired_bytes
    }

    /// Like `RecordRef::to_kv`, but the result keeps no block of the history in memory. Adds the length of a long value
    /// to `copied_bytes` if it has to be copied for that.
    pub(crate) fn detached_kv(&self, mut record: RecordRef, copied_bytes: &mut u64) -> KeyValue {
        if packed::is_shared(&record) && !self.history.is_open_at(record.rev()) {
            *copied_bytes += block_bytes(record.value.len());
            record.value = ValueRef::Copied(record.value.as_slice());
        }
        record.to_kv()
    }

    /// The part of `bytes` that consists of older values and tombstones.
    pub fn history_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.usage.live_bytes)
    }

    /// Rises with `history_bytes`, but does not fall with a compaction.
    pub(crate) fn superseded_bytes(&self) -> u64 {
        self.usage.superseded_bytes
    }

    /// The memory that would be added if all keys were deleted.
    pub(crate) fn tombstone_bytes(&self) -> u64 {
        let key_bytes = self.usage.live_key_bytes;
        self.index.live() * TOMBSTONE_BYTES + key_bytes + key_bytes / 8
    }

    /// The part of `tombstone_bytes` for `count` keys of the mean length, and for an unfinished deletion.
    pub(crate) fn deletion_bytes(&self, count: u64) -> u64 {
        let missing_count = self.index.live() - self.live_keys();
        self.tombstone_bytes() / self.index.live().max(1) * (count.min(self.live_keys()) + missing_count)
    }
}

/// What a record adds to `Mvcc::bytes`.
pub(super) fn size(record: &RecordRef) -> u64 {
    (packed::len(record) + RECORD_OVERHEAD_BYTES) as u64
}

/// About what a put adds to `Mvcc::bytes`.
pub(crate) fn put_size(key: &[u8], value_len: usize) -> u64 {
    (key.len() + value_len + RECORD_OVERHEAD_BYTES) as u64
}

/// A chunk has few long keys, so the rounding of its size matters for each of them.
fn stored_key_bytes(key: &[u8]) -> u64 {
    if key.len() > 4 << 10 { block_bytes(key.len()) } else { key.len() as u64 }
}

/// About what a put of a new key adds to `allocated_bytes` and `tombstone_bytes`.
pub(crate) fn put_bytes(key: &[u8], value: &[u8]) -> u64 {
    (2 * key.len() + RECORD_OVERHEAD_BYTES) as u64 + TOMBSTONE_BYTES + block_bytes(value.len())
}

/// The memory that `RecordRef::to_kv` allocates. A long value is shared with the store.
pub(crate) fn copy_bytes(key: &[u8], value: &[u8]) -> u64 {
    let copied_len = if value.len() > packed::PACKED_VALUE_MAX { 0 } else { value.len() };
    footprint::key_bytes(key) + block_bytes(copied_len)
}
