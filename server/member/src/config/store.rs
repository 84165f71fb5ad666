//! The work that a member does on its data by itself: compactions, lease checkpoints and comparisons of hashes.

use std::time::Duration;

use holdfast_api::go::duration::{self, GoDuration};
use holdfast_core::internal::{REVISION_INTERVAL_NS, lease};
use holdfast_core::{AutoCompaction, IntegrityChecks};
use thiserror::Error;

use super::report::ConfigReport;
use super::value::GivenFlags;

/// The work that a member does on its data by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// `--feature-gates=LeaseCheckpoint`: how often the leader records the remaining time of a lease.
    pub lease_checkpoint_interval: Option<Duration>,
    /// `--corrupt-check-time`, `--compact-hash-check-time`, and the feature gates of these checks.
    pub integrity: IntegrityChecks,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`; `None` means off.
    pub auto_compaction: Option<AutoCompaction>,
}

impl StoreSettings {
    pub(super) fn read(settings: &GivenFlags, report: &mut ConfigReport) -> StoreSettings {
        StoreSettings {
            lease_checkpoint_interval: check_lease_gates(settings, report),
            integrity: integrity_checks(settings, report),
            auto_compaction: report.take(check_auto_compaction(settings), None),
        }
    }
}

#[derive(Debug, Error)]
enum CompactionError {
    #[error("undefined auto-compaction-mode")]
    NoMode,
    #[error("unknown auto-compaction-mode {0:?}")]
    Mode(String),
    #[error("error parsing CompactionRetention: time: invalid duration {0:?}")]
    Retention(String),
}

/// Returns how often leases are checkpointed. Checkpoints are log entries and always durable, so
/// `LeaseCheckpointPersist` has no effect. Combinations of the two gates that etcd refuses are refused here too.
fn check_lease_gates(settings: &GivenFlags, report: &mut ConfigReport) -> Option<Duration> {
    let gates = ["LeaseCheckpoint", "LeaseCheckpointPersist"].map(|gate| settings.is_gate_open(gate));
    match gates {
        [true, false] => report.warnings.push(
            "Detected that checkpointing is enabled without persistence. \
             Consider enabling feature gate LeaseCheckpointPersist"
                .to_owned(),
        ),
        [false, true] => report.refuse(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint",
        ),
        _ => {}
    }
    gates[0].then_some(Duration::from_nanos(lease::CHECKPOINT_INTERVAL_NS))
}

/// Returns which comparisons of the members' data are enabled, and their intervals.
fn integrity_checks(settings: &GivenFlags, report: &mut ConfigReport) -> IntegrityChecks {
    let compaction_ns = settings.duration_ns("compact-hash-check-time");
    let periodic_ns = settings.duration_ns("corrupt-check-time");
    if compaction_ns <= 0 {
        report.refuse(format!("--compact-hash-check-time must be >0 (set to {})", GoDuration(compaction_ns)));
    }
    if periodic_ns < 0 {
        // etcd panics.
        report.refuse(format!(
            "--corrupt-check-time must not be negative (set to {})",
            GoDuration(periodic_ns)
        ));
    }
    IntegrityChecks {
        initial: settings.is_gate_open("InitialCorruptCheck"),
        periodic_ns: u64::try_from(periodic_ns).ok().filter(|pause_ns| *pause_ns > 0),
        compaction_ns: settings.is_gate_open("CompactHashCheck").then_some(compaction_ns.unsigned_abs()),
    }
}

/// Returns how much history automatic compaction keeps. A number without a unit means hours or revisions, depending on
/// the mode. In revision mode, a duration means its number of nanoseconds, as in etcd. Negative values are refused,
/// because etcd's behaviour with them is undefined.
/// Source: etcd 3.7.4 server/embed/etcd.go (parseCompactionRetention).
fn check_auto_compaction(settings: &GivenFlags) -> Result<Option<AutoCompaction>, CompactionError> {
    let is_periodic = match settings.text("auto-compaction-mode").as_str() {
        "periodic" => true,
        "revision" => false,
        "" => return Err(CompactionError::NoMode),
        mode => return Err(CompactionError::Mode(mode.to_owned())),
    };
    let text = settings.text("auto-compaction-retention");
    let number = if text.is_empty() { Some(0) } else { text.parse::<u64>().ok() };
    let retention = match number {
        Some(hours) if is_periodic => hours.checked_mul(3_600_000_000_000),
        Some(revisions) => Some(revisions),
        None => duration::parse_ns(&text).ok().and_then(|ns| u64::try_from(ns).ok()),
    };
    let invalid = || CompactionError::Retention(text);
    let retention = retention.and_then(|retention| i64::try_from(retention).ok()).ok_or_else(invalid)?;
    Ok(match (retention, is_periodic) {
        (0, _) => None,
        (ns, true) => Some(AutoCompaction::Periodic { retention_ns: ns.cast_unsigned() }),
        (retention, false) => Some(AutoCompaction::Revision { retention, every_ns: REVISION_INTERVAL_NS }),
    })
}
