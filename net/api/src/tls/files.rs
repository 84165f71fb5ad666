//! Reads PEM files with certificates, keys and authorities.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use encoding_rs::UTF_8;

use super::certificate::Certificate;
use super::error::{TlsFileFault, TlsSetupError};
use super::public_key::PublicKey;
use super::rustls::pki_types::pem::{self, PemObject};
use super::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use super::rustls::sign::{CertifiedKey, SingleCertAndKey};
use super::signing_key;

/// Reads a certificate with its intermediates and its key, and converts them for rustls.
/// Errors: a file that cannot be read or used.
pub fn identity(cert_file: &str, key_file: &str) -> Result<Arc<SingleCertAndKey>, TlsSetupError> {
    let chain = certificates(cert_file)?;
    let certificate =
        Certificate::read(&chain[0]).map_err(|error| TlsFileFault::Certificate(error).in_file(cert_file))?;
    let public = certificate.key();
    let key = signing_key::load(&private_key(key_file)?)
        .ok_or_else(|| TlsFileFault::UnsupportedKey { algorithm: public.to_string() }.in_file(key_file))?;
    // rustls compares the keys too, but cannot read certificates of version 1.
    if key.public_key().is_some_and(|der| PublicKey::read(&der).as_ref() != Ok(public)) {
        return Err(TlsSetupError::KeyMismatch {
            cert_file: cert_file.to_owned(),
            key_file: key_file.to_owned(),
        });
    }
    Ok(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))))
}

/// Reads the first key of a file, in PKCS#8, PKCS#1 or SEC1. Errors: the file has no key that can be read.
pub fn private_key(path: &str) -> Result<PrivateKeyDer<'static>, TlsSetupError> {
    let bytes = read(path)?;
    let text = pem_text(&bytes);
    let is_encrypted =
        text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED");

    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if is_encrypted => TlsFileFault::EncryptedKey.in_file(path),
        pem::Error::NoItemsFound => lack(&text, TlsFileFault::NoKey).in_file(path),
        other => TlsFileFault::Pem(other).in_file(path),
    })
}

/// Reads all certificates of a file. Errors: the file cannot be read or has no certificate.
pub fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, TlsSetupError> {
    let bytes = read(path)?;
    let text = pem_text(&bytes);
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.map_err(|error| TlsFileFault::Pem(error).in_file(path))?;
    if all.is_empty() { Err(lack(&text, TlsFileFault::NoCertificate).in_file(path)) } else { Ok(all) }
}

/// Why a file lacks the block that is needed. Zeros show that it is binary, or in another encoding.
fn lack(text: &str, in_text: TlsFileFault) -> TlsFileFault {
    if text.contains('\0') { TlsFileFault::NoText } else { in_text }
}

/// The certificates that all programs on this machine trust: those of one bundle, and of all files in some directories.
/// `SSL_CERT_FILE` replaces the bundle of the Linux distribution, and `SSL_CERT_DIR`, a list with colons, its
/// directories. Whatever cannot be read is ignored.
///
/// Source: Go crypto/x509/root_unix.go, root_linux.go.
pub fn system_certificates() -> Vec<CertificateDer<'static>> {
    const DIRECTORIES: &str = "/etc/ssl/certs:/etc/pki/tls/certs";
    const FILES: [&str; 6] = [
        "/etc/ssl/certs/ca-certificates.crt",
        "/etc/pki/tls/certs/ca-bundle.crt",
        "/etc/ssl/ca-bundle.pem",
        "/etc/pki/tls/cacert.pem",
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        "/etc/ssl/cert.pem",
    ];
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let bundle = match variable("SSL_CERT_FILE") {
        Some(path) => std::fs::read(path).ok(),
        None => FILES.iter().find_map(|path| std::fs::read(path).ok()),
    };
    let directories = variable("SSL_CERT_DIR").unwrap_or_else(|| DIRECTORIES.into());
    let paths = std::env::split_paths(&directories).flat_map(|directory| files_in(&directory));
    let contents = bundle.into_iter().chain(paths.filter_map(|path| std::fs::read(path).ok()));
    contents
        .flat_map(|bytes| {
            CertificateDer::pem_slice_iter(pem_text(&bytes).as_bytes()).flatten().collect::<Vec<_>>()
        })
        .collect()
}

