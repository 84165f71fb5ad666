//! Computes the hash of the history in a snapshot file. Members of etcd compare these hashes with each other.
//!
//! Source: etcd 3.7.4 server/storage/mvcc/hash.go (`kvHasher`), `key_index.go` (`keep`).

use std::collections::{HashMap, HashSet};

use holdfast_core::Status;

use super::bucket;
use super::read::{Snapshot, SnapshotReadError, record_error};
use super::records::{self, RevisionKey};
use crate::bolt::BoltSource;

/// The output of `etcdutl hashkv`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryHash {
    pub hash: u32,
    /// The last revision that the hash includes.
    pub revision: i64,
    /// -1 if there was no compaction.
    pub compact_revision: i64,
}

#[derive(Debug, thiserror::Error)]
pub enum HashError {
    #[error(transparent)]
    Read(#[from] SnapshotReadError),
    /// The revision was compacted, or does not exist yet.
    #[error("{}", .0.text().trim_start_matches("etcdserver: "))]
    Revision(Status),
}

impl<S: BoltSource + ?Sized> Snapshot<'_, S> {
    /// Hashes the history up to `revision`; 0 means all of it.
    pub fn history_hash(&self, revision: i64) -> Result<HistoryHash, HashError> {
        let latest = self.backup().revision;
        let compact_revision = self.backup().compact_revision;
        if revision > 0 && revision < compact_revision {
            return Err(HashError::Revision(Status::Compacted));
        }
        if revision > latest {
            return Err(HashError::Revision(Status::FutureRev));
        }
        let revision = if revision == 0 { latest } else { revision };
        // The last change of each key. A compaction at this revision would keep these.
        let mut last: HashMap<Box<[u8]>, RevisionKey> = HashMap::new();
        self.for_each_change::<SnapshotReadError>(&mut |at, bytes, value| {
            if at.main <= revision {
                let record =
                    records::read_history(at, value).ok_or_else(|| record_error(bucket::KEY, bytes))?;
                last.insert((&record.key[..]).into(), at);
            }
            Ok(())
        })?;
        let kept: HashSet<(i64, u32)> =
            last.into_values().filter(|at| !at.is_tombstone).map(|at| (at.main, at.sub)).collect();
        let mut hash = crc32c::crc32c(bucket::KEY.as_bytes());
        self.for_each_change::<SnapshotReadError>(&mut |at, bytes, value| {
            let is_compacted =
                at.main <= compact_revision && !kept.is_empty() && !kept.contains(&(at.main, at.sub));
            // Some versions of etcd remove a tombstone at the compaction revision, others keep it.
            let is_optional = at.main == compact_revision && at.is_tombstone;
            // A member does not keep the records that only raise the revision.
            if at.main <= revision && !is_compacted && !is_optional && !value.is_empty() {
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, bytes), value);
            }
            Ok(())
        })?;
        Ok(HistoryHash { hash, revision, compact_revision })
    }
}
