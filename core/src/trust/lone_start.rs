//! The start of a member that needs no other one, because its data has no other voter.
//!
//! That data may be wrong. The first member of a grown cluster finds the same if its disk is empty or an early copy,
//! and so does one that is forced by mistake, or has the volume of a cluster that had shrunk. Only the others can show
//! that, so the member gives them time to connect.

use std::fmt;

use super::{Own, Refusal, Trust};
use crate::base::MemberId;
use crate::introduction::{Introduction, Objection};
use crate::members::Member;
use crate::verdict::{Grounds, Reason, Remedy};

/// A forced start would create a second cluster.
#[derive(Debug, PartialEq, Eq)]
pub struct MajorityRuns {
    /// The names of the other voters that run.
    pub names: Vec<String>,
}

impl Trust {
    pub fn former_members(&self) -> &[Member] {
        &self.origin.former_members
    }

    pub fn check_forced_start(&self, running: &[MemberId]) -> Result<(), MajorityRuns> {
        let voters = || self.former_members().iter().filter(|member| !member.is_learner);
        let others = voters().filter(|voter| voter.id != self.settings.id && running.contains(&voter.id));

        let names: Vec<String> = others.map(|voter| voter.name.clone()).collect();
        if 2 * names.len() > voters().count() { Err(MajorityRuns { names }) } else { Ok(()) }
    }

    /// Whether the sender works in a cluster, or could vote in the one that this member leaves by force.
    pub fn counts_as_running(&self, own: Own<'_>, other: &Introduction) -> bool {
        other.has_leader || self.introduction(own, other.from).shares_a_run_with(other)
    }

    pub fn await_objections(&mut self, wait_ns: u64) {
        if self.has_started_alone() {
            self.objection_ticks = wait_ns.div_ceil(self.settings.heartbeat_ns.max(1));
        }
    }

    pub(super) fn awaits_objections(&self) -> bool {
        self.ticks < self.objection_ticks
    }

    fn has_started_alone(&self) -> bool {
        self.origin.members.voters().map(|voter| voter.id).eq([self.settings.id])
    }

    /// Whether `other` has committed more than this member has, although no commit should be possible without it.
    pub(super) fn is_overtaken_by(&self, own: Own<'_>, other: &Introduction) -> bool {
        // Removed members may have formed a cluster of their own.
        let is_removed = self.origin.members.is_removed(other.from);
        self.has_started_alone() && !is_removed && other.committed > own.consensus.last_position()
    }

    /// Usually, an address is just out of date. But the cluster may also have replaced this member by the other one.
    pub fn on_mistaken_for_another(&mut self, own: Own<'_>, mut other: Introduction) {
        other.compare_clock(own.wall_ms);
        if other.cluster_id.is_some_and(|id| id != self.settings.cluster_id) {
            return self.on_other_cluster(other);
        }

        let has_same_history = self.history(own).is_none_or(|history| other.history == Some(history));
        let is_outdated = self.is_overtaken_by(own, &other) && !self.has_written_without(own, &other);
        if self.awaits_objections() && has_same_history && is_outdated {
            let objection = Objection::Outdated(self.settings.id);
            let refusal = Refusal { objection, introduction: other, tick: self.ticks, may_be_late: false };
            self.refusals.insert(refusal.introduction.from, refusal);
            self.has_news = true;
        }
    }

    pub(super) fn grounds_of_claim(&self, own: Own<'_>) -> Option<Grounds> {
        let claim = self.refusals.values().find(|refusal| self.is_claimed_by(own, refusal))?;
        let by = self.named(own, claim.introduction.from);
        Some(Grounds::new(Reason::Claimed { by: by.clone() }, Remedy::Choose(by)))
    }

    /// Whether this member is the only voter, but one with other data counts it as a voter too.
    pub(super) fn is_claimed_by(&self, own: Own<'_>, refusal: &Refusal) -> bool {
        let Refusal { objection, introduction: other, .. } = refusal;
        let id = self.settings.id;
        let is_alone = self.has_started_alone() && own.state.members.voters().all(|voter| voter.id == id);
        let is_alone = is_alone || self.awaits_objections();
        if !is_alone || !other.voters.contains(&id) || self.has_written_without(own, other) {
            return false;
        }

        let mine = self.introduction(own, other.from);
        // Members that were removed may found their cluster again, but this one has then never served there.
        let has_served_there = mine.lacks_run_known_to(other) || mine.has_served_elsewhere(other);
        match objection {
            Objection::Diverged => has_served_there || self.has_founded_again(own, refusal),
            // An operator has begun this history, so only a majority of the others holds it up, and only its start.
            Objection::OtherHistory => {
                let is_majority = 2 * self.foreign_among(&other.voters).count() > other.voters.len();
                has_served_there && self.awaits_objections() && (other.has_leader || is_majority)
            }
            Objection::Outdated(_) => false,
        }
    }

    /// Whether this member has never had another one, and meets one whose data began like its own.
    pub(super) fn has_founded_again(&self, own: Own<'_>, refusal: &Refusal) -> bool {
        let from = refusal.introduction.from;
        let lists = [&own.state.members, &self.origin.members];
        let is_unknown = lists.iter().all(|members| members.iter().count() == 1 && !members.is_removed(from));
        let is_unused = !self.has_written_without(own, &refusal.introduction);
        is_unknown && is_unused && refusal.objection == Objection::Diverged
    }

    /// Whether this run has begun a cluster of one, by force or after a restore, and that cluster is still unused.
    pub(super) fn is_unused_founder(&self, own: Own<'_>) -> bool {
        let origin = &self.origin;
        let is_founder =
            !origin.former_members.is_empty() || (origin.is_restored && origin.members.iter().count() == 1);

        let stamps = &own.state.kv.stamps;
        let is_untouched = |(revision, admin_count)| {
            stamps.last_requested(own.state.kv.current()).is_none_or(|row| row.revision <= revision)
                && stamps.administration.numbers().end == admin_count
                && own.state.members.iter().count() == 1
        };
        is_founder && self.first_use.is_none_or(is_untouched)
    }
}

impl fmt::Display for MajorityRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "--force-new-cluster would create a second cluster, because a majority of this one runs ({}); start \
             without the flag, or stop these members first",
            self.names.join(", ")
        )
    }
}

impl std::error::Error for MajorityRuns {}
