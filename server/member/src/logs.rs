//! Writes log lines in etcd's format: one JSON object per line, or tab-separated fields for people.
//!
//! `{"level":"info","ts":"2026-07-23T10:00:00.123456Z","caller":"server/logs.rs:12","msg":"...", fields}`, with the
//! fields in the order of the event. Events come from `tracing`. Field names with dashes, as etcd has them, must be
//! written as strings: `tracing::info!("local-member-id" = %id, "published local member")`. The rate of equal lines and
//! the length of fields are limited.
//! Source: etcd v3.7.4 client/pkg/logutil/zap.go, server/embed/config_logging.go.

pub mod announce;
pub mod event_log;
pub mod welcome;

pub(crate) mod entries;
pub(crate) mod manual;
pub(crate) mod requests;

mod format;
mod journal;
mod limit;
mod rotation;

#[cfg(test)]
mod tests;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex};

use format::EtcdFormat;
pub use format::List;
use holdfast_api::go::system::error_text;
use journal::SystemdJournal;
use limit::RateLimit;
use rotation::RotatingFile;
use tracing::Metadata;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::FilterFn;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{Layer, Registry};

use crate::config::{LogLevel, LogOutput, LogSettings};

/// Target of events after which the process ends. `tracing` has no level above error; events with this target are
/// written with the level `fatal`, and are the only ones that `--log-level=fatal` allows.
pub const FATAL: &str = "holdfast::fatal";

/// Limit for a name or a key that a client has chosen.
const NAME_BYTES_MAX: usize = 256;

/// The limit for the lines of this process.
static RATE_LIMIT: LazyLock<RateLimit> = LazyLock::new(RateLimit::default);

/// The outputs of log lines.
/// Shape: without duplicates. If empty, all lines are discarded.
#[derive(Clone)]
pub struct Outputs(Arc<Vec<Sink>>);

enum Sink {
    Stdout,
    Stderr,
    File(File),
    Rotating(Mutex<RotatingFile>),
    Journal(SystemdJournal),
}

/// Why the log cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("can't find journal ({})", error_text(.0))]
    Journal(io::Error),
    #[error("open sink {path:?}: open {}: {}", path.display(), error_text(error))]
    File { path: PathBuf, error: io::Error },
    #[error(transparent)]
    AlreadySet(#[from] tracing::subscriber::SetGlobalDefaultError),
}

impl Outputs {
    /// Opens the outputs; files are opened for appending.
    pub fn open(settings: &LogSettings) -> Result<Outputs, LogError> {
        let mut sinks = Vec::new();
        for output in &settings.outputs {
            sinks.push(match output {
                LogOutput::Stdout => Sink::Stdout,
                LogOutput::Stderr => Sink::Stderr,
                LogOutput::Journal => Sink::Journal(SystemdJournal::open().map_err(LogError::Journal)?),
                LogOutput::File(path) => {
                    let sink = match &settings.rotation {
                        Some(rotation) => {
                            RotatingFile::open(path, rotation).map(Mutex::new).map(Sink::Rotating)
                        }
                        None => OpenOptions::new()
                            .append(true)
                            .create(true)
                            .mode(0o600)
                            .open(path)
                            .map(Sink::File),
                    };
                    sink.map_err(|error| LogError::File { path: path.clone(), error })?
                }
            });
        }
        Ok(Outputs(Arc::new(sinks)))
    }
}

/// Writes one line to all outputs.
pub struct Line<'a>(&'a [Sink]);

impl Write for Line<'_> {
    /// Writes the whole line. If an output fails, the line is still written to the others, and the last error is
    /// returned.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut result = Ok(line.len());
        for sink in self.0 {
            let written = match sink {
                Sink::Stdout => io::stdout().write_all(line),
                Sink::Stderr => io::stderr().write_all(line),
                Sink::File(file) => (&mut &*file).write_all(line),
                Sink::Rotating(file) => {
                    file.lock().expect("no thread panics while it writes").write_line(line)
                }
                Sink::Journal(journal) => journal.write_line(line),
            };
            if let Err(error) = written {
                result = Err(error);
            }
        }
        result
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Outputs {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line(&self.0)
    }
}

/// Sends all events of this process to the outputs. Must be called once, before other threads start.
pub fn init(settings: &LogSettings) -> Result<(), LogError> {
    let outputs = Outputs::open(settings)?;
    let subscriber = subscriber(settings, outputs, EtcdFormat::new(settings.format, RATE_LIMIT.clone()));
    Ok(tracing::subscriber::set_global_default(subscriber)?)
}

/// Logs the counts of suppressed lines without the usual delay, because the process ends.
#[cfg(not(madsim))]
pub(crate) fn report_suppressed() {
    RATE_LIMIT.report();
}

/// The beginning of a name or a key that a client has chosen.
pub(crate) fn short(text: impl AsRef<[u8]>) -> String {
    format::shortened(text.as_ref(), NAME_BYTES_MAX)
}

fn subscriber<W>(settings: &LogSettings, outputs: W, format: EtcdFormat) -> impl tracing::Subscriber + use<W>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let level = settings.level;
    // Fatal events have the level error in `tracing`, so that the hint must not exclude them.
    let hint = level.as_tracing().max(LevelFilter::ERROR);
    let filter = FilterFn::new(move |metadata| is_logged(level, metadata)).with_max_level_hint(hint);
    let layer = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .log_internal_errors(false)
        .with_writer(outputs)
        .event_format(format)
        .with_filter(filter);
    Registry::default().with(layer)
}

/// Whether to log an event. From libraries, only warnings and errors are logged, because their debug lines would hide
/// the server's own.
fn is_logged(level: LogLevel, metadata: &Metadata<'_>) -> bool {
    let target = metadata.target();
    if target == FATAL {
        return true;
    }
    let is_own = target.starts_with("holdfast");
    *metadata.level() <= level.as_tracing() && (is_own || *metadata.level() <= tracing::Level::WARN)
}
