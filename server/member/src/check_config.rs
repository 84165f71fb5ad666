//! Makes all checks of a start without starting, for `holdfast check-config`.
//!
//! It reads the settings, certificates, keys and the initial cluster with the same code as a start. Nothing is
//! written, no port is opened for clients, and no other member is contacted. Some problems only show when a member
//! runs: occupied ports, damaged data, and a cluster that cannot be reached.

mod etcd_directory;

use std::borrow::Cow;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_api::go::system::error_text;
use holdfast_api::tls::TlsSettings as Tls;
use rustix::fs::{Access, access};

use crate::config::environment::redacted;
use crate::config::report::{ConfigProblem, ConfigReport, names_flag};
use crate::config::table::find_any;
use crate::config::value::{SourceText, ValueSource};
use crate::config::{
    self, Checked, ClusterSettings, ClusterState, Discovery, FlagContext, ListenUrls, LogOutput, Reading,
    ServerConfig, TlsFlags, Url,
};
use crate::disk::data_dir::{ChosenLog, DirectoryRefusal};
use crate::disk::from_etcd;
use crate::http::ports::Port;
use crate::peers::members_file;
use crate::peers::names::resolve_for_comparison;
use crate::tls::jwt::Jwt;
use crate::tls::ports::Secured;

/// Timeout for resolving host names, which are compared by their addresses.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a check.
#[derive(Debug, Default)]
pub struct ConfigFindings {
    /// One line for each problem.
    pub problems: Vec<String>,
    /// One line for each warning.
    pub warnings: Vec<String>,
    /// One line for each setting that differs from its default.
    pub settings: String,
}

/// Checks the settings. `None`: help was requested.
pub fn check(arguments: &[String], context: &FlagContext<'_>) -> Option<ConfigFindings> {
    let Reading::Settings(checked) = config::read(arguments, context) else { return None };
    let Checked { settings, file, config, mut report } = *checked;
    if file.is_some() && !report.problems.is_empty() && settings.written().next().is_none() {
        // The config file cannot be read, so warnings would concern only the defaults.
        report.warnings.clear();
    } else {
        check_files(&config, &mut report);
        check_addresses(&config.listen, &mut report);
        check_data(&config, &mut report);
    }
    let location = |written: &SourceText| match (written.source, &file) {
        (ValueSource::Line(line), Some(path)) => format!("{path}:{line}"),
        (ValueSource::Variable, _) => "environment".to_owned(),
        _ => "command line".to_owned(),
    };
    let mut problems: Vec<String> = Vec::new();
    for ConfigProblem { text, .. } in report.problems {
        let named = settings.written().filter(|(name, _)| names_flag(&text, name));
        let mut locations: Vec<String> = named.map(|(_, written)| location(written)).collect();
        locations.dedup();
        let locations =
            if locations.is_empty() { String::new() } else { format!(" ({})", locations.join(", ")) };
        problems.push(format!("{text}{locations}"));
    }
    problems.extend(report.misspelt);
    let mut shown_settings = String::new();
    for (name, written) in settings.written() {
        let flag = find_any(name).expect("settings are of flags in the table");
        if settings.get(name).is_some_and(|value| !flag.means_default(value)) {
            let text = redacted(name, &written.text);
            shown_settings += &format!("--{name}={text}  # {}\n", location(written));
        }
    }
    Some(ConfigFindings { problems, warnings: report.warnings, settings: shown_settings })
}

/// Checks certificates, keys and log files.
fn check_files(config: &ServerConfig, report: &mut ConfigReport) {
    let TlsFlags { client, peer, .. } = &config.security;
    // The client ports and the peer ports are checked separately, so that a problem of one does not hide those of the
    // other.
    let only_clients = TlsFlags { peer: Tls::default(), ..config.security.clone() };
    let client_urls = ListenUrls { peer_urls: Vec::new(), ..config.listen.clone() };
    let only_peers = TlsFlags { client: Tls::default(), ..config.security.clone() };
    let peer_urls = ListenUrls { peer_urls: config.listen.peer_urls.clone(), ..ListenUrls::default() };
    for (security, listen, tls) in [(only_clients, client_urls, client), (only_peers, peer_urls, peer)] {
        // `https` URLs without a certificate have been reported already.
        if tls.has_certificate()
            && let Err(why) = Secured::read(&security, &listen)
        {
            let unreadable = unreadable_files(tls);
            let why = if unreadable.is_empty() { vec![why.to_string()] } else { unreadable };
            why.into_iter().for_each(|why| report.refuse_once(why));
        }
    }
    if let Some(Err(why)) = config.auth.jwt.as_ref().map(Jwt::open) {
        report.refuse(format!("failed to create token provider: {why}"));
    }
    for output in &config.logs.outputs {
        if let LogOutput::File(path) = output
            && let Err(why) = check_writable(path, path.is_file())
        {
            report.refuse(format!("--log-outputs: {why}"));
        }
    }
}

fn unreadable_files(tls: &Tls) -> Vec<String> {
    let files = [
        &tls.cert_file,
        &tls.key_file,
        &tls.client_cert_file,
        &tls.client_key_file,
        &tls.trusted_ca_file,
        &tls.crl_file,
    ];
    let mut unreadable = Vec::new();
    for path in files.into_iter().filter(|path| !path.is_empty()) {
        if let Err(error) = fs::read(path) {
            unreadable.push(format!("open {path}: {}", error_text(&error)));
        }
    }
    unreadable.dedup();
    unreadable
}

