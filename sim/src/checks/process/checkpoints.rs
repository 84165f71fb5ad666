//! A member writes a checkpoint when the log after the last one is larger than its data and its limit, and only then.
//! It then releases the log that the previous checkpoint has replaced.

use std::collections::VecDeque;

use holdfast_core::base::{Instant, Lsn};
use holdfast_core::boundary::{CheckpointStep, Effect, Input, Note};

use super::{After, Before, Monitor, Verdict, require};
use crate::checks::cluster::notes::acknowledges_snapshot;
use crate::plan::{BLOCK_BYTES, SECOND};

/// The pause after a checkpoint has failed.
const RETRY_NS: u64 = 10 * SECOND;

#[derive(Debug, Default)]
pub struct Checkpoints {
    /// The index of the newest checkpoint, and that of the last snapshot that a leader has begun to send.
    newest: u64,
    received: u64,
    /// The highest index that the log has had. The size of entries up to `unknown_through` is unknown: they are of an
    /// earlier run, or may have been overwritten.
    last_index: u64,
    unknown_through: u64,
    /// The appends that end after `newest`.
    appends: VecDeque<Append>,
    is_appending: bool,
    retry_at: Instant,
    /// What the checkpoint that is being written replaces, and what the newest one does.
    replacing: Option<Replaced>,
    replaced: Option<Replaced>,
    append_count: u64,
}

/// The log that a checkpoint of the member's own state replaces.
#[derive(Clone, Copy, Debug)]
struct Replaced {
    through: Lsn,
    /// The number of appends before the checkpoint. That log has the only copy of the vote until a later one.
    append_count: u64,
}

#[derive(Debug)]
struct Append {
    last_index: u64,
    through: Lsn,
    bytes: u64,
}

impl Checkpoints {
    pub fn new(newest: u64, last_index: u64) -> Checkpoints {
        Checkpoints { newest, last_index, unknown_through: last_index, ..Checkpoints::default() }
    }

    fn check_reclaimed(&self, after: &After<'_>) -> Verdict {
        let is_due =
            |replaced: &Replaced| replaced.append_count + 1 < self.append_count && !after.has_damaged_files;
        let Some(Replaced { through: needless, .. }) = self.replaced.filter(is_due) else { return Ok(()) };
        let reclaims =
            |effect: &Effect| matches!(effect, Effect::Reclaim { through } if *through >= needless);
        require!(
            "leftover",
            after.turn.effects.iter().any(reclaims),
            "keeps frame {needless} after two checkpoints"
        );
        Ok(())
    }

    /// The size of the appends that surely have entries after the newest checkpoint, and no others.
    fn log_bytes_min(&self) -> u64 {
        let pairs = self.appends.iter().zip(self.appends.iter().skip(1));
        let known = pairs.filter(|(earlier, _)| earlier.last_index > self.unknown_through);
        known
            .filter(|(earlier, append)| earlier.last_index < append.last_index)
            .map(|(_, append)| append.bytes)
            .sum()
    }
}

impl Monitor for Checkpoints {
    fn on_input(&mut self, _: &Before<'_>, input: &Input) {
        self.is_appending &= !matches!(input, Input::Persisted { .. });
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        let turn = after.turn;
        match effect {
            Effect::Append { frames, through } => {
                let last_index = self.last_index.max(turn.gauges.last_index);
                let bytes = (frames.len() as u64).next_multiple_of(BLOCK_BYTES);
                self.appends.extend((last_index > self.newest).then_some(Append {
                    last_index,
                    through: *through,
                    bytes,
                }));
                self.is_appending = true;
                self.append_count += 1;
            }
            Effect::Note(Note::SnapshotReceiving { index, .. }) => {
                self.received = index.0;
                self.replacing = None;
            }
            Effect::Note(Note::CheckpointFailed { .. }) => self.retry_at = turn.now.plus_ns(RETRY_NS),
            Effect::Note(Note::CheckpointWritten { index }) => {
                self.check_reclaimed(after)?;
                self.replaced = self.replacing.take();
                self.newest = index.0;
                self.appends.retain(|append| append.last_index > index.0);
            }
            Effect::Checkpoint(CheckpointStep::Begin { index, .. }) if index.0 != self.received => {
                require!("busy", turn.now >= self.retry_at, "repeats a failed checkpoint without a pause");
                let replaced = self.appends.iter().rfind(|append| append.last_index <= index.0);
                self.replacing = replaced
                    .map(|append| Replaced { through: append.through, append_count: self.append_count });
                let log_bytes: u64 = self.appends.iter().map(|append| append.bytes).sum();
                let may_be_due = log_bytes > due_bytes(after) || self.newest < self.unknown_through;
                require!(
                    "busy",
                    may_be_due || after.has_damaged_files,
                    "writes a checkpoint after {log_bytes} bytes of log"
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        self.last_index = self.last_index.max(turn.gauges.last_index);
        if turn.gauges.term != after.before.term {
            self.unknown_through = self.last_index;
        }
        let is_busy = self.is_appending || turn.gauges.is_compacting || !turn.is_idle;
        let may_write = turn.now >= self.retry_at && !turn.node.state().members.is_removed(turn.node.id());
        if turn.has_tick && !is_busy && may_write && turn.gauges.applied > self.newest {
            let log_bytes = self.log_bytes_min();
            let has_received = || turn.effects.iter().any(acknowledges_snapshot);
            let is_right =
                log_bytes <= due_bytes(after) || after.holds("unfinished checkpoint") || has_received();
            require!("memory", is_right, "writes no checkpoint after {log_bytes} bytes of log");
        }
        Ok(())
    }
}

fn due_bytes(after: &After<'_>) -> u64 {
    after.plan.limits.checkpoint_log_bytes_min.max(after.turn.node.state().kv.bytes())
}
