//! Puts keys back as they were, for `revert` and for the console.
//!
//! Each key has a transaction that compares it, so a later change is never lost, and a busy key prevents no other. One
//! transaction contains many of these.

pub mod commit;

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::queue::{entry_key, op};
use holdfast_core::base::KeyValue;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use prost::Message as _;

/// What a key adds to the transactions around its own, at most.
const NESTING_BYTES: usize = 12;

pub const CHANGED: &str = "It has changed in the meantime.";
pub const LEASE_ENDED: &str = "Its earlier lease has ended.";
pub const TOO_LARGE: &str = "Its earlier value is too large for a request.";

pub enum Step {
    /// The key stays as it is, for this reason.
    Keep(&'static str),
    Write(Write),
}

pub struct Write {
    key: Box<[u8]>,
    /// The revision that the plan has seen; 0 if the key did not exist.
    mod_revision: i64,
    then: Option<KeyValue>,
    /// How a live client depends on the key. Such a key is written only if the user asks for it.
    pub lease_use: Option<LeaseOfUndo>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeaseOfUndo {
    Lock,
    Current,
    Earlier,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UndoAction {
    Create,
    Change,
    Delete,
}

impl Write {
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The revision of the put that this write replaces; 0 if the key does not exist.
    pub fn mod_revision(&self) -> i64 {
        self.mod_revision
    }

    pub fn action(&self) -> UndoAction {
        match (self.mod_revision, &self.then) {
            (_, None) => UndoAction::Delete,
            (0, _) => UndoAction::Create,
            _ => UndoAction::Change,
        }
    }

    pub fn txn(&self) -> pb::TxnRequest {
        let put = |kv: &KeyValue| pb::PutRequest {
            value: kv.value.clone(),
            lease: kv.lease.0,
            ..Default::default()
        };
        swap(&self.key, self.mod_revision, self.then.as_ref().map(put))
    }

    pub fn bytes(&self) -> usize {
        self.txn().encoded_len() + NESTING_BYTES
    }
}

impl LeaseOfUndo {
    pub fn reason(self) -> &'static str {
        match self {
            LeaseOfUndo::Lock => "A client holds this lock or election, or waits for it.",
            LeaseOfUndo::Current => "It has a live lease.",
            LeaseOfUndo::Earlier => "Its earlier lease is still alive.",
        }
    }
}

/// What to do with a key that differs. `is_alive`: whether its `earlier_lease` still exists.
pub fn step(key: &[u8], now: Option<&KeyValue>, then: Option<KeyValue>, is_alive: bool) -> Step {
    if let Some(lease) = earlier_lease(now, then.as_ref()) {
        // Without its lease, a lock or a registration would stay for ever.
        if !is_alive {
            return Step::Keep(LEASE_ENDED);
        }
        // Its client would not release the lock again, so all others would wait until that client ends.
        if lock_name(key, lease).is_some() {
            return Step::Keep("Its client has released this lock or election.");
        }
    }
    let lease_use = match (lease_of(now), lease_of(then.as_ref())) {
        (0, 0) => None,
        (0, _) => Some(LeaseOfUndo::Earlier),
        (lease, _) if lock_name(key, lease).is_some() => Some(LeaseOfUndo::Lock),
        _ => Some(LeaseOfUndo::Current),
    };
    Step::Write(Write { key: key.into(), mod_revision: now.map_or(0, |kv| kv.mod_revision), then, lease_use })
}

/// The lease that a key had, if it no longer has it.
pub fn earlier_lease(now: Option<&KeyValue>, then: Option<&KeyValue>) -> Option<i64> {
    Some(lease_of(then)).filter(|lease| *lease != 0 && *lease != lease_of(now))
}

fn lease_of(kv: Option<&KeyValue>) -> i64 {
    kv.map_or(0, |kv| kv.lease.0)
}

/// The name of the lock or election in whose queue a key with this lease stands.
pub fn lock_name(key: &[u8], lease: i64) -> Option<&[u8]> {
    key.strip_suffix(&entry_key(b"/", lease)[..]).filter(|_| lease != 0)
}

/// A transaction that writes or, without `put`, deletes a key, unless it has another `mod_revision`.
pub fn swap(key: &[u8], mod_revision: i64, put: Option<pb::PutRequest>) -> pb::TxnRequest {
    let key = Bytes::copy_from_slice(key);
    let is_unchanged = pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        ..Default::default()
    };
    let write = match put {
        Some(put) => Op::RequestPut(pb::PutRequest { key, ..put }),
        None => Op::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
    };
    pb::TxnRequest { compare: vec![is_unchanged], success: vec![op(write)], failure: Vec::new() }
}
