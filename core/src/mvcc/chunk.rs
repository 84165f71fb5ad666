//! A chunk of history: consecutive records, one after the other in one allocation.

use super::record::{RecordRef, Rev};
use super::slot::{Distance, Slot, SlotState};
use super::{estimate, packed};
use crate::base::Value;
use crate::footprint::{SHARING_BYTES, block_bytes, list_bytes};

/// Maximum length of the encoded records in a chunk. Only a longer record has a chunk of its own. The allocator has a
/// size class for it, so that nothing is lost to rounding.
pub(super) const CHUNK_BYTES_MAX: usize = 64 << 10;

/// Maximum number of records in a chunk.
const CHUNK_RECORDS_MAX: usize = 1024;

/// Slots for which capacity is added at least. Doubling it would leave a third of them unused.
const SLOTS_GROWTH_MIN: usize = 8;

/// Removed bytes and removed records before a chunk is packed: at most an eighth of the history is unused.
const REMOVED_BYTES_MAX: usize = CHUNK_BYTES_MAX / 8;
const REMOVED_RECORDS_MAX: usize = CHUNK_RECORDS_MAX / 8;

/// Estimated memory of a record besides its encoding and a shared value: its slot, its part of the index, and unused
/// capacity.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 48;

/// Records in order of their revisions, some of them removed.
/// Shape: strictly ascending, each within a `Distance` of the first.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    slots: Vec<Slot>,
    bytes: Vec<u8>,
    /// Long values, which readers share.
    shared: Vec<Value>,
    /// Their memory.
    shared_bytes: u64,
    removed_count: usize,
    removed_bytes: usize,
    /// Revisions of the first and the last slot, stored here to find a chunk without reading its slots.
    ends: Option<(Rev, Rev)>,
}

impl Chunk {
    /// An empty chunk with the capacity for records like these. Growing to it would copy each of them once more.
    pub fn successor(&self) -> Chunk {
        let bytes = if self.bytes.len() > CHUNK_BYTES_MAX / 2 { CHUNK_BYTES_MAX } else { 0 };
        Chunk {
            slots: Vec::with_capacity(self.slots.len()),
            bytes: Vec::with_capacity(bytes),
            ..Chunk::default()
        }
    }

    /// Frees the capacity of a chunk that receives no more records, if that is worth a copy.
    pub fn close(&mut self) {
        if self.bytes.capacity() - self.bytes.len() > REMOVED_BYTES_MAX {
            // With `shrink_to_fit`, the allocator would keep a block whose greater half is still used.
            self.bytes = self.bytes.clone();
        }
    }

    /// The memory of its allocations.
    pub fn allocated_bytes(&self) -> u64 {
        list_bytes::<Slot>(self.slots.capacity())
            + block_bytes(self.bytes.capacity())
            + list_bytes::<Value>(self.shared.capacity())
            + self.shared_bytes
    }

    /// Number of records that have not been removed.
    pub fn record_count(&self) -> usize {
        self.slots.len() - self.removed_count
    }

    /// Length of the records that have not been removed.
    fn record_bytes(&self) -> usize {
        self.bytes.len() - self.removed_bytes
    }

    pub fn first(&self) -> Option<Rev> {
        self.ends.map(|(first, _)| first)
    }

    pub fn last(&self) -> Option<Rev> {
        self.ends.map(|(_, last)| last)
    }

    /// Whether a record after all others fits in.
    pub fn has_space(&self, record: &RecordRef) -> bool {
        self.slots.is_empty()
            || (self.slots.len() < CHUNK_RECORDS_MAX
                && self.bytes.len() + packed::len_max(record) <= CHUNK_BYTES_MAX
                && self.spans_to(record.rev()))
    }

    /// Whether the records of `tail`, which follow these, fit in as well.
    pub fn has_space_for(&self, tail: &Chunk) -> bool {
        self.record_count() + tail.record_count() <= CHUNK_RECORDS_MAX
            && self.record_bytes() + tail.record_bytes() <= CHUNK_BYTES_MAX
            && (0..tail.slots.len()).all(|at| self.spans_to(tail.rev(at)))
    }

    /// Whether less than half of the chunk is used.
    pub fn is_small(&self) -> bool {
        self.record_count() <= CHUNK_RECORDS_MAX / 2 && self.record_bytes() <= CHUNK_BYTES_MAX / 2
    }

    fn spans_to(&self, rev: Rev) -> bool {
        self.first().is_none_or(|first| Distance::between(first, rev).is_some())
    }

    /// Whether `push` may change `allocated_bytes`.
    pub fn allocates_for(&self, record: &RecordRef) -> bool {
        packed::is_shared(record)
            || self.slots.len() == self.slots.capacity()
            || self.bytes.len() + packed::len_max(record) > self.bytes.capacity()
    }

