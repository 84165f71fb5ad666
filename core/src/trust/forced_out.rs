//! What the members of an old cluster do when they meet one that was forced without them.
//!
//! Those that return after the forced start must not form a second cluster beside one that is in use. But the forced
//! start may have been a mistake, and the old cluster may have gone on. Nothing that such a stranger says stops it.

use super::{Own, Refusal, Trust};
use crate::base::MemberId;
use crate::introduction::{Introduction, Objection};
use crate::verdict::{Grounds, Reason, Remedy, Verdict};

/// Election timeouts without a leader after which a member gives way to a forced cluster.
const LEADERLESS_ELECTIONS: u64 = 5;

impl Trust {
    /// `None`: no forced cluster keeps this member from serving.
    pub(super) fn verdict_of_forced_cluster(&self, own: Own<'_>) -> Option<Verdict> {
        let is_leaderless = self.leaderless_ticks() >= LEADERLESS_ELECTIONS * self.settings.election_ticks;
        let is_starting = !own.is_serving && !self.peers.values().any(|peer| peer.latest.has_leader);
        if !is_leaderless && !is_starting {
            return None;
        }

        let is_in_use = |Refusal { objection, introduction: other, .. }: &&Refusal| {
            *objection == Objection::OtherHistory && other.has_leader && !other.is_unused_founder
        };
        let mut in_use = self.refusals.values().filter(is_in_use).map(|refusal| &refusal.introduction);
        let forced = in_use.find(|other| self.is_forced_out_by(own, other))?;
        let peers = self.peers.values().map(|peer| &peer.latest);
        if self.has_gone_on(own, peers, forced) {
            return None;
        }

        let by = self.named(own, forced.from);
        let remedy =
            if self.is_contained_in(own, forced) { Remedy::Rejoin } else { Remedy::Choose(by.clone()) };
        let grounds = Grounds::new(Reason::ForcedOut { by }, remedy);

        // This member may only lag behind a majority that it has not met.
        let voters = self.all_voters(own);
        let is_idle = |voter: &MemberId| {
            [self.settings.id, forced.from].contains(voter) || self.peers.contains_key(voter)
        };
        let unmet_count = voters.iter().filter(|voter| !is_idle(voter)).count();
        Some(if 2 * unmet_count > voters.len() { Verdict::Wait(grounds) } else { Verdict::Stop(grounds) })
    }

    /// Whether the log of this member, or that of one of its `peers`, may have a request from after the forced start.
    pub(super) fn has_gone_on<'a>(
        &self,
        own: Own<'_>,
        peers: impl Iterator<Item = &'a Introduction>,
        forced: &Introduction,
    ) -> bool {
        let own_ms = self.logged_ms(own);
        let newest_ms = peers.map(|peer| peer.logged_ms).fold(own_ms, i64::max);

        let has_more = newest_ms > own_ms || !self.is_contained_in(own, forced);
        has_more && forced.time_there(newest_ms, own.wall_ms) >= forced.lineage.forced_at_ms().unwrap_or(0)
    }

    /// The last time in this member's log, or 0.
    pub(super) fn logged_ms(&self, own: Own<'_>) -> i64 {
        own.state.kv.stamps.clock.now_ms().unwrap_or(0).max(self.origin.logged_ms)
    }

    /// Whether the sender belongs to a later history of this member's cluster, which has removed it. That does not
    /// count if this history has left the sender behind: by removing it, or by serving with another directory of it.
    pub(super) fn is_forced_out_by(&self, own: Own<'_>, other: &Introduction) -> bool {
        let mine = self.introduction(own, other.from);
        let is_later = other.history.unwrap_or_default().count() > mine.history.unwrap_or_default().count();
        let is_related = mine.history.is_none() || mine.shares_a_run_with(other);

        let has_removed_it = mine.of_receiver.is_removed || self.origin.members.is_removed(other.from);
        let is_left_behind = has_removed_it || other.lacks_run_known_to(&mine);
        other.of_receiver.is_removed && is_later && is_related && !is_left_behind
    }

    /// Whether the sender has forced its cluster from data that has every request of this member's log.
    pub(super) fn is_contained_in(&self, own: Own<'_>, other: &Introduction) -> bool {
        let Some(history) = self.history(own) else { return true };
        let is_next = other.history.unwrap_or_default().count() == history.count() + 1;
        let has_last_run =
            other.of_receiver.published == self.origin.published_run(own.state, self.settings.id);

        is_next && has_last_run && other.lineage.has_taken_over(own.consensus.lineage(), self.last_request)
    }
}
