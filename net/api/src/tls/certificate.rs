//! Parses certificates, and accepts the same encodings as Go's crypto/x509.
//!
//! Source: Go crypto/x509/parser.go (parseCertificate).

use std::net::IpAddr;

use extensions::Extensions;
use reader::{DerReader, INTEGER, constructed, is_negative, primitive};
pub use subject::DistinguishedName;
use thiserror::Error;
pub use time::Time;

use super::public_key::{Algorithm, PublicKey, SignatureError};
use super::rustls::pki_types::CertificateDer;

pub(super) mod extensions;
pub(super) mod name_constraints;
pub(super) mod reader;
mod subject;
mod syntax;
mod time;

/// A parsed certificate. Neither its signature nor its fields have been verified.
#[derive(Clone, Debug)]
pub struct Certificate {
    der: CertificateDer<'static>,
    /// Versions 1 and 2 cannot have extensions. `openssl x509 -req` creates version 1 by default.
    pub(super) is_version_3: bool,
    serial_number: Vec<u8>,
    issuer: DistinguishedName,
    not_before: Time,
    not_after: Time,
    subject: DistinguishedName,
    key: PublicKey,
    pub(super) extensions: Extensions,
    /// The part of `der` that the issuer has signed.
    signed: Vec<u8>,
    algorithm: Algorithm,
    signature: Vec<u8>,
}

/// Why bytes are not a certificate. The texts begin like those of Go.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ParseError {
    #[error("x509: malformed {0}")]
    Malformed(&'static str),
    #[error("x509: negative serial number; issue the certificate again with a positive one")]
    NegativeSerialNumber,
    #[error("x509: inner and outer signature algorithm identifiers don't match")]
    DifferentAlgorithms,
    #[error("x509: unsupported elliptic curve {0}; issue the certificate for a key of P-256, P-384 or P-521")]
    UnsupportedCurve(String),
    #[error("x509: certificate contains duplicate extension with OID {0:?}; issue it again with only one")]
    DuplicateExtension(String),
    #[error("x509: invalid {0}; correct this extension and issue the certificate again")]
    InvalidExtension(&'static str),
    #[error("x509: {0} incorrectly marked critical; issue the certificate again without the mark")]
    Critical(&'static str),
}

/// The names in a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateNames {
    /// Empty if the certificate has none.
    pub common_name: String,
    pub dns_names: Vec<String>,
    pub ip_addresses: Vec<IpAddr>,
}

impl CertificateNames {
    /// `None`: the certificate cannot be parsed.
    pub fn of(der: &CertificateDer<'_>) -> Option<CertificateNames> {
        Certificate::read(der).ok().map(|certificate| certificate.names())
    }
}

impl Certificate {
    pub fn read(der: &CertificateDer<'_>) -> Result<Certificate, ParseError> {
        use ParseError::Malformed;
        let (signed, mut algorithm, signature) = split(der).ok_or(Malformed("certificate"))?;
        let mut fields = DerReader(signed).sequence().ok_or(Malformed("tbs certificate"))?;
        let version = read_version(&mut fields).ok_or(Malformed("version"))?;
        let serial_number = fields.integer(INTEGER).ok_or(Malformed("serial number"))?;
        if is_negative(serial_number) {
            return Err(ParseError::NegativeSerialNumber);
        }
        if fields.whole() != Some(algorithm.0) {
            return Err(ParseError::DifferentAlgorithms);
        }
        let algorithm = algorithm.identifier().ok_or(Malformed("signature algorithm identifier"))?;
        let issuer = DistinguishedName::read(&mut fields).ok_or(Malformed("issuer"))?;
        let validity = fields.sequence().and_then(|mut it| Time::read(&mut it).zip(Time::read(&mut it)));
        let (not_before, not_after) = validity.ok_or(Malformed("validity"))?;
        let subject = DistinguishedName::read(&mut fields).ok_or(Malformed("subject"))?;
        let key = PublicKey::read(fields.whole().ok_or(Malformed("public key"))?)?;
        let extensions = find_extensions(fields, version).ok_or(Malformed("extensions"))?;
        Ok(Certificate {
            der: der.clone().into_owned(),
            is_version_3: version == 3,
            serial_number: serial_number.to_vec(),
            issuer,
            not_before,
            not_after,
            subject,
            key,
            extensions: extensions.map(Extensions::read).transpose()?.unwrap_or_default(),
            signed: signed.to_vec(),
            algorithm: Algorithm::of_certificate(&algorithm),
            signature: signature.to_vec(),
        })
    }

    pub fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    pub fn subject(&self) -> &DistinguishedName {
        &self.subject
    }

    pub fn issuer(&self) -> &DistinguishedName {
        &self.issuer
    }

    /// The serial number in lower-case hexadecimal. `openssl x509 -serial` prints it in upper case.
    pub fn serial_number(&self) -> String {
        hex(&self.serial_number)
    }

    pub fn not_before(&self) -> Time {
        self.not_before
    }

    pub fn not_after(&self) -> Time {
        self.not_after
    }

    pub fn key(&self) -> &PublicKey {
        &self.key
    }

    /// An IPv4 address in the form of IPv6 is returned as IPv4, since Go treats the two as equal.
    pub fn names(&self) -> CertificateNames {
        let alternatives = self.extensions.alternative_names.clone().unwrap_or_default();
        CertificateNames {
            common_name: self.subject.common_name().to_owned(),
            dns_names: alternatives.dns_names,
            ip_addresses: alternatives.ip_addresses.iter().map(IpAddr::to_canonical).collect(),
        }
    }

    /// Checks that the key of `issuer` has signed this certificate.
    pub fn check_signature(&self, issuer: &Certificate) -> Result<(), SignatureError> {
        issuer.key.verify(&self.algorithm, &self.signed, &self.signature)
    }
}

/// Returns the signed part of a certificate, the algorithm of its signature, and the signature.
fn split(der: &[u8]) -> Option<(&[u8], DerReader<'_>, &[u8])> {
    let mut input = DerReader(der);
    let mut parts = input.sequence().filter(|_| input.is_empty())?;
    Some((parts.whole()?, DerReader(parts.whole()?), parts.bytes_of_bits()?))
}

/// Returns 1, 2 or 3. The encoding counts from 0.
fn read_version(fields: &mut DerReader<'_>) -> Option<i64> {
    let encoded =
        fields.optional(constructed(0), |fields, tag| fields.nested(tag)?.i64(INTEGER))?.unwrap_or(0);
    (0..3).contains(&encoded).then(|| encoded + 1)
}

/// Skips the unique identifiers, which follow the key. `Some(None)`: the certificate has no extensions.
fn find_extensions(mut fields: DerReader<'_>, version: i64) -> Option<Option<DerReader<'_>>> {
    if version >= 2 {
        fields.optional(primitive(1), DerReader::contents)?;
        fields.optional(primitive(2), DerReader::contents)?;
    }
    if version == 3 { fields.optional(constructed(3), DerReader::nested) } else { Some(None) }
}

/// Formats a number in hexadecimal, with two digits for each byte and without leading zero bytes.
pub fn hex(number: &[u8]) -> String {
    let start = number.iter().position(|byte| *byte != 0).unwrap_or(number.len().saturating_sub(1));
    number[start..].iter().map(|byte| format!("{byte:02x}")).collect()
}
