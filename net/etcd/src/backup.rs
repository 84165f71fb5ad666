//! Snapshots in the format that etcd's clients save: the buckets of etcd's database in a bbolt file, followed by its
//! SHA-256.
//!
//! Source: etcd 3.7.4 server/storage/schema, server/etcdserver/api/v3rpc/maintenance.go (Snapshot).

mod check;
mod history_hash;
mod read;
mod records;
mod write;

#[cfg(test)]
mod tests;

pub use check::{CheckError, Checksum, ContentError, check};
pub use check::{CheckedSnapshot, read_checked};
pub use history_hash::{HashError, HistoryHash};
pub(crate) use read::{ClusterRecords, Scope};
pub use read::{Snapshot, SnapshotContents, SnapshotReadError};
pub use records::read_member;
pub use write::write;
pub(crate) use write::{Purpose, write_for};

/// Length of the SHA-256 hash that follows the database in a snapshot.
pub const HASH_BYTES: usize = 32;

/// The buckets of etcd's database, sorted by name.
mod bucket {
    pub const ALARM: &str = "alarm";
    pub const AUTH: &str = "auth";
    pub const AUTH_ROLES: &str = "authRoles";
    pub const AUTH_USERS: &str = "authUsers";
    pub const CLUSTER: &str = "cluster";
    pub const KEY: &str = "key";
    pub const LEASE: &str = "lease";
    pub const MEMBERS: &str = "members";
    pub const MEMBERS_REMOVED: &str = "members_removed";
    pub const META: &str = "meta";
}

/// Keys of single records in the buckets.
mod name {
    pub const AUTH_ENABLED: &str = "authEnabled";
    pub const AUTH_REVISION: &str = "authRevision";
    pub const CLUSTER_VERSION: &str = "clusterVersion";
    pub const CONF_STATE: &str = "confState";
    pub const CONSISTENT_INDEX: &str = "consistent_index";
    pub const DOWNGRADE: &str = "downgrade";
    pub const FINISHED_COMPACT_REVISION: &str = "finishedCompactRev";
    pub const SCHEDULED_COMPACT_REVISION: &str = "scheduledCompactRev";
    pub const STORAGE_VERSION: &str = "storageVersion";
    pub const TERM: &str = "term";
}
