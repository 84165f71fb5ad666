//! Converts settings to a configuration. Refuses invalid settings, warns of questionable ones, and adds defaults.
//! Source: etcd v3.7.4 server/embed/config.go (Validate, UpdateDefaultClusterFromName).

use holdfast_core::lease;
use holdfast_core::node::{AutoCompaction, IntegrityChecks, REVISION_INTERVAL_NS};

use super::auth_token::{self, JwtOptions};
use super::discovery::Discovery;
use super::duration::{self, GoDuration};
use super::flags::FLAGS;
use super::report::Report;
use super::server::{ClusterState, ServerConfig, UnusedSettings, own_cluster};
use super::table::Status;
use super::url::{Url, join};
use super::value::Settings;
use super::{DefaultHost, gates, machine};
use crate::logs::LogSettings;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

const CONFLICTING_BOOTSTRAP: &str = "multiple discovery or bootstrap flags are set. \
                                     Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"";
const ELECTION_MS_MAX: u64 = 50_000;
const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;
const QUOTA_BYTES_SUGGESTED_MAX: u64 = 8 << 30;
const REQUEST_BYTES_SUGGESTED_MAX: u64 = 10 << 20;
const AUTH_TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(300);
/// Flags for which 0 means a default, with that default.
const PROGRESS_NOTIFY: (&str, Duration) = ("watch-progress-notify-interval", Duration::from_secs(600));
const WARNING_UNARY: (&str, Duration) = ("warning-unary-request-duration", Duration::from_millis(300));

/// Checks that apply only to flags and environment variables, not to a config file, in which these settings have
/// defaults.
pub fn check_flags_only(settings: &Settings, report: &mut Report) {
    if settings.text("discovery-fallback") == "proxy" {
        report.refuse(
            "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"".to_owned(),
        );
    }
    if settings.is_set("listen-client-urls") && !settings.is_set("advertise-client-urls") {
        report.refuse(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly".to_owned(),
        );
    }
}

/// Refuses more than one method to find the members of a new cluster. In a config file, the default of
/// `initial-cluster` is treated as not set, as in etcd.
pub fn check_bootstrap_methods(settings: &Settings, is_file: bool, report: &mut Report) {
    let cluster = settings.text("initial-cluster");
    let is_listed = match is_file {
        true => cluster != default_text("initial-cluster"),
        false => settings.is_set("initial-cluster"),
    };
    let methods = [
        is_listed && !cluster.is_empty(),
        !settings.text("discovery-srv").is_empty(),
        !settings.list("discovery-endpoints").is_empty(),
    ];
    if methods.iter().filter(|is_set| **is_set).count() > 1 {
        report.refuse(CONFLICTING_BOOTSTRAP.to_owned());
    }
}

