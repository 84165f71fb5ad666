//! Keeps Raft from mixing two logs that have forked, although their indexes and terms agree.
//!
//! Each message refers to one entry of its sender, and names the leadership of that entry. A follower appends only
//! after an entry whose leadership it shares. A response refers to what its sender has acknowledged or committed, and
//! counts only if the receiver has that entry. So no member takes entries from a log that lacks what it knows to be
//! committed, and no such log gets its vote. In a sound cluster, none of this drops a message that matters.
//!
//! Introductions then find the fork, and end the connection.

use raft::eraftpb::{Entry, Message, MessageType};

use super::Consensus;
use crate::base::{LogIndex, Term};
use crate::lineage::{Claim, ClaimCause, Leadership, LeadershipId, Lineage};

impl Consensus {
    /// That of the whole log, whether or not it is committed.
    pub(crate) fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    pub(crate) fn set_wall_clock(&mut self, unix_ms: i64) {
        self.unix_ms = unix_ms;
    }

    /// On a leader whose log has no claim yet, when all members can read one: appends its own.
    pub(crate) fn begin_lineage(&mut self) {
        assert!(self.lineage.is_empty(), "later leaders have their claim in their first entry");
        let first = self.own_leadership(LogIndex(self.last_index().0 + 1));

        if self.propose([first.claim.to_entry()]).is_ok() {
            self.lineage.push(first);
        }
    }

    /// After a call that may have won an election: puts the claim into the empty entry that raft-rs has appended.
    pub(super) fn claim_leadership(&mut self) {
        let is_due = self.is_leader() && self.lineage.last().is_some_and(|last| last.term < self.term());
        if !is_due {
            return;
        }

        let own = self.own_leadership(self.last_index());
        let raft = &mut self.raw.raft;
        let empty = raft.raft_log.unstable_entries().last().filter(|entry| entry.data.is_empty());
        let empty = empty.expect("the term has just begun");
        let first = Entry { data: own.claim.to_entry(), ..empty.clone() };

        let appends = raft.msgs.iter_mut().filter_map(|message| message.entries.last_mut());
        for sent in appends.filter(|sent| (sent.index, sent.term) == (first.index, first.term)) {
            sent.data = first.data.clone();
        }
        raft.raft_log.append(&[first]);
        self.lineage.push(own);
    }

    fn own_leadership(&self, index: LogIndex) -> Leadership {
        let leader = self.config.id;
        let term = self.term();
        let id = LeadershipId::derive(&[self.seed, leader.0, term.0]);

        let claim = Claim { id, cause: ClaimCause::Election, leader, unix_ms: self.unix_ms };
        Leadership { claim, term, index, revision: Default::default() }
    }

    /// After an append with these leaderships, which may have been refused: makes the lineage that of the log again.
    pub(super) fn follow_append(&mut self, offered: Vec<Leadership>) {
        let log = &self.raw.raft.raft_log;
        let is_in_log = |leadership: &Leadership| log.match_term(leadership.index.0, leadership.term.0);
        // The same append may have committed what has replaced them.
        self.lineage.remove_overwritten(|last| last.index.0 >= log.first_index() && !is_in_log(last));

        for leadership in offered.into_iter().filter(is_in_log) {
            if self.lineage.last().is_none_or(|last| last.index < leadership.index) {
                self.lineage.push(leadership);
            }
        }
    }

    /// Completes a message that this member sends. The id travels as the priority, which is unused here, and which
    /// 0.1.0 can decode.
    pub(super) fn name_leadership(&self, message: &mut Message) {
        if is_granted_vote(message) {
            message.index = self.committed().0;
        }
        message.priority = self.lineage.id_at(referred_entry(message)).unwrap_or_default().0.cast_signed();
    }

    /// Removes the id from a valid message. Returns whether the log of its sender agrees with this one, as far as the
    /// message relies on that.
    pub(super) fn take_leadership(&self, message: &mut Message, offered: &[Leadership]) -> bool {
        let id = LeadershipId(std::mem::take(&mut message.priority).cast_unsigned());
        let index = referred_entry(message);
        let is_shared = || index <= self.last_index() && self.lineage.id_at(index) == Some(id);

        match message.get_msg_type() {
            MessageType::MsgAppend => self.agrees_with_append(message, id, offered),
            // Raft ignores these, or only takes their term.
            MessageType::MsgHeartbeat if message.term < self.term().0 => true,
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
                if message.term != self.term().0 =>
            {
                true
            }
            MessageType::MsgHeartbeat
            | MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse => is_shared(),
            _ if is_granted_vote(message) => is_shared(),
            // Candidates and those that refuse them pass on their commit index.
            _ => message.commit_term == 0 || !self.contradicts(index, Term(message.commit_term), id),
        }
    }

    /// `id`: the leadership of the entry before those of the append. `offered`: those that begin among them.
    fn agrees_with_append(&self, append: &Message, mut id: LeadershipId, offered: &[Leadership]) -> bool {
        // An earlier leader may offer entries whose places committed ones have. Raft refuses it by its term.
        if append.term < self.term().0 {
            return true;
        }
        if self.contradicts(LogIndex(append.index), Term(append.log_term), id) {
            return false;
        }

        let mut offered = offered.iter().peekable();
        for entry in append.entries.iter().take_while(|entry| entry.index <= self.last_index().0) {
            if let Some(next) = offered.next_if(|next| next.index.0 == entry.index) {
                id = next.claim.id;
            }
            if self.contradicts(LogIndex(entry.index), Term(entry.term), id) {
                return false;
            }
        }
        true
    }

    /// Whether Raft would take another member's entry for this member's own, although its leadership is another one.
    fn contradicts(&self, index: LogIndex, term: Term, id: LeadershipId) -> bool {
        self.raw.raft.raft_log.match_term(index.0, term.0) && self.lineage.id_at(index) != Some(id)
    }

    /// Whether a snapshot that ends with this entry may replace the log: it has all that is known to be committed here.
    pub(crate) fn is_continued_by(&self, index: LogIndex, term: Term, lineage: &Lineage) -> bool {
        let committed = self.committed().min(index);
        let has_committed =
            lineage.id_at(committed).is_some_and(|id| self.lineage.id_at(committed) == Some(id));
        has_committed && lineage.id_at(index).is_some_and(|id| !self.contradicts(index, term, id))
    }
}

/// The leaderships that begin among these entries.
pub(super) fn begun_in(entries: &[Entry]) -> Vec<Leadership> {
    let begun = |entry: &Entry| Leadership::begun_by(LogIndex(entry.index), Term(entry.term), &entry.data);
    entries.iter().filter_map(begun).collect()
}

fn referred_entry(message: &Message) -> LogIndex {
    let is_its_index = match message.get_msg_type() {
        MessageType::MsgAppend => true,
        MessageType::MsgAppendResponse => !message.reject,
        _ => is_granted_vote(message),
    };
    LogIndex(if is_its_index { message.index } else { message.commit })
}

fn is_granted_vote(message: &Message) -> bool {
    use MessageType::{MsgRequestPreVoteResponse, MsgRequestVoteResponse};
    matches!(message.get_msg_type(), MsgRequestPreVoteResponse | MsgRequestVoteResponse) && !message.reject
}
