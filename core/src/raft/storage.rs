//! The log as raft-rs reads it: the entries since the last truncation, in memory.
//!
//! raft-rs treats everything in here as persisted. `DurabilityTracker` tracks what really is on disk.

use std::collections::VecDeque;

use bytes::BytesMut;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use crate::footprint::list_bytes;

/// Memory that an entry takes besides its data.
const ENTRY_OVERHEAD_BYTES: u64 = 96;
/// The queue of entries does not shrink while it is about this short.
const ENTRIES_CAPACITY: usize = 1024;
/// Consecutive entries share an allocation of up to this length, which is freed with the last of them.
const SHARED_BYTES: usize = 16 << 10;

/// Log entries after `truncated`, the hard state, and the configuration.
/// Invariant: `entries[i].index == truncated.0 + 1 + i`.
pub struct RaftStorage {
    /// Index and term of the last removed entry.
    truncated: (u64, u64),
    entries: VecDeque<Entry>,
    bytes: u64,
    pub hard: HardState,
    /// The configuration as of the last applied entry.
    pub conf: ConfState,
    /// Index and term of the last applied entry: a snapshot would contain the state up to there.
    applied: (u64, u64),
}

impl RaftStorage {
    /// The log after a checkpoint at `truncated` (index and term), whose configuration is `conf`.
    pub fn new(truncated: (u64, u64), hard: HardState, conf: ConfState) -> RaftStorage {
        RaftStorage { truncated, entries: VecDeque::new(), bytes: 0, hard, conf, applied: truncated }
    }

    /// Adds the entries that end with the last applied one to an empty log. Of the first one, only the term is kept.
    pub fn keep_applied(&mut self, mut entries: impl Iterator<Item = Entry>) {
        assert!(self.entries.is_empty(), "later entries are appended afterwards");
        let Some(first) = entries.next() else { return };
        self.truncated = (first.index, first.term);
        self.append(entries.collect());
        assert_eq!(self.last(), self.applied.0, "the log has no gap");
    }

    /// Records that the state contains all entries up to this index and term.
    pub fn on_applied(&mut self, index: u64, term: u64) {
        self.applied = (index, term);
    }

    /// Replaces the whole log with a snapshot.
    pub fn replace(&mut self, index: u64, term: u64, conf: ConfState) {
        assert!(index > self.truncated.0, "raft-rs accepts no snapshot from before the log");
        self.truncated = (index, term);
        self.entries.clear();
        self.bytes = 0;
        self.conf = conf;
    }

    /// Appends entries, after removing all existing ones from the first new index on.
    pub fn append(&mut self, mut entries: Vec<Entry>) {
        own_data(&mut entries);
        let Some(first) = entries.first() else { return };
        assert!(first.index > self.truncated.0, "raft-rs overwrites no truncated entry");
        let keep = (first.index - self.truncated.0 - 1) as usize;
        assert!(keep <= self.entries.len(), "raft-rs leaves no gap in the log");
        for removed in self.entries.drain(keep..) {
            self.bytes -= cost(&removed);
        }
        for entry in entries {
            assert_eq!(entry.index, self.truncated.0 + 1 + self.entries.len() as u64);
            self.bytes += cost(&entry);
            self.entries.push_back(entry);
        }
    }

    pub fn allocated_bytes(&self) -> u64 {
        let data_bytes = self.bytes - self.entries.len() as u64 * ENTRY_OVERHEAD_BYTES;
        // An eighth is lost to the sizes of blocks, and to their counters.
        data_bytes + data_bytes / 8 + list_bytes::<Entry>(self.entries.capacity())
    }

    /// Whether the entries take more memory than `bytes_max`.
    pub fn exceeds(&self, bytes_max: u64) -> bool {
        self.bytes > bytes_max
    }

    /// Bytes of the entries up to `index`. Walks over the later ones.
    pub fn bytes_through(&self, index: u64) -> u64 {
        let later = self.entries.iter().rev().take_while(|entry| entry.index > index);
        self.bytes - later.map(cost).sum::<u64>()
    }

