//! Metrics of scheduled backups, on a port or in a file for the textfile collector of Prometheus' node_exporter.
//!
//! A file remains, so the alert for an old backup also fires if this program has ended.

use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use holdfast_api::go::system::error_text;
use http::{Response, header};
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use prometheus::core::Collector;
use prometheus::{Encoder as _, Gauge, IntCounter, IntGauge, Opts, Registry, TextEncoder};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::{EVERY, METRICS_ADDRESS, METRICS_FILE};
use crate::archive::is_url;
use crate::cli::parsed_args::ParsedArgs;
use crate::exit::{CommandResult, Exit};

/// Connections to the port must not use up the files that a backup needs.
const CONNECTIONS_MAX: usize = 16;

/// How long a connection may stay open, so that silent ones do not keep others out.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause while the system has no resources for another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct BackupMetrics {
    /// `None`: the metrics are not written.
    path: Option<PathBuf>,
    pub set: MetricSet,
    pub attempts: IntCounter,
    pub failures: IntCounter,
    /// When the last good backup began, in seconds since 1970; 0 if there is none.
    pub last_success: IntGauge,
    pub size: IntGauge,
    pub files: IntGauge,
}

/// The metrics of one directory or archive.
#[derive(Clone)]
pub struct MetricSet {
    registry: Registry,
    directory: String,
}

impl BackupMetrics {
    pub fn of(parsed: &ParsedArgs, directory: &Path) -> Result<BackupMetrics, Exit> {
        let path = parsed.is_on_command_line(METRICS_FILE).then(|| parsed.os_text(METRICS_FILE).into());
        BackupMetrics::new(path, directory, parsed.get(EVERY))
    }

    /// Writes the file and opens the port, as far as the flags ask for them.
    pub fn publish(&self, parsed: &ParsedArgs) -> CommandResult {
        if parsed.is_on_command_line(METRICS_ADDRESS) {
            let address = parsed.get(METRICS_ADDRESS);
            let refused = |error| Exit::error(format!("--metrics-addr={address}: {}", error_text(&error)));
            self.serve(&address).map_err(refused)?;
        }
        self.write()
    }

    /// `directory`: that of the backups. It is a label of all metrics, because a machine may have several.
    ///
    /// Errors: the collector would ignore the file.
    fn new(path: Option<PathBuf>, directory: &Path, interval: Duration) -> Result<BackupMetrics, Exit> {
        if let Some(path) = path.as_ref().filter(|path| path.extension() != Some("prom".as_ref())) {
            let text = "node_exporter only reads files named *.prom";
            return Err(Exit::arguments(format!("--metrics-file={}: {text}", path.display())));
        }
        let absolute = std::path::absolute(directory).ok().filter(|_| !is_url(directory.as_os_str()));
        let directory = absolute.as_deref().unwrap_or(directory).to_string_lossy().into_owned();
        let set = MetricSet { registry: Registry::new(), directory };
        set.constant("interval_seconds", "Time between two scheduled backups.", interval);
        Ok(BackupMetrics {
            path,
            attempts: set
                .counter("attempts_total", "Backups that were begun since the start of the process."),
            failures: set.counter("failures_total", "Backups that failed since the start of the process."),
            last_success: set.gauge(
                "last_success_timestamp_seconds",
                "When the last good backup began, in seconds since 1970; 0 if there is none.",
            ),
            size: set.gauge("last_success_size_bytes", "Size of the last good backup."),
            files: set.gauge("files", "Good backups in the directory."),
            set,
        })
    }

    fn text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.set.registry.gather(), &mut text).expect("memory takes every byte");
        text
    }

    /// Serves the metrics at all paths, until the process ends.
    fn serve(&self, address: &str) -> io::Result<()> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let listener = Arc::new(TcpListener::from_std(listener)?);
        for _ in 0..CONNECTIONS_MAX {
            tokio::spawn(self.clone().serve_one_at_a_time(Arc::clone(&listener)));
        }
        Ok(())
    }

    async fn serve_one_at_a_time(self, listener: Arc<TcpListener>) {
        let mut http = auto::Builder::new(TokioExecutor::new());
        http.http1().keep_alive(false).title_case_headers(true);
        let service = service_fn(|_| {
            let response = Response::builder().header(header::CONTENT_TYPE, prometheus::TEXT_FORMAT);
            ready(response.body(Full::<Bytes>::from(self.text())))
        });
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            // A connection that fails concerns only its client.
            timeout(CONNECTION_TIMEOUT, http.serve_connection(TokioIo::new(stream), service)).await.ok();
        }
    }

    /// Replaces the file in one step, so that the collector never reads half of it.
    ///
    /// Errors: the file with the reason.
    pub fn write(&self) -> CommandResult {
        let Some(path) = &self.path else { return Ok(()) };
        let part = path.with_extension("prom.part");
        let written = fs::write(&part, self.text()).and_then(|()| fs::rename(&part, path));
        written.map_err(|error| Exit::error(format!("write {}: {}", path.display(), error_text(&error))))
    }
}

impl MetricSet {
    pub fn counter(&self, name: &str, help: &str) -> IntCounter {
        register(&self.registry, IntCounter::with_opts(self.options(name, help)))
    }

    pub fn gauge(&self, name: &str, help: &str) -> IntGauge {
        register(&self.registry, IntGauge::with_opts(self.options(name, help)))
    }

    pub fn constant(&self, name: &str, help: &str, value: Duration) {
        register(&self.registry, Gauge::with_opts(self.options(name, help))).set(value.as_secs_f64());
    }

    fn options(&self, name: &str, help: &str) -> Opts {
        Opts::new(format!("holdfast_backup_{name}"), help).const_label("directory", &self.directory)
    }
}

/// Invariant: the names are constants of this program, valid and unique.
fn register<C: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<C>) -> C {
    let metric = metric.expect("the name is valid");
    registry.register(Box::new(metric.clone())).expect("the name is used once");
    metric
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_written_as_a_whole_and_only_where_they_are_read() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("etcd.prom");
        let new = |path| BackupMetrics::new(Some(path), Path::new("/backup"), Duration::from_secs(3600));
        let metrics = new(path.clone()).expect("a good name");
        metrics.last_success.set(1_798_135_200);
        metrics.write().expect("scratch is writable");
        let text = fs::read_to_string(&path).expect("just written");
        for line in [
            "# TYPE holdfast_backup_attempts_total counter",
            "holdfast_backup_failures_total{directory=\"/backup\"} 0",
            "holdfast_backup_interval_seconds{directory=\"/backup\"} 3600",
            "holdfast_backup_last_success_timestamp_seconds{directory=\"/backup\"} 1798135200",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        assert_eq!(fs::read_dir(scratch.path()).expect("readable").count(), 1);
        let refused = new("etcd.txt".into()).err().and_then(|exit| exit.text);
        let text = "--metrics-file=etcd.txt: node_exporter only reads files named *.prom";
        assert_eq!(refused.as_deref(), Some(text));
    }
}
