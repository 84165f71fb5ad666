//! The multi-version store: all keys, with every revision since the last compaction, in memory.
//!
//! There are two views of the same changes. `history` contains the records in the order of the changes, packed into
//! chunks; `index` finds the changes of a key and counts keys. Readers copy keys and short values, and share long ones.
//!
//! Cost with a million keys of 35 bytes and values of 256: a record takes 16 bytes besides them, and the index 23, so
//! 330 bytes a key. A put makes no allocation here, unless its value is long. It searches the index once and reads the
//! previous record of the key. A count, or a page with its count, takes O(log keys) if nothing in the range has changed
//! after the revision that is read. A compaction visits the parts of the index that have changed since the previous
//! one, and reads each record that it removes.

mod changes;
mod chunk;
mod compaction;
mod compaction_hashes;
mod deletion;
mod estimate;
mod groups;
mod hash;
mod history;
mod index;
mod invariants;
mod node;
mod packed;
mod record;
mod slot;
mod sorted;
mod usage;
mod walk;

#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use crate::base::{Key, KeyRange, LeaseId, Revision};
use crate::stamp::Stamps;
use crate::work::spend_bytes;
use changes::Change;
use compaction::Compaction;
pub use compaction_hashes::{CompactionHash, CompactionHashes};
use deletion::Deletion;
pub(crate) use groups::GroupSizes;
pub use hash::HashRun;
use history::History;
use index::{Index, IndexPosition};
pub(crate) use record::Point;
use record::Rev;
pub use record::{Record, RecordRef, ValueRef};
pub(crate) use usage::{copy_bytes, put_bytes, put_size};
use walk::{Walk, WalkItem};

/// The store.
///
/// A change belongs to the open revision (from `begin` to `end`). Readers do not see it unless they request revision
/// `revision() + 1`. Callers have compared the revisions that they request with `compact_revision()`.
#[derive(Debug)]
pub struct Mvcc {
    index: Index,
    history: History,
    compaction: Compaction,
    deletion: Option<Deletion>,
    usage: usage::Usage,
    groups: groups::Groups,
    /// They are part of the store because a compaction removes them with their records.
    pub stamps: Stamps,
    /// The last finished main revision.
    revision: Revision,
    /// Number of changes in the open revision; `None` if none is open.
    open: Option<u32>,
}

/// Where a scan or count continues, even if keys have changed meanwhile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resume {
    key: Key,
    /// Whether `key` itself has been visited.
    after: bool,
}

impl Default for Mvcc {
    fn default() -> Mvcc {
        Mvcc::new()
    }
}

impl Mvcc {
    /// An empty store: revision 1, never compacted, as in etcd.
    pub fn new() -> Mvcc {
        Mvcc::restore(1, -1)
    }

    /// An empty store that will be filled by `restore_record`.
    pub fn restore(revision: i64, compact_revision: i64) -> Mvcc {
        Mvcc {
            index: Index::default(),
            history: History::default(),
            compaction: Compaction::finished(Revision(compact_revision)),
            deletion: None,
            usage: usage::Usage::default(),
            groups: groups::Groups::default(),
            stamps: Stamps::default(),
            revision: Revision(revision),
            open: None,
        }
    }

    /// Adds a record of a checkpoint, in the order of (main, sub), and not after `revision()`. Records that a
    /// compaction at `compact_revision` removes are removed immediately, so that none is needed afterwards.
    pub fn restore_record(&mut self, record: &RecordRef) {
        assert!(self.open.is_none(), "records are restored before the first write");
        assert!(record.revision() <= self.revision, "a record belongs to a finished revision");
        let rev = record.rev();
        let position = self.index.locate(record.key, &self.history);
        // The first change of a key is kept, unless it is a tombstone.
        let may_be_obsolete =
            rev.main <= self.compaction.revision() && (position.found || record.is_tombstone());
        self.add(&position, record);
        if may_be_obsolete {
            self.trim_restored(record.key);
        }
    }

    /// Detaches `key`, which must exist, from its lease, while a store is being restored.
    pub fn drop_lease(&mut self, key: &[u8]) {
        let newest = self.index.get(key, &self.history).expect("a live key is in the index").newest();
        self.history.drop_lease(newest.rev());
    }

    /// The last finished main revision.
    pub fn revision(&self) -> i64 {
        self.revision.0
    }

    /// `revision`, with its type.
    pub(crate) fn current(&self) -> Revision {
        self.revision
    }

    /// `compact_revision`, with its type.
    pub(crate) fn compacted(&self) -> Revision {
        self.compaction.revision()
    }

    /// Continues at a later revision. Those in between never exist here, since a lost cluster may have used them.
    pub(crate) fn skip_to(&mut self, revision: Revision) {
        assert!(self.open.is_none(), "revisions are skipped between two entries");
        assert!(revision >= self.revision, "revisions never fall");
        self.revision = revision;
        self.stamps.clock.miss_revision();
    }

