//! Candidates for shrinking with smaller requests: fewer parts of transactions, fewer options.

use holdfast_core::request::{PutRequest, RangeRequest, Request, RequestOp, TxnRequest};
use holdfast_scenarios::Action;
use holdfast_sim::plan::Plan;

/// Plans in each of which one request is smaller.
pub fn smaller(plan: &Plan) -> Vec<Plan> {
    let mut candidates = Vec::new();
    for (index, step) in plan.script.iter().enumerate() {
        let Action::Call { call, .. } = &step.action else { continue };
        for request in smaller_requests(&call.request) {
            let mut candidate = plan.clone();
            if let Action::Call { call, .. } = &mut candidate.script[index].action {
                call.request = request;
            }
            candidates.push(candidate);
        }
    }
    candidates
}

fn smaller_requests(request: &Request) -> Vec<Request> {
    let mut found = match request {
        Request::Txn(txn) => smaller_txns(txn),
        Request::Put(put) => {
            let PutRequest { key, value, lease, .. } = put.clone();
            vec![
                Request::Put(PutRequest { key: key.clone(), value: value.clone(), ..PutRequest::default() }),
                Request::Put(PutRequest { key, value, lease, ..PutRequest::default() }),
                Request::Put(PutRequest { value: put.value.slice(..put.value.len().min(3)), ..put.clone() }),
            ]
        }
        Request::Range(range) => {
            let RangeRequest { key, range_end, revision, serializable, .. } = range.clone();
            vec![
                Request::Range(RangeRequest { key: key.clone(), serializable, ..RangeRequest::default() }),
                Request::Range(RangeRequest {
                    key,
                    range_end,
                    revision,
                    serializable,
                    ..RangeRequest::default()
                }),
            ]
        }
        _ => Vec::new(),
    };
    found.retain(|smaller| smaller != request);
    found
}

/// Each operation of a transaction by itself, and the transaction without one of its parts.
fn smaller_txns(txn: &TxnRequest) -> Vec<Request> {
    let single_ops = txn.success.iter().chain(&txn.failure).filter_map(|op| match op {
        RequestOp::Put(put) => Some(Request::Put(put.clone())),
        RequestOp::Range(range) => Some(Request::Range(range.clone())),
        RequestOp::DeleteRange(delete) => Some(Request::DeleteRange(delete.clone())),
        RequestOp::Txn(txn) => Some(Request::Txn((**txn).clone())),
        RequestOp::Unset => None,
    });
    let mut found: Vec<Request> = single_ops.collect();
    let mut add_without_each = |count: usize, remove: fn(&mut TxnRequest, usize)| {
        for index in 0..count {
            let mut smaller = txn.clone();
            remove(&mut smaller, index);
            found.push(Request::Txn(smaller));
        }
    };
    add_without_each(txn.compare.len(), |txn, index| drop(txn.compare.remove(index)));
    add_without_each(txn.success.len(), |txn, index| drop(txn.success.remove(index)));
    add_without_each(txn.failure.len(), |txn, index| drop(txn.failure.remove(index)));
    found
}
