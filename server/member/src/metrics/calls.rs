//! Metrics of requests: gRPC calls, health checks and scrapes.

use prometheus::{GaugeVec, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts};

use super::Registrar;

/// Metrics of gRPC calls.
#[derive(Clone, Debug)]
pub struct GrpcMetrics {
    pub started: IntCounterVec,
    pub handled: IntCounterVec,
    pub messages_received: IntCounterVec,
    pub messages_sent: IntCounterVec,
    /// `None` unless `--metrics=extensive` is set.
    pub handling_seconds: Option<HistogramVec>,
    pub bytes_received: IntCounter,
    pub bytes_sent: IntCounter,
    pub client_requests: IntCounterVec,
}

/// Results of the health endpoints.
#[derive(Clone, Debug)]
pub struct HealthMetrics {
    pub success: IntCounter,
    pub failures: IntCounter,
    pub check: GaugeVec,
    pub checks: IntCounterVec,
}

/// Metrics of the scrapes of `/metrics`, as in Prometheus' Go client.
/// Source: client_golang 1.23 prometheus/promhttp/http.go (InstrumentMetricHandler).
#[derive(Clone, Debug)]
pub(super) struct ScrapeMetrics {
    served: IntCounter,
    in_flight: IntGauge,
}

impl GrpcMetrics {
    pub fn new(registrar: &Registrar<'_>, extensive: bool) -> GrpcMetrics {
        const CALL: &[&str] = &["grpc_type", "grpc_service", "grpc_method"];
        const RESPONSE: &[&str] = &["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let seconds = HistogramOpts::new(
            "grpc_server_handling_seconds",
            "Histogram of response latency (seconds) of gRPC that had been application-level handled by the server.",
        );
        GrpcMetrics {
            started: registrar.counters(
                "grpc_server_started_total",
                "Total number of RPCs started on the server.",
                CALL,
            ),
            handled: registrar.counters(
                "grpc_server_handled_total",
                "Total number of RPCs completed on the server, regardless of success or failure.",
                RESPONSE,
            ),
            messages_received: registrar.counters(
                "grpc_server_msg_received_total",
                "Total number of RPC stream messages received on the server.",
                CALL,
            ),
            messages_sent: registrar.counters(
                "grpc_server_msg_sent_total",
                "Total number of gRPC stream messages sent by the server.",
                CALL,
            ),
            handling_seconds: extensive.then(|| registrar.register(HistogramVec::new(seconds, CALL))),
            bytes_received: registrar.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "The total number of bytes received from grpc clients.",
            ),
            bytes_sent: registrar.counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "The total number of bytes sent to grpc clients.",
            ),
            client_requests: registrar.counters(
                "etcd_server_client_requests_total",
                "The total number of client requests per client version.",
                &["type", "client_api_version"],
            ),
        }
    }
}

impl HealthMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> HealthMetrics {
        HealthMetrics {
            success: registrar
                .counter("etcd_server_health_success", "The total number of successful health checks"),
            failures: registrar
                .counter("etcd_server_health_failures", "The total number of failed health checks"),
            check: registrar.register(GaugeVec::new(
                Opts::new("etcd_server_healthcheck", "The result of each kind of healthcheck."),
                &["type", "name"],
            )),
            checks: registrar.counters(
                "etcd_server_healthchecks_total",
                "The total number of each kind of healthcheck.",
                &["type", "name", "status"],
            ),
        }
    }
}

impl ScrapeMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> ScrapeMetrics {
        let served = registrar.counters(
            "promhttp_metric_handler_requests_total",
            "Total number of scrapes by HTTP status code.",
            &["code"],
        );
        // These labels must be present from the start, with the value zero.
        served.with_label_values(&["500"]);
        served.with_label_values(&["503"]);
        let in_flight = registrar
            .gauge("promhttp_metric_handler_requests_in_flight", "Current number of scrapes being served.");
        ScrapeMetrics { served: served.with_label_values(&["200"]), in_flight }
    }

    /// Counts a scrape. It is in flight while its own text is written.
    pub(super) fn count<T>(&self, scrape: impl FnOnce() -> T) -> T {
        self.in_flight.inc();
        let text = scrape();
        self.in_flight.dec();
        self.served.inc();
        text
    }
}
