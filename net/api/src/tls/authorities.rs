//! Trusted authorities, and the validation of certificates with them.

use std::collections::BTreeSet;

use super::certificate::{Certificate, Time};
use super::error::{TlsFileFault, TlsSetupError};
use super::files;
use super::path::{CertificatePurpose, Search};
use super::refusal::CertificateRefusal;
use super::rustls::DistinguishedName;
use super::rustls::pki_types::{CertificateDer, UnixTime};

/// A list of trusted authorities. A server or client is also trusted if its own certificate is in the list.
#[derive(Clone, Debug, Default)]
pub struct Authorities(Vec<Certificate>);

impl Authorities {
    /// Reads all certificates of a file. Errors: the file cannot be read, or has an invalid certificate; in one line.
    pub fn read(path: &str) -> Result<Authorities, TlsSetupError> {
        let all = files::certificates(path)?;
        let read = |(index, der)| {
            Certificate::read(der)
                .map_err(|error| TlsFileFault::Authority { number: index + 1, error }.in_file(path))
        };
        distinct(&all).map(read).collect::<Result<_, _>>().map(Authorities)
    }

    pub fn of(certificates: Vec<Certificate>) -> Authorities {
        Authorities(certificates)
    }

    /// The authorities that all programs on this machine trust. If there are none, no certificate is trusted.
    pub fn of_system() -> Authorities {
        // A certificate that cannot be parsed is ignored, since the other ones can still be used.
        let all = files::system_certificates();
        Authorities(distinct(&all).filter_map(|(_, der)| Certificate::read(der).ok()).collect())
    }

    /// The names of the authorities, which a server sends to its clients. Some clients choose their certificate by
    /// them.
    pub fn subjects(&self) -> Vec<DistinguishedName> {
        self.0.iter().map(|authority| DistinguishedName::from(authority.subject().der().to_vec())).collect()
    }

    /// Checks that one of these authorities has signed a certificate, directly or through intermediates, and that it is
    /// valid for its purpose.
    pub(super) fn check(
        &self,
        certificate: &Certificate,
        intermediates: &[Certificate],
        purpose: CertificatePurpose,
        now: UnixTime,
    ) -> Result<(), CertificateRefusal> {
        let now = Time(i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        Search { roots: &self.0, intermediates, purpose, now }.find(certificate)
    }
}

/// Returns each certificate once, with its index. Copies would use up the attempts of a search.
pub(super) fn distinct<'a>(
    all: &'a [CertificateDer<'a>],
) -> impl Iterator<Item = (usize, &'a CertificateDer<'a>)> {
    let mut seen = BTreeSet::<&[u8]>::new();
    all.iter().enumerate().filter(move |(_, der)| seen.insert(*der))
}
