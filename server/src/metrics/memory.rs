//! Metrics of the budget for the memory of responses.

use holdfast_core::read::MemoryUse;
use prometheus::{Gauge, IntGauge};

use super::Registrar;

/// The budget, and its use.
#[derive(Clone, Debug)]
pub struct MemoryMetrics {
    pub budget_bytes: Gauge,
    held_bytes: Gauge,
    waiting: IntGauge,
}

impl MemoryMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> MemoryMetrics {
        MemoryMetrics {
            budget_bytes: registrar.float(
                "holdfast_client_memory_budget_bytes",
                "The budget for the memory of large responses.",
            ),
            held_bytes: registrar.float(
                "holdfast_client_memory_bytes",
                "The memory of the large responses that are being read or sent.",
            ),
            waiting: registrar.gauge(
                "holdfast_client_memory_waiting_requests",
                "Requests that wait for the memory of their response.",
            ),
        }
    }

    pub fn set(&self, usage: MemoryUse) {
        self.held_bytes.set((usage.held_bytes + usage.exempt_bytes) as f64);
        self.waiting.set(usage.waiting_count.cast_signed());
    }
}
