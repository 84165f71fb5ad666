//! Watch streams of clients, and metrics of the events that are sent to them.

use std::collections::{HashMap, VecDeque};

use holdfast_core::base::StreamId;
use holdfast_core::boundary::{StreamOp, WatchResponse};
use holdfast_net::core_handle::Origin;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::metrics::WatchMetrics;

/// The queue of a stream.
#[derive(Debug)]
struct StreamQueue {
    origin: Origin,
    to_client: mpsc::UnboundedSender<WatchResponse>,
    /// Responses with events that the transport has not taken yet, oldest first.
    unread: VecDeque<UnreadResponse>,
}

#[derive(Clone, Copy, Debug)]
struct UnreadResponse {
    events: u64,
    credit_bytes: u64,
    since: Instant,
}

/// The open watch streams of clients.
#[derive(Debug)]
pub struct Streams {
    open: HashMap<StreamId, StreamQueue>,
    metrics: WatchMetrics,
}

impl Streams {
    pub fn new(metrics: &WatchMetrics) -> Streams {
        Streams { open: HashMap::new(), metrics: metrics.clone() }
    }

    pub fn count(&self) -> u64 {
        self.open.len() as u64
    }

    pub fn open(
        &mut self,
        stream: StreamId,
        origin: Origin,
        to_client: mpsc::UnboundedSender<WatchResponse>,
    ) {
        self.open.insert(stream, StreamQueue { origin, to_client, unread: VecDeque::new() });
    }

    /// Where a stream comes from. `None`: it was closed.
    pub fn origin(&self, stream: StreamId) -> Option<Origin> {
        self.open.get(&stream).map(|queue| queue.origin)
    }

    /// Updates the metrics for an operation of the client. `Credit` covers whole responses, which the transport has
    /// taken.
    pub fn on_operation(&mut self, stream: StreamId, op: &StreamOp) {
        match op {
            StreamOp::Credit { bytes } => {
                let Some(out) = self.open.get_mut(&stream) else { return };
                let now = Instant::now();
                let mut bytes = *bytes;
                while bytes > 0
                    && let Some(UnreadResponse { events, credit_bytes, since }) = out.unread.pop_front()
                {
                    bytes = bytes.saturating_sub(credit_bytes);
                    let seconds = now.duration_since(since).as_secs_f64();
                    self.metrics.send_seconds.observe(seconds);
                    self.metrics.send_seconds_per_event.observe(seconds / events as f64);
                    self.metrics.pending_events.sub(events as i64);
                }
            }
            StreamOp::Close => {
                let unread = self.open.remove(&stream).map(|out| out.unread).unwrap_or_default();
                let events: u64 = unread.iter().map(|response| response.events).sum();
                self.metrics.pending_events.sub(events as i64);
            }
            _ => {}
        }
    }

    /// Sends a response to the client of the stream. `now`: the time after the turn of the node that returned it.
    pub fn deliver(&mut self, stream: StreamId, response: WatchResponse, now: Instant) {
        // The stream may have been closed.
        let Some(out) = self.open.get_mut(&stream) else { return };
        let events = response.events.len() as u64;
        if events > 0 {
            let credit_bytes = response.credit_bytes();
            out.unread.push_back(UnreadResponse { events, credit_bytes, since: now });
            self.metrics.events.inc_by(events);
            self.metrics.pending_events.add(events as i64);
        }
        out.to_client.send(response).ok();
    }
}
