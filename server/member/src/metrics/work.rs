//! Measures how long the node works on requests and on compactions.
//!
//! The core has no clock, so its turns are timed from outside. The time of a turn is divided equally among the requests
//! and entries that it completes. Preceding turns that completed none are included, because a large range takes many
//! turns.

use std::time::{Duration, Instant};

use holdfast_core::Gauges;
use prometheus::{Histogram, HistogramVec, IntCounter};

use super::Registrar;

/// Durations of ranges, writes and compactions.
#[derive(Clone, Debug)]
pub struct WorkMetrics {
    range_seconds: [Histogram; 2],
    /// Labels: `version`, `op`, `success`.
    apply_seconds: HistogramVec,
    pub compaction: CompactionMetrics,
    pub turn_units: Histogram,
}

/// Metrics of the removal of compacted revisions.
#[derive(Clone, Debug)]
pub struct CompactionMetrics {
    records: IntCounter,
    total_ms: Histogram,
    /// Durations for which other requests had to wait while records were removed.
    pause_ms: Histogram,
}

/// The part of a turn's duration that is attributed to one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share(Duration);

/// Attributes the durations of turns to requests and compactions.
#[derive(Debug, Default)]
pub struct WorkTimes {
    /// Total duration of the preceding turns that completed no request although the node was busy.
    unattributed: Duration,
    compacting_since: Option<Instant>,
    /// Number of removed records up to the previous turn.
    compacted_records: u64,
    /// The compact revision after the previous turn.
    compact_revision: Option<i64>,
}

impl WorkMetrics {
    pub(super) fn new(registrar: &Registrar<'_>) -> WorkMetrics {
        let from_100_us = (0.0001, 20);
        let range_seconds = registrar.histograms(
            "etcd_server_range_duration_seconds",
            "The latency distributions of txn.Range",
            from_100_us,
            &["success"],
        );
        WorkMetrics {
            range_seconds: [false, true].map(|is_ok| range_seconds.with_label_values(&[success(is_ok)])),
            apply_seconds: registrar.histograms(
                "etcd_server_apply_duration_seconds",
                "The latency distributions of v2 apply called by backend.",
                from_100_us,
                &["version", "op", "success"],
            ),
            turn_units: registrar.histogram(
                "holdfast_server_turn_work_units",
                "The work of each step of the thread for requests, in keys and kibibytes.",
                64.0,
                12,
            ),
            compaction: CompactionMetrics {
                records: registrar.counter(
                    "etcd_debugging_mvcc_db_compaction_keys_total",
                    "Total number of db keys compacted.",
                ),
                total_ms: registrar.histogram(
                    "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                    "Bucketed histogram of db compaction total duration.",
                    100.0,
                    14,
                ),
                pause_ms: registrar.histogram(
                    "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                    "Bucketed histogram of db compaction pause duration.",
                    1.0,
                    13,
                ),
            },
        }
    }

    /// Records a range request.
    pub fn record_range(&self, is_ok: bool, Share(time): Share) {
        self.range_seconds[usize::from(is_ok)].observe(time.as_secs_f64());
    }

    /// Records an applied entry. `op`: etcd's name of the command.
    pub fn record_apply(&self, op: &str, is_ok: bool, Share(time): Share) {
        self.apply_seconds.with_label_values(&["v3", op, success(is_ok)]).observe(time.as_secs_f64());
    }
}

/// The value of the label `success`.
pub fn success(is_ok: bool) -> &'static str {
    if is_ok { "true" } else { "false" }
}

impl WorkTimes {
    /// Adds the duration of a turn, and returns the share of each request that it completed.
    /// `has_more_work`: the node continues immediately.
    pub fn share(&mut self, took: Duration, completed_count: usize, has_more_work: bool) -> Share {
        let total = self.unattributed + took;
        self.unattributed = if completed_count == 0 && has_more_work { total } else { Duration::ZERO };
        Share(total / u32::try_from(completed_count.max(1)).unwrap_or(u32::MAX))
    }

    /// Skips a turn of the replay, whose work was counted in an earlier run.
    pub fn skip_replay(&mut self, gauges: &Gauges) {
        self.compacted_records = gauges.compacted_records;
        self.compact_revision = Some(gauges.compact_revision);
    }

    /// Counts the work of a turn for a compaction.
    pub fn record_compaction(&mut self, metrics: &CompactionMetrics, gauges: &Gauges, took: Duration) {
        // After a snapshot from the leader was installed, the count begins again at 0.
        let removed = gauges.compacted_records.saturating_sub(self.compacted_records);
        self.compacted_records = gauges.compacted_records;
        metrics.records.inc_by(removed);
        let before = self.compact_revision.replace(gauges.compact_revision);
        let is_new = before.is_some_and(|before| before < gauges.compact_revision);
        if removed > 0 || gauges.is_compacting {
            metrics.pause_ms.observe(took.as_secs_f64() * 1000.0);
        }
        match (gauges.is_compacting, self.compacting_since) {
            (true, None) => self.compacting_since = Instant::now().checked_sub(took),
            (false, Some(since)) => {
                metrics.total_ms.observe(since.elapsed().as_secs_f64() * 1000.0);
                self.compacting_since = None;
            }
            // The compaction began and ended within this turn.
            (false, None) if is_new => metrics.total_ms.observe(took.as_secs_f64() * 1000.0),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn duration_of_a_turn_is_divided_among_its_requests() {
        let mut times = WorkTimes::default();
        assert_eq!(times.share(8 * MS, 4, false), Share(2 * MS));
        assert_eq!(times.share(8 * MS, 1, false), Share(8 * MS));
    }

    #[test]
    fn range_of_several_turns_has_their_total_duration() {
        let mut times = WorkTimes::default();
        times.share(5 * MS, 0, true);
        times.share(5 * MS, 0, true);
        assert_eq!(times.share(2 * MS, 1, true), Share(12 * MS));
        times.share(5 * MS, 0, false);
        assert_eq!(
            times.share(MS, 1, false),
            Share(MS),
            "the time of an idle turn is not attributed to a request"
        );
    }
}
