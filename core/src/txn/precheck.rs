//! Checks a whole plan before anything is changed.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::plan::TxnStep;
use crate::base::{KeyRange, LeaseId, Revision};
use crate::keyset::KeySet;
use crate::lease::Leases;
use crate::mvcc::Mvcc;
use crate::request::{PutRequest, RangeRequest};
use crate::status::Status;

/// A plan that is being checked against the state before the txn.
#[derive(Debug)]
pub(super) struct PlanChecker {
    steps: Vec<TxnStep>,
    next: usize,
    /// The changes that the checked steps will make. Only needed if a put requires that its key exists.
    changes: Option<KeyChanges>,
}

impl PlanChecker {
    pub fn new(steps: Vec<TxnStep>) -> PlanChecker {
        let needs_key =
            |step: &TxnStep| matches!(step, TxnStep::Put(put) if put.ignore_value || put.ignore_lease);
        // With a single step, there are no earlier changes.
        let changes = (steps.len() > 1 && steps.iter().any(needs_key)).then(KeyChanges::default);
        PlanChecker { steps, next: 0, changes }
    }

    /// Continues, and returns the plan when it is checked, or the error of the first impossible step.
    pub fn step(
        &mut self,
        mvcc: &Mvcc,
        leases: &Leases,
        work: &mut u32,
    ) -> Option<Result<Vec<TxnStep>, Status>> {
        while let Some(step) = self.steps.get(self.next) {
            *work = work.checked_sub(1)?;
            let checked = match step {
                TxnStep::Range(range) => check_range_revision(range, mvcc, mvcc.current(), mvcc.compacted()),
                TxnStep::Put(put) => check_put(put, mvcc, leases, self.changes.as_ref()),
                TxnStep::Enter { .. } | TxnStep::DeleteRange(_) | TxnStep::Leave => Ok(()),
            };
            if let Err(status) = checked {
                return Some(Err(status));
            }
            match (step, &mut self.changes) {
                (TxnStep::Put(put), Some(changes)) => changes.put(&put.key),
                (TxnStep::DeleteRange(delete), Some(changes)) => {
                    changes.delete(&KeyRange::new(delete.key.clone(), delete.range_end.clone()));
                }
                _ => {}
            }
            self.next += 1;
        }
        Some(Ok(std::mem::take(&mut self.steps)))
    }
}

/// Checks the revision of a range in a txn. As in etcd, a negative revision is refused as compacted if there was a
/// compaction. (Outside of a txn, it means the current revision.)
pub(crate) fn check_range_revision(
    range: &RangeRequest,
    mvcc: &Mvcc,
    current: Revision,
    compact_revision: Revision,
) -> Result<(), Status> {
    match Revision(range.revision) {
        Revision(0) => Ok(()),
        revision if revision > current => Err(Status::FutureRev),
        revision if revision < compact_revision || mvcc.end_of_skip(revision).is_some() => {
            Err(Status::Compacted)
        }
        _ => Ok(()),
    }
}

/// Checks that the lease exists, and then the key if `ignore_value` or `ignore_lease` requires it.
fn check_put(
    put: &PutRequest,
    mvcc: &Mvcc,
    leases: &Leases,
    changes: Option<&KeyChanges>,
) -> Result<(), Status> {
    if put.lease != LeaseId(0) && !leases.exists(put.lease) {
        return Err(Status::LeaseNotFound);
    }
    if put.ignore_value || put.ignore_lease {
        let exists = changes
            .and_then(|changes| changes.exists_after(&put.key))
            .unwrap_or_else(|| mvcc.get(&put.key, mvcc.revision()).is_some());
        if !exists {
            return Err(Status::KeyNotFound);
        }
    }
    Ok(())
}

/// The changes that earlier steps of a plan will make to keys. etcd only considers the state before the txn, and
/// crashes if a put with `ignore_value` or `ignore_lease` needs a key that the same txn deletes first. Here the txn is
/// refused.
#[derive(Debug, Default)]
struct KeyChanges {
    /// Keys that earlier steps delete.
    deleted: KeySet,
    /// Keys that are put after their last deletion.
    put: BTreeSet<Bytes>,
}

impl KeyChanges {
    fn put(&mut self, key: &Bytes) {
        self.put.insert(key.clone());
    }

    fn delete(&mut self, range: &KeyRange) {
        let from_start = self.put.range(range.start.clone()..);
        let covered: Vec<Bytes> = from_start.take_while(|key| range.is_before_end(key)).cloned().collect();
        for key in covered {
            self.put.remove(&key);
        }
        self.deleted.insert(range);
    }

    /// Whether `key` exists after these steps; `None` if none of them changes it.
    fn exists_after(&self, key: &[u8]) -> Option<bool> {
        if self.put.contains(key) {
            return Some(true);
        }
        self.deleted.contains(key).then_some(false)
    }
}
