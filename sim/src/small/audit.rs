//! Safety in a small world: compares all that clients have read with the writes that they have sent.
//!
//! Each value is put once, and each acknowledged write has its revision. So no search and no view of the log is needed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_core::base::{KeyValue, LeaseId};
use holdfast_core::boundary::EventKind;
use holdfast_core::request::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};
use holdfast_core::{Request, Response, Status};

use super::calls::Call;
use super::cluster::Cluster;
use super::watchers::{Watcher, WatcherState};
use super::{Outcome, require};

/// The length of the number with which each value begins.
const NUMBER_LEN: usize = 8;

/// What clients know about their writes.
#[derive(Default)]
struct Writes<'a> {
    /// By the number of the value.
    puts: BTreeMap<&'a [u8], Put<'a>>,
    keys: BTreeMap<&'a [u8], KeyHistory>,
    /// Whether the clients of another cluster may have written too.
    has_foreign_values: bool,
}

struct Put<'a> {
    request: &'a PutRequest,
    call: &'a Call,
    /// From its response, or else from the first read that has shown it.
    revision: Option<i64>,
}

#[derive(Default)]
struct KeyHistory {
    /// Whether each acknowledged write has left the key in existence, by revision.
    changes: BTreeMap<i64, bool>,
    /// Whether a lease, or a deletion with an unknown result, may have removed it.
    may_vanish: bool,
}

impl Cluster {
    pub(super) fn audit(&self) -> Outcome {
        let mut writes = Writes { has_foreign_values: self.past.is_foreign, ..Writes::default() };
        self.calls.list.iter().for_each(|call| writes.add_puts(call));
        self.calls.list.iter().for_each(|call| writes.add_deletion(call));

        let mut revisions = BTreeSet::new();
        for call in self.calls.list.iter().filter(|call| !call.is_void) {
            let revision = revision_of_write(call);
            require!(
                "write",
                "one-write-per-revision",
                revision.is_none_or(|revision| revisions.insert(revision)),
                "{}, but another write has that revision",
                call.describe(self.now_ns())
            );
            require!(
                "real_time",
                "small-write-order",
                revision.is_none_or(|revision| revision > call.known_revision),
                "{}, but revision {} was known before",
                call.describe(self.now_ns()),
                call.known_revision
            );
            if let (Request::Range(request), Some(Response::Range(range))) = (&call.request, call.response())
            {
                writes.check_range(call, request, range)?;
            }
        }
        self.watchers.iter().try_for_each(|watcher| writes.check_watcher(watcher, self.calls.revision))
    }
}

/// The puts with new values. The txns of small worlds have operations only in the branch that they take.
pub(super) fn puts_of(request: &Request) -> Vec<&PutRequest> {
    match request {
        Request::Put(put) => vec![put],
        Request::Txn(txn) => puts_in(txn),
        _ => Vec::new(),
    }
}

fn puts_in(txn: &TxnRequest) -> Vec<&PutRequest> {
    let ops = txn.success.iter().chain(&txn.failure);
    ops.flat_map(|op| match op {
        RequestOp::Put(put) if !put.ignore_value => vec![put],
        RequestOp::Txn(nested) => puts_in(nested),
        _ => Vec::new(),
    })
    .collect()
}

/// The revision of an acknowledged write that has changed a key.
pub(super) fn revision_of_write(call: &Call) -> Option<i64> {
    let has_changed = match call.response()? {
        Response::DeleteRange(deletion) => deletion.deleted > 0,
        _ => !puts_of(&call.request).is_empty(),
    };
    Some(call.response()?.header()?.revision).filter(|_| has_changed)
}

/// The revision that a write has in the present history.
fn certain_revision_of(call: &Call) -> Option<i64> {
    revision_of_write(call).filter(|_| !call.is_void)
}

/// Source: docs/use/guarantees.md, "Errors and timeouts".
fn has_no_effect(call: &Call) -> bool {
    matches!(
        call.error(),
        Some(
            Status::TooManyRequests
                | Status::NoSpace
                | Status::LeaseNotFound
                | Status::RequestTooLarge
                | Status::PermissionDenied
        )
    )
}

fn contains(key: &[u8], first: &Bytes, end: &Bytes) -> bool {
    if end.is_empty() { key == first } else { (&first[..]..&end[..]).contains(&key) }
}

impl<'a> Writes<'a> {
    fn add_puts(&mut self, call: &'a Call) {
        let revision = certain_revision_of(call);
        for request in puts_of(&call.request) {
            self.puts.insert(&request.value[..NUMBER_LEN], Put { request, call, revision });

            let history = self.keys.entry(&request.key).or_default();
            history.changes.extend(revision.map(|revision| (revision, true)));
            history.may_vanish |= request.lease != LeaseId(0);
        }
    }

