//! The metrics of a member, under etcd's names, as Prometheus text.
//!
//! The crate is `prometheus` without its protobuf feature. It writes the classic 0.0.4 text format, as etcd does
//! (`prometheus-client` writes OpenMetrics, renames counters and ends with `# EOF`), and its handles are plain atomics.
//! Each member has its own registry, because several members run in one process in the simulation.
//! Source: etcd 3.7.4, all metrics that apply to this server. Their names never change.

pub(crate) mod entries;
pub mod process;
pub(crate) mod requests;

mod calls;
mod disk;
mod etcd;
mod idle;
mod memory;
mod old_names;
mod quotas;
mod watch;
mod work;

use calls::ScrapeMetrics;
pub use calls::{GrpcMetrics, HealthMetrics};
pub use disk::DiskMetrics;
pub use etcd::EtcdMetrics;
use holdfast_net::peer::PeerMetrics;
pub use memory::MemoryMetrics;
use prometheus::core::Collector;
use prometheus::{
    Encoder, Gauge, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec,
    Opts, Registry, TextEncoder,
};
pub use watch::WatchMetrics;
pub use work::{Share, WorkMetrics, WorkTimes, success};

#[cfg(not(madsim))]
use crate::metrics::process::ProcessStats;

/// Handles of all metrics of a member. Clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Registry,
    pub raft: RaftMetrics,
    pub peers: PeerMetrics,
    /// Labels: `Local`, `Remote`.
    pub known_peers: IntGaugeVec,
    /// 1 for the label with the current cluster version.
    pub cluster_version: IntGaugeVec,
    pub store: StoreMetrics,
    pub disk: DiskMetrics,
    pub grpc: GrpcMetrics,
    pub health: HealthMetrics,
    pub work: WorkMetrics,
    pub memory: MemoryMetrics,
    pub etcd: EtcdMetrics,
    scrapes: ScrapeMetrics,
    alarms: IntGaugeVec,
}

/// Metrics of leadership and proposals.
#[derive(Clone, Debug)]
pub struct RaftMetrics {
    pub has_leader: IntGauge,
    pub is_leader: IntGauge,
    pub is_learner: IntGauge,
    pub leader_changes: IntCounter,
    pub committed: IntGauge,
    pub applied: IntGauge,
    pub pending: IntGauge,
    pub failed: IntCounter,
    pub slow_apply: IntCounter,
    pub read_indexes_failed: IntCounter,
    pub read_indexes_slow: IntCounter,
    pub heartbeats_late: IntCounter,
    /// Labels: `type`, `success`.
    pub request_seconds: HistogramVec,
    pub promotions: IntCounter,
    /// Label: `Reason`.
    pub promotions_failed: IntCounterVec,
    /// 1 while a snapshot from the leader is being installed.
    pub installing: IntGauge,
}

/// Metrics of keys, leases and watches.
#[derive(Clone, Debug)]
pub struct StoreMetrics {
    pub quota_bytes: Gauge,
    pub total_bytes: Gauge,
    pub in_use_bytes: Gauge,
    pub keys: IntGauge,
    pub current_revision: IntGauge,
    pub compact_revision: IntGauge,
    pub ranges: IntCounter,
    pub puts: IntCounter,
    pub deletes: IntCounter,
    pub txns: IntCounter,
    pub lease_expired: IntCounter,
    pub lease_granted: IntCounter,
    pub lease_renewed: IntCounter,
    pub lease_revoked: IntCounter,
    pub lease_ttl: Histogram,
    pub hash_seconds: Histogram,
    pub hash_kv_seconds: Histogram,
    pub put_bytes: IntGauge,
    pub watch: WatchMetrics,
    pub auth_revision: IntGauge,
    /// Seconds since 1970.
    pub compacted_at: IntGauge,
}

/// Properties of the member that do not change while it runs.
#[derive(Clone, Copy, Debug)]
pub struct MetricLabels<'a> {
    pub member_id: u64,
    /// `--metrics=extensive`.
    pub extensive: bool,
    pub server_version: &'a str,
    /// Major and minor version only, as in etcd's label.
    pub cluster_version: &'a str,
    /// Feature gates: name, stage, whether the gate is enabled.
    pub features: &'a [(&'static str, &'static str, bool)],
}

/// Creates metrics and registers them.
/// Invariant: the names are constants of this program, valid and unique, so that registration cannot fail.
pub struct Registrar<'a>(pub &'a Registry);

