//! Read access to the state of consensus.

use bytes::Bytes;
use raft::eraftpb::{ConfState, EntryType};
use raft::{ProgressState, StateRole, Storage};

use super::Consensus;
use super::restraint::UNKNOWN_VOTE;
use crate::base::{LogIndex, MemberId, Term};

impl Consensus {
    /// Role of this member, for operators and traces.
    pub fn role(&self) -> StateRole {
        self.raw.raft.state
    }

    /// The leader that this member follows, possibly itself.
    pub fn leader(&self) -> Option<MemberId> {
        (!self.detached && self.raw.raft.leader_id != 0).then_some(MemberId(self.raw.raft.leader_id))
    }

    pub fn term(&self) -> Term {
        Term(self.raw.raft.term)
    }

    /// The member that this one voted for in its term. The vote may not be on disk yet.
    pub fn vote(&self) -> Option<MemberId> {
        let vote = self.raw.raft.vote;
        (vote != 0 && vote != UNKNOWN_VOTE).then_some(MemberId(vote))
    }

    pub fn committed(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.committed)
    }

    /// On a leader: whether all entries that a follower has not acknowledged are in memory.
    pub(crate) fn has_entries_for(&self, member: MemberId) -> bool {
        self.matched(member).is_some_and(|matched| matched.0 + 1 >= self.raw.raft.raft_log.first_index())
    }

    /// Last entry on this member's disk.
    pub(crate) fn persisted(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.persisted)
    }

    /// Last entry of the log, committed or not.
    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.last_index())
    }

    /// Whether the log may contain a membership change that is not applied. Until it is, no other can be proposed.
    pub fn has_open_change(&self) -> bool {
        self.raw.raft.has_pending_conf()
    }

    /// The stored membership changes after an entry, each with its index. Walks over all later entries.
    pub(crate) fn changes_after(&self, index: LogIndex) -> impl Iterator<Item = (LogIndex, Bytes)> {
        let entries = (index.0 + 1..).map_while(|later| self.raw.store().get(later));
        let changes = entries.filter(|entry| entry.get_entry_type() != EntryType::EntryNormal);
        changes.map(|entry| (LogIndex(entry.index), entry.data.clone()))
    }

    /// On a leader: whether it has appended a membership change that is not committed.
    pub fn is_committing_change(&self) -> bool {
        let raft = &self.raw.raft;
        let index = raft.pending_conf_index;
        index > raft.raft_log.committed && raft.raft_log.match_term(index, raft.term)
    }

    /// On a leader: whether raft-rs waits until a follower has received a snapshot.
    pub(crate) fn awaits_snapshot(&self, member: MemberId) -> bool {
        self.raw.raft.prs().get(member.0).is_some_and(|progress| progress.state == ProgressState::Snapshot)
    }

    /// On a leader: the last entry of a member's log that is known to match the leader's.
    pub fn matched(&self, member: MemberId) -> Option<LogIndex> {
        self.raw.raft.prs().get(member.0).map(|progress| LogIndex(progress.matched))
    }

    /// Whether this member can serve linearizable reads from what it has applied: the entry `applied` of term
    /// `applied_term`. Only a sole member can, since even a learner may show clients what is not applied here. Such a
    /// read need not wait for later entries, for instance for a DeleteRange of a million keys. `conf_committed`
    /// excludes entries that other members, or an earlier run of this one, may have acknowledged.
    pub fn can_read_alone(&self, applied: LogIndex, applied_term: Term) -> bool {
        self.is_alone() && applied_term == self.term() && applied >= self.conf_committed
    }

    /// The configuration as of the last applied entry.
    pub fn conf(&self) -> &ConfState {
        &self.raw.store().conf
    }

    /// Term of an entry that is still in memory, or of the one just before.
    pub fn term_of(&self, index: LogIndex) -> Option<Term> {
        self.raw.store().term(index.0).ok().map(Term)
    }

    /// Messages that wait for the disk.
    pub fn held_messages(&self) -> usize {
        self.durability.held_messages()
    }

    /// The memory of all entries, and of the list of their frames.
    pub fn allocated_bytes(&self) -> u64 {
        self.raw.store().allocated_bytes() + self.durability.allocated_bytes()
    }

    /// Whether `take_installed` would return a snapshot.
    pub fn has_durable_snapshot(&self) -> bool {
        matches!(self.install, super::Install::Durable { .. })
    }

    /// Bytes of entries up to `applied` that are in memory.
    pub fn tail_bytes(&self, applied: LogIndex) -> u64 {
        self.raw.store().bytes_through(applied.0)
    }
}
