//! Tokens that are signed with ES512, which `jsonwebtoken` lacks.
//!
//! Shape: a header, the claims and the signature of both, each in base64, with dots between them (RFC 7515).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_api::tls::certificate::Certificate;
use holdfast_api::tls::public_key::{Curve, PublicKey};
use holdfast_api::tls::rustls::pki_types::pem::PemObject;
use holdfast_api::tls::rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use holdfast_api::tls::signing_key::p521_key;
use jsonwebtoken::errors::{ErrorKind, Result as TokenResult};
use p521::ecdsa::Signature;
use p521::ecdsa::signature::{Signer, Verifier};
pub use p521::ecdsa::{SigningKey, VerifyingKey};
use serde_json::{Value, json};

use super::KeyError;

pub const METHOD: &str = "ES512";

pub fn encode(claims: &Value, key: &SigningKey) -> TokenResult<String> {
    let header = json!({ "alg": METHOD, "typ": "JWT" });
    let signed = [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature: Signature = key.try_sign(signed.as_bytes()).map_err(|_| ErrorKind::InvalidEcdsaKey)?;
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.to_bytes())))
}

/// Verifies the signature, and returns the claims.
pub fn decode(token: &str, key: &VerifyingKey) -> TokenResult<Value> {
    let (signed, signature) = token.rsplit_once('.').ok_or(ErrorKind::InvalidToken)?;
    let (header, claims) = signed.split_once('.').ok_or(ErrorKind::InvalidToken)?;
    Signature::from_slice(&URL_SAFE_NO_PAD.decode(signature)?)
        .and_then(|signature| key.verify(signed.as_bytes(), &signature))
        .map_err(|_| ErrorKind::InvalidSignature)?;
    let parse =
        |part: &str| -> TokenResult<Value> { Ok(serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part)?)?) };
    if parse(header)?["alg"] != METHOD {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    parse(claims)
}

/// Reads a private key, and derives its public key.
pub fn pair(key: &PrivateKeyDer<'static>) -> Result<(SigningKey, VerifyingKey), KeyError> {
    let signing_key = p521_key(key).ok_or(KeyError::NotP521)?;
    let verifying_key = VerifyingKey::from(&signing_key);
    Ok((signing_key, verifying_key))
}

/// Reads a public key or a certificate.
pub fn public(pem: &[u8]) -> Result<VerifyingKey, KeyError> {
    let key = match (SubjectPublicKeyInfoDer::from_pem_slice(pem), CertificateDer::from_pem_slice(pem)) {
        (Ok(key), _) => PublicKey::read(&key),
        (_, Ok(certificate)) => Certificate::read(&certificate).map(|it| it.key().clone()),
        _ => return Err(KeyError::NoPublicKey),
    };
    match key.map_err(|error| KeyError::Unusable(error.to_string()))? {
        PublicKey::Ecdsa(Curve::P521, point) => {
            VerifyingKey::from_sec1_bytes(&point).map_err(|error| KeyError::Unusable(error.to_string()))
        }
        other => {
            Err(KeyError::OtherAlgorithm { found: other.to_string(), expected: "ECDSA P-521".to_owned() })
        }
    }
}
