//! The state machine: the replicated state, and all work that changes it on this member.

use std::collections::VecDeque;

use super::quota::Quota;
use super::replay::Replay;
use super::{Config, Proposals, Turn};
use crate::apply::{Applied, Applier, Change, Unreadable};
use crate::base::{Instant, Revision};
use crate::boundary::{EndedLease, Note};
use crate::entry_report::EntryReport;
use crate::holdings::Holdings;
use crate::mvcc::{CompactionHash, CompactionHashes};
use crate::raft::Committed;
use crate::read::ReadContext;
use crate::state::State;
use crate::txn::{Ranges, complete_deletion};

/// The replicated state, and what this member derives from its changes.
pub(super) struct StateMachine {
    /// Other parts of the node only read it.
    pub state: State,
    applier: Applier,
    /// The hashes of the data at compactions.
    pub hashes: CompactionHashes,
    pub replay: Replay,
    pub quota: Quota,
}

impl StateMachine {
    pub fn new(state: State, replay: Replay, config: &Config) -> StateMachine {
        StateMachine {
            applier: Applier::without_ranges(config.state_version_max),
            hashes: CompactionHashes::default(),
            replay,
            quota: Quota::new(state.kv.bytes()),
            state,
        }
    }

    /// Continues with the partly applied entry, or with the next one of `committed`. Returns it with the ranges that
    /// its response lacks; `None` when `work` is used up or there are no more entries.
    pub fn apply_next(
        &mut self,
        config: &Config,
        committed: &mut VecDeque<Committed>,
        work: &mut u32,
    ) -> Result<Option<(Applied, Ranges)>, Unreadable> {
        let applied = self.applier.step(&mut self.state, committed, work)?;
        self.track_size();
        let Some(applied) = applied else { return Ok(None) };
        if let Change::Compacted { revision, before, is_clean: true } = applied.change {
            let run = self.state.hash_of_compaction(Revision(revision), Revision(before));
            self.hashes.begin_with(revision, before, run);
        }
        if matches!(applied.result, Some(Ok(_))) && self.replay.is_done() {
            self.quota.on_applied(self.applier.needed_bytes(), config.admit.quota_bytes, &self.state);
        }
        Ok(Some((applied, self.applier.take_ranges())))
    }

    pub fn describe_ended_leases(&mut self) {
        self.applier.describes_leases = true;
    }

    /// Takes the description of the lease that the last entry has ended, unless that entry is of an earlier run.
    pub fn take_ended_lease(&mut self) -> Option<Box<EndedLease>> {
        self.applier.take_ended_lease().filter(|_| !self.replay.is_applying())
    }

    pub fn report_entries(&mut self) {
        self.applier.reporter.is_enabled = true;
    }

    /// Takes the report of the last entry, unless that entry is of an earlier run.
    pub fn take_report(&mut self, applied: &Applied) -> Option<Box<EntryReport>> {
        self.applier
            .reporter
            .take(&self.state, applied.result.as_ref())
            .filter(|_| !self.replay.is_applying())
    }

    /// Whether an entry is partly applied.
    pub fn is_applying(&self) -> bool {
        self.applier.is_busy()
    }

    /// Replaces the state with one that a leader has sent.
    pub fn replace_state(&mut self, state: State) {
        assert!(state.applied > self.state.applied, "the applied index never decreases");
        self.state = state;
        self.applier.reset();
        self.hashes.clear();
        self.track_size();
    }

    /// Frees the keys and the leases, to make room for those of a snapshot. Nothing may read them until
    /// `replace_state`.
    pub fn drop_data(&mut self) {
        self.state.drop_data();
        self.applier.reset();
        self.hashes.clear();
    }

    pub fn read_context(&self, now: Instant) -> ReadContext<'_> {
        ReadContext { now, state: &self.state, hashes: &self.hashes, is_applying: self.is_applying() }
    }

    /// Whether a deletion, the hash of a compaction or a count of groups is incomplete.
    pub fn has_work(&self) -> bool {
        self.hashes.is_running() || self.state.kv.is_deleting() || self.state.kv.is_counting()
    }

    /// Continues to write the tombstones of a large deletion.
    pub fn write_tombstones(&mut self, work: &mut u32) {
        if self.state.kv.is_deleting() {
            complete_deletion(&mut self.state.kv, &mut self.state.leases, work);
            self.track_size();
        }
    }

    /// Continues a compaction: first computes the hash of the compacted history, and then removes it if `may_remove`.
    pub fn compact(&mut self, turn: &mut Turn<'_>, work: &mut u32, may_remove: bool) {
        if let Some(compaction) = self.hashes.step(&self.state.kv, work)
            && !self.replay.has_compacted(Revision(compaction.revision))
        {
            let CompactionHash { revision, compact_revision, hash } = compaction;
            turn.note(Note::CompactionHash { revision, compact_revision, hash });
        }
        if may_remove && !self.hashes.is_running() && self.state.kv.compact_step(work) {
            let revision = self.state.kv.compacted();
            if !self.replay.has_compacted(revision) {
                turn.note(Note::Compacted { revision: revision.0 });
            }
        }
        if !self.state.kv.is_compacting()
            && let Some(reported_bytes) = self.replay.end_compacting()
        {
            self.quota.size_bytes = reported_bytes.max(self.state.kv.bytes());
        }
    }

    /// This member's quota. It is not enforced during a replay: until the compactions of earlier runs are repeated, the
    /// data is larger than it was.
    pub fn quota_bytes(&self, config: &Config) -> Option<u64> {
        config.admit.quota_bytes.filter(|_| self.replay.is_done())
    }

    /// Proposes this member's NOSPACE alarm if an applied entry has exceeded its quota.
    pub fn raise_due_alarm(&mut self, turn: &Turn<'_>, config: &Config, proposals: &mut Proposals) {
        self.quota.raise_due_alarm(turn, config.admit.quota_bytes, &self.state, config.id(), proposals);
    }

    /// The size of the database: the maximum size of the data since the last defragmentation.
    pub fn db_size_bytes(&self) -> u64 {
        self.replay.reported_bytes().unwrap_or(self.quota.size_bytes.max(self.state.kv.bytes()))
    }

    /// Lowers the size of the database to that of the data.
    pub fn defragment(&mut self) {
        self.quota.size_bytes = self.state.kv.bytes();
    }

    /// Updates the size of the database. During a replay, the data passes through outdated sizes, which do not count.
    fn track_size(&mut self) {
        if self.replay.is_done() {
            self.quota.size_bytes = self.quota.size_bytes.max(self.state.kv.bytes());
        }
    }

    pub fn assert_invariants(&self, config: &Config) {
        let kv = &self.state.kv;
        assert!(kv.compacted() <= kv.current(), "no future revision is compacted");
        assert!(self.state.version <= config.state_version_max, "this release supports the state");
        assert!(
            !self.replay.is_done() || self.db_size_bytes() >= kv.bytes(),
            "the database contains the data"
        );
        assert_eq!(self.state.leases.has_hidden_keys(), kv.is_deleting(), "leases hide a deleted range");
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let StateMachine { state, applier, hashes, replay, quota } = self;
        held.flag("partly applied entry", applier.is_busy());
        held.flag("unfinished deletion", state.kv.is_deleting());
        held.flag("unfinished compaction", state.kv.is_compacting() || hashes.is_running());
        held.flag("unfinished replay", !replay.is_done());
        quota.add_holdings(held);
    }
}
