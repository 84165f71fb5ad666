//! The revision of a record in a chunk and where its encoding starts, in eight bytes.

use super::record::Rev;
use crate::base::Revision;

const SUB_BITS: u32 = 17;
const STATE_SHIFT: u32 = 21;
const START_MASK: usize = (1 << STATE_SHIFT) - 1;
const DISTANCE_SHIFT: u32 = STATE_SHIFT + 2;

/// Maximum difference between the main revisions of a chunk.
pub(super) const SPAN_MAX: i64 = (1 << (u64::BITS - DISTANCE_SHIFT - SUB_BITS)) - 1;

/// Maximum number of a change in a `Distance`.
pub(super) const SUB_MAX: u32 = (1 << SUB_BITS) - 1;

/// Where a record is. It stays when the record is removed, so that searching still works until the chunk is packed.
/// Shape, from the highest bits: distance, state, start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotState {
    /// The value is in the encoding.
    Packed = 0,
    /// The value is in `Chunk::shared`.
    Shared = 1,
    Removed = 2,
}

/// How far a revision is after the first one of a chunk. Distances have the order of their revisions.
/// Shape: the difference of the main revisions; then `SUB_BITS` for the number of the change, which counts from the
/// first one of the chunk if their main revisions are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Distance(u64);

impl Slot {
    /// `start`: where the encoding starts in the chunk. It ends where the next one starts.
    pub fn new(distance: Distance, state: SlotState, start: usize) -> Slot {
        assert!(start <= START_MASK, "a full chunk accepts no record");
        Slot(distance.0 << DISTANCE_SHIFT | (state as u64) << STATE_SHIFT | start as u64)
    }

    pub fn distance(self) -> Distance {
        Distance(self.0 >> DISTANCE_SHIFT)
    }

    pub fn state(self) -> SlotState {
        match self.0 >> STATE_SHIFT & 3 {
            0 => SlotState::Packed,
            1 => SlotState::Shared,
            _ => SlotState::Removed,
        }
    }

    pub fn start(self) -> usize {
        self.0 as usize & START_MASK
    }

    pub fn removed(self) -> Slot {
        Slot::new(self.distance(), SlotState::Removed, self.start())
    }
}

impl Distance {
    /// The distance of `rev` from `first`, which is not after it; `None` if it does not fit in a slot.
    pub fn between(first: Rev, rev: Rev) -> Option<Distance> {
        let fits = rev.main.since(first.main) <= SPAN_MAX && relative_sub(first, rev) <= SUB_MAX;
        fits.then(|| Distance::at_least(first, rev))
    }

    /// The smallest distance of a revision that is not before `rev`, which must be within `SPAN_MAX` after `first`.
    pub fn at_least(first: Rev, rev: Rev) -> Distance {
        let sub = relative_sub(first, rev).min(SUB_MAX + 1);
        Distance(((rev.main.since(first.main) as u64) << SUB_BITS) + u64::from(sub))
    }

    /// The revision at this distance from `first`.
    pub fn after(self, first: Rev) -> Rev {
        let first_sub = if self.mains() == 0 { first.sub } else { 0 };
        Rev { main: Revision(first.main.0 + self.mains() as i64), sub: first_sub + self.sub() }
    }

    /// The difference of the main revisions.
    pub fn mains(self) -> u64 {
        self.0 >> SUB_BITS
    }

    pub fn sub(self) -> u32 {
        self.0 as u32 & SUB_MAX
    }
}

fn relative_sub(first: Rev, rev: Rev) -> u32 {
    if rev.main == first.main { rev.sub - first.sub } else { rev.sub }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_keep_the_extreme_values_of_each_field() {
        let first = Rev { main: Revision(1 << 50), sub: u32::MAX - SUB_MAX };
        let last = Rev { main: Revision(first.main.0 + SPAN_MAX), sub: SUB_MAX };
        let revs = [first, Rev { sub: u32::MAX, ..first }, Rev { main: first.main.next(), sub: 0 }, last];
        let distances = revs.map(|rev| Distance::between(first, rev).expect("it fits"));
        assert!(distances.is_sorted_by(|earlier, later| earlier < later));
        for (rev, distance) in revs.into_iter().zip(distances) {
            for (state, start) in [(SlotState::Packed, START_MASK), (SlotState::Shared, 0)] {
                let slot = Slot::new(distance, state, start);
                for (slot, state) in [(slot, state), (slot.removed(), SlotState::Removed)] {
                    assert_eq!((slot.distance().after(first), slot.state()), (rev, state));
                    assert_eq!(slot.start(), start);
                }
            }
        }
        assert_eq!(Distance::between(first, Rev { sub: SUB_MAX + 1, ..last }), None);
        assert_eq!(Distance::between(first, Rev { main: last.main.next(), sub: 0 }), None);
    }
}
