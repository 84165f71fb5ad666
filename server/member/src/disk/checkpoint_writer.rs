//! The worker that writes checkpoints step by step, and scrubs them in between.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_core::Input;
use holdfast_core::boundary::CheckpointStep;
use holdfast_core::storage::checkpoint::Checkpoints;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Disk;
use super::log_writer::describe;
use super::scrubber::{Scrubber, read_back};
use crate::event::WorkerEvent;
use crate::metrics::DiskMetrics;

/// The checkpoint writer's disk, queues and metrics.
pub struct CheckpointWriter<D> {
    pub disk: D,
    pub checkpoints: Checkpoints,
    pub steps: mpsc::UnboundedReceiver<CheckpointStep>,
    pub events: mpsc::UnboundedSender<WorkerEvent>,
    pub metrics: DiskMetrics,
}

impl<D: Disk> CheckpointWriter<D> {
    /// Runs until the core loop ends. After a failure, such as a full disk, the writer removes the incomplete file and
    /// reports the failure. The log keeps its entries until a checkpoint succeeds.
    ///
    /// While `reads_back` is set, a checkpoint counts as written only when it has been read again.
    pub async fn run(mut self, reads_back: Arc<AtomicBool>) {
        for op in self.checkpoints.clean_up() {
            // Files that cannot be removed now are removed at the next start.
            self.disk.perform(&op).await.ok();
        }
        let mut began = Instant::now();
        let mut scrubber = Scrubber::new(began);
        while let Some(step) = self.next_step(&mut scrubber).await {
            if matches!(step, CheckpointStep::Begin { .. }) {
                began = Instant::now();
            }
            let is_end = matches!(step, CheckpointStep::End { .. });
            let step_began = Instant::now();
            let mut ok = self.write(step).await;
            if ok
                && is_end
                && reads_back.load(Ordering::Acquire)
                && let Err(error) = read_back(&self.disk, &self.checkpoints)
            {
                tracing::error!(%error, "a snapshot is damaged and will be replaced; check the disk");
                self.remove_incomplete_file().await;
                ok = false;
            }
            if is_end {
                scrubber.restart();
            }
            if ok && is_end {
                self.metrics.record_checkpoint(began.elapsed(), step_began.elapsed());
            }
            if self.events.send(WorkerEvent::Input(Input::Checkpointed { ok })).is_err() {
                return;
            }
        }
    }

    /// Waits for the next step, and scrubs the checkpoints meanwhile, unless one is being written. `None`: the core
    /// loop has ended.
    async fn next_step(&mut self, scrubber: &mut Scrubber) -> Option<CheckpointStep> {
        loop {
            tokio::select! {
                biased;
                step = self.steps.recv() => return step,
                () = tokio::time::sleep_until(scrubber.due), if !self.checkpoints.is_writing() => {}
            }
            if let Some(damaged) = scrubber.step(&self.disk, &self.checkpoints) {
                tracing::error!(error = %damaged, "a snapshot is damaged and will be replaced; check the disk");
                self.metrics.damaged_checkpoints.inc();
                self.checkpoints.on_damaged(damaged.index);
                self.events.send(WorkerEvent::Input(Input::DamagedCheckpoint(damaged.index))).ok()?;
            }
        }
    }

    async fn write(&mut self, step: CheckpointStep) -> bool {
        let ops = self.checkpoints.plan(step);
        for op in &ops {
            if let Err(error) = self.disk.perform(op).await {
                tracing::warn!(%error, "cannot write a snapshot: {}", describe(op));
                self.remove_incomplete_file().await;
                return false;
            }
        }
        true
    }

    /// Removes the file that a failed step was writing.
    async fn remove_incomplete_file(&mut self) {
        for op in self.checkpoints.plan(CheckpointStep::Abort) {
            // A file that remains is removed at the next start.
            self.disk.perform(&op).await.ok();
        }
    }
}
