//! Metrics of the memory of a member, and of the budget for its clients.

use holdfast_core::Node;
use holdfast_core::internal::memory::{MemoryAccount, Shares};
use holdfast_net::connection_memory::ConnectionMemory;
use prometheus::{Gauge, GaugeVec, IntCounter, IntGauge, Opts};

use super::Registrar;
use super::quotas::QuotaMetrics;

/// The limits, and their use.
#[derive(Clone, Debug)]
pub struct MemoryMetrics {
    pub budget_bytes: Gauge,
    held_bytes: Gauge,
    request_bytes: Gauge,
    event_bytes: Gauge,
    waiting_requests: IntGauge,
    waiting_watchers: IntGauge,
    pub(crate) unread_ended: IntCounter,
    pub(crate) quotas: QuotaMetrics,
    parts: GaugeVec,
    limit_bytes: Gauge,
    data_bytes: Gauge,
    data_limit_bytes: Gauge,
    client_bytes: Gauge,
    client_limit_bytes: Gauge,
    pub(crate) refused: IntCounter,
    pub(crate) disconnected: IntCounter,
}

impl MemoryMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> MemoryMetrics {
        MemoryMetrics {
            parts: registrar.register(GaugeVec::new(
                Opts::new("holdfast_memory_bytes", "The memory of the member, by its use."),
                &["part"],
            )),
            quotas: QuotaMetrics::new(registrar),
            limit_bytes: registrar
                .float("holdfast_memory_limit_bytes", "The memory limit; 0 if there is none."),
            data_bytes: registrar.float(
                "holdfast_memory_data_bytes",
                "The memory of the data, with the reserve for deleting it.",
            ),
            data_limit_bytes: registrar.float(
                "holdfast_memory_data_limit_bytes",
                "The memory of the data at which the member raises NOSPACE; 0 without a memory limit.",
            ),
            client_bytes: registrar.float("holdfast_memory_client_bytes", "All memory that clients hold."),
            client_limit_bytes: registrar.float(
                "holdfast_memory_client_limit_bytes",
                "The memory of clients from which the largest one is refused; 0 without a memory limit.",
            ),
            refused: registrar.counter(
                "holdfast_client_memory_refused_total",
                "Calls, streams, watchers and leases that were refused to the clients that hold most.",
            ),
            disconnected: registrar.counter(
                "holdfast_client_memory_disconnected_total",
                "Connections that were closed, because others needed their memory.",
            ),
            unread_ended: registrar.counter(
                "holdfast_client_memory_unread_ended_total",
                "Streams and connections that were ended, because their clients did not read.",
            ),
            budget_bytes: registrar.float(
                "holdfast_client_memory_budget_bytes",
                "The budget for the memory of large requests, large responses and watch events.",
            ),
            held_bytes: registrar.float(
                "holdfast_client_memory_bytes",
                "The memory of large requests, large responses and unread watch events.",
            ),
            request_bytes: registrar.float(
                "holdfast_client_memory_request_bytes",
                "The memory of the large requests that are being received or served.",
            ),
            event_bytes: registrar.float(
                "holdfast_client_memory_event_bytes",
                "The memory of the watch events that clients have not read.",
            ),
            waiting_requests: registrar.gauge(
                "holdfast_client_memory_waiting_requests",
                "Requests that wait for the memory of their response.",
            ),
            waiting_watchers: registrar.gauge(
                "holdfast_client_memory_waiting_watchers",
                "Watchers that wait for the memory of a revision with many events.",
            ),
        }
    }

    pub(crate) fn set_account(&self, account: &MemoryAccount, shares: Option<&Shares>) {
        for (part, bytes) in account.parts() {
            self.parts.with_label_values(&[part]).set(bytes as f64);
        }
        self.limit_bytes.set(shares.map_or(0, |shares| shares.limit_bytes) as f64);
        self.client_bytes.set(account.client_bytes() as f64);
        self.client_limit_bytes.set(shares.map_or(0, |shares| shares.client_bytes) as f64);
        self.data_bytes.set(account.data_bytes() as f64);
        self.data_limit_bytes.set(shares.map_or(0, |shares| shares.data_bytes) as f64);
    }

    pub fn set(&self, node: &Node, connections: &ConnectionMemory) {
        let responses = node.response_memory();
        let events = node.event_memory();
        let request_bytes = connections.total().request_bytes;
        let held_bytes = responses.held_bytes + responses.exempt_bytes + events.held_bytes + request_bytes;
        self.held_bytes.set(held_bytes as f64);
        self.request_bytes.set(request_bytes as f64);
        self.event_bytes.set(events.held_bytes as f64);
        self.waiting_requests.set(responses.waiting_count.cast_signed());
        self.waiting_watchers.set(events.waiting_count.cast_signed());
    }
}
