//! The way of a request: from its client to a member, and back.

use std::collections::BTreeSet;

use holdfast_core::Status;
use holdfast_core::base::WaiterId;
use holdfast_core::boundary::{Input, StreamOp};
use holdfast_core::request::{Request, Response};

use super::World;
use super::clients::deadlines::schedule_deadline;
use super::clients::{Client, think};
use super::environment::{Phase, op_of};
use super::event::Event;
use super::observations::Observation;
use crate::checks::cluster::mark_auth_result;
use crate::checks::history::auth;
use crate::checks::history::matching::goes_through_log;
use crate::history::{Op, RecordedResponse};
use crate::marks::Mark;
use crate::plan::Routing;
use crate::record::What;

impl World {
    /// A client is ready for its next request. After the last one of the plan, the fault phase ends.
    pub(super) fn on_think(&mut self, client: u32) {
        if self.env.phase != Phase::Faults {
            return;
        }
        if self.env.counts.ops >= self.env.plan.clients.ops_max {
            return self.begin_recovery();
        }
        self.clients.send_random_request(&mut self.env, &mut self.machines, &self.checks, client);
    }

    pub(crate) fn on_arrive(&mut self, op: u32) {
        let Op { member: m, run, .. } = self.env.history.ops[op as usize];
        if self.machines[m].run_number() == Some(run) && !self.machines.waits_in_stream(&self.env, op) {
            let sent = &self.env.history.ops[op as usize];
            let waiter = sent.waiter;
            let request = sent.request.clone();
            let credentials = sent.credentials.clone();
            if self.checks.is_deposed(m) {
                match &request {
                    Request::Range(range) if !range.serializable => {
                        self.env.marks.hit(Mark::ReadAtDeposedLeader);
                    }
                    Request::LeaseKeepAlive { .. } => self.env.marks.hit(Mark::KeepAliveAtDeposedLeader),
                    _ => {}
                }
            }
            self.machines.add_input(&mut self.env, m, Input::client(waiter, credentials, request));
        }
    }

    pub(super) fn on_request_timeout(&mut self, op: u32) {
        let op_record = &self.env.history.ops[op as usize];
        let client = op_record.client;
        let m = op_record.member;
        let run = op_record.run;
        if self.clients.list[client as usize].waits_for != Some(op) {
            return;
        }
        self.env.record(|| What::ClientTimeout(op));
        if self.clients.list[client as usize].is_scripted {
            self.on_scripted_loss(op);
        }
        // The next request may go to another member, if the client can choose.
        self.clients.list[client as usize].waits_for = None;
        if self.env.plan.clients.routing != Routing::Sticky || self.env.random.faults.chance(0.5) {
            self.clients.list[client as usize].member = None;
        }
        let is_reachable = self.machines[m].reaches_clients();
        if self.machines[m].run_number() == Some(run)
            && has_open_request(&self.env.history.ops[op as usize])
            && is_reachable
            && self
                .env
                .random
                .rng_for("abandons", m as u64, self.env.clock.now_ns)
                .chance(self.env.plan.clients.cancels_timed_out)
        {
            self.machines.abandon(&mut self.env, m, op);
        }
        think(&mut self.env, client);
    }

