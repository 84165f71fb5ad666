//! Writes checkpoints: of this member's own state, or of the state received from a leader. Only one is written at a
//! time.

use std::cmp::Ordering;

use super::incoming::SnapshotReceiver;
use super::{Config, Turn};
use crate::base::{Instant, LogIndex, Lsn};
use crate::boundary::{CheckpointStep, Effect, Note};
use crate::holdings::Holdings;
use crate::memory::MemoryAccount;
use crate::raft::Consensus;
use crate::snapshot::StateEncoder;
use crate::state::State;

/// Pause before a failed checkpoint is tried again.
const CHECKPOINT_RETRY_NS: u64 = 10_000_000_000;

/// The checkpoint being written, and the newest one on the disk.
pub(super) struct Checkpointing {
    pub writing: Writing,
    /// Whether the program reads checkpoint files for the node.
    pub may_read: bool,
    /// A step has been returned as `Effect::Checkpoint` and is not completed yet.
    is_step_pending: bool,
    /// Index of the newest finished checkpoint. Log entries up to it are dropped when the next one is finished.
    newest: LogIndex,
    /// Bytes of the log after the newest checkpoint, as of the last tick.
    log_bytes: u64,
    /// The size of the state, with which the log is compared. It does not fall until a compaction is complete.
    /// Otherwise most checkpoints would start just after one has begun, hold it up, and copy what it is about to
    /// remove.
    state_bytes: u64,
    /// After a failure: when to try again.
    retry_at: Instant,
    /// The newest checkpoint that was reported as damaged since one was finished.
    damaged: Option<LogIndex>,
    /// A new checkpoint with the entries up to this one is needed.
    requested: Option<LogIndex>,
}

/// The checkpoint being written.
pub(super) enum Writing {
    Nothing,
    Own(StateEncoder),
    /// An unfinished file is no longer needed. `abort_returned`: `CheckpointStep::Abort` has been returned.
    Aborting {
        next: Option<Box<SnapshotReceiver>>,
        abort_returned: bool,
    },
    Incoming(Box<SnapshotReceiver>),
}

impl Checkpointing {
    /// `newest`: the index of the checkpoint that the node was opened from, or 0.
    pub fn new(newest: LogIndex, now: Instant) -> Checkpointing {
        Checkpointing {
            writing: Writing::Nothing,
            may_read: false,
            is_step_pending: false,
            newest,
            log_bytes: 0,
            state_bytes: 0,
            retry_at: now,
            damaged: None,
            requested: None,
        }
    }

    pub fn tick(&mut self, consensus: &Consensus) {
        self.log_bytes = consensus.bytes_after(self.newest);
    }

    pub fn on_damaged(&mut self, index: LogIndex) {
        self.damaged = self.damaged.max(Some(index));
    }

    /// Asks for a new checkpoint with the entries up to `index`, if there are any.
    pub fn request(&mut self, index: LogIndex) {
        self.requested = Some(index).filter(|index| *index > LogIndex(0));
    }

    pub fn is_requested(&self) -> bool {
        self.requested.is_some()
    }

    /// Whether the key history is being copied. Compactions must wait meanwhile, even one that has begun: they could
    /// remove the tombstone of a key whose older revisions have already been copied.
    pub fn reads_state(&self) -> bool {
        matches!(&self.writing, Writing::Own(run) if !run.is_finished())
    }

    /// Whether another turn would make progress without a new input.
    pub fn has_work(&self) -> bool {
        match &self.writing {
            Writing::Incoming(incoming) => !self.is_step_pending && incoming.has_work(),
            Writing::Aborting { abort_returned, .. } => !self.is_step_pending && !abort_returned,
            Writing::Own(_) => !self.is_step_pending,
            Writing::Nothing => false,
        }
    }

    /// The state being received from a leader, if any.
    pub fn incoming(&mut self) -> Option<&mut SnapshotReceiver> {
        match &mut self.writing {
            Writing::Incoming(incoming) | Writing::Aborting { next: Some(incoming), .. } => Some(incoming),
            _ => None,
        }
    }

    /// Whether the member has dropped its keys and leases, and reads those of a snapshot from its file.
    pub fn is_loading(&self) -> bool {
        matches!(&self.writing, Writing::Incoming(incoming) if incoming.is_loading())
    }

    /// Counts the snapshot that is being received.
    pub fn add_memory(&self, account: &mut MemoryAccount) {
        if let Writing::Incoming(incoming) | Writing::Aborting { next: Some(incoming), .. } = &self.writing {
            incoming.add_memory(account);
        }
    }

    /// Starts to write `incoming`, and aborts an unfinished checkpoint.
    pub fn begin_incoming(&mut self, incoming: SnapshotReceiver) {
        let next = Box::new(incoming);
        self.writing = match std::mem::replace(&mut self.writing, Writing::Nothing) {
            Writing::Nothing => Writing::Incoming(next),
            Writing::Incoming(before) if !before.has_started() => Writing::Incoming(next),
            Writing::Own(_) | Writing::Incoming(_) => {
                Writing::Aborting { next: Some(next), abort_returned: false }
            }
            Writing::Aborting { abort_returned, .. } => {
                Writing::Aborting { next: Some(next), abort_returned }
            }
        };
    }

    /// Discards the state being received.
    pub fn drop_incoming(&mut self) {
        self.writing = match std::mem::replace(&mut self.writing, Writing::Nothing) {
            Writing::Incoming(incoming) if incoming.has_started() => {
                Writing::Aborting { next: None, abort_returned: false }
            }
            Writing::Incoming(_) => Writing::Nothing,
            Writing::Aborting { abort_returned, .. } => Writing::Aborting { next: None, abort_returned },
            own => own,
        };
    }

