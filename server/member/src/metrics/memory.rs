//! Metrics of the budget for the memory of clients.

use holdfast_core::node::Node;
use holdfast_net::request_memory::RequestMemory;
use prometheus::{Gauge, IntGauge};

use super::Registrar;

/// The budget, and its use.
#[derive(Clone, Debug)]
pub struct MemoryMetrics {
    pub budget_bytes: Gauge,
    held_bytes: Gauge,
    request_bytes: Gauge,
    event_bytes: Gauge,
    waiting_requests: IntGauge,
    waiting_watchers: IntGauge,
}

impl MemoryMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> MemoryMetrics {
        MemoryMetrics {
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

    pub fn set(&self, node: &Node, requests: &RequestMemory) {
        let responses = node.response_memory();
        let events = node.event_memory();
        let request_bytes = requests.held_bytes();
        let held_bytes = responses.held_bytes + responses.exempt_bytes + events.held_bytes + request_bytes;
        self.held_bytes.set(held_bytes as f64);
        self.request_bytes.set(request_bytes as f64);
        self.event_bytes.set(events.held_bytes as f64);
        self.waiting_requests.set(responses.waiting_count.cast_signed());
        self.waiting_watchers.set(events.waiting_count.cast_signed());
    }
}
