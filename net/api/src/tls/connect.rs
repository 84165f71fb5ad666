//! Opens TLS connections to other members.

use std::io;
use std::sync::Arc;

use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::config;
use super::error::TlsSetupError;
use super::refusal::with_explained_errors;
use super::reload::Reloaded;
use super::rustls::ClientConfig;
use super::rustls::pki_types::ServerName;
use super::settings::TlsSettings;
use super::stream::Socket;

/// Opens TLS connections with the certificate and the trusted authorities in `TlsSettings`.
#[derive(Debug)]
pub struct TlsDialer {
    settings: TlsSettings,
    config: Reloaded<Arc<ClientConfig>>,
}

impl TlsDialer {
    /// Reads the files in `settings` at once. The authorities of the system are read with the first connection.
    /// Errors: the settings contradict each other, or a file cannot be read or used.
    pub fn new(settings: TlsSettings) -> Result<TlsDialer, TlsSetupError> {
        if settings.has_certificate() {
            settings.check()?;
        }
        let (cert_file, key_file) = settings.client_files();
        let files = [cert_file, key_file, &settings.trusted_ca_file, &settings.crl_file];
        let has_files = files.iter().any(|file| !file.is_empty());
        let connector = TlsDialer { config: Reloaded::new(&files), settings };
        if has_files {
            connector.config()?;
        }
        Ok(connector)
    }

    fn config(&self) -> Result<Arc<ClientConfig>, TlsSetupError> {
        self.config.current(|| config::client(&self.settings))
    }

    /// Encrypts a connection. `host`: the name that the server's certificate must contain. `protocols`: the protocols
    /// to offer (ALPN).
    pub async fn connect(
        &self,
        host: &str,
        protocols: &[&[u8]],
        socket: Socket,
    ) -> io::Result<TlsStream<Socket>> {
        let config = self.config().map_err(io::Error::other)?;
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let alpn = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        let connected =
            with_explained_errors(TlsConnector::from(config).with_alpn(alpn).connect(name, socket)).await;
        connected.map_err(|error| io::Error::new(error.kind(), format!("tls {host}: {error}")))
    }
}