    /// Whether the last step of a file has been returned.
    pub fn is_ending(&self) -> bool {
        match &self.writing {
            Writing::Nothing | Writing::Aborting { .. } => false,
            Writing::Own(run) => run.is_finished(),
            Writing::Incoming(incoming) => incoming.is_ending(),
        }
    }

    /// Starts a checkpoint if the log has grown enough or a checkpoint is damaged, and returns the next step of the
    /// current one. `is_whole`: no entry is partly applied.
    pub fn step(
        &mut self,
        turn: &mut Turn<'_>,
        config: &Config,
        state: &State,
        consensus: &mut Consensus,
        is_whole: bool,
    ) {
        let floor_bytes = if state.kv.is_compacting() { self.state_bytes } else { 0 };
        self.state_bytes = state.kv.bytes().max(floor_bytes);
        if self.incoming().is_some_and(|incoming| incoming.is_overtaken(state.applied)) {
            self.drop_incoming();
        }
        self.avoid_two_states(config, state);
        if self.is_step_pending {
            return;
        }
        let threshold = config.limits.checkpoint_log_bytes_min.max(self.state_bytes);
        let is_needed = match state.applied.cmp(&self.newest) {
            // A member cannot start from a checkpoint with its own removal, and the others may not know of that yet.
            _ if state.members.is_removed(config.id()) => false,
            Ordering::Greater | Ordering::Equal if self.is_requested() => true,
            Ordering::Greater => self.log_bytes > threshold || self.damaged.is_some(),
            // The new file would have the name of the newest one, so it can only replace that.
            Ordering::Equal => self.damaged == Some(self.newest),
            Ordering::Less => false,
        };
        let is_due = is_needed && turn.now >= self.retry_at && is_whole && consensus.is_settled();
        if is_due && matches!(self.writing, Writing::Nothing) {
            assert!(state.applied >= self.newest, "no older checkpoint follows a newer one");
            consensus.refresh_hard_state();
            self.writing = Writing::Own(StateEncoder::with_sizes(state, config.identity, &turn.sizes));
        }
        if let Some(step) = self.next_step(state, config.limits.checkpoint_piece_bytes_max) {
            self.is_step_pending = true;
            turn.effects.push(Effect::Checkpoint(step));
        }
    }

    fn next_step(&mut self, state: &State, chunk_bytes_max: usize) -> Option<CheckpointStep> {
        match &mut self.writing {
            Writing::Nothing => None,
            Writing::Own(run) => Some(run.next_step(&state.kv, chunk_bytes_max)),
            Writing::Aborting { abort_returned, .. } => {
                *abort_returned = true;
                Some(CheckpointStep::Abort)
            }
            Writing::Incoming(incoming) => incoming.next_step(),
        }
    }

    /// The disk has completed a step, or has failed (`ok: false`).
    pub fn on_step(&mut self, turn: &mut Turn<'_>, ok: bool, consensus: &mut Consensus) {
        self.is_step_pending = false;
        match &mut self.writing {
            Writing::Nothing => {}
            Writing::Own(run) => {
                let index = run.index();
                let is_finished = run.is_finished();
                if !ok {
                    self.on_failed(turn, index);
                } else if is_finished {
                    self.writing = Writing::Nothing;
                    self.on_written(turn, index, consensus);
                }
            }
            // The step before the abort has been completed; `CheckpointStep::Abort` comes next.
            Writing::Aborting { abort_returned: false, .. } => {}
            Writing::Aborting { next, abort_returned: true } => {
                self.writing = match next.take() {
                    Some(incoming) => Writing::Incoming(incoming),
                    None => Writing::Nothing,
                };
            }
            Writing::Incoming(incoming) => {
                let index = incoming.index();
                match (ok, incoming.on_written()) {
                    (false, _) => self.on_failed(turn, index),
                    (true, true) => self.on_written(turn, index, consensus),
                    (true, false) => {}
                }
            }
        }
    }

    fn on_failed(&mut self, turn: &mut Turn<'_>, index: LogIndex) {
        self.writing = Writing::Nothing;
        self.retry_at = turn.now.plus_ns(CHECKPOINT_RETRY_NS);
        turn.note(Note::CheckpointFailed { index });
    }

    fn on_written(&mut self, turn: &mut Turn<'_>, index: LogIndex, consensus: &mut Consensus) {
        turn.note(Note::CheckpointWritten { index });
        let previous = std::mem::replace(&mut self.newest, index);
        self.log_bytes = consensus.bytes_after(index);
        self.requested.take_if(|requested| *requested <= index);
        // The log is kept from the older of the two checkpoints on. That stays the same if the newer one was replaced.
        if self.damaged.take() == Some(previous) || index == previous {
            return;
        }
        let through = consensus.reclaim(previous);
        if previous > LogIndex(0) && through > Lsn(0) {
            turn.effects.push(Effect::Reclaim { through });
        }
    }

    pub fn assert_invariants(&self, state: &State) {
        match &self.writing {
            Writing::Nothing => assert!(!self.is_step_pending, "each step belongs to a file"),
            Writing::Own(run) => {
                assert!(self.newest <= run.index(), "no older checkpoint follows a newer one");
                assert!(run.index() <= state.applied, "a checkpoint contains only applied entries");
            }
            Writing::Aborting { .. } | Writing::Incoming(_) => {}
        }
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let Checkpointing {
            writing,
            is_step_pending,
            may_read: _,
            newest: _,
            log_bytes: _,
            state_bytes: _,
            retry_at: _,
            damaged: _,
            requested: _,
        } = self;
        held.flag("unfinished checkpoint", *is_step_pending || !matches!(writing, Writing::Nothing));
    }
}
