//! The metrics of the proxy, under etcd's names.
//!
//! Source: etcd 3.7.4 server/proxy/grpcproxy/metrics.go.

use holdfast_member::metrics::process::ProcessStats;
use holdfast_member::metrics::{GrpcMetrics, Registrar, scrape};
use prometheus::{IntCounter, IntGauge, Registry};

#[derive(Clone, Debug)]
pub struct ProxyMetrics {
    registry: Registry,
    pub grpc: GrpcMetrics,
    pub watchers_shared: IntGauge,
    pub events_shared: IntCounter,
    pub cached: IntGauge,
    pub cache_hits: IntGauge,
    pub cache_misses: IntGauge,
}

impl ProxyMetrics {
    pub fn new() -> ProxyMetrics {
        let registry = Registry::new();
        let registrar = Registrar(&registry);
        registrar.register(ProcessStats::new());
        let grpc = GrpcMetrics::new(&registrar, false);
        let watchers_shared = registrar.gauge(
            "etcd_grpc_proxy_watchers_coalescing_total",
            "Total number of current watchers coalescing",
        );
        let events_shared =
            registrar.counter("etcd_grpc_proxy_events_coalescing_total", "Total number of events coalescing");
        let cached =
            registrar.gauge("etcd_grpc_proxy_cache_keys_total", "Total number of keys/ranges cached");
        let cache_hits = registrar.gauge("etcd_grpc_proxy_cache_hits_total", "Total number of cache hits");
        let cache_misses =
            registrar.gauge("etcd_grpc_proxy_cache_misses_total", "Total number of cache misses");
        ProxyMetrics { registry, grpc, watchers_shared, events_shared, cached, cache_hits, cache_misses }
    }

    /// Returns the response to a scrape.
    pub fn text(&self) -> Vec<u8> {
        scrape(&self.registry)
    }
}
