//! TLS for the ports of a member, and for its connections to other members.

use std::path::Path;
use std::sync::Arc;

use holdfast_api::tls::{Acceptor, PortRole, TlsDialer, TlsSettings};
use holdfast_net::peer::PeerTransport;
use tracing::info;

use crate::config::url::Scheme;
use crate::config::{ListenUrls, TlsFlags, Url};
use crate::tls::self_signed::{self, GenerateError};

pub mod expiry;

use expiry::ExpiryWatch;
use holdfast_net::host_facts::Expiries;

/// TLS of each kind of port; `None` if no port of the kind uses TLS.
#[derive(Debug)]
pub struct Secured {
    pub clients: Option<Arc<Acceptor>>,
    pub metrics: Option<Arc<Acceptor>>,
    pub peers: Option<Arc<Acceptor>>,
    pub transport: PeerTransport,
}

/// Why a port cannot use TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file that a flag names cannot be read or used.
    #[error(transparent)]
    File(#[from] holdfast_api::tls::TlsSetupError),
    #[error(transparent)]
    SelfSigned(#[from] GenerateError),
}

impl Secured {
    /// Reads all files that the flags name.
    pub fn read(security: &TlsFlags, listen: &ListenUrls) -> Result<Secured, TlsError> {
        let mut secured =
            Secured { clients: None, metrics: None, peers: None, transport: PeerTransport::default() };
        if !security.client_auto {
            secured.set_client(listen, &security.client)?;
        }
        if !security.peer_auto {
            secured.set_peer(listen, &security.peer)?;
        }
        Ok(secured)
    }

    /// Adds the ports with self-signed certificates, which are in the data directory, and starts to check when
    /// certificates expire. Returns what these checks find.
    /// Source: etcd 3.7.4 server/embed/config.go (ClientSelfCert, PeerSelfCert). Of the other TLS flags, only versions
    /// and cipher suites apply to these ports.
    pub(crate) fn complete(
        &mut self,
        security: &TlsFlags,
        listen: &ListenUrls,
        data_dir: &Path,
    ) -> Result<Expiries, TlsError> {
        let TlsFlags { client, peer, client_auto, peer_auto, self_signed_years } = security;
        let create_settings =
            |tls: &TlsSettings, name: &str, urls: &[Url]| -> Result<TlsSettings, TlsError> {
                let directory = data_dir.join("fixtures").join(name);
                let hosts = urls.iter().filter(|url| !url.scheme.is_socket_file());
                let hosts: Vec<String> = hosts.map(|url| url.host.clone()).collect();
                let (cert_file, key_file) = self_signed::create(&directory, &hosts, *self_signed_years)?;
                let text = |path: &Path| path.to_string_lossy().into_owned();
                Ok(TlsSettings {
                    cert_file: text(&cert_file),
                    key_file: text(&key_file),
                    cipher_suites: tls.cipher_suites.clone(),
                    version_min: tls.version_min,
                    version_max: tls.version_max,
                    is_self_signed: true,
                    ..TlsSettings::default()
                })
            };
        let mut client = client.clone();
        let mut peer = peer.clone();
        if *client_auto {
            let urls = listen.all_client_urls();
            client = create_settings(&client, "client", &urls)?;
            self.set_client(listen, &client)?;
        }
        if *peer_auto {
            peer = create_settings(&peer, "peer", &listen.peer_urls)?;
            self.set_peer(listen, &peer)?;
        }
        let mut expiry = ExpiryWatch::default();
        expiry.add("client", &client);
        expiry.add("peer", &peer);
        let expiries = expiry.expiries.clone();
        expiry.start();
        Ok(expiries)
    }

    fn set_client(&mut self, listen: &ListenUrls, tls: &TlsSettings) -> Result<(), TlsError> {
        let urls = listen.all_client_urls();
        self.clients = acceptor(tls, PortRole::Clients, &urls)?;
        self.metrics = acceptor(tls, PortRole::Metrics, &listen.metrics_urls)?;
        if self.clients.is_some() {
            info!("tls-info" = %tls, "cipher-suites" = ?tls.cipher_suites, "starting with client TLS");
        }
        Ok(())
    }

    fn set_peer(&mut self, listen: &ListenUrls, tls: &TlsSettings) -> Result<(), TlsError> {
        self.peers = acceptor(tls, PortRole::Peers, &listen.peer_urls)?;
        self.transport = PeerTransport::secure(TlsDialer::new(tls.clone())?);
        if tls.has_certificate() {
            info!("tls-info" = %tls, "cipher-suites" = ?tls.cipher_suites, "starting with peer TLS");
        }
        Ok(())
    }
}

/// Creates the acceptor for the ports of one kind; `None` if none of their URLs uses TLS.
fn acceptor(tls: &TlsSettings, role: PortRole, urls: &[Url]) -> Result<Option<Arc<Acceptor>>, TlsError> {
    let is_needed = urls.iter().any(|url| matches!(url.scheme, Scheme::Https | Scheme::Unixs));
    is_needed.then(|| Acceptor::new(tls.clone(), role).map(Arc::new)).transpose().map_err(TlsError::File)
}
