//! Checks a member's budget for the memory of responses, and the refusals that follow from it.

use std::collections::BTreeMap;

use holdfast_core::base::{KeyValue, WaiterId};
use holdfast_core::mvcc::Mvcc;
use holdfast_core::read::{READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
use holdfast_core::request::{Request, RequestOp, Response, ResponseOp, TxnRequest};
use holdfast_core::status::Status;

use super::Checks;
use crate::checks::history::matching::goes_through_log;
use crate::marks::Mark;
use crate::plan::SECOND;
use crate::world::environment::{Environment, op_of};
use crate::world::machines::Machines;

/// A member lets a request wait for memory for longer than this, even if its clock is fast.
const PATIENCE_NS_MIN: u64 = 2 * SECOND;

/// A larger response counts against any budget.
const SMALL_BYTES_MAX: u64 = 16 << 10;
/// A list also counts if it is larger than this fraction of the budget.
const SMALL_PER_BUDGET: u64 = 64;

/// The least and the most memory of a record besides its key and value.
const RECORD_OVERHEAD_BYTES: [u64; 2] = [48, 80];

/// The bytes of keys and values in the large responses that a process is sending.
#[derive(Debug, Default)]
pub struct Sending(BTreeMap<WaiterId, u64>);

impl Checks {
    /// Checks that a request is refused for lack of memory only after it has waited behind a slow member, since
    /// clients read their responses quickly. But several lists in a txn may together exceed any budget.
    pub fn check_memory(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        waiter: WaiterId,
        result: &Result<Response, Status>,
    ) {
        let has_budget = env.plan.member(m).client_memory_bytes.is_some();
        if let Ok(response) = result {
            return self.check_response_memory(env, machines, m, waiter, response);
        }
        let op = &env.history.ops[op_of(waiter)];
        let refusal = if goes_through_log(&op.request) { WRITE_WITHOUT_MEMORY } else { READ_WITHOUT_MEMORY };
        let is_too_large = matches!(&op.request, Request::Txn(txn) if list_count(txn) > 1);
        let has_waited =
            env.clock.now_ns - op.call.at_ns >= PATIENCE_NS_MIN && self.troubles.slow_ns >= op.call.at_ns;
        if *result == Err(refusal)
            && may_wait_for_memory(&op.request)
            && !(has_budget && (is_too_large || has_waited))
        {
            env.fail("refusal", format!("m{m} claims to have no memory for {:?}", op.request));
        }
    }

    /// Checks that a large response counts against the budget, and that all except for the largest one fit into it.
    fn check_response_memory(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        waiter: WaiterId,
        response: &Response,
    ) {
        let Some(budget_bytes) = env.plan.member(m).client_memory_bytes else { return };
        let bytes = match response {
            Response::LeaseLeases { ids, .. } => size_of_val(&ids[..]) as u64,
            _ => listed_bytes(response).iter().sum(),
        };
        let is_list = matches!(response, Response::Range(_) | Response::LeaseLeases { .. });
        let Some(process) = &machines[m].process else { return };
        env.marks.hit_if(Mark::ReadWaitedForMemory, process.node.response_memory().waiting_count > 0);
        if !process.node.holds_response(waiter) {
            if bytes > SMALL_BYTES_MAX || (is_list && bytes > budget_bytes / SMALL_PER_BUDGET) {
                env.fail(
                    "memory",
                    format!("m{m} does not count a response of {bytes} bytes against its budget"),
                );
            }
            return;
        }
        let Sending(sending) = &mut self.runs[m].sending;
        sending.retain(|waiter, _| process.node.holds_response(*waiter));
        sending.insert(waiter, bytes);
        let counted = process.node.response_memory();
        let counted_bytes = counted.held_bytes + counted.exempt_bytes;
        if counted_bytes < sending.values().sum() {
            env.fail(
                "memory",
                format!("m{m} counts only {counted_bytes} bytes for responses of {sending:?} bytes"),
            );
        }
        let held_bytes = sending.values().sum::<u64>() - sending.values().max().unwrap_or(&0);
        if held_bytes > budget_bytes {
            env.fail(
                "memory",
                format!("m{m} holds responses of {held_bytes} bytes, more than {budget_bytes}"),
            );
        }
    }
}

/// Checks the shape of a store, and the size that it counts against the quota.
pub fn check_store(env: &mut Environment, m: usize, store: &Mvcc) {
    store.assert_invariants();
    let [least, most] = RECORD_OVERHEAD_BYTES.map(|overhead| {
        store.history(0, 0).map(|record| (record.key.len() + record.value.len()) as u64 + overhead).sum()
    });
    // The tombstones of a large deletion are listed before they are written.
    if !store.is_deleting() && !(least..=most).contains(&store.bytes()) {
        env.fail("memory", format!("m{m} counts {} bytes for records of {least} to {most}", store.bytes()));
    }
}

/// The largest number of operations that a txn may execute, and whose responses list keys.
fn list_count(txn: &TxnRequest) -> usize {
    let of_op = |op: &RequestOp| match op {
        RequestOp::Txn(txn) => list_count(txn),
        RequestOp::Put(_) => 0,
        _ => 1,
    };
    usize::max(txn.success.iter().map(of_op).sum(), txn.failure.iter().map(of_op).sum())
}

/// Whether the size of the response depends on the data.
pub fn may_wait_for_memory(request: &Request) -> bool {
    use Request::{DeleteRange, LeaseLeases, LeaseTimeToLive, Range, Txn};
    matches!(request, Range(_) | Txn(_) | DeleteRange(_) | LeaseLeases | LeaseTimeToLive { keys: true, .. })
}

/// The length of each key with its value that a response lists.
pub fn listed_bytes(response: &Response) -> Vec<u64> {
    let bytes = |kv: &KeyValue| (kv.key.len() + kv.value.len()) as u64;
    let mut open: Vec<&ResponseOp> = match response {
        Response::Range(range) => return range.kvs.iter().map(bytes).collect(),
        Response::DeleteRange(delete) => return delete.prev_kvs.iter().map(bytes).collect(),
        Response::Txn(txn) => txn.responses.iter().collect(),
        _ => Vec::new(),
    };
    let mut lengths = Vec::new();
    while let Some(op) = open.pop() {
        match op {
            ResponseOp::Range(range) => lengths.extend(range.kvs.iter().map(bytes)),
            ResponseOp::DeleteRange(delete) => lengths.extend(delete.prev_kvs.iter().map(bytes)),
            ResponseOp::Txn(txn) => open.extend(&txn.responses),
            ResponseOp::Put(_) => {}
        }
    }
    lengths
}
