//! Changes keys in the open revision, and the leases that they are attached to.

use std::ops::ControlFlow;
use std::vec::IntoIter;

use super::execute::visible_revision;
use crate::base::{Key, KeyRange, LeaseId};
use crate::lease::Leases;
use crate::mvcc::{Mvcc, RecordRef, Resume};
use crate::request::{DeleteRangeRequest, DeleteRangeResponse, Header, PutRequest, PutResponse};

/// Keys that are found before they are deleted. Limits the memory of a slice.
const DELETE_BATCH_KEYS: u32 = 1024;

/// Puts a key, after all checks. The key is attached to the lease of its newest revision only.
pub(super) fn put_key(mvcc: &mut Mvcc, leases: &mut Leases, put: &PutRequest) -> PutResponse {
    let revision = mvcc.revision() + 1;
    let existing = (put.ignore_value || put.ignore_lease).then(|| {
        let record = mvcc.get(&put.key, revision).expect("the checks have found the key");
        (record.value.to_value(), record.lease)
    });
    let value = existing.as_ref().filter(|_| put.ignore_value).map_or(&put.value, |(value, _)| value);
    let lease = existing.as_ref().filter(|_| put.ignore_lease).map_or(put.lease, |(_, lease)| *lease);
    let before = mvcc.put(&put.key, value, lease);
    let lease_before = before.map_or(LeaseId(0), |record| record.lease);
    let prev_kv = before.filter(|_| put.prev_kv).map(RecordRef::to_kv);
    if lease != lease_before {
        detach(leases, lease_before, &put.key);
        if lease != LeaseId(0) {
            let is_attached = leases.attach(lease, &put.key);
            assert!(is_attached, "the checks have found lease {lease}");
        }
    }
    PutResponse { header: Header { revision, ..Default::default() }, prev_kv }
}

/// Deletes a key, and returns its previous record; `None` if the key did not exist.
fn delete_key<'a>(mvcc: &'a mut Mvcc, leases: &mut Leases, key: &[u8]) -> Option<RecordRef<'a>> {
    let before = mvcc.delete(key)?;
    detach(leases, before.lease, key);
    Some(before)
}

fn detach(leases: &mut Leases, lease: LeaseId, key: &[u8]) {
    if lease != LeaseId(0) {
        let was_attached = leases.detach(lease, key);
        assert!(was_attached, "a key with lease {lease} is attached to it");
    }
}

/// Continues to write the tombstones of a large range, and to detach its keys. Returns true when none is left.
pub fn complete_deletion(mvcc: &mut Mvcc, leases: &mut Leases, work: &mut u32) -> bool {
    mvcc.write_tombstones(work, &mut |before| {
        // The key may have no lease, or one that was revoked after the deletion.
        leases.detach(before.lease, before.key);
    });
    if !mvcc.is_deleting() {
        leases.set_hidden(None);
    }
    !mvcc.is_deleting()
}

/// A DeleteRange that is being executed: finds a batch of keys, deletes them, and finds the next batch. If that would
/// take more than one turn, the work is left to `complete_deletion`.
#[derive(Debug)]
pub(super) struct DeleteRun {
    range: KeyRange,
    from: Option<Resume>,
    is_all_found: bool,
    batch: IntoIter<Key>,
    deleted: i64,
}

impl DeleteRun {
    pub fn new(request: DeleteRangeRequest) -> DeleteRun {
        DeleteRun {
            range: KeyRange::new(request.key, request.range_end),
            from: None,
            is_all_found: false,
            batch: Vec::new().into_iter(),
            deleted: 0,
        }
    }

    /// Continues, and returns the response, without previous keys, when all keys are deleted.
    pub fn step(
        &mut self,
        mvcc: &mut Mvcc,
        leases: &mut Leases,
        work: &mut u32,
    ) -> Option<DeleteRangeResponse> {
        let has_begun = self.from.is_some() || self.is_all_found;
        if !has_begun && let Some(count) = mvcc.delete_large_range(&self.range, *work) {
            leases.set_hidden(Some(self.range.clone()));
            (self.deleted, self.is_all_found) = (count.into(), true);
        }
        loop {
            while !self.batch.as_slice().is_empty() {
                *work = work.checked_sub(1)?;
                let key = self.batch.next()?;
                delete_key(mvcc, leases, &key).expect("nothing else deletes keys in the meantime");
                self.deleted += 1;
            }
            if self.is_all_found {
                let header = Header { revision: visible_revision(mvcc).0, ..Default::default() };
                return Some(DeleteRangeResponse { header, deleted: self.deleted, prev_kvs: Vec::new() });
            }
            self.find(mvcc, work)?;
        }
    }

    fn find(&mut self, mvcc: &Mvcc, work: &mut u32) -> Option<()> {
        if *work == 0 {
            return None;
        }
        let mut batch = Vec::new();
        let slice = DELETE_BATCH_KEYS.min(*work);
        let mut remaining = slice;
        self.from =
            mvcc.scan(&self.range, mvcc.revision() + 1, self.from.as_ref(), &mut remaining, &mut |record| {
                batch.push(Key::from(record.key));
                ControlFlow::Continue(())
            });
        *work -= slice - remaining;
        self.is_all_found = self.from.is_none();
        self.batch = batch.into_iter();
        Some(())
    }
}

/// A lease revocation that is being applied. It deletes the lease's keys in ascending order, in one revision.
///
/// The caller has checked that the lease exists, and removes it at the end. Until then nothing else may be applied, and
/// responses that list the keys of a lease wait.
#[derive(Debug)]
pub struct RevokeRun {
    lease: LeaseId,
    has_begun: bool,
}

impl RevokeRun {
    pub fn new(lease: LeaseId) -> RevokeRun {
        RevokeRun { lease, has_begun: false }
    }

    /// Continues for about `work` keys. Returns `Some` when all keys are deleted: whether there were any, so that a
    /// revision was used.
    pub fn step(&mut self, mvcc: &mut Mvcc, leases: &mut Leases, work: &mut u32) -> Option<bool> {
        if !self.has_begun {
            mvcc.begin();
            self.has_begun = true;
        }
        while *work > 0
            && let Some(key) = leases.take_first_key(self.lease)
        {
            *work -= 1;
            let before = mvcc.delete(&key).expect("a key that is attached to a lease exists");
            assert_eq!(
                before.lease, self.lease,
                "the record of a key names the lease that it is attached to"
            );
        }
        leases.first_key(self.lease).is_none().then(|| mvcc.end())
    }
}

#[cfg(test)]
mod tests;
