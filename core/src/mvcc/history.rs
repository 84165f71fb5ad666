//! The history: all changes in the order of their revisions.
//!
//! Cost: a record takes about 16 bytes besides its key and value, in a chunk of 1 MiB. An append writes into a chunk
//! that is usually in the cache. A look-up estimates the chunk and the slot from the revision, looks at a few
//! neighbors, and then reads the record. A chunk is freed with its last record. After a compaction, each chunk of which
//! a sixteenth is unused is packed, by copying its other records.

use std::collections::BTreeSet;

use super::changes::Changes;
use super::chunk::{Chunk, ChunkSize, Records};
use super::estimate;
use super::record::{RecordRef, Rev};
use crate::footprint::list_bytes;
use crate::work::spend_bytes;

/// How far away a chunk can be that is joined with another one. There are only empty ones between them.
const JOIN_DISTANCE_MAX: usize = 8;

/// Units of work for packing a chunk, besides those for its bytes.
const PACK_WORK: u32 = 40;

/// A smaller history has small chunks, since the room in a large one would matter.
const LARGE_HISTORY_BYTES: u64 = 4 << 20;

/// All changes that have not been compacted.
/// Shape: revisions are strictly ascending over all chunks.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Records are added to the last chunk. The others are full, or have lost records since. Some may be empty.
    chunks: Vec<Chunk>,
    /// For each chunk, a revision that is not after its first record, and after the last one of all previous chunks.
    /// Equal ones belong to the last of them: the others are empty.
    starts: Vec<Rev>,
    /// Number of empty chunks, without the last one.
    empty_count: usize,
    /// A revision in each chunk that waits for `pack`.
    sparse: BTreeSet<Rev>,
    /// The size of all records for the quota.
    bytes: u64,
    /// The sum of `Chunk::allocated_bytes`.
    chunk_bytes: u64,
    /// The sum of `Chunk::shared_block_bytes` of all chunks that were packed.
    pub retired_bytes: u64,
}

impl History {
    /// The size of all records for the quota.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The memory of its allocations.
    pub fn allocated_bytes(&self) -> u64 {
        self.chunk_bytes + list_bytes::<(Chunk, Rev)>(self.chunks.capacity())
    }

    fn chunk_size(&self) -> ChunkSize {
        if self.bytes < LARGE_HISTORY_BYTES { ChunkSize::SMALL } else { ChunkSize::LARGE }
    }

    /// Changes a chunk, and counts its memory again.
    fn change<T>(&mut self, at: usize, change: impl FnOnce(&mut Chunk) -> T) -> T {
        let chunk = &mut self.chunks[at];
        self.chunk_bytes -= chunk.allocated_bytes();
        let result = change(chunk);
        self.chunk_bytes += chunk.allocated_bytes();
        result
    }

    /// Adds the newest record, or the next one in a gap.
    pub fn push(&mut self, record: &RecordRef) {
        let rev = record.rev();
        let size = self.chunk_size();
        let mut end = match self.starts.last() {
            Some(last) if rev < *last => self.chunk_at(rev).expect("a gap follows a chunk") + 1,
            _ => self.chunks.len(),
        };
        let newest = self.chunks[..end].iter().rev().find_map(Chunk::last);
        assert!(newest.is_none_or(|newest| newest < rev), "revisions ascend");
        if !self.chunks[..end].last().is_some_and(|last| last.has_space(size, record)) {
            self.chunks.insert(end, Chunk::default());
            if let Some(full) = end.checked_sub(1) {
                let successor = self.chunks[full].successor(size);
                self.change(full, Chunk::close);
                self.change(end, |chunk| *chunk = successor);
            }
            self.starts.insert(end, rev);
            end += 1;
        }
        // Counting the memory of a chunk twice takes half as long as adding a record, which rarely changes it.
        if self.chunks[end - 1].allocates_for(record) {
            self.change(end - 1, |chunk| chunk.push(size, record));
        } else {
            self.chunks[end - 1].push(size, record);
        }
        self.bytes += self.chunks[end - 1].last_memory_bytes();
    }

    /// Begins a chunk for the records from `rev` on, so that earlier ones can still be added. At least one has to be,
    /// and no record may be removed until the gap is filled.
    pub fn leave_gap_before(&mut self, rev: Rev) {
        self.chunks.push(Chunk::default());
        self.starts.push(rev);
    }

    /// `last`: the last record in the gap.
    pub fn close_gap(&mut self, last: Rev) {
        self.close(self.chunk_at(last).expect("the record exists"));
    }

    /// Closes a chunk, unless it is the last one.
    fn close(&mut self, at: usize) {
        if at + 1 < self.chunks.len() {
            self.change(at, Chunk::close);
        }
    }

    /// Whether a long value at `rev` has an allocation of its own.
    pub fn is_open_at(&self, rev: Rev) -> bool {
        self.starts.last().is_some_and(|start| *start <= rev)
    }

