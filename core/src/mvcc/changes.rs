//! The changes of one key, as the index stores them.

use std::collections::VecDeque;

use super::record::{Point, Rev};
use crate::base::Revision;
use crate::footprint::list_bytes;

/// One change: its revision, and whether the key existed afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub main: Revision,
    pub sub: u32,
    /// False for a tombstone.
    pub live: bool,
}

impl Change {
    pub fn rev(self) -> Rev {
        Rev { main: self.main, sub: self.sub }
    }
}

/// The changes of one key that are still in the history, oldest first.
/// Shape: strictly ascending by revision; never empty in the index.
/// Most keys have only one change between compactions. It is stored inline, so that such a key needs no allocation.
#[derive(Debug)]
pub(super) enum Changes {
    One(Change),
    #[expect(clippy::box_collection, reason = "an inline VecDeque would double the size of each index entry")]
    Many(Box<VecDeque<Change>>),
}

const _: () = assert!(size_of::<Changes>() == 16);

impl Changes {
    pub fn newest(&self) -> Change {
        match self {
            Changes::One(change) => *change,
            Changes::Many(list) => *list.back().expect("Many holds at least two changes"),
        }
    }

    /// The newest change before `point`.
    pub fn at(&self, point: Point) -> Option<Change> {
        let newest = self.newest();
        if newest.rev() < point.next {
            return Some(newest);
        }
        let Changes::Many(list) = self else { return None };
        let count = list.partition_point(|change| change.rev() < point.next);
        count.checked_sub(1).map(|position| list[position])
    }

    /// The newest change before `point`, if the key existed after it.
    pub fn live_at(&self, point: Point) -> Option<Change> {
        self.at(point).filter(|change| change.live)
    }

    /// The memory of its allocations.
    pub fn allocated_bytes(&self) -> u64 {
        match self {
            Changes::One(_) => 0,
            Changes::Many(list) => {
                size_of::<VecDeque<Change>>() as u64 + list_bytes::<Change>(list.capacity())
            }
        }
    }

    /// Adds the newest change.
    pub fn push(&mut self, change: Change) {
        assert!(self.newest().rev() < change.rev(), "revisions of a key ascend");
        match self {
            Changes::One(first) => {
                let mut list = VecDeque::with_capacity(2);
                list.push_back(*first);
                list.push_back(change);
                *self = Changes::Many(Box::new(list));
            }
            Changes::Many(list) => list.push_back(change),
        }
    }

    /// Whether a compaction at `target` removes any of the changes.
    pub fn has_obsolete(&self, target: Revision) -> bool {
        match self {
            Changes::One(_) => self.is_obsolete(target),
            Changes::Many(list) => {
                let count = list.partition_point(|change| change.main <= target);
                (0..count).any(|at| !is_kept(list[at], at + 1 == count, target))
            }
        }
    }

    /// Whether a compaction at `target` removes the only change, and so the key.
    pub fn is_obsolete(&self, target: Revision) -> bool {
        matches!(self, Changes::One(change) if change.main <= target && !is_kept(*change, true, target))
    }

    /// Removes at most `count_max` of the changes that a compaction at `target` removes, oldest first, and adds their
    /// revisions to `removed`. Always keeps the last change.
    pub fn trim(&mut self, target: Revision, count_max: usize, removed: &mut Vec<Rev>) {
        let Changes::Many(list) = self else { return };
        let mut count = list.partition_point(|change| change.main <= target);
        let mut at = 0;
        while at < count && list.len() > 1 && removed.len() < count_max {
            if is_kept(list[at], at + 1 == count, target) {
                at += 1;
                continue;
            }
            // The removed change is near the front, and `VecDeque` moves the shorter part. Only changes at `target`
            // itself can remain before it.
            removed.extend(list.remove(at).map(Change::rev));
            count -= 1;
        }
        if list.len() == 1 {
            *self = Changes::One(list[0]);
        } else if list.len() * 4 <= list.capacity() {
            list.shrink_to(list.len() * 2);
        }
    }

    #[cfg(test)]
    pub fn to_vec(&self) -> Vec<Change> {
        match self {
            Changes::One(change) => vec![*change],
            Changes::Many(list) => list.iter().copied().collect(),
        }
    }
}

/// Whether a compaction at `target` keeps a change at or before `target`: the `newest` one if it is a put, and a
/// tombstone at `target` itself, which a watch from that revision has to deliver.
fn is_kept(change: Change, newest: bool, target: Revision) -> bool {
    if change.live { newest } else { change.main == target }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(main: i64, sub: u32, live: bool) -> Change {
        Change { main: Revision(main), sub, live }
    }

    #[test]
    fn at_returns_the_last_change_before_a_point() {
        let mut changes = Changes::One(change(3, 0, true));
        changes.push(change(5, 0, true));
        changes.push(change(5, 4, false));
        changes.push(change(9, 1, true));
        assert_eq!(changes.at(Point::after(Revision(2))), None);
        assert_eq!(changes.at(Point::after(Revision(4))), Some(change(3, 0, true)));
        assert_eq!(changes.at(Point::after(Revision(5))), Some(change(5, 4, false)));
        assert_eq!(changes.live_at(Point::after(Revision(8))), None);
        assert_eq!(changes.live_at(Point::after(Revision(9))), Some(change(9, 1, true)));
        let inside = Point { next: Rev { main: Revision(5), sub: 4 } };
        assert_eq!(changes.at(inside), Some(change(5, 0, true)));
    }

    #[test]
    fn trim_continues_after_its_limit_and_stores_a_single_change_inline() {
        let mut changes = Changes::One(change(3, 0, true));
        (4..9).for_each(|main| changes.push(change(main, 0, main != 8)));
        let mut removed = Vec::new();
        changes.trim(Revision(7), 2, &mut removed);
        assert_eq!((removed.len(), changes.to_vec().len(), changes.has_obsolete(Revision(7))), (2, 4, true));
        changes.trim(Revision(7), 9, &mut removed);
        assert_eq!(removed.iter().map(|rev| rev.main.0).collect::<Vec<_>>(), [3, 4, 5, 6]);
        assert_eq!(changes.to_vec(), [change(7, 0, true), change(8, 0, false)]);
        changes.trim(Revision(9), 9, &mut removed);
        assert!(matches!(changes, Changes::One(Change { main: Revision(8), .. })));
        assert_eq!((changes.is_obsolete(Revision(8)), changes.is_obsolete(Revision(9))), (false, true));
    }

    #[test]
    fn trim_keeps_all_tombstones_at_its_target() {
        let mut changes = Changes::One(change(3, 0, true));
        for (sub, live) in [true, false, true, false, true].into_iter().enumerate() {
            changes.push(change(5, sub as u32, live));
        }
        let mut removed = Vec::new();
        changes.trim(Revision(5), 9, &mut removed);
        let remaining = [change(5, 1, false), change(5, 3, false), change(5, 4, true)];
        assert_eq!((changes.to_vec(), removed.len()), (remaining.to_vec(), 3));
    }
}
