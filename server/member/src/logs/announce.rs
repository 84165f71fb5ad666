//! The first log lines of a server: its settings under etcd's names, and remarks on them.
//!
//! Source: etcd 3.7.4 server/embed/etcd.go (print). Scripts and dashboards read these lines.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_api::go::duration::GoDuration;
use holdfast_core::AutoCompaction;
use holdfast_core::base::MemberId;
use tracing::{info, warn};

use crate::config::{ClusterState, Discovery, ETCD_VERSION, Remarks, ServerConfig};
use crate::logs::List;

/// Messages of etcd about settings. A note or warning that is one of them, a colon and the values concerned is logged
/// with that message, and with its whole text in the field `detail`.
const MESSAGES_OF_ETCD: [&str; 16] = [
    "'data-dir' was empty; using default",
    "cannot set special environment variable",
    "detected default host for advertise",
    "exceeded recommended request limit",
    "flag is no longer supported - ignoring",
    "loaded server configuration, other configuration command line flags and environment variables will be ignored if \
     provided",
    "quota exceeds the maximum value",
    "recognized and used environment variable",
    "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for this URL",
    "scheme is HTTP while key and cert files are present; ignoring key and cert files",
    "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL",
    "scheme is http or unix while key and cert files are present; ignoring key and cert files",
    "setting member local address",
    "unable to set a member local address due to lack of suitable local addresses",
    "unknown JWT options",
    "unrecognized environment variable",
];

/// Logs the notes and warnings that were collected while the settings were read.
pub fn remarks(remarks: &Remarks) {
    for (message, detail) in remarks.notes.iter().map(|text| split(text)) {
        info!(detail, "{message}");
    }
    for (message, detail) in remarks.warnings.iter().map(|text| split(text)) {
        warn!(detail, "{message}");
    }
}

/// Returns the message for a note or warning, and its field `detail`.
fn split(text: &str) -> (&str, Option<&str>) {
    match text.split_once(": ") {
        Some((message, _)) if MESSAGES_OF_ETCD.contains(&message) => (message, Some(text)),
        _ => (text, None),
    }
}

/// Logs that all ports are open. Requests of clients wait until the member has reached its cluster.
pub fn serving(config: &ServerConfig, member_id: MemberId) {
    info!(
        "local-member-id" = format!("{member_id:x}"),
        "initial-advertise-peer-urls" = ?List(&config.cluster.initial_advertise_peer_urls),
        "listen-peer-urls" = ?List(&config.listen.peer_urls),
        "advertise-client-urls" = ?List(&config.cluster.advertise_client_urls),
        "listen-client-urls" = ?List(&config.listen.client_urls),
        "listen-metrics-urls" = ?List(&config.listen.metrics_urls),
        "now serving peer/client/metrics"
    );
}

/// Logs the settings. `flush`: the method with which data is flushed to the disk.
pub fn announce(config: &ServerConfig, is_initialized: bool, flush: &str) {
    let ServerConfig { unused, .. } = config;
    let state = match config.cluster.initial_cluster_state {
        ClusterState::New => "new",
        ClusterState::Existing => "existing",
    };
    let gates: Vec<String> = config
        .monitoring
        .feature_gates
        .iter()
        .map(|(name, _, is_open)| format!("{name}={is_open}"))
        .collect();
    let strings = |set: &BTreeSet<String>| set.iter().cloned().collect::<Vec<_>>();
    let wal_dir = config.storage.wal_dir.as_ref().map_or(String::new(), |path| path.display().to_string());
    let (token, endpoints) = match &config.cluster.discovery {
        Discovery::Service(service) => (service.token.as_str(), service.endpoints.join(",")),
        Discovery::Listed | Discovery::Srv { .. } => ("", String::new()),
    };
    let (mode, retention) = match config.store.auto_compaction {
        None => ("periodic", 0),
        Some(AutoCompaction::Periodic { retention_ns }) => ("periodic", retention_ns),
        Some(AutoCompaction::Revision { retention, .. }) => ("revision", retention.unsigned_abs()),
    };
    info!(
        name = config.cluster.name,
        "data-dir" = %config.storage.data_dir.display(),
        "etcd-version" = ETCD_VERSION,
        "holdfast-version" = env!("CARGO_PKG_VERSION"),
        "member-initialized" = is_initialized,
        "wal-dir" = wal_dir,
        "member-dir" = %config.storage.data_dir.join("member").display(),
        flush,
        "force-new-cluster" = config.cluster.force_new_cluster,
        "heartbeat-interval" = %GoDuration::from(config.raft.heartbeat_interval),
        "election-timeout" = %GoDuration::from(config.raft.election_timeout),
        "initial-election-tick-advance" = config.unused.initial_election_tick_advance,
        "snapshot-count" = unused.snapshot_count,
        "max-wals" = unused.max_wals,
        "max-snapshots" = unused.max_snapshots,
        "snapshot-catchup-entries" = unused.snapshot_catchup_entries,
        "initial-advertise-peer-urls" = ?List(&config.cluster.initial_advertise_peer_urls),
        "listen-peer-urls" = ?List(&config.listen.peer_urls),
        "advertise-client-urls" = ?List(&config.cluster.advertise_client_urls),
        "listen-client-urls" = ?List(&config.listen.client_urls),
        "listen-metrics-urls" = ?List(&config.listen.metrics_urls),
        "local-address" = config.machine.local_address.map_or(String::new(), |address| address.to_string()),
        cors = ?List(&strings(&config.clients.cors)),
        "host-whitelist" = ?List(&strings(&config.clients.host_whitelist)),
        "initial-cluster" = if is_initialized { "" } else { &config.cluster.initial_cluster },
        "initial-cluster-state" = state,
        "initial-cluster-token" = if is_initialized { "" } else { &config.cluster.initial_cluster_token },
        "quota-backend-bytes" = config.memory.quota_backend_bytes,
        "max-request-bytes" = config.clients.max_request_bytes,
        "max-concurrent-streams" = config.clients.max_concurrent_streams,
        "pre-vote" = config.raft.pre_vote,
        "feature-gates" = gates.join(","),
        "auto-compaction-mode" = mode,
        "auto-compaction-retention" = %GoDuration::from(Duration::from_nanos(retention)),
        "discovery-token" = token,
        "discovery-endpoints" = endpoints,
        "max-learners" = config.cluster.max_learners,
        // Always `write-only`, whatever `--v2-deprecation` contains, as in etcd.
        "v2-deprecation" = "write-only",
        "starting an etcd server"
    );
}
