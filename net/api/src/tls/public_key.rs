//! Public keys, and the verification of their signatures in certificates and handshakes.
//!
//! ring verifies the algorithms that it has, because it is faster. RustCrypto verifies the other kinds of ECDSA.
//!
//! Source: Go crypto/x509/parser.go (parsePublicKey), x509.go (getSignatureAlgorithmFromAI, checkSignature).

use std::fmt;
use std::ops::RangeInclusive;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use thiserror::Error;

use super::certificate::ParseError;
use super::certificate::reader::{DerReader, INTEGER, Identifier, NULL, constructed, is_negative};

/// The sizes of RSA keys whose signatures are verified. The maximum is that of Go's crypto/tls.
pub const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

/// The key in a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PublicKey {
    /// Shape: the modulus is big-endian, without leading zero bytes.
    Rsa {
        modulus: Vec<u8>,
        exponent: i64,
    },
    /// Shape: an uncompressed point that is on the curve.
    Ecdsa(Curve, Vec<u8>),
    Ed25519(Vec<u8>),
    /// A key that verifies no signature, with the object identifier of its algorithm.
    Unknown(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Curve {
    P224,
    P256,
    P384,
    P521,
}

/// The algorithm of a signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Algorithm {
    RsaPkcs1(Hash),
    RsaPss(Hash),
    Ecdsa(Hash),
    Ed25519,
    /// An algorithm with SHA-1 or MD5, and its name in Go.
    Insecure(&'static str),
    /// Any other algorithm, and its object identifier.
    Unknown(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// Why a signature is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SignatureError {
    #[error("x509: cannot verify signature: insecure algorithm {0}; sign with SHA-256")]
    Insecure(&'static str),
    #[error(
        "x509: cannot verify signature: algorithm unimplemented ({0}); sign with SHA-256, SHA-384 or SHA-512, and \
         with RSA-PSS use a salt as long as the digest"
    )]
    UnknownAlgorithm(String),
    #[error("x509: the certificate's key is {0}; supported are RSA of 2048 to 8192 bits, ECDSA and Ed25519")]
    UnsupportedKey(String),
    #[error("x509: the authority has not created the signature")]
    Wrong,
}

/// Evaluates an expression in which `$library` is the crate of a curve. The crates have no common type for keys.
macro_rules! with_curve {
    ($curve:expr, $library:ident => $expression:expr) => {
        match $curve {
            Curve::P224 => {
                use p224 as $library;
                $expression
            }
            Curve::P256 => {
                use p256 as $library;
                $expression
            }
            Curve::P384 => {
                use p384 as $library;
                $expression
            }
            Curve::P521 => {
                use p521 as $library;
                $expression
            }
        }
    };
}

impl PublicKey {
    /// Reads a `SubjectPublicKeyInfo`, as in a certificate or a PEM block `PUBLIC KEY`.
    pub fn read(der: &[u8]) -> Result<PublicKey, ParseError> {
        let fields = DerReader(der).sequence().and_then(|mut it| it.identifier().zip(it.bytes_of_bits()));
        let (Identifier { oid, parameters }, key) = fields.ok_or(ParseError::Malformed("public key"))?;
        match oid.as_str() {
            "1.2.840.113549.1.1.1" => {
                read_rsa(key).filter(|_| parameters == NULL).ok_or(ParseError::Malformed("RSA public key"))
            }
            "1.2.840.10045.2.1" => read_ecdsa(parameters, key),
            "1.3.101.112" if parameters.is_empty() && key.len() == 32 => Ok(PublicKey::Ed25519(key.to_vec())),
            "1.3.101.112" => Err(ParseError::Malformed("Ed25519 public key")),
            _ => Ok(PublicKey::Unknown(oid)),
        }
    }

    /// `None`: the key is not an RSA key.
    pub(super) fn rsa_bits(&self) -> Option<usize> {
        let PublicKey::Rsa { modulus, .. } = self else { return None };
        Some(modulus.len() * 8 - modulus.first()?.leading_zeros() as usize)
    }

    /// Errors: signatures of such a key cannot be verified.
    pub(super) fn check_supported(&self) -> Result<(), SignatureError> {
        let is_supported = match self {
            // ring counts whole bytes, and allows larger exponents than Go.
            PublicKey::Rsa { modulus, exponent } => {
                RSA_BITS.contains(&(modulus.len() * 8)) && i32::try_from(*exponent).is_ok()
            }
            PublicKey::Ecdsa(..) | PublicKey::Ed25519(_) => true,
            PublicKey::Unknown(_) => false,
        };
        if is_supported { Ok(()) } else { Err(SignatureError::UnsupportedKey(self.to_string())) }
    }

    pub(super) fn verify(
        &self,
        algorithm: &Algorithm,
        message: &[u8],
        signed: &[u8],
    ) -> Result<(), SignatureError> {
        self.check_supported()?;
        let is_valid = match (self, algorithm) {
            (_, Algorithm::Insecure(name)) => return Err(SignatureError::Insecure(name)),
            (_, Algorithm::Unknown(oid)) => return Err(SignatureError::UnknownAlgorithm(oid.clone())),
            (PublicKey::Rsa { modulus, exponent }, _) => {
                algorithm.rsa_parameters().is_some_and(|parameters| {
                    let e = &exponent.to_be_bytes()[exponent.leading_zeros() as usize / 8..];
                    RsaPublicKeyComponents { n: &modulus[..], e }.verify(parameters, message, signed).is_ok()
                })
            }
            (PublicKey::Ecdsa(curve, point), Algorithm::Ecdsa(hash)) => {
                is_ecdsa_signature(*curve, point, *hash, message, signed)
            }
            (PublicKey::Ed25519(key), Algorithm::Ed25519) => {
                UnparsedPublicKey::new(&signature::ED25519, key).verify(message, signed).is_ok()
            }
            _ => false,
        };
        if is_valid { Ok(()) } else { Err(SignatureError::Wrong) }
    }
}

/// The algorithm and the size of the key, for error messages.
impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PublicKey::Rsa { exponent, .. } => {
                write!(f, "RSA of {} bits with the exponent {exponent}", self.rsa_bits().unwrap_or(0))
            }
            PublicKey::Ecdsa(curve, _) => f.write_str(match curve {
                Curve::P224 => "ECDSA P-224",
                Curve::P256 => "ECDSA P-256",
                Curve::P384 => "ECDSA P-384",
                Curve::P521 => "ECDSA P-521",
            }),
            PublicKey::Ed25519(_) => f.write_str("Ed25519"),
            PublicKey::Unknown(oid) => write!(f, "an unknown kind of key ({oid})"),
        }
    }
}

