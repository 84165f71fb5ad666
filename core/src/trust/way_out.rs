//! The next step for the operator of a member that waits: the cheapest one that leads to a working cluster.

use super::{Own, Trust};
use crate::base::MemberId;
use crate::ledger::DoubtCause;
use crate::verdict::{Grounds, Named, NextStep, Reason, Remedy};

impl Trust {
    /// Why a member that trusts its log has not begun to serve clients, if the others are the reason.
    pub(super) fn grounds_of_leaderless_start(
        &self,
        own: Own<'_>,
        connected: &[MemberId],
    ) -> Option<Grounds> {
        if own.is_serving || own.consensus.hears_leader() {
            return None;
        }

        let runs = |voter: &MemberId| connected.contains(voter) && !self.refusals.contains_key(voter);
        let is_in_doubt = |voter: &MemberId| self.members_in_doubt().any(|member| member == *voter);
        let voters = self.other_voters(own);
        let lacking: Vec<MemberId> =
            voters.iter().copied().filter(|voter| !runs(voter) || is_in_doubt(voter)).collect();
        if lacking.is_empty() {
            return None;
        }

        let missing: Vec<MemberId> = voters.into_iter().filter(|voter| !runs(voter)).collect();
        let reason = Reason::NoMajority { lacking: self.all_named(own, lacking) };
        Some(Grounds { reason, next_step: self.way_out(own, &missing) })
    }

    /// `missing`: the voters that do not run, or not with data that this member accepts.
    pub(super) fn way_out(&self, own: Own<'_>, missing: &[MemberId]) -> NextStep {
        if missing.is_empty() {
            return NextStep::default();
        }
        NextStep { start: self.all_named(own, missing.iter().copied()), remedy: self.remedy(own, missing) }
    }

    fn remedy(&self, own: Own<'_>, missing: &[MemberId]) -> Option<Remedy> {
        if self.ledger.current.cause() == Some(DoubtCause::Outdated) {
            return Some(Remedy::Replace);
        }
        if self.present().any(|other| other.has_leader) {
            return self.is_in_doubt().then_some(Remedy::RemoveLost);
        }

        let voters = self.all_voters(own);
        let is_present = |voter: &&MemberId| !missing.contains(voter) && self.has_usable_data(**voter);
        let present: Vec<MemberId> = voters.iter().filter(is_present).copied().collect();
        if 2 * present.len() > voters.len() {
            let in_doubt =
                self.all_named(own, present.into_iter().filter(|voter| self.cause_of(*voter).is_some()));
            return (!in_doubt.is_empty()).then_some(Remedy::AcceptLoss(in_doubt));
        }

        // A forced start beside a working cluster would add a second one.
        let mut refused = self.all_refusals().map(|refusal| &refusal.introduction);
        match refused.find(|other| other.has_leader) {
            Some(other) => Some(Remedy::Choose(self.named(own, other.from))),
            None => self.newest_present(own).map(Remedy::Force),
        }
    }

    /// The cause of the doubt of this member, or of one that it has accepted.
    pub(super) fn cause_of(&self, member: MemberId) -> Option<DoubtCause> {
        if member == self.settings.id {
            return self.ledger.current.cause();
        }
        self.peers.get(&member)?.latest.doubt
    }

    fn has_usable_data(&self, member: MemberId) -> bool {
        self.cause_of(member) < Some(DoubtCause::Outdated)
    }

    /// The member with the most up-to-date log among those that run, learners included. `None`: all are empty.
    fn newest_present(&self, own: Own<'_>) -> Option<Named> {
        let others = self.present().filter(|other| other.history.is_some());
        let own_log = self.history(own).map(|_| (own.consensus.last_position(), self.settings.id));
        let logs = others.map(|other| (other.last, other.from)).chain(own_log);

        let (_, newest) = logs.filter(|(_, member)| self.has_usable_data(*member)).max()?;
        Some(self.named(own, newest))
    }

    /// The first leader of this run, if this member has seen it elected after all had stopped. Its log has replaced
    /// those of the others.
    pub(super) fn newest_at_start(&self, own: Own<'_>) -> Option<Named> {
        let were_leaderless =
            !self.peers.is_empty() && self.peers.values().all(|peer| !peer.was_led_at_first);
        let leader = own.consensus.leader().filter(|_| self.served_run != 0 && were_leaderless)?;
        Some(self.named(own, leader))
    }
}
