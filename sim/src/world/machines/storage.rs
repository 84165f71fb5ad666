//! The files of a process, and the queues that write them to the disk.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_core::base::Lsn;
use holdfast_core::boundary::{CheckpointStep, Input};
use holdfast_core::storage::checkpoint::Checkpoints;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::wal::{Layout, Watermark};

use super::Machines;
use super::scrubs::Scrubbing;
use crate::disk::{DiskError, SimDisk};
use crate::disk_ops::Flush;
use crate::plan::BLOCK_BYTES;
use crate::world::environment::Environment;
use crate::world::event::{Completion, Event, ProcessEvent};

/// The files of a process, and the queues that write them.
pub struct Storage {
    pub layout: Layout,
    pub checkpoints: Checkpoints,
    pub log_queue: DiskQueue,
    pub log_work: VecDeque<LogWork>,
    pub checkpoint_queue: DiskQueue,
    /// A step that arrived while the queue was still removing incomplete files.
    pub checkpoint_waiting: Option<CheckpointStep>,
    pub scrubbing: Scrubbing,
    pub spare_queue: DiskQueue,
    pub removal_queue: DiskQueue,
    /// The operations that the removal queue performs next.
    removals: Vec<DiskOp>,
    /// The last append that was planned.
    pub last_append: Append,
    /// The segments to which it has stopped appending, each with a frame that is in a later one.
    full_segments: Vec<(String, Lsn)>,
    /// The segments of which the node needs no frame.
    pub reclaimed: Vec<String>,
    /// The watermark of the last durable append.
    pub watermark: Option<Watermark>,
    /// The ledger that is being written.
    pub ledger: Option<Bytes>,
    /// The ends of the writes that a script has stalled.
    pub stalled_events: Vec<Event>,
}

/// An append, with its place on the disk.
#[derive(Clone, Debug, Default)]
pub struct Append {
    pub file: String,
    pub offset: u64,
    /// The length of its frames, without the padding.
    pub frames_len: u64,
    /// Its last frame.
    pub through: Lsn,
}

impl Storage {
    pub fn new(layout: Layout, checkpoints: Checkpoints) -> Storage {
        Storage {
            layout,
            checkpoints,
            log_queue: DiskQueue::default(),
            log_work: VecDeque::new(),
            checkpoint_queue: DiskQueue::default(),
            checkpoint_waiting: None,
            scrubbing: Scrubbing::default(),
            spare_queue: DiskQueue::default(),
            removal_queue: DiskQueue::default(),
            removals: Vec::new(),
            last_append: Append::default(),
            full_segments: Vec::new(),
            reclaimed: Vec::new(),
            watermark: None,
            ledger: None,
            stalled_events: Vec::new(),
        }
    }

    /// Starts the next plan of the log queue: an append, or a reclaim.
    pub fn feed_log_queue(&mut self) {
        if !self.log_queue.is_idle() {
            return;
        }
        match self.log_work.pop_front() {
            None => {}
            Some(LogWork::Reclaim { through }) => {
                let needless = self.full_segments.extract_if(.., |(_, later)| *later <= through);
                self.reclaimed.extend(needless.map(|(file, _)| file));
                self.removals.extend(self.layout.reclaim(through));
                self.log_queue.start(Vec::new(), Done::Reclaimed);
            }
            Some(LogWork::Append { frames, through }) => {
                let ops = self.layout.append(&frames, through);
                let is_aligned = |op: &DiskOp| match op {
                    DiskOp::Write { offset, .. } => offset.is_multiple_of(BLOCK_BYTES),
                    _ => true,
                };
                assert!(
                    ops.iter().all(is_aligned),
                    "the log is written in whole blocks, as direct I/O demands"
                );
                if let [.., DiskOp::Write { file, offset, .. }, DiskOp::Sync { .. }] = &ops[..] {
                    let frames_len = frames.len() as u64;
                    let append = Append { file: file.clone(), offset: *offset, frames_len, through };
                    let before = std::mem::replace(&mut self.last_append, append).file;
                    if before != *file {
                        self.full_segments.push((before, through));
                    }
                }
                self.log_queue.start(ops, Done::Appended { through });
            }
        }
    }

    /// Starts the next plan of the checkpoint queue.
    pub fn feed_checkpoint_queue(&mut self) {
        if self.checkpoint_queue.is_idle()
            && let Some(step) = self.checkpoint_waiting.take()
        {
            if matches!(step, CheckpointStep::End { .. }) {
                self.scrubbing.checkpoints = None;
            }
            let ops = self.checkpoints.plan(step);
            self.checkpoint_queue.start(ops, Done::Checkpointed);
        }
    }

    pub fn feed_removal_queue(&mut self) {
        if self.removal_queue.is_idle() && !self.removals.is_empty() {
            self.removal_queue.start(std::mem::take(&mut self.removals), Done::Nothing);
        }
    }

