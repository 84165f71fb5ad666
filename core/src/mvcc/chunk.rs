//! A chunk of history: consecutive records, one after the other in one allocation.
//!
//! While a chunk is *open*, it receives records, and each long value has an allocation of its own. Closing it moves
//! them all into one block. Allocators keep the gaps between small blocks for others of the same size, so a compaction
//! would otherwise free nothing for longer values.

use std::ops::Deref;

use bytes::Bytes;

use super::record::{RecordRef, Rev};
use super::slot::{Distance, Slot, SlotState};
use super::{estimate, packed};
use crate::base::Value;
use crate::footprint::{SHARING_BYTES, block_bytes, list_bytes};

/// When a chunk is full. Its last record may exceed this, and joined chunks may do so by half.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkSize {
    bytes: usize,
    records: usize,
}

impl ChunkSize {
    pub const SMALL: ChunkSize = ChunkSize { bytes: 64 << 10, records: 1 << 10 };
    /// mimalloc gives a block of more than half this size its own pages, which anything can use when it is freed.
    pub const LARGE: ChunkSize = ChunkSize { bytes: 1 << 20, records: 1 << 15 };
}

/// Slots for which capacity is added at least. Doubling it would leave a third of them unused.
const SLOTS_GROWTH_MIN: usize = 8;

/// A chunk is packed when one in so many of its bytes or records is removed, but not for less than the minimum.
const PARTS_PER_REMOVED: usize = 16;
const REMOVED_BYTES_MIN: usize = 4 << 10;
const REMOVED_RECORDS_MIN: usize = 128;

/// Estimated memory of a record besides its encoding and a shared value: its slot, its part of the index, and unused
/// capacity.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 48;

/// Records in order of their revisions, some of them removed.
/// Shape: strictly ascending, each within a `Distance` of the first.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    slots: Vec<Slot>,
    bytes: Encodings,
    /// Long values, which readers share.
    shared: Vec<Value>,
    /// Their lengths, including those of removed ones.
    shared_len: usize,
    /// Their memory while the chunk is open, and afterwards that of its block.
    shared_bytes: u64,
    removed_count: usize,
    /// The length of the removed encodings and values.
    removed_bytes: usize,
    /// Revisions of the first and the last slot, stored here to find a chunk without reading its slots.
    ends: Option<(Rev, Rev)>,
}

#[derive(Debug)]
enum Encodings {
    Open(Vec<u8>),
    /// The beginning of the block. The long values follow.
    Closed(Bytes),
}

impl Chunk {
    /// An empty chunk with the capacity for records like these. Growing to it would copy each of them once more.
    pub fn successor(&self, size: ChunkSize) -> Chunk {
        let bytes = if self.bytes.len() > size.bytes / 2 { size.bytes } else { 0 };
        Chunk {
            slots: Vec::with_capacity(self.slots.len()),
            bytes: Encodings::Open(Vec::with_capacity(bytes)),
            ..Chunk::default()
        }
    }

    /// Moves the records into one block, without room for more.
    pub fn close(&mut self) {
        let Encodings::Open(encodings) = &mut self.bytes else { return };
        let mut end = encodings.len();
        let is_tight = encodings.capacity() - end <= end / (2 * PARTS_PER_REMOVED);
        let block = if self.shared.is_empty() && is_tight {
            std::mem::take(encodings)
        } else {
            let values = self.shared.iter().map(|value| &value[..]);
            std::iter::once(&encodings[..]).chain(values).collect::<Vec<_>>().concat()
        };

        self.shared_bytes = block_bytes(block.capacity());
        let block = Bytes::from(block);
        self.bytes = Encodings::Closed(block.slice(..end));
        let in_block = |value: &Value| {
            end += value.len();
            block.slice(end - value.len()..end)
        };
        self.shared = self.shared.iter().map(in_block).collect();
    }

    /// The memory of its allocations.
    pub fn allocated_bytes(&self) -> u64 {
        let open_bytes =
            if let Encodings::Open(bytes) = &self.bytes { block_bytes(bytes.capacity()) } else { 0 };
        list_bytes::<Slot>(self.slots.capacity())
            + open_bytes
            + list_bytes::<Value>(self.shared.capacity())
            + self.shared_bytes
    }

