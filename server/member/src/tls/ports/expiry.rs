//! Reports when the certificates of this member expire: in the log, as a metric, and in its report.
//!
//! The files are read every minute, so that a new certificate is noticed soon. etcd has no such report; its users
//! notice an expired certificate when members and clients are refused.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_api::tls::TlsSettings;
use holdfast_api::tls::certificate::Certificate;
use holdfast_api::tls::files;
use holdfast_net::host_facts::Expiries;
use prometheus::{IntGaugeVec, Opts};
use tracing::warn;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const DAY_SECONDS: i64 = 24 * 60 * 60;
const WARN_BEFORE_SECONDS: i64 = 30 * DAY_SECONDS;

/// The flag of the file with trusted authorities.
const BUNDLE: &str = "trusted-ca-file";

/// A metric of the process, like those of its memory. If it has several members, the label `file` tells them apart.
static EXPIRY: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "When the first of the certificates in a file of this member expires, in seconds since 1970.";
    let options = Opts::new("holdfast_certificate_expiry_timestamp_seconds", help);
    IntGaugeVec::new(options, &["port", "file"]).expect("the names are valid")
});

/// Returns the metric, which is registered with those of the member.
pub fn metric() -> prometheus::Result<IntGaugeVec> {
    Ok(EXPIRY.clone())
}

/// A file with certificates, and the kind of port that uses it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    port: &'static str,
    file: String,
    flag: String,
    /// Whether the file contains trusted authorities instead of the member's own certificate.
    is_bundle: bool,
}

/// The files to check, and the warnings that were logged.
#[derive(Debug, Default)]
pub struct ExpiryWatch {
    sources: Vec<Source>,
    pub(super) expiries: Expiries,
    /// The last warning for each file and serial number.
    warned: BTreeMap<(Source, String), Warning>,
}

#[derive(Clone, Copy, Debug)]
struct Warning {
    at_seconds: i64,
    had_expired: bool,
}

impl ExpiryWatch {
    /// Adds the files in the `settings` of client or peer ports.
    pub fn add(&mut self, port: &'static str, settings: &TlsSettings) {
        let TlsSettings { cert_file, client_cert_file, trusted_ca_file, .. } = settings;
        let files =
            [("cert-file", cert_file), ("client-cert-file", client_cert_file), (BUNDLE, trusted_ca_file)];
        for (name, file) in files.into_iter().filter(|(_, file)| !file.is_empty()) {
            let flag = if port == "peer" { format!("--peer-{name}") } else { format!("--{name}") };
            self.sources.push(Source { port, file: file.clone(), flag, is_bundle: name == BUNDLE });
        }
    }

    /// Checks the files now, then every minute while the process runs.
    pub fn start(mut self) {
        if self.sources.is_empty() {
            return;
        }
        self.check(now_seconds());
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                self.check(now_seconds());
            }
        });
    }

    fn check(&mut self, now: i64) {
        for source in self.sources.clone() {
            // Unreadable files are reported at the next handshake, which uses the previous contents.
            let certificates = read(&source.file);
            let first_end = certificates.iter().map(end_seconds).min();
            if let Some(end) = first_end {
                EXPIRY.with_label_values(&[source.port, &source.file]).set(end);
                self.expiries.set(source.flag.clone(), end);
            }
            for certificate in
                certificates.iter().filter(|certificate| self.is_due(&source, certificate, now))
            {
                warn(&source, certificate, now);
            }
        }
    }

    /// Whether a warning is due: daily from 30 days before the end, and once the certificate has expired. Records the
    /// warning as logged.
    fn is_due(&mut self, source: &Source, certificate: &Certificate, now: i64) -> bool {
        let left = end_seconds(certificate) - now;
        if left > WARN_BEFORE_SECONDS {
            return false;
        }
        let key = (source.clone(), certificate.serial_number());
        let had_expired = left < 0;
        let was_logged = self
            .warned
            .get(&key)
            .is_some_and(|before| now - before.at_seconds < DAY_SECONDS && before.had_expired == had_expired);
        if !was_logged {
            self.warned.insert(key, Warning { at_seconds: now, had_expired });
        }
        !was_logged
    }
}

/// Reads the certificates of a file. Of those with the same subject, only the one that is valid longest is returned,
/// because an authority's new certificate replaces its old one.
fn read(file: &str) -> Vec<Certificate> {
    let mut longest: BTreeMap<String, Certificate> = BTreeMap::new();
    let certificates = files::certificates(file).unwrap_or_default();
    for certificate in certificates.iter().filter_map(|der| Certificate::read(der).ok()) {
        let subject = certificate.subject().to_string();
        let is_replaced =
            longest.get(&subject).is_some_and(|other| other.not_after() >= certificate.not_after());
        if !is_replaced {
            longest.insert(subject, certificate);
        }
    }
    longest.into_values().collect()
}

fn warn(source: &Source, certificate: &Certificate, now: i64) {
    let left = end_seconds(certificate) - now;
    let message = match (source.is_bundle, left < 0) {
        (false, false) => "a certificate of this member expires soon",
        (false, true) => "a certificate of this member has expired; clients and other members refuse it",
        (true, false) => "an authority that this member trusts expires soon",
        (true, true) => "an authority that this member trusts has expired; all that it has signed is refused",
    };
    warn!(
        port = source.port,
        file = source.file,
        subject = %certificate.subject(),
        issuer = %certificate.issuer(),
        "serial-number" = certificate.serial_number(),
        "not-after" = %certificate.not_after(),
        "days-left" = left.max(0) / DAY_SECONDS,
        "{message}"
    );
}

fn end_seconds(certificate: &Certificate) -> i64 {
    certificate.not_after().0
}

fn now_seconds() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::self_signed;

    #[test]
    fn warning_is_logged_daily_from_30_days_before_the_end_and_at_the_end() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let (cert_file, _) = self_signed::create(directory.path(), &["localhost".to_owned()], 1)
            .expect("a certificate is created");
        let source = Source {
            port: "client",
            file: cert_file.to_string_lossy().into_owned(),
            flag: String::new(),
            is_bundle: false,
        };
        let [certificate] = &read(&source.file)[..] else { panic!("the file contains one certificate") };
        let end = end_seconds(certificate);
        let mut watch = ExpiryWatch::default();
        let days_and_due = [
            (-31 * DAY_SECONDS, false),
            (-30 * DAY_SECONDS, true),
            (-30 * DAY_SECONDS + 60, false),
            (-29 * DAY_SECONDS, true),
            (-60, true),
            (0, false),
            (1, true),
            (60, false),
            (DAY_SECONDS + 1, true),
        ];
        for (after_end, expected) in days_and_due {
            assert_eq!(watch.is_due(&source, certificate, end + after_end), expected, "{after_end}");
        }
    }

    #[test]
    fn metric_contains_the_end_of_each_certificate_file() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let (cert_file, _) = self_signed::create(directory.path(), &["localhost".to_owned()], 1)
            .expect("a certificate is created");
        let cert_file = cert_file.to_string_lossy().into_owned();
        let mut watch = ExpiryWatch::default();
        watch.add("peer", &TlsSettings { cert_file: cert_file.clone(), ..TlsSettings::default() });
        watch.check(0);
        let end = end_seconds(&read(&cert_file)[0]);
        assert_eq!(EXPIRY.with_label_values(&["peer", &cert_file]).get(), end);
        assert!(watch.expiries.list().iter().any(|end| end.flag == "--peer-cert-file"));
    }
}
