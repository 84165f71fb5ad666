//! Metrics for parts of etcd that do not exist here. They are always zero, so that dashboards and collectors find all
//! names that etcd has. `docs/reference/metrics.md` lists the metrics to use instead.
//!
//! Source: `/metrics` of etcd 3.7.4.

use super::Registrar;

/// Name, help, limit of the first bucket, and number of buckets.
type HistogramRow = (&'static str, &'static str, f64, usize);

const HISTOGRAMS: &[HistogramRow] = &[
    (
        "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
        "The latency distributions of commit.rebalance called by bboltdb backend.",
        0.001,
        14,
    ),
    (
        "etcd_debugging_disk_backend_commit_spill_duration_seconds",
        "The latency distributions of commit.spill called by bboltdb backend.",
        0.001,
        14,
    ),
    (
        "etcd_debugging_disk_backend_commit_write_duration_seconds",
        "The latency distributions of commit.write called by bboltdb backend.",
        0.001,
        14,
    ),
    (
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "Bucketed histogram of index compaction pause duration.",
        0.5,
        14,
    ),
    (
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        "The total duration in seconds of running through the send loop control stream response.",
        0.001,
        14,
    ),
    (
        "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
        "The total duration in seconds of running through the progress loop control stream response.",
        0.001,
        14,
    ),
    (
        "etcd_debugging_snap_save_marshalling_duration_seconds",
        "The marshalling cost distributions of save called by snapshot.",
        0.001,
        14,
    ),
    ("etcd_snap_db_fsync_duration_seconds", "The latency distributions of fsyncing .snap.db file", 0.001, 14),
    (
        "etcd_snap_db_save_total_duration_seconds",
        "The total latency distributions of v3 snapshot save",
        0.1,
        10,
    ),
];

const COUNTERS: &[(&str, &str)] = &[
    ("etcd_debugging_store_expires_total", "Total number of expired keys."),
    (
        "etcd_debugging_store_watch_requests_total",
        "Total number of incoming watch requests (new or reestablished).",
    ),
    ("etcd_grpc_proxy_events_coalescing_total", "Total number of events coalescing"),
];

const GAUGES: &[(&str, &str)] = &[
    ("etcd_debugging_store_watchers", "Count of currently active watchers."),
    ("etcd_grpc_proxy_cache_hits_total", "Total number of cache hits"),
    ("etcd_grpc_proxy_cache_keys_total", "Total number of keys/ranges cached"),
    ("etcd_grpc_proxy_cache_misses_total", "Total number of cache misses"),
    ("etcd_grpc_proxy_watchers_coalescing_total", "Total number of current watchers coalescing"),
    ("etcd_mvcc_db_open_read_transactions", "The number of currently open read transactions"),
];

/// Registers the metrics. No handles are kept, because the values never change.
pub(super) fn register(registrar: &Registrar<'_>) {
    for (name, help, start, count) in HISTOGRAMS {
        registrar.histogram(name, help, *start, *count);
    }
    for (name, help) in COUNTERS {
        registrar.counter(name, help);
    }
    for (name, help) in GAUGES {
        registrar.gauge(name, help);
    }
}
