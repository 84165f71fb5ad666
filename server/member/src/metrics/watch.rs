//! Metrics of watches.

use prometheus::{Histogram, IntCounter, IntGauge};

use super::Registrar;

/// Metrics of watches and their events.
#[derive(Clone, Debug)]
pub struct WatchMetrics {
    pub streams: IntGauge,
    pub watchers: IntGauge,
    pub slow_watchers: IntGauge,
    pub events: IntCounter,
    pub pending_events: IntGauge,
    /// Time from the node to the connection, for responses with events.
    pub send_seconds: Histogram,
    pub send_seconds_per_event: Histogram,
}

impl WatchMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> WatchMetrics {
        WatchMetrics {
            watchers: registrar.gauge("etcd_debugging_mvcc_watcher_total", "Total number of watchers."),
            slow_watchers: registrar
                .gauge("etcd_debugging_mvcc_slow_watcher_total", "Total number of unsynced slow watchers."),
            events: registrar
                .counter("etcd_debugging_mvcc_events_total", "Total number of events sent by this member."),
            pending_events: registrar.gauge(
                "etcd_debugging_mvcc_pending_events_total",
                "Total number of pending events to be sent.",
            ),
            streams: registrar.gauge("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams."),
            send_seconds: registrar.histogram(
                "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
                "The total duration in seconds of running through the send loop watch stream response all events.",
                0.001,
                14,
            ),
            send_seconds_per_event: registrar.histogram(
                "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
                "The average duration in seconds of running through the send loop watch stream response, per event.",
                0.001,
                14,
            ),
        }
    }
}
