//! The replay after a restart: log entries of earlier runs are applied again, without repeating their events in the log
//! for operators.

use super::Turn;
use crate::base::{LogIndex, MemberId, Revision};
use crate::boundary::{Note, PastSize};
use crate::cluster_version::Versions;
use crate::request::Member;
use crate::state::State;

/// How far a run has replayed the log that it started with.
#[derive(Debug)]
pub(super) struct Replay {
    /// Last entry that was known to be committed at the start. `members` are the members after this entry.
    committed: LogIndex,
    members: Vec<Member>,
    /// The state version at the start.
    version: u32,
    stage: Stage,
    /// The size that an earlier run reported. It counts until the replay is complete.
    reported_size: Option<PastSize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Entries up to `last`, the end of the log at the start, are being applied.
    Applying { last: LogIndex },
    /// The history that the last compaction, at `revision`, made unreadable is being removed.
    Compacting { revision: Revision },
    /// The replay is complete: the data has the size that it had before this run.
    Done { compacted: Revision },
}

impl Replay {
    pub fn new(committed: LogIndex, last: LogIndex, members: Vec<Member>, version: u32) -> Replay {
        Replay { committed, members, version, stage: Stage::Applying { last }, reported_size: None }
    }

    /// The replay of a run that starts without a log.
    pub fn none() -> Replay {
        Replay::new(LogIndex(0), LogIndex(0), Vec::new(), 0)
    }

    /// The members after the last entry that is known to be committed, for the first turn.
    pub fn take_members(&mut self) -> Vec<Member> {
        std::mem::take(&mut self.members)
    }

    /// Whether the connections already include the membership change at this index.
    pub fn has_connected(&self, index: LogIndex) -> bool {
        index <= self.committed
    }

    /// Gives the run of the reported size the epoch by which the state knows it.
    pub fn rename_reported_run(&mut self, public_epoch: impl Fn(u64) -> u64) {
        if let Some(reported) = &mut self.reported_size {
            reported.epoch = public_epoch(reported.epoch);
        }
    }

    /// Whether entries of earlier runs are being applied.
    pub fn is_applying(&self) -> bool {
        matches!(self.stage, Stage::Applying { .. })
    }

    /// Whether the history was compacted at `revision` before this run.
    pub fn has_compacted(&self, revision: Revision) -> bool {
        match self.stage {
            Stage::Applying { .. } => true,
            Stage::Compacting { revision: last } | Stage::Done { compacted: last } => revision <= last,
        }
    }

    /// Whether the replay is complete, including the removal of compacted history.
    pub fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done { .. })
    }

    /// When the entries of earlier runs are applied, ends that stage, and reports the alarms and versions that are in
    /// force. If a leader has truncated the log in the meantime, the stage ends at its `last_index`.
    pub fn end_applying(
        &mut self,
        turn: &mut Turn<'_>,
        state: &State,
        member: MemberId,
        last_index: LogIndex,
    ) {
        let Stage::Applying { last } = self.stage else { return };
        if state.applied < last.min(last_index) {
            return;
        }
        self.stage = Stage::Compacting { revision: state.kv.compacted() };
        let epoch = state.seen.epoch(member);
        self.reported_size = self.reported_size.filter(|reported| reported.epoch == epoch);
        for &(member, alarm) in &state.alarms {
            turn.note(Note::Alarm { member, alarm, is_raised: true });
        }
        if state.version > self.version {
            turn.note(Note::StateVersion { version: state.version, is_replayed: true });
        }
        if state.versions != Versions::default() {
            turn.note(Note::ClusterVersion { versions: state.versions, is_replayed: true });
        }
    }

    /// Ends the replay when its compactions are complete, and returns the size of the database that an earlier run
    /// reported, or 0.
    pub fn end_compacting(&mut self) -> Option<u64> {
        let Stage::Compacting { revision } = self.stage else { return None };
        self.stage = Stage::Done { compacted: revision };
        Some(self.reported_size.take().map_or(0, |reported| reported.bytes))
    }

    pub fn recall_size(&mut self, reported: PastSize) {
        self.reported_size = Some(reported);
    }

    /// The size of the database that an earlier run reported, until the replay is complete.
    pub fn reported_bytes(&self) -> Option<u64> {
        self.reported_size.map(|reported| reported.bytes)
    }
}
