//! `snapshot save --every`: saves backups in regular intervals until a signal arrives.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use chrono::Utc;
use holdfast_api::go::duration;
use holdfast_api::go::system::error_text;
use holdfast_client::Config;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::backup_directory::{BackupDirectory, BackupName};
use super::backup_metrics::BackupMetrics;
use super::partial_file::PartialFile;
use super::schedule::Schedule;
use super::source::BackupSource;
use super::{EVERY, KEEP, not_written, retention};
use crate::cli::parsed_args::ParsedArgs;
use crate::exit::{CommandResult, Exit};
use crate::log;
use crate::output::print_line;
use crate::signals::Signals;

/// The name of an incomplete backup.
const PART_NAME: &str = "snapshot.part";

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
        let metrics = BackupMetrics::of(parsed, path)?;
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
        backups.metrics.publish(parsed)?;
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
        let removed =
            spawn_blocking(move || retention::remove_outdated(&directory, saved, keep, log::warn)).await;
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
        // After a failure, the search begins with the next endpoint.
        let source =
            BackupSource::connect(self.parsed, &self.config, self.schedule.failures as usize).await?;
        let part = PartialFile::create(self.directory.path().join(PART_NAME))?;
        let file = File::options().read(true).write(true).open(part.path()).map_err(not_written)?;
        let name = BackupName::new(began, source.download(&file).await?.revision);
        part.rename(&self.directory.path_of(name))?;
        Ok(name)
    }
}
