//! Keeps passwords and tokens off connections that protect them less than the endpoints that the user has named.
//!
//! Members advertise further URLs, and one that serves TLS may also advertise a URL without it.

use tonic::transport::Channel;

use super::connect::Connector;
use super::endpoint::{Address, Security};
use super::{Client, Config, Endpoint, LoginMethod};

/// How well a connection hides what is sent, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protection {
    None,
    /// A socket file, whose traffic stays on this machine.
    Local,
    Tls,
}

/// Why there is no connection to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChannelError {
    #[error(
        "not contacted, because {endpoint} would receive the password or token without TLS; \
         to allow that, add it to --endpoints"
    )]
    Unprotected { endpoint: String },
    #[error("{why}")]
    Unreachable { why: String },
}

impl Config {
    pub fn protection(&self, endpoint: &str) -> Protection {
        let Endpoint { address, security, .. } = Endpoint::parse(endpoint);
        match (security, address) {
            (Security::Tls, _) => Protection::Tls,
            (Security::AsConfigured, _) if self.tls.is_some() => Protection::Tls,
            (_, Address::Unix(_)) => Protection::Local,
            (_, Address::Tcp(_)) => Protection::None,
        }
    }

    /// Whether the user has named this endpoint, or none with more protection.
    pub fn protects_secrets(&self, endpoint: &str) -> bool {
        let is_named = self.endpoints.iter().any(|named| named == endpoint);
        is_named || self.endpoints.iter().all(|named| self.protection(named) <= self.protection(endpoint))
    }

    /// Errors: the user has a password or a token, and this endpoint must not receive it.
    pub fn check_protection(&self, endpoint: &str) -> Result<(), ChannelError> {
        if self.identity == LoginMethod::Anonymous || self.protects_secrets(endpoint) {
            return Ok(());
        }
        Err(ChannelError::Unprotected { endpoint: endpoint.to_owned() })
    }

    /// The URLs of a member that may be contacted. If there is none, all are returned, so that `check_protection`
    /// reports why the member is missing.
    pub fn usable_urls<'a>(&self, urls: &'a [String]) -> Vec<&'a String> {
        let usable: Vec<&String> = urls.iter().filter(|url| self.check_protection(url).is_ok()).collect();
        if usable.is_empty() { urls.iter().collect() } else { usable }
    }
}

impl Client {
    /// Opens a connection to one endpoint, for calls with this client's token.
    ///
    /// Errors: the endpoint must not receive the token, or why it cannot be reached.
    pub async fn channel_to(&self, endpoint: &str) -> Result<Channel, ChannelError> {
        self.config.check_protection(endpoint)?;

        let connector = Connector::new(Endpoint::parse(endpoint), self.tls());
        connector.channel().await.map_err(|error| ChannelError::Unreachable { why: error.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::tls;
    use super::*;

    #[test]
    fn secret_goes_only_to_named_endpoints_and_to_those_with_as_much_protection() {
        let flags = tls::Flags { insecure_skip_verify: true, ..tls::Flags::default() };
        let tls = tls::ClientTls::new(&flags).expect("there is no file to read").map(Arc::new);
        for (named, has_tls_flags, advertised, is_allowed) in [
            ("https://a:1", false, "https://b:1", true),
            ("https://a:1", false, "http://a:2", false),
            ("https://a:1", true, "HTTP://a:2", false),
            ("https://a:1", false, "unix://b:1", false),
            ("https://a:1", true, "unix://b:1", true),
            ("a:1", true, "http://b:1", false),
            ("a:1", false, "http://b:1", true),
            ("unix://a:1", false, "http://b:1", false),
            ("unix://a:1", false, "https://b:1", true),
            ("unixs://a:1", false, "http://b:1", false),
            ("http://a:1", true, "http://b:1", true),
            ("https://a:1,http://b:1", false, "http://b:1", true),
            ("https://a:1,http://b:1", false, "http://a:2", false),
        ] {
            let endpoints = named.split(',').map(str::to_owned).collect();
            let anonymous = Config { tls: tls.clone().filter(|_| has_tls_flags), ..Config::new(endpoints) };
            assert_eq!(anonymous.check_protection(advertised), Ok(()));
            let config = Config { identity: LoginMethod::Token("t".to_owned()), ..anonymous };
            assert_eq!(config.check_protection(advertised).is_ok(), is_allowed, "{named} {advertised}");
        }
    }
}
