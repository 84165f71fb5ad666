//! Removes compacted revisions, in slices.
//!
//! A compaction visits the index in key order and skips each subtree that has not changed since the previous
//! compaction. So it takes as long as there were changes, not as long as there are keys. It reads memory mostly in
//! order, except for the removed records.

use super::index::IndexPosition;
use super::node::NODE_MAX;
use super::record::{Point, RecordRef, Rev};
use super::walk::WalkItem;
use super::{Mvcc, Resume};
use crate::base::{Key, KeyRange, Revision};
use crate::stamp::Row;

/// The compact revision, and how far the removal of older records is.
#[derive(Debug)]
pub(super) struct Compaction {
    /// -1 if there was never a compaction.
    revision: Revision,
    /// The revision of the last compaction whose records have all been removed.
    finished: Revision,
    pass: Option<Pass>,
    /// Number of records that this process has removed.
    removed: u64,
}

/// A pass over the index. Its target does not change, even if there is another compaction meanwhile: otherwise frequent
/// compactions could keep it from ever reaching the last keys.
#[derive(Debug)]
struct Pass {
    target: Revision,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Records are removed, from this key on; `None`: from the first key.
    Removing(Option<Resume>),
    /// Their space is freed.
    Packing,
}

impl Compaction {
    /// Compacted at `revision`, with all old records removed.
    pub fn finished(revision: Revision) -> Compaction {
        Compaction { revision, finished: revision, pass: None, removed: 0 }
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Whether the removed records are exactly those that a compaction at `revision` removes.
    pub fn is_finished_at(&self, revision: Revision) -> bool {
        self.finished == revision && self.pass.is_none()
    }
}

impl Mvcc {
    /// The oldest readable revision; -1 if there was never a compaction.
    pub fn compact_revision(&self) -> i64 {
        self.compaction.revision.0
    }

    /// Compacts at `rev`, which must be after the last compact revision and not after the current one. Older revisions
    /// become unreadable immediately; `compact_step` removes their records.
    pub fn compact(&mut self, rev: i64) {
        let rev = Revision(rev);
        assert!(rev > self.compaction.revision, "compact revisions ascend");
        assert!(rev <= self.revision, "a future revision cannot be compacted");
        self.compaction.revision = rev;
    }

    /// Whether there are records left to remove.
    pub fn is_compacting(&self) -> bool {
        self.compaction.finished < self.compaction.revision
    }

    /// Number of records that compactions have removed from this store.
    pub fn compacted_records(&self) -> u64 {
        self.compaction.removed
    }

    /// Whether the removed records are exactly those that a compaction at `compact_revision` removes.
    pub fn is_compacted_at(&self, compact_revision: i64) -> bool {
        self.compaction.is_finished_at(Revision(compact_revision))
    }

    /// Whether `record` counts as kept after a compaction at `compact_revision`. A tombstone at that very revision does
    /// not, because earlier releases removed it. `is_clean`: the result of `is_compacted_at`.
    pub(crate) fn is_kept(&self, record: &RecordRef, compact_revision: Revision, is_clean: bool) -> bool {
        if record.revision() > compact_revision {
            return true;
        }
        let point = Point::after(compact_revision);
        if record.is_tombstone() || self.is_hidden(record.key, point) {
            return false;
        }
        let newest = || self.index.get(record.key, &self.history)?.at(point);
        is_clean || newest().is_some_and(|newest| newest.rev() == record.rev())
    }

    /// Continues to remove old records. Returns true when none is left. `work`: one unit for each visited key or
    /// subtree, and one for each removed record. Nothing is removed while `is_deleting`.
    pub fn compact_step(&mut self, work: &mut u32) -> bool {
        while self.is_compacting() {
            if *work == 0 || self.is_deleting() {
                return false;
            }
            let target = self.compaction.revision;
            let Pass { target, stage } =
                self.compaction.pass.take().unwrap_or(Pass { target, stage: Stage::Removing(None) });
            if let Stage::Removing(resume) = stage
                && let Some(found) = self.find_obsolete(target, resume, work)
            {
                let position = self.index.locate(&found.key, &self.history);
                let stage = Stage::Removing(Some(self.trim(&position, NODE_MAX, target, work)));
                self.compaction.pass = Some(Pass { target, stage });
            } else if self.history.pack(work) && self.pack_stamps(work) {
                self.compaction.finished = target;
            } else {
                self.compaction.pass = Some(Pass { target, stage: Stage::Packing });
            }
        }
        true
    }

