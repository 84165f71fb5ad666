//! The requests of steps and of holders, each from a client of its own.

use holdfast_core::request::{Credentials, Request};
use holdfast_scenarios::{RequestOutcome, StepRequest, request_about};

use crate::script::Stage;
use crate::world::World;
use crate::world::event::Event;

impl World {
    /// Sends the request of a step. Returns its number, or `None` if the client could not connect.
    pub(super) fn send_step_request(
        &mut self,
        step: usize,
        m: usize,
        credentials: Credentials,
        call: &StepRequest,
    ) -> Option<u32> {
        let request = request_about(
            &call.request,
            call.subject.as_ref().map(|member| self.machines[member.number()].id),
        );
        self.clients.record_call(
            &mut self.env,
            m,
            StepRequest { request: request.clone(), ..call.clone() },
            &credentials,
        );
        if let (Request::Backup, Some(name)) = (&request, self.script.steps[step].name.clone()) {
            self.keep_backup(&name, m);
            self.env.performed.done.last_mut().expect("the call was just recorded").name = Some(name);
        }

        let op = self.send_alone(m, (request, credentials), call.timeout_ns);
        match op {
            Some(op) => self.script.add_request(step, op),
            None => self.check_outcome(step, &RequestOutcome::NoConnection),
        }
        op
    }

    /// Sends a request from a separate client, unless the member is down. `on_lone_outcome` follows.
    pub(in crate::world) fn send_alone(
        &mut self,
        m: usize,
        request: (Request, Credentials),
        timeout_ns: u64,
    ) -> Option<u32> {
        self.node(m)?;
        if self.is_forked(m) {
            return Some(self.send_to_fork(m, request, timeout_ns));
        }

        let client = self.clients.add_scripted_client();
        let op = self.clients.send_request(&mut self.env, &mut self.machines, client, m, request);
        self.env.clock.schedule_after(timeout_ns, Event::RequestTimeout { op });
        Some(op)
    }

    pub(in crate::world) fn on_lone_outcome(&mut self, op: u32, outcome: &RequestOutcome) {
        let now_ns = self.env.clock.now_ns;
        self.holders.iter_mut().for_each(|holder| holder.on_outcome(now_ns, op, outcome));
        self.on_request_outcome(op, outcome);
    }

    /// The client received the response to a step's request.
    pub(in crate::world) fn on_scripted_response(&mut self, op: u32) {
        let response = self.env.history.ops[op as usize].response.as_ref();
        let outcome = response.map(|response| RequestOutcome::Responded(response.result.clone()));
        self.on_lone_outcome(op, &outcome.expect("the response was just recorded"));
    }

    /// The client of a step's request timed out, or lost its connection.
    pub(in crate::world) fn on_scripted_loss(&mut self, op: u32) {
        self.env.performed.abandoned_ops.insert(op as usize);
        self.on_lone_outcome(op, &RequestOutcome::Unknown("in time".to_owned()));
    }
}