impl Registrar<'_> {
    pub fn register<C: Collector + Clone + 'static>(&self, metric: prometheus::Result<C>) -> C {
        let metric = metric.expect("the name is valid");
        self.0.register(Box::new(metric.clone())).expect("the name is used once");
        metric
    }

    pub fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.register(IntCounter::new(name, help))
    }

    pub(crate) fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.register(IntCounterVec::new(Opts::new(name, help), labels))
    }

    pub fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.register(IntGauge::new(name, help))
    }

    fn float(&self, name: &str, help: &str) -> Gauge {
        self.register(Gauge::new(name, help))
    }

    /// A histogram with `count` buckets. The first one ends at `start`, each further one at twice the limit before it.
    pub(crate) fn histogram(&self, name: &str, help: &str, start: f64, count: usize) -> Histogram {
        let buckets =
            prometheus::exponential_buckets(start, 2.0, count).expect("the bucket limits are ascending");
        self.register(Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets)))
    }

    fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.register(IntGaugeVec::new(Opts::new(name, help), labels))
    }

    /// Histograms with labels. `buckets`: the limit of the first bucket, which doubles with each further one, and their
    /// number.
    fn histograms(&self, name: &str, help: &str, buckets: (f64, usize), labels: &[&str]) -> HistogramVec {
        let buckets = prometheus::exponential_buckets(buckets.0, 2.0, buckets.1)
            .expect("the bucket limits are ascending");
        self.register(HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets), labels))
    }

    /// A gauge that is 1 for one value of its label. etcd reports versions and ids in this way.
    fn info(&self, name: &str, help: &str, label: &str, value: &str) -> IntGaugeVec {
        let gauge = self.register(IntGaugeVec::new(Opts::new(name, help), &[label]));
        gauge.with_label_values(&[value]).set(1);
        gauge
    }
}

impl Metrics {
    /// Creates all metrics with the value zero, and those of the process.
    pub fn new(identity: MetricLabels<'_>) -> Metrics {
        let registry = Registry::new();
        let registrar = Registrar(&registry);
        let member = format!("{:x}", identity.member_id);
        registrar.info(
            "etcd_server_id",
            "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
            "server_id",
            &member,
        );
        registrar.info(
            "etcd_server_version",
            "Which version is running. 1 for 'server_version' label with current version.",
            "server_version",
            identity.server_version,
        );
        registrar.info(
            "etcd_server_go_version",
            "Which Go version server is running with. 1 for 'server_go_version' label with current version.",
            "server_go_version",
            "none (Rust)",
        );
        let cluster_version = registrar.info(
            "etcd_cluster_version",
            "Which version is running. 1 for 'cluster_version' label with current cluster version",
            "cluster_version",
            identity.cluster_version,
        );
        register_features(&registrar, identity.features);
        let raft = RaftMetrics::new(&registrar);
        let peers = new_peer_metrics(&registrar);
        let known_peers = registrar.gauges(
            "etcd_network_known_peers",
            "The current number of known peers.",
            &["Local", "Remote"],
        );
        // etcd counts a member as one of its own peers.
        known_peers.with_label_values(&[&member, &member]).set(1);
        let store = StoreMetrics::new(&registrar);
        let disk = DiskMetrics::new(&registrar);
        let grpc = GrpcMetrics::new(&registrar, identity.extensive);
        let health = HealthMetrics::new(&registrar);
        #[cfg(not(madsim))]
        registrar.register(ProcessStats::new());
        #[cfg(not(madsim))]
        registrar.register(crate::tls::ports::expiry::metric());
        let work = WorkMetrics::new(&registrar);
        let memory = MemoryMetrics::new(&registrar);
        let etcd = EtcdMetrics::new(&registrar);
        let scrapes = ScrapeMetrics::new(&registrar);
        let alarms = entries::new_alarms(&registrar);
        idle::register(&registrar);
        old_names::register(&registrar, &store);
        Metrics {
            registry,
            raft,
            peers,
            known_peers,
            cluster_version,
            store,
            disk,
            grpc,
            health,
            work,
            memory,
            etcd,
            scrapes,
            alarms,
        }
    }

    /// Returns the response to a scrape.
    pub fn text(&self) -> Vec<u8> {
        self.scrapes.count(|| scrape(&self.registry))
    }
}

