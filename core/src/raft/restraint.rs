//! Keeps a member from counting in Raft while it may have forgotten votes or entries. `trust` decides when.
//!
//! For Raft, all of this is a loss of messages, so it cannot break a guarantee.

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, ProgressState, StateRole};

use super::{BOOTSTRAP_TERM, Consensus, MessageError, check};
use crate::base::{LogIndex, MemberId, Term};

/// The vote of a member that may have voted in its term, but does not know for which candidate.
pub(super) const UNKNOWN_VOTE: u64 = u64::MAX;

/// An entry of a log. Of two logs, the one with the greater last position is more up to date (Raft thesis §3.6.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub term: Term,
    pub index: LogIndex,
}

/// What a member must not do. By default, it may do everything.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Restraint {
    /// It takes no part in Raft.
    pub is_absent: bool,
    /// It may have voted in this term, so it gives no further vote there, and refuses the leaders of earlier terms.
    pub voted_in: Term,
    /// It may have acknowledged entries up to here, so it votes as if it still had them.
    pub promised: Position,
    /// Another member has a log up to here, so it supports no candidate with an older one.
    pub preferred: Position,
}

impl Restraint {
    pub const ABSENT: Restraint = Restraint {
        is_absent: true,
        voted_in: Term(0),
        promised: Position { term: Term(0), index: LogIndex(0) },
        preferred: Position { term: Term(0), index: LogIndex(0) },
    };
}

impl Consensus {
    pub(crate) fn restrain(&mut self, restraint: Restraint) {
        self.restraint = restraint;
        self.assume_vote_in(restraint.voted_in);

        let takes_part = self.role() != StateRole::Follower || self.leader().is_some();
        if restraint.is_absent && takes_part && !self.detached {
            self.become_follower(self.term());
        }
    }

    fn assume_vote_in(&mut self, term: Term) {
        if !self.may_vote_in(term) {
            return;
        }

        if term > self.term() {
            self.become_follower(term);
        }
        self.raw.raft.vote = UNKNOWN_VOTE;
    }

    fn may_vote_in(&self, term: Term) -> bool {
        let is_open = term > self.term() || (term == self.term() && self.raw.raft.vote == INVALID_ID);
        is_open && term > BOOTSTRAP_TERM && !self.detached
    }

    fn become_follower(&mut self, term: Term) {
        self.raw.raft.become_follower(term.0, INVALID_ID);
        self.redraw_election_timeout();
    }

    /// On a leader: relies on `member` only for the entries up to `kept`, and sends it the others again.
    pub(crate) fn forget_acknowledgements(&mut self, member: MemberId, kept: LogIndex) {
        let Some(progress) = self.raw.raft.mut_prs().get_mut(member.0) else { return };
        progress.matched = progress.matched.min(kept.0);
        if progress.state != ProgressState::Snapshot {
            progress.become_probe();
        }
    }

    /// Returns a message as raft-rs may receive it, if at all. Errors: it is invalid.
    pub(super) fn admit(
        &self,
        from: MemberId,
        mut message: Message,
    ) -> Result<Option<Message>, MessageError> {
        match check(&message, from.0, self.receiver()) {
            Err(MessageError::LostEntries { .. }) if self.lacks_promised_entries() => {}
            checked => checked?,
        }

        let required = self.restraint.promised.max(self.restraint.preferred);
        let is_dropped = match message.get_msg_type() {
            _ if self.is_absent() => true,
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => {
                // raft-rs refuses a candidate that is behind this member, and its refusal helps that one.
                let candidate = Position { term: Term(message.log_term), index: LogIndex(message.index) };
                (self.last_position()..required).contains(&candidate)
            }
            MessageType::MsgRequestPreVoteResponse | MessageType::MsgRequestVoteResponse => {
                !message.reject && self.last_position() < required
            }
            MessageType::MsgTimeoutNow => self.lacks_promised_entries(),
            MessageType::MsgHeartbeat if self.lacks_promised_entries() => {
                // The leader may mean entries that this member has forgotten, and whose places older ones have.
                message.commit = 0;
                self.name_leadership(&mut message);
                false
            }
            _ => false,
        };
        Ok((!is_dropped).then_some(message))
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.restraint.is_absent
    }

    /// Whether the log may lack entries that this member has acknowledged.
    pub(crate) fn lacks_promised_entries(&self) -> bool {
        self.is_absent() || self.last_position() < self.restraint.promised
    }

    /// Whether the disk rules out a further vote in `term`, and has a log that is as up to date as `position`.
    pub(crate) fn has_stored(&self, term: Term, position: Position) -> bool {
        let raft = &self.raw.raft;
        let framed = &self.raw.store().hard;
        let has_vote = framed.term == raft.term && framed.vote == raft.vote && self.is_vote_durable();

        // Under steady writes, the end of the log is never durable, but applied entries are.
        let is_idle = self.is_settled() && !self.raw.has_ready();
        let durable = if is_idle { self.last_index() } else { LogIndex(raft.raft_log.applied) };
        has_vote && !self.may_vote_in(term) && self.position_of(durable).unwrap_or_default() >= position
    }

    pub(crate) fn last_position(&self) -> Position {
        Position { term: Term(self.raw.raft.raft_log.last_term()), index: self.last_index() }
    }

    /// `None`: the entry is not in memory.
    pub(crate) fn position_of(&self, index: LogIndex) -> Option<Position> {
        let term = self.raw.raft.raft_log.term(index.0).ok().filter(|term| *term > 0)?;
        Some(Position { term: Term(term), index })
    }
}
