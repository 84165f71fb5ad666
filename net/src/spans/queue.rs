//! The spans that have ended, until the collector has them.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::{Notify, watch};

/// A span usually has 100 to 200 bytes, and at most 1,500.
pub const SPANS_MAX: usize = 4096;

/// Encoded spans, oldest first. Those that are being sent stay in it, so that they count for its limit.
#[derive(Debug, Default)]
pub struct Queue {
    spans: Mutex<VecDeque<Bytes>>,
    has_grown: Notify,
    losses: watch::Sender<Losses>,
}

/// The spans that have been dropped or rejected since the member started.
#[derive(Clone, Debug, Default)]
pub struct Losses {
    pub count: u64,
    pub last_reason: Cow<'static, str>,
}

impl Queue {
    /// Adds a span, or drops it if the queue is full.
    pub fn push(&self, span: Bytes) {
        let mut spans = self.lock();
        if spans.len() < SPANS_MAX {
            spans.push_back(span);
            self.has_grown.notify_one();
        } else {
            self.count_lost(1, "the queue is full, because the collector is away or too slow".into());
        }
    }

    /// Waits for a span, and returns the oldest ones without removing them.
    pub async fn oldest(&self, count_max: usize) -> Vec<Bytes> {
        while self.lock().is_empty() {
            self.has_grown.notified().await;
        }
        self.lock().iter().take(count_max).cloned().collect()
    }

    pub fn remove_oldest(&self, count: usize) {
        self.lock().drain(..count);
    }

    pub fn count_lost(&self, count: usize, reason: Cow<'static, str>) {
        self.losses.send_modify(|losses| {
            losses.count += count as u64;
            losses.last_reason = reason;
        });
    }

    pub fn losses(&self) -> watch::Receiver<Losses> {
        self.losses.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Bytes>> {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
