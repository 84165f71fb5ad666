//! Verifiers for rustls. They check that a certificate is trusted and that its names are allowed.

use std::sync::Arc;

use super::authorities::{Authorities, distinct};
use super::certificate::{Certificate, CertificateNames};
use super::host::check_host;
use super::path::CertificatePurpose;
use super::public_key::{Algorithm, Hash, RSA_BITS};
use super::refusal::{CertificateRefusal, RefusedCertificate, report};
use super::revoked::Revoked;
use super::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use super::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use super::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use super::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, SignatureScheme,
};
use super::settings::TlsVersion;

/// The schemes with which the other side may sign a handshake, the preferred one first. As in Go, a scheme of ECDSA
/// only determines the hash, and the certificate the curve.
const SCHEMES: [(SignatureScheme, Algorithm); 10] = [
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384)),
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512)),
    (SignatureScheme::ED25519, Algorithm::Ed25519),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::RsaPss(Hash::Sha512)),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::RsaPss(Hash::Sha384)),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::RsaPss(Hash::Sha256)),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::RsaPkcs1(Hash::Sha512)),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::RsaPkcs1(Hash::Sha384)),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::RsaPkcs1(Hash::Sha256)),
];

/// The requirements for a certificate: a signature of a trusted authority, and an allowed name.
#[derive(Debug)]
struct Trust {
    authorities: Authorities,
    allowed: Allowed,
}

impl Trust {
    /// Checks the certificate of the server `host`, or that of a client if there is no host.
    /// Errors: the certificate is refused. The reason is also passed to `run_handshake`.
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = Certificate::read(end_entity)
            .map_err(|why| report(RefusedCertificate { certificate: None, refusal: why.into() }))?;
        let check = || {
            certificate.key().check_supported()?;
            let intermediates = read_intermediates(intermediates)?;
            let purpose =
                if host.is_some() { CertificatePurpose::Server } else { CertificatePurpose::Client };
            self.authorities.check(&certificate, &intermediates, purpose, now)?;
            if let Some(host) = host {
                check_host(&certificate.names(), &host.to_str())?;
            }
            self.allowed.check(&certificate, &intermediates)
        };
        check().map_err(|refusal| {
            report(RefusedCertificate { certificate: Some(Arc::new(certificate)), refusal })
        })
    }
}

/// Errors: a certificate is malformed or has too large a key, even if no path needs it.
/// Source: Go crypto/tls/handshake_server.go (processCertsFromClient).
fn read_intermediates(all: &[CertificateDer<'_>]) -> Result<Vec<Certificate>, CertificateRefusal> {
    let read = |(index, der)| {
        let refused =
            |why: String| CertificateRefusal::Other(format!("certificate {} of the chain: {why}", index + 2));
        let certificate = Certificate::read(der).map_err(|why| refused(why.to_string()))?;
        if certificate.key().rsa_bits().is_some_and(|bits| bits > *RSA_BITS.end()) {
            return Err(refused(format!("RSA key larger than {} bits", RSA_BITS.end())));
        }
        Ok(certificate)
    };
    distinct(all).map(read).collect()
}

/// The names of which a certificate must contain one. If both lists are empty, every name is allowed.
///
/// Source: etcd 3.7.4 client/pkg/transport/listener.go (verifyCertificate).
#[derive(Clone, Debug, Default)]
pub struct Allowed {
    pub common_names: Vec<String>,
    pub hostnames: Vec<String>,
    /// Certificates that are refused even if their names are allowed.
    pub revoked: Option<Revoked>,
}

impl Allowed {
    fn check(
        &self,
        certificate: &Certificate,
        intermediates: &[Certificate],
    ) -> Result<(), CertificateRefusal> {
        let Allowed { common_names, hostnames, revoked } = self;
        if let Some(revoked) = revoked {
            let mut presented = std::iter::once(certificate).chain(intermediates);
            if let Some(listed) = presented.find(|it| revoked.contains(it)) {
                // The text is that of etcd.
                return Err(CertificateRefusal::Other(format!(
                    "transport: certificate serial {} revoked",
                    listed.serial_number()
                )));
            }
        }
        if common_names.is_empty() && hostnames.is_empty() {
            return Ok(());
        }
        let names = certificate.names();
        let CertificateNames { common_name, dns_names, ip_addresses } = &names;
        if common_names.contains(common_name) || hostnames.iter().any(|host| check_host(&names, host).is_ok())
        {
            return Ok(());
        }
        let why = if common_names.is_empty() {
            format!("none of its names {dns_names:?} {ip_addresses:?} is allowed")
        } else {
            format!("its common name {common_name:?} is not allowed")
        };
        Err(CertificateRefusal::Other(format!("client certificate authentication failed: {why}")))
    }
}

/// Checks the signature of a handshake with the key of a certificate.
fn check_signature(
    version: TlsVersion,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithm =
        SCHEMES.iter().find(|(scheme, _)| *scheme == signed.scheme).map(|(_, algorithm)| algorithm);
    // TLS 1.3 allows PKCS#1 only in certificates.
    let algorithm =
        algorithm.filter(|it| version == TlsVersion::Tls12 || !matches!(it, Algorithm::RsaPkcs1(_)));
    let algorithm = algorithm.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    let certificate = Certificate::read(certificate).map_err(|_| CertificateError::BadEncoding)?;
    match certificate.key().verify(algorithm, message, signed.signature()) {
        Ok(()) => Ok(HandshakeSignatureValid::assertion()),
        Err(_) => Err(CertificateError::BadSignature.into()),
    }
}

fn schemes() -> Vec<SignatureScheme> {
    SCHEMES.iter().map(|(scheme, _)| *scheme).collect()
}

/// The methods that check signatures, which are the same for servers and clients.
macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            check_signature(TlsVersion::Tls12, message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            check_signature(TlsVersion::Tls13, message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            schemes()
        }
    };
}

/// Checks the certificates of servers.
#[derive(Debug)]
pub struct ServerVerifier(Trust);

impl ServerVerifier {
    pub fn new(authorities: Authorities, allowed: Allowed) -> ServerVerifier {
        ServerVerifier(Trust { authorities, allowed })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.check(end_entity, intermediates, Some(server_name), now)?;
        Ok(ServerCertVerified::assertion())
    }

    check_signatures!();
}

/// Checks the certificates of clients, which must present one. The second field contains the names of the trusted
/// authorities.
#[derive(Debug)]
pub struct ClientVerifier(Trust, Vec<DistinguishedName>);

impl ClientVerifier {
    pub fn new(authorities: Authorities, allowed: Allowed) -> ClientVerifier {
        let subjects = authorities.subjects();
        ClientVerifier(Trust { authorities, allowed }, subjects)
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.1
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.check(end_entity, intermediates, None, now)?;
        Ok(ClientCertVerified::assertion())
    }

    check_signatures!();
}

/// Accepts any certificate of a server. Signatures are not checked either: that would be useless with an unknown
/// certificate.
#[derive(Debug)]
pub struct Unchecked;

impl ServerCertVerifier for Unchecked {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        schemes()
    }
}
