//! `--auth-token=jwt`: signs and verifies JSON web tokens.
//!
//! Shape: the claims `username`, `revision` (the auth revision at the login) and `exp`, as in etcd's tokens.
//! Source: etcd 3.7.4 server/auth/{jwt,options}.go, golang-jwt 5.3.1 validator.go and map_claims.go.

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_api::go::system::error_text;
use holdfast_api::tls::files::{pem_text, private_key};
use holdfast_api::tls::rustls::pki_types::PrivateKeyDer;
use holdfast_net::tokens::{SignError, SignedTokens};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde_json::{Value, json};
use thiserror::Error;
use tracing::warn;

use crate::config::JwtOptions;

mod es512;
mod keys;

pub use keys::KeyError;

/// Why tokens cannot be signed or verified. The first texts begin like those of etcd.
#[derive(Debug, Error)]
pub enum JwtError {
    #[error("auth: invalid auth options: {0:?} is not a sign-method; supported are {known}", known = names())]
    UnknownMethod(String),
    #[error("auth: missing key data: sign-method {0} needs {1}")]
    MissingKey(String, &'static str),
    #[error("auth: public and private keys don't match")]
    KeyMismatch,
    #[error("open {path}: {}", error_text(error))]
    File { path: String, error: std::io::Error },
    #[error("{path} has no key for sign-method {method}: {why}")]
    Key { path: String, method: String, why: KeyError },
}

/// Why a token is refused. The texts are those of golang-jwt.
#[derive(Debug, Error)]
enum TokenError {
    #[error(transparent)]
    Encoding(#[from] std::str::Utf8Error),
    #[error(transparent)]
    Signature(#[from] jsonwebtoken::errors::Error),
    #[error("token has invalid claims: token is expired")]
    Expired,
    #[error("token has invalid claims: token is not valid yet")]
    NotValidYet,
    #[error("token has invalid claims: {0} is invalid")]
    Claim(&'static str),
}

const METHODS: [(&str, Algorithm); 12] = [
    ("RS256", Algorithm::RS256),
    ("RS384", Algorithm::RS384),
    ("RS512", Algorithm::RS512),
    ("PS256", Algorithm::PS256),
    ("PS384", Algorithm::PS384),
    ("PS512", Algorithm::PS512),
    ("ES256", Algorithm::ES256),
    ("ES384", Algorithm::ES384),
    ("EdDSA", Algorithm::EdDSA),
    ("HS256", Algorithm::HS256),
    ("HS384", Algorithm::HS384),
    ("HS512", Algorithm::HS512),
];

/// The keys and the lifetime of tokens.
pub struct Jwt {
    ttl: Duration,
    keys: Keys,
}

enum Keys {
    /// The keys of one of `METHODS`.
    Library(Algorithm, KeyPair<EncodingKey, DecodingKey>),
    Es512(Box<KeyPair<es512::SigningKey, es512::VerifyingKey>>),
}

struct KeyPair<Signing, Verifying> {
    /// `None`: another program signs the tokens.
    signing: Option<Signing>,
    verifying: Verifying,
}

impl std::fmt::Debug for Jwt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.keys {
            Keys::Library(algorithm, _) => write!(f, "Jwt({algorithm:?}, ttl {:?})", self.ttl),
            Keys::Es512(_) => write!(f, "Jwt({}, ttl {:?})", es512::METHOD, self.ttl),
        }
    }
}

impl Jwt {
    /// Reads the keys.
    /// Errors: the options or the files are invalid.
    pub fn open(options: &JwtOptions) -> Result<Jwt, JwtError> {
        let jwt = Jwt { ttl: options.ttl, keys: read_keys(options)? };
        jwt.check_pair(options)?;
        Ok(jwt)
    }

    /// Checks that the public key accepts tokens that are signed with the private key.
    fn check_pair(&self, options: &JwtOptions) -> Result<(), JwtError> {
        if options.private_key.is_empty() {
            return Ok(());
        }
        let key_error = |why| JwtError::Key {
            path: options.private_key.clone(),
            method: options.sign_method.clone(),
            why,
        };
        let token = self.sign("", 1).map_err(KeyError::Sign).map_err(key_error)?;
        self.verify(&token).map(drop).map_err(|_| JwtError::KeyMismatch)
    }

    fn valid_claims(&self, token: &[u8]) -> Result<Value, TokenError> {
        let claims = self.verify(std::str::from_utf8(token)?)?;
        check_times(&claims)?;
        Ok(claims)
    }

    /// Verifies the signature, and returns the claims. The token may have expired.
    fn verify(&self, token: &str) -> jsonwebtoken::errors::Result<Value> {
        let (algorithm, key) = match &self.keys {
            Keys::Library(algorithm, pair) => (*algorithm, &pair.verifying),
            Keys::Es512(pair) => return es512::decode(token, &pair.verifying),
        };
        let mut validation = Validation::new(algorithm);
        validation.set_required_spec_claims::<&str>(&[]);
        // `check_times` checks the times instead, because the crate ignores times that are not numbers.
        validation.validate_exp = false;
        validation.validate_aud = false;
        jsonwebtoken::decode::<Value>(token, key, &validation).map(|token| token.claims)
    }
}

impl SignedTokens for Jwt {
    fn read(&self, token: &[u8]) -> Option<(String, u64)> {
        let claims = match self.valid_claims(token) {
            Ok(claims) => claims,
            Err(error) => {
                warn!(%error, "failed to parse a JWT token");
                return None;
            }
        };
        let user = claims["username"].as_str();
        // Go may write numbers in any notation, such as 1e3.
        let revision = claims["revision"].as_f64().filter(|revision| *revision >= 0.0);
        if user.is_none() || revision.is_none() {
            let claim = if user.is_none() { "user" } else { "revision" };
            let detail = "failed to obtain user and revision claims from a JWT token";
            warn!(detail, "failed to obtain {claim} claims from jwt token");
        }
        Some((user?.to_owned(), revision? as u64))
    }

