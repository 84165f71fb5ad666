//! Parses `--discovery-*`, which specify how the members of a new cluster find each other.
//!
//! Source: etcd 3.7.4 server/embed/config.go (Validate), client/v3/config.go (ConfigSpec).

use std::time::Duration;

use thiserror::Error;

use super::value::GivenFlags;

/// The source of the list of members of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// The flag `--initial-cluster`.
    Listed,
    /// The SRV records of a DNS domain (`--discovery-srv`, `--discovery-srv-name`).
    Srv { domain: String, suffix: String },
    /// A discovery service, which is another etcd cluster.
    Service(Box<DiscoveryService>),
}

/// The settings of the discovery service, and the cluster to look up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryService {
    /// `--discovery-token`, which is also the token of the new cluster.
    pub token: String,
    /// `--discovery-endpoints`; at least one.
    pub endpoints: Vec<String>,
    pub dial_timeout: Duration,
    pub request_timeout: Duration,
    pub keepalive_time: Duration,
    pub keepalive_timeout: Duration,
    /// 0 means the default of the client. This also applies to `receive_bytes_max`.
    pub send_bytes_max: usize,
    pub receive_bytes_max: usize,
    pub insecure_transport: bool,
    pub insecure_skip_tls_verify: bool,
    /// Paths of certificate files; empty means none.
    pub cert: String,
    pub key: String,
    pub cacert: String,
    pub server_name: String,
    /// User name, or `name:password`.
    pub user: String,
    pub password: String,
    /// A token that is sent instead of user and password.
    pub auth_token: String,
}

#[derive(Debug, Error)]
pub enum DiscoveryFlagError {
    #[error("both --discovery-token and --discovery-endpoints must be set")]
    Incomplete,
    #[error("--discovery-endpoints must not contain empty endpoints")]
    EmptyEndpoint,
}

/// Reads the discovery settings.
pub fn read(settings: &GivenFlags) -> Result<Discovery, DiscoveryFlagError> {
    let token = settings.text("discovery-token");
    let endpoints = settings.list("discovery-endpoints");
    if token.is_empty() != endpoints.is_empty() {
        return Err(DiscoveryFlagError::Incomplete);
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return Err(DiscoveryFlagError::EmptyEndpoint);
    }
    if endpoints.is_empty() {
        let domain = settings.text("discovery-srv");
        let suffix = settings.text("discovery-srv-name");
        return Ok(if domain.is_empty() { Discovery::Listed } else { Discovery::Srv { domain, suffix } });
    }
    let bytes_max = |name| usize::try_from(settings.int(name)).unwrap_or(0);
    Ok(Discovery::Service(Box::new(DiscoveryService {
        token,
        endpoints,
        dial_timeout: settings.duration("discovery-dial-timeout"),
        request_timeout: settings.duration("discovery-request-timeout"),
        keepalive_time: settings.duration("discovery-keepalive-time"),
        keepalive_timeout: settings.duration("discovery-keepalive-timeout"),
        send_bytes_max: bytes_max("discovery-max-request-bytes"),
        receive_bytes_max: bytes_max("discovery-max-recv-bytes"),
        insecure_transport: settings.bool("discovery-insecure-transport"),
        insecure_skip_tls_verify: settings.bool("discovery-insecure-skip-tls-verify"),
        cert: settings.text("discovery-cert"),
        key: settings.text("discovery-key"),
        cacert: settings.text("discovery-cacert"),
        server_name: settings.text("discovery-server-name"),
        user: settings.text("discovery-user"),
        password: settings.text("discovery-password"),
        auth_token: settings.text("discovery-auth-token"),
    })))
}
