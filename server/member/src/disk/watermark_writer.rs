//! Decides when the watermark is written, and writes it.
//!
//! Only the first append of a run, the boot record, waits for its watermark. All others are written by a worker: at
//! once for a new segment and when the member stops, and otherwise with a delay.

use std::io;
use std::time::Duration;

use holdfast_core::storage::wal::{Layout, Watermark};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::Disk;

/// How long an append is durable before the watermark records it. The files of a running member are copied one after
/// the other, and a copy whose watermark is ahead of its log does not start.
pub(super) const DELAY: Duration = Duration::from_secs(10);

/// The log writer's end of the worker.
pub struct Watermarks {
    epochs: [u64; 2],
    worker: mpsc::UnboundedSender<Watermark>,
    /// The watermark of the last durable append.
    newest: Option<Watermark>,
    /// The watermark that is written next, and when.
    delayed: Option<(Watermark, Instant)>,
}

impl Watermarks {
    /// Also returns the worker, which the caller must start. `epochs`: see `Layout::watermark`.
    pub fn new<D: Disk>(disk: D, epochs: [u64; 2]) -> (Watermarks, WatermarkWriter<D>) {
        let (worker, queue) = mpsc::unbounded_channel();
        (Watermarks { epochs, worker, newest: None, delayed: None }, WatermarkWriter { disk, queue })
    }

    /// Must be called when an append is durable, before it is reported. If the watermark cannot be written, for example
    /// on a full disk, the member continues with the earlier one.
    pub(super) async fn record_append(&mut self, layout: &Layout, disk: &mut impl Disk) {
        let watermark = layout.watermark(self.epochs).expect("an append was planned");
        let earlier = self.newest.replace(watermark);
        let now = Instant::now();
        if earlier.is_none() {
            if let Err(error) = write(disk, watermark).await {
                warn!(%error, "cannot write member/watermark; a start may not notice that the end of the log is \
                    missing");
            }
        } else if watermark.is_due_after(earlier.as_ref()) {
            self.delayed = None;
            self.send(watermark);
        } else {
            if let Some((delayed, _)) = self.delayed.take_if(|(_, due)| *due <= now) {
                self.send(delayed);
            }
            self.delayed.get_or_insert((watermark, now + DELAY));
        }
    }

    /// Waits until the delayed watermark is due, and sends it. An idle member would otherwise never record its last
    /// appends. If the future is dropped, nothing is lost.
    pub(super) async fn send_when_due(&mut self) {
        let Some((delayed, due)) = self.delayed else { return std::future::pending().await };
        tokio::time::sleep_until(due).await;

        self.send(delayed);
        self.delayed =
            self.newest.filter(|newest| *newest != delayed).map(|newest| (newest, Instant::now() + DELAY));
    }

    /// Records the end of the log, and lets the worker end.
    pub(super) fn finish(self) {
        if let Some(newest) = self.newest {
            self.send(newest);
        }
    }

    fn send(&self, watermark: Watermark) {
        // If the worker has ended, the earlier watermark stays, which is still true.
        self.worker.send(watermark).ok();
    }
}

/// The worker that writes watermarks.
pub struct WatermarkWriter<D> {
    disk: D,
    queue: mpsc::UnboundedReceiver<Watermark>,
}

impl<D: Disk> WatermarkWriter<D> {
    /// Runs until the log writer has ended and its last watermark is written.
    pub async fn run(mut self) {
        while let Some(mut watermark) = self.queue.recv().await {
            while let Ok(later) = self.queue.try_recv() {
                watermark = later;
            }
            if let Err(error) = write(&mut self.disk, watermark).await {
                debug!(%error, "the watermark was not written; the earlier one stays");
            }
        }
    }
}

async fn write(disk: &mut impl Disk, watermark: Watermark) -> io::Result<()> {
    for op in watermark.plan() {
        disk.perform(&op).await?;
    }
    Ok(())
}