/// Converts the settings to a configuration. Invalid settings are reported and replaced with their defaults. If etcd
/// refuses them too, the error has etcd's text. Warnings and notes are added to the report.
pub fn resolve(settings: &Settings, default_host: DefaultHost<'_>, report: &mut Report) -> ServerConfig {
    check_status(settings, report);
    let logs = report.take(check_logs(settings), LogSettings::default());
    check_urls(settings, report);
    let (heartbeat_interval, election_timeout) = check_ticks(settings, report);
    let security = super::security::read(settings, report);
    let urls = advertised_urls(settings, default_host, &mut report.notes);
    let name = settings.text("name");
    let data_dir = check_data_dir(settings, &name, &mut report.warnings);
    warn_of_settings(settings, &mut report.warnings);
    let discovery = report.take(super::discovery::read(settings), Discovery::Listed);
    let (initial_cluster, initial_cluster_token) = initial_cluster(settings, &discovery, &name, &urls.peer);
    let mut time = |name| report.take(duration(settings, name), Duration::ZERO);

    ServerConfig {
        initial_cluster,
        initial_cluster_token,
        name,
        data_dir,
        discovery,
        initial_cluster_state: cluster_state(settings),
        advertise_client_urls: urls.client,
        listen_client_http_urls: settings.urls("listen-client-http-urls"),
        listen_client_urls: settings.urls("listen-client-urls"),
        listen_peer_urls: settings.urls("listen-peer-urls"),
        listen_metrics_urls: settings.urls("listen-metrics-urls"),
        security,
        heartbeat_interval,
        election_timeout,
        initial_election_tick_advance: settings.bool("initial-election-tick-advance"),
        pre_vote: settings.bool("pre-vote"),
        bcrypt_cost: u32::try_from(settings.uint("bcrypt-cost")).unwrap_or(u32::MAX),
        auth_token_ttl: auth_token_ttl(settings),
        strict_reconfig_check: settings.bool("strict-reconfig-check"),
        force_new_cluster: settings.bool("force-new-cluster"),
        priority_request: settings.is_gate_open("PriorityRequest"),
        bootstrap_defrag_bytes: settings.uint("bootstrap-defrag-threshold-megabytes").saturating_mul(1 << 20),
        downgrade_check_time: time("downgrade-check-time"),
        grpc_keepalive_min_time: keepalive(settings, "grpc-keepalive-min-time"),
        grpc_keepalive_interval: keepalive(settings, "grpc-keepalive-interval"),
        grpc_keepalive_timeout: keepalive(settings, "grpc-keepalive-timeout"),
        warning_apply_duration: time("warning-apply-duration"),
        watch_progress_notify_interval: or_default(time(PROGRESS_NOTIFY.0), PROGRESS_NOTIFY.1),
        warning_unary_request_duration: or_default(time(WARNING_UNARY.0), WARNING_UNARY.1),
        jwt: jwt(settings, report),
        max_learners: report.take(check_max_learners(settings), 0),
        lease_checkpoint_interval: check_lease_gates(settings, report),
        integrity: integrity_checks(settings, report),
        local_journal: settings.bool("local-journal"),
        feature_gates: gates::all(settings),
        extensive_metrics: settings.text("metrics") == "extensive",
        auto_compaction: report.take(check_auto_compaction(settings), None),
        quota_backend_bytes: quota_bytes(settings),
        memory: super::memory::MemorySettings::read(settings),
        max_txn_ops: settings.uint("max-txn-ops"),
        max_request_bytes: report.take(check_max_request_bytes(settings), 1),
        max_concurrent_streams: u32::try_from(settings.uint("max-concurrent-streams")).unwrap_or(u32::MAX),
        enable_grpc_gateway: settings.bool("enable-grpc-gateway"),
        cors: settings.list("cors").into_iter().collect(),
        host_whitelist: settings.list("host-whitelist").into_iter().collect(),
        unsafe_no_fsync: settings.bool("unsafe-no-fsync"),
        logs,
        machine: machine::read(settings, &urls.peer, report),
        unused: UnusedSettings::read(settings),
        initial_advertise_peer_urls: urls.peer,
        warnings: Vec::new(),
        notes: Vec::new(),
    }
}

fn cluster_state(settings: &Settings) -> ClusterState {
    match settings.text("initial-cluster-state").as_str() {
        "existing" => ClusterState::Existing,
        _ => ClusterState::New,
    }
}

/// Options of signed tokens (JWT); `None` for simple tokens.
fn jwt(settings: &Settings, report: &mut Report) -> Option<JwtOptions> {
    let kind = settings.text("auth-token");
    if kind.is_empty() {
        // etcd accepts an empty value, and then issues no tokens.
        return None;
    }
    let options = auth_token::parse(&kind, &mut report.warnings);
    report.take(options, None)
}

/// Lifetime of simple tokens; 0 means the default, as in etcd.
fn auth_token_ttl(settings: &Settings) -> Duration {
    match settings.uint("auth-token-ttl") {
        0 => AUTH_TOKEN_TTL_DEFAULT,
        seconds => Duration::from_secs(seconds),
    }
}

