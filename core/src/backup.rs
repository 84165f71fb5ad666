//! The state as a backup contains it: everything that clients can see, and nothing of the cluster's log.
//!
//! One response contains everything except the key history, copied at one moment. The history follows in chunks,
//! requested one by one at the revision of that first response. A compaction in between ends the backup, and the client
//! starts again. Otherwise a slow client would keep the history from being compacted, which would grow without limit.
//!
//! A restored state starts a new cluster. Its members behave as if they had received a snapshot at the backup's index,
//! in the term after the backup's, so that the log of a member of the old cluster can never match it.
//!
//! Source: etcd 3.7.4 `server/etcdserver/api/v3rpc/maintenance.go` (Snapshot), `etcdutl/snapshot/v3_snapshot.go`.

use std::ops::ControlFlow;

use crate::auth::Auth;
use crate::base::{Key, KeyRange, LeaseId, LogIndex, MemberId, Revision, Term};
use crate::cluster_version::ClusterVersion;
use crate::lease::LeaseRecord;
use crate::lineage::{Claim, ClaimCause, LeadershipId, Numbering};
use crate::members::Member;
use crate::mvcc::{Mvcc, Record, RecordRef};
pub use crate::request::{Backup, HistoryChunk, HistoryRequest};
use crate::seen::HistoryId;
use crate::sizes::Sizes;
use crate::snapshot::LeaseKeyLoader;
use crate::state::{ETCD_SINCE, State};
use crate::status::Status;

impl Backup {
    /// Copies `state`. An entry that is partly applied is not visible in the copy: its revision is not finished, and a
    /// lease is removed after its keys.
    pub fn of(state: &State) -> Backup {
        Backup {
            index: state.applied,
            term: state.applied_term,
            revision: state.kv.revision(),
            compact_revision: state.kv.compact_revision(),
            members: state.members.iter().cloned().collect(),
            removed: state.members.removed().collect(),
            leases: state.leases.iter(None).collect(),
            alarms: state.alarms.iter().copied().collect(),
            auth: (!state.auth.is_fresh()).then(|| state.auth.backup()),
        }
    }
}

/// Reads the next chunk. Errors: `Compacted` if there was a compaction after the backup; `FutureRev` if this member
/// lags behind the member that made the backup.
pub fn history_chunk(kv: &Mvcc, request: &HistoryRequest) -> Result<HistoryChunk, Status> {
    read_history(kv, request, &Sizes::default())
}

/// All chunks of a backup that was made from this store.
pub fn whole_history<'a>(kv: &'a Mvcc, backup: &Backup) -> impl Iterator<Item = Vec<Record>> + use<'a> {
    let mut next = Some(HistoryRequest::first(backup));
    std::iter::from_fn(move || {
        let request = next?;
        let chunk = history_chunk(kv, &request).expect("the store does not change");
        next = chunk.next.map(|from| HistoryRequest { from, ..request });
        Some(chunk.records)
    })
}

pub(crate) fn read_history(
    kv: &Mvcc,
    request: &HistoryRequest,
    sizes: &Sizes,
) -> Result<HistoryChunk, Status> {
    if kv.compact_revision() != request.compact_revision {
        return Err(Status::Compacted);
    }
    if kv.revision() < request.revision {
        return Err(Status::FutureRev);
    }
    let mut chunk = HistoryChunk::default();
    let mut bytes = 0;
    let compacted = kv.compacted();
    let is_clean = kv.is_compacted_at(compacted.0);
    let history =
        kv.history(request.from.0, request.from.1).take_while(|record| record.main <= request.revision);
    for (visited, record) in history.enumerate() {
        if visited == sizes.backup_records_max as usize || bytes >= sizes.backup_bytes_max as usize {
            chunk.next = Some((record.main, record.sub));
            break;
        }
        // As in etcd, the deletions at the compact revision stay. Otherwise a backup could end before its revision.
        if record.revision() == compacted || kv.is_kept(&record, compacted, is_clean) {
            bytes += record.key.len() + record.value.len();
            chunk.records.push(record.to_record());
        }
    }
    Ok(chunk)
}

/// Builds the state of a new cluster from a backup.
pub struct Restore {
    state: State,
    last: Option<(Revision, u32)>,
}

/// Why a backup cannot be restored: its contents are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreError(pub &'static str);

