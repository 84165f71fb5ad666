//! Repairs a damaged log from memory: a checkpoint and a new hard state replace it, and only then is it reclaimed.

use super::{Node, Turn};
use crate::base::{LogIndex, Lsn};
use crate::boundary::{Effect, Note};

/// A repair in progress.
#[derive(Clone, Copy)]
pub(super) struct LogRepair {
    /// The last frame of the files that are given up.
    through: Lsn,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    /// The entries of those files end here, and a checkpoint can only contain applied ones.
    Applying(LogIndex),
    Checkpointing,
    /// This frame records that the checkpoint is committed, so that no start falls back to the older one.
    Recording(Lsn),
}

impl LogRepair {
    pub fn new(through: Lsn, last_index: LogIndex) -> LogRepair {
        LogRepair { through, stage: Stage::Applying(last_index) }
    }

    /// The error that Status reports.
    pub fn problem(self) -> String {
        let stage = match self.stage {
            Stage::Applying(_) => "when its entries are committed",
            Stage::Checkpointing | Stage::Recording(_) => "when a new checkpoint is written",
        };
        format!("the log of this member is damaged, and will be repaired {stage}; do not stop it")
    }
}

impl Node {
    pub(super) fn repair_log(&mut self, turn: &mut Turn<'_>) {
        let Some(repair) = &mut self.log_repair else { return };
        let applied = self.machine.state.applied;

        match repair.stage {
            // A leader may have cut off the end of the log.
            Stage::Applying(last) if applied >= last.min(self.consensus.last_index()) => {
                self.checkpoint.request(applied);
                repair.stage = Stage::Checkpointing;
            }
            Stage::Checkpointing if !self.checkpoint.is_requested() => {
                repair.stage = Stage::Recording(self.consensus.write_hard_state());
            }
            Stage::Recording(frame) if self.consensus.durable_frame() >= frame => {
                self.consensus.abandon_frames(repair.through);
                turn.effects.push(Effect::Reclaim { through: repair.through });
                turn.note(Note::LogRepaired);
                self.log_repair = None;
            }
            _ => {}
        }
    }
}