impl Algorithm {
    pub fn of_certificate(identifier: &Identifier<'_>) -> Algorithm {
        let unknown = || Algorithm::Unknown(identifier.oid.clone());
        match identifier.oid.as_str() {
            "1.2.840.113549.1.1.4" => Algorithm::Insecure("MD5-RSA"),
            "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => Algorithm::Insecure("SHA1-RSA"),
            "1.2.840.113549.1.1.10" => {
                pss_hash(identifier.parameters).map_or_else(unknown, Algorithm::RsaPss)
            }
            "1.2.840.113549.1.1.11" => Algorithm::RsaPkcs1(Hash::Sha256),
            "1.2.840.113549.1.1.12" => Algorithm::RsaPkcs1(Hash::Sha384),
            "1.2.840.113549.1.1.13" => Algorithm::RsaPkcs1(Hash::Sha512),
            "1.2.840.10045.4.1" => Algorithm::Insecure("ECDSA-SHA1"),
            "1.2.840.10045.4.3.2" => Algorithm::Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Algorithm::Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Algorithm::Ecdsa(Hash::Sha512),
            "1.3.101.112" if identifier.parameters.is_empty() => Algorithm::Ed25519,
            _ => unknown(),
        }
    }

    fn rsa_parameters(&self) -> Option<&'static signature::RsaParameters> {
        match self {
            Algorithm::RsaPkcs1(Hash::Sha256) => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RsaPkcs1(Hash::Sha384) => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RsaPkcs1(Hash::Sha512) => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::RsaPss(Hash::Sha256) => Some(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::RsaPss(Hash::Sha384) => Some(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::RsaPss(Hash::Sha512) => Some(&signature::RSA_PSS_2048_8192_SHA512),
            _ => None,
        }
    }
}

impl Hash {
    fn read(reader: &mut DerReader<'_>) -> Option<Hash> {
        let identifier =
            reader.identifier().filter(|it| it.parameters.is_empty() || it.parameters == NULL)?;
        match identifier.oid.as_str() {
            "2.16.840.1.101.3.4.2.1" => Some(Hash::Sha256),
            "2.16.840.1.101.3.4.2.2" => Some(Hash::Sha384),
            "2.16.840.1.101.3.4.2.3" => Some(Hash::Sha512),
            _ => None,
        }
    }

