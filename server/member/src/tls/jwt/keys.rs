//! Reads keys of JSON web tokens in the formats that etcd accepts.
//!
//! Source: etcd 3.7.4 server/auth/options.go (rsaKey, ecKey, edKey, hmacKey).

use holdfast_api::tls::rustls::SignatureAlgorithm;
use holdfast_api::tls::rustls::crypto::ring::sign::any_supported_type;
use holdfast_api::tls::rustls::pki_types::PrivateKeyDer;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use pkcs8::der::{Decode, Encode};
use pkcs8::spki::{AlgorithmIdentifier, SubjectPublicKeyInfoRef};
use pkcs8::{ObjectIdentifier, PrivateKeyInfo};

const EC_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
const P384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");

/// Why a file has no key for the chosen method.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error(transparent)]
    File(holdfast_api::tls::TlsSetupError),
    #[error(transparent)]
    Sign(holdfast_net::tokens::SignError),
    /// The public key cannot be parsed.
    #[error("{0}")]
    Unusable(String),
    /// ring does not report why it rejects a key.
    #[error(
        "this key cannot be used; supported are RSA of 2048 to 4096 bits, ECDSA P-256 and P-384, Ed25519, and P-521 \
         with ES512"
    )]
    Unsupported,
    #[error("it is a key of {found}, not of {expected}")]
    OtherAlgorithm { found: String, expected: String },
    #[error("it is not a key of ECDSA P-521")]
    NotP521,
    #[error("its public key is unknown")]
    UnknownPublicKey,
    #[error("it has neither a public key nor a certificate")]
    NoPublicKey,
    #[error("this is a private key")]
    Private,
    #[error(transparent)]
    Der(#[from] pkcs8::der::Error),
    #[error(transparent)]
    Pem(#[from] jsonwebtoken::errors::Error),
}

/// Reads a private key, and derives its public key.
/// Errors: the key does not match the algorithm, or is not supported.
pub fn pair(
    algorithm: Algorithm,
    key: &PrivateKeyDer<'static>,
) -> Result<(EncodingKey, DecodingKey), KeyError> {
    let loaded = any_supported_type(key).map_err(|_| KeyError::Unsupported)?;
    let kind = kind(algorithm);
    if loaded.algorithm() != kind {
        return Err(KeyError::OtherAlgorithm {
            found: format!("{:?}", loaded.algorithm()),
            expected: format!("{kind:?}"),
        });
    }
    let public = loaded.public_key().ok_or(KeyError::UnknownPublicKey)?;
    let public = SubjectPublicKeyInfoRef::from_der(&public)?;
    let public = public.subject_public_key.raw_bytes();
    let private = content(algorithm, key)?;
    Ok(match kind {
        SignatureAlgorithm::RSA => (EncodingKey::from_rsa_der(&private), DecodingKey::from_rsa_der(public)),
        SignatureAlgorithm::ECDSA => (EncodingKey::from_ec_der(&private), DecodingKey::from_ec_der(public)),
        _ => (EncodingKey::from_ed_der(&private), DecodingKey::from_ed_der(public)),
    })
}

/// Reads a public key or a certificate.
/// Errors: the file has neither, or the key does not match the algorithm.
pub fn public(algorithm: Algorithm, pem: &[u8]) -> Result<DecodingKey, KeyError> {
    if String::from_utf8_lossy(pem).contains("PRIVATE KEY-----") {
        return Err(KeyError::Private);
    }
    let read = match kind(algorithm) {
        SignatureAlgorithm::RSA => DecodingKey::from_rsa_pem(pem),
        SignatureAlgorithm::ECDSA => DecodingKey::from_ec_pem(pem),
        _ => DecodingKey::from_ed_pem(pem),
    };
    Ok(read?)
}

fn kind(algorithm: Algorithm) -> SignatureAlgorithm {
    match algorithm {
        Algorithm::ES256 | Algorithm::ES384 => SignatureAlgorithm::ECDSA,
        Algorithm::EdDSA => SignatureAlgorithm::ED25519,
        _ => SignatureAlgorithm::RSA,
    }
}

/// Returns the private key in the encoding that `jsonwebtoken` expects: PKCS#1 for RSA, PKCS#8 for other keys.
fn content(algorithm: Algorithm, key: &PrivateKeyDer<'static>) -> pkcs8::der::Result<Vec<u8>> {
    match key {
        PrivateKeyDer::Pkcs8(key) if kind(algorithm) == SignatureAlgorithm::RSA => {
            let info = PrivateKeyInfo::from_der(key.secret_pkcs8_der())?;
            Ok(info.private_key.to_vec())
        }
        // `openssl ecparam -genkey` writes keys in this format.
        PrivateKeyDer::Sec1(key) => {
            let curve = if algorithm == Algorithm::ES384 { &P384 } else { &P256 };
            let algorithm = AlgorithmIdentifier { oid: EC_KEY, parameters: Some(curve.into()) };
            PrivateKeyInfo::new(algorithm, key.secret_sec1_der()).to_der()
        }
        other => Ok(other.secret_der().to_vec()),
    }
}