    /// Removes entries up to `index`, oldest first, until at most `bytes_max` bytes remain. Entries after `floor` are
    /// only removed while more than `lag_bytes_max` remain.
    pub fn truncate_to(&mut self, index: u64, bytes_max: u64, floor: u64, lag_bytes_max: u64) {
        while let Some(first) = self.entries.front() {
            let limit = if first.index > floor { bytes_max.max(lag_bytes_max) } else { bytes_max };
            if first.index > index || self.bytes <= limit {
                break;
            }
            self.truncated = (first.index, first.term);
            self.bytes -= cost(first);
            self.entries.pop_front();
        }
        if self.entries.capacity() > 4 * self.entries.len().max(ENTRIES_CAPACITY) {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    /// `None`: the entry is not in memory.
    pub fn get(&self, index: u64) -> Option<&Entry> {
        self.entries.get(usize::try_from(index.checked_sub(self.truncated.0 + 1)?).ok()?)
    }

    fn last(&self) -> u64 {
        self.truncated.0 + self.entries.len() as u64
    }

    fn position(&self, index: u64) -> usize {
        (index - self.truncated.0 - 1) as usize
    }

    pub fn assert_invariants(&self) {
        assert!(self.entries.back().is_none_or(|last| last.index == self.last()), "the log has no gap");
        assert_eq!(self.entries.is_empty(), self.bytes == 0, "the size counts each entry once");
    }
}

/// Copies the data of entries. As a slice, each would keep the whole buffer in which it has arrived or was read.
fn own_data(entries: &mut [Entry]) {
    let is_short = |len: &usize| *len <= SHARED_BYTES / 8;
    let mut remaining_bytes: usize = entries.iter().map(|entry| entry.data.len()).filter(is_short).sum();
    let mut buffer = BytesMut::new();
    for entry in entries {
        let len = entry.data.len();
        if !is_short(&len) {
            entry.data = entry.data.to_vec().into();
            continue;
        }
        if buffer.capacity() < len {
            buffer = BytesMut::with_capacity(remaining_bytes.min(SHARED_BYTES));
        }
        buffer.extend_from_slice(&entry.data);
        entry.data = buffer.split().freeze();
        remaining_bytes -= len;
    }
}

fn cost(entry: &Entry) -> u64 {
    entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES
}

impl Storage for RaftStorage {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState { hard_state: self.hard.clone(), conf_state: self.conf.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.truncated.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last() + 1, "raft-rs reads no entry beyond the last");
        let max_size = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0;
        let slice = self.entries.range(self.position(low)..self.position(high));
        let within = slice.take_while(|entry| {
            let first = size == 0;
            size += cost(entry);
            first || size <= max_size
        });
        Ok(within.cloned().collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.truncated.0 {
            return Ok(self.truncated.1);
        }
        if index < self.truncated.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let entry = self.entries.get(self.position(index));
        entry.map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.truncated.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    /// Returns only the metadata. The node sends the state itself, and this announcement with its last chunk.
    fn snapshot(&self, _request_index: u64, _to: u64) -> Result<Snapshot> {
        let (index, term) = self.applied;
        if index == 0 {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index, term);
        *metadata.mut_conf_state() = self.conf.clone();
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        Entry { index, term, ..Entry::default() }
    }

    fn storage(entries: &[(u64, u64)]) -> RaftStorage {
        let mut storage = RaftStorage::new((0, 0), HardState::default(), ConfState::default());
        storage.append(entries.iter().map(|(index, term)| entry(*index, *term)).collect());
        storage
    }

    #[test]
    fn append_of_a_later_term_overwrites_the_tail() {
        let mut storage = storage(&[(1, 1), (2, 1), (3, 1)]);
        storage.append(vec![entry(2, 2)]);
        assert_eq!(storage.last_index(), Ok(2));
        assert_eq!(storage.term(2), Ok(2));
    }

    #[test]
    fn truncation_keeps_the_term_of_the_last_removed_entry() {
        let mut storage = storage(&[(1, 1), (2, 3), (3, 3)]);
        storage.truncate_to(2, 0, 9, 0);
        assert_eq!(storage.first_index(), Ok(3));
        assert_eq!(storage.term(2), Ok(3));
        assert!(matches!(storage.term(1), Err(Error::Store(StorageError::Compacted))));
    }

    #[test]
    fn truncation_keeps_the_given_number_of_bytes() {
        let mut storage = storage(&[(1, 1), (2, 1), (3, 1)]);
        storage.truncate_to(3, 2 * ENTRY_OVERHEAD_BYTES, 9, 0);
        assert_eq!(storage.first_index(), Ok(2));
    }

    #[test]
    fn bytes_are_counted_up_to_an_index() {
        let storage = storage(&[(1, 1), (2, 1), (3, 1)]);
        let entries_through = |index| storage.bytes_through(index) / ENTRY_OVERHEAD_BYTES;
        assert_eq!([0, 1, 3, 9].map(entries_through), [0, 1, 3, 3]);
        assert!(storage.exceeds(3 * ENTRY_OVERHEAD_BYTES - 1) && !storage.exceeds(3 * ENTRY_OVERHEAD_BYTES));
    }

    /// `floor` is the last entry that all connected followers have. Later ones stay until the larger limit is reached.
    #[test]
    fn entries_needed_by_a_follower_are_kept_longer() {
        let of_four = || storage(&[(1, 1), (2, 1), (3, 1), (4, 1)]);
        let first_kept = |floor, lag_entries: u64| {
            let mut storage = of_four();
            storage.truncate_to(4, ENTRY_OVERHEAD_BYTES, floor, lag_entries * ENTRY_OVERHEAD_BYTES);
            storage.first_index()
        };
        assert_eq!(first_kept(4, 9), Ok(4), "no follower needs the entries");
        assert_eq!(first_kept(1, 9), Ok(2), "all entries after the floor are kept");
        assert_eq!(first_kept(1, 2), Ok(3), "the larger limit is reached");
    }

    #[test]
    fn entries_are_limited_by_size_but_at_least_one_is_returned() {
        let storage = storage(&[(1, 1), (2, 1), (3, 1)]);
        let read = |low, high, max_size: u64| {
            storage
                .entries(low, high, Some(max_size), GetEntriesContext::empty(false))
                .map(|entries| entries.len())
        };
        assert_eq!(read(1, 4, 0), Ok(1));
        assert_eq!(read(1, 4, 2 * ENTRY_OVERHEAD_BYTES), Ok(2));
        assert_eq!(read(2, 4, u64::MAX), Ok(2));
        assert!(read(0, 4, 0).is_err());
        assert_eq!(storage.term(4), Err(Error::Store(StorageError::Unavailable)));
    }
}
