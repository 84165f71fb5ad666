//! Simulated disk queues: each performs its operations one by one, and the process may crash after any of them.

use holdfast_core::boundary::CheckpointStep;
use holdfast_scenarios::CrashTrigger;

use super::World;
use super::event::{Completion, ProcessEvent};
use super::machines::machine::Machine;
use super::machines::storage::{DiskQueueKind, Done, QueueProgress};
use crate::describe::in_words;
use crate::disk::DiskError;
use crate::marks::Mark;
use crate::plan::{FULL_DISK_NS_MAX, SECOND};
use crate::record::Class;

/// Time before a write that failed on a full disk is retried.
const FULL_DISK_PAUSE_NS: u64 = SECOND;

impl World {
    /// Performs the operations of a queue until it waits for the disk or is empty.
    pub(super) fn run_queue(&mut self, m: usize, kind: DiskQueueKind) {
        loop {
            if kind == DiskQueueKind::Checkpoint && self.begins_failing_step(m) {
                return self.on_failed(m, kind, Done::Checkpointed, DiskError::NoSpace);
            }

            let Some(process) = &mut self.machines[m].process else { return };
            match kind {
                DiskQueueKind::Log => {
                    let was_idle = process.storage.log_queue.is_idle();
                    process.storage.feed_log_queue();
                    if was_idle
                        && !process.storage.log_queue.is_idle()
                        && self.faults.drops_append(&self.env, &self.machines)
                    {
                        self.machines[m]
                            .process
                            .as_mut()
                            .expect("it is running")
                            .storage
                            .log_queue
                            .skip_rest();
                    }
                }
                DiskQueueKind::Checkpoint => process.storage.feed_checkpoint_queue(),
                DiskQueueKind::Spare => {}
                DiskQueueKind::Removal => process.storage.feed_removal_queue(),
            }
            let machine = &mut self.machines[m];
            machine.disk.now_ns = self.env.clock.now_ns;
            let process = machine.process.as_mut().expect("it is running");
            match process.storage.queue(kind).step(&mut machine.disk) {
                QueueProgress::Idle => return,
                QueueProgress::Performed => {
                    if self.machines.reaches_crash_point(&self.env, m) {
                        return self.crash_at_point(m);
                    }
                    let probability = self.env.plan.crashes.at_disk_op;
                    if self.crash_after(m, CrashTrigger::DiskOp, probability, "after a disk operation") {
                        return;
                    }
                }
                QueueProgress::Waits(takes_ns) => {
                    let run = process.run;
                    if self.machines.reaches_crash_point(&self.env, m) {
                        return self.crash_at_point(m);
                    }
                    return self.env.clock.schedule_after(takes_ns, ProcessEvent::DiskQueue(kind).of(run));
                }
                QueueProgress::Finished(done) => self.on_done(m, done),
                QueueProgress::Failed(done, error) => return self.on_failed(m, kind, done, error),
                QueueProgress::Full => return self.on_full(m, kind),
            }
        }
    }

    /// Drops the next step of a checkpoint, if a script lets it fail. The removal of a file needs no space.
    fn begins_failing_step(&mut self, m: usize) -> bool {
        let Machine { process: Some(process), failing_step_count: count @ 1.., .. } = &mut self.machines[m]
        else {
            return false;
        };
        let storage = &mut process.storage;
        let needs_space =
            storage.checkpoint_waiting.as_ref().is_some_and(|it| !matches!(it, CheckpointStep::Abort));
        if !needs_space || !storage.checkpoint_queue.is_idle() {
            return false;
        }

        *count -= 1;
        storage.feed_checkpoint_queue();
        storage.checkpoint_queue.fail();
        true
    }

    /// Handles a full disk. A write of the log waits until an operator frees space, as in
    /// `server/member/src/disk/log_writer.rs`. Without space for its boot record, the process ends.
    fn on_full(&mut self, m: usize, kind: DiskQueueKind) {
        let machine = &mut self.machines[m];
        let process = machine.process.as_mut().expect("it is running");
        if !matches!(kind, DiskQueueKind::Log | DiskQueueKind::Removal) || !self.checks.logs[m].is_booted() {
            let done = process.storage.queue(kind).fail();
            return self.on_failed(m, kind, done, DiskError::NoSpace);
        }
        let run = process.run;
        self.env.marks.hit(Mark::LogWaitedForSpace);
        let space_at_ns = self.machines[m].space_at_ns.unwrap_or_else(|| {
            let waits_ns =
                self.env.random.rng_for("room", m as u64, self.env.clock.now_ns).below(FULL_DISK_NS_MAX);
            self.env.clock.now_ns + waits_ns
        });
        let machine = &mut self.machines[m];
        machine.space_at_ns = Some(space_at_ns).filter(|at_ns| *at_ns > self.env.clock.now_ns);
        if machine.space_at_ns.is_none() {
            machine.disk.faults.capacity_bytes *= 2;
        }
        self.env.clock.schedule_after(FULL_DISK_PAUSE_NS, ProcessEvent::DiskQueue(kind).of(run));
    }

    fn on_done(&mut self, m: usize, done: Done) {
        let machine = &mut self.machines[m];
        let process = machine.process.as_mut().expect("it is running");
        match done {
            Done::Appended { through } => {
                machine.directory.last_append.clone_from(&process.storage.last_append);
                machine.directory.has_damaged_end = false;
                let epochs = [process.node.epoch(), machine.directory.past_size.map_or(0, |past| past.epoch)];
                let watermark = process.storage.layout.watermark(epochs).expect("an append was planned");
                if watermark.is_due_after(process.storage.watermark.replace(watermark).as_ref()) {
                    machine.directory.watermark = Some(watermark.encode().into());
                }
                process.storage.feed_spare_queue();
                self.checks.logs[m].on_durable(through.0);
                self.machines.complete(&mut self.env, m, Completion::Persisted(through.0));
                self.run_queue(m, DiskQueueKind::Spare);
            }
            Done::Checkpointed => self.machines.complete(&mut self.env, m, Completion::Checkpointed(true)),
            Done::Prepared => process.storage.layout.prepared(true),
            Done::Reclaimed if process.storage.removal_queue.is_idle() => {
                self.run_queue(m, DiskQueueKind::Removal)
            }
            Done::Reclaimed | Done::Nothing => {}
        }
    }

    fn on_failed(&mut self, m: usize, kind: DiskQueueKind, done: Done, error: DiskError) {
        self.env.log(Some(m), Class::Disk, |names| {
            format!("a disk operation of {m} fails: {}", in_words(&error), m = names.of(m))
        });
        let machine = &mut self.machines[m];
        let process = machine.process.as_mut().expect("it is running");
        match done {
            Done::Prepared => process.storage.layout.prepared(false),
            Done::Checkpointed => {
                self.env.counts.checkpoints_failed += 1;
                let ops = process.storage.checkpoints.plan(CheckpointStep::Abort);
                process.storage.queue(kind).start(ops, Done::Nothing);
                self.machines.complete(&mut self.env, m, Completion::Checkpointed(false));
                self.run_queue(m, kind);
            }
            Done::Appended { .. } | Done::Reclaimed | Done::Nothing => {
                // The process ends. If the disk was full, an operator enlarges it.
                self.env.counts.stopped_by_disk_error += 1;
                self.env.marks.hit(Mark::StoppedByDiskError);
                if error == DiskError::NoSpace {
                    machine.disk.faults.capacity_bytes *= 2;
                }
                self.crash(m, "because of its disk");
            }
        }
    }
}