/// Refuses unsupported flags and warns of flags without effect, according to the table of flags.
fn check_status(settings: &Settings, report: &mut Report) {
    for flag in FLAGS {
        let Some(value) = settings.get(flag.name) else { continue };
        let is_changed = !flag.means_default(value);
        match flag.status {
            Status::Unsupported if is_changed => {
                report.refuse(format!("--{} is not supported yet", flag.name))
            }
            Status::NoEffect(reason) if is_changed => {
                report.warnings.push(format!("--{} has no effect: {reason}", flag.name));
            }
            Status::Deprecated(text) => report.warnings.push(text.to_owned()),
            Status::Supported | Status::OnlyDefault | Status::Unsupported | Status::NoEffect(_) => {}
        }
    }
}

/// The settings of the log.
/// Source: etcd v3.7.4 server/embed/config_logging.go (setupLogging).
fn check_logs(settings: &Settings) -> Result<LogSettings, String> {
    match settings.text("logger").as_str() {
        "zap" => {}
        "capnslog" => return Err("--logger=capnslog is removed in v3.5".to_owned()),
        logger => return Err(format!("unknown logger option {logger:?}")),
    }
    let rotation = settings.text("log-rotation-config-json");
    let mut outputs = settings.list("log-outputs");
    if outputs.is_empty() {
        // An empty list is probably a mistake. etcd refuses it as a flag, but uses the default if it is in a config
        // file.
        outputs.push(default_text("log-outputs").to_owned());
    }
    LogSettings::parse(
        &settings.text("log-level"),
        &settings.text("log-format"),
        &outputs,
        settings.bool("enable-log-rotation").then_some(&*rotation),
    )
}

fn check_urls(settings: &Settings, report: &mut Report) {
    for name in ["listen-peer-urls", "listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"] {
        for url in settings.urls(name) {
            if !url.scheme.is_socket_file() && url.host != "localhost" && url.host.parse::<IpAddr>().is_err()
            {
                report.refuse(format!("expected IP in URL for binding ({url})"));
            }
        }
    }
    let grpc = settings.urls("listen-client-urls");
    let is_grpc = |url: &&Url| grpc.iter().any(|grpc| (&grpc.host, grpc.port) == (&url.host, url.port));
    if let Some(url) = settings.urls("listen-client-http-urls").iter().find(is_grpc) {
        report.refuse(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
        ));
    }
    for (name, form) in [
        ("initial-advertise-peer-urls", "must be \"host:port\""),
        (
            "advertise-client-urls",
            "must be in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\"",
        ),
    ] {
        let urls = settings.urls(name);
        if let Some(url) = urls.iter().find(|url| url.host.is_empty() && !url.scheme.is_socket_file()) {
            report.refuse(format!("--{name} {:?} {form} (unexpected empty host ({url}))", join(&urls)));
        }
    }
}

/// Heartbeat interval and election timeout.
fn check_ticks(settings: &Settings, report: &mut Report) -> (Duration, Duration) {
    let heartbeat_ms = settings.uint("heartbeat-interval");
    let election_ms = settings.uint("election-timeout");
    for (name, ms) in [("heartbeat-interval", heartbeat_ms), ("election-timeout", election_ms)] {
        if ms == 0 {
            report.refuse(format!("--{name} must be >0 (set to 0ms)"));
        }
    }
    if election_ms > 0 && heartbeat_ms.saturating_mul(5) > election_ms {
        report.refuse(format!(
            "--election-timeout[{election_ms}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat_ms}ms]"
        ));
    }
    if election_ms > ELECTION_MS_MAX {
        report.refuse(format!(
            "--election-timeout[{election_ms}ms] is too long, and should be set less than {ELECTION_MS_MAX}ms"
        ));
    }
    (Duration::from_millis(heartbeat_ms), Duration::from_millis(election_ms))
}

/// The quota in bytes; `None` (no quota) for a negative value.
fn quota_bytes(settings: &Settings) -> Option<u64> {
    match settings.int("quota-backend-bytes") {
        0 => Some(QUOTA_BYTES_DEFAULT),
        bytes => u64::try_from(bytes).ok(),
    }
}