    /// The memory that a reader of one long value keeps when the chunk is packed.
    pub fn shared_block_bytes(&self) -> u64 {
        if self.is_open() || self.shared.is_empty() { 0 } else { self.shared_bytes }
    }

    pub fn is_open(&self) -> bool {
        matches!(self.bytes, Encodings::Open(_))
    }

    /// Number of records that have not been removed.
    pub fn record_count(&self) -> usize {
        self.slots.len() - self.removed_count
    }

    /// Length of the records that have not been removed.
    pub fn record_bytes(&self) -> usize {
        self.len() - self.removed_bytes
    }

    /// Length of all records.
    fn len(&self) -> usize {
        self.bytes.len() + self.shared_len
    }

    pub fn first(&self) -> Option<Rev> {
        self.ends.map(|(first, _)| first)
    }

    pub fn last(&self) -> Option<Rev> {
        self.ends.map(|(_, last)| last)
    }

    /// Whether a record after all others fits in.
    pub fn has_space(&self, size: ChunkSize, record: &RecordRef) -> bool {
        self.slots.is_empty()
            || (self.slots.len() < size.records
                && self.len() + packed::len_max(record) <= size.bytes
                && self.spans_to(record.rev()))
    }

    /// Whether the records of `tail`, which follow these, fit in as well.
    pub fn has_space_for(&self, size: ChunkSize, tail: &Chunk) -> bool {
        self.record_count() + tail.record_count() <= size.records / 2 * 3
            && self.record_bytes() + tail.record_bytes() <= size.bytes / 2 * 3
            && (0..tail.slots.len()).all(|at| self.spans_to(tail.rev(at)))
    }

    /// Whether less than half of the chunk is used.
    pub fn is_small(&self, size: ChunkSize) -> bool {
        self.record_count() <= size.records / 2 && self.record_bytes() <= size.bytes / 2
    }

    fn spans_to(&self, rev: Rev) -> bool {
        self.first().is_none_or(|first| Distance::between(first, rev).is_some())
    }

    /// Whether `push` may change `allocated_bytes`.
    pub fn allocates_for(&mut self, record: &RecordRef) -> bool {
        packed::is_shared(record)
            || self.slots.len() == self.slots.capacity()
            || self.bytes.len() + packed::len_max(record) > self.bytes.open().capacity()
    }

    pub fn push(&mut self, size: ChunkSize, record: &RecordRef) {
        assert!(self.has_space(size, record), "a full chunk accepts no record");
        self.reserve(size, packed::len_max(record));
        let state = if packed::is_shared(record) { SlotState::Shared } else { SlotState::Packed };
        self.push_slot(record.rev(), state);
        let end_max = self.bytes.len() + packed::len_max(record);
        packed::encode(record, self.bytes.open(), &mut self.shared);
        if state == SlotState::Shared {
            self.shared_len += record.value.len();
            self.shared_bytes += value_bytes(&record.value);
        }
        assert!(self.bytes.len() <= end_max, "a record fits into the space that was reserved for it");
    }

    /// Estimated memory of the last record.
    pub fn last_memory_bytes(&self) -> u64 {
        self.memory_bytes(self.slots.len() - 1)
    }

    fn memory_bytes(&self, at: usize) -> u64 {
        let encoded = self.encoded(at);
        let shared = match self.slots[at].state() {
            SlotState::Shared => self.shared[packed::shared_number(encoded)].len(),
            SlotState::Packed | SlotState::Removed => 0,
        };
        (encoded.len() + shared + RECORD_OVERHEAD_BYTES) as u64
    }

    /// Doubles the capacity if necessary, up to the maximum.
    fn reserve(&mut self, size: ChunkSize, len: usize) {
        let bytes = self.bytes.open();
        let needed = bytes.len() + len;
        if needed > bytes.capacity() {
            let capacity = (2 * bytes.capacity()).min(size.bytes).max(needed);
            bytes.reserve_exact(capacity - bytes.len());
        }
    }

