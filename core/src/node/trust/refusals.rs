//! Decides which side stops when members refuse each other.

use crate::base::MemberId;
use crate::boundary::{FORCED_OUT, OUTDATED_DATA};
use crate::introduction::{Introduction, Objection};
use crate::ledger::Cause;
use crate::node::{Node, Phase};

/// How long a refusal counts. A member that is refused tries again in less than half of this time.
const REFUSAL_NS: u64 = 12_000_000_000;

/// Election timeouts without a leader after which a member gives way to a forced cluster.
const LEADERLESS_ELECTIONS: u64 = 5;

/// The last introduction of a member with which this one exchanges no messages.
pub(super) struct Refusal {
    pub objection: Objection,
    pub introduction: Introduction,
    pub tick: u64,
}

impl Refusal {
    fn is_foreign(&self) -> bool {
        matches!(self.objection, Objection::OtherHistory | Objection::Diverged)
    }
}

impl Node {
    pub(super) fn review_refusals(&mut self) {
        let oldest_tick = self.trust.ticks.saturating_sub(REFUSAL_NS / self.config.heartbeat_ns.max(1));
        self.trust.refusals.retain(|_, refusal| refusal.tick >= oldest_tick);
        if self.trust.refusals.is_empty() || self.trust.verdict.is_some() {
            return;
        }

        // A single other member does not prove which data is right, so the start only waits.
        if self.awaits_objections() && self.trust.refusals.values().any(|refusal| self.is_claimed_by(refusal))
        {
            self.trust.objection_ticks = self.trust.ticks + u64::from(self.config.election_ticks);
        }

        let is_behind = self.verdict_of_witness().or_else(|| self.verdict_of_former_cluster());
        if let Some(why) = &is_behind {
            // The next run may meet only members that know less.
            self.begin_doubt(Cause::Outdated);
            self.trust.ledger.current.doubt.iter_mut().for_each(|doubt| doubt.explanation.clone_from(why));
        }
        self.trust.verdict =
            is_behind.or_else(|| self.verdict_of_forced_cluster()).or_else(|| self.verdict_of_majority());
    }

    fn refusal_by(&self, is_meant: impl Fn(&Refusal) -> bool) -> Option<String> {
        let (member, _) = self.trust.refusals.iter().find(|(_, refusal)| is_meant(refusal))?;
        Some(self.names(&[*member]))
    }

    fn verdict_of_witness(&self) -> Option<String> {
        let witness = self.refusal_by(|refusal| refusal.objection == Objection::Outdated(self.id()))?;
        Some(format!("{witness} knows of a later run of this member: {OUTDATED_DATA}"))
    }

    /// A member that believes to be alone gives way to a working cluster that still lists it. If an operator has begun
    /// its history, it does so only as long as that loses nothing.
    fn verdict_of_former_cluster(&self) -> Option<String> {
        self.trust.refusals.values().find_map(|refusal| {
            let voters = &refusal.introduction.voters;
            let gives_way =
                (self.is_unused_founder() && voters.contains(&self.id())) || self.is_claimed_by(refusal);
            self.verdict_of(voters).filter(|_| gives_way)
        })
    }

    /// Whether this member is alone, but one that it has never known counts it as a voter of the same history.
    fn is_claimed_by(&self, Refusal { objection, introduction, .. }: &Refusal) -> bool {
        let lists = [&self.state().members, &self.trust.origin.members];
        let is_unknown =
            lists.iter().all(|members| members.iter().count() == 1 && !members.is_removed(introduction.from));
        is_unknown && *objection == Objection::Diverged && introduction.voters.contains(&self.id())
    }

    /// Members that return after a forced start must not form a second cluster beside one that is in use.
    fn verdict_of_forced_cluster(&self) -> Option<String> {
        let leaderless_ticks = self.trust.ticks - self.trust.led_at_tick;
        let is_leaderless = leaderless_ticks >= LEADERLESS_ELECTIONS * u64::from(self.config.election_ticks);
        let is_starting =
            self.phase != Phase::Serving && !self.trust.peers.values().any(|peer| peer.latest.has_leader);

        if !is_leaderless && !is_starting {
            return None;
        }

        let forced = self.refusal_by(|Refusal { objection, introduction, .. }| {
            let is_in_use = introduction.has_leader && !introduction.is_unused_founder;
            *objection == Objection::OtherHistory && introduction.of_receiver.is_removed && is_in_use
        })?;
        Some(format!(
            "{forced} was started with --force-new-cluster, which has removed this member; {FORCED_OUT}"
        ))
    }

    /// Until the others have a leader, they may be the next to be restored.
    fn verdict_of_majority(&self) -> Option<String> {
        let voters: Vec<MemberId> = self.state().members.voters().map(|voter| voter.id).collect();
        // During a replay, the voters are those of an earlier time.
        let is_replayed = self.state().applied >= self.consensus.committed();
        self.verdict_of(&voters).filter(|_| is_replayed)
    }

    /// `None` unless a majority of these voters has another history, and a leader.
    fn verdict_of(&self, voters: &[MemberId]) -> Option<String> {
        let foreign =
            |voter: &MemberId| self.trust.refusals.get(voter).filter(|refusal| refusal.is_foreign());
        let working: Vec<&Refusal> =
            voters.iter().filter_map(foreign).filter(|other| other.introduction.has_leader).collect();
        if 2 * working.len() <= voters.len() {
            return None;
        }

        let others: Vec<MemberId> = working.iter().map(|refusal| refusal.introduction.from).collect();
        let objection = working[0].objection;
        Some(format!("{} work without this member, and {objection}: {OUTDATED_DATA}", self.names(&others)))
    }

    /// Whether this run has begun a cluster of one, by force or after a restore, and that cluster is still unused.
    pub(super) fn is_unused_founder(&self) -> bool {
        let origin = &self.trust.origin;
        let is_founder =
            !origin.former_members.is_empty() || (origin.is_restored && origin.members.iter().count() == 1);

        let state = self.state();
        let is_untouched = |first| state.kv.revision() == first && state.members.iter().count() == 1;
        is_founder && self.trust.first_revision.is_none_or(is_untouched)
    }

    /// An error in its status makes a member look unhealthy, so one with a leader only reports a second cluster.
    pub(super) fn explain_refusals(&self) -> impl Iterator<Item = String> {
        let matters = |refusal: &&Refusal| {
            !self.consensus.hears_leader() || refusal.introduction.has_leader || self.is_claimed_by(refusal)
        };
        self.trust.refusals.values().filter(matters).map(|refusal| {
            let remedy = if refusal.is_foreign() {
                "keep both data directories until you know which one is right"
            } else {
                "it needs its own data, or `holdfastctl member replace`"
            };
            format!(
                "this member refuses {}, because {}; {remedy}",
                self.names(&[refusal.introduction.from]),
                refusal.objection
            )
        })
    }
}