/// Reports the feature gates: name, stage, whether the gate is enabled.
fn register_features(registrar: &Registrar<'_>, features: &[(&'static str, &'static str, bool)]) {
    let gauges = registrar.gauges(
        "etcd_server_feature_enabled",
        "Whether or not a feature is enabled. 1 is enabled, 0 is not.",
        &["name", "stage"],
    );
    for (name, stage, is_enabled) in features {
        gauges.with_label_values(&[name, stage]).set(i64::from(*is_enabled));
    }
}

pub fn scrape(registry: &Registry) -> Vec<u8> {
    let mut text = Vec::with_capacity(64 << 10);
    TextEncoder::new().encode(&registry.gather(), &mut text).expect("writing to memory cannot fail");
    text
}

impl RaftMetrics {
    fn new(registrar: &Registrar<'_>) -> RaftMetrics {
        RaftMetrics {
            has_leader: registrar
                .gauge("etcd_server_has_leader", "Whether or not a leader exists. 1 is existence, 0 is not."),
            is_leader: registrar.gauge(
                "etcd_server_is_leader",
                "Whether or not this member is a leader. 1 if is, 0 otherwise.",
            ),
            is_learner: registrar.gauge(
                "etcd_server_is_learner",
                "Whether or not this member is a learner. 1 if is, 0 otherwise.",
            ),
            leader_changes: registrar
                .counter("etcd_server_leader_changes_seen_total", "The number of leader changes seen."),
            committed: registrar.gauge(
                "etcd_server_proposals_committed_total",
                "The total number of consensus proposals committed.",
            ),
            applied: registrar.gauge(
                "etcd_server_proposals_applied_total",
                "The total number of consensus proposals applied.",
            ),
            pending: registrar
                .gauge("etcd_server_proposals_pending", "The current number of pending proposals to commit."),
            failed: registrar
                .counter("etcd_server_proposals_failed_total", "The total number of failed proposals seen."),
            slow_apply: registrar.counter(
                "etcd_server_slow_apply_total",
                "The total number of slow apply requests (likely overloaded from slow disk).",
            ),
            read_indexes_failed: registrar.counter(
                "etcd_server_read_indexes_failed_total",
                "The total number of failed read indexes seen.",
            ),
            read_indexes_slow: registrar.counter(
                "etcd_server_slow_read_indexes_total",
                "The total number of pending read indexes not in sync with leader's or timed out read index requests.",
            ),
            heartbeats_late: registrar.counter(
                "etcd_server_heartbeat_send_failures_total",
                "The total number of leader heartbeat send failures (likely overloaded from slow disk).",
            ),
            request_seconds: registrar.histograms(
                "etcd_server_request_duration_seconds",
                "Response latency distribution in seconds for each type.",
                (0.001, 14),
                &["type", "success"],
            ),
            promotions: registrar.counter(
                "etcd_server_learner_promote_successes",
                "The total number of successful learner promotions while this member is leader.",
            ),
            promotions_failed: registrar.counters(
                "etcd_server_learner_promote_failures",
                "The total number of failed learner promotions (likely learner not ready) while this member is leader.",
                &["Reason"],
            ),
            installing: registrar.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "1 if the server is applying the incoming snapshot. 0 if none.",
            ),
        }
    }
}

/// Metrics of connections to other members.
fn new_peer_metrics(registrar: &Registrar<'_>) -> PeerMetrics {
    const PAIR: &[&str] = &["Local", "Remote"];
    PeerMetrics {
        active: registrar.gauges(
            "etcd_network_active_peers",
            "The current number of active peer connections.",
            PAIR,
        ),
        disconnected: registrar.counters(
            "etcd_network_disconnected_peers_total",
            "The total number of disconnected peers.",
            PAIR,
        ),
        sent_bytes: registrar.counters(
            "etcd_network_peer_sent_bytes_total",
            "The total number of bytes sent to peers.",
            &["To"],
        ),
        sent_failures: registrar.counters(
            "etcd_network_peer_sent_failures_total",
            "The total number of send failures from peers.",
            &["To"],
        ),
        received_bytes: registrar.counters(
            "etcd_network_peer_received_bytes_total",
            "The total number of bytes received from peers.",
            &["From"],
        ),
        received_failures: registrar.counters(
            "etcd_network_peer_received_failures_total",
            "The total number of receive failures from peers.",
            &["From"],
        ),
        round_trip: registrar.histograms(
            "etcd_network_peer_round_trip_time_seconds",
            "Round-Trip-Time histogram between peers",
            (0.0001, 16),
            &["To"],
        ),
    }
}

