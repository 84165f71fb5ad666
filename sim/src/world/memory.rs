//! A member's budgets for memory: the responses and the watch events that it holds, and the refusals that follow.

use std::collections::BTreeMap;

use holdfast_core::base::{KeyValue, WaiterId};
use holdfast_core::boundary::{Input, WatchResponse};
use holdfast_core::node::Node;
use holdfast_core::read::{READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
use holdfast_core::request::{Request, Response, ResponseOp};
use holdfast_core::status::Status;

use super::World;
use super::event::Event;
use super::greedy::op_of;
use crate::check::matching::goes_through_log;
use crate::marks::Mark;
use crate::plan::{MS, SECOND};

/// Longest time until a client has read a large response.
const SENDING_NS_MAX: u64 = 50 * MS;

/// A member lets a request wait for memory for longer than this, even if its clock is fast.
const PATIENCE_NS_MIN: u64 = 2 * SECOND;

/// A larger response counts against any budget.
const SMALL_BYTES_MAX: u64 = 16 << 10;

/// The bytes of keys and values in the large responses that a process is sending.
#[derive(Debug, Default)]
pub struct Sending(BTreeMap<WaiterId, u64>);

/// Whether the size of the response depends on the data.
pub(super) fn may_wait_for_memory(request: &Request) -> bool {
    use Request::{DeleteRange, LeaseLeases, LeaseTimeToLive, Range, Txn};
    matches!(request, Range(_) | Txn(_) | DeleteRange(_) | LeaseLeases | LeaseTimeToLive { keys: true, .. })
}

/// The length of each key with its value that a response lists.
pub(super) fn listed_bytes(response: &Response) -> Vec<u64> {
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

impl World {
    /// Gives a new node the budgets of its member, if it has any.
    pub(super) fn limit_memory(&self, m: usize, node: &mut Node) {
        if let Some(budget_bytes) = self.plan.member(m).client_memory_bytes {
            node.limit_response_memory(budget_bytes);
            node.limit_event_memory(budget_bytes / 2);
        }
    }

    /// Begins to send a response. Checks that a request is refused for lack of memory only after it has waited, unless it
    /// is a txn, whose ranges may together exceed any budget.
    pub(super) fn check_memory(&mut self, m: usize, waiter: WaiterId, result: &Result<Response, Status>) {
        let has_budget = self.plan.member(m).client_memory_bytes.is_some();
        if let Ok(response) = result {
            return self.send_response(m, waiter, listed_bytes(response).iter().sum());
        }
        let op = &self.history.ops[op_of(waiter)];
        let refusal = if goes_through_log(&op.request) { WRITE_WITHOUT_MEMORY } else { READ_WITHOUT_MEMORY };
        let has_waited =
            matches!(op.request, Request::Txn(_)) || self.now_ns - op.call.at_ns >= PATIENCE_NS_MIN;
        if *result == Err(refusal) && may_wait_for_memory(&op.request) && !(has_budget && has_waited) {
            self.fail("refusal", format!("m{m} claims to have no memory for {:?}", op.request));
        }
    }

    /// Checks that a large response counts against the budget, and that all except for the largest one fit into it.
    pub(super) fn send_response(&mut self, m: usize, waiter: WaiterId, bytes: u64) {
        let Some(budget_bytes) = self.plan.member(m).client_memory_bytes else { return };
        let Some(process) = &mut self.machines[m].process else { return };
        self.marks.hit_if(Mark::ReadWaitedForMemory, process.node.response_memory().waiting_count > 0);
        if !process.node.holds_response(waiter) {
            if bytes > SMALL_BYTES_MAX {
                self.fail(
                    "memory",
                    format!("m{m} does not count a response of {bytes} bytes against its budget"),
                );
            }
            return;
        }
        let Sending(sending) = &mut process.sending;
        sending.retain(|waiter, _| process.node.holds_response(*waiter));
        sending.insert(waiter, bytes);
        let held_bytes = sending.values().sum::<u64>() - sending.values().max().unwrap_or(&0);
        if held_bytes > budget_bytes {
            self.fail(
                "memory",
                format!("m{m} holds responses of {held_bytes} bytes, more than {budget_bytes}"),
            );
        }
        let sending_ns = self.rng_for("sending", m as u64, self.now_ns).between(1, SENDING_NS_MAX);
        self.schedule_after(sending_ns, Event::ResponseSent { op: waiter.0 as u32 });
    }

    pub(super) fn on_response_sent(&mut self, op: u32) {
        let (m, run) = (self.history.ops[op as usize].member, self.history.ops[op as usize].run);
        if self.machines[m].run_number() == Some(run) {
            self.add_input(m, Input::Abandon { waiter: self.waiter_of(op) });
        }
    }

    /// Checks events against the budget for them. Credit that is on its way to the member counts as arrived.
    pub(super) fn check_event_memory(&mut self, m: usize, slot: usize, response: &WatchResponse) {
        let member = self.plan.member(m);
        let Some(budget_bytes) = member.client_memory_bytes.map(|bytes| bytes / 2) else { return };
        let Some(process) = self.machines[m].process.as_ref().filter(|_| !response.events.is_empty()) else {
            return;
        };
        self.marks.hit_if(Mark::WatcherWaitedForMemory, process.node.event_memory().waiting_count > 0);
        let open = || self.slots.iter().filter(|slot| slot.is_open_on(m));
        let held_bytes: u64 = open().map(|slot| slot.unacknowledged_bytes).sum();
        let mut revisions = response.events.chunk_by(|one, next| one.kv.mod_revision == next.kv.mod_revision);
        let is_large = revisions.any(|events| events.len() > member.sizes.revision_events_max as usize);
        let needs_exemption = is_large && held_bytes + response.credit_bytes() > budget_bytes;
        let is_second = self.slots[slot].unacknowledged_bytes > 0 && held_bytes >= budget_bytes / 2;
        if is_second || (needs_exemption && open().any(|slot| slot.is_exempt)) {
            self.fail(
                "memory",
                format!("m{m} delivers events while it holds {held_bytes} of {budget_bytes} bytes"),
            );
        }
        self.slots[slot].is_exempt |= needs_exemption;
    }
}
