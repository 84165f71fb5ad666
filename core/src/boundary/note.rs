//! What a node reports about itself.

use crate::base::{Key, LeaseId, LogIndex, MemberId, Revision};
use crate::cluster_version::{ClusterVersion, Versions};
use crate::entry_report::EntryReport;
use crate::request::Alarm;

/// An event for the log, the metrics or the timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Note {
    /// This member has become the leader of `term`.
    BecameLeader { term: u64 },
    /// This member is no longer the leader.
    LostLeader { term: u64 },
    /// The name and client URLs of this member are in the log. The server opens its ports for clients then.
    Published { name: String },
    /// The records of a compaction at `revision` have been removed.
    Compacted { revision: i64 },
    /// Auto-compaction proposes to compact at `revision`. `counter`: the number of the proposal in this run of the
    /// member.
    AutoCompaction { revision: i64, counter: u64 },
    /// A checkpoint of the state at `index` is on the disk.
    CheckpointWritten { index: LogIndex },
    /// A checkpoint could not be written. The node tries again later.
    CheckpointFailed { index: LogIndex },
    /// A lease has expired. This leader proposes to revoke it.
    LeaseExpired { id: i64 },
    /// The leader that this member follows has changed. `leader` can be the member itself; `None`: no leader is known.
    LeaderChanged { before: Option<MemberId>, leader: Option<MemberId>, term: u64 },
    /// A message from another member was dropped because no correct member sends it.
    PeerRefused { from: MemberId, what: &'static str },
    /// The log of member `to` ends before the first entry that this leader still has, so the leader sends its state.
    SnapshotSending { to: MemberId, index: LogIndex },
    /// The leader sends its state, because this member lacks entries that the leader no longer has.
    SnapshotReceiving { from: MemberId, index: LogIndex },
    /// The state received from a leader has replaced the state of this member.
    SnapshotInstalled { index: LogIndex },
    /// Entries after this one are applied by the rules of state version `version`. `is_replayed`: an earlier
    /// run has already stored that.
    StateVersion { version: u32, is_replayed: bool },
    /// The first leader after a restore or a forced start has raised the revision to this one.
    RevisionsSkipped { revision: i64 },
    /// The cluster version has changed, or a downgrade was started or canceled. `is_replayed`: as above.
    ClusterVersion { versions: Versions, is_replayed: bool },
    /// All members run the release that the cluster was downgraded to.
    Downgraded { version: ClusterVersion },
    /// An alarm was raised or disarmed.
    Alarm { member: MemberId, alarm: Alarm, is_raised: bool },
    /// The hash of the data at a compaction. It is equal on all members with the same data.
    CompactionHash { revision: i64, compact_revision: i64, hash: u32 },
    /// A comparison of the members' data has started.
    Comparing { check: IntegrityCheck },
    /// A comparison has ended. `count`: the members that were compared, or the compactions if `check` is `Compaction`.
    Compared { check: IntegrityCheck, count: u32 },
    /// `member` has other data at `revision` than the majority. Id 0: there is no majority, so it is unknown which
    /// member is wrong.
    DataDiffers { check: IntegrityCheck, member: MemberId, revision: i64 },
    /// The cluster has removed this member. The node halts shortly after.
    Removed,
    /// This member has applied an entry. Entries that it replays after a restart are not reported.
    EntryApplied(Box<EntryReport>),
    /// This member has applied the end of a lease. Entries that it replays after a restart are not reported, and
    /// neither are leases that a snapshot lacks.
    LeaseEnded(Box<EndedLease>),
    /// The node proposes to compact at `revision`, because its data nears the quota or the memory limit. It expects the
    /// data to shrink by `freed_bytes`. `counter`: the number of the proposal in this run of the member.
    FreeingSpace { revision: Revision, freed_bytes: u64, counter: u64 },
    /// The node has given up this leader because of [`Input::PeerEnded`](super::Input::PeerEnded).
    LeaderEnded(MemberId),
    /// The node has given up this leader because of [`Input::PeerDisconnected`](super::Input::PeerDisconnected).
    LeaderDisconnected(MemberId),
    /// This leader hands over to `successor`, because its disk has been much slower than those of a majority for
    /// seconds. The last entry took `own_ns` to reach its disk, and `majority_ns` until a majority had acknowledged it.
    SlowDisk { successor: MemberId, own_ns: u64, majority_ns: u64 },
    /// The member may have forgotten something, and waits as this sentence for the operator says.
    Doubting(String),
    /// The member counts in the cluster again. Unless `is_proved`, it has stopped waiting before the others had shown
    /// that nothing is lost.
    DoubtEnded { is_proved: bool },
    /// The reclaim of this turn removes the damage that [`Input::DamagedLog`](super::Input::DamagedLog) has reported.
    LogRepaired,
}

/// The kinds of comparisons of the members' data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntegrityCheck {
    /// A restarted member compares its data with the others before it serves clients.
    Initial,
    /// The leader compares the newest data of all members at regular intervals (`--corrupt-check-time`).
    Periodic,
    /// The leader compares the hashes that the members recorded at compactions.
    Compaction,
    /// The newest data is compared without any setting: after a start, and from time to time.
    Routine,
}

/// A lease that has expired, or that a client has revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedLease {
    /// The id of the lease.
    pub id: LeaseId,
    /// The TTL with which it was granted.
    pub ttl_s: i64,
    /// False if a client has revoked it.
    pub has_expired: bool,
    /// The log entry that has ended it.
    pub index: LogIndex,
    /// The revision at which its keys were deleted; `None` if it had none.
    pub revision: Option<Revision>,
    /// Its first keys, at most [`EndedLease::KEYS_MAX`].
    pub keys: Vec<Key>,
    /// The number of its keys, counted up to [`EndedLease::KEY_COUNT_MAX`].
    pub key_count: u64,
}

impl EndedLease {
    /// Limit for `keys`.
    pub const KEYS_MAX: usize = 4;
    /// Limit for `key_count`, so that counting is quick.
    pub const KEY_COUNT_MAX: usize = 1000;
}
