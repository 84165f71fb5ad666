//! Metrics of the connections between members. The server registers them under etcd's names.

use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};

/// Labels are member ids in hexadecimal.
#[derive(Clone, Debug)]
pub struct PeerMetrics {
    /// `Local`, `Remote`: 1 while messages flow to the other member.
    pub active: IntGaugeVec,
    /// `Local`, `Remote`.
    pub disconnected: IntCounterVec,
    /// `To`.
    pub sent_bytes: IntCounterVec,
    /// `To`.
    pub sent_failures: IntCounterVec,
    /// `From`.
    pub received_bytes: IntCounterVec,
    /// `From`.
    pub received_failures: IntCounterVec,
    /// `To`; seconds.
    pub round_trip: HistogramVec,
}

impl PeerMetrics {
    /// Removes all series about another member. A connection that still exists would add some again.
    pub fn forget(&self, local: &str, remote: &str) {
        // An error means that there has never been such a series.
        self.active.remove_label_values(&[local, remote]).ok();
        self.disconnected.remove_label_values(&[local, remote]).ok();
        self.round_trip.remove_label_values(&[remote]).ok();
        for counters in [&self.sent_bytes, &self.sent_failures, &self.received_bytes, &self.received_failures]
        {
            counters.remove_label_values(&[remote]).ok();
        }
    }
}