    /// If this revision was skipped: the first later one that was not. Every other one has a change, or precedes one.
    /// So the caller must know that the changes from this revision on have not been removed.
    pub(crate) fn end_of_skip(&self, revision: Revision) -> Option<Revision> {
        if revision <= Revision(1) || revision >= self.revision {
            return None;
        }

        let next_change = self.history(revision.0, 0).next();
        let end = next_change.map_or(self.revision, |record| record.revision().previous());
        (revision < end).then_some(end)
    }

    /// The revision that a compacted watch is told. Its client reads the keys there and watches from the next one, so
    /// neither may have been skipped.
    pub(crate) fn revision_to_resume_at(&self) -> Revision {
        self.end_of_skip(self.compacted().next())
            .or(self.end_of_skip(self.compacted()))
            .unwrap_or(self.compacted())
    }

    /// Opens the main revision `revision() + 1`.
    pub fn begin(&mut self) {
        assert!(self.open.is_none(), "one revision is open at a time");
        self.open = Some(0);
    }

    /// Number of changes in the open revision.
    pub fn changes(&self) -> u32 {
        self.open.expect("a revision is open")
    }

    /// The point after the changes that the open revision has so far.
    pub(crate) fn point(&self) -> Point {
        Point { next: Rev { main: self.revision.next(), sub: self.changes() } }
    }

    /// Closes the open revision. Returns true if it contains changes. Otherwise it is not used, and the next one gets
    /// its number.
    pub fn end(&mut self) -> bool {
        let changes = self.open.take().expect("a revision is open");
        if changes > 0 {
            self.revision = self.revision.next();
        }
        changes > 0
    }