/// Refuses negative values. etcd does not start with them either, but its error is about too many learners.
fn check_max_learners(settings: &Settings) -> Result<u32, String> {
    match settings.int("max-learners") {
        limit @ ..0 => Err(format!("--max-learners must not be negative (set to {limit})")),
        limit => Ok(u32::try_from(limit).unwrap_or(u32::MAX)),
    }
}

/// Refuses 0, with which a member could not even publish its own name. etcd would retry this forever.
fn check_max_request_bytes(settings: &Settings) -> Result<u64, String> {
    match settings.uint("max-request-bytes") {
        0 => Err("--max-request-bytes must be >0 (set to 0)".to_owned()),
        bytes => Ok(bytes),
    }
}

/// Returns how often leases are checkpointed. Checkpoints are log entries and always durable, so
/// `LeaseCheckpointPersist` has no effect. Combinations of the two gates that etcd refuses are refused here too.
fn check_lease_gates(settings: &Settings, report: &mut Report) -> Option<Duration> {
    let gates = ["LeaseCheckpoint", "LeaseCheckpointPersist"].map(|gate| settings.is_gate_open(gate));
    match gates {
        [true, false] => report.warnings.push(
            "Detected that checkpointing is enabled without persistence. \
             Consider enabling feature gate LeaseCheckpointPersist"
                .to_owned(),
        ),
        [false, true] => report.refuse(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
                .to_owned(),
        ),
        _ => {}
    }
    gates[0].then_some(Duration::from_nanos(lease::CHECKPOINT_INTERVAL_NS))
}

/// Returns which comparisons of the members' data are enabled, and their intervals.
fn integrity_checks(settings: &Settings, report: &mut Report) -> IntegrityChecks {
    let mut nanos = |name| {
        let time = report.take(duration(settings, name), Duration::MAX);
        u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
    };
    let (compaction_ns, periodic_ns) = (nanos("compact-hash-check-time"), nanos("corrupt-check-time"));
    if compaction_ns == 0 {
        report.refuse("--compact-hash-check-time must be >0 (set to 0s)".to_owned());
    }
    IntegrityChecks {
        initial: settings.is_gate_open("InitialCorruptCheck"),
        periodic_ns: Some(periodic_ns).filter(|pause_ns| *pause_ns > 0),
        compaction_ns: settings.is_gate_open("CompactHashCheck").then_some(compaction_ns),
    }
}

/// Returns how much history automatic compaction keeps. A number without a unit means hours or revisions, depending on
/// the mode. In revision mode, a duration means its number of nanoseconds, as in etcd. Negative values are refused,
/// because etcd's behaviour with them is undefined.
/// Source: etcd 3.7.4 server/embed/etcd.go (parseCompactionRetention).
fn check_auto_compaction(settings: &Settings) -> Result<Option<AutoCompaction>, String> {
    let is_periodic = match settings.text("auto-compaction-mode").as_str() {
        "periodic" => true,
        "revision" => false,
        "" => return Err("undefined auto-compaction-mode".to_owned()),
        mode => return Err(format!("unknown auto-compaction-mode {mode:?}")),
    };
    let text = settings.text("auto-compaction-retention");
    let number = if text.is_empty() { Some(0) } else { text.parse::<u64>().ok() };
    let retention = match number {
        Some(hours) if is_periodic => hours.checked_mul(3_600_000_000_000),
        Some(revisions) => Some(revisions),
        None => duration::parse(&text).and_then(|ns| u64::try_from(ns).ok()),
    };
    let invalid = || format!("error parsing CompactionRetention: time: invalid duration {text:?}");
    let retention = retention.and_then(|retention| i64::try_from(retention).ok()).ok_or_else(invalid)?;
    Ok(match (retention, is_periodic) {
        (0, _) => None,
        (ns, true) => Some(AutoCompaction::Periodic { retention_ns: ns.cast_unsigned() }),
        (retention, false) => Some(AutoCompaction::Revision { retention, every_ns: REVISION_INTERVAL_NS }),
    })
}

/// The URLs that this member advertises to other members and to clients.
struct Advertised {
    peer: Vec<Url>,
    client: Vec<Url>,
}

