//! The start of a member that needs no other one, because its data has no other voter.
//!
//! That data may be wrong. The first member of a grown cluster finds the same if its disk is empty or an early copy,
//! and so does one that is forced by mistake. Only the others can show that, so the member gives them time to connect.

use std::fmt;

use super::Refusal;
use crate::base::MemberId;
use crate::introduction::{Introduction, Objection};
use crate::members::Member;
use crate::node::Node;

/// A forced start would create a second cluster.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MajorityRuns {
    /// The names of the other voters that run.
    pub names: Vec<String>,
}

impl Node {
    /// If this run forces a new cluster and thereby removes others: all members of the old one.
    pub fn former_members(&self) -> &[Member] {
        &self.trust.origin.former_members
    }

    /// Refuses a forced start if those [`former_members`](Node::former_members) that are `running` can work without
    /// this one. The program calls this before the first turn, which cannot be undone.
    pub fn check_forced_start(&self, running: &[MemberId]) -> Result<(), MajorityRuns> {
        let voters = || self.former_members().iter().filter(|member| !member.is_learner);
        let others = voters().filter(|voter| voter.id != self.id() && running.contains(&voter.id));

        let names: Vec<String> = others.map(|voter| voter.name.clone()).collect();
        if 2 * names.len() > voters().count() { Err(MajorityRuns { names }) } else { Ok(()) }
    }

    pub(in crate::node) fn await_objections(&mut self, wait_ns: u64) {
        if self.has_started_alone() {
            self.trust.objection_ticks = wait_ns.div_ceil(self.config.heartbeat_ns.max(1));
        }
    }

    pub(super) fn awaits_objections(&self) -> bool {
        self.trust.ticks < self.trust.objection_ticks
    }

    fn has_started_alone(&self) -> bool {
        self.trust.origin.members.voters().map(|voter| voter.id).eq([self.id()])
    }

    /// Whether `other` has committed more than this member has, although no commit should be possible without it.
    pub(super) fn is_overtaken_by(&self, other: &Introduction) -> bool {
        // Removed members may have formed a cluster of their own.
        let is_removed = self.trust.origin.members.is_removed(other.from);
        self.has_started_alone() && !is_removed && other.committed > self.consensus.last_position()
    }

    /// Usually, an address is just out of date. But the cluster may also have replaced this member by the other one.
    pub(in crate::node) fn on_mistaken_for_another(&mut self, other: Introduction) {
        let has_same_history = self.history().is_none_or(|own| other.history == Some(own));
        if self.awaits_objections() && has_same_history && self.is_overtaken_by(&other) {
            let objection = Objection::Outdated(self.id());
            let refusal = Refusal { objection, introduction: other, tick: self.trust.ticks };
            self.trust.refusals.insert(refusal.introduction.from, refusal);
            self.trust.has_news = true;
        }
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