    /// The record at `rev`.
    pub fn get(&self, rev: Rev) -> Option<RecordRef<'_>> {
        self.chunks[self.chunk_at(rev)?].get(rev)
    }

    /// The key of changes that are in the index.
    pub fn key_of(&self, changes: &Changes) -> &[u8] {
        self.get(changes.newest().rev()).expect("each change in the index has a record in the history").key
    }

    /// Detaches the record at `rev`, which must exist, from its lease.
    pub fn drop_lease(&mut self, rev: Rev) {
        let at = self.chunk_at(rev).expect("the record exists");
        self.change(at, |chunk| chunk.drop_lease(rev));
    }

    /// Removes the record at `rev`. Returns false if there is none.
    pub fn remove(&mut self, rev: Rev) -> bool {
        let Some(at) = self.chunk_at(rev) else { return false };
        let was_sparse = self.chunks[at].is_sparse();
        let Some(bytes) = self.change(at, |chunk| chunk.remove(rev)) else { return false };
        self.bytes -= bytes;
        if self.chunks[at].record_count() == 0 {
            self.pack_chunk(at);
        } else if self.chunks[at].is_sparse() && !was_sparse {
            self.sparse.insert(rev);
        }
        true
    }

    /// Continues to free the space of removed records. Returns true when no chunk is sparse. If a compaction did not
    /// remove all of its records first, it would copy many of them several times.
    pub fn pack(&mut self, work: &mut u32) -> bool {
        while *work > 0
            && let Some(rev) = self.sparse.pop_first()
        {
            // The chunk may have been emptied, or joined with another one.
            if let Some(at) = self.chunk_at(rev).filter(|at| self.chunks[*at].is_sparse()) {
                spend_bytes(work, self.pack_chunk(at));
                *work = work.saturating_sub(PACK_WORK);
            }
        }
        self.sparse.is_empty()
    }

    /// Returns how many bytes it has copied.
    fn pack_chunk(&mut self, at: usize) -> u64 {
        self.retired_bytes += self.chunks[at].shared_block_bytes();
        self.change(at, |chunk| chunk.pack(Chunk::default()));
        let at = self.join(at).unwrap_or(at);
        self.close(at);

        let copied_bytes = self.chunks[at].record_bytes() as u64;
        if self.empty_count > JOIN_DISTANCE_MAX.max(self.chunks.len() / 8) {
            self.drop_empty_chunks();
        }
        copied_bytes
    }

    /// Records from `rev` on, in order.
    pub fn iter_from(&self, rev: Rev) -> Iter<'_> {
        let mut chunks = self.chunks[self.chunk_at(rev).unwrap_or(0)..].iter();
        Iter { records: chunks.next().map(|chunk| chunk.records_from(rev)), chunks }
    }

    /// The position of the chunk that contains `rev` if any does.
    fn chunk_at(&self, rev: Rev) -> Option<usize> {
        let (first, last) = (self.starts.first()?, self.starts.last()?);
        let distance = |to: Rev| to.main.0.saturating_sub(first.main.0).max(0) as u64;
        let guess = if rev.main >= last.main {
            self.starts.len()
        } else {
            estimate::guess(distance(rev), distance(*last), self.starts.len())
        };
        estimate::position(guess, self.starts.len(), |at| self.starts[at] <= rev).checked_sub(1)
    }

    /// Joins a chunk that has become small with a neighbor if both fit in one, so that the number of chunks falls with
    /// that of the records. The last one stays as it is. Returns the position of the joined chunk.
    fn join(&mut self, at: usize) -> Option<usize> {
        let size = self.chunk_size();
        let last = self.chunks.len() - 1;
        if at == last || !self.chunks[at].is_small(size) {
            return None;
        }
        if self.chunks[at].record_count() == 0 {
            self.empty_count += 1;
            return None;
        }

        let is_used = |other: &usize| self.chunks[*other].record_count() > 0;
        let before = (at.saturating_sub(JOIN_DISTANCE_MAX)..at).rev().find(is_used);
        let after = (at + 1..last.min(at + 1 + JOIN_DISTANCE_MAX)).find(is_used);
        let pairs = [before.map(|before| (before, at)), after.map(|after| (at, after))];
        let fit =
            |(front, back): &(usize, usize)| self.chunks[*front].has_space_for(size, &self.chunks[*back]);
        let (front, back) = pairs.into_iter().flatten().find(fit)?;

        self.retired_bytes +=
            self.chunks[front].shared_block_bytes() + self.chunks[back].shared_block_bytes();
        let mut joined = self.change(front, std::mem::take);
        joined.pack(self.change(back, std::mem::take));
        self.change(back, |chunk| *chunk = joined);
        let start = self.starts[front];
        self.starts[front..=back].fill(start);
        self.empty_count += 1;
        Some(back)
    }

    fn drop_empty_chunks(&mut self) {
        let last = self.chunks.len() - 1;
        let all = std::mem::take(&mut self.chunks).into_iter().zip(std::mem::take(&mut self.starts));
        let used = all.enumerate().filter(|(at, (chunk, _))| *at == last || chunk.record_count() > 0);
        (self.chunks, self.starts) = used.map(|(_, chunk_and_start)| chunk_and_start).unzip();
        self.empty_count = 0;
    }

    /// Checks the shape, and counts the chunks that are not empty and their records.
    pub fn check(&self) -> (usize, usize) {
        let mut newest = None;
        for (at, (chunk, start)) in self.chunks.iter().zip(&self.starts).enumerate() {
            let waits = || self.sparse.iter().any(|rev| self.chunk_at(*rev) == Some(at));
            assert!(!chunk.is_sparse() || waits(), "a sparse chunk will be packed");
            let Some(first) = chunk.first() else { continue };
            assert!(newest < Some(*start) && *start <= first, "a chunk starts after the previous one");
            assert!(
                self.starts.get(at + 1).is_none_or(|next| next > start),
                "it is the last one with its start"
            );
            newest = chunk.last();
        }
        assert_eq!(
            self.chunks.iter().map(Chunk::check).sum::<u64>(),
            self.bytes,
            "it does not depend on what was removed"
        );
        assert_eq!(self.chunks.iter().map(Chunk::allocated_bytes).sum::<u64>(), self.chunk_bytes);
        let used: Vec<_> = self.chunks.iter().map(Chunk::record_count).filter(|count| *count > 0).collect();
        let last_is_empty = self.chunks.last().is_some_and(|last| last.record_count() == 0);
        assert_eq!(used.len() + self.empty_count + usize::from(last_is_empty), self.chunks.len());
        (used.len(), used.iter().sum())
    }
}

