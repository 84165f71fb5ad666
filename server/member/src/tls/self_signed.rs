//! Creates self-signed certificates for `--auto-tls` and `--peer-auto-tls`.
//!
//! They are created once and kept, as in etcd. Expired ones must be removed by hand. The key uses P-256 (etcd: P-521,
//! whose handshakes take much longer). Files that etcd has created are used too.
//! Source: etcd 3.7.4 client/pkg/transport/listener.go (SelfCert).

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::{Datelike, Duration, Utc};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, date_time_ymd};
use tracing::{info, warn};

const DAYS_A_YEAR: u64 = 365;

/// Why no certificate was created.
#[derive(Debug, thiserror::Error)]
pub enum GenerateError {
    #[error("cannot generate cert: {0} years are too long")]
    Validity(u64),
    #[error("cannot generate cert: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("cannot generate cert: {}: {error}", directory.display())]
    Write { directory: PathBuf, error: io::Error },
}

/// Returns the paths of certificate and key in `directory`. Creates both unless both exist.
pub fn create(directory: &Path, hosts: &[String], years: u64) -> Result<(PathBuf, PathBuf), GenerateError> {
    let file_error = |error| GenerateError::Write { directory: directory.to_owned(), error };
    let directory = std::path::absolute(directory).map_err(file_error)?;
    let cert_file = directory.join("cert.pem");
    let key_file = directory.join("key.pem");
    if cert_file.is_file() && key_file.is_file() {
        return Ok((cert_file, key_file));
    }
    let (certificate, key) = generate(hosts, years)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&directory).map_err(file_error)?;
    write(&key_file, "PRIVATE KEY", &key).map_err(file_error)?;
    write(&cert_file, "CERTIFICATE", &certificate).map_err(file_error)?;
    info!(path = %cert_file.display(), "created cert file");
    info!(path = %key_file.display(), "created key file");
    Ok((cert_file, key_file))
}

/// Creates a certificate and its key, in DER.
fn generate(hosts: &[String], years: u64) -> Result<(Vec<u8>, Vec<u8>), GenerateError> {
    let today = Utc::now().date_naive();
    let end = years.checked_mul(DAYS_A_YEAR).and_then(|days| i64::try_from(days).ok());
    let end = end.and_then(Duration::try_days).and_then(|days| today.checked_add_signed(days));
    // The year in a certificate has four digits.
    let end = end.filter(|end| end.year() <= 9999).ok_or(GenerateError::Validity(years))?;
    warn!("certificate-validity-bound-not-after" = end.to_string(), "automatically generate certificates");
    let mut params = CertificateParams::new(hosts.to_vec())?;
    let date = |date: chrono::NaiveDate| date_time_ymd(date.year(), date.month() as u8, date.day() as u8);
    (params.not_before, params.not_after) = (date(today), date(end));
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "holdfast");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;
    Ok((certificate.der().to_vec(), key.serialize_der()))
}

/// Writes to a temporary file and renames it, because an incomplete file would never be replaced.
fn write(path: &Path, label: &str, der: &[u8]) -> io::Result<()> {
    let partial = path.with_extension("partial");
    let mut file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&partial)?;
    writeln!(file, "-----BEGIN {label}-----")?;
    for line in STANDARD.encode(der).as_bytes().chunks(64) {
        file.write_all(line)?;
        writeln!(file)?;
    }
    writeln!(file, "-----END {label}-----")?;
    file.sync_all()?;
    fs::rename(&partial, path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn certificate_is_created_once_and_its_key_is_private() {
        let temporary = tempfile::tempdir().expect("a temporary directory is created");
        let directory = temporary.path().join("fixtures/client");
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        let (cert_file, key_file) = create(&directory, &hosts, 1).expect("the certificate is created");
        let first = fs::read(&cert_file).expect("the certificate exists");
        assert_eq!(fs::metadata(&key_file).expect("the key exists").permissions().mode() & 0o777, 0o600);
        let cert_text = cert_file.to_string_lossy();
        let key_text = key_file.to_string_lossy();
        holdfast_api::tls::files::identity(&cert_text, &key_text).expect("the files are a valid pair");
        assert_eq!(create(&directory, &hosts, 1).ok(), Some((cert_file.clone(), key_file)));
        assert_eq!(fs::read(&cert_file).expect("the certificate exists"), first);
        let endless = create(&temporary.path().join("other"), &hosts, u64::MAX);
        assert!(matches!(endless, Err(GenerateError::Validity(u64::MAX))), "{endless:?}");
    }
}
