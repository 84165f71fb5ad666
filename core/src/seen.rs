//! Records which proposals have been applied, so that a proposal that enters the log twice takes effect once.
//!
//! Members and raft-rs repeat proposals, since earlier ones may be lost. This record is replicated, so all members
//! ignore the same repeats.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::MemberId;
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::footprint::entry_bytes;

/// Maximum number of counters that are remembered individually for a member. A proposal that so many later ones have
/// overtaken is treated as a repeat.
const WINDOW_MAX: usize = 8192;

/// Identifies a proposal. No two proposals of a cluster have the same id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId {
    pub member: MemberId,
    /// Identifies the run of the member that proposed it.
    pub epoch: u64,
    /// Counts the proposals of that run from 1.
    pub counter: u64,
}

/// Tells apart clusters with equal ids. A new cluster has the default one, and a restore or a forced start begins
/// another.
///
/// The state records it as the run of member 0, which no cluster has. So it is in every checkpoint and snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryId(pub u64);

impl HistoryId {
    /// The member whose runs are the histories.
    pub const FOUNDER: MemberId = MemberId(0);
    /// The low bits are from a hash. The others count the forced starts, because the epochs of a member must rise.
    const HASH_BITS: u32 = 48;

    /// The number of restores and forced starts that have led to this history.
    pub fn count(self) -> u64 {
        self.0 >> Self::HASH_BITS
    }

    /// The request that begins the next history. `hash` covers the whole state with which it begins.
    pub fn next(self, hash: u64) -> RequestId {
        let count = self.count() + 1;
        let epoch = count << Self::HASH_BITS | hash >> (u64::BITS - Self::HASH_BITS);
        RequestId { member: Self::FOUNDER, epoch, counter: 1 }
    }
}

/// The newest run of each member, and the counters of its applied proposals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedRequests {
    members: BTreeMap<MemberId, Window>,
    /// Invariant: the number of counters in all `Window::above`.
    above_count: usize,
}

/// Invariant: counters up to `floor` count as applied; `above` contains the applied ones after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Window {
    pub epoch: u64,
    pub floor: u64,
    pub above: BTreeSet<u64>,
}

impl AppliedRequests {
    /// Ascending by member.
    pub(crate) fn windows(&self) -> impl Iterator<Item = (MemberId, &Window)> {
        self.members.iter().map(|(member, window)| (*member, window))
    }

    /// Records `id`. Returns false if it was applied before, or if a later run of the member has proposed something.
    pub fn admit(&mut self, id: RequestId) -> bool {
        let window = self.members.entry(id.member).or_default();
        self.above_count -= window.above.len();
        let is_new = window.admit(id);
        self.above_count += window.above.len();
        is_new
    }

    /// Whether `admit` would refuse `id`.
    pub fn contains(&self, id: RequestId) -> bool {
        self.members.get(&id.member).is_some_and(|window| {
            let has_counter = id.counter <= window.floor || window.above.contains(&id.counter);
            id.epoch < window.epoch || (id.epoch == window.epoch && has_counter)
        })
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.members.len() as u64 * entry_bytes::<MemberId, Window>()
            + self.above_count as u64 * entry_bytes::<u64, ()>()
    }

    /// Whether no proposal has been recorded.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The newest run of `member` with an applied proposal; 0 if there is none.
    pub fn epoch(&self, member: MemberId) -> u64 {
        self.members.get(&member).map_or(0, |window| window.epoch)
    }

    pub fn encode(&self, e: &mut Encoder<'_>) {
        e.list_len(self.members.len());
        for (member, window) in &self.members {
            e.u64(member.0).u64(window.epoch).u64(window.floor).list_len(window.above.len());
            for counter in &window.above {
                e.u64(*counter);
            }
        }
    }

    pub fn decode(d: &mut Decoder) -> Result<AppliedRequests, DecodeError> {
        let mut applied = AppliedRequests::default();
        for _ in 0..d.list_len()? {
            let member = MemberId(d.u64()?);
            let epoch = d.u64()?;
            let floor = d.u64()?;
            let above = (0..d.list_len()?).map(|_| d.u64()).collect::<Result<_, _>>()?;
            let window = Window { epoch, floor, above };
            applied.above_count += window.above.len();
            applied.members.insert(member, window);
        }
        Ok(applied)
    }
}

impl Window {
    fn admit(&mut self, id: RequestId) -> bool {
        if id.epoch < self.epoch {
            return false;
        }
        if id.epoch > self.epoch {
            *self = Window { epoch: id.epoch, ..Window::default() };
        }
        if self.above.is_empty() && self.floor.checked_add(1) == Some(id.counter) {
            self.floor = id.counter;
            return true;
        }

        if id.counter <= self.floor || !self.above.insert(id.counter) {
            return false;
        }
        while self.above.first() == Some(&(self.floor + 1)) || self.above.len() > WINDOW_MAX {
            self.floor = self.above.pop_first().expect("the set is not empty");
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;

    fn id(epoch: u64, counter: u64) -> RequestId {
        RequestId { member: MemberId(1), epoch, counter }
    }

    #[test]
    fn repeated_proposals_are_not_admitted() {
        let mut applied = AppliedRequests::default();
        for counter in [1, 3, 2, 7] {
            assert!(applied.admit(id(1, counter)));
            assert!(!applied.admit(id(1, counter)));
        }
        assert!(!applied.admit(id(1, 1)));
        assert!(applied.admit(id(1, 5)));
    }

    #[test]
    fn proposals_of_an_earlier_run_are_not_admitted() {
        let mut applied = AppliedRequests::default();
        assert!(applied.admit(id(2, 1)));
        assert!(!applied.admit(id(1, 9)));
        assert!(applied.admit(id(3, 1)));
    }

    #[test]
    fn number_of_remembered_counters_is_limited() {
        let mut applied = AppliedRequests::default();
        for counter in 0..2 * WINDOW_MAX as u64 {
            assert!(applied.admit(id(1, 2 + 2 * counter)));
        }
        assert!(applied.members[&MemberId(1)].above.len() <= WINDOW_MAX);
        assert!(!applied.admit(id(1, 3)), "counters up to the floor count as applied");
    }

    #[test]
    fn applied_requests_are_decoded_as_encoded() {
        let mut applied = AppliedRequests::default();
        for counter in [1, 2, 9] {
            applied.admit(id(4, counter));
        }
        let mut buffer = BytesMut::new();
        applied.encode(&mut Encoder(&mut buffer));
        assert_eq!(AppliedRequests::decode(&mut Decoder(buffer.freeze())), Ok(applied));
    }
}
