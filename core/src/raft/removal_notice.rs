//! Notifies the remaining members that the removal of this member is committed.
//!
//! A member that has the entry, but does not know that it is committed, still counts the removed member as a voter. In
//! a cluster of two, the remaining member could then not be elected, if the one message that commits the entry were
//! lost. So a removed leader repeats that message, a heartbeat with its commit index, until enough members have
//! responded with theirs. A member that is already in a later term, for instance because leadership was being
//! transferred to it, ignores this heartbeat. It requests votes instead, and learns the commit index from the refusal
//! (raft-rs 0.7.0 `raft.rs`, `maybe_commit_by_vote`).
//!
//! Source: Raft thesis §4.2.2 has the leader stay until the entry is committed. The later notices are an addition.

use raft::eraftpb::{Message, MessageType};

use super::Consensus;
use super::check::check;
use crate::base::{Instant, LogIndex, MemberId, Term};

/// The members that a removed member still has to notify.
#[derive(Debug, Default)]
pub(super) struct RemovalNotice {
    /// The entry that removed this member, and its term.
    index: LogIndex,
    term: Term,
    /// When this member applied it.
    since: Instant,
    /// Remaining voters that have the entry and have not confirmed that it is committed. Empty if this member did not
    /// lead.
    waiting: Vec<MemberId>,
    /// How many of them have to confirm it.
    needed: usize,
    /// Whether no member was known to lead. This one may then be the only member that knows of the commit: a leader
    /// that removed itself, and was started again before it had notified the others.
    was_leaderless: bool,
    /// Whether its vote or its term is also that of such a leader. It no longer knows which members have the entry, so
    /// it cannot ask for confirmations, and stays for as long as a leader that receives none.
    may_have_led: bool,
}

impl RemovalNotice {
    /// Selects the members to notify by the leader's record of their progress, just before the removal is applied.
    pub fn of(index: LogIndex, since: Instant, consensus: &Consensus) -> RemovalNotice {
        let term = consensus.term_of(index).unwrap_or_default();
        if !consensus.is_leader() {
            let was_leaderless = consensus.leader().is_none();
            let raft = &consensus.raw.raft;
            // The only other voter may have deposed it before it could send the commit, and cannot win without it.
            let may_be_deposed = raft.term > term.0 && consensus.conf().voters.len() == 2;
            let may_have_led = was_leaderless && (raft.vote == consensus.config.id.0 || may_be_deposed);
            return RemovalNotice {
                index,
                term,
                since,
                was_leaderless,
                may_have_led,
                ..RemovalNotice::default()
            };
        }
        let progress = consensus.raw.raft.prs();
        let me = consensus.config.id.0;
        let voters: Vec<u64> = progress.conf().voters().ids().iter().filter(|id| *id != me).collect();
        let has_entry = |id: &u64| progress.get(*id).is_some_and(|progress| progress.matched >= index.0);
        let mut waiting: Vec<MemberId> = voters.iter().copied().filter(has_entry).map(MemberId).collect();
        waiting.sort_unstable();
        let needed = waiting.len().min(voters.len() / 2 + 1);
        RemovalNotice { index, term, since, waiting, needed, ..RemovalNotice::default() }
    }

    fn on_message(&mut self, from: MemberId, message: &Message) {
        let is_response = matches!(
            message.get_msg_type(),
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse
        );
        let position = self.waiting.iter().position(|id| *id == from);
        if let Some(position) = position.filter(|_| is_response && message.commit >= self.index.0) {
            self.waiting.remove(position);
            self.needed = self.needed.saturating_sub(1);
        }
    }
}

impl Consensus {
    /// Ends this member's part in Raft, because the entry at `index` removed it. raft-rs 0.7.0 cannot lead outside of
    /// its own configuration. The member then only sends waiting messages and, if it led, notices of its removal.
    pub fn detach(&mut self, index: LogIndex, now: Instant) {
        self.drain();
        self.output.committed.clear();
        self.removal_notice = RemovalNotice::of(index, now, self);
        self.detached = true;
    }

    /// When this member applied its own removal, if it has.
    pub fn removed_at(&self) -> Option<Instant> {
        self.detached.then_some(self.removal_notice.since)
    }

    /// Handles a message that arrives after this member's removal. raft-rs does not receive it.
    pub(super) fn step_detached(&mut self, from: MemberId, message: &Message) {
        if check(message, from.0, self.receiver()).is_err() {
            return;
        }
        self.removal_notice.on_message(from, message);
        if message.get_msg_type() != MessageType::MsgRequestPreVote {
            return;
        }
        // The sender requests votes for its next term, but accepts responses of its current one. A refusal binds no
        // member, so it may be sent at any time.
        let term = message.term.saturating_sub(1);
        let mut response = Message { from: self.config.id.0, to: from.0, term, ..Message::default() };
        response.set_msg_type(MessageType::MsgRequestPreVoteResponse);
        response.reject = true;
        (response.commit, response.commit_term) = (self.removal_notice.index.0, self.removal_notice.term.0);
        self.send(response, false);
    }

    /// On each tick after the removal: a former leader repeats the heartbeat that commits it.
    pub fn resend_removal_notice(&mut self) {
        for to in self.removal_notice.waiting.clone() {
            let from = self.config.id.0;
            let term = self.raw.raft.term;
            let commit = self.removal_notice.index.0;
            let mut message = Message { from, to: to.0, term, commit, ..Message::default() };
            message.set_msg_type(MessageType::MsgHeartbeat);
            self.send(message, true);
        }
    }

    /// Whether the others may only learn of the removal from this member's refusal of their next request for votes.
    pub fn was_removed_without_leader(&self) -> bool {
        self.removal_notice.was_leaderless
    }

    /// Whether enough other members have confirmed the removal, so that this one can stop.
    pub fn is_dispensable(&self) -> bool {
        self.removal_notice.needed == 0 && !self.removal_notice.may_have_led
    }
}