    /// Adds the slot of a record whose encoding is appended next.
    fn push_slot(&mut self, rev: Rev, state: SlotState) {
        let first = self.first().unwrap_or(rev);
        self.ends = Some((first, rev));
        let distance = Distance::between(first, rev).expect("a full chunk accepts no record");
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(SLOTS_GROWTH_MIN.max(self.slots.len() / 8));
        }
        self.slots.push(Slot::new(distance, state, self.bytes.len()));
    }

    pub fn get(&self, rev: Rev) -> Option<RecordRef<'_>> {
        self.record(self.find(rev)?)
    }

    /// Detaches the record at `rev`, which must exist, from its lease.
    pub fn drop_lease(&mut self, rev: Rev) {
        let at = self.find(rev).expect("the record exists");
        let encoded = self.encoded_range(at);

        // The values stay in their block. Closing the chunk again would copy it for each key.
        if let Encodings::Closed(bytes) = &self.bytes {
            self.bytes = Encodings::Open(bytes.to_vec());
            self.shared_bytes =
                self.shared.iter().filter(|value| !value.is_empty()).map(|value| value_bytes(value)).sum();
        }
        packed::drop_lease(&mut self.bytes.open()[encoded]);
    }

    /// Removes the record at `rev`, and returns its estimated memory; `None` if there is none. Reads the record only if
    /// its value is shared.
    pub fn remove(&mut self, rev: Rev) -> Option<u64> {
        let at = self.find(rev)?;
        let state = self.slots[at].state();
        if state == SlotState::Removed {
            return None;
        }
        self.slots[at] = self.slots[at].removed();
        self.removed_count += 1;
        self.removed_bytes += self.encoded_range(at).len();
        let mut memory_bytes = self.memory_bytes(at);
        if state == SlotState::Shared {
            let number = packed::shared_number(self.encoded(at));
            let value = std::mem::take(&mut self.shared[number]);
            memory_bytes += value.len() as u64;
            self.removed_bytes += value.len();
            if self.is_open() {
                self.shared_bytes -= value_bytes(&value);
            }
        }
        Some(memory_bytes)
    }

    /// Records from `rev` on.
    pub fn records_from(&self, rev: Rev) -> Records<'_> {
        Records { chunk: self, next: self.position(rev) }
    }

    /// Whether enough has been removed to pack the chunk.
    pub fn is_sparse(&self) -> bool {
        self.removed_bytes >= REMOVED_BYTES_MIN.max(self.len() / PARTS_PER_REMOVED)
            || self.removed_count >= REMOVED_RECORDS_MIN.max(self.slots.len() / PARTS_PER_REMOVED)
    }

    /// Removes the unused parts and appends the records of `tail`. Afterwards it is open, without room for more.
    pub fn pack(&mut self, tail: Chunk) {
        let encoded_bytes =
            |chunk: &Chunk| chunk.record_bytes() - chunk.shared.iter().map(Value::len).sum::<usize>();
        let mut packed = Chunk {
            slots: Vec::with_capacity(self.record_count() + tail.record_count()),
            bytes: Encodings::Open(Vec::with_capacity(encoded_bytes(self) + encoded_bytes(&tail))),
            ..Chunk::default()
        };
        packed.take_records(std::mem::take(self));
        packed.take_records(tail);
        *self = packed;
    }

    fn take_records(&mut self, mut from: Chunk) {
        for at in 0..from.slots.len() {
            let state = from.slots[at].state();
            if state == SlotState::Removed {
                continue;
            }
            self.push_slot(from.rev(at), state);
            let start = self.bytes.len();
            self.bytes.open().extend_from_slice(from.encoded(at));
            if state == SlotState::Shared {
                let number = packed::shared_number(from.encoded(at));
                packed::set_shared_number(&mut self.bytes.open()[start..], self.shared.len());
                self.shared_len += from.shared[number].len();
                self.shared_bytes += value_bytes(&from.shared[number]);
                self.shared.push(std::mem::take(&mut from.shared[number]));
            }
        }
    }

    /// Checks the counts and the limits, and returns the estimated memory of the records.
    pub fn check(&self) -> u64 {
        let kept = || (0..self.slots.len()).filter(|at| self.slots[*at].state() != SlotState::Removed);
        assert_eq!(kept().count(), self.record_count(), "each removed record is counted");
        assert!(self.slots.len() <= 2 * ChunkSize::LARGE.records, "a chunk has a limited number of records");
        let shared_count = kept().filter(|at| self.slots[*at].state() == SlotState::Shared).count();
        let held = || self.shared.iter().filter(|value| !value.is_empty());
        assert_eq!(held().count(), shared_count, "a long value is freed with its record");
        assert!(!self.is_open() || held().map(|value| value_bytes(value)).sum::<u64>() == self.shared_bytes);
        let lengths = kept().map(|at| self.encoded(at).len()).chain(held().map(Value::len));
        assert_eq!(lengths.sum::<usize>(), self.record_bytes());
        kept().map(|at| self.memory_bytes(at)).sum()
    }

    fn rev(&self, at: usize) -> Rev {
        self.slots[at].distance().after(self.first().expect("a chunk with slots has a first one"))
    }

    /// The record in a slot; `None` if it was removed.
    fn record(&self, at: usize) -> Option<RecordRef<'_>> {
        let shared = match self.slots[at].state() {
            SlotState::Packed => None,
            SlotState::Shared => Some(&self.shared[..]),
            SlotState::Removed => return None,
        };
        Some(packed::decode(self.rev(at), self.encoded(at), shared))
    }

    fn encoded(&self, at: usize) -> &[u8] {
        &self.bytes[self.encoded_range(at)]
    }

    fn encoded_range(&self, at: usize) -> std::ops::Range<usize> {
        let end = self.slots.get(at + 1).map_or(self.bytes.len(), |next| next.start());
        self.slots[at].start()..end
    }

    /// The slot at exactly `rev`.
    fn find(&self, rev: Rev) -> Option<usize> {
        let at = self.position(rev);
        (at < self.slots.len() && self.rev(at) == rev).then_some(at)
    }

    /// Position of the first slot at or after `rev`.
    fn position(&self, rev: Rev) -> usize {
        let Some((first, last)) = self.ends else { return 0 };
        if rev <= first {
            return 0;
        }
        if rev > last {
            return self.slots.len();
        }
        let wanted = Distance::at_least(first, rev);
        let span = last.main.since(first.main) as u64;
        let mut guess = estimate::guess(wanted.mains(), span, self.slots.len() - 1);
        // The changes of one revision follow each other, unless some were removed.
        let guessed = self.slots[guess].distance();
        if guessed.mains() == wanted.mains() {
            guess = (guess + wanted.sub() as usize).saturating_sub(guessed.sub() as usize);
        }
        estimate::position(guess, self.slots.len(), |at| self.slots[at].distance() < wanted)
    }
}

impl Encodings {
    fn open(&mut self) -> &mut Vec<u8> {
        match self {
            Encodings::Open(bytes) => bytes,
            Encodings::Closed(_) => unreachable!("a closed chunk receives no record"),
        }
    }
}

impl Default for Encodings {
    fn default() -> Encodings {
        Encodings::Open(Vec::new())
    }
}

impl Deref for Encodings {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Encodings::Open(bytes) => bytes,
            Encodings::Closed(bytes) => bytes,
        }
    }
}

/// The memory of a value that readers share.
fn value_bytes(value: &[u8]) -> u64 {
    block_bytes(value.len()) + SHARING_BYTES
}

/// The records of a chunk, in order.
#[derive(Clone, Debug)]
pub(super) struct Records<'a> {
    chunk: &'a Chunk,
    next: usize,
}

impl<'a> Iterator for Records<'a> {
    type Item = RecordRef<'a>;

    fn next(&mut self) -> Option<RecordRef<'a>> {
        while self.next < self.chunk.slots.len() {
            self.next += 1;
            if let Some(record) = self.chunk.record(self.next - 1) {
                return Some(record);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