    pub fn push(&mut self, record: &RecordRef) {
        assert!(self.has_space(record), "a full chunk accepts no record");
        self.reserve(packed::len_max(record));
        let state = if packed::is_shared(record) { SlotState::Shared } else { SlotState::Packed };
        self.push_slot(record.rev(), state);
        let end_max = self.bytes.len() + packed::len_max(record);
        packed::encode(record, &mut self.bytes, &mut self.shared);
        if state == SlotState::Shared {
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
    fn reserve(&mut self, len: usize) {
        let needed = self.bytes.len() + len;
        if needed > self.bytes.capacity() {
            let capacity = (2 * self.bytes.capacity()).min(CHUNK_BYTES_MAX).max(needed);
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
    }

    /// Adds the slot of a record whose encoding is appended next.
    fn push_slot(&mut self, rev: Rev, state: SlotState) {
        let first = self.first().unwrap_or(rev);
        self.ends = Some((first, rev));
        let distance = Distance::between(first, rev).expect("a full chunk accepts no record");
        let start = u16::try_from(self.bytes.len()).expect("a full chunk accepts no record");
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(SLOTS_GROWTH_MIN.max(self.slots.len() / 8));
        }
        self.slots.push(Slot::new(distance, state, start));
    }

    pub fn get(&self, rev: Rev) -> Option<RecordRef<'_>> {
        self.record(self.find(rev)?)
    }

    /// Detaches the record at `rev`, which must exist, from its lease.
    pub fn drop_lease(&mut self, rev: Rev) {
        let at = self.find(rev).expect("the record exists");
        let encoded = self.encoded_range(at);
        packed::drop_lease(&mut self.bytes[encoded]);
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
            self.shared_bytes -= value_bytes(&value);
        }
        Some(memory_bytes)
    }