    fn add_deletion(&mut self, call: &Call) {
        let Request::DeleteRange(DeleteRangeRequest { key: first, range_end, .. }) = &call.request else {
            return;
        };
        let later = self.keys.iter_mut().skip_while(|(key, _)| **key < &first[..]);

        for (_, history) in later.take_while(|(key, _)| contains(key, first, range_end)) {
            history.changes.extend(certain_revision_of(call).map(|revision| (revision, false)));
            history.may_vanish |= (call.is_void || call.response().is_none()) && !has_no_effect(call);
        }
    }

    /// Checks that a value comes from a put that may have taken effect, and that it has done so once.
    fn check_value(&mut self, kv: &KeyValue) -> Outcome {
        let key = String::from_utf8_lossy(&kv.key);
        let put = kv.value.get(..NUMBER_LEN).and_then(|number| self.puts.get_mut(number));
        let put = put.filter(|put| put.request.key == kv.key[..] && put.request.value == kv.value);
        if put.is_none() && self.has_foreign_values {
            return Ok(());
        }
        require!("read", "small-value-was-put", put.is_some(), "no client has put the value of {key}");

        let Put { call, revision, .. } = put.expect("that was required");
        let what = || call.describe(call.sent_ns);
        require!("write", "small-refused-write", !has_no_effect(call), "{}, but {key} has its value", what());

        let revision = *revision.get_or_insert(kv.mod_revision);
        require!(
            "write",
            "small-applied-once",
            revision == kv.mod_revision,
            "{} at revision {revision}, but {key} has its value at {}",
            what(),
            kv.mod_revision
        );
        Ok(())
    }

    fn check_range(&mut self, call: &Call, request: &RangeRequest, range: &RangeResponse) -> Outcome {
        let what = || call.describe(call.sent_ns);
        let revision = range.header.revision;
        require!(
            "read",
            "small-read-is-current",
            request.serializable || revision >= call.known_revision,
            "{}, but revision {} was known before",
            what(),
            call.known_revision
        );
        range.kvs.iter().try_for_each(|kv| self.check_value(kv))?;

        let later = self.keys.range::<&[u8], _>(&request.key[..]..);
        for (key, history) in later.take_while(|(key, _)| contains(key, &request.key, &request.range_end)) {
            let Some((&changed, &exists)) = history.changes.range(..=revision).next_back() else { continue };
            let found =
                range.kvs.binary_search_by(|kv| kv.key[..].cmp(key)).map(|at| range.kvs[at].mod_revision);
            let is_right = match found {
                Ok(found) => (changed..=revision).contains(&found),
                Err(_) => !exists || history.may_vanish,
            };
            require!(
                "read",
                "small-read-is-complete",
                is_right,
                "{}; it has {} at revision {:?}, whose last acknowledged change is at {changed}",
                what(),
                String::from_utf8_lossy(key),
                found.ok()
            );
        }
        Ok(())
    }

    /// A watcher that is still open must have all events up to `last_revision`.
    fn check_watcher(&mut self, watcher: &Watcher, last_revision: i64) -> Outcome {
        let Watcher { member, prefix, first_revision, .. } = watcher;
        let mut received = BTreeMap::new();
        let mut through = first_revision - 1;

        for (_, event) in &watcher.events {
            let revision = event.kv.mod_revision;
            let is_new = received.insert((revision, &event.kv.key[..]), event.kind).is_none();
            require!(
                "watch",
                "small-events-in-order",
                is_new && revision >= through.max(*first_revision),
                "a watcher of {prefix} at m{member} receives revision {revision} after {through}"
            );
            through = revision;
            if event.kind == EventKind::Put {
                self.check_value(&event.kv)?;
            }
        }

        let through = if watcher.state == WatcherState::Open { last_revision } else { through };
        for (key, history) in self.keys.iter().filter(|(key, _)| key.starts_with(prefix.as_bytes())) {
            let mut existed = false;
            for (&revision, &exists) in history.changes.range(..=through) {
                let is_certain = exists || (existed && !history.may_vanish);
                existed = exists;
                require!(
                    "watch",
                    "small-no-event-skipped",
                    !is_certain || revision < *first_revision || received.contains_key(&(revision, key)),
                    "a watcher of {prefix} at m{member} lacks revision {revision} of {}, and has all up to {through}",
                    String::from_utf8_lossy(key)
                );
            }
        }
        Ok(())
    }
}
