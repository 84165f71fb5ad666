//! TLS settings from the flags.
//!
//! Source: etcd 3.7.4 client/v3/config.go (newTLSConfig), client/pkg/transport/listener.go (ClientConfig).

use std::io;
use std::sync::Arc;

use holdfast_api::tls::authorities::Authorities;
use holdfast_api::tls::rustls::ClientConfig;
use holdfast_api::tls::rustls::pki_types::ServerName;
use holdfast_api::tls::rustls::sign::SingleCertAndKey;
use holdfast_api::tls::verify::{Allowed, ServerVerifier, Unchecked};
use holdfast_api::tls::{SettingsConflict, TlsSetupError, default_provider, files};

/// The values of the flags.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    pub cert: String,
    pub key: String,
    pub cacert: String,
    /// The name that server certificates must contain instead of the endpoint's. Set if the endpoints come from SRV
    /// records.
    pub server_name: String,
    pub insecure_transport: bool,
    pub insecure_skip_verify: bool,
}

#[derive(Debug)]
pub struct ClientTls {
    pub rustls: Arc<ClientConfig>,
    /// See `Flags`.
    pub server_name: String,
}

impl ClientTls {
    /// Creates the settings. `None`: no TLS, unless an endpoint requires it.
    ///
    /// Errors: the name of a file that cannot be read or used; a certificate without its key, or the reverse.
    pub fn new(flags: &Flags) -> Result<Option<ClientTls>, TlsSetupError> {
        let named = [&flags.cert, &flags.key, &flags.cacert, &flags.server_name];
        let wanted = named.iter().any(|text| !text.is_empty());
        if !wanted && flags.insecure_transport && !flags.insecure_skip_verify {
            return Ok(None);
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring speaks TLS 1.2 and 1.3");
        let identity = identity(flags)?;
        let builder = if flags.insecure_skip_verify {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(Unchecked))
        } else {
            let authorities = match flags.cacert.as_str() {
                "" => Authorities::of_system(),
                cacert => Authorities::read(cacert)?,
            };
            let verifier = ServerVerifier::new(authorities, Allowed::default());
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        };
        let mut rustls = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        };
        rustls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some(ClientTls { rustls: Arc::new(rustls), server_name: flags.server_name.clone() }))
    }

    /// The settings for an endpoint that requires TLS, if no flag configures it.
    pub(crate) fn of_system() -> ClientTls {
        let flags = Flags { insecure_transport: false, ..Flags::default() };
        ClientTls::new(&flags).expect("the flags name no file").expect("TLS was asked for")
    }

    /// Returns these settings for a connection over HTTP/1.1.
    pub fn for_http1(&self) -> Arc<ClientTls> {
        let mut rustls = ClientConfig::clone(&self.rustls);
        rustls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Arc::new(ClientTls { rustls: Arc::new(rustls), server_name: self.server_name.clone() })
    }

    /// The name that the server's certificate must contain.
    pub fn server_name(&self, endpoint: &str) -> io::Result<ServerName<'static>> {
        let name = if self.server_name.is_empty() { endpoint } else { &self.server_name };
        ServerName::try_from(name.to_owned()).map_err(|error| io::Error::other(format!("{name:?}: {error}")))
    }
}

fn identity(flags: &Flags) -> Result<Option<Arc<SingleCertAndKey>>, TlsSetupError> {
    match (flags.cert.as_str(), flags.key.as_str()) {
        ("", "") => Ok(None),
        ("", _) | (_, "") => {
            Err(SettingsConflict::NoPair { key: flags.key.clone(), cert: flags.cert.clone() }.into())
        }
        (cert, key) => files::identity(cert, key).map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_is_on_only_if_requested_and_bad_files_are_named() {
        let plain = Flags { insecure_transport: true, ..Flags::default() };
        assert!(ClientTls::new(&plain).expect("nothing to read").is_none());
        let secure = Flags { insecure_transport: false, ..Flags::default() };
        assert!(ClientTls::new(&secure).expect("system roots").is_some());
        let missing = Flags { cacert: "/nonexistent".into(), ..plain.clone() };
        assert_eq!(
            ClientTls::new(&missing).err().map(|error| error.to_string()),
            Some("open /nonexistent: no such file or directory".to_owned())
        );
        let half = Flags { cert: "c".into(), ..plain };
        let text = "KeyFile and CertFile must both be present[key: , cert: c]";
        assert_eq!(ClientTls::new(&half).err().map(|error| error.to_string()), Some(text.to_owned()));
    }
}
