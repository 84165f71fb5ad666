//! Static checks: what etcd refuses by the form of a request, before it reads any state.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::request::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, Request, RequestOp, SortOrder,
    SortTarget, TxnRequest,
};

/// Largest lease TTL in seconds that etcd grants.
const TTL_MAX_S: i64 = 9_000_000_000;

/// The status that refuses a request by its form alone, whatever the state is.
pub fn static_refusal(request: &Request, txn_ops_max: usize) -> Option<Status> {
    match request {
        Request::Range(range) => refuse_range(range),
        Request::Put(put) => refuse_put(put),
        Request::DeleteRange(delete) => refuse_delete(delete),
        Request::Txn(txn) => refuse_txn(txn, txn_ops_max)
            .or_else(|| check_duplicates(&txn.success).err())
            .or_else(|| check_duplicates(&txn.failure).err()),
        Request::LeaseGrant(LeaseGrantRequest { ttl, .. }) if *ttl > TTL_MAX_S => {
            Some(Status::LeaseTtlTooLarge)
        }
        _ => None,
    }
}

fn refuse_range(range: &RangeRequest) -> Option<Status> {
    if range.key.is_empty() {
        return Some(Status::EmptyKey);
    }
    let unknown = matches!(range.sort_order, SortOrder::Unknown(_))
        || matches!(range.sort_target, SortTarget::Unknown(_));
    unknown.then_some(Status::InvalidSortOption)
}

fn refuse_put(put: &PutRequest) -> Option<Status> {
    if put.key.is_empty() {
        Some(Status::EmptyKey)
    } else if put.ignore_value && !put.value.is_empty() {
        Some(Status::ValueProvided)
    } else if put.ignore_lease && put.lease.0 != 0 {
        Some(Status::LeaseProvided)
    } else {
        None
    }
}

fn refuse_delete(delete: &DeleteRangeRequest) -> Option<Status> {
    delete.key.is_empty().then_some(Status::EmptyKey)
}

fn refuse_txn(txn: &TxnRequest, ops_max: usize) -> Option<Status> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    if ops > ops_max {
        return Some(Status::TooManyOps);
    }
    if txn.compare.iter().any(|Compare { key, .. }| key.is_empty()) {
        return Some(Status::EmptyKey);
    }
    txn.success.iter().chain(&txn.failure).find_map(|op| match op {
        RequestOp::Unset => Some(Status::KeyNotFound),
        RequestOp::Range(range) => refuse_range(range),
        RequestOp::Put(put) => refuse_put(put),
        RequestOp::DeleteRange(delete) => refuse_delete(delete),
        RequestOp::Txn(child) => refuse_txn(child, ops_max - ops),
    })
}

/// Keys that one branch puts and deletes, including its nested transactions.
#[derive(Default)]
struct ChangedKeys {
    puts: BTreeSet<Bytes>,
    /// Key and range end as sent.
    deletes: Vec<(Bytes, Bytes)>,
}

impl ChangedKeys {
    /// Whether a delete covers the key, as far as etcd's check sees. etcd never counts a from-key delete (range end
    /// `\0`).
    fn deletes_key(&self, key: &Bytes) -> bool {
        self.deletes
            .iter()
            .any(|(start, end)| if end.is_empty() { key == start } else { key >= start && key < end })
    }
}

/// Refuses a branch that puts a key twice, or puts a key that the branch also deletes. Has the same gaps as etcd's
/// check: a from-key delete followed by a put is accepted.
fn check_duplicates(branch: &[RequestOp]) -> Result<ChangedKeys, Status> {
    let mut changed = ChangedKeys::default();
    for op in branch {
        if let RequestOp::DeleteRange(delete) = op {
            changed.deletes.push((delete.key.clone(), delete.range_end.clone()));
        }
    }
    for op in branch {
        let RequestOp::Txn(child) = op else { continue };
        let success_keys = check_duplicates(&child.success)?;
        let failure_keys = check_duplicates(&child.failure)?;
        for key in &success_keys.puts {
            if changed.puts.contains(key) || changed.deletes_key(key) {
                return Err(Status::DuplicateKey);
            }
        }
        for key in &failure_keys.puts {
            if changed.puts.contains(key) || changed.deletes_key(key) {
                return Err(Status::DuplicateKey);
            }
        }
        changed.puts.extend(success_keys.puts.into_iter().chain(failure_keys.puts));
        changed.deletes.extend(success_keys.deletes.into_iter().chain(failure_keys.deletes));
    }
    for op in branch {
        let RequestOp::Put(put) = op else { continue };
        if changed.deletes_key(&put.key) || !changed.puts.insert(put.key.clone()) {
            return Err(Status::DuplicateKey);
        }
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> RequestOp {
        RequestOp::Put(PutRequest { key: Bytes::from_static(key.as_bytes()), ..PutRequest::default() })
    }

    fn delete(key: &'static str, end: &'static str) -> RequestOp {
        RequestOp::DeleteRange(DeleteRangeRequest {
            key: Bytes::from_static(key.as_bytes()),
            range_end: Bytes::from_static(end.as_bytes()),
            prev_kv: false,
        })
    }

    fn txn(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        RequestOp::Txn(Box::new(TxnRequest { compare: Vec::new(), success, failure }))
    }

    fn refusal(success: Vec<RequestOp>) -> Option<Status> {
        static_refusal(&Request::Txn(TxnRequest { success, ..TxnRequest::default() }), 128)
    }

    #[test]
    fn duplicates_in_one_branch_are_refused() {
        assert_eq!(refusal(vec![put("a"), put("a")]), Some(Status::DuplicateKey));
        assert_eq!(refusal(vec![delete("a", "c"), put("b")]), Some(Status::DuplicateKey));
        assert_eq!(refusal(vec![put("b"), delete("b", "")]), Some(Status::DuplicateKey));
        assert_eq!(refusal(vec![txn(vec![put("a")], vec![]), put("a")]), Some(Status::DuplicateKey));
        assert_eq!(refusal(vec![delete("a", "c"), delete("b", "")]), None);
    }

    #[test]
    fn duplicate_keys_that_etcd_overlooks_are_accepted() {
        assert_eq!(refusal(vec![delete("a", "\0"), put("b")]), None);
        assert_eq!(refusal(vec![txn(vec![put("a")], vec![put("a")])]), None);
        let (first, second) = (txn(vec![put("a")], vec![]), txn(vec![delete("a", "")], vec![]));
        assert_eq!(refusal(vec![first.clone(), second.clone()]), None);
        assert_eq!(refusal(vec![second, first]), Some(Status::DuplicateKey));
    }

    #[test]
    fn budget_of_a_nested_txn_is_what_its_parent_leaves() {
        let full: Vec<RequestOp> =
            (0..127).map(|_| delete("x", "")).chain([txn(vec![put("a")], vec![])]).collect();
        assert_eq!(refusal(full.clone()), Some(Status::TooManyOps));
        assert_eq!(refusal(full[..127].to_vec()), None);
    }
}
