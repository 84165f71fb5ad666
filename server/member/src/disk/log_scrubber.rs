//! The worker that scrubs the log. It is not the log writer, so that no append waits for its reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_core::Input;
use holdfast_core::base::Lsn;
use holdfast_core::storage::wal::Layout;
use holdfast_core::storage::wal::scrub::{DamagedSegment, LogScrub};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::Disk;
use super::scrubber::{CHUNK_BYTES, CHUNK_PAUSE, ChunkReader, FIRST_PAUSE, PASS_PAUSE};
use crate::event::WorkerEvent;
use crate::metrics::DiskMetrics;

/// A request to the log writer, which owns the layout.
pub enum ScrubRequest {
    Begin(oneshot::Sender<LogScrub>),
    GiveUp(DamagedSegment, oneshot::Sender<Option<Lsn>>),
}

impl ScrubRequest {
    /// Must be called between two appends. If the scrubber has ended, it needs no response.
    pub fn respond(self, layout: &mut Layout) {
        match self {
            ScrubRequest::Begin(reply) => reply.send(layout.scrub()).ok(),
            ScrubRequest::GiveUp(damaged, reply) => reply.send(layout.on_damaged(&damaged)).ok(),
        };
    }
}

pub struct LogScrubber<D> {
    pub disk: D,
    pub requests: mpsc::UnboundedSender<ScrubRequest>,
    pub events: mpsc::UnboundedSender<WorkerEvent>,
    /// Makes the checkpoint writer read its files back, since one of them will replace the log.
    pub has_found_damage: Arc<AtomicBool>,
    pub metrics: DiskMetrics,
}

impl<D: Disk> LogScrubber<D> {
    /// Runs until the core loop ends.
    pub async fn run(mut self) {
        let events = self.events.clone();
        let passes = async {
            sleep(FIRST_PAUSE).await;
            while self.scrub().await.is_some() {
                sleep(PASS_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = events.closed() => {}
            () = passes => {}
        }
    }

    /// One pass, up to the first damage. `None`: the member has ended.
    async fn scrub(&mut self) -> Option<()> {
        let mut pass = self.ask(ScrubRequest::Begin).await?;
        while !pass.is_finished() {
            sleep(CHUNK_PAUSE).await;
            let mut reader = ChunkReader::default();
            let step = pass.step(CHUNK_BYTES, |path, offset, len| reader.read(&self.disk, path, offset, len));
            let Err(damaged) = step else { continue };

            let error = damaged.to_string();
            if reader.lacks_files {
                tracing::warn!(error, "cannot open the log to check it; will retry");
                sleep(FIRST_PAUSE).await;
                pass = self.ask(ScrubRequest::Begin).await?;
                continue;
            }
            if let Some(through) = self.ask(|reply| ScrubRequest::GiveUp(damaged, reply)).await? {
                tracing::error!(error, "the log is damaged and will be repaired from memory; check the disk");
                self.metrics.damaged_logs.inc();
                self.has_found_damage.store(true, Ordering::Release);
                return self.events.send(WorkerEvent::Input(Input::DamagedLog(through))).ok();
            }
        }
        Some(())
    }

    async fn ask<T>(&mut self, request: impl FnOnce(oneshot::Sender<T>) -> ScrubRequest) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.requests.send(request(reply)).ok()?;
        response.await.ok()
    }
}
