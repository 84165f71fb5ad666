//! Why TLS cannot be set up.

use std::io;

use thiserror::Error;

use super::certificate::ParseError;
use super::rustls::pki_types::pem;
use super::settings::SettingsConflict;
use super::signing_key::SUPPORTED_KEYS;
use crate::go::system::error_text;

/// Why the settings, or the files that they name, cannot be used. Each text is one line.
#[derive(Debug, Error)]
pub enum TlsSetupError {
    #[error(transparent)]
    Conflict(#[from] SettingsConflict),
    #[error("none of the cipher suites can be used: {}", .0.join(","))]
    NoCipherSuite(Vec<String>),
    #[error("open {path}: {}", error_text(error))]
    Open { path: String, error: io::Error },
    #[error("{path}: {fault}")]
    File { path: String, fault: TlsFileFault },
    #[error("{cert_file}, {key_file}: tls: private key does not match public key")]
    KeyMismatch { cert_file: String, key_file: String },
}

/// What is wrong with the contents of a file.
#[derive(Debug, Error)]
pub enum TlsFileFault {
    #[error(transparent)]
    Pem(pem::Error),
    #[error("the file has no certificate")]
    NoCertificate,
    #[error(transparent)]
    Certificate(ParseError),
    #[error("certificate {number}: {error}")]
    Authority { number: usize, error: ParseError },
    #[error("the file has no key")]
    NoKey,
    #[error("the file is not PEM in UTF-8, or in UTF-16 with a byte order mark")]
    NoText,
    #[error(
        "the key is encrypted, and the server cannot request its passphrase; `openssl pkey -in FILE -out NEW` \
         decrypts it"
    )]
    EncryptedKey,
    #[error("cannot use this key (its certificate is for {algorithm}); {SUPPORTED_KEYS}")]
    UnsupportedKey { algorithm: String },
    #[error("not a CRL: x509: malformed crl")]
    NoRevocationList,
}

impl TlsFileFault {
    pub(super) fn in_file(self, path: &str) -> TlsSetupError {
        TlsSetupError::File { path: path.to_owned(), fault: self }
    }
}
