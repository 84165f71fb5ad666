//! Finds the members of a new cluster in DNS: `--discovery-srv`.
//!
//! Every member must find the same URLs, so that all derive the same ids. A member recognizes its own record by the
//! addresses of the URLs that it advertises. A member that finds only some of the records would create a smaller
//! cluster, which accepts writes that the other members never receive. Therefore the records are used only when the
//! queries for both services and the addresses of all targets have succeeded. Until then the member retries.
//!
//! Source: etcd 3.7.4 client/pkg/srv/srv.go (GetCluster), server/embed/config.go (GetDNSClusterNames), which continue
//! with incomplete results.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_client::discovery::{self, Services, SrvFailure, SrvService};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::config::{ClusterSettings, Url};
use crate::peers::names::resolve;

/// Timeout for the queries. Names may become resolvable only while the members start.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Why the members could not be determined.
#[derive(Debug, thiserror::Error)]
pub enum SrvError {
    #[error("error setting up initial cluster: {0}")]
    Refused(#[from] SrvMismatch),
    #[error("error setting up initial cluster: not all members can be found: {0}")]
    Incomplete(#[from] Unavailable),
}

/// Why the records do not describe a cluster with this member.
#[derive(Debug, thiserror::Error)]
pub enum SrvMismatch {
    /// The name of the domain or a record is invalid.
    #[error("{0}")]
    InvalidName(String),
    /// The results of the queries, one in each line.
    #[error("{}", .0.join("\n"))]
    NoRecords(Vec<String>),
    #[error("bootstrap at {found} from DNS has scheme mismatch with expected peer {expected}")]
    Scheme { found: Box<Url>, expected: Box<Url> },
    #[error("both {secure} and {plain} name {address}")]
    BothServices { secure: String, plain: String, address: String },
    #[error("cannot find local etcd member {0:?} in SRV records")]
    NotListed(String),
}

/// What is not available. A retry may succeed.
#[derive(Debug, thiserror::Error)]
pub enum Unavailable {
    #[error(transparent)]
    Address(io::Error),
    /// The results of the queries, one in each line.
    #[error("{}", .0.join("\n"))]
    Records(Vec<String>),
}

/// Returns the settings with the members from the domain's records.
/// `suffix`: suffix of the service name in the query.
pub async fn discover(
    settings: &ClusterSettings,
    domain: &str,
    suffix: &str,
) -> Result<ClusterSettings, SrvError> {
    let deadline = Instant::now() + TIMEOUT;
    let members = loop {
        match find(settings, domain, suffix).await {
            Err(SrvError::Incomplete(error)) if Instant::now() < deadline => {
                warn!(%error, detail = "trying again", "failed to resolve during SRV discovery");
                sleep(RETRY_INTERVAL).await;
            }
            found => break found?,
        }
    };
    for (name, url) in &members {
        info!(node = format!("{name}={url}"), "got bootstrap from DNS for etcd-server");
    }
    let own = members.iter().filter(|(name, _)| *name == settings.name).map(|(_, url)| url.clone());
    let each = members.iter().map(|(name, url)| format!("{name}={url}"));
    Ok(ClusterSettings {
        initial_cluster: each.collect::<Vec<_>>().join(","),
        // Other members know this member by the URLs in the records, which have the same addresses.
        initial_advertise_peer_urls: own.collect(),
        ..settings.clone()
    })
}

/// Returns all members. This one has its configured name, the others have numbers as names.
async fn find(
    settings: &ClusterSettings,
    domain: &str,
    suffix: &str,
) -> Result<Vec<(String, Url)>, SrvError> {
    let mut own = Vec::new();
    for url in &settings.initial_advertise_peer_urls {
        let addresses = resolve(&url.host, url.port).await.map_err(Unavailable::Address)?;
        own.extend(addresses.into_iter().map(|address| (address, url)));
    }
    let services = discovery::services(domain, "etcd-server", suffix)
        .await
        .map_err(|error| SrvMismatch::InvalidName(error.to_string()))?;
    let found = urls(&services)?;
    let mut members = Vec::new();
    let mut number = 0;
    for url in found {
        let addresses = resolve(&url.host, url.port).await.map_err(Unavailable::Address)?;
        let name = match own_url(&own, &addresses) {
            Some(expected) if expected.scheme != url.scheme => {
                return Err(SrvMismatch::Scheme {
                    found: Box::new(url),
                    expected: Box::new(expected.clone()),
                }
                .into());
            }
            Some(_) => settings.name.clone(),
            None => {
                number += 1;
                (number - 1).to_string()
            }
        };
        members.push((name, url));
    }
    if !members.iter().any(|(name, _)| *name == settings.name) {
        return Err(SrvMismatch::NotListed(settings.name.clone()).into());
    }
    Ok(members)
}

/// Returns the URL of this member that has one of the addresses.
fn own_url<'a>(own: &[(SocketAddr, &'a Url)], addresses: &[SocketAddr]) -> Option<&'a Url> {
    own.iter().find(|(address, _)| addresses.contains(address)).map(|(_, url)| *url)
}

/// Returns the URLs of all records, without duplicates.
/// Errors: a query failed, there are no records, or a member is in both services.
fn urls(services: &Services) -> Result<Vec<Url>, SrvError> {
    let Services { secure, plain } = services;
    let error = |service: &SrvService| {
        let (name, _) = service.name.split_once('.').unwrap_or((&service.name, ""));
        service.error().map(|why| format!("error querying DNS SRV records for {name} {why}"))
    };
    let errors: Vec<String> = [secure, plain].into_iter().filter_map(error).collect();
    if [secure, plain].iter().any(|service| matches!(service.records, Err(SrvFailure::Unknown(_)))) {
        return Err(Unavailable::Records(errors).into());
    }
    let mut urls: Vec<Url> = Vec::new();
    for service in [secure, plain] {
        for record in service.records.iter().flatten() {
            let host = record.target.trim_end_matches('.');
            let url = Url::parse(&format!("{}://{host}:{}", service.scheme, record.port))
                .map_err(|error| SrvMismatch::InvalidName(error.to_string()))?;
            let is_same = |other: &&Url| (&other.host, other.port) == (&url.host, url.port);
            match urls.iter().find(is_same) {
                Some(other) if other.scheme != url.scheme => {
                    let address = format!("{host}:{}", record.port);
                    return Err(SrvMismatch::BothServices {
                        secure: secure.name.clone(),
                        plain: plain.name.clone(),
                        address,
                    }
                    .into());
                }
                Some(_) => {}
                None => urls.push(url),
            }
        }
    }
    if urls.is_empty() { Err(SrvMismatch::NoRecords(errors).into()) } else { Ok(urls) }
}
