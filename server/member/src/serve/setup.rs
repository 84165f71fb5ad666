//! What a member takes from the machine before it touches its data directory: ports, certificates and keys.

use std::sync::Arc;

use holdfast_net::tokens::SignedTokens;

use super::error::ServeError;
use crate::config::{AuthSettings, ServerConfig, Url};
use crate::host::open_files::{self, ConnectionLimits};
use crate::http::ports::Port;
use crate::tls::jwt::Jwt;
use crate::tls::ports::Secured;

/// The ports that the flags name, and the contents of their files. Self-signed certificates are in the data directory,
/// and follow later.
pub(crate) struct Setup {
    pub ports: Ports,
    pub peer_ports: Vec<Port>,
    pub connection_limits: ConnectionLimits,
    pub secured: Secured,
    pub tokens: Option<Arc<dyn SignedTokens>>,
}

/// The ports of a member, except for those of its peers.
pub(crate) struct Ports {
    pub clients: Vec<Port>,
    pub http: Vec<Port>,
    pub metrics: Vec<Port>,
}

impl Setup {
    pub fn new(config: &ServerConfig) -> Result<Setup, ServeError> {
        let connection_limits = open_files::connection_limits()?;
        let secured = Secured::read(&config.security, &config.listen)?;
        let tokens = open_tokens(&config.auth)?;

        let clients = bind_all(config, &config.listen.client_urls, "--listen-client-urls")?;
        let http = bind_all(config, &config.listen.client_http_urls, "--listen-client-http-urls")?;
        let peer_ports = bind_all(config, &config.listen.peer_urls, "--listen-peer-urls")?;
        let metrics = bind_all(config, &config.listen.metrics_urls, "--listen-metrics-urls")?;
        Ok(Setup { ports: Ports { clients, http, metrics }, peer_ports, connection_limits, secured, tokens })
    }
}

/// Binds the ports that a flag names.
fn bind_all(config: &ServerConfig, urls: &[Url], flag: &'static str) -> Result<Vec<Port>, ServeError> {
    Port::bind_all(urls, config.machine.is_port_shared).map_err(|refusal| {
        if refusal.is_in_use() { ServeError::PortInUse { refusal, flag } } else { ServeError::Port(refusal) }
    })
}

/// Opens the provider of signed tokens, if they are enabled.
fn open_tokens(auth: &AuthSettings) -> Result<Option<Arc<dyn SignedTokens>>, ServeError> {
    let Some(options) = &auth.jwt else { return Ok(None) };
    Ok(Some(Arc::new(Jwt::open(options)?)))
}
