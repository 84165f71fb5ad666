//! The lineage of a log: which leaderships have written it. It shows exactly whether two logs have forked.
//!
//! Raft takes two entries with the same index and term for equal. That is false after a restore, a forced start, a
//! reinstall or a forgotten vote. But a leader never outlives its process, and appends to one sequence. So the first
//! entry of each leadership has a random id. **Two logs with the same leadership at an index are equal up to there.**
//!
//! Shape of that entry: a format byte that no command or envelope begins with, and the fields of [`Claim`].

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::base::{LogIndex, MemberId, Revision, Term, mix};
use crate::codec::{DecodeError, Decoder, Encoder};

const FORMAT: u8 = 0x42;

/// A member that has missed more elections cannot be compared with the others, and has to be replaced.
const LEADERSHIPS_MAX: usize = 4096;

/// The times, in microseconds since 1970, that can serve as revisions: from 2026 on, and with room below 2^53, which is
/// the largest exact integer of JavaScript.
const PLAUSIBLE_US: std::ops::Range<i64> = 1_767_225_600_000_000..8_000_000_000_000_000;

/// The least that is skipped if the clock is wrong: the revisions of three years with 10,000 writes in each second.
const SKIP_WITHOUT_CLOCK: i64 = 1_000_000_000_000;

/// Identifies a leadership among those of all clusters. It is below 2^63.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeadershipId(pub u64);

/// How a leadership has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimCause {
    Election,
    Restore(Numbering),
    ForcedStart(Numbering),
}

/// Where the revisions of a restored or forced cluster continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Numbering {
    /// Beyond all that the lost cluster may have used. Its first leader chooses that revision.
    Skips,
    Continues,
}

/// The first entry of a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    pub id: LeadershipId,
    pub cause: ClaimCause,
    /// 0 for a restore.
    pub leader: MemberId,
    /// When an elected leader has begun, or 0.
    pub unix_ms: i64,
}

/// A part of the log that one process has appended in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub claim: Claim,
    pub term: Term,
    /// Its first entry.
    pub index: LogIndex,
    /// The revision before that entry. 0 where it is not applied.
    pub revision: Revision,
}

/// The last change of a key, user or role by a client. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LastChange {
    /// Its entry, or a later one of the same leadership.
    pub index: LogIndex,
    pub unix_ms: i64,
}

/// The last leaderships of a log. Shape: strictly ascending by index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    leaderships: VecDeque<Leadership>,
    lacks_oldest: bool,
}

/// A revision above all that a lost cluster may have used after `last`. No cluster creates a million revisions in each
/// second, so none that has skipped earlier has overtaken the clock.
pub fn revision_after_skip(last: Revision, unix_ms: i64) -> Revision {
    let now_us = unix_ms.saturating_mul(1000);
    if PLAUSIBLE_US.contains(&now_us) && now_us > last.0 {
        return Revision(now_us);
    }

    // Even a wrong clock tells two restores of one backup apart.
    Revision(last.0.saturating_add(SKIP_WITHOUT_CLOCK + now_us.rem_euclid(SKIP_WITHOUT_CLOCK)))
}

impl LeadershipId {
    /// That of all entries before the first claim, which are from etcd or from before state version 6.
    pub const PAST: LeadershipId = LeadershipId(0);

    /// The id of a leadership that differs from every other in one of these numbers.
    pub fn derive(numbers: &[u64]) -> LeadershipId {
        let hash = numbers.iter().fold(1, |hash, number| mix(hash ^ number));
        LeadershipId((hash >> 1).max(1))
    }
}

impl Claim {
    /// Whether these are the contents of such an entry.
    pub fn is_in(entry: &[u8]) -> bool {
        entry.first() == Some(&FORMAT)
    }

    pub fn to_entry(&self) -> Bytes {
        let mut entry = BytesMut::new();
        self.encode(Encoder(&mut entry).u8(FORMAT));
        entry.freeze()
    }

