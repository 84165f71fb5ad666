//! Deletes a large range of keys at once, and writes their tombstones afterwards, in slices.
//!
//! The index counts the keys without visiting them, so the revisions of all tombstones are known from the start. Until
//! the last one is written, reads skip the range, and `Mvcc::history` derives the missing tombstones from the index.
//! No reader can observe how many are written. Only compactions, and puts of a key in the range, have to wait.

use super::Mvcc;
use super::record::{Point, RecordRef, Rev};
use super::walk::WalkItem;
use crate::base::{Key, KeyRange, Revision};

/// Keys that are found before their tombstones are written.
const BATCH_KEYS_MAX: u32 = 1024;
/// Bytes of keys after which such a batch ends.
const BATCH_BYTES: usize = 1 << 20;

/// A deleted range with keys that have no tombstone yet.
/// Invariant: exactly these keys of the range are live in the index. They receive consecutive revisions, in key order.
#[derive(Debug)]
pub(super) struct Deletion {
    range: KeyRange,
    /// The revision of the next tombstone.
    next: Rev,
    /// Number of missing tombstones; at least 1.
    missing_count: u32,
}

impl Mvcc {
    /// Deletes the keys of `range` if there are more than `count_min`, and returns their number. `write_tombstones`
    /// completes the deletion. Returns `None`, without a change, if there are fewer keys or an earlier deletion is not
    /// complete.
    pub fn delete_large_range(&mut self, range: &KeyRange, count_min: u32) -> Option<u32> {
        if range.is_single() || self.is_deleting() {
            return None;
        }
        let next = Rev { main: self.revision.next(), sub: self.changes() };
        let mut count = 0;
        self.count(range, next.main.0, None, &mut u32::MAX.clone(), &mut count);
        let count = u32::try_from(count).ok().filter(|count| *count > count_min)?;
        self.open = Some(next.sub + count);
        self.history.leave_gap_before(Rev { sub: next.sub + count, ..next });
        self.deletion = Some(Deletion { range: range.clone(), next, missing_count: count });
        Some(count)
    }

    /// Whether tombstones of a deleted range are missing.
    pub fn is_deleting(&self) -> bool {
        self.deletion.is_some()
    }

    /// Whether `key` may be put: it is not in a range with missing tombstones.
    pub fn is_writable(&self, key: &[u8]) -> bool {
        !self.is_hidden(key, Point::after(Revision::MAX))
    }

    /// Writes missing tombstones, one for each unit of `work`, and passes the previous record of each key to `visit`.
    pub fn write_tombstones(&mut self, work: &mut u32, visit: &mut dyn FnMut(RecordRef)) {
        while *work > 0
            && let Some(mut deletion) = self.deletion.take()
        {
            let count = deletion.missing_count.min(BATCH_KEYS_MAX).min(*work);
            let tombstones = deletion.tombstones_from(deletion.next, self).take(count as usize);
            let mut keys = Vec::new();
            let mut bytes = 0;
            for tombstone in tombstones {
                keys.push(Key::from(tombstone.key));
                bytes += tombstone.key.len();
                if bytes >= BATCH_BYTES {
                    break;
                }
            }
            let count = keys.len() as u32;
            for key in keys {
                let position = self.index.locate(&key, &self.history);
                let before = self.add(&position, &RecordRef::tombstone(deletion.next, &key));
                visit(before.expect("the key was live in the index"));
                deletion.next.sub += 1;
            }
            *work -= count;
            deletion.missing_count -= count;
            if deletion.missing_count > 0 {
                self.deletion = Some(deletion);
            } else {
                self.history.close_gap(Rev { sub: deletion.next.sub - 1, ..deletion.next });
            }
        }
    }

    /// The range that is empty at `point`, although the index still has live keys in it. No point is inside a deletion.
    pub(super) fn hidden_range(&self, point: Point) -> Option<&KeyRange> {
        self.deletion.as_ref().filter(|deletion| deletion.next < point.next).map(|deletion| &deletion.range)
    }

    pub(super) fn is_hidden(&self, key: &[u8], point: Point) -> bool {
        self.hidden_range(point).is_some_and(|range| range.contains(key))
    }
}

impl Deletion {
    pub fn revision(&self) -> Revision {
        self.next.main
    }

    pub fn missing_count(&self) -> u64 {
        self.missing_count.into()
    }

    /// All records from `from` on: those in the history, with the missing tombstones in their place.
    pub fn records_from<'a>(&'a self, from: Rev, mvcc: &'a Mvcc) -> impl Iterator<Item = RecordRef<'a>> {
        let before = mvcc.history.iter_from(from).take_while(|record| record.rev() < self.next);
        let after = mvcc.history.iter_from(from.max(self.next));
        before.chain(self.tombstones_from(from, mvcc)).chain(after)
    }

    /// The missing tombstones from `from` on. The sums of the index lead to the first one in O(log keys).
    fn tombstones_from<'a>(&'a self, from: Rev, mvcc: &'a Mvcc) -> impl Iterator<Item = RecordRef<'a>> {
        let end = Rev { sub: self.next.sub + self.missing_count, ..self.next };
        let first = from.clamp(self.next, end);
        let mut skip_count = u64::from(first.sub - self.next.sub);
        let mut walk = mvcc.index.walk(&self.range, &[], false, &mvcc.history);
        (first.sub..end.sub).map(move |sub| {
            loop {
                let item = walk.next(|child| child.live <= skip_count);
                match item.expect("each missing tombstone has a live key in the index") {
                    WalkItem::Subtree(child) => skip_count -= child.live,
                    WalkItem::Key(changes) if !changes.newest().live => {}
                    WalkItem::Key(_) if skip_count > 0 => skip_count -= 1,
                    WalkItem::Key(changes) => {
                        return RecordRef::tombstone(Rev { sub, ..first }, mvcc.history.key_of(changes));
                    }
                }
            }
        })
    }
}