    /// Sets `key`, which must be writable, and returns its previous record if the key existed.
    pub fn put(&mut self, key: &[u8], value: &[u8], lease: LeaseId) -> Option<RecordRef<'_>> {
        assert!(self.is_writable(key), "a put follows the tombstone of its key");
        let Rev { main: Revision(main), sub } = self.next_rev();
        let position = self.index.locate(key, &self.history);
        let before = self.newest_at(&position);
        let (create, version) = before.map_or((main, 1), |old| (old.create, old.version + 1));
        let value = ValueRef::Copied(value);
        self.add(&position, &RecordRef { main, sub, key, value, create, version, lease })
    }

    /// Deletes `key`, and returns its previous record; `None` if the key did not exist.
    pub fn delete(&mut self, key: &[u8]) -> Option<RecordRef<'_>> {
        let position = self.index.locate(key, &self.history);
        if !position.found || !self.index.changes(&position).newest().live || !self.is_writable(key) {
            return None;
        }
        let rev = self.next_rev();
        self.add(&position, &RecordRef::tombstone(rev, key))
    }

    /// The record of `key` at revision `rev`, if the key existed then.
    pub fn get(&self, key: &[u8], rev: i64) -> Option<RecordRef<'_>> {
        let point = Point::after(Revision(rev));
        let change = self.index.get(key, &self.history)?.live_at(point)?;
        (!self.is_hidden(key, point)).then(|| self.record(change))
    }

    /// Whether `key` was put or deleted at `revision`, and the compaction at the compact revision keeps that change.
    pub(crate) fn has_change(&self, key: &[u8], revision: Revision) -> bool {
        let point = Point::after(revision.max(self.compacted()));
        let newest = self.index.get(key, &self.history).and_then(|changes| changes.at(point));
        let Some(mut change) = newest.filter(|_| revision <= self.revision) else { return false };

        if let Some(deletion) = self.deletion.as_ref().filter(|_| change.live && self.is_hidden(key, point)) {
            change = Change { main: deletion.revision(), live: false, ..change };
        }
        change.main == revision && (change.live || revision >= self.compacted())
    }

    /// Visits the keys of `range` that exist at revision `rev`, in order, from `from` on. Returns `None` at the end of
    /// the range; `Some` if `visit` has stopped the scan or `work` is used up: one unit for each visited key
    /// or subtree, and more for long keys and values.
    pub fn scan(
        &self,
        range: &KeyRange,
        rev: i64,
        from: Option<&Resume>,
        work: &mut u32,
        visit: &mut dyn FnMut(RecordRef) -> ControlFlow<()>,
    ) -> Option<Resume> {
        self.scan_at(range, Point::after(Revision(rev)), from, work, visit)
    }

    /// Like `scan`, at a point that may be inside a revision.
    pub(crate) fn scan_at(
        &self,
        range: &KeyRange,
        point: Point,
        from: Option<&Resume>,
        work: &mut u32,
        visit: &mut dyn FnMut(RecordRef) -> ControlFlow<()>,
    ) -> Option<Resume> {
        let rev = point.revision();
        self.walk_visible(range, point, from, |mut walk| {
            while let Some(item) = walk.next(|child| child.live == 0 && child.main_max <= rev) {
                if *work == 0 {
                    return Some(Resume { key: item.bound(&self.history), after: false });
                }
                *work -= 1;
                let WalkItem::Key(changes) = item else { continue };
                let Some(change) = changes.live_at(point) else { continue };
                let record = self.record(change);
                spend_bytes(work, record.bytes());
                if visit(record).is_break() {
                    return Some(Resume { key: Key::from(record.key), after: true });
                }
            }
            None
        })
    }

    /// Adds the number of keys in `range` that exist at revision `rev` to `total`, from `from` on. Returns `None` when
    /// all are counted, and `Some` if `work` is used up: one unit for each visited key, or for each subtree without a
    /// change after `rev`.
    pub fn count(
        &self,
        range: &KeyRange,
        rev: i64,
        from: Option<&Resume>,
        work: &mut u32,
        total: &mut i64,
    ) -> Option<Resume> {
        self.count_at(range, Point::after(Revision(rev)), from, work, total)
    }

    /// Like `count`, at a point that may be inside a revision.
    pub(crate) fn count_at(
        &self,
        range: &KeyRange,
        point: Point,
        from: Option<&Resume>,
        work: &mut u32,
        total: &mut i64,
    ) -> Option<Resume> {
        let rev = point.revision();
        self.walk_visible(range, point, from, |mut walk| {
            while let Some(item) = walk.next(|child| child.main_max <= rev) {
                if *work == 0 {
                    return Some(Resume { key: item.bound(&self.history), after: false });
                }
                *work -= 1;
                *total += match item {
                    WalkItem::Subtree(child) => child.live as i64,
                    WalkItem::Key(changes) => i64::from(changes.live_at(point).is_some()),
                };
            }
            None
        })
    }

    /// Passes `read` a walk over each part of `range` that is not hidden at `point`, until it returns where to
    /// continue.
    fn walk_visible(
        &self,
        range: &KeyRange,
        point: Point,
        from: Option<&Resume>,
        mut read: impl FnMut(Walk) -> Option<Resume>,
    ) -> Option<Resume> {
        let (bound, after) = bound_of(from);
        let mut read_part = |part: &KeyRange| {
            read(self.index.walk(part, bound, after && *bound >= *part.start, &self.history))
        };
        match self.hidden_range(point) {
            None => read_part(range),
            Some(hidden) => range.without(hidden).iter().flatten().find_map(read_part),
        }
    }

    /// The records of finished revisions from (`from_main`, `from_sub`) on, in the order of (main, sub), except for
    /// compacted ones.
    pub fn history(&self, from_main: i64, from_sub: u32) -> impl Iterator<Item = RecordRef<'_>> {
        let last = self.revision;
        let from = Rev { main: Revision(from_main), sub: from_sub };
        let mut written = self.history.iter_from(from);
        let mut completed =
            self.deletion.as_ref().map(|deletion| Box::new(deletion.records_from(from, self)));
        let next = move || completed.as_mut().map_or_else(|| written.next(), Iterator::next);
        std::iter::from_fn(next).take_while(move |record| record.revision() <= last)
    }

    /// Number of existing keys, including the changes of the open revision.
    pub fn live_keys(&self) -> u64 {
        self.index.live() - self.deletion.as_ref().map_or(0, Deletion::missing_count)
    }

    /// The size of all records for the quota, including old revisions.
    pub fn bytes(&self) -> u64 {
        self.history.bytes()
    }

    /// The newest record of the key at `position`, if the key exists.
    fn newest_at(&self, position: &IndexPosition) -> Option<RecordRef<'_>> {
        let newest = position.found.then(|| self.index.changes(position).newest())?;
        newest.live.then(|| self.record(newest))
    }

    /// Counts the next change of the open revision, and returns its revision.
    fn next_rev(&mut self) -> Rev {
        let changes = self.open.as_mut().expect("a revision is open");
        let rev = Rev { main: self.revision.next(), sub: *changes };
        *changes += 1;
        rev
    }

    /// Adds the newest record of a key to both views, and returns the previous one if the key existed.
    fn add(&mut self, position: &IndexPosition, record: &RecordRef) -> Option<RecordRef<'_>> {
        let before = position.found.then(|| self.index.changes(position).newest()).filter(|old| old.live);
        let change = Change { main: record.revision(), sub: record.sub, live: !record.is_tombstone() };
        self.history.push(record);
        if position.found {
            self.index.push(position, change)
        } else {
            self.index.insert(position, record.key, change, &self.history)
        }
        let before = before.map(|before| self.history.get(before.rev()).expect("the key had a record"));
        self.usage.add(record, before.as_ref());
        if self.groups.is_used() {
            self.groups.add(record, before.as_ref());
        }
        before
    }

    fn record(&self, change: Change) -> RecordRef<'_> {
        self.history.get(change.rev()).expect("each change in the index has a record in the history")
    }
}

fn bound_of(from: Option<&Resume>) -> (&[u8], bool) {
    from.map_or((&[], false), |resume| (&resume.key, resume.after))
}
