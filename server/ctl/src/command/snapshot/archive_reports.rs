//! The log and the metrics of a continuous backup.

use std::time::{Duration, Instant};

use holdfast_api::clock::time_text;
use holdfast_archive::catalog::Catalog;
use holdfast_archive::link::Head;
use holdfast_archive::uploader::{Task, UploadInput, UploadNote};
use prometheus::{IntCounter, IntGauge};

use super::backup_metrics::BackupMetrics;
use crate::cli::parsed_args::ParsedArgs;
use crate::exit::Exit;
use crate::log;
use crate::output::print_line;

/// An error that only repeats the last one is logged once in this time.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

pub struct ArchiveReports {
    target: String,
    metrics: BackupMetrics,
    last_delta: IntGauge,
    last_check: IntGauge,
    generation: IntGauge,
    generation_start: IntGauge,
    failed_generations: IntGauge,
    gaps: IntCounter,
    /// The last error that was logged, and when.
    last_error: Option<(String, Instant)>,
}

impl ArchiveReports {
    pub fn start(parsed: &ParsedArgs, target: &str, changes_every: Duration) -> Result<ArchiveReports, Exit> {
        let metrics = BackupMetrics::of(parsed, target.as_ref())?;
        metrics.set.constant("delta_interval_seconds", "Time between two deltas.", changes_every);
        let reports = ArchiveReports {
            target: target.to_owned(),
            last_delta: metrics.set.gauge(
                "last_delta_timestamp_seconds",
                "The last time that can be restored, in seconds since 1970; 0 if none is known.",
            ),
            last_check: metrics.set.gauge(
                "last_check_timestamp_seconds",
                "When a base has last passed its check, in seconds since 1970; 0 if none is known.",
            ),
            generation: metrics.set.gauge("generation", "The number of the generation that is written."),
            generation_start: metrics.set.gauge(
                "generation_start_timestamp_seconds",
                "When that generation began, in seconds since 1970.",
            ),
            failed_generations: metrics.set.gauge(
                "failed_generations",
                "Generations in the archive that are damaged, or have failed a check.",
            ),
            gaps: metrics
                .set
                .counter("gaps_total", "Gaps that were recorded since the start of the process."),
            metrics,
            last_error: None,
        };
        reports.metrics.publish(parsed)?;
        Ok(reports)
    }

    pub fn on_download(&self) {
        self.metrics.attempts.inc();
    }

    pub fn on_catalog(&mut self, catalog: &Catalog) {
        let failed = catalog.generations.iter().filter(|generation| generation.has_failed());
        self.failed_generations.set(failed.count() as i64);
        let Some(newest) = catalog.generations.last() else { return };
        self.metrics.files.set(newest.bases.len() as i64);
        if let Some(damage) = newest.damage.first() {
            self.warn("the archive is damaged", damage.to_string());
        }
        if let Some(head) = newest.head.as_ref().filter(|_| self.generation.get() == 0) {
            self.on_head(head);
        }
    }

    pub fn on_failure(&mut self, failure: &UploadInput, error: String) {
        if matches!(failure, UploadInput::DownloadFailed | UploadInput::StoreFailed(Task::Upload(_))) {
            self.metrics.failures.inc();
            self.write_metrics();
        }
        let message = match failure {
            UploadInput::Disconnected => "cannot read from the cluster",
            UploadInput::DownloadFailed => "backup failed",
            _ => "a request to the archive has failed, and will be repeated",
        };
        self.warn(message, error);
    }

    pub fn on_note(&mut self, note: UploadNote) {
        match note {
            UploadNote::Head(head) => self.on_head(&head),
            UploadNote::Continued { generation, after } => {
                log::info(
                    "the backup continues",
                    &[("generation", &generation.to_string()), ("after", &after.to_string())],
                );
            }
            UploadNote::NewGeneration { generation, reason } => {
                let log = if generation == 1 { log::info } else { log::warn };
                log(
                    "a new generation has begun",
                    &[("generation", &generation.to_string()), ("reason", reason)],
                );
            }
            UploadNote::BaseSaved(name) => {
                // Backups continue if standard output is closed.
                print_line(&format!("Snapshot saved at {}/{name}", self.target)).ok();
            }
            UploadNote::Gap { after, before } => {
                self.gaps.inc();
                log::warn(
                    "the archive has a gap, because changes were compacted before they were saved",
                    &[("after", &after.to_string()), ("before", &before.to_string())],
                );
            }
            UploadNote::WatchLost => log::warn("the watch does not deliver the next revision", &[]),
            UploadNote::ClockStep(step) => log::warn(
                "the clock has jumped, so a restore between these times needs a revision",
                &[("from", &time_text(step.from_ms)), ("to", &time_text(step.to_ms))],
            ),
            UploadNote::Suspected(damage) => {
                log::warn(
                    "an object seems to be damaged, and will be read again",
                    &[("error", &damage.to_string())],
                );
            }
            UploadNote::CheckPassed => log::info("a base has passed its check", &[]),
            UploadNote::CheckFailed(finding) => {
                log::warn(
                    "a check has failed, so this generation ends and is kept whole",
                    &[("error", &finding.to_string())],
                );
            }
            UploadNote::StandingBy => {
                log::info("another process writes this archive, so this one stands by", &[])
            }
        }
    }

    fn on_head(&mut self, Head { name, summary, .. }: &Head) {
        self.generation.set(name.generation.into());
        self.generation_start.set(summary.start_unix_ms / 1000);
        self.last_delta.set(summary.unix_ms / 1000);
        self.last_check.set(summary.checked_unix_ms / 1000);
        self.metrics.last_success.set(summary.last_file.name.unix_s);
        self.metrics.size.set(summary.last_file.bytes.cast_signed());
        self.write_metrics();
    }

    fn write_metrics(&mut self) {
        if let Err(exit) = self.metrics.write() {
            self.warn("cannot write metrics", exit.text.unwrap_or_default());
        }
    }

    fn warn(&mut self, message: &str, error: String) {
        if self.last_error.as_ref().is_none_or(|(last, at)| *last != error || at.elapsed() > REPEAT_AFTER) {
            log::warn(message, &[("error", &error)]);
            self.last_error = Some((error, Instant::now()));
        }
    }
}
