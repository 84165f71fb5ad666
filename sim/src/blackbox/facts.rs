//! Key-value pairs that any client saw. Each shows what its revision put, and that the key did not change between then
//! and the time it was seen.

use std::collections::BTreeMap;

use holdfast_core::base::{Key, KeyValue, LeaseId};
use holdfast_core::boundary::EventKind;
use holdfast_core::request::{Request, RequestOp, Response, ResponseOp, TxnRequest, TxnResponse};

use super::brief::{Formatting, brief};
use super::constraints::shown_at;
use super::history::{Call, ClientHistory, StreamMessage};
use crate::oracle::store::Store;

/// A key as a client saw it. Some responses omit value and lease.
#[derive(Clone, Debug)]
struct Fact {
    kv: KeyValue,
    is_complete: bool,
}

/// A key that was put at revision `modified`, had been created at `create`, and had not changed by revision `until`.
#[derive(Clone, Copy, Debug)]
struct Unchanged {
    create: i64,
    modified: i64,
    until: i64,
}

/// Everything that clients saw of keys.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// By the revision that put them.
    put: BTreeMap<i64, Vec<Fact>>,
    unchanged: BTreeMap<Key, Vec<Unchanged>>,
    /// The latest revision at which a key was seen attached to a lease. Id 0: to none.
    pub attached: BTreeMap<LeaseId, i64>,
}

impl Facts {
    pub fn of(history: &ClientHistory) -> Facts {
        let mut facts = Facts::default();
        for call in &history.calls {
            facts.add_call(call);
        }
        for (_, message) in history.streams.iter().flat_map(|stream| &stream.messages) {
            let StreamMessage::Received(response) = message else { continue };
            for event in response.events.iter() {
                let revision = event.kv.mod_revision;
                if event.kind == EventKind::Put {
                    facts.add(&event.kv, true, revision);
                }
                event.prev_kv.iter().for_each(|kv| facts.add(kv, true, revision - 1));
            }
        }
        facts
    }

    fn add_call(&mut self, call: &Call) {
        let Some(Ok(response)) = call.response.as_ref().map(|response| &response.result) else { return };
        let Some(revision) = call.revision() else { return };
        let shown = shown_at(&call.request, response, revision).unwrap_or(revision);
        match (&call.request, response) {
            (Request::Range(request), Response::Range(range)) => {
                range.kvs.iter().for_each(|kv| self.add(kv, !request.keys_only, shown));
            }
            (_, Response::Put(put)) => put.prev_kv.iter().for_each(|kv| self.add(kv, true, revision - 1)),
            (_, Response::DeleteRange(delete)) => {
                delete.prev_kvs.iter().for_each(|kv| self.add(kv, true, revision - 1));
            }
            (Request::Txn(request), Response::Txn(txn)) => self.add_txn(request, txn),
            _ => {}
        }
    }

    /// A key in a transaction's response may have been put by that transaction, or be older than its revision. So it
    /// shows only the revision that put it.
    fn add_txn(&mut self, request: &TxnRequest, response: &TxnResponse) {
        let ops = if response.succeeded { &request.success } else { &request.failure };
        for (op, response) in ops.iter().zip(&response.responses) {
            match (op, response) {
                (RequestOp::Range(request), ResponseOp::Range(range)) => {
                    range.kvs.iter().for_each(|kv| self.add(kv, !request.keys_only, kv.mod_revision));
                }
                (_, ResponseOp::Put(put)) => {
                    put.prev_kv.iter().for_each(|kv| self.add(kv, true, kv.mod_revision));
                }
                (_, ResponseOp::DeleteRange(delete)) => {
                    delete.prev_kvs.iter().for_each(|kv| self.add(kv, true, kv.mod_revision));
                }
                (RequestOp::Txn(request), ResponseOp::Txn(txn)) => self.add_txn(request, txn),
                _ => {}
            }
        }
    }

    fn add(&mut self, kv: &KeyValue, is_complete: bool, until: i64) {
        let newest = self.attached.entry(kv.lease).or_default();
        *newest = until.max(*newest);
        let unchanged = self.unchanged.entry(kv.key.clone()).or_default();
        let create = kv.create_revision;
        let modified = kv.mod_revision;
        match unchanged
            .iter_mut()
            .find(|unchanged| (unchanged.create, unchanged.modified) == (create, modified))
        {
            Some(known) => known.until = until.max(known.until),
            None => unchanged.push(Unchanged { create, modified, until }),
        }
        let put = self.put.entry(modified).or_default();
        // Shortcut: a fact need not be checked twice.
        if !put.iter().any(|fact| fact.kv == *kv && fact.is_complete == is_complete) {
            put.push(Fact { kv: kv.clone(), is_complete });
        }
    }

    /// Checks the latest revision of a store against what clients saw. Errors: what they saw instead.
    pub(super) fn check(&self, store: &Store, revision: i64, formatting: Formatting) -> Result<(), String> {
        let changes = store.changes(revision);
        for fact in self.put.get(&revision).into_iter().flatten() {
            let seen = &fact.kv;
            let is_put = changes.iter().any(|change| {
                let put_kv = &change.kv;
                change.kind == EventKind::Put
                    && (&put_kv.key, put_kv.create_revision, put_kv.version)
                        == (&seen.key, seen.create_revision, seen.version)
                    && (!fact.is_complete || put_kv == seen)
            });
            if !is_put {
                return Err(brief!(formatting, "{seen:?} was seen, but revision {revision} did not put it"));
            }
        }
        for change in changes {
            let unchanged = self.unchanged.get(&change.kv.key).into_iter().flatten();
            // One transaction may both put and delete a key.
            let contradicts = |unchanged: &Unchanged| {
                let is_within = unchanged.create < revision && revision < unchanged.modified;
                let is_after = unchanged.modified < revision && revision <= unchanged.until;
                is_after || (is_within && change.kind == EventKind::Delete)
            };
            let contradiction = unchanged.clone().find(|unchanged| contradicts(unchanged));
            if let Some(unchanged) = contradiction {
                return Err(brief!(formatting, "{change:?} contradicts what was seen: {unchanged:?}"));
            }
        }
        Ok(())
    }
}