    /// Records from `rev` on.
    pub fn records_from(&self, rev: Rev) -> Records<'_> {
        Records { chunk: self, next: self.position(rev) }
    }

    /// Whether enough has been removed to pack the chunk.
    pub fn is_sparse(&self) -> bool {
        self.removed_bytes >= REMOVED_BYTES_MAX || self.removed_count >= REMOVED_RECORDS_MAX
    }

    /// Removes the unused parts and appends the records of `tail`. Afterwards no memory is reserved for more.
    pub fn pack(&mut self, tail: Chunk) {
        assert!(self.has_space_for(&tail), "chunks are joined only if they fit in one");
        let mut packed = Chunk {
            slots: Vec::with_capacity(self.record_count() + tail.record_count()),
            bytes: Vec::with_capacity(self.record_bytes() + tail.record_bytes()),
            ..Chunk::default()
        };
        packed.take_records(std::mem::take(self));
        packed.take_records(tail);
        *self = packed;
    }

    fn take_records(&mut self, mut from: Chunk) {
        self.shared_bytes += from.shared_bytes;
        for at in 0..from.slots.len() {
            let state = from.slots[at].state();
            if state == SlotState::Removed {
                continue;
            }
            self.push_slot(from.rev(at), state);
            let start = self.bytes.len();
            self.bytes.extend_from_slice(from.encoded(at));
            if state == SlotState::Shared {
                let number = packed::shared_number(from.encoded(at));
                packed::set_shared_number(&mut self.bytes[start..], self.shared.len());
                self.shared.push(std::mem::take(&mut from.shared[number]));
            }
        }
    }

    /// Checks the counts and the limits, and returns the estimated memory of the records.
    pub fn check(&self) -> u64 {
        let kept = || (0..self.slots.len()).filter(|at| self.slots[*at].state() != SlotState::Removed);
        assert_eq!(kept().count(), self.record_count(), "each removed record is counted");
        assert_eq!(kept().map(|at| self.encoded(at).len()).sum::<usize>(), self.record_bytes());
        assert!(self.slots.len() <= CHUNK_RECORDS_MAX, "a chunk has a limited number of records");
        assert!(self.slots.len() == 1 || self.bytes.capacity() <= CHUNK_BYTES_MAX, "a long record is alone");
        let shared_count = kept().filter(|at| self.slots[*at].state() == SlotState::Shared).count();
        let held = || self.shared.iter().filter(|value| !value.is_empty());
        assert_eq!(held().count(), shared_count, "a long value is freed with its record");
        assert_eq!(held().map(|value| value_bytes(value)).sum::<u64>(), self.shared_bytes);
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
mod tests {
    use super::super::record::ValueRef;
    use super::super::slot::{SPAN_MAX, SUB_MAX};
    use super::*;
    use crate::base::{LeaseId, Revision};

    const LONG: &[u8] = &[b'v'; 1000];

    fn record(main: i64, sub: u32) -> RecordRef<'static> {
        let value = ValueRef::Copied(if main % 3 == 0 { LONG } else { b"v" });
        RecordRef { main, sub, key: b"k", value, create: main, version: 1, lease: LeaseId(main % 2) }
    }

    fn chunk(revs: &[(i64, u32)]) -> Chunk {
        let mut chunk = Chunk::default();
        revs.iter().for_each(|&(main, sub)| chunk.push(&record(main, sub)));
        chunk
    }

    #[test]
    fn search_finds_every_revision_of_uneven_chunks() {
        let even: Vec<_> = (0..CHUNK_RECORDS_MAX as i64).map(|n| (2 * n + 4, 0)).collect();
        let skewed: Vec<_> = (0..200).map(|n| (n * n * n + 1, 0)).collect();
        let one_main: Vec<_> = (0..300).map(|n| (7, 3 * n)).collect();
        let mixed: Vec<_> = (0..500).map(|n| (n / 60 * 1000 + 5, n as u32 % 60)).collect();
        let late: Vec<_> =
            (0..100).map(|n| (n + if n > 50 { SPAN_MAX - 100 } else { 9 }, n as u32 % 2)).collect();
        let high_subs = vec![(7, 3 * SUB_MAX), (7, 4 * SUB_MAX), (8, SUB_MAX), (9, 0)];
        for revs in [even, skewed, one_main, mixed, late, high_subs] {
            let chunk = chunk(&revs);
            for (at, &(main, sub)) in revs.iter().enumerate() {
                assert_eq!(chunk.position(Rev { main: Revision(main), sub }), at);
                assert_eq!(chunk.position(Rev { main: Revision(main), sub: sub + 1 }), at + 1);
                assert_eq!(chunk.get(Rev { main: Revision(main), sub }), Some(record(main, sub)));
            }
            assert_eq!(chunk.position(Rev { main: Revision(0), sub: 0 }), 0);
            assert_eq!(chunk.position(Rev { main: Revision::MAX, sub: 0 }), revs.len());
        }
    }

    #[test]
    fn chunk_is_full_when_a_distance_would_overflow() {
        let mut front = chunk(&[(5, 0)]);
        assert!(front.has_space(&record(5 + SPAN_MAX, 0)));
        assert!(!front.has_space(&record(6 + SPAN_MAX, 0)));
        assert!(!front.has_space_for(&chunk(&[(7, 0), (6 + SPAN_MAX, 0)])));
        assert!(front.has_space(&record(6, SUB_MAX)) && !front.has_space(&record(6, SUB_MAX + 1)));
        assert!(!front.has_space_for(&chunk(&[(7, SUB_MAX), (7, SUB_MAX + 1), (8, 0)])));
        front.pack(chunk(&[(7, 0), (5 + SPAN_MAX, 0)]));
        assert_eq!(front.get(Rev { main: Revision(5 + SPAN_MAX), sub: 0 }), Some(record(5 + SPAN_MAX, 0)));
    }

    #[test]
    fn chunk_is_full_when_its_bytes_are_used() {
        let mut chunk = Chunk::default();
        let key = vec![b'k'; CHUNK_BYTES_MAX];
        let long = RecordRef { key: &key, ..record(5, 0) };
        chunk.push(&long);
        assert!(!chunk.has_space(&record(6, 0)) && !chunk.is_small());
        assert_eq!(chunk.get(long.rev()), Some(long));

        let mut chunk = Chunk::default();
        let middle = |main| RecordRef { key: &key[..300], ..record(main, 0) };
        let count = (5..).find(|&main| {
            let has_space = chunk.has_space(&middle(main));
            has_space.then(|| chunk.push(&middle(main)));
            !has_space
        });
        assert!(count > Some(200) && chunk.bytes.len() > CHUNK_BYTES_MAX - 400);
        assert_eq!(chunk.bytes.capacity(), CHUNK_BYTES_MAX);
    }

    #[test]
    fn space_of_removed_records_is_freed_by_packing() {
        let mut front = chunk(&[(2, 0), (3, 0), (3, 1), (9, 0)]);
        let shared = LONG.len() as u64;
        let before = front.memory_bytes(2);
        assert!(before > shared);
        assert_eq!(front.remove(Rev { main: Revision(3), sub: 1 }), Some(before));
        assert!(front.shared[1].is_empty());
        assert_eq!(front.remove(Rev { main: Revision(3), sub: 1 }), None);
        assert_eq!(front.get(Rev { main: Revision(3), sub: 1 }), None);
        assert_eq!((front.slots.len(), front.record_count()), (4, 3));
        front.drop_lease(Rev { main: Revision(3), sub: 0 });
        front.pack(chunk(&[(10, 0), (12, 0)]));
        assert_eq!((front.slots.len(), front.slots.capacity()), (5, 5));
        assert_eq!((front.bytes.len(), front.shared.len()), (front.bytes.capacity(), 3));
        let detached = RecordRef { lease: LeaseId(0), ..record(3, 0) };
        let expected = [record(2, 0), detached, record(9, 0), record(10, 0), record(12, 0)];
        assert_eq!(front.records_from(Rev::default()).collect::<Vec<_>>(), expected);
    }
}
