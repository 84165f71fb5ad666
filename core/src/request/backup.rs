//! The parts of a backup, as clients request and receive them. `backup` makes them, and restores a state from them.

use serde::{Deserialize, Serialize};

use crate::auth::AuthBackup;
use crate::base::{Alarm, LogIndex, MemberId, Term};
use crate::lease::LeaseRecord;
use crate::members::Member;
use crate::mvcc::Record;

/// The state without the key history, and without the ids of applied proposals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backup {
    /// The last entry that the backup contains.
    pub index: LogIndex,
    /// The term of that entry.
    pub term: Term,
    /// The revision of the store.
    pub revision: i64,
    /// -1: never compacted.
    pub compact_revision: i64,
    /// Ascending by id.
    pub members: Vec<Member>,
    /// Ids of removed members, ascending.
    pub removed: Vec<MemberId>,
    /// Ascending by id.
    pub leases: Vec<LeaseRecord>,
    /// The alarms that are raised.
    pub alarms: Vec<(MemberId, Alarm)>,
    /// `None`: users, roles and auth settings were never changed.
    pub auth: Option<AuthBackup>,
}

/// A request for a chunk of a backup's key history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRequest {
    /// The revision of the backup.
    pub revision: i64,
    /// The compact revision of the backup.
    pub compact_revision: i64,
    /// Where the chunk starts: main revision, and number of the change within it. (0, 0) for the first chunk.
    pub from: (i64, u32),
}

impl HistoryRequest {
    /// The request for the first chunk of a backup's history.
    pub fn first(backup: &Backup) -> HistoryRequest {
        HistoryRequest { revision: backup.revision, compact_revision: backup.compact_revision, from: (0, 0) }
    }
}

/// A chunk of the key history, in order of (main, sub).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryChunk {
    /// Excludes records that a compaction at the backup's compact revision removes, even if it has not removed them
    /// yet.
    pub records: Vec<Record>,
    /// Where the next chunk starts. `None`: this was the last one.
    pub next: Option<(i64, u32)>,
}
