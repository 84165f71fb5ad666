//! Metrics of a member whose cluster is moving from etcd.

use holdfast_api::equality::Equality;
use prometheus::{IntGauge, IntGaugeVec};

use super::Registrar;

/// The results of the comparisons with etcd.
#[derive(Clone, Debug)]
pub struct EtcdMetrics {
    pub differs: IntGauge,
    #[cfg_attr(madsim, expect(dead_code, reason = "ring 2 has no etcd"))]
    compared: IntGaugeVec,
    equal_seconds: IntGauge,
    equal_writes: IntGauge,
}

impl EtcdMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> EtcdMetrics {
        EtcdMetrics {
            differs: registrar
                .gauge("holdfast_etcd_differs", "1 if the data or the members differ from those of etcd."),
            compared: registrar.gauges(
                "holdfast_etcd_compared",
                "1 if this part of the data has been compared with that of etcd.",
                &["part"],
            ),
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

    #[cfg(not(madsim))]
    pub(crate) fn set_compared(&self, part: &str, is_compared: bool) {
        self.compared.with_label_values(&[part]).set(is_compared.into());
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
