//! The identity of a member, and the cluster that it creates or joins.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use thiserror::Error;

use super::DefaultHost;
use super::discovery::{self, Discovery};
use super::report::ConfigReport;
use super::table::default_text;
use super::url::{Url, join};
use super::value::GivenFlags;
use holdfast_core::internal::url::UrlError;

const CONFLICTING_BOOTSTRAP: &str = "multiple discovery or bootstrap flags are set. \
                                     Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"";

/// The identity of a member, and the cluster that it creates or joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// `--name`
    pub name: String,
    /// `--initial-cluster`, parsed by `check_bootstrap`. Only used at a member's first start.
    pub initial_cluster: String,
    /// `--initial-cluster-token`
    pub initial_cluster_token: String,
    /// `--initial-cluster-state`
    pub initial_cluster_state: ClusterState,
    /// `--discovery-*`: the source of the list of initial members.
    pub discovery: Discovery,
    /// `--members-file`, which replaces `initial_cluster`, `initial_cluster_state` and `discovery`.
    pub members_file: Option<PathBuf>,
    /// `--initial-advertise-peer-urls`, sorted, because member ids are derived from them.
    pub initial_advertise_peer_urls: Vec<Url>,
    /// `--advertise-client-urls`, sorted.
    pub advertise_client_urls: Vec<Url>,
    /// `--force-new-cluster`
    pub force_new_cluster: bool,
    /// `--keep-revisions`
    pub keeps_revisions: bool,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--max-learners`
    pub max_learners: u32,
    /// `--downgrade-check-time`; zero means that downgrades are not checked.
    pub downgrade_check_time: Duration,
}

/// `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    New,
    Existing,
}

/// The peer URLs of all members, by their names.
pub type MemberUrls = BTreeMap<String, Vec<Url>>;

/// Why the flags describe no cluster in which this member can start. The texts are those of etcd.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum ClusterError {
    #[error("error setting up initial cluster: {0}")]
    InvalidUrl(UrlError),
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NameMissing(String),
    /// `origin`: `initial` or `discovery`.
    #[error("{origin} cluster {cluster} has duplicate url")]
    DuplicateUrl { origin: &'static str, cluster: String },
    #[error(
        "--initial-cluster has {listed} but missing from --initial-advertise-peer-urls={}",
        join(advertised)
    )]
    NotAdvertised { listed: String, advertised: Vec<Url> },
    #[error(
        "--initial-advertise-peer-urls has {} but missing from --initial-cluster={listed}",
        join(advertised)
    )]
    NotListed { advertised: Vec<Url>, listed: String },
    #[error("discovery URL should not be set when joining existing initial cluster")]
    DiscoveryWhileJoining,
}

impl ClusterSettings {
    pub(super) fn read(
        settings: &GivenFlags,
        default_host: DefaultHost<'_>,
        report: &mut ConfigReport,
    ) -> ClusterSettings {
        let name = settings.text("name");
        let urls = advertised_urls(settings, default_host, &mut report.notes);
        let discovery = report.take(discovery::read(settings), Discovery::Listed);
        let (initial_cluster, initial_cluster_token) =
            initial_cluster(settings, &discovery, &name, &urls.peer);
        let downgrade_check_time = match settings.duration_ns("downgrade-check-time") {
            // etcd then checks without a pause.
            ..0 => Duration::from_millis(100),
            _ => settings.duration("downgrade-check-time"),
        };
        let max_learners = settings.int("max-learners");
        if max_learners < 0 {
            // etcd does not start either, but its error is about too many learners.
            report.refuse(format!("--max-learners must not be negative (set to {max_learners})"));
        }
        ClusterSettings {
            name,
            initial_cluster,
            initial_cluster_token,
            initial_cluster_state: match settings.text("initial-cluster-state").as_str() {
                "existing" => ClusterState::Existing,
                _ => ClusterState::New,
            },
            discovery,
            members_file: members_file(settings, report),
            initial_advertise_peer_urls: urls.peer,
            advertise_client_urls: urls.client,
            force_new_cluster: settings.bool("force-new-cluster"),
            keeps_revisions: settings.bool("keep-revisions"),
            strict_reconfig_check: settings.bool("strict-reconfig-check"),
            max_learners: u32::try_from(max_learners).unwrap_or(u32::MAX),
            downgrade_check_time,
        }
    }

    /// Checks the initial cluster, and returns the peer URLs of its members by name. Must be called only at the first
    /// start of a member: a restart with other flags for the initial cluster is allowed.
    /// Source: etcd v3.7.4 server/config/config.go (VerifyBootstrap), server/embed/etcd.go (StartEtcd).
    pub fn check_bootstrap(&self) -> Result<MemberUrls, ClusterError> {
        let cluster = self.read_initial_cluster()?;
        self.check_advertised(&cluster[&self.name])?;
        self.check_no_duplicates(&cluster)?;
        Ok(cluster)
    }

