//! Metrics of a member whose cluster is moving from etcd.

use holdfast_net::equality::Equality;
use prometheus::IntGauge;

use super::Registrar;

/// The results of the comparisons with etcd.
#[derive(Clone, Debug)]
pub struct EtcdMetrics {
    pub differs: IntGauge,
    equal_seconds: IntGauge,
    equal_writes: IntGauge,
}

impl EtcdMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> EtcdMetrics {
        EtcdMetrics {
            differs: registrar
                .gauge("holdfast_etcd_differs", "1 if the data or the members differ from those of etcd."),
            equal_seconds: registrar.gauge(
                "holdfast_etcd_equal_seconds",
                "For how long the data has been found equal to that of etcd.",
            ),
            equal_writes: registrar.gauge(
                "holdfast_etcd_equal_writes",
                "For how many revisions the data has been found equal to that of etcd.",
            ),
        }
    }

    pub fn set(&self, equality: Equality) {
        let (seconds, writes) = match equality {
            Equality::Equal { seconds, writes } => (seconds, writes),
            _ => (0, 0),
        };
        self.equal_seconds.set(seconds.cast_signed());
        self.equal_writes.set(writes.cast_signed());
    }
}
