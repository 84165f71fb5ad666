//! Snapshots in the format that etcd's clients save: the buckets of etcd's database in a bbolt file, followed by its
//! SHA-256.
//!
//! For each client, the server writes the state of the node to an unnamed file in the data directory, and sends the
//! file when it is complete. So each request to the node returns only a small chunk, and a slow client delays no other
//! work. The file needs disk space until it has been sent.
//!
//! Source: etcd 3.7.4 server/storage/schema, server/etcdserver/api/v3rpc/maintenance.go (Snapshot).

#[cfg(not(madsim))]
mod check;
#[cfg(not(madsim))]
mod history_hash;
#[cfg(not(madsim))]
mod read;
#[cfg(not(madsim))]
mod records;
#[cfg(not(madsim))]
mod write;

// The simulator has no files.
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
mod stream;

#[cfg(not(madsim))]
#[cfg(test)]
mod tests;

#[cfg(not(madsim))]
pub use check::{CheckError, Checksum, ContentError, check};
#[cfg(not(madsim))]
pub use history_hash::{HashError, HistoryHash};
#[cfg(not(madsim))]
pub use read::{Contents, ReadError, Snapshot};
#[cfg(madsim)]
pub use simulated::{SnapshotStream, Snapshots};
#[cfg(not(madsim))]
pub use stream::{SnapshotStream, Snapshots};
#[cfg(not(madsim))]
pub use write::write;
#[cfg(not(madsim))]
pub(crate) use {read::ClusterRecords, read::Scope, records::read_member};

/// Length of the SHA-256 hash that follows the database in a snapshot.
#[cfg(not(madsim))]
pub const HASH_BYTES: usize = 32;

/// The buckets of etcd's database, sorted by name.
#[cfg(not(madsim))]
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
#[cfg(not(madsim))]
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