    pub fn from_entry(entry: Bytes) -> Result<Claim, DecodeError> {
        let mut d = Decoder(entry);
        let claim = d.u8().and_then(|_format| Claim::decode(&mut d))?;
        d.finish()?;
        Ok(claim)
    }

    fn encode(&self, e: &mut Encoder<'_>) {
        let cause = match self.cause {
            ClaimCause::Election => 0,
            ClaimCause::Restore(Numbering::Skips) => 1,
            ClaimCause::Restore(Numbering::Continues) => 2,
            ClaimCause::ForcedStart(Numbering::Skips) => 3,
            ClaimCause::ForcedStart(Numbering::Continues) => 4,
        };
        e.u64(self.id.0).u8(cause).u64(self.leader.0).i64(self.unix_ms);
    }

    fn decode(d: &mut Decoder) -> Result<Claim, DecodeError> {
        let id = LeadershipId(d.u64()?);
        let cause = match d.u8()? {
            0 => ClaimCause::Election,
            1 => ClaimCause::Restore(Numbering::Skips),
            2 => ClaimCause::Restore(Numbering::Continues),
            3 => ClaimCause::ForcedStart(Numbering::Skips),
            4 => ClaimCause::ForcedStart(Numbering::Continues),
            _ => return Err(DecodeError("unknown cause of a leadership")),
        };
        Ok(Claim { id, cause, leader: MemberId(d.u64()?), unix_ms: d.i64()? })
    }
}

impl Leadership {
    /// The leadership that an entry begins, if it does.
    pub(crate) fn begun_by(index: LogIndex, term: Term, entry: &Bytes) -> Option<Leadership> {
        if !Claim::is_in(entry) {
            return None;
        }
        Some(Leadership { claim: Claim::from_entry(entry.clone()).ok()?, term, index, revision: Revision(0) })
    }
}

impl Lineage {
    pub fn is_empty(&self) -> bool {
        self.leaderships.is_empty()
    }

