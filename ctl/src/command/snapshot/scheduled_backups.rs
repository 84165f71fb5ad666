//! `snapshot save --every`: saves backups in regular intervals until a signal arrives.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use holdfast_api::go::duration;
use holdfast_api::go::system::error_text;
use holdfast_client::{CallError, Config};
use holdfast_etcd_files::backup::{CheckError, check};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::backup_directory::{BackupDirectory, BackupName};
use super::backup_metrics::BackupMetrics;
use super::download::Download;
use super::partial_file::PartialFile;
use super::schedule::Schedule;
use super::{EVERY, KEEP, METRICS_ADDRESS, METRICS_FILE};
use super::{interrupted, not_written, retention};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::exit::{CommandResult, Exit};
use crate::output::print_line;
use crate::signals::Signals;
use crate::{diagnosis, log};

/// The name of an incomplete backup.
const PART_NAME: &str = "snapshot.part";

/// How long a member may take to send a snapshot, unless `--command-timeout` is set.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60 * 60);

pub struct ScheduledBackups<'a> {
    parsed: &'a ParsedArgs,
    config: Config,
    directory: Arc<BackupDirectory>,
    /// The latest backup.
    last: Option<BackupName>,
    /// 0: all.
    keep: usize,
    schedule: Schedule,
    metrics: BackupMetrics,
}