    /// Checks the initial cluster of a member that joins an existing cluster, and returns the peer URLs of its members
    /// by name. The URLs that this member advertises are not compared, because the cluster already has them.
    /// Source: etcd v3.7.4 server/config/config.go (VerifyJoinExisting).
    pub fn check_join(&self) -> Result<MemberUrls, ClusterError> {
        let cluster = self.read_initial_cluster()?;
        self.check_no_duplicates(&cluster)?;
        match &self.discovery {
            Discovery::Service(_) => Err(ClusterError::DiscoveryWhileJoining),
            Discovery::Listed | Discovery::Srv { .. } => Ok(cluster),
        }
    }

    /// This member in the format of `--initial-cluster`.
    pub fn own_cluster(&self) -> String {
        own_cluster(&self.name, &self.initial_advertise_peer_urls)
    }

    /// Parses `--initial-cluster`.
    /// Errors: a URL is invalid, or this member is not in the list.
    fn read_initial_cluster(&self) -> Result<MemberUrls, ClusterError> {
        let cluster = parse_initial_cluster(&self.initial_cluster)?;
        if !cluster.contains_key(&self.name) {
            return Err(ClusterError::NameMissing(self.name.clone()));
        }
        Ok(cluster)
    }

    fn check_no_duplicates(&self, cluster: &MemberUrls) -> Result<(), ClusterError> {
        let mut seen = BTreeSet::new();
        if cluster.values().flatten().all(|url| seen.insert(url.to_string())) {
            return Ok(());
        }
        let origin = if matches!(self.discovery, Discovery::Service(_)) { "discovery" } else { "initial" };
        Err(ClusterError::DuplicateUrl { origin, cluster: self.initial_cluster.clone() })
    }

    /// Checks that the member's URLs in `--initial-cluster` are those that it advertises. Host names other than
    /// localhost are compared as text, because `names::resolve_for_comparison` has resolved them.
    fn check_advertised(&self, own_urls: &[Url]) -> Result<(), ClusterError> {
        let missing = |these: &[Url], others: &[Url]| -> Vec<Url> {
            let is_missing = |url: &&Url| others.iter().all(|other| other.comparable() != url.comparable());
            these.iter().filter(is_missing).cloned().collect()
        };
        let advertised = &self.initial_advertise_peer_urls;
        let not_advertised = missing(own_urls, advertised);
        if !not_advertised.is_empty() {
            let listed = own_cluster(&self.name, &not_advertised);
            return Err(ClusterError::NotAdvertised { listed, advertised: advertised.clone() });
        }
        let not_listed = missing(advertised, own_urls);
        if !not_listed.is_empty() {
            return Err(ClusterError::NotListed { advertised: not_listed, listed: self.own_cluster() });
        }
        Ok(())
    }
}

fn members_file(settings: &GivenFlags, report: &mut ConfigReport) -> Option<PathBuf> {
    let file = Some(settings.text("members-file")).filter(|file| !file.is_empty())?;
    for flag in ["initial-cluster", "discovery-srv", "discovery-endpoints", "from-etcd"] {
        if settings.is_set(flag) {
            report.refuse(format!("--members-file cannot be used with --{flag}"));
        }
    }
    Some(file.into())
}

fn own_cluster(name: &str, peer_urls: &[Url]) -> String {
    peer_urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<String>>().join(",")
}

/// Parses `name=url,name=url2` to the URLs of each name.
/// Source: etcd v3.7.4 client/pkg/types/urlsmap.go.
pub fn parse_initial_cluster(text: &str) -> Result<MemberUrls, ClusterError> {
    let mut cluster = MemberUrls::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').unwrap_or((part, ""));
        cluster.entry(name.to_owned()).or_default().push(Url::parse(url).map_err(ClusterError::InvalidUrl)?);
    }
    Ok(cluster)
}

/// Refuses more than one method to find the members of a new cluster. In a config file, the default of
/// `initial-cluster` is treated as not set, as in etcd.
pub fn check_bootstrap_methods(settings: &GivenFlags, is_file: bool, report: &mut ConfigReport) {
    let cluster = settings.text("initial-cluster");
    let is_listed =
        if is_file { cluster != default_text("initial-cluster") } else { settings.is_set("initial-cluster") };
    let methods = [
        is_listed && !cluster.is_empty(),
        !settings.text("discovery-srv").is_empty(),
        !settings.list("discovery-endpoints").is_empty(),
    ];
    if methods.iter().filter(|is_set| **is_set).count() > 1 {
        report.refuse(CONFLICTING_BOOTSTRAP);
    }
}

/// The URLs that this member advertises to other members and to clients.
struct Advertised {
    peer: Vec<Url>,
    client: Vec<Url>,
}

/// Returns the URLs to advertise. The default URL contains localhost, at which other machines cannot reach the member.
/// If the member listens on 0.0.0.0 and has the default URL, localhost is replaced with the address of this machine.
fn advertised_urls(
    settings: &GivenFlags,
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
    settings: &GivenFlags,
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
