//! The configuration of one member, and checks of its initial cluster.

use holdfast_core::node::{AutoCompaction, IntegrityChecks};

use super::auth_token::JwtOptions;
use super::discovery::Discovery;
use super::machine::Machine;
use super::memory::MemorySettings;
use super::security::Security;
use super::url::{Url, join};
use super::value::Settings;
use crate::logs::LogSettings;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

/// `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    New,
    Existing,
}

/// The settings, including defaults. Everything has been checked, except for settings that depend on the data
/// directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConfig {
    /// `--name`
    pub name: String,
    /// `--data-dir`; `NAME.etcd` if it was empty.
    pub data_dir: PathBuf,
    /// `--initial-cluster`, parsed by `check_bootstrap`. Only used at a member's first start.
    pub initial_cluster: String,
    /// `--initial-cluster-token`
    pub initial_cluster_token: String,
    /// `--initial-cluster-state`
    pub initial_cluster_state: ClusterState,
    /// `--discovery-*`: the source of the list of initial members.
    pub discovery: Discovery,
    /// `--initial-advertise-peer-urls`, sorted, because member ids are derived from them.
    pub initial_advertise_peer_urls: Vec<Url>,
    /// `--advertise-client-urls`, sorted.
    pub advertise_client_urls: Vec<Url>,
    /// `--listen-client-urls`, of all schemes.
    pub listen_client_urls: Vec<Url>,
    /// `--listen-client-http-urls`, of all schemes. Unless empty, `listen_client_urls` serves only gRPC.
    pub listen_client_http_urls: Vec<Url>,
    /// `--listen-peer-urls`, with http or https.
    pub listen_peer_urls: Vec<Url>,
    /// `--listen-metrics-urls`, of all schemes.
    pub listen_metrics_urls: Vec<Url>,
    /// All TLS flags.
    pub security: Security,

    /// `--heartbeat-interval`, which is also the length of a tick.
    pub heartbeat_interval: Duration,
    /// `--election-timeout`, from 5 heartbeats to 50 s.
    pub election_timeout: Duration,
    /// `--initial-election-tick-advance`, which has no effect and is only logged.
    pub initial_election_tick_advance: bool,
    /// `--pre-vote`
    pub pre_vote: bool,
    /// `--bcrypt-cost`
    pub bcrypt_cost: u32,
    /// `--auth-token-ttl`
    pub auth_token_ttl: Duration,
    /// `--auth-token=jwt,...`; `None` means simple tokens.
    pub jwt: Option<JwtOptions>,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--max-learners`
    pub max_learners: u32,
    /// `--force-new-cluster`
    pub force_new_cluster: bool,
    /// `--feature-gates=LeaseCheckpoint`: how often the leader records the remaining time of a lease.
    pub lease_checkpoint_interval: Option<Duration>,
    /// `--feature-gates=PriorityRequest`
    pub priority_request: bool,
    /// `--corrupt-check-time`, `--compact-hash-check-time`, and the feature gates of these checks.
    pub integrity: IntegrityChecks,
    /// `--bootstrap-defrag-threshold-megabytes`, in bytes. It has no effect, and is only logged unless it is 0.
    pub bootstrap_defrag_bytes: u64,
    /// `--downgrade-check-time`; zero means that downgrades are not checked.
    pub downgrade_check_time: Duration,
    /// `--local-journal`
    pub local_journal: bool,
    /// `--feature-gates`: name, stage, and whether the gate is enabled.
    pub feature_gates: Vec<(&'static str, &'static str, bool)>,
    /// `--metrics=extensive`
    pub extensive_metrics: bool,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`; `None` means off.
    pub auto_compaction: Option<AutoCompaction>,

    /// `--quota-backend-bytes`: 2 GiB if it was 0, `None` (no quota) if it was negative.
    pub quota_backend_bytes: Option<u64>,
    /// `--memory-limit-bytes`, `--client-memory-bytes`
    pub memory: MemorySettings,
    /// `--max-txn-ops`
    pub max_txn_ops: u64,
    /// `--max-request-bytes`
    pub max_request_bytes: u64,
    /// `--max-concurrent-streams`, per connection.
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-min-time`, which has no effect.
    pub grpc_keepalive_min_time: Duration,
    /// `--grpc-keepalive-interval`: time without data from a client after which it is pinged.
    pub grpc_keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`: time without a response to a ping after which the connection is closed. If
    /// this or the interval is zero, both have their defaults.
    pub grpc_keepalive_timeout: Duration,
    /// `--watch-progress-notify-interval`; 10 minutes if it was 0.
    pub watch_progress_notify_interval: Duration,
    /// `--warning-apply-duration`
    pub warning_apply_duration: Duration,
    /// `--warning-unary-request-duration`; 300 ms if it was 0.
    pub warning_unary_request_duration: Duration,
    /// `--enable-grpc-gateway`
    pub enable_grpc_gateway: bool,
    /// `--cors`: origins from which browsers may send requests; `*` allows all.
    pub cors: BTreeSet<String>,
    /// `--host-whitelist`: host names that plain HTTP requests may contain; `*` allows all.
    pub host_whitelist: BTreeSet<String>,
    /// `--unsafe-no-fsync`
    pub unsafe_no_fsync: bool,

    /// `--log-level`, `--log-format`, `--log-outputs`, `--log-rotation-config-json`
    pub logs: LogSettings,
    pub machine: Machine,
    pub unused: UnusedSettings,

    /// Warnings about the settings, which are logged when logging has been set up.
    pub warnings: Vec<String>,
    /// Notes about the settings, which are logged at level info when logging has been set up.
    pub notes: Vec<String>,
}