impl StoreMetrics {
    fn new(registrar: &Registrar<'_>) -> StoreMetrics {
        StoreMetrics {
            quota_bytes: registrar
                .float("etcd_server_quota_backend_bytes", "Current backend storage quota size in bytes."),
            total_bytes: registrar.float(
                "etcd_mvcc_db_total_size_in_bytes",
                "Total size of the underlying database physically allocated in bytes.",
            ),
            in_use_bytes: registrar.float(
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Total size of the underlying database logically in use in bytes.",
            ),
            keys: registrar.gauge("etcd_debugging_mvcc_keys_total", "Total number of keys."),
            current_revision: registrar
                .gauge("etcd_debugging_mvcc_current_revision", "The current revision of store."),
            compact_revision: registrar.gauge(
                "etcd_debugging_mvcc_compact_revision",
                "The revision of the last compaction in store.",
            ),
            lease_expired: registrar
                .counter("etcd_debugging_server_lease_expired_total", "The total number of expired leases."),
            ranges: registrar.counter("etcd_mvcc_range_total", "Total number of ranges seen by this member."),
            puts: registrar.counter("etcd_mvcc_put_total", "Total number of puts seen by this member."),
            deletes: registrar
                .counter("etcd_mvcc_delete_total", "Total number of deletes seen by this member."),
            txns: registrar.counter("etcd_mvcc_txn_total", "Total number of txns seen by this member."),
            lease_granted: registrar
                .counter("etcd_debugging_lease_granted_total", "The total number of granted leases."),
            lease_renewed: registrar.counter(
                "etcd_debugging_lease_renewed_total",
                "The number of renewed leases seen by the leader.",
            ),
            lease_revoked: registrar
                .counter("etcd_debugging_lease_revoked_total", "The total number of revoked leases."),
            hash_seconds: registrar.histogram(
                "etcd_mvcc_hash_duration_seconds",
                "The latency distribution of storage hash operation.",
                0.01,
                15,
            ),
            hash_kv_seconds: registrar.histogram(
                "etcd_mvcc_hash_rev_duration_seconds",
                "The latency distribution of storage hash by revision operation.",
                0.01,
                15,
            ),
            lease_ttl: registrar.histogram(
                "etcd_debugging_lease_ttl_total",
                "Bucketed histogram of lease TTLs.",
                1.0,
                24,
            ),
            put_bytes: registrar.gauge(
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "The total size of put kv pairs seen by this member.",
            ),
            watch: WatchMetrics::new(registrar),
            auth_revision: registrar
                .gauge("etcd_debugging_auth_revision", "The current revision of auth store."),
            compacted_at: registrar.gauge(
                "etcd_debugging_mvcc_db_compaction_last",
                "The unix time of the last db compaction. Resets to 0 on start.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics() -> Metrics {
        Metrics::new(MetricLabels {
            member_id: 0x8e9e_05c5_2164_694d,
            extensive: false,
            server_version: "3.7.4",
            cluster_version: "3.7",
            features: &[],
        })
    }

    #[test]
    fn scrape_has_the_names_that_alerts_use() {
        let metrics = metrics();
        metrics.raft.has_leader.set(1);
        metrics.disk.wal_fsync_seconds.observe(0.0015);
        let text = String::from_utf8(metrics.text()).expect("the text is ASCII");
        for line in [
            "etcd_server_has_leader 1",
            "etcd_server_id{server_id=\"8e9e05c52164694d\"} 1",
            "etcd_server_version{server_version=\"3.7.4\"} 1",
            "# TYPE etcd_server_proposals_committed_total gauge",
            "# TYPE etcd_server_leader_changes_seen_total counter",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"} 0",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.002\"} 1",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"} 1",
            "# TYPE etcd_mvcc_db_total_size_in_bytes gauge",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }

    #[test]
    fn scrape_contains_process_metrics() {
        let text = String::from_utf8(metrics().text()).expect("the text is ASCII");
        assert_eq!(text.contains("process_resident_memory_bytes"), cfg!(target_os = "linux"), "{text}");
        let used = text
            .lines()
            .find_map(|line| line.strip_prefix("os_fd_used "))
            .expect("the scrape contains os_fd_used");
        assert!(used.parse::<u64>().expect("the value is a number") > 0, "{used}");
    }

    #[test]
    fn members_of_one_process_have_separate_metrics() {
        let first = metrics();
        let second = metrics();
        first.raft.leader_changes.inc();
        assert_eq!(second.raft.leader_changes.get(), 0);
    }
}