/// Checks that the addresses to listen on belong to this machine, and that no two flags have the same address.
fn check_addresses(listen: &ListenUrls, report: &mut ConfigReport) {
    let peers = listen.peer_urls.iter().map(|url| (url, "--listen-peer-urls"));
    let clients = listen.client_urls.iter().map(|url| (url, "--listen-client-urls"));
    let http = listen.client_http_urls.iter().map(|url| (url, "--listen-client-http-urls"));
    let metrics = listen.metrics_urls.iter().map(|url| (url, "--listen-metrics-urls"));
    let all: Vec<(&Url, &str)> = clients.chain(http).chain(peers).chain(metrics).collect();
    for (index, (url, flag)) in all.iter().enumerate() {
        let is_same = |(other, other_flag): &&(&Url, &str)| {
            other_flag != flag && url.port != 0 && (&other.host, other.port) == (&url.host, url.port)
        };
        if let Some((_, other)) = all[..index].iter().find(is_same) {
            report.refuse_once(format!("{flag} and {other} have the same address, {url}"));
        }
        if url.scheme.is_socket_file() {
            if let Err(why) = check_writable(Path::new(&url.host), false) {
                report.refuse(format!("{flag}: {url}: {why}"));
            }
        } else if let Err(why) = Port::bind(&url.with_host(&url.host, 0), false) {
            // Port 0 selects a free port, which shows whether the address is local, even if the configured port is in
            // use.
            report.refuse(format!("{flag}: {url}: {why}"));
        }
    }
}

/// Checks the directories, and also the initial cluster if this member has not started before.
fn check_data(config: &ServerConfig, report: &mut ConfigReport) {
    let wal_dir = config.storage.wal_dir.as_deref();
    let survey = ChosenLog::of(&config.storage.data_dir, wal_dir);
    let is_converted = matches!(survey, Err(DirectoryRefusal::RealEtcd { .. }))
        && (config.storage.from_etcd || from_etcd::is_unfinished(&config.storage.data_dir));
    if is_converted && !from_etcd::is_unfinished(&config.storage.data_dir) {
        etcd_directory::check(config, report);
    }
    let has_started = is_converted || survey.as_ref().is_ok_and(|survey| survey.newest_segment.is_some());
    let wal_dir_check = wal_dir.map_or(Ok(()), check_directory);
    match check_directory(&config.storage.data_dir) {
        Err(why) => report.refuse(format!("--data-dir: {why}")),
        Ok(()) if wal_dir_check.is_ok() && !is_converted => report.take(survey.map(drop), ()),
        Ok(()) => {}
    }
    if let Err(why) = wal_dir_check {
        report.refuse(format!("--wal-dir: {why}"));
    }
    if let Some(Err(why)) = config.storage.recording.as_ref().map(|it| check_directory(&it.directory)) {
        report.refuse(format!("--recording-dir: {why}"));
    }
    if let Some(file) = &config.cluster.members_file {
        return report.take(members_file::read(file, &config.cluster).map(drop), ());
    }
    let is_discovered = config.cluster.discovery != Discovery::Listed;
    if has_started || is_discovered {
        return;
    }
    let checked = match config.cluster.initial_cluster_state {
        ClusterState::Existing => config.cluster.check_join(),
        ClusterState::New => with_names_resolved(&config.cluster).check_bootstrap(),
    };
    report.take(checked.map(drop), ());
}

/// Returns the settings with resolved host names, since URLs with different names may have the same address.
fn with_names_resolved(cluster: &ClusterSettings) -> Cow<'_, ClusterSettings> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let resolved = runtime.ok().and_then(|runtime| {
        runtime.block_on(async {
            tokio::time::timeout(LOOK_UP_TIMEOUT, resolve_for_comparison(cluster)).await.ok()
        })
    });
    resolved.unwrap_or(Cow::Borrowed(cluster))
}

#[derive(Debug, thiserror::Error)]
enum PathError {
    #[error("{}", error_text(.0))]
    Invalid(io::Error),
    #[error("{} is not a directory", .0.display())]
    NotDirectory(PathBuf),
    #[error("cannot write {}: {}", path.display(), error_text(error))]
    NotWritable { path: PathBuf, error: io::Error },
}

/// Checks that a directory can be used, or created.
fn check_directory(path: &Path) -> Result<(), PathError> {
    match fs::metadata(path) {
        Ok(found) if !found.is_dir() => Err(PathError::NotDirectory(path.to_owned())),
        found => check_writable(path, found.is_ok()),
    }
}

/// Checks that a file or directory can be written, or created in its nearest existing parent directory.
fn check_writable(path: &Path, exists: bool) -> Result<(), PathError> {
    let absolute = std::path::absolute(path).map_err(PathError::Invalid)?;
    let parent = || absolute.ancestors().skip(1).find(|parent| parent.exists());
    let location = if exists { absolute.as_path() } else { parent().unwrap_or(Path::new("/")) };
    if !exists && !location.is_dir() {
        return Err(PathError::NotDirectory(location.to_owned()));
    }
    access(location, Access::WRITE_OK)
        .map_err(|errno| PathError::NotWritable { path: location.to_owned(), error: errno.into() })
}
