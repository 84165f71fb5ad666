//! Applies a long log while recovery reads it.
//!
//! The log after a checkpoint can be as large as the state. If all of it waited for the node, a start would need twice
//! the memory of a running member. The node starts with the resulting state as if it came from a checkpoint, and
//! receives only the end of the log, which followers may still need.

use std::collections::VecDeque;

use crate::apply::Applier;
use crate::base::{LogIndex, MemberId};
use crate::conf::{ConfChangeKind, ConfCommand};
use crate::raft::Committed;
use crate::state::State;
use crate::txn::complete_deletion;
use crate::wal::{Entry, EntryKind, Replay};

/// A state that follows a replay.
pub(super) struct CatchUp {
    state: State,
    /// The last entry that the state contained at first.
    checkpoint_index: LogIndex,
    applier: Applier,
    /// Bytes at the end of the log whose entries are kept. A log that is not longer is left to the node.
    tail_bytes: u64,
    /// `Replay::progress` after each chunk in these bytes, oldest first.
    progress: VecDeque<(u64, LogIndex)>,
    /// The entry that is passed to the applier.
    next: VecDeque<Committed>,
}

impl CatchUp {
    /// `version_max`: the newest supported state version.
    pub fn new(state: State, version_max: u32, tail_bytes: u64) -> CatchUp {
        let checkpoint_index = state.applied;
        let applier = Applier::without_ranges(version_max);
        CatchUp {
            state,
            checkpoint_index,
            applier,
            tail_bytes,
            progress: VecDeque::new(),
            next: VecDeque::new(),
        }
    }

    pub fn applied(&self) -> LogIndex {
        self.state.applied
    }

    /// Returns a new replay of the entries after the checkpoint. It includes those that an earlier replay has applied,
    /// because followers may need them.
    pub fn begin_replay(&mut self) -> Replay {
        self.progress.clear();
        Replay::behind(self.checkpoint_index)
    }

    /// Applies the entries that `replay` has found to be committed, and drops those before its last `tail_bytes`.
    pub fn apply(&mut self, replay: &mut Replay) {
        let (read_bytes, commit) = replay.progress();
        self.progress.push_back((read_bytes, commit));
        if read_bytes <= self.tail_bytes {
            return;
        }
        let member = replay.identity().expect("a segment is being read").member_id;
        while self.state.applied < commit
            && let Some(entry) = replay.entry(LogIndex(self.state.applied.0 + 1))
            && self.apply_entry(entry, member)
        {}
        let is_old = |(bytes, _): &mut (u64, LogIndex)| read_bytes - *bytes >= self.tail_bytes;
        while let Some((_, commit)) = self.progress.pop_front_if(is_old) {
            replay.drop_through(commit.min(self.state.applied));
        }
        let State { kv, leases, .. } = &mut self.state;
        while !complete_deletion(kv, leases, &mut u32::MAX.clone()) {}
        while !kv.compact_step(&mut u32::MAX.clone()) {}
    }

    /// Returns false, without a change, if only a node can handle the entry: it reports one that it does not support,
    /// and notifies the other members of its own removal.
    fn apply_entry(&mut self, entry: &Entry, member: MemberId) -> bool {
        let is_own_removal = entry.kind == EntryKind::Conf
            && ConfCommand::decode(entry.data.clone())
                .is_ok_and(|command| command.change == ConfChangeKind::Remove(member));
        if is_own_removal {
            return false;
        }
        self.next.push_back(Committed::from(entry.clone()));
        loop {
            match self.applier.step(&mut self.state, &mut self.next, &mut u32::MAX.clone()) {
                Ok(Some(_)) => return true,
                Ok(None) => assert!(self.applier.is_busy(), "the entry needs more work"),
                Err(_) => return false,
            }
        }
    }

    pub fn into_state(self) -> State {
        self.state
    }
}
