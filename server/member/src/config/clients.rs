//! Limits and options for the requests and connections of clients.

use std::collections::BTreeSet;
use std::time::Duration;

use super::report::ConfigReport;
use super::value::GivenFlags;

const PROGRESS_NOTIFY_DEFAULT: Duration = Duration::from_secs(600);

/// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/watch.go (minWatchProgressInterval).
const PROGRESS_NOTIFY_MIN: Duration = Duration::from_millis(100);

/// The shortest time after which a server pings a client. Source: grpc-go 1.83.2 server.go (KeepaliveParams).
pub const PING_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Limits and options for the requests and connections of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSettings {
    /// `--max-txn-ops`
    pub max_txn_ops: u64,
    /// `--max-request-bytes`
    pub max_request_bytes: u64,
    /// `--max-concurrent-streams`, per connection.
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-interval`: time without data from a client after which it is pinged.
    pub grpc_keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`: time without a response to a ping after which the connection is closed. If
    /// this or the interval is zero, both have their defaults.
    pub grpc_keepalive_timeout: Duration,
    /// `--watch-progress-notify-interval`; 10 minutes if it was 0.
    pub watch_progress_notify_interval: Duration,
    /// `--feature-gates=PriorityRequest`
    pub priority_request: bool,
    /// `--enable-grpc-gateway`
    pub enable_grpc_gateway: bool,
    /// `--cors`: origins from which browsers may send requests; `*` allows all.
    pub cors: BTreeSet<String>,
    /// `--host-whitelist`: host names that plain HTTP requests may contain; `*` allows all.
    pub host_whitelist: BTreeSet<String>,
    /// `--record-client-addresses`
    pub record_addresses: bool,
}

impl ClientSettings {
    pub(super) fn read(settings: &GivenFlags, report: &mut ConfigReport) -> ClientSettings {
        let max_request_bytes = settings.uint("max-request-bytes");
        if max_request_bytes == 0 {
            // A member could not even publish its own name. etcd would retry this forever.
            report.refuse("--max-request-bytes must be >0 (set to 0)");
        }
        ClientSettings {
            max_txn_ops: settings.uint("max-txn-ops"),
            max_request_bytes,
            max_concurrent_streams: u32::try_from(settings.uint("max-concurrent-streams"))
                .unwrap_or(u32::MAX),
            grpc_keepalive_interval: match settings.duration("grpc-keepalive-interval") {
                Duration::ZERO => Duration::ZERO,
                interval => interval.max(PING_INTERVAL_MIN),
            },
            grpc_keepalive_timeout: settings.duration("grpc-keepalive-timeout"),
            watch_progress_notify_interval: match settings.duration("watch-progress-notify-interval") {
                Duration::ZERO => PROGRESS_NOTIFY_DEFAULT,
                interval => interval.max(PROGRESS_NOTIFY_MIN),
            },
            priority_request: settings.is_gate_open("PriorityRequest"),
            enable_grpc_gateway: settings.bool("enable-grpc-gateway"),
            record_addresses: settings.bool("record-client-addresses"),
            cors: settings.list("cors").into_iter().collect(),
            host_whitelist: settings.list("host-whitelist").into_iter().collect(),
        }
    }
}
