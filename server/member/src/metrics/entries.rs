//! Updates the metrics that every member derives from the entries that it applies.
//!
//! Source: etcd 3.7.4 server/storage/mvcc/metrics_txn.go, server/lease/lessor.go, server/etcdserver/apply/.

use holdfast_core::Status;
use holdfast_core::internal::command::Action;
use holdfast_core::internal::entry_report::{EntryReport, Subject};
use holdfast_core::internal::state::State;
use prometheus::IntGaugeVec;

use super::{Metrics, Registrar, Share};
use crate::logs::entries::{is_dispatched, name};

/// Counts an entry. `share`: the part of the node's time that is attributed to it.
pub fn count(metrics: &Metrics, report: &EntryReport, share: Share) {
    if is_dispatched(report) {
        let is_ok = report.refusal.is_none_or(|status| status == Status::Compacted);
        metrics.work.record_apply(name(&report.subject), is_ok, share);
    }
    if report.refusal.is_some() {
        return;
    }
    let store = &metrics.store;
    let operations = report.operations;
    store.ranges.inc_by(operations.ranges);
    store.puts.inc_by(operations.puts);
    store.deletes.inc_by(operations.deletes);
    store.put_bytes.add(operations.put_bytes as i64);
    if operations.ranges + operations.puts + operations.deletes > 1 {
        store.txns.inc();
    }
    match &report.subject {
        Subject::Command(Action::LeaseGrant { ttl, .. }) => {
            store.lease_granted.inc();
            store.lease_ttl.observe(*ttl as f64);
        }
        Subject::Command(Action::LeaseRevoke { .. } | Action::LeaseExpire { .. }) => {
            store.lease_revoked.inc()
        }
        // etcd reads a key for the revision in its response.
        Subject::Command(Action::Compact { .. }) => store.ranges.inc(),
        _ => {}
    }
}

pub(super) fn new_alarms(registrar: &Registrar<'_>) -> IntGaugeVec {
    registrar.gauges(
        "etcd_debugging_server_alarms",
        "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label \
         with type of this alarm",
        &["server_id", "alarm_type"],
    )
}

/// Shows the alarms of `state`. A disarmed one has no sample, because clients choose the ids.
pub fn set_alarms(metrics: &Metrics, state: &State) {
    metrics.alarms.reset();
    for (member, alarm) in &state.alarms {
        metrics.alarms.with_label_values(&[&format!("{member:x}"), alarm.name()]).set(1);
    }
}
