//! Signed tokens (JWT). They contain the name of their user, so members do not store them.

use std::fmt;

/// Creates and verifies signed tokens.
pub trait SignedTokens: fmt::Debug + Send + Sync {
    /// Returns the user, and the auth revision at the time of the login. `None`: the signature is not valid, or the
    /// token has expired.
    fn read(&self, token: &[u8]) -> Option<(String, u64)>;

    fn sign(&self, user: &str, auth_revision: u64) -> Result<String, SignError>;
}

/// Why no token can be created.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// The text is that of etcd.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    #[error(transparent)]
    Key(Box<dyn std::error::Error + Send + Sync>),
}
