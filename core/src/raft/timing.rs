//! Valid messages that arrive at the wrong time. They are dropped, and the sender repeats what it still needs.

use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::Consensus;

impl Consensus {
    /// Whether the message has more entries than this member can apply soon. The leader sends them again later. Once
    /// this limit is exceeded, entries are accepted again only when half of the waiting ones are applied.
    pub(super) fn exceeds_backlog(&mut self, message: &Message) -> bool {
        if message.get_entries().is_empty() {
            return false;
        }
        let log = &self.raw.raft.raft_log;
        let divisor = if self.is_full { 2 } else { 1 };
        let waiting_count = log.committed - log.applied();
        let store = self.raw.store();
        let are_many = waiting_count > self.config.committed_max as u64 / divisor;
        let large_bytes = (2 * self.config.lag_bytes_max).max(self.sizes.floor_backlog_bytes.into());
        let are_large = waiting_count > 0 && store.exceeds(large_bytes);
        self.is_full = are_large || (are_many && store.exceeds(self.config.lag_bytes_max / divisor));
        self.is_full
    }

    /// Whether the message would make raft-rs campaign, or lead, with a log that is not on disk yet.
    pub(super) fn needs_durable_log(&self, message: &Message) -> bool {
        match message.get_msg_type() {
            // A sole voter has no leader that could transfer leadership to it. It campaigns in `tick`.
            MessageType::MsgTimeoutNow => self.is_installing() || self.is_sole_voter(),
            // The request for this vote is sent only when the log is on disk, so this is a response to an earlier run.
            MessageType::MsgRequestVoteResponse => !self.is_settled(),
            _ => false,
        }
    }

    /// Whether the message rejects entries that its sender has acknowledged since. While it probes a follower, raft-rs
    /// 0.7.0 would go back to them, and send a snapshot if they are not in memory (raft-rs #557).
    pub(super) fn is_outdated_rejection(&self, message: &Message) -> bool {
        let is_rejection = message.get_msg_type() == MessageType::MsgAppendResponse && message.reject;
        let raft = &self.raw.raft;
        if !is_rejection || !self.is_leader() || message.term != raft.term {
            return false;
        }
        let Some(progress) = raft.prs().get(message.from) else { return false };
        let last_common = match message.log_term {
            0 => message.reject_hint,
            term => raft.raft_log.find_conflict_by_term(message.reject_hint, term).0,
        };
        let next_index = message.index.min(last_common + 1);
        progress.state == ProgressState::Probe && next_index <= progress.matched
    }
}
