//! What a member does while its disk does not complete a write, whatever the reason.
//!
//! A leader sends entries before they are on its own disk. Without these rules it would continue to lead, keep all
//! writes of the cluster in memory, and respond to none of its clients.

use raft::INVALID_ID;
use raft::eraftpb::Message;

use super::Consensus;

impl Consensus {
    /// Whether the disk has been busy with one append for an election timeout or longer.
    pub fn is_stalled(&self) -> bool {
        self.durability.stalled_ticks() >= self.config.election_ticks
    }

    /// One heartbeat interval has passed. After two election timeouts, a leader that could not transfer leadership
    /// steps down.
    pub(super) fn tick_disk(&mut self) {
        self.durability.tick();
        let has_timed_out = self.durability.stalled_ticks() >= 2 * self.config.election_ticks;
        if has_timed_out && self.is_leader() && !self.is_sole_voter() {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, INVALID_ID);
        }
    }

    /// Whether the message has entries that would only wait in memory for a stalled disk. The leader sends them again.
    pub(super) fn exceeds_stalled_disk(&self, message: &Message) -> bool {
        !message.get_entries().is_empty() && self.is_stalled()
    }

    /// Whether the disk is stalled, and another voter could serve the clients.
    pub fn has_given_up_on_disk(&self) -> bool {
        self.is_stalled() && !self.is_sole_voter()
    }
}
