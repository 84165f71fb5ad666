//! The TLS settings of client and peer ports.
//!
//! Source: etcd 3.7.4 server/embed/config.go (securityConfig, ClientSelfCert, PeerSelfCert), embed/etcd.go
//! (configureClientListeners, configurePeerListeners), client/pkg/tlsutil.

use std::path::Path;

use holdfast_api::tls::{TlsSettings as Tls, TlsVersion};

use super::report::ConfigReport;
use super::url::{Scheme, Url};
use super::value::GivenFlags;

/// Names of the cipher suites that Go supports up to TLS 1.2.
/// Source: Go crypto/tls (CipherSuites, InsecureCipherSuites); etcd client/pkg/tlsutil/cipher_suites.go.
const CIPHER_SUITES: [&str; 24] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];
const TLS13_SUITES: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];
/// Of the suites up to TLS 1.2, this server supports those that begin with `TLS_ECDHE_` and contain one of these parts.
const BUILT_IN: [&str; 2] = ["_GCM_", "_CHACHA20_POLY1305"];

/// TLS settings of client and peer ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFlags {
    pub client: Tls,
    pub peer: Tls,
    /// `--auto-tls`, unless a certificate is set.
    pub client_auto: bool,
    /// `--peer-auto-tls`, unless a certificate is set.
    pub peer_auto: bool,
    /// `--self-signed-cert-validity`
    pub self_signed_years: u64,
}

/// A mistake in the flags for TLS versions or cipher suites.
#[derive(Debug, thiserror::Error)]
pub enum TlsFlagError {
    #[error("unexpected TLS version {0:?} (must be one of: TLS1.2, TLS1.3)")]
    UnknownVersion(String),
    #[error("min version ({oldest}) is greater than max version ({newest})")]
    NoVersion { oldest: String, newest: String },
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    SuitesWithTls13,
    #[error("unexpected TLS cipher suite {0:?}")]
    UnknownSuite(String),
    #[error("--cipher-suites: none of {} is supported", .0.join(","))]
    NoSupportedSuite(Vec<String>),
}

/// Reads the TLS settings, but no files. Problems are reported with etcd's texts.
pub fn read(settings: &GivenFlags, report: &mut ConfigReport) -> TlsFlags {
    let suites = settings.list("cipher-suites");
    let versions = [settings.text("tls-min-version"), settings.text("tls-max-version")];
    let (version_min, version_max) =
        report.take(check_versions(&versions, &suites), (TlsVersion::Tls12, TlsVersion::Tls13));
    let uses_client_tls = settings.bool("auto-tls") || !settings.text("cert-file").is_empty();
    let cipher_suites = if uses_client_tls || uses_peer_tls(settings) {
        check_cipher_suites(suites, version_max, &mut report.warnings)
    } else {
        check_suite_names(&suites).map(|()| Vec::new())
    };
    let cipher_suites = report.take(cipher_suites, Vec::new());
    let shared = Tls { version_min, version_max, cipher_suites, ..Tls::default() };
    let text = |prefix: &str, name: &str| settings.text(&format!("{prefix}{name}"));
    let read_tls = |prefix: &str, skip_san: &str| Tls {
        cert_file: text(prefix, "cert-file"),
        key_file: text(prefix, "key-file"),
        client_cert_file: text(prefix, "client-cert-file"),
        client_key_file: text(prefix, "client-key-file"),
        trusted_ca_file: text(prefix, "trusted-ca-file"),
        client_cert_auth: settings.bool(&format!("{prefix}client-cert-auth")),
        skip_client_san_verification: settings.bool(skip_san),
        ..shared.clone()
    };
    let client = Tls {
        allowed_cns: settings.list("client-cert-allowed-cn"),
        allowed_hostnames: settings.list("client-cert-allowed-hostname"),
        crl_file: settings.text("client-crl-file"),
        ..read_tls("", "client-skip-client-san-verification")
    };
    let peer = Tls {
        allowed_cns: settings.list("peer-cert-allowed-cn"),
        allowed_hostnames: settings.list("peer-cert-allowed-hostname"),
        crl_file: peer_crl_file(settings),
        ..read_tls("peer-", "peer-skip-client-san-verification")
    };
    let mut auto = |flag: &str, kind: &str, tls: &Tls| {
        let is_auto = settings.bool(flag);
        if is_auto && tls.has_certificate() {
            report.warnings.push(format!("ignoring {kind} auto TLS since certs given"));
        }
        is_auto && !tls.has_certificate()
    };
    let client_auto = auto("auto-tls", "client", &client);
    let peer_auto = auto("peer-auto-tls", "peer", &peer);
    let self_signed_years = settings.uint("self-signed-cert-validity");
    if (client_auto || peer_auto) && self_signed_years == 0 {
        report.refuse("selfSignedCertValidity is invalid,it should be greater than 0");
    }
    let security = TlsFlags { client, peer, client_auto, peer_auto, self_signed_years };
    security.check_ports(settings, report);
    security.check_authorities(report);
    security
}

impl TlsFlags {
    /// Notes that a certificate that names a user also opens the peer port, where users and roles do not apply.
    fn check_authorities(&self, report: &mut ConfigReport) {
        let TlsFlags { client, peer, .. } = self;
        let is_shared = !peer.trusted_ca_file.is_empty() && peer.trusted_ca_file == client.trusted_ca_file;
        if is_shared
            && client.client_cert_auth
            && peer.allowed_cns.is_empty()
            && peer.allowed_hostnames.is_empty()
        {
            report.notes.push(format!(
                "the peer port accepts the certificates of clients, because both ports trust {}; if clients have \
                 different rights, give members an authority of their own, or set --peer-cert-allowed-cn",
                peer.trusted_ca_file
            ));
        }
    }