    fn sign(&self, user: &str, auth_revision: u64) -> Result<String, SignError> {
        let end = since_1970() + self.ttl;
        let claims = json!({ "username": user, "revision": auth_revision, "exp": end.as_secs() });
        let token = match &self.keys {
            Keys::Library(algorithm, pair) => jsonwebtoken::encode(
                &Header::new(*algorithm),
                &claims,
                pair.signing.as_ref().ok_or(SignError::VerifyOnly)?,
            ),
            Keys::Es512(pair) => es512::encode(&claims, pair.signing.as_ref().ok_or(SignError::VerifyOnly)?),
        };
        token.map_err(|error| SignError::Key(error.into()))
    }
}

fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Checks `exp` and `nbf`. Both are optional, but must be numbers. All other claims are ignored.
fn check_times(claims: &Value) -> Result<(), TokenError> {
    let now = since_1970().as_secs_f64();
    if time(claims, "exp")?.is_some_and(|end| now >= end) {
        return Err(TokenError::Expired);
    }
    if time(claims, "nbf")?.is_some_and(|start| now < start) {
        return Err(TokenError::NotValidYet);
    }
    Ok(())
}

/// Returns a time in seconds since 1970, without fractions. `None`: the claim is missing, or 0, which golang-jwt treats
/// as missing.
fn time(claims: &Value, name: &'static str) -> Result<Option<f64>, TokenError> {
    let Some(value) = claims.get(name) else { return Ok(None) };
    let seconds = value.as_f64().ok_or(TokenError::Claim(name))?;
    Ok(Some(seconds.trunc()).filter(|_| seconds != 0.0))
}

fn read_keys(options: &JwtOptions) -> Result<Keys, JwtError> {
    if options.sign_method == es512::METHOD {
        return Ok(Keys::Es512(Box::new(key_pair(options, es512::public, es512::pair)?)));
    }
    let algorithm = algorithm(&options.sign_method)?;
    let pair = match algorithm {
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => secret(options)?,
        _ => key_pair(options, |pem| keys::public(algorithm, pem), |key| keys::pair(algorithm, key))?,
    };
    Ok(Keys::Library(algorithm, pair))
}

/// Reads the secret, which consists of all bytes of the file, including a final line break.
fn secret(options: &JwtOptions) -> Result<KeyPair<EncodingKey, DecodingKey>, JwtError> {
    let secret = read(&options.private_key)?.filter(|secret| !secret.is_empty());
    let secret =
        secret.ok_or_else(|| JwtError::MissingKey(options.sign_method.clone(), "a secret in priv-key"))?;
    Ok(KeyPair {
        signing: Some(EncodingKey::from_secret(&secret)),
        verifying: DecodingKey::from_secret(&secret),
    })
}

/// Reads the key pair. A private key is sufficient, because it contains the public one. With only a public key, tokens
/// are verified but not signed.
fn key_pair<Signing, Verifying>(
    options: &JwtOptions,
    read_public: impl FnOnce(&[u8]) -> Result<Verifying, KeyError>,
    read_private: impl FnOnce(&PrivateKeyDer<'static>) -> Result<(Signing, Verifying), KeyError>,
) -> Result<KeyPair<Signing, Verifying>, JwtError> {
    let key_error = |path: &str| {
        let path = path.to_owned();
        let method = options.sign_method.clone();
        move |why| JwtError::Key { path, method, why }
    };
    let public = read(&options.public_key)?.map(|pem| read_public(pem_text(&pem).as_bytes())).transpose();
    let public = public.map_err(key_error(&options.public_key))?;
    if read(&options.private_key)?.is_none() {
        let missing = || JwtError::MissingKey(options.sign_method.clone(), "a key in priv-key or pub-key");
        return public.map(|verifying| KeyPair { signing: None, verifying }).ok_or_else(missing);
    }
    let pair = private_key(&options.private_key).map_err(KeyError::File).and_then(|key| read_private(&key));
    let (signing, derived) = pair.map_err(key_error(&options.private_key))?;
    Ok(KeyPair { signing: Some(signing), verifying: public.unwrap_or(derived) })
}

/// Reads a file; `None` if the path is empty.
fn read(path: &str) -> Result<Option<Vec<u8>>, JwtError> {
    match path {
        "" => Ok(None),
        path => fs::read(path).map(Some).map_err(|error| JwtError::File { path: path.to_owned(), error }),
    }
}

fn algorithm(method: &str) -> Result<Algorithm, JwtError> {
    let known = METHODS.iter().find(|(name, _)| *name == method);
    known.map(|(_, algorithm)| *algorithm).ok_or_else(|| JwtError::UnknownMethod(method.to_owned()))
}

fn names() -> String {
    format!("{}, {}", METHODS.map(|(name, _)| name).join(", "), es512::METHOD)
}

#[cfg(test)]
mod tests;