/// Records of the history, in order.
#[derive(Clone, Debug)]
pub(super) struct Iter<'a> {
    /// The rest of the current chunk.
    records: Option<Records<'a>>,
    chunks: std::slice::Iter<'a, Chunk>,
}

impl<'a> Iterator for Iter<'a> {
    type Item = RecordRef<'a>;

    fn next(&mut self) -> Option<RecordRef<'a>> {
        loop {
            if let Some(record) = self.records.as_mut()?.next() {
                return Some(record);
            }
            self.records = self.chunks.next().map(|chunk| chunk.records_from(Rev::default()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::ValueRef;
    use super::*;
    use crate::base::{LeaseId, Revision};

    /// About 200 of them fill a chunk.
    fn record(main: i64) -> RecordRef<'static> {
        let value = ValueRef::Copied(&[b'v'; 300]);
        RecordRef { main, sub: 0, key: b"k", value, create: main, version: 1, lease: LeaseId(0) }
    }

    fn mains_from(history: &History, main: i64) -> Vec<i64> {
        history.iter_from(Rev { main: Revision(main), sub: 0 }).map(|record| record.main).collect()
    }

    #[test]
    fn records_can_be_read_from_any_revision() {
        let mut history = History::default();
        (1..=2000).for_each(|main| history.push(&record(2 * main)));
        let (chunks, records) = history.check();
        assert!((9..12).contains(&chunks) && records == 2000, "{chunks} chunks");
        for from in (0..4002).step_by(7) {
            let expected: Vec<_> = (1..=2000).map(|main| 2 * main).filter(|&main| main >= from).collect();
            assert_eq!(mains_from(&history, from), expected);
        }
        assert_eq!(history.get(Rev { main: Revision(1024), sub: 0 }), Some(record(1024)));
        assert_eq!(history.get(Rev { main: Revision(1025), sub: 0 }), None);
    }

    #[test]
    fn chunks_are_joined_when_records_are_removed() {
        let mut history = History::default();
        let count = 20_000;
        (1..=count).for_each(|main| history.push(&record(main)));
        let before = history.check().0;
        for main in (1..=count).filter(|main| main % 64 != 0) {
            assert!(history.remove(Rev { main: Revision(main), sub: 0 }));
        }
        assert_eq!(history.check().0, before, "no record is copied until all are removed");
        while !history.pack(&mut 1) {}
        let (chunks, records) = history.check();
        assert_eq!(records as i64, count / 64);
        assert!(before > 50 && chunks <= 6, "{chunks} of {before} chunks for the records of two");
        assert_eq!(mains_from(&history, 100), (2..=count / 64).map(|n| 64 * n).collect::<Vec<_>>());
    }

    #[test]
    fn emptied_history_accepts_records() {
        let mut history = History::default();
        (1..=1000).for_each(|main| history.push(&record(main)));
        (1..=1000).for_each(|main| assert!(history.remove(Rev { main: Revision(main), sub: 0 })));
        assert!(!history.remove(Rev { main: Revision(7), sub: 0 }));
        assert_eq!((history.check(), history.bytes()), ((0, 0), 0));
        history.push(&record(1001));
        assert_eq!(mains_from(&history, 0), [1001]);
    }
}
