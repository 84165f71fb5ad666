//! A fixed key of each kind, and the signatures of certificates with it.

use std::sync::{Arc, LazyLock};

use holdfast_net::tls::rustls::SignatureScheme;
use holdfast_net::tls::rustls::pki_types::PrivateKeyDer;
use holdfast_net::tls::rustls::pki_types::pem::PemObject;
use holdfast_net::tls::rustls::sign::SigningKey;
use holdfast_net::tls::signing_key;
use p521::ecdsa::signature::hazmat::PrehashSigner;
use ring::digest;

use super::draft::{oid, sequence};
use super::{pem, wrap};

const RSA: &[u8] = include_bytes!("../../../server/member/src/tls/testdata/rsa.pem");
const EC_KEY: &str = "1.2.840.10045.2.1";
const NULL: &[u8] = &[5, 0];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    P256,
    P384,
    P521,
    Ed25519,
    Rsa,
    /// Only authorities can have this key.
    P224,
}

/// How a certificate is signed. Ed25519 ignores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Digest {
    /// Only for ECDSA.
    Sha1,
    Sha256,
    Sha384,
    Sha512,
    /// RSA-PSS with SHA-256, whose parameters state a salt of this length. The real length is 32.
    Pss(u8),
}

impl Key {
    /// The keys that can sign handshakes.
    pub const FOR_HANDSHAKES: [Key; 5] = [Key::P256, Key::P384, Key::P521, Key::Ed25519, Key::Rsa];

    /// The key in PKCS#8. A key of ECDSA lacks its public key, which is optional.
    pub fn pem(self) -> String {
        let (algorithm, key) = match self {
            Key::Rsa => return String::from_utf8_lossy(RSA).into_owned(),
            Key::Ed25519 => (sequence(&[&oid("1.3.101.112")]), wrap(0x04, &[1; 32])),
            _ => (self.ecdsa_identifier(), sequence(&[&[2, 1, 1], &wrap(0x04, &self.scalar())])),
        };
        pem("PRIVATE KEY", &sequence(&[&[2, 1, 0], &algorithm, &wrap(0x04, &key)]))
    }

    pub fn signer(self) -> Arc<dyn SigningKey> {
        static LOADED: LazyLock<[Arc<dyn SigningKey>; 5]> = LazyLock::new(|| {
            Key::FOR_HANDSHAKES.map(|key| {
                let der = PrivateKeyDer::from_pem_slice(key.pem().as_bytes()).expect("the PEM has a key");
                signing_key::load(&der).expect("the key is supported")
            })
        });
        Arc::clone(&LOADED[self as usize])
    }

    /// The public key as a certificate contains it.
    pub fn public(self) -> Vec<u8> {
        if self != Key::P224 {
            return self.signer().public_key().expect("the public key is known").to_vec();
        }
        let key = p224::ecdsa::SigningKey::from_slice(&self.scalar()).expect("the scalar is valid");
        let point = key.verifying_key().to_encoded_point(false);
        sequence(&[&self.ecdsa_identifier(), &wrap(0x03, &[&[0], point.as_bytes()].concat())])
    }

    /// The identifier of the algorithm that `sign` uses.
    pub(super) fn algorithm(self, digest: Digest) -> Vec<u8> {
        let rsa =
            |number: u8, parameters| sequence(&[&oid(&format!("1.2.840.113549.1.1.{number}")), parameters]);
        let ecdsa = |end: &str| sequence(&[&oid(&format!("1.2.840.10045.4.{end}"))]);
        match (self, digest) {
            (Key::Ed25519, _) => sequence(&[&oid("1.3.101.112")]),
            (Key::Rsa, Digest::Sha256) => rsa(11, NULL),
            (Key::Rsa, Digest::Sha384) => rsa(12, NULL),
            (Key::Rsa, Digest::Sha512) => rsa(13, NULL),
            (_, Digest::Pss(salt)) => {
                // The hash has no parameters, as OpenSSL writes it. Go writes NULL.
                let hash = sequence(&[&oid("2.16.840.1.101.3.4.2.1")]);
                let mask = sequence(&[&oid("1.2.840.113549.1.1.8"), &hash]);
                let fields = sequence(&[&wrap(0xa0, &hash), &wrap(0xa1, &mask), &wrap(0xa2, &[2, 1, salt])]);
                sequence(&[&oid("1.2.840.113549.1.1.10"), &fields])
            }
            (_, Digest::Sha1) => ecdsa("1"),
            (_, Digest::Sha256) => ecdsa("3.2"),
            (_, Digest::Sha384) => ecdsa("3.3"),
            (_, Digest::Sha512) => ecdsa("3.4"),
        }
    }

    pub(super) fn sign(self, digest: Digest, message: &[u8]) -> Vec<u8> {
        let scheme = match (self, digest) {
            (Key::Ed25519, _) => SignatureScheme::ED25519,
            (Key::Rsa, Digest::Sha256) => SignatureScheme::RSA_PKCS1_SHA256,
            (Key::Rsa, Digest::Sha384) => SignatureScheme::RSA_PKCS1_SHA384,
            (Key::Rsa, Digest::Sha512) => SignatureScheme::RSA_PKCS1_SHA512,
            (_, Digest::Pss(_)) => SignatureScheme::RSA_PSS_SHA256,
            (Key::P256, Digest::Sha256) => SignatureScheme::ECDSA_NISTP256_SHA256,
            (_, Digest::Sha1) => return self.sign_ecdsa(&digest::SHA1_FOR_LEGACY_USE_ONLY, message),
            (_, Digest::Sha256) => return self.sign_ecdsa(&digest::SHA256, message),
            (_, Digest::Sha384) => return self.sign_ecdsa(&digest::SHA384, message),
            (_, Digest::Sha512) => return self.sign_ecdsa(&digest::SHA512, message),
        };
        let signer = self.signer().choose_scheme(&[scheme]).expect("the key has the scheme");
        signer.sign(message).expect("signing succeeds")
    }

    fn sign_ecdsa(self, hash: &'static digest::Algorithm, message: &[u8]) -> Vec<u8> {
        let scalar = self.scalar();
        let mut prehash = vec![0; scalar.len().saturating_sub(hash.output_len())];
        prehash.extend(digest::digest(hash, message).as_ref());
        macro_rules! sign_with {
            ($library:ident) => {{
                let key = $library::ecdsa::SigningKey::from_slice(&scalar).expect("the scalar is valid");
                let signature: $library::ecdsa::Signature =
                    key.sign_prehash(&prehash).expect("signing succeeds");
                signature.to_der().as_bytes().to_vec()
            }};
        }
        match self {
            Key::P224 => sign_with!(p224),
            Key::P256 => sign_with!(p256),
            Key::P384 => sign_with!(p384),
            _ => sign_with!(p521),
        }
    }

    /// The object identifier of the curve, and the bytes of a scalar.
    fn curve(self) -> (&'static str, usize) {
        match self {
            Key::P224 => ("1.3.132.0.33", 28),
            Key::P256 => ("1.2.840.10045.3.1.7", 32),
            Key::P384 => ("1.3.132.0.34", 48),
            Key::P521 => ("1.3.132.0.35", 66),
            Key::Ed25519 | Key::Rsa => panic!("{self:?} is not a key of ECDSA"),
        }
    }

    fn scalar(self) -> Vec<u8> {
        vec![1; self.curve().1]
    }

    fn ecdsa_identifier(self) -> Vec<u8> {
        sequence(&[&oid(EC_KEY), &oid(self.curve().0)])
    }
}
