//! The worker that writes the log: appends frames in order, and reports each when it is durable. Other workers create
//! spare segments before they are needed, and remove reclaimed ones.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::Input;
use holdfast_core::base::Lsn;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::wal::Layout;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::Disk;
use super::log_scrubber::ScrubRequest;
use super::watermark_writer::Watermarks;
use crate::event::{DiskFailure, WorkerEvent};
use crate::host::system::{is_disk_full, is_out_of_files};
use crate::logs::event_log;
use crate::metrics::DiskMetrics;

/// A flush that takes longer causes a warning. Source: etcd server/storage/wal/wal.go.
const SLOW_FLUSH: Duration = Duration::from_secs(1);

/// Pause before a retry when the disk is full or too many files are open.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Pause after a spare segment could not be created.
const SPARE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Requests to the log writer.
#[derive(Debug)]
pub enum LogWork {
    Append {
        frames: Bytes,
        through: Lsn,
    },
    Reclaim {
        through: Lsn,
    },
    /// The result of creating a spare segment.
    Prepared {
        ok: bool,
    },
}

/// Behaviour of the writer when the disk has no space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FullDiskAction {
    Fail,
    Wait,
}

/// The log writer's disk, queues and metrics.
pub struct LogWriter<D> {
    pub disk: D,
    pub layout: Layout,
    pub work: mpsc::UnboundedReceiver<LogWork>,
    pub events: mpsc::UnboundedSender<WorkerEvent>,
    /// Operations that create a spare segment, sent to the second worker.
    pub spares: mpsc::UnboundedSender<Vec<DiskOp>>,
    pub metrics: DiskMetrics,
    /// No spare segment is requested before this time.
    pub spare_at: Instant,
    pub watermarks: Watermarks,
}

impl<D: Disk> LogWriter<D> {
    /// Runs the writer together with its remover, and without a scrubber.
    #[cfg(test)]
    pub(crate) async fn run_alone(self) {
        let (_, no_requests) = mpsc::unbounded_channel();
        let (remover, removals) = self.remover();
        futures_util::future::join(self.run(no_requests, removals), remover.run()).await;
    }

    pub(crate) fn remover(&self) -> (SegmentRemover<D>, Removals) {
        let (sender, requests) = mpsc::unbounded_channel();
        let (running, ended) = oneshot::channel();
        let remover =
            SegmentRemover { disk: self.disk.clone(), requests, events: self.events.clone(), running };
        (remover, Removals { requests: sender, ended })
    }

    /// Runs until the core loop ends or the disk fails. The caller runs the remover.
    pub(crate) async fn run(mut self, scrubber: mpsc::UnboundedReceiver<ScrubRequest>, removals: Removals) {
        if let Err(why) = self.write_all(scrubber, &removals).await {
            // If the loop has already ended, the report is not needed.
            self.events.send(WorkerEvent::DiskFailed(why)).ok();
        }

        // No file may vanish while the next run reads the directory.
        drop(removals.requests);
        removals.ended.await.ok();
        self.watermarks.finish();
    }

    async fn next_work(&mut self, scrubber: &mut mpsc::UnboundedReceiver<ScrubRequest>) -> Option<LogWork> {
        loop {
            tokio::select! {
                biased;
                Some(request) = scrubber.recv() => request.respond(&mut self.layout),
                work = self.work.recv() => return work,
                () = self.watermarks.send_when_due() => {}
            }
        }
    }

    async fn write_all(
        &mut self,
        mut scrubber: mpsc::UnboundedReceiver<ScrubRequest>,
        removals: &Removals,
    ) -> Result<(), DiskFailure> {
        let ops = self.layout.clean_up();
        perform(&mut self.disk, ops, FullDiskAction::Fail, &self.events).await?;
        // If there is no space for the boot record, the member stops. Later appends wait for space.
        let mut on_full_disk = FullDiskAction::Fail;
        while let Some(work) = self.next_work(&mut scrubber).await {
            match work {
                LogWork::Append { frames, through } => {
                    self.append(&frames, through, on_full_disk).await?;
                    on_full_disk = FullDiskAction::Wait;
                    let sent = self.events.send(WorkerEvent::Input(Input::Persisted { through }));
                    sent.map_err(|_| DiskFailure::WorkerEnded("the core loop"))?;
                    if Instant::now() >= self.spare_at
                        && let Some(ops) = self.layout.prepare()
                    {
                        let sent = self.spares.send(ops);
                        sent.map_err(|_| DiskFailure::WorkerEnded("the worker for spare segments"))?;
                    }
                }
                LogWork::Reclaim { through } => {
                    let sent = removals.requests.send(self.layout.reclaim(through));
                    sent.map_err(|_| DiskFailure::WorkerEnded("the worker for reclaimed segments"))?;
                }
                LogWork::Prepared { ok } => {
                    self.layout.prepared(ok);
                    if !ok {
                        self.spare_at = Instant::now() + SPARE_RETRY_INTERVAL;
                    }
                }
            }
        }
        Ok(())
    }