    /// Creates the next segment before it is needed.
    pub fn feed_spare_queue(&mut self) {
        if self.spare_queue.is_idle()
            && let Some(ops) = self.layout.prepare()
        {
            self.spare_queue.start(ops, Done::Prepared);
        }
    }

    pub fn is_idle(&self) -> bool {
        [&self.log_queue, &self.checkpoint_queue, &self.spare_queue, &self.removal_queue]
            .iter()
            .all(|it| it.is_idle())
    }

    pub fn queue(&mut self, kind: DiskQueueKind) -> &mut DiskQueue {
        match kind {
            DiskQueueKind::Log => &mut self.log_queue,
            DiskQueueKind::Checkpoint => &mut self.checkpoint_queue,
            DiskQueueKind::Spare => &mut self.spare_queue,
            DiskQueueKind::Removal => &mut self.removal_queue,
        }
    }
}

/// The completion to report for a finished plan of file operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    Appended {
        through: Lsn,
    },
    Checkpointed,
    Prepared,
    /// The log has given up segments, which still have to be removed.
    Reclaimed,
    Nothing,
}

/// The kind of a disk queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskQueueKind {
    /// Appends and reclaims, in order.
    Log,
    /// Checkpoints.
    Checkpoint,
    /// Spare segments.
    Spare,
    /// Reclaimed segments.
    Removal,
}

/// The result of advancing a queue by one operation.
#[derive(Debug)]
pub enum QueueProgress {
    Idle,
    /// An operation that takes no time is done. There may be more.
    Performed,
    /// The operation takes this long, in ns.
    Waits(u64),
    Finished(Done),
    Failed(Done, DiskError),
    /// The disk has no space for the next operation. Another `step` tries it again.
    Full,
}

/// Performs the file operations of a plan, one after the other.
#[derive(Debug, Default)]
pub struct DiskQueue {
    ops: VecDeque<DiskOp>,
    done: Option<Done>,
    flush: Option<Flush>,
}

impl DiskQueue {
    pub fn is_idle(&self) -> bool {
        self.done.is_none()
    }

    pub fn start(&mut self, ops: Vec<DiskOp>, done: Done) {
        assert!(self.is_idle(), "one plan at a time");
        self.ops = ops.into();
        self.done = Some(done);
    }

    /// Skips the rest of the plan and reports it as done: a planted fault for tests.
    pub fn skip_rest(&mut self) {
        self.ops.clear();
    }

    /// Cancels the plan and returns the completion that it would have had.
    pub fn fail(&mut self) -> Done {
        self.ops.clear();
        self.done.take().expect("the queue has a plan")
    }

    /// Completes the operation in progress, if any, and begins the next one.
    pub fn step(&mut self, disk: &mut SimDisk) -> QueueProgress {
        let Some(done) = self.done else { return QueueProgress::Idle };
        let result = match self.flush.take() {
            Some(flush) => disk.end(flush).map(|()| None),
            None => match self.ops.pop_front() {
                Some(op) => match disk.begin(&op) {
                    Err(DiskError::NoSpace) => {
                        self.ops.push_front(op);
                        return QueueProgress::Full;
                    }
                    begun => begun,
                },
                None => {
                    self.done = None;
                    return QueueProgress::Finished(done);
                }
            },
        };
        match result {
            Ok(None) => QueueProgress::Performed,
            Ok(Some(flush)) => {
                let takes_ns = flush.takes_ns;
                self.flush = Some(flush);
                QueueProgress::Waits(takes_ns)
            }
            Err(error) => QueueProgress::Failed(self.fail(), error),
        }
    }
}

/// Work that waits for the log queue.
#[derive(Debug)]
pub enum LogWork {
    Append { frames: Bytes, through: Lsn },
    Reclaim { through: Lsn },
}

impl Machines {
    /// Sends a completion to the node. Later completions may arrive first.
    pub fn complete(&mut self, env: &mut Environment, m: usize, completion: Completion) {
        let process = self[m].process.as_mut().expect("it is running");
        process.storage.scrubbing.is_completion_in_flight |=
            matches!(completion, Completion::Checkpointed(_));
        let run = process.run;
        let (low, high) = env.plan.timing.completion_ns;
        let mut pause_ns = self[m].completion_rng.between(low, high);

        let step_ns = env.plan.member(m).step_ns;
        if step_ns > 0 && matches!(completion, Completion::Checkpointed(_)) {
            pause_ns += self[m].completion_rng.between(step_ns / 2, step_ns);
        }
        env.clock.schedule_after(pause_ns, ProcessEvent::Complete(completion).of(run));
    }

    pub fn on_complete(&mut self, env: &mut Environment, m: usize, completion: Completion) {
        let input = match completion {
            Completion::Persisted(through) => Input::Persisted { through: Lsn(through) },
            Completion::Checkpointed(ok) => {
                let process = self[m].process.as_mut().expect("it is running");
                process.storage.scrubbing.is_completion_in_flight = false;
                Input::Checkpointed { ok }
            }
            Completion::Password(slot) => return self.on_password(env, m, slot),
        };
        self.add_input(env, m, input);
    }
}
