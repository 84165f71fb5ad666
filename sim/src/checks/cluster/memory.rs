//! Checks a member's budget for the memory of responses.

use std::collections::BTreeMap;

use holdfast_core::base::{KeyValue, WaiterId};
use holdfast_core::internal::mvcc::Mvcc;
use holdfast_core::request::{Request, Response, ResponseOp};

use super::Checks;
use crate::marks::Mark;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// A larger response counts against any budget. Source: docs/reference/clients.md (Large responses).
const SMALL_BYTES_MAX: u64 = 16 << 10;
/// A list also counts if it is larger than this fraction of the budget. Source: docs/reference/clients.md.
const SMALL_PER_BUDGET: u64 = 64;
/// The least and the most that a revision takes besides its key and value.
/// Source: docs/operate/quotas.md ("about 55 bytes").
const RECORD_OVERHEAD_BYTES: [u64; 2] = [40, 96];

/// The bytes of keys and values in the large responses that a process is sending.
#[derive(Debug, Default)]
pub struct Sending(BTreeMap<WaiterId, u64>);

impl Checks {
    /// Checks that a large response counts against the budget, and that all except for the largest one fit into it.
    pub(super) fn check_response_memory(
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
                let what = format!(
                    "{m} does not count a response of {bytes} bytes against its budget of {budget_bytes}",
                    m = env.plan.names.of(m)
                );
                env.fail("memory", "large-response-counted", what);
            }
            return;
        }
        let Sending(sending) = &mut self.runs[m].sending;
        sending.retain(|waiter, _| process.node.holds_response(*waiter));
        sending.insert(waiter, bytes);
        let counted = process.node.response_memory();
        let counted_bytes = counted.held_bytes + counted.exempt_bytes;
        if counted_bytes < sending.values().sum() {
            let what = format!(
                "{m} counts only {counted_bytes} bytes for responses of {sending:?} bytes",
                m = env.plan.names.of(m)
            );
            env.fail("memory", "response-bytes-counted", what);
        }
        let held_bytes = sending.values().sum::<u64>() - sending.values().max().unwrap_or(&0);
        if held_bytes > budget_bytes {
            let what = format!(
                "{m} holds responses of {held_bytes} bytes besides the largest; its budget is {budget_bytes}",
                m = env.plan.names.of(m)
            );
            env.fail("memory", "response-budget", what);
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
        let what = format!(
            "{m} counts {} bytes for records of {least} to {most}",
            store.bytes(),
            m = env.plan.names.of(m)
        );
        env.fail("memory", "store-size", what);
    }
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