/// Returns the URLs to advertise. The default URL contains localhost, at which other machines cannot reach the member.
/// If the member listens on 0.0.0.0 and has the default URL, localhost is replaced with the address of this machine.
fn advertised_urls(
    settings: &Settings,
    default_host: DefaultHost<'_>,
    notes: &mut Vec<String>,
) -> Advertised {
    let mut replace = |listen: &str, advertise: &str| {
        let urls = settings.urls(advertise);
        let listen = settings.urls(listen);
        let default = default_text(advertise);
        let on_all_addresses = listen.first().filter(|url| url.host == "0.0.0.0");
        let Some(on_all_addresses) = on_all_addresses.filter(|_| join(&urls) == default) else { return urls };
        match default_host() {
            Some(host) => {
                notes.push(format!("detected default host for advertise: {host}"));
                vec![urls[0].with_host(&host, on_all_addresses.port)]
            }
            None => {
                notes.push("failed to detect default host".to_owned());
                urls
            }
        }
    };
    Advertised {
        peer: replace("listen-peer-urls", "initial-advertise-peer-urls"),
        client: replace("listen-client-urls", "advertise-client-urls"),
    }
}

/// Returns the initial cluster and its token. If only the name of the member was set, or if a discovery service
/// provides the other members, the cluster is `NAME=URL` for each advertised peer URL. Otherwise it is the value of the
/// flag.
fn initial_cluster(
    settings: &Settings,
    discovery: &Discovery,
    name: &str,
    peer_urls: &[Url],
) -> (String, String) {
    let (cluster, token) = (settings.text("initial-cluster"), settings.text("initial-cluster-token"));
    match discovery {
        Discovery::Service(service) => (own_cluster(name, peer_urls), service.token.clone()),
        _ if name == "default" || cluster != default_text("initial-cluster") => (cluster, token),
        _ => (own_cluster(if name.is_empty() { "default" } else { name }, peer_urls), token),
    }
}

fn default_text(name: &str) -> &'static str {
    super::table::find(name).expect("the table has this flag").default
}

fn check_data_dir(settings: &Settings, name: &str, warnings: &mut Vec<String>) -> PathBuf {
    let value = settings.text("data-dir");
    if !value.is_empty() {
        return PathBuf::from(value);
    }
    let default = format!("{name}.etcd");
    warnings.push(format!("'data-dir' was empty; using default: {default}"));
    PathBuf::from(default)
}

fn warn_of_settings(settings: &Settings, warnings: &mut Vec<String>) {
    if settings.text("name") == "default" {
        warnings.push(
            "it isn't recommended to use default name, please set a value for --name. \
             Note that etcd might run into issue when multiple members have the same default name"
                .to_owned(),
        );
    }
    if settings.int("quota-backend-bytes") > QUOTA_BYTES_SUGGESTED_MAX as i64 {
        warnings.push(format!("quota exceeds the maximum value: {QUOTA_BYTES_SUGGESTED_MAX} bytes"));
    }
    if settings.uint("max-request-bytes") > REQUEST_BYTES_SUGGESTED_MAX {
        warnings.push(format!("exceeded recommended request limit: {REQUEST_BYTES_SUGGESTED_MAX} bytes"));
    }
    if settings.bool("unsafe-no-fsync") {
        warnings.push("--unsafe-no-fsync: a crash loses writes that were acknowledged".to_owned());
    }
}

pub(super) fn duration(settings: &Settings, name: &str) -> Result<Duration, String> {
    let nanoseconds = settings.duration_ns(name);
    match u64::try_from(nanoseconds) {
        Ok(nanoseconds) => Ok(Duration::from_nanos(nanoseconds)),
        Err(_) => Err(format!("--{name} must not be negative (set to {})", GoDuration(nanoseconds))),
    }
}

/// A time that concerns pings. A negative one has the same meaning as 0, as in etcd.
fn keepalive(settings: &Settings, name: &str) -> Duration {
    duration(settings, name).unwrap_or(Duration::ZERO)
}

/// Returns `default` if a duration is 0.
fn or_default(value: Duration, default: Duration) -> Duration {
    if value.is_zero() { default } else { value }
}
