//! The bounds for the work of a turn.

use serde::{Deserialize, Serialize};

/// Bounds for the work of one turn and for memory. They differ between members, so applying an entry must not depend on
/// them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Limits {
    /// Units of work in one turn, separately for applying, renewing leases, starting reads, continuing reads, watching
    /// and compacting. A unit is a visited key, or a kibibyte of keys and values. `Node::turn_work` counts them.
    pub work_max: u32,
    /// Bytes in one chunk of a checkpoint file, of a snapshot for another member, or of a file that recovery reads.
    pub checkpoint_piece_bytes_max: usize,
    /// A new checkpoint is written when the log since the last one takes more bytes on disk than this and than the data
    /// itself.
    pub checkpoint_log_bytes_min: u64,
    /// Bytes of applied entries that stay in memory for followers, also after a restart. Beyond 8 MiB, they take at
    /// most twice the size of the data.
    pub log_tail_bytes_max: u64,
    /// Like `log_tail_bytes_max`, but while a connected follower still needs the entries. A follower that lags further
    /// receives the whole state instead. With the lower limit alone, a slow follower would receive the state again and
    /// again during steady writes.
    pub log_lag_bytes_max: u64,
    /// Committed entries waiting in memory to be applied. Further ones stay in the log until then.
    pub committed_max: usize,
    /// Revisions in one response to a watcher that reads history (etcd: 1000).
    pub watch_revisions_max: u32,
    /// Initial credit of a watch stream, see `StreamOp::Credit`.
    pub watch_credit_bytes: u64,
    /// Committed entries that are not yet applied. Beyond, writes are refused with `too many requests` (etcd: 5000).
    pub proposals_max: usize,
    /// How far a lease revocation may exceed `proposals_max` (etcd: 5000 with the feature `PriorityRequest`, otherwise
    /// 0).
    pub revokes_max: usize,
    /// Bytes of entries in the leader's log that are not yet committed. Beyond, proposals are refused.
    pub proposals_bytes_max: u64,
    /// Bytes of entries in one message to a follower. A single larger entry is still sent.
    pub append_bytes_max: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            work_max: 10_000,
            checkpoint_piece_bytes_max: 1 << 20,
            checkpoint_log_bytes_min: 128 << 20,
            log_tail_bytes_max: 64 << 20,
            log_lag_bytes_max: 512 << 20,
            committed_max: 8192,
            watch_revisions_max: 1000,
            watch_credit_bytes: 1 << 20,
            proposals_max: 5000,
            revokes_max: 0,
            proposals_bytes_max: 256 << 20,
            append_bytes_max: 1 << 20,
        }
    }
}
