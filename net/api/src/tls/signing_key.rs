//! Private keys that sign handshakes. ring signs with all of them except those of P-521.

use std::fmt;
use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::{Signature, VerifyingKey};
use pkcs8::PrivateKeyInfo;

use super::rustls::crypto::ring::sign::any_supported_type;
use super::rustls::pki_types::{PrivateKeyDer, PrivateSec1KeyDer, SubjectPublicKeyInfoDer, alg_id};
use super::rustls::sign::{Signer, SigningKey, public_key_to_spki};
use super::rustls::{Error, SignatureAlgorithm, SignatureScheme};

/// The end of an error message about a key that `load` refuses.
pub const SUPPORTED_KEYS: &str =
    "supported are RSA of 2048 to 4096 bits, ECDSA P-256, P-384 and P-521, and Ed25519";

/// `None`: the key is malformed, or of a kind that is not supported.
pub fn load(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    if let Ok(key) = any_supported_type(key) {
        return Some(key);
    }
    // ring refuses a file that lacks the public key, as those of Java do. Encoding the key again adds it. The size of a
    // key shows its curve, so the smaller curves are tried first.
    let sec1 = sec1(key)?;
    let complete = p256::SecretKey::from_sec1_der(sec1)
        .map(|key| key.to_sec1_der())
        .or_else(|_| p384::SecretKey::from_sec1_der(sec1).map(|key| key.to_sec1_der()));
    match complete {
        Ok(complete) => any_supported_type(&PrivateSec1KeyDer::from(complete.ok()?.as_slice()).into()).ok(),
        Err(_) => Some(Arc::new(P521Key(p521_key(key)?))),
    }
}

/// `None`: the key is not one of P-521.
pub fn p521_key(key: &PrivateKeyDer<'_>) -> Option<p521::ecdsa::SigningKey> {
    let secret = p521::SecretKey::from_sec1_der(sec1(key)?).ok()?;
    p521::ecdsa::SigningKey::from_bytes(&secret.to_bytes()).ok()
}

/// The encoding of an ECDSA key in SEC1, which PKCS#8 wraps.
fn sec1<'a>(key: &'a PrivateKeyDer<'_>) -> Option<&'a [u8]> {
    match key {
        PrivateKeyDer::Sec1(key) => Some(key.secret_sec1_der()),
        PrivateKeyDer::Pkcs8(key) => Some(PrivateKeyInfo::try_from(key.secret_pkcs8_der()).ok()?.private_key),
        _ => None,
    }
}

#[derive(Clone)]
struct P521Key(p521::ecdsa::SigningKey);

impl fmt::Debug for P521Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("P521Key")
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) { Some(Box::new(self.clone())) } else { None }
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, VerifyingKey::from(&self.0).to_encoded_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Signature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
