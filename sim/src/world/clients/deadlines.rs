//! Clients that send a request about a lease at the instant of its deadline.

use holdfast_core::request::Response;

use super::Clients;
use crate::plan::{MS, SECOND};
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;
use crate::world::machines::Machines;

/// Lets a client return at the deadline of the lease that request `op` has granted or renewed, now and then.
pub fn schedule_deadline(env: &mut Environment, op: u32, response: &Response) {
    let (Response::LeaseGrant { ttl: ttl @ 1.., .. } | Response::LeaseKeepAlive { ttl: ttl @ 1.., .. }) =
        response
    else {
        return;
    };
    let rng = &mut env.random.pace;
    if env.phase == Phase::Faults && rng.chance(env.plan.clients.returns_at_deadline) {
        // The request takes some time to arrive, and the leader some time to notice that the lease has expired.
        let offset_ns = rng.log_between(1, 500 * MS);
        let ttl_ns = ttl.cast_unsigned() * SECOND;
        let pause_ns = if rng.chance(0.5) { ttl_ns + offset_ns } else { ttl_ns - offset_ns };
        env.clock.schedule_after(pause_ns, Event::Deadline { op });
    }
}

impl Clients {
    pub fn on_deadline(&mut self, env: &mut Environment, machines: &mut Machines, op: u32) {
        let op = &env.history.ops[op as usize];
        let result = op.response.as_ref().map(|response| &response.result);
        if env.phase == Phase::Faults
            && let Some(Ok(Response::LeaseGrant { id, .. } | Response::LeaseKeepAlive { id, .. })) = result
        {
            let request = self.workload.request_at_deadline(*id);
            self.send_without_waiting(env, machines, op.member, [request]);
        }
    }
}