    /// Checks that there is a certificate for `https` URLs, and warns of certificates that are not used for other URLs.
    fn check_ports(&self, settings: &GivenFlags, report: &mut ConfigReport) {
        let TlsFlags { client, peer, .. } = self;
        let mut clients = settings.urls("listen-client-urls");
        clients.extend(settings.urls("listen-client-http-urls"));
        let metrics = settings.urls("listen-metrics-urls");
        let peers = settings.urls("listen-peer-urls");
        let has_certificate = client.has_certificate() || self.client_auto;
        if let Some(url) = clients.iter().find(|url| is_secure(url) && !has_certificate) {
            report.refuse(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
            ));
        }
        if metrics.iter().any(|url| is_secure(url) && !has_certificate) {
            report.refuse(
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
            );
        }
        if has_certificate && !self.client_auto && clients.iter().chain(&metrics).any(is_secure) {
            report.take(client.check(), ());
        }
        let has_peer_certificate = peer.has_certificate() || self.peer_auto;
        if let Some(url) = peers.iter().find(|url| is_secure(url) && !has_peer_certificate) {
            let address = url.as_str().trim_start_matches("https://");
            report.refuse(format!(
                "cannot listen on TLS for {address}: KeyFile and CertFile are not presented"
            ));
        }
        if peer.has_certificate() {
            report.take(peer.check(), ());
        }
        let mut ignored = |url: &Url, (scheme, flag, key): (&str, &str, &str), tls: &Tls, has: bool| {
            if has {
                report.warnings.push(format!(
                    "scheme is {scheme} while key and cert files are present; ignoring key and cert files: \
                     {key} {url}"
                ));
            }
            if tls.client_cert_auth {
                report.warnings.push(format!(
                    "scheme is {scheme} while --{flag} is enabled; ignoring client cert auth for this URL: \
                     {key} {url}"
                ));
            }
        };
        for url in peers.iter().filter(|url| !is_secure(url)) {
            let words = ("HTTP", "peer-client-cert-auth", "peer-url");
            ignored(url, words, peer, has_peer_certificate);
        }
        for url in clients.iter().filter(|url| !is_secure(url)) {
            let words = ("http or unix", "client-cert-auth", "client-url");
            ignored(url, words, client, has_certificate);
        }
    }
}

/// `--peer-crl-file`. A missing file is ignored if the flags show no use of TLS between members. One that exists always
/// counts, because other members may still have URLs with TLS.
fn peer_crl_file(settings: &GivenFlags) -> String {
    let path = settings.text("peer-crl-file");
    if uses_peer_tls(settings) || Path::new(&path).exists() { path } else { String::new() }
}

/// Whether the member has a certificate for other members, or may connect to them with TLS.
fn uses_peer_tls(settings: &GivenFlags) -> bool {
    settings.bool("peer-auto-tls")
        || ["peer-cert-file", "peer-trusted-ca-file"].iter().any(|name| !settings.text(name).is_empty())
        || settings.text("initial-cluster").contains("=https://")
}

fn is_secure(url: &Url) -> bool {
    matches!(url.scheme, Scheme::Https | Scheme::Unixs)
}

/// Parses the oldest and the newest TLS version that is allowed.
pub fn check_versions(
    [oldest, newest]: &[String; 2],
    suites: &[String],
) -> Result<(TlsVersion, TlsVersion), TlsFlagError> {
    let read = |text: &str, default| match text {
        "" => Ok(default),
        "TLS1.2" => Ok(TlsVersion::Tls12),
        "TLS1.3" => Ok(TlsVersion::Tls13),
        _ => Err(TlsFlagError::UnknownVersion(text.to_owned())),
    };
    let min = read(oldest, TlsVersion::Tls12)?;
    let max = read(newest, TlsVersion::Tls13)?;
    if min > max {
        return Err(TlsFlagError::NoVersion { oldest: oldest.clone(), newest: newest.clone() });
    }
    if min == TlsVersion::Tls13 && !suites.is_empty() {
        return Err(TlsFlagError::SuitesWithTls13);
    }
    Ok((min, max))
}

/// Checks `--cipher-suites`. Some suites are supported by Go, but not by this server: those with CBC, RC4 or 3DES, or
/// without ephemeral keys. They are ignored with a warning, because lists that contain them usually contain a better
/// suite too.
pub fn check_cipher_suites(
    suites: Vec<String>,
    version_max: TlsVersion,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, TlsFlagError> {
    check_suite_names(&suites)?;
    let is_supported =
        |suite: &&String| suite.starts_with("TLS_ECDHE_") && BUILT_IN.iter().any(|part| suite.contains(part));
    if suites.is_empty() || suites.iter().any(|suite| is_supported(&suite)) {
        // At least one suite is supported. Only clients that support no such suite are affected.
        for suite in suites.iter().filter(|s| !is_supported(s) && !TLS13_SUITES.contains(&s.as_str())) {
            warnings.push(format!("--cipher-suites: {suite} is not supported and is ignored"));
        }
        return Ok(suites);
    }
    if version_max == TlsVersion::Tls12 {
        return Err(TlsFlagError::NoSupportedSuite(suites));
    }
    warnings.push(format!(
        "--cipher-suites: none of {} is supported for TLS1.2; only TLS1.3 is used",
        suites.join(",")
    ));
    Ok(suites)
}

/// Refuses names of suites that Go does not have either.
fn check_suite_names(suites: &[String]) -> Result<(), TlsFlagError> {
    let is_known = |suite: &str| CIPHER_SUITES.contains(&suite) || TLS13_SUITES.contains(&suite);
    match suites.iter().find(|suite| !is_known(suite)) {
        Some(suite) => Err(TlsFlagError::UnknownSuite(suite.clone())),
        None => Ok(()),
    }
}
