//! Model of transactions: their checks, effects and responses.

use std::cmp::Ordering;

use holdfast_core::Status;
use holdfast_core::base::{KeyRange, KeyValue, LeaseId};
use holdfast_core::request::{
    Compare, CompareResult, CompareTarget, CompareUnion, DeleteRangeRequest, DeleteRangeResponse, Header,
    PutRequest, PutResponse, RangeRequest, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};

use super::range::{self, Pool};
use super::store::Store;

/// The state besides the store that the checks before execution use.
pub struct TxnContext<'a> {
    pub store: &'a Store,
    pub compact: i64,
    pub has_lease: &'a dyn Fn(LeaseId) -> bool,
    /// The newest revision before the transaction begins.
    pub revision: i64,
}

/// A transaction with its branches chosen. All compares, nested ones included, are evaluated on the state before the
/// transaction.
pub struct Path<'a> {
    succeeded: bool,
    ops: &'a [RequestOp],
    /// Chosen paths of the nested transactions of `ops`, in order.
    nested: Vec<Path<'a>>,
}

impl<'a> Path<'a> {
    pub fn choose(store: &Store, revision: i64, txn: &'a TxnRequest) -> Path<'a> {
        let succeeded = txn.compare.iter().all(|compare| holds(store, revision, compare));
        let ops = if succeeded { &txn.success } else { &txn.failure };
        let nested = ops
            .iter()
            .filter_map(|op| match op {
                RequestOp::Txn(child) => Some(Path::choose(store, revision, child)),
                _ => None,
            })
            .collect();
        Path { succeeded, ops, nested }
    }
}

fn holds(store: &Store, revision: i64, compare: &Compare) -> bool {
    let range = KeyRange::new(compare.key.clone(), compare.range_end.clone());
    let mut found = store.live(&range, revision).peekable();
    if found.peek().is_none() {
        // A missing key has no value, not even an empty one; its numbers count as 0.
        return compare.target != CompareTarget::Value && result_matches(compare, order(compare, None));
    }
    found.all(|kv| result_matches(compare, order(compare, Some(kv))))
}

/// Compares the stored field with the one in the request. A request field of another kind counts as zero.
fn order(compare: &Compare, kv: Option<&KeyValue>) -> Ordering {
    let (stored, requested) = match (compare.target, &compare.union) {
        (CompareTarget::Version, CompareUnion::Version(n)) => (kv.map(|kv| kv.version), *n),
        (CompareTarget::Version, _) => (kv.map(|kv| kv.version), 0),
        (CompareTarget::Create, CompareUnion::Create(n)) => (kv.map(|kv| kv.create_revision), *n),
        (CompareTarget::Create, _) => (kv.map(|kv| kv.create_revision), 0),
        (CompareTarget::Mod, CompareUnion::Mod(n)) => (kv.map(|kv| kv.mod_revision), *n),
        (CompareTarget::Mod, _) => (kv.map(|kv| kv.mod_revision), 0),
        (CompareTarget::Lease, CompareUnion::Lease(n)) => (kv.map(|kv| kv.lease.0), *n),
        (CompareTarget::Lease, _) => (kv.map(|kv| kv.lease.0), 0),
        (CompareTarget::Value, union) => {
            let requested = if let CompareUnion::Value(value) = union { &value[..] } else { &[] };
            return kv.map_or(&[][..], |kv| &kv.value[..]).cmp(requested);
        }
        (CompareTarget::Unknown(_), _) => return Ordering::Equal,
    };
    stored.unwrap_or(0).cmp(&requested)
}

fn result_matches(compare: &Compare, order: Ordering) -> bool {
    match compare.result {
        CompareResult::Equal => order == Ordering::Equal,
        CompareResult::NotEqual => order != Ordering::Equal,
        CompareResult::Greater => order == Ordering::Greater,
        CompareResult::Less => order == Ordering::Less,
        CompareResult::Unknown(_) => true,
    }
}

/// Checks the chosen branches before anything is changed. `deleted` are the ranges that earlier operations delete. A
/// put that keeps the value or lease of a key in one of them is refused; etcd panics there.
pub fn precheck(
    store: &Store,
    context: &TxnContext,
    path: &Path,
    deleted: &mut Vec<KeyRange>,
) -> Result<(), Status> {
    let mut nested = path.nested.iter();
    for op in path.ops {
        match op {
            RequestOp::Range(range) => check_revision(context, range.revision)?,
            RequestOp::Put(put) => check_put(store, context, put, deleted)?,
            RequestOp::DeleteRange(delete) => {
                deleted.push(KeyRange::new(delete.key.clone(), delete.range_end.clone()));
            }
            RequestOp::Txn(_) => {
                let child = nested.next().expect("one path for each nested transaction");
                precheck(store, context, child, deleted)?;
            }
            RequestOp::Unset => return Err(Status::KeyNotFound),
        }
    }
    Ok(())
}

/// Checks the revision of a read: first against the newest one, then against the compact revision.
pub fn check_revision(context: &TxnContext, revision: i64) -> Result<(), Status> {
    if revision <= 0 {
        Ok(())
    } else if revision > context.revision {
        Err(Status::FutureRev)
    } else if revision < context.compact || context.store.end_of_skip(revision, context.revision).is_some() {
        Err(Status::Compacted)
    } else {
        Ok(())
    }
}

/// Checks that the lease exists, then that the key exists if its value or lease is kept.
pub fn check_put(
    store: &Store,
    context: &TxnContext,
    put: &PutRequest,
    deleted: &[KeyRange],
) -> Result<(), Status> {
    if put.lease.0 != 0 && !(context.has_lease)(put.lease) {
        return Err(Status::LeaseNotFound);
    }
    let exists = store.get(&put.key, context.revision).is_some()
        && !deleted.iter().any(|range| range.contains(&put.key));
    if (put.ignore_value || put.ignore_lease) && !exists {
        return Err(Status::KeyNotFound);
    }
    Ok(())
}

/// Executes the chosen branch of a checked transaction, and appends the pools of its ranges depth first.
pub fn execute(store: &mut Store, path: &Path, pools: &mut Vec<Option<Pool>>) -> TxnResponse {
    let mut responses = Vec::with_capacity(path.ops.len());
    let mut nested = path.nested.iter();
    for op in path.ops {
        responses.push(match op {
            RequestOp::Range(request) => {
                let (response, pool) = read(store, request);
                pools.push(pool);
                ResponseOp::Range(range::with_header(response, inner_header(store)))
            }
            RequestOp::Put(request) => ResponseOp::Put(put(store, request)),
            RequestOp::DeleteRange(request) => ResponseOp::DeleteRange(delete(store, request)),
            RequestOp::Txn(_) => {
                let child = nested.next().expect("one path for each nested transaction");
                ResponseOp::Txn(execute(store, child, pools))
            }
            RequestOp::Unset => unreachable!("refused by its form"),
        });
    }
    TxnResponse { header: Header::default(), succeeded: path.succeeded, responses }
}

/// The response of a read-only transaction at `revision`.
pub fn execute_reads(
    store: &Store,
    path: &Path,
    revision: i64,
    pools: &mut Vec<Option<Pool>>,
) -> TxnResponse {
    let header = Header { revision, raft_term: 0 };
    let mut responses = Vec::with_capacity(path.ops.len());
    for op in path.ops {
        let RequestOp::Range(request) = op else { unreachable!("a read-only transaction has only ranges") };
        let at = if request.revision > 0 { request.revision } else { revision };
        let (response, pool) = range::evaluate(store, request, at);
        pools.push(pool);
        responses.push(ResponseOp::Range(range::with_header(response, header)));
    }
    TxnResponse { header: Header::default(), succeeded: path.succeeded, responses }
}

fn read(store: &Store, request: &RangeRequest) -> (holdfast_core::request::RangeResponse, Option<Pool>) {
    let revision = if request.revision > 0 { request.revision } else { store.open_revision() };
    range::evaluate(store, request, revision)
}

/// Header of an operation inside a transaction: it has the revision before the first change, and the new one after it.
fn inner_header(store: &Store) -> Header {
    Header { revision: store.open_revision(), raft_term: 0 }
}

/// Executes one put. Its header is that of an operation inside a transaction.
pub fn put(store: &mut Store, request: &PutRequest) -> PutResponse {
    let before = store.get(&request.key, store.open_revision()).cloned();
    let value = match &before {
        Some(kv) if request.ignore_value => kv.value.clone(),
        _ => request.value.clone(),
    };
    let lease = match &before {
        Some(kv) if request.ignore_lease => kv.lease,
        _ => request.lease,
    };
    store.put(&request.key, value, lease);
    PutResponse { header: inner_header(store), prev_kv: before.filter(|_| request.prev_kv) }
}

/// Executes one delete. Its header is that of an operation inside a transaction.
pub fn delete(store: &mut Store, request: &DeleteRangeRequest) -> DeleteRangeResponse {
    let deleted = store.delete(&KeyRange::new(request.key.clone(), request.range_end.clone()));
    DeleteRangeResponse {
        header: inner_header(store),
        deleted: deleted.len() as i64,
        prev_kvs: if request.prev_kv { deleted } else { Vec::new() },
    }
}