    /// Oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Leadership> {
        self.leaderships.iter()
    }

    pub fn last(&self) -> Option<&Leadership> {
        self.leaderships.back()
    }

    /// The leadership of an entry that the log has, or has had. `None`: the entry is older than this list.
    pub fn id_at(&self, index: LogIndex) -> Option<LeadershipId> {
        match self.begun_count(index).checked_sub(1) {
            Some(at) => Some(self.leaderships[at].claim.id),
            None if self.lacks_oldest && index > LogIndex(0) => None,
            None => Some(LeadershipId::PAST),
        }
    }

    fn begun_count(&self, index: LogIndex) -> usize {
        self.leaderships.partition_point(|leadership| leadership.index <= index)
    }

    /// The leaderships of this entry and of all later ones.
    pub(crate) fn since(&self, index: LogIndex) -> Lineage {
        let first = self.begun_count(index).saturating_sub(1);
        let leaderships = self.leaderships.range(first..).copied().collect();
        Lineage { leaderships, lacks_oldest: self.lacks_oldest || first > 0 }
    }

    /// The leader that was elected in this term, if this list has it.
    pub(crate) fn elected_in(&self, term: Term) -> Option<LeadershipId> {
        let mut recent = self.iter().rev().take_while(|leadership| leadership.term >= term);
        recent.find(|it| it.term == term && it.claim.cause == ClaimCause::Election).map(|it| it.claim.id)
    }

    /// Whether the log with this lineage has made its last change without the one with `other`, after that one began.
    /// Only two logs that never had a common leader need their clocks for that. An excerpt cannot rule it out.
    pub(crate) fn has_changed_apart_from(&self, other: &Lineage, change: LastChange) -> bool {
        let is_inherited =
            self.iter().any(|it| it.index > change.index && it.claim.cause != ClaimCause::Election);
        if is_inherited || other.id_at(change.index) == self.id_at(change.index) {
            return false;
        }

        let is_related = self.iter().any(|own| other.id_at(own.index) == Some(own.claim.id));
        let began_ms = other.iter().map(|it| it.claim.unix_ms).find(|unix_ms| *unix_ms > 0);
        let is_excerpt = other.lacks_oldest && other.leaderships.len() < LEADERSHIPS_MAX;
        is_related || is_excerpt || began_ms.is_some_and(|began_ms| change.unix_ms >= began_ms)
    }

    /// The last entry, up to `applied`, of the last leadership with this property.
    pub(crate) fn end_of(
        &self,
        is_meant: impl Fn(&Leadership) -> bool,
        applied: LogIndex,
    ) -> Option<LogIndex> {
        let at = self.leaderships.iter().rposition(is_meant)?;
        Some(self.leaderships.get(at + 1).map_or(applied, |next| LogIndex(next.index.0 - 1)))
    }

    /// When the cluster of the last forced start has begun to work, if that is known.
    pub(crate) fn forced_at_ms(&self) -> Option<i64> {
        let at =
            self.leaderships.iter().rposition(|it| matches!(it.claim.cause, ClaimCause::ForcedStart(_)))?;
        self.leaderships.get(at + 1).map(|first| first.claim.unix_ms).filter(|unix_ms| *unix_ms > 0)
    }

    /// Whether a forced start has taken over the entries of an `earlier` log up to this one.
    pub(crate) fn has_taken_over(&self, earlier: &Lineage, index: LogIndex) -> bool {
        let is_forced_later =
            |it: &Leadership| it.index > index && matches!(it.claim.cause, ClaimCause::ForcedStart(_));
        self.iter().any(is_forced_later)
            && self.id_at(index).is_some_and(|id| earlier.id_at(index) == Some(id))
    }

    /// Whether the next leader that is elected has to skip revisions.
    pub(crate) fn awaits_skip(&self) -> bool {
        let causes = self.iter().rev().map(|leadership| leadership.claim.cause);
        causes.take_while(|cause| *cause != ClaimCause::Election).any(|cause| {
            matches!(cause, ClaimCause::Restore(Numbering::Skips) | ClaimCause::ForcedStart(Numbering::Skips))
        })
    }

    pub(crate) fn push(&mut self, leadership: Leadership) {
        assert!(self.last().is_none_or(|last| last.index < leadership.index), "leaderships follow the log");
        self.leaderships.push_back(leadership);
    }

    /// Removes the last leaderships, as long as their entries were overwritten.
    pub(crate) fn remove_overwritten(&mut self, is_overwritten: impl Fn(&Leadership) -> bool) {
        while self.leaderships.pop_back_if(|last| is_overwritten(last)).is_some() {}
    }

    /// Keeps the list within its limit, but not at the cost of the entries from `needed` on.
    pub(crate) fn shorten(&mut self, needed: LogIndex) {
        while self.leaderships.len() > LEADERSHIPS_MAX && self.leaderships[1].index <= needed {
            self.leaderships.pop_front();
            self.lacks_oldest = true;
        }
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        (self.leaderships.capacity() * size_of::<Leadership>()) as u64
    }

    pub(crate) fn encode(&self, e: &mut Encoder<'_>) {
        e.bool(self.lacks_oldest).list_len(self.leaderships.len());
        for Leadership { claim, term, index, revision } in self.iter() {
            claim.encode(e.u64(index.0).u64(term.0).i64(revision.0));
        }
    }

    pub(crate) fn decode(d: &mut Decoder) -> Result<Lineage, DecodeError> {
        let mut lineage = Lineage { lacks_oldest: d.bool()?, ..Lineage::default() };
        for _ in 0..d.list_len()? {
            let index = LogIndex(d.u64()?);
            if lineage.last().is_some_and(|last| last.index >= index) {
                return Err(DecodeError("leaderships are out of order"));
            }

            let term = Term(d.u64()?);
            let revision = Revision(d.i64()?);
            lineage.push(Leadership { claim: Claim::decode(d)?, term, index, revision });
        }
        Ok(lineage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(id: u64) -> Claim {
        Claim { id: LeadershipId(id), cause: ClaimCause::Election, leader: MemberId(1), unix_ms: 0 }
    }

    /// The leadership with the id `n` begins at the entry `10 * n`.
    fn lineage(count: u64) -> Lineage {
        let mut lineage = Lineage::default();
        for n in 1..=count {
            let entry = claim(n).to_entry();
            lineage.push(Leadership::begun_by(LogIndex(10 * n), Term(n), &entry).expect("it is a claim"));
        }
        lineage
    }

    fn ids(lineage: &Lineage) -> [Option<u64>; 5] {
        [0, 9, 10, 19, 20].map(|index| lineage.id_at(LogIndex(index)).map(|id| id.0))
    }

    #[test]
    fn entry_belongs_to_the_last_leadership_that_has_begun() {
        assert_eq!(ids(&lineage(3)), [0, 0, 1, 1, 2].map(Some));
        assert_eq!(ids(&lineage(3).since(LogIndex(25))), [Some(0), None, None, None, Some(2)]);
    }

    #[test]
    fn entry_before_a_shortened_list_is_unknown() {
        let mut long = lineage(LEADERSHIPS_MAX as u64 + 1);
        long.shorten(LogIndex(19));
        assert_eq!(ids(&long), [0, 0, 1, 1, 2].map(Some), "the first leadership is still needed");
        long.shorten(LogIndex(20));
        assert_eq!(ids(&long), [Some(0), None, None, None, Some(2)]);

        let mut bytes = BytesMut::new();
        long.encode(&mut Encoder(&mut bytes));
        assert_eq!(Lineage::decode(&mut Decoder(bytes.freeze())), Ok(long));
    }

    #[test]
    fn change_counts_if_the_other_log_has_begun_and_lacks_it() {
        let change = |index, unix_ms| LastChange { index: LogIndex(index), unix_ms };
        let with = |mut lineage: Lineage, index, cause| {
            let claim = Claim { cause, unix_ms: 500, ..claim(99) };
            lineage.push(Leadership { claim, term: Term(9), index: LogIndex(index), revision: Revision(0) });
            lineage
        };

        let fork = with(lineage(1), 15, ClaimCause::Election);
        assert!(!lineage(2).has_changed_apart_from(&fork, change(14, 900)));
        assert!(lineage(2).has_changed_apart_from(&fork, change(15, 0)), "no clock matters");
        assert!(
            lineage(2).has_changed_apart_from(&fork.since(LogIndex(15)), change(15, 0)),
            "nor the part sent"
        );

        let stranger = with(Lineage::default(), 5, ClaimCause::Election);
        assert!(!lineage(2).has_changed_apart_from(&stranger, change(25, 499)));
        assert!(lineage(2).has_changed_apart_from(&stranger, change(25, 500)));

        let forced = with(lineage(2), 30, ClaimCause::ForcedStart(Numbering::Continues));
        assert!(!forced.has_changed_apart_from(&fork, change(25, 900)), "it is older than the forced start");
    }

    #[test]
    fn skip_leads_forward_whatever_the_clock_shows() {
        const NOW_MS: i64 = 1_800_000_000_000;
        let after = |last, unix_ms| revision_after_skip(Revision(last), unix_ms).0;

        assert_eq!(after(900, NOW_MS), NOW_MS * 1000);
        assert_eq!(after(NOW_MS * 1000 + 900, NOW_MS + 5), (NOW_MS + 5) * 1000);
        for (last, wrong_ms) in [(900, 0), (900, 60_000), (900, i64::MAX), (NOW_MS * 1000, NOW_MS - 1)] {
            assert!(after(last, wrong_ms) >= last + SKIP_WITHOUT_CLOCK, "{wrong_ms}");
        }
        assert_eq!(after(900, 61_000) - after(900, 60_000), 1_000_000, "a second restore skips further");
    }
}