    pub(super) fn on_reply(
        &mut self,
        m: usize,
        waiter: WaiterId,
        result: Result<Response, Status>,
        applied: u64,
    ) {
        let at = self.env.moment();
        let run = self.machines[m].run_number();
        let Some(op) = self.env.history.ops.get(op_of(waiter)) else {
            let what = format!("a response to no request: {waiter} {result:?}");
            return self.env.fail("reply", "response-has-request", what);
        };
        if op.response.is_some() || run != Some(op.run) {
            let what = format!("a second response to {:?}: {result:?}", op.request);
            return self.env.fail("reply", "one-response", what);
        }
        let client = op.client;
        self.env.observe(m, || Observation::Reply(op_of(waiter)));
        self.check(|checks, env, machines| checks.check_reply(env, machines, m, waiter, &result));
        if result.is_ok() {
            let reading_ns = self.clients.list[client as usize].reading_ns;
            self.machines.begin_sending(&mut self.env, m, waiter, reading_ns);
        }
        self.clients.on_admin_response(&mut self.env, &self.machines, &result);
        self.clients.on_maintenance_response(&mut self.env, m, &result);
        self.machines.continue_stream(&mut self.env, waiter.0 as u32);
        let deleted = matches!(&result, Ok(Response::DeleteRange(delete)) if delete.deleted >= 1000);
        self.env.marks.hit_if(Mark::ManyKeysInOneEntry, deleted);
        let Some(op) = self.env.history.ops.get(op_of(waiter)) else { return };
        let is_write = goes_through_log(&op.request);
        if result.is_ok() && !self.checks.statuses[m].leads {
            match op.request {
                Request::LeaseKeepAlive { .. } => self.env.marks.hit(Mark::KeepAliveThroughFollower),
                _ if is_write => self.env.marks.hit(Mark::WriteThroughFollower),
                _ => {}
            }
        }
        if is_write && self.env.random.faults.chance(self.env.plan.streams.eager_progress) {
            self.env.clock.schedule_after(1, Event::Progress);
        }
        let committed = self.env.history.log.len() as u64;
        let recorded = RecordedResponse { at, result, applied, committed };
        if recorded.result.as_ref().is_err_and(|status| auth::is_refusal(*status)) {
            self.env.counts.denied += 1;
        }
        if let Ok(response) = &recorded.result {
            self.env.counts.acknowledged += 1;
            schedule_deadline(&mut self.env, waiter.0 as u32, response);
            self.clients.workload.learn_from_response(recorded.revision().unwrap_or(0), response);
            if let Some(auth_workload) = &mut self.clients.auth_workload {
                auth_workload.learn_from_response(response);
            }
        }
        mark_auth_result(&mut self.env, waiter, &recorded);
        // A client that has timed out does not receive the response, but the response must be correct all the same.
        let waits = self.clients.list[client as usize].waits_for == Some(waiter.0 as u32);
        let is_lost = waits && self.loses_response(m, is_write && recorded.result.is_ok());
        self.env.history.ops[op_of(waiter)].response = Some(recorded);
        if is_lost {
            self.env.record(|| What::ResponseLost(waiter.0 as u32));
        }
        if waits && !is_lost {
            self.clients.list[client as usize].waits_for = None;
            if self.clients.list[client as usize].is_scripted {
                self.on_scripted_response(waiter.0 as u32);
            } else {
                think(&mut self.env, client);
            }
        }
    }

    /// Whether a response of a member is lost on its way to a client that waits for it.
    fn loses_response(&mut self, m: usize, acknowledges_write: bool) -> bool {
        if acknowledges_write && self.faults.replies_to_lose > 0 {
            self.faults.replies_to_lose -= 1;
            return true;
        }
        if !self.machines[m].reaches_clients() {
            return true;
        }
        let mut rng = self.env.random.rng_for("replies", m as u64, self.env.clock.now_ns);
        rng.chance(self.env.plan.clients.reply_lost)
    }

    /// Closes the connections to a member, which abandons their requests.
    pub(super) fn close_connections(&mut self, m: usize) {
        let Some(run) = self.machines[m].run_number() else { return };
        for slot in self.clients.used_slots() {
            if self.clients.slots[slot as usize].is_open_on(m) {
                self.clients.send_op(&mut self.env, &mut self.machines, slot, StreamOp::Close);
            }
        }
        let waiting = self.clients.list.iter().filter_map(Client::waits_for);
        let open = waiting.filter(|op| {
            let op = &self.env.history.ops[*op as usize];
            op.run == run && has_open_request(op)
        });
        for op in open.collect::<BTreeSet<_>>() {
            self.machines.abandon(&mut self.env, m, op);
        }
        self.end_connections(m, run);
    }

    /// Ends the connections to a process that has ended: their clients stop waiting.
    pub(super) fn end_connections(&mut self, m: usize, run: usize) {
        for client in 0..self.clients.list.len() as u32 {
            let state = &mut self.clients.list[client as usize];
            let belongs_to_run = |op: &u32| self.env.history.ops[*op as usize].run == run;
            let Some(op) = state.waits_for.take_if(|op| belongs_to_run(op)) else { continue };
            if state.is_scripted {
                self.on_scripted_loss(op);
            } else {
                think(&mut self.env, client);
            }
        }
        for slot in &mut self.clients.slots {
            slot.end(m);
        }
    }
}

fn has_open_request(op: &Op) -> bool {
    op.response.is_none()
}