impl<'a> ScheduledBackups<'a> {
    /// Errors: mistakes in the flags or paths, which no later attempt would mend.
    pub fn new(parsed: &'a ParsedArgs, config: Config, path: &Path) -> Result<ScheduledBackups<'a>, Exit> {
        let interval = parsed.get(EVERY);
        let metrics_file = Some(PathBuf::from(parsed.os_text(METRICS_FILE)));
        let metrics_file = metrics_file.filter(|_| parsed.is_on_command_line(METRICS_FILE));
        let metrics = BackupMetrics::new(metrics_file, path, interval)?;
        let directory = BackupDirectory::open(path)?;
        let failed =
            |error: io::Error| Exit::error(format!("read {}: {}", path.display(), error_text(&error)));
        let now = Utc::now();
        let last = directory.backups().map_err(failed)?.into_iter().filter(|name| name.time <= now).max();
        let backups = ScheduledBackups {
            parsed,
            config,
            directory: Arc::new(directory),
            last,
            keep: usize::try_from(parsed.get(KEEP)).unwrap_or(usize::MAX),
            schedule: Schedule::new(interval, last.map(|name| name.time)),
            metrics,
        };
        backups.update_metrics(last)?;
        if parsed.is_on_command_line(METRICS_ADDRESS) {
            let address = parsed.get(METRICS_ADDRESS);
            let refused = |error| Exit::error(format!("--metrics-addr={address}: {}", error_text(&error)));
            backups.metrics.serve(&address).map_err(refused)?;
        }
        Ok(backups)
    }

    pub async fn run_until_signal(self) -> CommandResult {
        let mut signals = Signals::new().map_err(Exit::error)?;
        tokio::select! {
            // An incomplete backup is removed.
            () = signals.recv() => Ok(()),
            never = self.run() => match never {},
        }
    }

    async fn run(mut self) -> Infallible {
        loop {
            sleep(self.schedule.pause(Utc::now())).await;
            self.metrics.attempts.inc();
            let saved = self.save().await;
            match &saved {
                Ok(name) => {
                    self.schedule.on_success(name.time);
                    // Backups continue if standard output is closed.
                    print_line(&format!("Snapshot saved at {}", self.directory.path_of(*name).display()))
                        .ok();
                    self.warn_of_lost_writes(*name);
                    self.remove_outdated(*name).await;
                }
                Err(exit) => {
                    self.schedule.on_failure();
                    self.metrics.failures.inc();
                    let pause = duration::format(self.schedule.pause(Utc::now()));
                    let error = exit.text.as_deref().unwrap_or_default();
                    log::warn("backup failed", &[("error", error), ("next-attempt-in", &pause)]);
                }
            }
            if let Err(Exit { text: Some(error), .. }) = self.update_metrics(saved.ok()) {
                log::warn("cannot write metrics", &[("error", &error)]);
            }
        }
    }

    fn warn_of_lost_writes(&mut self, saved: BackupName) {
        if let Some(last) = self.last.replace(saved).filter(|last| last.revision > saved.revision) {
            let path = self.directory.path_of(last).display().to_string();
            log::warn(
                "the revision has fallen, so the cluster was lost or restored",
                &[("last-backup-before", &path)],
            );
        }
    }

    /// Whole backups are read for this, so the metrics are served by another thread meanwhile.
    async fn remove_outdated(&self, saved: BackupName) {
        let directory = Arc::clone(&self.directory);
        let keep = self.keep;
        let removed = spawn_blocking(move || retention::remove_outdated(&directory, saved, keep)).await;
        if let Err(error) = removed.unwrap_or_else(|error| Err(error.into())) {
            log::warn("cannot remove old backups", &[("error", &error_text(&error))]);
        }
    }

    /// Writes the metrics. `saved`: the newest backup, if there is a new one.
    fn update_metrics(&self, saved: Option<BackupName>) -> CommandResult {
        if let Some(name) = saved {
            self.metrics.last_success.set(name.time.timestamp());
            let size = self.directory.path_of(name).metadata().map_or(0, |metadata| metadata.len());
            self.metrics.size.set(i64::try_from(size).unwrap_or(i64::MAX));
        }
        // If the directory cannot be read, the next backup fails and reports it.
        if let Ok(backups) = self.directory.backups() {
            self.metrics.files.set(backups.len() as i64);
        }
        self.metrics.write()
    }

    /// Saves one backup. It gets its name when it has been checked.
    async fn save(&self) -> Result<BackupName, Exit> {
        let began = Utc::now();
        let (download, latest_revision) = self.connect().await?;
        let part = PartialFile::create(self.directory.path().join(PART_NAME))?;
        let limit = if self.parsed.is_set(globals::COMMAND_TIMEOUT) {
            self.parsed.get(globals::COMMAND_TIMEOUT)
        } else {
            DOWNLOAD_TIMEOUT
        };
        let received = timeout(limit, download.receive(async |bytes| part.write(bytes))).await;
        received.map_err(|_| not_written(format!("not complete within {}", duration::format(limit))))??;
        let revision = check_file(part.path().to_path_buf()).await?;
        if revision < latest_revision {
            let text = format!("the snapshot ends at revision {revision}, before {latest_revision}");
            return Err(interrupted(text));
        }
        let name = BackupName::new(began, revision);
        part.rename(&self.directory.path_of(name))?;
        Ok(name)
    }

    /// Connects to the first endpoint that responds, and returns the latest revision of the cluster. After a failure,
    /// the search begins with the next endpoint.
    async fn connect(&self) -> Result<(Download, i64), Exit> {
        let mut endpoints = self.config.endpoints.clone();
        let first = self.schedule.failures as usize % endpoints.len();
        endpoints.rotate_left(first);
        let limit = self.parsed.get(globals::COMMAND_TIMEOUT);
        let mut failures = Vec::new();
        for endpoint in &endpoints {
            let error = match timeout(limit, self.connect_to(endpoint)).await {
                Ok(Ok(connected)) => return Ok(connected),
                Ok(Err(exit)) => exit.text.unwrap_or_default(),
                Err(_) => CallError::TimedOut.to_string(),
            };
            let cause = diagnosis::of_endpoint(self.parsed, endpoint).await;
            failures.push(match cause.strip_prefix(": ") {
                Some(cause) => cause.to_owned(),
                None => format!("{endpoint}: {error}"),
            });
        }
        Err(interrupted(failures.join("; ")))
    }

    /// A member that has lost the others would send an old state as its snapshot. The read before it is linearizable,
    /// so such a member cannot serve it, and one that lags catches up first.
    async fn connect_to(&self, endpoint: &str) -> Result<(Download, i64), Exit> {
        // The files of certificates are read again, because they may have been replaced.
        let server_name = self.config.tls.as_ref().map_or("", |tls| &tls.server_name);
        let config = Config {
            tls: globals::tls(self.parsed, server_name)?,
            // The caller has the time limit, and reports the failure.
            dial_timeout: Duration::ZERO,
            connect_timeout: Duration::ZERO,
            ..self.config.at(endpoint)
        };
        let download = Download::connect(config, None).await?;
        let response = download.client.get(b"\0").await?;
        Ok((download, response.header.map_or(0, |header| header.revision)))
    }
}

/// Flushes a snapshot to the disk and checks whether it can be restored. Returns its revision.
async fn check_file(path: PathBuf) -> Result<i64, Exit> {
    let checked = spawn_blocking(move || -> Result<i64, CheckError> {
        let mut file = File::open(path)?;
        file.sync_all()?;
        check(&mut file)
    });
    let failed = |error: String| interrupted(format!("the snapshot cannot be restored: {error}"));
    checked.await.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
}