impl Restore {
    /// Starts with everything except the key history. `members`: those of the new cluster, which replace the backup's.
    pub fn begin(backup: Backup, members: Vec<Member>) -> Result<Restore, RestoreError> {
        if backup.revision < 1 || backup.compact_revision > backup.revision {
            return Err(RestoreError("its revisions are invalid"));
        }
        let mut state = State::new();
        state.applied = LogIndex(backup.index.0.max(1));
        state.applied_term = Term(backup.term.0 + 1);
        state.kv = Mvcc::restore(backup.revision, backup.compact_revision);
        state.alarms.extend(backup.alarms);
        for member in members {
            state.members.insert(member);
        }
        for lease in backup.leases {
            if state.leases.exists(lease.id) {
                return Err(RestoreError("it contains a lease twice"));
            }
            state.leases.restore(LeaseRecord { granted: LogIndex(0), ..lease });
        }
        if let Some(auth) = backup.auth {
            state.auth = Auth::restore(auth);
        }
        Ok(Restore { state, last: None })
    }

    /// Starts with the database of an etcd member whose cluster continues, with its members and its log.
    ///
    /// The members convert their databases at different entries, and must reach the same state. etcd stores the
    /// remaining time of leases only with some flags, so it is dropped; a lease then lasts longer, but never shorter.
    pub fn from_etcd(mut backup: Backup, cluster: ClusterVersion) -> Result<Restore, RestoreError> {
        let term = backup.term;
        let members = std::mem::take(&mut backup.members);
        let removed = std::mem::take(&mut backup.removed);
        backup.leases.iter_mut().for_each(|lease| lease.remaining_s = 0);
        let mut restore = Restore::begin(backup, members)?;
        removed.into_iter().for_each(|id| restore.state.members.remove(id));
        restore.state.applied_term = term;
        restore.state.version = ETCD_SINCE;
        restore.state.versions.cluster = cluster;
        Ok(restore)
    }

    /// Adds the next record of the key history.
    pub fn record(&mut self, record: Record) -> Result<(), RestoreError> {
        self.check_record(&record)?;
        self.state.kv.restore_record(&record.as_ref());
        Ok(())
    }

    /// Like `record`, but also accepts the record without a key that etcd's `--bump-revision` leaves. No request can
    /// reach it, but it is part of all later hashes.
    pub fn record_of_etcd(&mut self, record: Record) -> Result<(), RestoreError> {
        if !record.key.is_empty() {
            return self.record(record);
        }
        let record = Record { create: record.main, version: 1, value: Default::default(), ..record };
        self.check_record(&Record { key: Key::from(*b"any"), ..record.clone() })?;
        self.state.kv.restore_record(&record.as_ref());
        Ok(())
    }

    /// Checks the next record of the key history without storing it. So a backup that is only checked needs little
    /// memory.
    pub fn check_record(&mut self, record: &Record) -> Result<(), RestoreError> {
        let revision = Revision(record.main);
        let at = (revision, record.sub);
        if self.last.is_some_and(|last| last >= at) || revision > self.state.kv.current() {
            return Err(RestoreError("its history is out of order"));
        }
        if record.key.is_empty() || record.main < 1 || record.version < 0 {
            return Err(RestoreError("it contains an invalid history record"));
        }
        self.last = Some(at);
        Ok(())
    }

    /// Finishes the state after the last record. Unless a cluster of etcd continues, it begins a history.
    pub fn finish(mut self) -> State {
        self.detach_orphans();
        let mut state = LeaseKeyLoader::new(self.state).finish();
        if !state.follows_etcd() {
            state.seen.admit(HistoryId::default().next(state.hash()));
        }
        state
    }

    /// Like `finish`, for a cluster whose members all run this release. Its lineage begins with the restore.
    pub fn found_cluster(self, numbering: Numbering) -> State {
        let mut state = self.finish();
        // Each member is restored by itself, and must get the same id.
        let id = LeadershipId::derive(&[state.seen.epoch(HistoryId::FOUNDER), numbering as u64]);

        let claim = Claim { id, cause: ClaimCause::Restore(numbering), leader: MemberId(0), unix_ms: 0 };
        state.begin_leadership(state.applied, state.applied_term, claim);
        state
    }

    /// Detaches keys from leases that do not exist. A backup of etcd can contain such keys. Otherwise a later lease
    /// with the same id would delete them.
    fn detach_orphans(&mut self) {
        let State { kv, leases, .. } = &mut self.state;
        let mut orphans: Vec<Key> = Vec::new();
        let mut collect_orphan = |record: RecordRef| {
            if record.lease != LeaseId(0) && !leases.exists(record.lease) {
                orphans.push(Key::from(record.key));
            }
            ControlFlow::Continue(())
        };
        let rest = kv.scan(&KeyRange::all(), kv.revision(), None, &mut u32::MAX.clone(), &mut collect_orphan);
        assert!(rest.is_none(), "so many keys do not fit in memory");
        orphans.iter().for_each(|key| kv.drop_lease(key));
    }
}

#[cfg(test)]
mod tests;