/// The files of a directory, sorted by name. Links to a name in the same directory, as `openssl rehash` creates them,
/// are left out.
fn files_in(directory: &Path) -> Vec<PathBuf> {
    let is_alias = |path: &Path| path.read_link().is_ok_and(|target| target.parent() == Some(Path::new("")));
    let paths = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> = paths.filter(|path| path.is_file() && !is_alias(path)).collect();
    files.sort();
    files
}

/// The text of a PEM file. As in Go, it may have any bytes between its blocks. An invalid one in a block is no base64.
pub fn pem_text(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

pub(super) fn read(path: &str) -> Result<Vec<u8>, TlsSetupError> {
    std::fs::read(Path::new(path)).map_err(|error| TlsSetupError::Open { path: path.to_owned(), error })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};

    use super::*;

    fn pem(label: &str, der: &[u8]) -> String {
        use base64::Engine;
        let text = base64::engine::general_purpose::STANDARD.encode(der);
        let lines: Vec<&str> =
            (0..text.len()).step_by(64).map(|at| &text[at..text.len().min(at + 64)]).collect();
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
    }

    /// Creates a certificate and its key.
    fn pair(algorithm: &'static rcgen::SignatureAlgorithm) -> (String, String) {
        let key = KeyPair::generate_for(algorithm).expect("the key is generated");
        let certificate = CertificateParams::new(Vec::new()).and_then(|params| params.self_signed(&key));
        (
            pem("CERTIFICATE", certificate.expect("the certificate is signed").der()),
            pem("PRIVATE KEY", &key.serialize_der()),
        )
    }

    #[test]
    fn certificate_and_key_are_read_from_one_file_in_any_order() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("both.pem").to_string_lossy().into_owned();
        let (certificate, key) = pair(&PKCS_ECDSA_P256_SHA256);
        let other = pair(&PKCS_ECDSA_P384_SHA384).0;
        for (what, text) in [
            ("a byte order mark", format!("\u{feff}{certificate}{key}")),
            ("as usual", format!("{certificate}{key}")),
            ("key first", format!("{key}{certificate}")),
            ("a chain", format!("{certificate}{other}{key}")),
            ("comments and blank lines", format!("# comment\n\nsubject=CN\n{certificate}\n\n# key\n{key}\n")),
            ("line ends of Windows", format!("{certificate}{key}").replace('\n', "\r\n")),
            ("parameters before the key", format!("{certificate}{}{key}", pem("EC PARAMETERS", &[6, 0]))),
            ("no last line end", format!("{key}{}", certificate.trim_end())),
            ("other text at the end", format!("{certificate}{key}text")),
        ] {
            std::fs::write(&path, text).expect("a temporary directory is created");
            let read = identity(&path, &path);
            assert!(read.is_ok(), "{what}: {read:?}");
        }
        let utf16 = format!("\u{feff}{certificate}{key}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let latin1 = [b"friendlyName: Z\xfcrich\n", certificate.as_bytes(), key.as_bytes()].concat();
        for bytes in [utf16, latin1] {
            std::fs::write(&path, bytes).expect("a temporary directory is created");
            identity(&path, &path).expect("the blocks are valid");
        }
        for (text, why) in [
            (format!("{other}{key}"), "tls: private key does not match public key"),
            (certificate.clone(), "the file has no key"),
            (key.clone(), "the file has no certificate"),
            ("-\0-\0".to_owned(), "the file is not PEM in UTF-8"),
            (certificate.clone() + &pem("ENCRYPTED PRIVATE KEY", &[0]), "the key is encrypted"),
            (certificate.clone() + &key.replace("KEY-----\nM", "KEY-----\n!"), "base64 decode error"),
            (pem("CERTIFICATE", &[0]) + &key, "x509: malformed certificate"),
        ] {
            std::fs::write(&path, &text).expect("a temporary directory is created");
            let refused = identity(&path, &path).expect_err(why).to_string();
            assert!(refused.contains(why) && refused.starts_with(&path), "{why}: {refused}");
        }
    }
}