    async fn append(
        &mut self,
        frames: &Bytes,
        through: Lsn,
        on_full_disk: FullDiskAction,
    ) -> Result<(), DiskFailure> {
        let mut began = Instant::now();
        for op in self.layout.append(frames, through) {
            match &op {
                DiskOp::Create { .. } => {
                    perform_one(&mut self.disk, &op, on_full_disk, &self.events).await?;
                    // The time to create a new segment does not count as flush time.
                    began = Instant::now();
                }
                DiskOp::Write { bytes, .. } => {
                    perform_one(&mut self.disk, &op, on_full_disk, &self.events).await?;
                    self.metrics.wal_write_bytes.add(i64::try_from(bytes.len()).unwrap_or(i64::MAX));
                    self.metrics.wal_write_seconds.observe(began.elapsed().as_secs_f64());
                }
                op => perform_one(&mut self.disk, op, on_full_disk, &self.events).await?,
            }
        }
        let took = began.elapsed();
        self.metrics.wal_fsync_seconds.observe(took.as_secs_f64());
        self.metrics.slow_flushes.record(took);
        if took > SLOW_FLUSH {
            event_log::slow_flush(took, SLOW_FLUSH);
        }
        self.watermarks.record_append(&self.layout, &mut self.disk).await;
        Ok(())
    }
}

/// The worker that removes reclaimed segments. Each takes a flush of the directory, for which no append should wait.
pub(crate) struct SegmentRemover<D> {
    disk: D,
    requests: mpsc::UnboundedReceiver<Vec<DiskOp>>,
    events: mpsc::UnboundedSender<WorkerEvent>,
    running: oneshot::Sender<()>,
}

/// The log writer's ends of the channels of a `SegmentRemover`.
pub(crate) struct Removals {
    requests: mpsc::UnboundedSender<Vec<DiskOp>>,
    ended: oneshot::Receiver<()>,
}

impl<D: Disk> SegmentRemover<D> {
    pub async fn run(mut self) {
        while let Some(ops) = self.requests.recv().await {
            // After a failure, the next removal would leave a gap in the log.
            if let Err(why) = perform(&mut self.disk, ops, FullDiskAction::Wait, &self.events).await {
                self.events.send(WorkerEvent::DiskFailed(why)).ok();
                break;
            }
        }
        drop(self.running);
    }
}

async fn perform(
    disk: &mut impl Disk,
    ops: Vec<DiskOp>,
    on_full_disk: FullDiskAction,
    core_loop: &mpsc::UnboundedSender<WorkerEvent>,
) -> Result<(), DiskFailure> {
    for op in ops {
        perform_one(disk, &op, on_full_disk, core_loop).await?;
    }
    Ok(())
}

/// Performs an operation, and waits while the disk is full. No write is acknowledged meanwhile. When an operator
/// has freed space, the member continues without a restart. File systems that copy on write, such as btrfs, need
/// space even to overwrite a block or to rename a file. The wait ends with the core loop.
///
/// A flush is never repeated: after a failure its pages count as clean. A `Write` is repeated with its own flush,
/// and makes them dirty again.
async fn perform_one(
    disk: &mut impl Disk,
    op: &DiskOp,
    on_full_disk: FullDiskAction,
    core_loop: &mpsc::UnboundedSender<WorkerEvent>,
) -> Result<(), DiskFailure> {
    let may_wait = on_full_disk == FullDiskAction::Wait && !matches!(op, DiskOp::Sync { .. });
    loop {
        match disk.perform(op).await {
            Err(error) if is_disk_full(&error) && may_wait && !core_loop.is_closed() => {
                event_log::disk_full(&describe(op), &error);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) if is_out_of_files(&error) && !core_loop.is_closed() => {
                wait_for_files(op, &error).await
            }
            result => {
                return result.map_err(|error| DiskFailure::Write { operation: describe(op), error });
            }
        }
    }
}

/// Operations open their files first, so that a failed one has changed nothing and can be repeated.
async fn wait_for_files(op: &DiskOp, error: &io::Error) {
    event_log::out_of_files(&describe(op), error);
    tokio::time::sleep(RETRY_INTERVAL).await;
}

/// Creates spare segments on request, and reports the result. After a failure, the next segment is created
/// when it is needed.
pub async fn create_spares<D: Disk>(
    mut disk: D,
    mut requests: mpsc::UnboundedReceiver<Vec<DiskOp>>,
    log: mpsc::WeakUnboundedSender<LogWork>,
) {
    while let Some(ops) = requests.recv().await {
        let mut ok = true;
        for op in &ops {
            if let Err(error) = disk.perform(op).await {
                tracing::warn!(%error, "cannot create a spare log segment: {}", describe(op));
                ok = false;
                break;
            }
        }
        if !ok && let Some(DiskOp::Create { file, .. }) = ops.first() {
            // Frees the space of the incomplete file. If that fails, the file is removed at the next start.
            disk.perform(&DiskOp::Remove { file: file.clone() }).await.ok();
        }
        // The sender is weak, so that this worker does not keep the log writer running after the core loop has ended.
        let Some(log) = log.upgrade() else { return };
        log.send(LogWork::Prepared { ok }).ok();
    }
}

/// Returns a short description of an operation, for log lines and errors.
pub(super) fn describe(op: &DiskOp) -> String {
    match op {
        DiskOp::Create { file, len, .. } => format!("create {file} of {len} bytes"),
        DiskOp::Write { file, offset, bytes } => format!("write {} bytes to {file} at {offset}", bytes.len()),
        DiskOp::Sync { file } => format!("flush {file}"),
        DiskOp::Rename { from, to } => format!("rename {from} to {to}"),
        DiskOp::SyncDir { dir } => format!("flush directory {dir}"),
        DiskOp::Remove { file } => format!("remove {file}"),
    }
}
