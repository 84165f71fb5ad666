//! Compares peer URLs with different host names by their addresses.
//!
//! Source: etcd 3.7.4 server/config/config.go (advertiseMatchesCluster), pkg/netutil/netutil.go (URLStringsEqual).

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_api::dial::look_up;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::config::{ClusterSettings, Url, parse_initial_cluster};

/// Timeout for resolving host names. The name of a member may become resolvable only after the member has started.
const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);

/// If the URLs of this member in `--initial-cluster` resolve to the same addresses as the advertised ones, returns
/// settings that advertise the former. Otherwise they are unchanged, and `check_bootstrap` reports
/// the problem.
pub async fn resolve_for_comparison(settings: &ClusterSettings) -> Cow<'_, ClusterSettings> {
    let unchanged = Cow::Borrowed(settings);
    let cluster = parse_initial_cluster(&settings.initial_cluster);
    let Some(mut listed) = cluster.ok().and_then(|mut cluster| cluster.remove(&settings.name)) else {
        return unchanged;
    };
    let advertised = &settings.initial_advertise_peer_urls;
    let comparable = |urls: &[Url]| urls.iter().map(Url::comparable).collect::<BTreeSet<String>>();
    if listed.len() != advertised.len() || comparable(&listed) == comparable(advertised) {
        return unchanged;
    }
    let resolved =
        timeout(TIMEOUT, async { (resolve_all(&listed).await, resolve_all(advertised).await) }).await;
    match resolved {
        Ok((listed_urls, advertised_urls))
            if are_all_in(&listed_urls, &advertised_urls) && are_all_in(&advertised_urls, &listed_urls) =>
        {
            listed.sort_by(|a, b| a.as_str().cmp(b.as_str()));
            Cow::Owned(ClusterSettings { initial_advertise_peer_urls: listed, ..settings.clone() })
        }
        _ => unchanged,
    }
}

/// A URL with the addresses of its host.
struct ResolvedUrl {
    is_tls: bool,
    addresses: Vec<SocketAddr>,
}

/// Returns whether each URL in `these` has an address in common with one in `others`.
fn are_all_in(these: &[ResolvedUrl], others: &[ResolvedUrl]) -> bool {
    let is_same = |a: &ResolvedUrl, b: &ResolvedUrl| {
        a.is_tls == b.is_tls && a.addresses.iter().any(|address| b.addresses.contains(address))
    };
    these.iter().all(|url| others.iter().any(|other| is_same(url, other)))
}

async fn resolve_all(urls: &[Url]) -> Vec<ResolvedUrl> {
    let mut resolved = Vec::new();
    for url in urls {
        let addresses = loop {
            match resolve(&url.host, url.port).await {
                Ok(addresses) => break addresses,
                Err(error) => warn!(url = %url, %error, "failed to resolve URL Host"),
            }
            sleep(PAUSE).await;
        };
        resolved.push(ResolvedUrl { is_tls: url.as_str().starts_with("https:"), addresses });
    }
    resolved
}

/// Resolves a host name.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    look_up(host, &port.to_string()).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{FlagContext, StartAction, parse};

    /// Returns whether `check_bootstrap` accepts these URLs.
    async fn is_accepted(listed: &str, advertised: &str) -> bool {
        let arguments = [
            format!("--initial-cluster=default={listed}"),
            format!("--initial-advertise-peer-urls={advertised}"),
        ];
        let Ok(StartAction::Run(config)) = parse(&arguments, &FlagContext::EMPTY) else {
            panic!("the flags are valid")
        };
        resolve_for_comparison(&config.cluster).await.check_bootstrap().is_ok()
    }

    #[tokio::test]
    async fn urls_with_the_same_addresses_are_equal() {
        // 127.1 is another notation of 127.0.0.1, which only resolvers recognize.
        assert!(is_accepted("http://127.1:1", "http://127.0.0.1:1").await);
        assert!(is_accepted("http://localhost:1", "http://127.1:1").await);
        assert!(!is_accepted("http://127.1:1", "http://127.0.0.1:2").await);
        assert!(!is_accepted("https://127.1:1", "http://127.0.0.1:1").await);
        assert!(!is_accepted("http://127.1:1", "http://127.0.0.2:1").await);
    }
}
