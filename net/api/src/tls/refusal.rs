//! The reasons to refuse a certificate. Each has a text for the log, and a TLS alert for the other side.

use std::cell::RefCell;
use std::fmt;
use std::io;
use std::sync::Arc;

use thiserror::Error;

use super::alert::with_go_text;
use super::certificate::name_constraints::NameError;
use super::certificate::{Certificate, ParseError, Time};
use super::public_key::SignatureError;
use super::rustls::{self, CertificateError};

/// Why a certificate is refused. The texts are those of Go, because users of etcd search for these.
/// Source: Go crypto/x509/verify.go, x509.go.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CertificateRefusal {
    #[error("x509: certificate has expired or is not yet valid: current time {now} is after {end}")]
    Expired { now: Time, end: Time },
    #[error("x509: certificate has expired or is not yet valid: current time {now} is before {start}")]
    NotYetValid { now: Time, start: Time },
    /// No trusted authority has signed the certificate. Contains an authority with the right name, if there is one.
    #[error("x509: certificate signed by unknown authority{}", hint(.0.as_deref()))]
    UnknownAuthority(Option<Box<Candidate>>),
    /// An authority in the path is not valid.
    #[error("{} (the certificate of the authority {:?})", .0.refusal, .0.name)]
    Authority(Box<Candidate>),
    #[error("x509: certificate specifies an incompatible key usage")]
    WrongPurpose,
    #[error("x509: unhandled critical extension")]
    UnhandledExtension,
    #[error("x509: invalid signature: parent certificate cannot sign this kind of certificate")]
    MayNotSign,
    #[error("x509: certificate is not authorized to sign other certificates")]
    NotAnAuthority,
    #[error("x509: too many intermediates for path length constraint")]
    TooManyIntermediates,
    #[error("x509: signature check attempts limit reached while verifying certificate chain")]
    TooManySignatures,
    #[error("x509: a root or intermediate certificate is not authorized to sign for this name: {0}")]
    NameNotAllowed(NameError),
    #[error(
        "x509: no valid chains built: the chain has invalid policies; issue the certificate with a policy that its \
         authorities allow"
    )]
    InvalidPolicies,
    #[error(transparent)]
    Malformed(#[from] ParseError),
    #[error(transparent)]
    Signature(#[from] SignatureError),
    /// The text contains the host, and the names that the certificate is valid for.
    #[error("{0}")]
    WrongHost(String),
    /// Any other reason, as a complete text.
    #[error("{0}")]
    Other(String),
}

/// An authority that is not valid, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub name: String,
    pub refusal: CertificateRefusal,
}

impl Candidate {
    pub fn new(authority: &Certificate, refusal: CertificateRefusal) -> Candidate {
        let name = match authority.subject().common_name() {
            "" => authority.subject().to_string(),
            common_name => common_name.to_owned(),
        };
        Candidate { name, refusal }
    }
}

fn hint(candidate: Option<&Candidate>) -> String {
    candidate.map_or_else(String::new, |Candidate { name, refusal }| {
        let why = refusal.to_string();
        format!(
            " (possibly because of {why:?} while trying to verify candidate authority certificate {name:?})"
        )
    })
}

/// Converts a refusal to the error that determines the TLS alert: `certificate expired`, `unknown certificate
/// authority`, or otherwise `bad certificate`.
/// Source: Go crypto/tls/handshake_server.go (processCertsFromClient).
impl From<&CertificateRefusal> for rustls::Error {
    fn from(refusal: &CertificateRefusal) -> rustls::Error {
        match refusal {
            CertificateRefusal::Expired { .. } => CertificateError::Expired,
            CertificateRefusal::NotYetValid { .. } => CertificateError::NotValidYet,
            CertificateRefusal::UnknownAuthority(_) => CertificateError::UnknownIssuer,
            CertificateRefusal::Authority(candidate) => return rustls::Error::from(&candidate.refusal),
            CertificateRefusal::WrongHost(_) => CertificateError::NotValidForName,
            _ => CertificateError::BadEncoding,
        }
        .into()
    }
}

/// A certificate that made a handshake fail.
#[derive(Clone, Debug)]
pub struct RefusedCertificate {
    /// `None`: it cannot be parsed.
    pub certificate: Option<Arc<Certificate>>,
    pub refusal: CertificateRefusal,
}

impl fmt::Display for RefusedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "tls: failed to verify certificate: {}", self.refusal)
    }
}

tokio::task_local! {
    /// The certificate that a verifier has refused during the current handshake. An error of rustls cannot contain it.
    static REFUSED: RefCell<Option<RefusedCertificate>>;
}

/// Passes a refused certificate to `run_handshake`, inside of which the verifier is called.
pub(super) fn report(refused: RefusedCertificate) -> rustls::Error {
    let error = rustls::Error::from(&refused.refusal);
    // A handshake outside of `run_handshake` has only the error of rustls.
    REFUSED.try_with(|slot| slot.replace(Some(refused))).ok();
    error
}

/// Performs a handshake. Returns its result, and the certificate that made it fail, if there is one.
pub(super) async fn run_handshake<T>(handshake: impl Future<Output = T>) -> (T, Option<RefusedCertificate>) {
    REFUSED
        .scope(RefCell::new(None), async {
            let result = handshake.await;
            (result, REFUSED.with(|slot| slot.take()))
        })
        .await
}

/// Performs a client's handshake. Errors: the texts are those of Go. If a certificate was refused, its subject, issuer
/// and dates are added.
pub async fn with_explained_errors<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let (result, refused) = run_handshake(handshake).await;
    result.map_err(|error| {
        let Some(refused) = refused else { return with_go_text(error) };
        let certificate = refused.certificate.as_ref().map_or_else(String::new, |it| {
            let subject = it.subject();
            let issuer = it.issuer();
            let serial = it.serial_number();
            let (start, end) = (it.not_before(), it.not_after());
            format!(
                " [subject {subject}, issuer {issuer}, serial number {serial}, valid from {start} to {end}]"
            )
        });
        io::Error::new(error.kind(), format!("{refused}{certificate}"))
    })
}
