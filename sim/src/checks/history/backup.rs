//! Compares the parts of a backup with the model.

use holdfast_core::Status;
use holdfast_core::base::KeyValue;
use holdfast_core::internal::backup::{Backup, HistoryChunk, HistoryRequest};
use holdfast_core::internal::mvcc::Record;

use crate::oracle::model::{Model, View};
use crate::oracle::store::Change;

/// Whether a backup has exactly the state at this log position.
pub(super) fn backup_fits(view: &View<'_>, backup: &Backup) -> bool {
    let leases = backup.leases.iter().map(|lease| (lease.id, Some(lease.ttl_s)));
    (backup.index.0, backup.term.0) == (view.position as u64, view.header().raft_term)
        && (backup.revision, backup.compact_revision) == (view.revision(), view.compact_revision())
        && backup.members == view.member_table().list()
        && backup.removed == view.member_table().removed()
        && backup.alarms.iter().eq(view.alarms())
        && leases.eq(view.leases().into_iter().map(|id| (id, view.lease(id))))
        && view.accounts().matches_backup(backup.auth.as_ref())
}

/// The refusal of a request for a chunk of the history, if it must be refused.
pub(super) fn history_refusal(view: &View<'_>, request: &HistoryRequest) -> Option<Status> {
    if view.compact_revision() != request.compact_revision {
        Some(Status::Compacted)
    } else {
        (view.revision() < request.revision).then_some(Status::FutureRev)
    }
}

/// Whether a chunk has exactly the changes up to its end that the compaction has left, and the next one starts later.
pub(super) fn history_fits(model: &Model, request: &HistoryRequest, chunk: &HistoryChunk) -> bool {
    let span = request.from..chunk.next.unwrap_or((i64::MAX, 0));
    let is_visible = |kv: &KeyValue| model.store.get(&kv.key, request.compact_revision) == Some(kv);
    // A txn may put a key and delete it again. At the compact revision, this put stays until the compaction has ended.
    let is_optional =
        |kv: &KeyValue| kv.mod_revision == request.compact_revision && kv.version > 0 && !is_visible(kv);
    let is_kept = |Change { kv, .. }: &Change| {
        (kv.mod_revision >= request.compact_revision || is_visible(kv)) && !is_optional(kv)
    };
    let changes = model.store.changes_within(span.start.0, request.revision.min(span.end.0));
    let expected =
        changes.filter(|change| span.contains(&(change.kv.mod_revision, change.sub)) && is_kept(change));
    let records =
        chunk.records.iter().map(|record| (record.sub, kv_of(record))).filter(|(_, kv)| !is_optional(kv));
    !span.is_empty() && records.eq(expected.map(|change| (change.sub, change.kv.clone())))
}

fn kv_of(record: &Record) -> KeyValue {
    let Record { main, key, value, create, version, lease, .. } = record.clone();
    KeyValue { key, value, create_revision: create, mod_revision: main, version, lease }
}
