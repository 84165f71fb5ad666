//! The TLS settings of the proxy, for its clients and for the cluster.
//!
//! Source: etcd 3.7.4 server/etcdmain/grpc_proxy.go (`checkArgs`, `newTLS`).

use std::path::Path;
use std::sync::Arc;

use holdfast_api::tls::{CertificateNames, TlsSettings, files};
use holdfast_client::tls::{self, Flags};
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::exit::Exit;
use holdfast_member::config::security::{check_cipher_suites, check_versions};
use holdfast_member::tls::self_signed;
use tracing::{info, warn};

use super::flags;

/// TLS settings for clients; `None` without TLS. Reads no files, except for the certificates that `--auto-tls` creates.
pub fn server_settings(parsed: &ParsedArgs) -> Result<Option<TlsSettings>, Exit> {
    let suites = parsed
        .get(flags::LISTEN_CIPHER_SUITES)
        .into_iter()
        .filter(|suite| !suite.is_empty())
        .collect::<Vec<_>>();
    let versions = [flags::TLS_MIN_VERSION, flags::TLS_MAX_VERSION].map(|flag| parsed.get(flag));
    let (version_min, version_max) = check_versions(&versions, &suites).map_err(Exit::error)?;
    let years = parsed.get(flags::SELF_SIGNED_CERT_VALIDITY);
    let is_auto = parsed.get(flags::AUTO_TLS);
    if is_auto && years == 0 {
        return Err(Exit::error("selfSignedCertValidity is invalid,it should be greater than 0"));
    }
    let mut settings = TlsSettings {
        cert_file: parsed.get(flags::CERT_FILE),
        key_file: parsed.get(flags::KEY_FILE),
        trusted_ca_file: parsed.get(flags::TRUSTED_CA_FILE),
        crl_file: parsed.get(flags::CLIENT_CRL_FILE),
        version_min,
        version_max,
        ..TlsSettings::default()
    };
    let has_files = settings.has_certificate() || !settings.trusted_ca_file.is_empty();
    if !has_files && !is_auto {
        return Ok(None);
    }
    let mut warnings = Vec::new();
    settings.cipher_suites = check_cipher_suites(suites, version_max, &mut warnings).map_err(Exit::error)?;
    warnings.iter().for_each(|warning| warn!("{warning}"));
    if !has_files {
        let address = parsed.get(flags::LISTEN_ADDR);
        let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
        let hosts = [host.trim_matches(['[', ']']).to_owned()];
        let directory = Path::new(&parsed.get(flags::DATA_DIR)).join("fixtures").join("proxy");
        let (cert_file, key_file) = self_signed::create(&directory, &hosts, years).map_err(Exit::error)?;
        settings.cert_file = cert_file.to_string_lossy().into_owned();
        settings.key_file = key_file.to_string_lossy().into_owned();
        settings.is_self_signed = true;
    }
    info!("tls-info" = %settings, "gRPC proxy server TLS");
    Ok(Some(settings))
}

/// TLS settings for the connection to the cluster.
pub fn client_config(parsed: &ParsedArgs) -> Result<Option<Arc<tls::ClientTls>>, Exit> {
    let flags = Flags {
        cert: parsed.get(flags::CERT),
        key: parsed.get(flags::KEY),
        cacert: parsed.get(flags::CACERT),
        insecure_transport: true,
        insecure_skip_verify: parsed.get(flags::INSECURE_SKIP_TLS_VERIFY),
        ..Flags::default()
    };
    check_anonymous(&flags.cert)?;
    if flags.insecure_skip_verify {
        warn!(
            "--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of etcd server TLS \
             certificates. This option should be enabled only for testing purposes."
        );
    }
    Ok(tls::ClientTls::new(&flags).map_err(Exit::error)?.map(Arc::new))
}

/// Refuses a certificate with a common name: the cluster would treat all clients as the user of that name.
fn check_anonymous(cert_file: &str) -> Result<(), Exit> {
    if cert_file.is_empty() {
        return Ok(());
    }
    let names = CertificateNames::of(&files::certificates(cert_file).map_err(Exit::error)?[0]);
    match names
        .ok_or_else(|| Exit::error(format!("{cert_file}: its names cannot be read")))?
        .common_name
        .as_str()
    {
        "" => Ok(()),
        name => Err(Exit::error(format!("cert has non empty Common Name ({name}): {cert_file}"))),
    }
}

/// TLS settings for connections to this proxy itself.
pub fn own_tls(server_settings: Option<&TlsSettings>) -> Result<Option<Arc<tls::ClientTls>>, Exit> {
    let Some(settings) = server_settings else { return Ok(None) };
    let cacert = match settings.trusted_ca_file.as_str() {
        "" => &settings.cert_file,
        path => path,
    };
    let flags = Flags {
        cert: settings.cert_file.clone(),
        key: settings.key_file.clone(),
        cacert: cacert.to_owned(),
        insecure_skip_verify: settings.is_self_signed,
        ..Flags::default()
    };
    Ok(tls::ClientTls::new(&flags).map_err(Exit::error)?.map(Arc::new))
}
