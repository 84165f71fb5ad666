//! The metrics of the log and of checkpoints.

use std::time::Duration;

use holdfast_core::base::MemberId;
use holdfast_net::host_facts::SlowFlushes;
use prometheus::{Histogram, IntCounter, IntGauge};
use tokio::sync::watch;

use super::Registrar;

/// Metrics of the log and of checkpoints on disk.
#[derive(Clone, Debug)]
pub struct DiskMetrics {
    pub wal_fsync_seconds: Histogram,
    pub wal_write_seconds: Histogram,
    pub wal_write_bytes: IntGauge,
    /// 1 while a write of the log has been pending for at least an election timeout.
    pub stalled: IntGauge,
    pub damaged_checkpoints: IntCounter,
    pub(crate) damaged_logs: IntCounter,
    pub(crate) in_doubt: IntGauge,
    pub(crate) disagreement: Disagreement,
    pub(crate) others_in_doubt: MembersInDoubt,
    pub(crate) slow_flushes: SlowFlushes,
    commit_seconds: Histogram,
    snapshot_seconds: Histogram,
    save_seconds: Histogram,
    save_fsync_seconds: Histogram,
    pub defrag_seconds: Histogram,
    pub defrags: IntGauge,
}

/// How the data of this member differs from that of others.
#[derive(Clone, Debug)]
pub(crate) struct Disagreement {
    pub is_disputed: IntGauge,
    pub other_side: IntGauge,
}

impl Disagreement {
    fn new(registrar: &Registrar<'_>) -> Disagreement {
        Disagreement {
            is_disputed: registrar.gauge(
                "holdfast_data_disputed",
                "1 while the member's keys differ from another's, and no majority shows which are right, 0 otherwise.",
            ),
            other_side: registrar.gauge(
                "holdfast_split_brain_members",
                "Members that have a leader in another history, while this one has a leader too.",
            ),
        }
    }
}

/// The other members that run, but have no vote. Each of them exports its own doubt, so this is in no metric.
#[derive(Clone, Debug, Default)]
pub(crate) struct MembersInDoubt(watch::Sender<Vec<MemberId>>);

impl MembersInDoubt {
    pub fn set(&self, members: Vec<MemberId>) {
        self.0.send_replace(members);
    }

    #[cfg(not(madsim))]
    pub fn contains(&self, member: MemberId) -> bool {
        self.0.borrow().contains(&member)
    }
}

impl DiskMetrics {
    /// Records the duration of a checkpoint, as etcd does for its snapshots and for the commits of its database.
    /// `flush`: duration of the last step, which flushes the file.
    pub fn record_checkpoint(&self, total: Duration, flush: Duration) {
        self.snapshot_seconds.observe(total.as_secs_f64());
        self.save_seconds.observe(total.as_secs_f64());
        self.commit_seconds.observe(flush.as_secs_f64());
        self.save_fsync_seconds.observe(flush.as_secs_f64());
    }

    pub(super) fn new(registrar: &Registrar<'_>) -> DiskMetrics {
        DiskMetrics {
            others_in_doubt: MembersInDoubt::default(),
            slow_flushes: SlowFlushes::default(),
            wal_fsync_seconds: registrar.histogram(
                "etcd_disk_wal_fsync_duration_seconds",
                "The latency distributions of fsync called by WAL.",
                0.001,
                14,
            ),
            wal_write_seconds: registrar.histogram(
                "etcd_disk_wal_write_duration_seconds",
                "The latency distributions of write called by WAL.",
                0.001,
                14,
            ),
            wal_write_bytes: registrar
                .gauge("etcd_disk_wal_write_bytes_total", "Total number of bytes written in WAL."),
            stalled: registrar.gauge(
                "holdfast_disk_stalled",
                "1 while the disk has not returned a write of the log for an election timeout or longer, 0 otherwise.",
            ),
            damaged_checkpoints: registrar.counter(
                "holdfast_disk_damaged_checkpoints_total",
                "Times that the member found one of its checkpoint files damaged, unreadable or missing.",
            ),
            damaged_logs: registrar.counter(
                "holdfast_disk_damaged_logs_total",
                "Times that the running member found its log damaged, unreadable or missing.",
            ),
            in_doubt: registrar.gauge(
                "holdfast_disk_in_doubt",
                "1 while the member waits for others because its log may lack acknowledged writes, 0 otherwise.",
            ),
            disagreement: Disagreement::new(registrar),
            commit_seconds: registrar.histogram(
                "etcd_disk_backend_commit_duration_seconds",
                "The latency distributions of commit called by backend.",
                0.001,
                14,
            ),
            snapshot_seconds: registrar.histogram(
                "etcd_disk_backend_snapshot_duration_seconds",
                "The latency distribution of backend snapshots.",
                0.01,
                17,
            ),
            save_seconds: registrar.histogram(
                "etcd_debugging_snap_save_total_duration_seconds",
                "The total latency distributions of save called by snapshot.",
                0.001,
                14,
            ),
            save_fsync_seconds: registrar.histogram(
                "etcd_snap_fsync_duration_seconds",
                "The latency distributions of fsync called by snap.",
                0.001,
                14,
            ),
            defrag_seconds: registrar.histogram(
                "etcd_disk_backend_defrag_duration_seconds",
                "The latency distribution of backend defragmentation.",
                0.1,
                13,
            ),
            defrags: registrar.gauge(
                "etcd_disk_defrag_inflight",
                "Whether or not defrag is active on the member. 1 means active, 0 means not.",
            ),
        }
    }
}
