//! Where and how a member stores its data.

use std::path::PathBuf;

use super::report::ConfigReport;
use super::value::GivenFlags;

/// Where and how a member stores its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageSettings {
    /// `--data-dir`; `NAME.etcd` if it was empty.
    pub data_dir: PathBuf,
    /// `--wal-dir`; `None` means that the log is in the data directory.
    pub wal_dir: Option<PathBuf>,
    /// `--unsafe-no-fsync`
    pub unsafe_no_fsync: bool,
    /// `--local-journal`
    pub local_journal: bool,
    /// `--bootstrap-defrag-threshold-megabytes`, in bytes. It has no effect, and is only logged unless it is 0.
    pub bootstrap_defrag_bytes: u64,
    /// `None`: no run is recorded.
    pub recording: Option<RecordingSettings>,
    /// Whether a data directory of etcd is converted.
    pub from_etcd: bool,
}

/// `--recording-dir` and `--recording-bytes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordingSettings {
    pub directory: PathBuf,
    pub bytes_max: u64,
}

impl StorageSettings {
    pub(super) fn read(settings: &GivenFlags, report: &mut ConfigReport) -> StorageSettings {
        let wal_dir = settings.text("wal-dir");
        let recording_dir = settings.text("recording-dir");
        StorageSettings {
            data_dir: check_data_dir(settings, &settings.text("name"), &mut report.warnings),
            wal_dir: (!wal_dir.is_empty()).then(|| PathBuf::from(wal_dir)),
            unsafe_no_fsync: settings.bool("unsafe-no-fsync"),
            recording: (!recording_dir.is_empty()).then(|| RecordingSettings {
                directory: recording_dir.into(),
                bytes_max: settings.uint("recording-bytes"),
            }),
            from_etcd: settings.bool("from-etcd"),
            local_journal: settings.bool("local-journal"),
            bootstrap_defrag_bytes: settings
                .uint("bootstrap-defrag-threshold-megabytes")
                .saturating_mul(1 << 20),
        }
    }
}

fn check_data_dir(settings: &GivenFlags, name: &str, warnings: &mut Vec<String>) -> PathBuf {
    let value = settings.text("data-dir");
    if !value.is_empty() {
        return PathBuf::from(value);
    }
    let default = format!("{name}.etcd");
    warnings.push(format!("'data-dir' was empty; using default: {default}"));
    PathBuf::from(default)
}
