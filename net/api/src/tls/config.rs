//! Creates the configurations of rustls from `Settings`: versions, cipher suites, this side's certificate, and the
//! verification of the other side's certificate.

use std::sync::Arc;

use super::authorities::Authorities;
use super::error::TlsSetupError;
use super::files;
use super::provider::default_provider;
use super::revoked::Revoked;
use super::rustls::crypto::CryptoProvider;
use super::rustls::server::NoServerSessionStorage;
use super::rustls::version::{TLS12, TLS13};
use super::rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use super::settings::{TlsSettings, TlsVersion};
use super::verify::{Allowed, ClientVerifier, ServerVerifier, Unchecked};

/// The configuration of a server. Errors: the name of a file that cannot be read or used, and why.
pub fn server(settings: &TlsSettings) -> Result<Arc<ServerConfig>, TlsSetupError> {
    let builder = ServerConfig::builder_with_provider(Arc::new(provider(settings)))
        .with_protocol_versions(&versions(settings))
        .map_err(|_| TlsSetupError::NoCipherSuite(settings.cipher_suites.clone()))?;
    let builder = if settings.requires_client_certificates() {
        let clients = ClientVerifier::new(trusted(settings)?, allowed(settings)?);
        builder.with_client_cert_verifier(Arc::new(clients))
    } else {
        builder.with_no_client_auth()
    };
    let identity = files::identity(&settings.cert_file, &settings.key_file)?;
    let mut config = builder.with_cert_resolver(identity);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    if settings.requires_client_certificates() {
        // A client that resumes a session does not present its certificate again, so sessions cannot be resumed.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(Arc::new(config))
}

/// The configuration of a client. Errors: the name of a file that cannot be read or used, and why.
pub fn client(settings: &TlsSettings) -> Result<Arc<ClientConfig>, TlsSetupError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider(settings)))
        .with_protocol_versions(&versions(settings))
        .map_err(|_| TlsSetupError::NoCipherSuite(settings.cipher_suites.clone()))?;
    let builder = if settings.is_self_signed {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(Unchecked))
    } else {
        let servers = ServerVerifier::new(trusted(settings)?, allowed(settings)?);
        builder.dangerous().with_custom_certificate_verifier(Arc::new(servers))
    };
    let config = if settings.has_certificate() {
        let (cert_file, key_file) = settings.client_files();
        builder.with_client_cert_resolver(files::identity(cert_file, key_file)?)
    } else {
        builder.with_no_client_auth()
    };
    Ok(Arc::new(config))
}

fn trusted(settings: &TlsSettings) -> Result<Authorities, TlsSetupError> {
    match settings.trusted_ca_file.as_str() {
        "" => Ok(Authorities::of_system()),
        path => Authorities::read(path),
    }
}

fn allowed(settings: &TlsSettings) -> Result<Allowed, TlsSetupError> {
    Ok(Allowed {
        common_names: settings.allowed_cns.clone(),
        hostnames: settings.allowed_hostnames.clone(),
        revoked: match settings.crl_file.as_str() {
            "" => None,
            path => Some(Revoked::read(path)?),
        },
    })
}

/// As in Go, the list of cipher suites only concerns TLS 1.2. All suites of TLS 1.3 are always enabled.
fn provider(settings: &TlsSettings) -> CryptoProvider {
    let mut provider = default_provider();
    if !settings.cipher_suites.is_empty() {
        provider.cipher_suites.retain(|suite| {
            let name = suite.suite().as_str().unwrap_or_default();
            suite.tls13().is_some()
                || settings.cipher_suites.iter().any(|requested| has_name(name, requested))
        });
    }
    provider
}

/// Returns whether a cipher suite has the requested name. For two suites, Go also has older names without `_SHA256`.
fn has_name(name: &str, requested: &str) -> bool {
    name == requested
        || (requested.ends_with("CHACHA20_POLY1305") && name.strip_suffix("_SHA256") == Some(requested))
}

fn versions(settings: &TlsSettings) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::Tls13, &TLS13), (TlsVersion::Tls12, &TLS12)];
    let requested = settings.version_min..=settings.version_max;
    all.into_iter().filter(|(version, _)| requested.contains(version)).map(|(_, version)| version).collect()
}
