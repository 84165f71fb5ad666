//! Decides which entries of a log count, and applies them to a state.
//!
//! An entry is certain if a frame records it as committed, or if this member is the only voter. The commit of the last
//! entries is only recorded with the next write, so they may be acknowledged although no frame shows it. As with
//! `--force-new-cluster`, they count, and the report names them as uncertain.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use holdfast_core::base::{LogIndex, MemberId};
use holdfast_core::internal::apply::Applier;
use holdfast_core::internal::raft::Committed;
use holdfast_core::internal::state::{STATE_VERSION, State};
use holdfast_core::internal::txn::complete_deletion;
use holdfast_core::storage::wal::{Entry, Frame, Identity};

use super::{FileFault, RescueDamage, RescueError, RescueReport};

/// A state, and the entries that follow it.
pub(super) struct History {
    pub identity: Option<Identity>,
    state: State,
    applier: Applier,
    /// The entries after the state, without gaps. A later frame may still replace them.
    pending: VecDeque<Entry>,
    link: Link,
    commit: LogIndex,
    /// The last entry of the log, whether or not it counts.
    last: LogIndex,
    /// The segment that is being read.
    segment: PathBuf,
    /// The first frame that needs entries that are nowhere.
    hole: Option<RescueDamage>,
}

/// How the log at the current frame is related to the state and the pending entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    /// It consists of them.
    Whole,
    /// Frames or a snapshot are missing, which may have replaced the pending entries.
    Broken,
    /// It has another entry than the checkpoint, which came from a leader, so the cluster has discarded its next
    /// entries.
    Diverged,
}

impl History {
    pub fn new(state: State, identity: Option<Identity>) -> History {
        History {
            identity,
            state,
            applier: Applier::without_ranges(STATE_VERSION),
            pending: VecDeque::new(),
            link: Link::Whole,
            commit: LogIndex(0),
            last: LogIndex(0),
            segment: PathBuf::new(),
            hole: None,
        }
    }

    /// Frames are missing before the next one.
    pub fn on_gap(&mut self) -> Result<(), RescueError> {
        self.apply_while(History::is_next_certain)?;
        self.link = Link::Broken;
        Ok(())
    }

    /// Adds the frame at `offset` of the segment `path`.
    pub fn on_frame(&mut self, frame: Frame, path: &Path, offset: u64) -> Result<(), RescueError> {
        path.clone_into(&mut self.segment);
        if let Some((index, _)) = frame.snapshot {
            self.last = index;
            self.link = if index <= self.state.applied { Link::Whole } else { Link::Broken };
            if self.link == Link::Whole {
                self.pending.clear();
            }
        }
        for entry in frame.entries {
            self.push(entry);
        }
        if let Some(hard) = frame.hard {
            self.commit = self.commit.max(hard.commit);
        }
        if self.hole.is_none() && self.last.max(self.commit) > self.last_pending() {
            self.hole = Some(RescueDamage::new(path, FileFault::Hole { offset, after: self.last_pending() }));
        }
        self.apply_while(History::is_next_committed)
    }

    fn push(&mut self, entry: Entry) {
        let State { applied, applied_term, .. } = self.state;
        while self.pending.pop_back_if(|pending| pending.index >= entry.index).is_some() {}
        if entry.index <= applied {
            let has_other_term = entry.index == applied && entry.term != applied_term;
            self.link = if has_other_term { Link::Diverged } else { Link::Whole };
            self.last = entry.index;
            return;
        }
        if self.link == Link::Diverged || entry.term < applied_term {
            return;
        }
        self.last = entry.index;
        // After a gap, only an equal term proves that the previous entry was not replaced (Raft's log matching).
        let is_previous_valid = self.link == Link::Whole
            || self.pending.back().is_none_or(|previous| previous.term == entry.term);
        if is_previous_valid && entry.index.0 - 1 == self.last_pending().0 {
            self.pending.push_back(entry);
            self.link = Link::Whole;
        } else {
            self.link = Link::Broken;
        }
    }

    /// Applies the remaining entries. `newest_checkpoint`: the index of the newest checkpoint, even if it is damaged.
    pub fn finish(
        mut self,
        newest_checkpoint: LogIndex,
        mut damage: Vec<RescueDamage>,
    ) -> Result<(State, RescueReport), RescueError> {
        self.apply_while(History::is_next_certain)?;
        let uncertain_from = self.pending.front().map(|entry| (entry.index, self.state.kv.revision()));
        self.apply_while(|_| true)?;
        let last_index = self.last.max(self.commit).max(newest_checkpoint);
        if last_index > self.state.applied && damage.is_empty() {
            damage.extend(self.hole.take());
        }
        let report = RescueReport {
            damage,
            revision: self.state.kv.revision(),
            index: self.state.applied,
            last_index,
            is_end_known: true,
            checkpoint_revision: None,
            uncertain_from,
            has_other_voters: self.state.members.voters().any(|voter| !self.is_own(voter.id)),
        };
        Ok((self.state, report))
    }

    fn last_pending(&self) -> LogIndex {
        self.pending.back().map_or(self.state.applied, |entry| entry.index)
    }

    fn is_own(&self, id: MemberId) -> bool {
        self.identity.is_some_and(|identity| identity.member_id == id)
    }

    fn is_next_committed(&self) -> bool {
        self.link == Link::Whole && self.state.applied < self.commit
    }

    /// The entries of the only voter are committed as soon as they are on its disk.
    fn is_next_certain(&self) -> bool {
        let mut voters = self.state.members.voters();
        let is_only_voter =
            voters.next().is_some_and(|voter| self.is_own(voter.id)) && voters.next().is_none();
        is_only_voter || self.is_next_committed()
    }

    fn apply_while(&mut self, is_due: fn(&History) -> bool) -> Result<(), RescueError> {
        while is_due(self)
            && let Some(entry) = self.pending.pop_front()
        {
            let mut next = VecDeque::from([Committed::from(entry)]);
            while !next.is_empty() || self.applier.is_busy() {
                self.applier.step(&mut self.state, &mut next, &mut u32::MAX.clone()).map_err(|entry| {
                    let why = format!("entry {} cannot be applied: {}", entry.index, entry.why);
                    RescueError::Unsupported { path: self.segment.clone(), why }
                })?;
            }
            let State { kv, leases, .. } = &mut self.state;
            while !complete_deletion(kv, leases, &mut u32::MAX.clone()) {}
            while !kv.compact_step(&mut u32::MAX.clone()) {}
        }
        Ok(())
    }
}
