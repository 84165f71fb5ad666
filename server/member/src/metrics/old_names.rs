//! Metrics of the store under the names that they had up to etcd 3.4, which are still used by many dashboards.
//!
//! Source: etcd 3.4 mvcc/metrics.go.

use std::collections::HashMap;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use super::{Registrar, StoreMetrics};

/// A metric that is reported under another name.
struct OldName<C> {
    metric: C,
    desc: Desc,
}

impl<C: Collector> Collector for OldName<C> {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.metric.collect();
        for family in &mut families {
            family.set_name(self.desc.fq_name.clone());
            family.set_help(self.desc.help.clone());
        }
        families
    }
}

pub(super) fn register(registrar: &Registrar<'_>, store: &StoreMetrics) {
    for (name, current_name, counter) in [
        ("etcd_debugging_mvcc_range_total", "etcd_mvcc_range_total", &store.ranges),
        ("etcd_debugging_mvcc_put_total", "etcd_mvcc_put_total", &store.puts),
        ("etcd_debugging_mvcc_delete_total", "etcd_mvcc_delete_total", &store.deletes),
        ("etcd_debugging_mvcc_txn_total", "etcd_mvcc_txn_total", &store.txns),
    ] {
        register_one(registrar, name, current_name, counter.clone());
    }
    let name = "etcd_debugging_mvcc_db_total_size_in_bytes";
    let current_name = "etcd_mvcc_db_total_size_in_bytes";
    register_one(registrar, name, current_name, store.total_bytes.clone());
}

fn register_one<C: Collector + 'static>(
    registrar: &Registrar<'_>,
    name: &str,
    current_name: &str,
    metric: C,
) {
    let help = format!("Old name of {current_name}.");
    let desc = Desc::new(name.to_owned(), help, Vec::new(), HashMap::new()).expect("the name is valid");
    registrar.0.register(Box::new(OldName { metric, desc })).expect("the name is used once");
}
