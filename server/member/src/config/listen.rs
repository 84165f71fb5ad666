//! The URLs on which a member listens.

use std::net::IpAddr;

use super::report::ConfigReport;
use super::url::{Url, join};
use super::value::GivenFlags;

/// The URLs on which a member listens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenUrls {
    /// `--listen-client-urls`, of all schemes.
    pub client_urls: Vec<Url>,
    /// `--listen-client-http-urls`, of all schemes. Unless empty, `client_urls` serves only gRPC.
    pub client_http_urls: Vec<Url>,
    /// `--listen-peer-urls`, with http or https.
    pub peer_urls: Vec<Url>,
    /// `--listen-metrics-urls`, of all schemes.
    pub metrics_urls: Vec<Url>,
}

impl ListenUrls {
    pub(super) fn read(settings: &GivenFlags, report: &mut ConfigReport) -> ListenUrls {
        check_urls(settings, report);
        ListenUrls {
            client_urls: settings.urls("listen-client-urls"),
            client_http_urls: settings.urls("listen-client-http-urls"),
            peer_urls: settings.urls("listen-peer-urls"),
            metrics_urls: settings.urls("listen-metrics-urls"),
        }
    }

    /// The URLs for clients, whichever protocol they serve.
    pub fn all_client_urls(&self) -> Vec<Url> {
        [&self.client_urls[..], &self.client_http_urls].concat()
    }
}

fn check_urls(settings: &GivenFlags, report: &mut ConfigReport) {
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
