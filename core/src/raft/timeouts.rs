//! Ticks, and the elections that they start.

use super::{BOOTSTRAP_TERM, Consensus, mix};
use crate::base::{LogIndex, MemberId};

impl Consensus {
    /// One heartbeat interval has passed.
    pub fn tick(&mut self) {
        // While a snapshot is in the log but not yet in the state, raft-rs cannot campaign: it would look for entries
        // that the snapshot replaced.
        if self.detached || self.is_installing() {
            return;
        }
        self.tick_disk();
        if self.is_absent() {
            return;
        }
        self.tick_succession();
        self.remember_followers();
        if self.is_sole_voter() && !self.is_leader() {
            self.campaign_alone();
        } else if self.raw.tick() && !self.is_leader() {
            self.attempt += 1;
        }
        self.claim_leadership();
        self.lineage.shorten(LogIndex(self.raw.raft.raft_log.first_index() - 1));
        self.redraw_election_timeout();
    }

    /// raft-rs forgets whom it has heard whenever it checks its quorum. These followers still count as connected for
    /// half an election timeout, so that the log keeps their entries until they have answered again.
    fn remember_followers(&mut self) {
        let ticks = self.raw.raft.election_elapsed as u32 + 1;
        if ticks > self.config.election_ticks / 2 {
            self.counted_followers.clear();
        }

        if self.is_leader() && ticks >= self.config.election_ticks {
            let heard = self.raw.raft.prs().iter().filter(|(_, progress)| progress.recent_active);
            self.counted_followers.extend(heard.map(|(id, _)| *id));
        }
    }

    /// On a leader: whether `member` has lately responded to an append or a heartbeat.
    pub(crate) fn is_responding(&self, member: MemberId) -> bool {
        let is_active = self.raw.raft.prs().get(member.0).is_some_and(|progress| progress.recent_active);
        is_active || self.counted_followers.contains(&member.0)
    }

    /// Starts an election of the only voter as soon as its log is durable. No other member can be elected, so there is
    /// no need to wait for the election timeout.
    pub(super) fn campaign_alone(&mut self) {
        if self.lacks_promised_entries() {
            return;
        }
        // A sole voter that campaigns before its log is durable would count entries that it may lose.
        if self.is_settled() && !self.raw.has_ready() && !self.has_partial_bootstrap() {
            // An error means that membership changes are not applied yet; the next tick tries again.
            let _refused_until_applied = self.raw.campaign();
            self.claim_leadership();
        }
    }

    /// Whether this member has only some of a new cluster's first entries, and so appears to be the only voter while
    /// others lead. This happens if it lost its disk before it had published its name, and joined again.
    pub(crate) fn has_partial_bootstrap(&self) -> bool {
        let raft = &self.raw.raft;
        let others_lead = raft.term > BOOTSTRAP_TERM.0 && raft.vote != raft.id;
        others_lead && raft.raft_log.last_term() <= BOOTSTRAP_TERM.0
    }

    /// Replaces raft-rs's random timeout by one that depends only on seed, member, term and number of elections.
    pub(super) fn redraw_election_timeout(&mut self) {
        let ticks = u64::from(self.config.election_ticks);
        let draw =
            mix(self.seed ^ mix(self.config.id.0) ^ mix(self.raw.raft.term).rotate_left(17) ^ self.attempt);
        // `tick_succession` must be the first to notice that the leader is silent.
        let extra_ticks = if self.follows_in_order() { ticks - 1 } else { draw % ticks };
        self.raw.raft.set_randomized_election_timeout((ticks + extra_ticks) as usize);
    }
}