    /// Continues to drop the stamps of revisions without a record. Returns true when that is done.
    fn pack_stamps(&mut self, work: &mut u32) -> bool {
        let Mvcc { history, stamps, .. } = self;
        stamps.revisions.pack(work, |main| {
            history.iter_from(Rev { main, sub: 0 }).next().is_some_and(|record| record.revision() == main)
        })
    }

    /// The stamps that every member has, however far its compaction is.
    pub(crate) fn kept_stamps(&self) -> impl Iterator<Item = Row> {
        let compacted = self.compaction.revision;
        let is_clean = self.compaction.is_finished_at(compacted);
        self.stamps.revisions.rows_from(Revision(0)).filter(move |row| {
            let mut records = self.history(row.revision.0, 0).take_while(|it| it.revision() == row.revision);
            row.revision >= compacted || records.any(|record| self.is_kept(&record, compacted, is_clean))
        })
    }

    /// Removes all records of `key` that a compaction at the compact revision removes.
    pub(super) fn trim_restored(&mut self, key: &[u8]) {
        let position = self.index.locate(key, &self.history);
        self.trim(&position, 1, self.compaction.revision, &mut u32::MAX.clone());
        self.history.pack(&mut u32::MAX.clone());
    }

    /// Finds the next key that has records to remove; `None` if there is none. Also stops when `work` is used up.
    fn find_obsolete(&self, target: Revision, resume: Option<Resume>, work: &mut u32) -> Option<Resume> {
        let range = KeyRange::all();
        let (bound, after) = super::bound_of(resume.as_ref());
        let mut walk = self.index.walk(&range, bound, after, &self.history);
        // The previous compaction kept tombstones at its own revision, which have to be removed now.
        let unchanged_before = self.compaction.finished;
        while let Some(item) = walk.next(|child| child.main_max < unchanged_before) {
            let is_obsolete = matches!(item, WalkItem::Key(changes) if changes.has_obsolete(target));
            if *work == 0 || is_obsolete {
                return Some(Resume { key: item.bound(&self.history), after: false });
            }
            *work -= 1;
        }
        None
    }

    /// Removes the records that a compaction at `target` removes, from the key at `position` on, of at most `count_max`
    /// keys in its leaf. So a key is only read where this ends: it returns where the compaction continues.
    fn trim(
        &mut self,
        position: &IndexPosition,
        count_max: usize,
        target: Revision,
        work: &mut u32,
    ) -> Resume {
        let Mvcc { index, history, compaction, groups, stamps, .. } = self;
        let mut removed: Vec<Rev> = Vec::new();
        let mut emptied = Vec::new();
        let mut freed_bytes = 0;
        let keys = index.leaf_mut(position);
        let mut slot = position.slot();
        let end = keys.len().min(position.slot() + count_max);
        while slot < end && *work > 0 {
            *work -= 1;
            let before = removed.len();
            // A step may end within a key that has a long history.
            let removed_max = before + (*work).max(1) as usize;
            freed_bytes += keys[slot].allocated_bytes();
            keys[slot].trim(target, removed_max, &mut removed);
            freed_bytes -= keys[slot].allocated_bytes();
            *work = work.saturating_sub((removed.len() - before) as u32);
            if keys[slot].is_obsolete(target) {
                removed.push(keys[slot].newest().rev());
                emptied.push(slot);
            } else if keys[slot].has_obsolete(target) {
                break;
            }
            slot += 1;
        }
        let after = slot == end;
        let key = Key::from(history.key_of(&keys[slot - usize::from(after)]));
        index.allocated_bytes -= freed_bytes;
        index.remove(position, &emptied, history);
        for rev in &removed {
            if groups.is_used()
                && let Some(record) = history.get(*rev)
            {
                groups.remove(&record);
            }
            assert!(history.remove(*rev), "each change in the index has a record in the history");
            stamps.revisions.on_removed(rev.main);
        }
        compaction.removed += removed.len() as u64;
        Resume { key, after }
    }
}
