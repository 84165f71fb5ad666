//! Evaluates a compare of a txn at a fixed revision.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use crate::base::{KeyRange, Revision};
use crate::mvcc::{Mvcc, RecordRef, Resume};
use crate::request::{Compare, CompareResult, CompareTarget, CompareUnion};

/// A compare that is being evaluated. For a range of keys this may take several slices.
/// Source: etcd 3.7.4 server/etcdserver/txn/txn.go (applyCompare).
#[derive(Debug)]
pub(super) struct CompareRun {
    compare: Compare,
    range: KeyRange,
    from: Option<Resume>,
    /// Whether the range contains a key. The compare is true for all keys visited so far.
    has_key: bool,
}

impl CompareRun {
    pub fn new(compare: Compare) -> CompareRun {
        let range = KeyRange::new(compare.key.clone(), compare.range_end.clone());
        CompareRun { compare, range, from: None, has_key: false }
    }

    /// Whether the compare is true for all keys of the range at `revision`; `None` if `work` is used up before that is
    /// known.
    pub fn step(&mut self, mvcc: &Mvcc, revision: Revision, work: &mut u32) -> Option<bool> {
        if *work == 0 {
            return None;
        }
        if self.range.is_single() {
            *work -= 1;
            return Some(is_true(&self.compare, mvcc.get(&self.range.start, revision.0)));
        }
        let mut all_true = true;
        let CompareRun { compare, range, from, has_key } = self;
        let rest = mvcc.scan(range, revision.0, from.as_ref(), work, &mut |record| {
            *has_key = true;
            all_true = is_true(compare, Some(record));
            if all_true { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        if !all_true {
            return Some(false);
        }
        if rest.is_some() {
            *from = rest;
            return None;
        }
        Some(*has_key || is_true(compare, None))
    }
}

/// Whether the compare is true for a key. `None`: the key does not exist, or the range is empty.
fn is_true(compare: &Compare, record: Option<RecordRef>) -> bool {
    if record.is_none() && compare.target == CompareTarget::Value {
        // As in etcd, every compare with the value of a missing key is false, since the protocol cannot distinguish "no
        // value" from an empty value.
        return false;
    }
    let ordering = stored_to_given(compare, record);
    match compare.result {
        CompareResult::Equal => ordering.is_eq(),
        CompareResult::NotEqual => ordering.is_ne(),
        CompareResult::Greater => ordering.is_gt(),
        CompareResult::Less => ordering.is_lt(),
        CompareResult::Unknown(_) => true,
    }
}

/// Compares the stored field with the given value. As in etcd, the fields of a missing key are 0, a given value for
/// another target counts as 0 or empty, and an unknown target is always equal.
fn stored_to_given(compare: &Compare, record: Option<RecordRef>) -> Ordering {
    let stored = |field: fn(RecordRef) -> i64| record.map_or(0, field);
    match (&compare.target, &compare.union) {
        (CompareTarget::Value, given) => {
            let given = if let CompareUnion::Value(value) = given { &value[..] } else { &[] };
            record.map_or(&[][..], |record| record.value.as_slice()).cmp(given)
        }
        (CompareTarget::Version, CompareUnion::Version(n)) => stored(|r| r.version).cmp(n),
        (CompareTarget::Version, _) => stored(|r| r.version).cmp(&0),
        (CompareTarget::Create, CompareUnion::Create(n)) => stored(|r| r.create).cmp(n),
        (CompareTarget::Create, _) => stored(|r| r.create).cmp(&0),
        (CompareTarget::Mod, CompareUnion::Mod(n)) => stored(|r| r.main).cmp(n),
        (CompareTarget::Mod, _) => stored(|r| r.main).cmp(&0),
        (CompareTarget::Lease, CompareUnion::Lease(n)) => stored(|r| r.lease.0).cmp(n),
        (CompareTarget::Lease, _) => stored(|r| r.lease.0).cmp(&0),
        (CompareTarget::Unknown(_), _) => Ordering::Equal,
    }
}
