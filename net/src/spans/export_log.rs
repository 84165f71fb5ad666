//! Tells the operator about the collector's outages and warnings, and about lost spans, without a line for each batch.

use std::time::{Duration, Instant};

use tokio::sync::watch;
use tonic::Status;
use tracing::{info, warn};

use super::queue::{Losses, Queue};
use super::short_text;

/// The time between two warnings of one kind.
const INTERVAL: Duration = Duration::from_mins(1);

pub struct ExportLog {
    address: String,
    /// Whether the beginning of an outage has been logged, but not its end.
    is_in_outage: bool,
    last_outage_at: Option<Instant>,
    last_warning_at: Option<Instant>,
}

impl ExportLog {
    pub fn new(address: String) -> ExportLog {
        ExportLog { address, is_in_outage: false, last_outage_at: None, last_warning_at: None }
    }

    pub fn failed(&mut self, status: &Status) {
        if !self.is_in_outage && take_turn(&mut self.last_outage_at) {
            self.is_in_outage = true;
            let error = short_text(status.message().as_bytes());
            warn!(address = self.address, code = ?status.code(), error, "cannot export traces");
        }
    }

    pub fn accepted(&mut self) {
        if std::mem::take(&mut self.is_in_outage) {
            info!("traces are exported again");
        }
    }

    pub fn warned(&mut self, warning: &[u8]) {
        if take_turn(&mut self.last_warning_at) {
            let warning = short_text(warning);
            warn!(address = self.address, warning, "the collector of traces has sent a warning");
        }
    }
}

/// Whether a line may be written now. If so, `last_at` becomes the present.
fn take_turn(last_at: &mut Option<Instant>) -> bool {
    let is_due = last_at.is_none_or(|at| at.elapsed() >= INTERVAL);
    if is_due {
        *last_at = Some(Instant::now());
    }
    is_due
}

/// Logs each loss at once, or within an interval if a line was just written. A shutdown ends that wait. Never returns.
pub async fn report_losses(queue: &Queue, mut is_stopping: watch::Receiver<bool>) {
    let mut losses = queue.losses();
    while losses.changed().await.is_ok() {
        let Losses { count, last_reason } = losses.borrow_and_update().clone();
        warn!("lost-spans" = count, reason = &*last_reason, "spans of traces are lost");

        tokio::time::timeout(INTERVAL, is_stopping.wait_for(|is_stopping| *is_stopping)).await.ok();
    }
}