    fn algorithm(self) -> &'static digest::Algorithm {
        match self {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        }
    }
}

/// Reads the parameters of RSA-PSS. `None`: the mask has another hash than the message, or the salt is not as long as
/// the digest.
fn pss_hash(parameters: &[u8]) -> Option<Hash> {
    const MGF1: &str = "1.2.840.113549.1.1.8";
    let mut fields = DerReader(parameters).sequence()?;
    let hash = Hash::read(&mut fields.nested(constructed(0))?)?;
    let mask = fields.nested(constructed(1))?.identifier().filter(|mask| mask.oid == MGF1)?;
    let mask_hash = Hash::read(&mut DerReader(mask.parameters))?;
    let salt_bytes = usize::try_from(fields.nested(constructed(2))?.i64(INTEGER)?).ok()?;
    let trailer =
        fields.optional(constructed(3), |fields, tag| fields.nested(tag)?.i64(INTEGER))?.unwrap_or(1);
    (mask_hash == hash && salt_bytes == hash.algorithm().output_len() && trailer == 1).then_some(hash)
}

fn read_rsa(key: &[u8]) -> Option<PublicKey> {
    let mut fields = DerReader(key).sequence()?;
    let modulus = fields.integer(INTEGER).filter(|modulus| !is_negative(modulus))?;
    let modulus = modulus.strip_prefix(&[0]).unwrap_or(modulus).to_vec();
    let exponent = fields.i64(INTEGER)?;
    (!modulus.is_empty() && exponent > 0).then_some(PublicKey::Rsa { modulus, exponent })
}

fn read_ecdsa(parameters: &[u8], point: &[u8]) -> Result<PublicKey, ParseError> {
    const UNCOMPRESSED: u8 = 4;
    let oid = DerReader(parameters).oid().ok_or(ParseError::Malformed("ECDSA parameters"))?;
    let curve = match oid.as_str() {
        "1.3.132.0.33" => Curve::P224,
        "1.2.840.10045.3.1.7" => Curve::P256,
        "1.3.132.0.34" => Curve::P384,
        "1.3.132.0.35" => Curve::P521,
        _ => return Err(ParseError::UnsupportedCurve(oid)),
    };
    let is_valid = point.first() == Some(&UNCOMPRESSED)
        && with_curve!(curve, library => library::PublicKey::from_sec1_bytes(point).is_ok());
    is_valid.then(|| PublicKey::Ecdsa(curve, point.to_vec())).ok_or(ParseError::Malformed("ECDSA public key"))
}

fn is_ecdsa_signature(curve: Curve, point: &[u8], hash: Hash, message: &[u8], signed: &[u8]) -> bool {
    let by_ring = |algorithm: &'static dyn VerificationAlgorithm| {
        UnparsedPublicKey::new(algorithm, point).verify(message, signed).is_ok()
    };
    match (curve, hash) {
        (Curve::P256, Hash::Sha256) => by_ring(&signature::ECDSA_P256_SHA256_ASN1),
        (Curve::P256, Hash::Sha384) => by_ring(&signature::ECDSA_P256_SHA384_ASN1),
        (Curve::P384, Hash::Sha256) => by_ring(&signature::ECDSA_P384_SHA256_ASN1),
        (Curve::P384, Hash::Sha384) => by_ring(&signature::ECDSA_P384_SHA384_ASN1),
        _ => {
            // The library refuses a digest of less than half a coordinate. Leading zeros do not change its value.
            let mut prehash = vec![0; (point.len() / 2).saturating_sub(hash.algorithm().output_len())];
            prehash.extend(digest::digest(hash.algorithm(), message).as_ref());
            with_curve!(curve, library => library::ecdsa::VerifyingKey::from_sec1_bytes(point)
                .and_then(|key| key.verify_prehash(&prehash, &library::ecdsa::Signature::from_der(signed)?))
                .is_ok())
        }
    }
}
