//! Certificate revocation lists.
//!
//! As in etcd, only serial numbers are compared. The signature and the dates of the list are not checked, since the
//! file is trusted.
//!
//! Source: etcd 3.7.4 client/pkg/transport/listener_tls.go (checkCRL).

use std::collections::BTreeSet;

use super::certificate::reader::{DerReader, INTEGER, SEQUENCE, constructed};
use super::certificate::{Certificate, Time, hex};
use super::error::{TlsFileFault, TlsSetupError};
use super::files;
use super::rustls::pki_types::CertificateRevocationListDer;
use super::rustls::pki_types::pem::PemObject;

/// The serial numbers of revoked certificates, in hexadecimal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revoked(BTreeSet<String>);

impl Revoked {
    /// Reads one list in DER, as etcd does, or any number of lists in PEM.
    /// Errors: the file cannot be read or is not a CRL, in one line.
    pub fn read(path: &str) -> Result<Revoked, TlsSetupError> {
        Revoked::parse(path, &files::read(path)?)
    }

    /// Like `read`, with the contents of the file.
    pub fn parse(path: &str, bytes: &[u8]) -> Result<Revoked, TlsSetupError> {
        let lists: Result<Vec<CertificateRevocationListDer<'_>>, _> =
            CertificateRevocationListDer::pem_slice_iter(files::pem_text(bytes).as_bytes()).collect();
        let mut lists = lists.map_err(|error| TlsFileFault::Pem(error).in_file(path))?;
        if lists.is_empty() {
            lists.push(CertificateRevocationListDer::from(bytes));
        }
        let mut revoked = Revoked::default();
        for list in &lists {
            let serials = serial_numbers(list);
            revoked.0.extend(serials.ok_or_else(|| TlsFileFault::NoRevocationList.in_file(path))?);
        }
        Ok(revoked)
    }

    pub fn contains(&self, certificate: &Certificate) -> bool {
        self.0.contains(&certificate.serial_number())
    }
}

/// Shape of the signed part of a list: version, algorithm, issuer, one or two dates, then entries and extensions, which
/// may both be absent.
fn serial_numbers(list: &[u8]) -> Option<Vec<String>> {
    let mut input = DerReader(list);
    // A second list in the file would be ignored, and its certificates accepted.
    let mut fields = input.sequence().filter(|_| input.is_empty())?.sequence()?;
    fields.integer(INTEGER)?;
    fields.identifier()?;
    fields.sequence()?;
    Time::read(&mut fields)?;
    let mut after_next_update = fields;
    if Time::read(&mut after_next_update).is_some() {
        fields = after_next_update;
    }
    let entries = fields.optional(SEQUENCE, DerReader::nested)?.unwrap_or(DerReader(&[]));
    fields.optional(constructed(0), DerReader::contents).filter(|_| fields.is_empty())?;
    entries.list(|entries| entries.sequence()?.integer(INTEGER).map(hex))
}
