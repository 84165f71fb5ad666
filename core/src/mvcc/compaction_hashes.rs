//! Hashes of the data at each compaction, which members compare to detect corruption.
//!
//! The hash covers everything up to the compacted revision, and is computed before anything is removed. So members with
//! equal data get equal hashes, even if they compact at different times.

use std::collections::VecDeque;

use super::{HashRun, Mvcc};
use crate::sizes::Sizes;

/// The hash recorded at a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionHash {
    /// The revision of the compaction.
    pub revision: i64,
    /// The compact revision before it.
    pub compact_revision: i64,
    pub hash: u32,
}

/// The newest hashes since the process started, and the one being computed.
#[derive(Debug, Default)]
pub struct CompactionHashes {
    /// Ascending by revision.
    hashes: VecDeque<CompactionHash>,
    run: Option<(CompactionHash, HashRun)>,
    pub(crate) sizes: Sizes,
}

impl CompactionHashes {
    /// Starts to compute the hash of a compaction at `revision`, after all records of the previous one, at `before`,
    /// have been removed. `Mvcc::compact_step` must wait until `step` returns the hash.
    pub fn begin(&mut self, revision: i64, before: i64) {
        self.begin_with(revision, before, HashRun::new(revision, before));
    }

    /// Like `begin`, with a hash that has just been started.
    pub(crate) fn begin_with(&mut self, revision: i64, before: i64, run: HashRun) {
        let hash = CompactionHash { revision, compact_revision: before, hash: 0 };
        self.run = Some((hash, run));
    }

    pub fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// Continues, and returns the hash when it is complete.
    pub fn step(&mut self, kv: &Mvcc, work: &mut u32) -> Option<CompactionHash> {
        let (mut computed, run) = self.run.as_mut().map(|(computed, run)| (*computed, run))?;
        computed.hash = run.step(kv, work)?;
        self.run = None;
        self.hashes.push_back(computed);
        if self.hashes.len() > self.sizes.compaction_hashes_max as usize {
            self.hashes.pop_front();
        }
        Some(computed)
    }

    /// The hash of the compaction at `revision`, if it is still kept.
    pub fn at(&self, revision: i64) -> Option<CompactionHash> {
        self.hashes.iter().find(|hash| hash.revision == revision).copied()
    }

    /// The compact revision before the compaction at `revision`, while the hash of that is being computed.
    pub fn under_way(&self, revision: i64) -> Option<i64> {
        let (computed, _) = self.run.as_ref()?;
        (computed.revision == revision).then_some(computed.compact_revision)
    }

    /// The hash that is being computed for the compaction at `revision`, as far as it has come.
    pub(crate) fn run_of(&self, revision: i64) -> Option<HashRun> {
        self.run.as_ref().filter(|(computed, _)| computed.revision == revision).map(|(_, run)| run.clone())
    }

    /// The newest compaction before `revision` and after `above`.
    pub fn below(&self, revision: i64, above: i64) -> Option<CompactionHash> {
        let newest = self.hashes.iter().rev().find(|hash| hash.revision < revision);
        newest.filter(|hash| hash.revision > above).copied()
    }

    /// Forgets all hashes, because the store was replaced.
    pub fn clear(&mut self) {
        *self = CompactionHashes { sizes: self.sizes, ..CompactionHashes::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::LeaseId;

    fn put(kv: &mut Mvcc, key: &[u8], value: &'static [u8]) {
        kv.begin();
        kv.put(key, value, LeaseId(0));
        kv.end();
    }

    fn compacted(
        values: &[&'static [u8]],
        revision: i64,
        work_max: u32,
    ) -> (CompactionHashes, CompactionHash) {
        let mut kv = Mvcc::new();
        values.iter().for_each(|value| put(&mut kv, b"k", value));
        let mut hashes = CompactionHashes::default();
        kv.compact(revision);
        hashes.begin(revision, -1);
        // Changes after the compacted revision do not count.
        put(&mut kv, b"later", b"v");
        loop {
            if let Some(computed) = hashes.step(&kv, &mut work_max.clone()) {
                assert!(!hashes.is_running());
                return (hashes, computed);
            }
        }
    }

    #[test]
    fn equal_histories_have_equal_hashes() {
        let (_, whole) = compacted(&[b"1", b"2", b"3"], 3, 100);
        let (_, sliced) = compacted(&[b"1", b"2", b"3"], 3, 1);
        let (_, longer) = compacted(&[b"1", b"2", b"4"], 3, 100);
        let (_, other) = compacted(&[b"0", b"2", b"3"], 3, 100);
        assert_eq!((whole, whole), (sliced, longer));
        assert_ne!(whole.hash, other.hash, "the hash covers records that the compaction will remove");
    }

    #[test]
    fn newest_hashes_are_kept() {
        let (mut hashes, first) = compacted(&[b"1", b"2"], 2, 100);
        assert_eq!((hashes.at(2), hashes.below(3, 1)), (Some(first), Some(first)));
        assert_eq!((hashes.at(3), hashes.below(2, 1), hashes.below(3, 2)), (None, None, None));
        let kv = Mvcc::new();
        for revision in 3..=2 + i64::from(Sizes::default().compaction_hashes_max) {
            hashes.begin(revision, revision - 1);
            hashes.step(&kv, &mut 100);
        }
        assert_eq!(hashes.at(2), None);
        assert_eq!(
            hashes.below(i64::MAX, 2).map(|computed| computed.revision),
            Some(2 + i64::from(Sizes::default().compaction_hashes_max))
        );
    }
}