/// Settings without effect, which are only logged at the start, as in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnusedSettings {
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub max_wals: u64,
    pub max_snapshots: u64,
}

impl UnusedSettings {
    pub(super) fn read(settings: &Settings) -> UnusedSettings {
        UnusedSettings {
            snapshot_count: settings.uint("snapshot-count"),
            snapshot_catchup_entries: settings.uint("snapshot-catchup-entries"),
            max_wals: settings.uint("max-wals"),
            max_snapshots: settings.uint("max-snapshots"),
        }
    }
}

impl ServerConfig {
    /// Number of heartbeats in an election timeout, at least 5.
    pub fn election_ticks(&self) -> u32 {
        let ticks = self.election_timeout.as_millis() / self.heartbeat_interval.as_millis();
        u32::try_from(ticks).expect("the timeout is at most 50,000 ms")
    }

    /// Checks the initial cluster, and returns the peer URLs of its members by name. Must be called only at the first
    /// start of a member: a restart with other flags for the initial cluster is allowed.
    /// Source: etcd v3.7.4 server/config/config.go (VerifyBootstrap), server/embed/etcd.go (StartEtcd).
    pub fn check_bootstrap(&self) -> Result<BTreeMap<String, Vec<Url>>, String> {
        let cluster = self.read_initial_cluster()?;
        self.check_advertised(&cluster[&self.name])?;
        self.check_no_duplicates(&cluster)?;
        Ok(cluster)
    }

    /// Checks the initial cluster of a member that joins an existing cluster, and returns the peer URLs of its members
    /// by name. The URLs that this member advertises are not compared, because the cluster already has them.
    /// Source: etcd v3.7.4 server/config/config.go (VerifyJoinExisting).
    pub fn check_join(&self) -> Result<BTreeMap<String, Vec<Url>>, String> {
        let cluster = self.read_initial_cluster()?;
        self.check_no_duplicates(&cluster)?;
        match &self.discovery {
            Discovery::Service(_) => {
                Err("discovery URL should not be set when joining existing initial cluster".to_owned())
            }
            Discovery::Listed | Discovery::Srv { .. } => Ok(cluster),
        }
    }

    /// This member in the format of `--initial-cluster`.
    pub fn own_cluster(&self) -> String {
        own_cluster(&self.name, &self.initial_advertise_peer_urls)
    }

    /// Parses `--initial-cluster`.
    /// Errors: a URL is invalid, or this member is not in the list.
    fn read_initial_cluster(&self) -> Result<BTreeMap<String, Vec<Url>>, String> {
        let cluster = parse_initial_cluster(&self.initial_cluster)
            .map_err(|reason| format!("error setting up initial cluster: {reason}"))?;
        match cluster.contains_key(&self.name) {
            true => Ok(cluster),
            false => {
                Err(format!("couldn't find local name {:?} in the initial cluster configuration", self.name))
            }
        }
    }

    fn check_no_duplicates(&self, cluster: &BTreeMap<String, Vec<Url>>) -> Result<(), String> {
        let all: Vec<String> = cluster.values().flatten().map(Url::to_string).collect();
        match all.iter().collect::<BTreeSet<&String>>().len() == all.len() {
            true => Ok(()),
            false => {
                let is_discovered = matches!(self.discovery, Discovery::Service(_));
                let found = if is_discovered { "discovery" } else { "initial" };
                Err(format!("{found} cluster {} has duplicate url", self.initial_cluster))
            }
        }
    }

    /// Checks that the member's URLs in `--initial-cluster` are those that it advertises. Host names other than
    /// localhost are compared as text, because `names::resolve_for_comparison` has resolved them.
    fn check_advertised(&self, own_urls: &[Url]) -> Result<(), String> {
        let initial: BTreeSet<String> = own_urls.iter().map(Url::comparable).collect();
        let advertised: BTreeSet<String> =
            self.initial_advertise_peer_urls.iter().map(Url::comparable).collect();
        let missing: Vec<String> = own_urls
            .iter()
            .filter(|url| !advertised.contains(&url.comparable()))
            .map(|url| format!("{}={url}", self.name))
            .collect();
        if !missing.is_empty() {
            return Err(format!(
                "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}",
                missing.join(","),
                join(&self.initial_advertise_peer_urls)
            ));
        }
        let missing: Vec<String> = self
            .initial_advertise_peer_urls
            .iter()
            .filter(|url| !initial.contains(&url.comparable()))
            .map(Url::to_string)
            .collect();
        if !missing.is_empty() {
            return Err(format!(
                "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
                missing.join(","),
                self.own_cluster()
            ));
        }
        Ok(())
    }
}

pub(super) fn own_cluster(name: &str, peer_urls: &[Url]) -> String {
    peer_urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<String>>().join(",")
}

/// Parses `name=url,name=url2` to the URLs of each name.
/// Source: etcd v3.7.4 client/pkg/types/urlsmap.go.
pub fn parse_initial_cluster(text: &str) -> Result<BTreeMap<String, Vec<Url>>, String> {
    let mut cluster: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').unwrap_or((part, ""));
        cluster.entry(name.to_owned()).or_default().push(Url::parse(url)?);
    }
    Ok(cluster)
}

/// Returns the address from which this machine sends packets to other networks; `None`: there is no route. No packet is
/// sent: connecting a UDP socket only selects a route.
pub fn default_host() -> Option<String> {
    // These addresses are reserved for documentation, so only the default route applies to them.
    [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")].into_iter().find_map(|(from, to)| {
        let socket = UdpSocket::bind(from).ok()?;
        socket.connect(to).ok()?;
        let address: IpAddr = socket.local_addr().ok()?.ip();
        (!address.is_unspecified() && !address.is_loopback()).then(|| address.to_string())
    })
}
