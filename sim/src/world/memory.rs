//! Responses that count against a member's budget for memory: their sending, and the refusals that the budget explains.

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::Input;
use holdfast_core::node::Node;
use holdfast_core::read::{READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
use holdfast_core::request::{Request, Response};
use holdfast_core::status::Status;

use super::World;
use super::event::Event;
use crate::check::matching::goes_through_log;
use crate::marks::Mark;
use crate::plan::{MS, SECOND};

/// Longest time until a client has read a large response.
const SENDING_NS_MAX: u64 = 50 * MS;

/// A member lets a request wait for memory for longer than this, even if its clock is fast.
const PATIENCE_NS_MIN: u64 = 2 * SECOND;

impl World {
    /// Gives a new node the budget of its member, if there is one.
    pub(super) fn limit_memory(&self, m: usize, node: &mut Node) {
        if let Some(budget_bytes) = self.plan.member(m).client_memory_bytes {
            node.limit_response_memory(budget_bytes);
        }
    }

    /// Begins to send a response if the member counts its memory. Checks that a request is refused for lack of memory only
    /// after it has waited, unless it is a txn, whose ranges may together exceed any budget.
    pub(super) fn check_memory(&mut self, m: usize, waiter: WaiterId, result: &Result<Response, Status>) {
        let Some(process) = &self.machines[m].process else { return };
        let (is_held, usage) = (process.node.holds_response(waiter), process.node.response_memory());
        self.marks.hit_if(Mark::ReadWaitedForMemory, usage.waiting_count > 0);
        if is_held {
            let sending_ns = self.rng_for("sending", m as u64, self.now_ns).between(1, SENDING_NS_MAX);
            self.schedule_after(sending_ns, Event::ResponseSent { op: waiter.0 as u32 });
        }
        let op = &self.history.ops[waiter.0 as usize];
        let refusal = if goes_through_log(&op.request) { WRITE_WITHOUT_MEMORY } else { READ_WITHOUT_MEMORY };
        let has_reason = match op.request {
            Request::Txn(_) => self.plan.member(m).client_memory_bytes.is_some(),
            Request::Range(_) | Request::DeleteRange(_) => self.now_ns - op.call.at_ns >= PATIENCE_NS_MIN,
            _ => return,
        };
        if result.as_ref().err() == Some(&refusal) && !has_reason {
            self.fail("refusal", format!("m{m} claims to have no memory for {:?}", op.request));
        }
    }

    pub(super) fn on_response_sent(&mut self, op: u32) {
        let (m, run) = (self.history.ops[op as usize].member, self.history.ops[op as usize].run);
        if self.machines[m].run_number() == Some(run) {
            self.add_input(m, Input::Abandon { waiter: WaiterId(u64::from(op)) });
        }
    }
}
