//! The server's end of client connections: a stream of renewals, and responses that take time to send.

use std::collections::VecDeque;

use holdfast_core::base::WaiterId;
use holdfast_core::internal::lease::STREAM_RENEWALS_MAX;
use holdfast_core::request::Request;

use super::Machines;
use crate::history::Op;
use crate::plan::MS;
use crate::workload::greedy;
use crate::world::clients::NEVER;
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;

/// Longest time until a client has read a large response.
const SENDING_NS_MAX: u64 = 50 * MS;
/// Under a memory limit, this share of clients freezes instead, for longer than other requests can wait.
const FROZEN_SHARE: f64 = 0.02;
const FROZEN_NS: u64 = 10_000 * MS;

/// The server's end of the greedy client's stream of renewals. Like the server, it passes on only so many at once.
#[derive(Debug, Default)]
pub struct RenewalStream {
    open_count: usize,
    unread: VecDeque<u32>,
}

impl Machines {
    fn renewal_stream(&mut self, env: &Environment, op: u32) -> Option<&mut RenewalStream> {
        let op = &env.history.ops[op as usize];
        let is_renewal =
            matches!(op.request, Request::LeaseKeepAlive { .. }) && greedy::is_greedy(&op.request);
        self[op.member].process.as_mut().filter(|_| is_renewal).map(|process| &mut process.renewals)
    }

    /// Whether a request that has arrived at its member has to wait for an earlier renewal of its stream.
    pub fn waits_in_stream(&mut self, env: &Environment, op: u32) -> bool {
        let Some(stream) = self.renewal_stream(env, op) else { return false };
        if stream.open_count == STREAM_RENEWALS_MAX {
            stream.unread.push_back(op);
            return true;
        }
        stream.open_count += 1;
        false
    }

    /// After the response to a renewal, the server reads the next one of the stream.
    pub fn continue_stream(&mut self, env: &mut Environment, op: u32) {
        let Some(stream) = self.renewal_stream(env, op) else { return };
        stream.open_count -= 1;
        if let Some(op) = stream.unread.pop_front() {
            env.clock.schedule_at(env.clock.now_ns, Event::Arrive { op });
        }
    }

    /// A response that counts against the budget does so until its client has read it.
    pub fn begin_sending(&self, env: &mut Environment, m: usize, waiter: WaiterId, reading_ns: Option<u64>) {
        let is_held = self[m].node().is_some_and(|node| node.holds_response(waiter));
        if !is_held || env.plan.member(m).client_memory_bytes.is_none() || reading_ns == Some(NEVER) {
            return;
        }

        let sending_ns = reading_ns.unwrap_or_else(|| {
            let mut rng = env.random.rng_for("sending", m as u64, env.clock.now_ns);
            let usual_ns = rng.between(1, SENDING_NS_MAX);
            let may_freeze = env.plan.member(m).memory_limit_bytes.is_some() && env.phase == Phase::Faults;
            if may_freeze && rng.chance(FROZEN_SHARE) { FROZEN_NS } else { usual_ns }
        });
        env.clock.schedule_after(sending_ns, Event::ResponseSent { op: waiter.0 as u32 });
    }

    pub fn on_response_sent(&mut self, env: &mut Environment, op: u32) {
        let Op { member: m, run, .. } = env.history.ops[op as usize];
        if self[m].run_number() == Some(run) {
            self.abandon(env, m, op);
        }
    }
}
