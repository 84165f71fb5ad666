//! The TLS flags of a member, either those for clients or those for peers.
//!
//! Source: etcd 3.7.4 client/pkg/transport/listener.go (TLSInfo, baseConfig), client/pkg/tlsutil.

use std::fmt;

/// A supported TLS version. Older ones are not supported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    #[default]
    Tls12,
    Tls13,
}

/// Values of the TLS flags. The path of a file is empty if its flag is not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    pub cert_file: String,
    pub key_file: String,
    /// Used instead of `cert_file` for outgoing connections.
    pub client_cert_file: String,
    pub client_key_file: String,
    pub trusted_ca_file: String,
    /// Certificate revocation list.
    pub crl_file: String,
    pub client_cert_auth: bool,
    /// The other side's certificate must have one of these common names. Empty: every name is allowed.
    pub allowed_cns: Vec<String>,
    pub allowed_hostnames: Vec<String>,
    /// Allows client certificates that do not contain the address of the client.
    pub skip_client_san_verification: bool,
    /// Go's names of the enabled cipher suites. Empty: all supported ones are enabled.
    pub cipher_suites: Vec<String>,
    pub version_min: TlsVersion,
    pub version_max: TlsVersion,
    /// Whether the member has created the certificate itself (`--auto-tls`, `--peer-auto-tls`). No authority has signed
    /// it, so certificates are not verified.
    pub is_self_signed: bool,
}

/// How settings contradict each other. The texts are those of etcd.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsConflict {
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    NoPair { key: String, cert: String },
    #[error(
        "ClientKeyFile and ClientCertFile must both be present or both absent: key: {key}, cert: {cert}]"
    )]
    NoClientPair { key: String, cert: String },
    #[error(
        "AllowedCNs and AllowedHostnames are mutually exclusive (cns={}, hostnames={})",
        quoted(cns),
        quoted(hostnames)
    )]
    TwoNameLists { cns: Vec<String>, hostnames: Vec<String> },
}

impl Default for TlsSettings {
    fn default() -> TlsSettings {
        TlsSettings {
            cert_file: String::new(),
            key_file: String::new(),
            client_cert_file: String::new(),
            client_key_file: String::new(),
            trusted_ca_file: String::new(),
            crl_file: String::new(),
            client_cert_auth: false,
            allowed_cns: Vec::new(),
            allowed_hostnames: Vec::new(),
            skip_client_san_verification: false,
            cipher_suites: Vec::new(),
            version_min: TlsVersion::Tls12,
            version_max: TlsVersion::Tls13,
            is_self_signed: false,
        }
    }
}

impl TlsSettings {
    /// Whether a certificate file or a key file is set.
    pub fn has_certificate(&self) -> bool {
        !self.cert_file.is_empty() || !self.key_file.is_empty()
    }

    /// Whether clients must present a certificate. They must even if only the file with trusted authorities is set.
    pub fn requires_client_certificates(&self) -> bool {
        self.client_cert_auth || !self.trusted_ca_file.is_empty()
    }

    /// Checks the settings without reading files.
    pub fn check(&self) -> Result<(), SettingsConflict> {
        if self.cert_file.is_empty() || self.key_file.is_empty() {
            return Err(SettingsConflict::NoPair {
                key: self.key_file.clone(),
                cert: self.cert_file.clone(),
            });
        }
        if self.client_cert_file.is_empty() != self.client_key_file.is_empty() {
            return Err(SettingsConflict::NoClientPair {
                key: self.client_key_file.clone(),
                cert: self.client_cert_file.clone(),
            });
        }
        if !self.allowed_cns.is_empty() && !self.allowed_hostnames.is_empty() {
            return Err(SettingsConflict::TwoNameLists {
                cns: self.allowed_cns.clone(),
                hostnames: self.allowed_hostnames.clone(),
            });
        }
        Ok(())
    }

    /// The certificate and key files for outgoing connections.
    pub fn client_files(&self) -> (&str, &str) {
        if self.client_cert_file.is_empty() {
            (&self.cert_file, &self.key_file)
        } else {
            (&self.client_cert_file, &self.client_key_file)
        }
    }
}

/// The format is that of etcd's log.
impl fmt::Display for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TlsSettings { cert_file, key_file, client_cert_file, client_key_file, .. } = self;
        write!(
            f,
            "cert = {cert_file}, key = {key_file}, client-cert={client_cert_file}, client-key={client_key_file}, \
             trusted-ca = {}, client-cert-auth = {}, crl-file = {}",
            self.trusted_ca_file, self.client_cert_auth, self.crl_file
        )
    }
}

/// Formats a list as Go does.
pub(crate) fn quoted(texts: &[String]) -> String {
    let each: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", each.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_and_contradictory_settings_are_refused() {
        let without_certificate = TlsSettings { key_file: "k".into(), ..TlsSettings::default() };
        let text = "KeyFile and CertFile must both be present[key: k, cert: ]";
        assert_eq!(without_certificate.check().expect_err(text).to_string(), text);
        let complete = TlsSettings { cert_file: "c".into(), ..without_certificate };
        assert_eq!(complete.check(), Ok(()));
        let without_client_certificate = TlsSettings { client_key_file: "ck".into(), ..complete.clone() };
        let text = "ClientKeyFile and ClientCertFile must both be present or both absent: key: ck, cert: ]";
        assert_eq!(without_client_certificate.check().expect_err(text).to_string(), text);
        let both =
            TlsSettings { allowed_cns: vec!["a".into()], allowed_hostnames: vec!["b".into()], ..complete };
        let text = "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\"], hostnames=[\"b\"])";
        assert_eq!(both.check().expect_err(text).to_string(), text);
    }

    #[test]
    fn trusted_authority_alone_requires_client_certificates() {
        let settings = TlsSettings { trusted_ca_file: "ca".into(), ..TlsSettings::default() };
        assert!(settings.requires_client_certificates() && !settings.has_certificate());
        assert!(!TlsSettings::default().requires_client_certificates());
    }
}
