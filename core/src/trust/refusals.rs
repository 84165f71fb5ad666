//! Decides which side stops when members refuse each other.

use super::hearings::Hearing;
use super::{Own, Peer, Trust};
use crate::base::MemberId;
use crate::introduction::{Introduction, Objection};
use crate::ledger::DoubtCause;
use crate::verdict::{Grounds, NextStep, Reason, Remedy, Verdict};

/// How long a refusal counts. A member that is refused tries again in less than half of this time.
const REFUSAL_NS: u64 = 12_000_000_000;

/// How long a run gets its echo. On a bad network, its next introduction may take much longer than a refusal counts.
const HEARING_NS: u64 = 300_000_000_000;

/// The last introduction of a member with which this one exchanges no messages.
pub(super) struct Refusal {
    pub objection: Objection,
    pub introduction: Introduction,
    pub tick: u64,
    /// Whether its sender may have ended. It then keeps a member from starting, but stops none.
    pub may_be_late: bool,
}

/// A majority with a leader has refused this member.
struct Outvoting {
    reason: Reason,
    /// Whether it is a majority only with runs that may have ended.
    may_be_late: bool,
}

impl Trust {
    /// A late introduction of a run that has ended looks like that of an old copy that has gone on by itself: it lacks
    /// the run that has followed. Only the copy can respond to its refusal.
    pub(super) fn on_refused(
        &mut self,
        own: Own<'_>,
        other: Introduction,
        objection: Objection,
        hearing: Hearing,
    ) {
        let mine = self.introduction(own, other.from);
        let may_be_late = objection == Objection::Diverged
            && other.lacks_run_known_to(&mine)
            && other.shares_a_run_with(&mine)
            && !self.log_differs_from(own, &other)
            && !hearing.has_outlived_refusal();

        // The one that has committed less accepts the other until it is told of their fork.
        let is_same_run = |peer: &Peer| peer.latest.runs.current() == other.runs.current();
        if objection == Objection::Diverged
            && !may_be_late
            && self.peers.get(&other.from).is_some_and(is_same_run)
        {
            self.peers.remove(&other.from);
        }

        if !may_be_late || !own.is_serving {
            self.refusals.insert(
                other.from,
                Refusal { objection, introduction: other, tick: self.ticks, may_be_late },
            );
        }
    }

    /// Forgets old refusals, and prolongs the wait of a lone member that another cluster claims. A single other member
    /// does not prove which data is right, so that start only waits.
    pub(super) fn review_refusals(&mut self, own: Own<'_>) {
        let oldest_tick = self.ticks.saturating_sub(self.ticks_in(REFUSAL_NS));
        self.refusals.retain(|_, refusal| refusal.tick >= oldest_tick);
        self.other_cluster.take_if(|refusal| refusal.tick < oldest_tick);
        self.hearings.forget_before(self.ticks.saturating_sub(self.ticks_in(HEARING_NS)));

        if self.awaits_objections() && self.grounds_of_claim(own).is_some() {
            self.objection_ticks = self.ticks + self.settings.election_ticks;
        }
    }

    /// `None`: the refusals do not keep this member from serving.
    pub(super) fn verdict_of_refusals(&mut self, own: Own<'_>) -> Option<Verdict> {
        if self.refusals.is_empty() {
            return None;
        }
        if let Some(grounds) = self.grounds_of_refusals(own) {
            return Some(Verdict::Stop(grounds));
        }
        if let Some(verdict) = self.verdict_of_forced_cluster(own) {
            return Some(verdict);
        }

        let outvotings = self.outvoted_by_claimants(own).chain(self.outvoted_by_own_voters(own));
        let Outvoting { reason, may_be_late } = outvotings.min_by_key(|outvoting| outvoting.may_be_late)?;
        if may_be_late {
            return Some(Verdict::Wait(Grounds { reason, next_step: NextStep::default() }));
        }

        // The others may have old volumes, or be copies. So its own side may return.
        let lacks_its_writes =
            |it: &Refusal| it.introduction.has_leader && self.has_written_without(own, &it.introduction);
        if let Some(other) = self.refusal_by(lacks_its_writes) {
            return Some(Verdict::Wait(Grounds::new(reason, Remedy::Choose(self.named(own, other)))));
        }

        let lists_this_member = |Refusal { introduction: other, .. }: &Refusal| {
            let is_learner = other.of_receiver.published != 0 && !other.of_receiver.is_removed;
            other.has_leader && (is_learner || other.voters.contains(&self.settings.id))
        };
        let is_listed = self.refusal_by(lists_this_member).is_some();
        Some(Verdict::Stop(Grounds::new(reason, if is_listed { Remedy::Replace } else { Remedy::Rejoin })))
    }

    /// The grounds for a stop that need no sign of life from those that refuse.
    fn grounds_of_refusals(&mut self, own: Own<'_>) -> Option<Grounds> {
        let witness = self.refusal_by(|refusal| refusal.objection == Objection::Outdated(self.settings.id));
        let later_run = witness.map(|witness| Reason::LaterRun { witness: Some(self.named(own, witness)) });
        if let Some(reason) = later_run.or_else(|| self.outvoted_founder(own)) {
            return Some(self.stop_for_good(DoubtCause::Outdated, reason));
        }

        let witness = self.refusal_by(|refusal| self.is_displaced_for(own, &refusal.introduction))?;
        Some(Grounds::new(Reason::Duplicate { witness: self.named(own, witness) }, Remedy::EndCopy))
    }

    fn refusal_by(&self, is_meant: impl Fn(&Refusal) -> bool) -> Option<MemberId> {
        self.refusals.iter().find(|(_, refusal)| is_meant(refusal)).map(|(member, _)| *member)
    }

    /// A member that has begun a cluster of one gives way to a working cluster that still lists it. If an operator has
    /// begun its history, it does so only as long as that loses nothing.
    fn outvoted_founder(&self, own: Own<'_>) -> Option<Reason> {
        // Only those that outvote it count. A former member's list may have the ids of strangers.
        let is_working_voter = |Refusal { introduction: other, .. }: &&Refusal| {
            other.has_leader && other.voters.contains(&other.from)
        };

        self.refusals.values().filter(is_working_voter).find_map(|refusal| {
            let voters = &refusal.introduction.voters;
            // A member that was forced has the data that its operator wants, so strangers may only stop this run.
            let is_forced_beside_strangers = !self.origin.former_members.is_empty()
                && !self
                    .introduction(own, refusal.introduction.from)
                    .shares_a_run_with(&refusal.introduction);
            let is_founder = (self.is_unused_founder(own) && !is_forced_beside_strangers)
                || self.has_founded_again(own, refusal);
            let outvoting = self.outvoted_by(own, voters)?;
            (is_founder && voters.contains(&self.settings.id)).then_some(outvoting.reason)
        })
    }

    /// The voters of this data may be fewer than those of the others, because it is from before the cluster grew, or
    /// from an earlier cluster that had shrunk. The side with fewer machines gives way, unless it is in use. It may
    /// still have the right data, so nothing is stored, and it starts as usual when the others have been stopped.
    fn outvoted_by_claimants(&self, own: Own<'_>) -> impl Iterator<Item = Outvoting> {
        let own_voters = self.all_voters(own);
        let own_side_count = own_voters.len() - self.foreign_among(&own_voters).count();
        let lags = self.present().any(|peer| peer.committed.index > own.consensus.last_index());
        let knows_its_writes = !lags && !own.consensus.lineage().is_empty();

        self.refusals.values().filter_map(move |refusal| {
            let other = &refusal.introduction;
            let working_count =
                self.foreign_among(&other.voters).filter(|it| it.introduction.has_leader).count();
            let is_unused = knows_its_writes && !self.has_written_without(own, other);
            let gives_way = self.is_claimed_by(own, refusal)
                || (is_unused && working_count > own_side_count && self.has_served_with(own, refusal));
            self.outvoted_by(own, &other.voters).filter(|_| gives_way)
        })
    }

    /// Whether a cluster without a restore or a forced start has this member as a voter that has run there. One that
    /// this member's history has removed is the one that is out of date.
    fn has_served_with(&self, own: Own<'_>, refusal: &Refusal) -> bool {
        let other = &refusal.introduction;
        let is_voter_there = other.voters.contains(&self.settings.id) && other.of_receiver.published != 0;
        let is_removed_here =
            self.origin.members.is_removed(other.from) || own.state.members.is_removed(other.from);
        let is_former_member = is_removed_here && self.introduction(own, other.from).shares_a_run_with(other);

        refusal.objection == Objection::Diverged && is_voter_there && !is_former_member
    }

    /// Until the others have a leader, they may be the next to be restored.
    fn outvoted_by_own_voters(&self, own: Own<'_>) -> Option<Outvoting> {
        let voters: Vec<MemberId> = own.state.members.voters().map(|voter| voter.id).collect();
        // During a replay, the voters are those of an earlier time.
        self.outvoted_by(own, &voters).filter(|_| own.is_replayed())
    }

    /// `None` unless a majority of these voters has another history, and a leader.
    fn outvoted_by(&self, own: Own<'_>, voters: &[MemberId]) -> Option<Outvoting> {
        let working: Vec<&Refusal> =
            self.foreign_among(voters).filter(|refusal| refusal.introduction.has_leader).collect();
        if 2 * working.len() <= voters.len() {
            return None;
        }

        let by = self.all_named(own, working.iter().map(|refusal| refusal.introduction.from));
        let living_count = working.iter().filter(|refusal| !refusal.may_be_late).count();
        let reason = Reason::Outvoted { by, objection: working[0].objection };
        Some(Outvoting { reason, may_be_late: 2 * living_count <= voters.len() })
    }

    /// A stranger does not speak for a member with its id that is present.
    pub(super) fn foreign_among(&self, members: &[MemberId]) -> impl Iterator<Item = &Refusal> {
        let absent = members.iter().filter(|member| !self.is_present(**member));
        let refusals = absent.filter_map(|member| self.refusals.get(member));
        refusals.filter(|refusal| refusal.objection.is_foreign())
    }
}
