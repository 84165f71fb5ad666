//! Clients: each sends one request at a time to some member, and waits for the response until a timeout.

use std::collections::BTreeSet;

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::{Input, StreamOp};
use holdfast_core::members::derive_added_member_id;
use holdfast_core::request::{AuthRequest, Credentials, Request, Response};
use holdfast_core::status::Status;
use holdfast_scenarios::StepRequest;

use super::event::Event;
use super::greedy::op_of;
use super::{Phase, World};
use crate::check::auth;
use crate::check::matching::goes_through_log;
use crate::history::{Op, RecordedResponse};
use crate::marks::Mark;
use crate::plan::{MS, Routing};
use crate::record::What;
use crate::workload::root;

/// The client that sends the requests of the final reads.
const FINAL_CLIENT: u32 = 0;

/// Time after which a client of the final reads tries again to connect.
pub const RECONNECT_NS: u64 = 10 * MS;

/// The state of a client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Client {
    /// The request that it waits for: an index into `History::ops`.
    waits_for: Option<u32>,
    /// The member that received its last request.
    member: Option<usize>,
    /// It sends one request for a step of the script, and no others.
    is_scripted: bool,
}

impl Client {
    pub fn waits_for(&self) -> Option<u32> {
        self.waits_for
    }
}

impl World {
    /// Sends the next random request of a client.
    pub(super) fn on_think(&mut self, client: u32) {
        if self.phase != Phase::Faults {
            return;
        }
        if self.counts.ops >= self.plan.clients.ops_max {
            return self.begin_recovery();
        }
        let (member, (request, credentials)) = match self.next_operator_request(client) {
            Some((member, request)) => (member, (request, self.own_credentials())),
            None => (self.choose_member(client), self.next_request()),
        };
        let Some(run) = self.serving_run(member) else {
            // Connection refused: the request was never sent.
            self.clients[client as usize].member = None;
            let pause_ns = self.draw_pause((MS, 20 * MS));
            return self.schedule_after(pause_ns, Event::Think { client });
        };
        let timeout_ns = self.plan.clients.timeout_ns;
        self.record_call(
            member,
            StepRequest { timeout_ns, ..StepRequest::new(request.clone()) },
            &credentials,
        );
        let op = self.send_request(client, member, run, (request, credentials));
        self.schedule_after(timeout_ns, Event::RequestTimeout { op });
    }

    fn next_operator_request(&mut self, client: u32) -> Option<(usize, Request)> {
        self.next_membership_request(client).or_else(|| self.next_maintenance_request(client))
    }

    /// Sends the next request of the final reads.
    pub(super) fn send_final_request(&mut self) {
        if self.phase != Phase::FinalReads {
            return;
        }
        let Some(&(member, _)) = self.final_requests_left.front() else { return self.on_all_final_reads() };
        let Some(run) = self.serving_run(member) else {
            return self.schedule_after(RECONNECT_NS, Event::FinalRequest);
        };
        let (_, request) = self.final_requests_left.pop_front().expect("it has a first request");
        self.send_request(FINAL_CLIENT, member, run, (request, self.own_credentials()));
    }

    /// The process run of a member, if clients can connect to it.
    pub(super) fn serving_run(&self, m: usize) -> Option<usize> {
        self.machines[m].run_number().filter(|_| self.machines[m].is_known)
    }

    /// Adds a client that sends a single request.
    pub(super) fn add_scripted_client(&mut self) -> u32 {
        self.clients.push(Client { is_scripted: true, ..Client::default() });
        self.clients.len() as u32 - 1
    }

    /// Sends a request. Returns its number.
    pub(super) fn send_request(
        &mut self,
        client: u32,
        member: usize,
        run: usize,
        (request, credentials): (Request, Credentials),
    ) -> u32 {
        let op = self.history.ops.len() as u32;
        let call = self.moment();
        self.counts.ops += 1;
        let before = self.clients[client as usize].member.replace(member);
        if before.is_some_and(|before| before != member) {
            self.marks.hit(Mark::ClientMoved);
        }
        if let Request::MemberAdd { peer_urls, unix_s, .. } = &request
            && let Some(added) = self.number_of(derive_added_member_id(peer_urls, *unix_s))
        {
            self.announce(added);
        }
        let (arrived, response) = (None, None);
        self.history.ops.push(Op { client, member, run, credentials, request, call, arrived, response });
        self.clients[client as usize].waits_for = Some(op);
        self.workload.learn_from_request(&self.history.ops[op as usize].request);
        let (low, high) = self.plan.timing.client_delay_ns;
        let delay_ns = self.rng_for("way", member as u64, self.now_ns).between(low, high);
        if self.network.reaches_clients(member) {
            self.schedule_after(delay_ns, Event::Arrive { op });
        }
        op
    }

    /// The next random request, with its credentials.
    fn next_request(&mut self) -> (Request, Credentials) {
        let Some(auth_workload) = &mut self.auth_workload else {
            return (self.workload.next(), Credentials::None);
        };
        match auth_workload.next_request() {
            Some(next) => next,
            None => (self.workload.next(), auth_workload.credentials()),
        }
    }

    /// The root user's credentials if auth is part of the run, otherwise none.
    pub(super) fn own_credentials(&self) -> Credentials {
        if self.auth_workload.is_some() { root() } else { Credentials::None }
    }

    /// The member that receives a client's next request.
    pub(super) fn choose_member(&mut self, client: u32) -> usize {
        let last_member = self.clients[client as usize].member;
        match (self.plan.clients.routing, self.checker.leader(), last_member) {
            (Routing::Leader, Some(leader), _) => leader,
            (Routing::Sticky, _, Some(member)) => member,
            _ => {
                let serving = self.serving();
                *self.pace.pick(&serving)
            }
        }
    }

    pub(super) fn on_arrive(&mut self, op: u32) {
        let Op { member: m, run, .. } = self.history.ops[op as usize];
        if self.machines[m].run_number() == Some(run) && !self.waits_in_stream(op) {
            let sent = &self.history.ops[op as usize];
            let (waiter, request) = (self.waiter_of(op), sent.request.clone());
            let credentials = sent.credentials.clone();
            if self.checker.is_deposed(m) {
                match &request {
                    Request::Range(range) if !range.serializable => {
                        self.marks.hit(Mark::ReadAtDeposedLeader);
                    }
                    Request::LeaseKeepAlive { .. } => self.marks.hit(Mark::KeepAliveAtDeposedLeader),
                    _ => {}
                }
            }
            self.add_input(m, Input::Client { waiter, credentials, request });
        }
    }

    /// Records when a node receives requests. From then on they may take effect.
    pub(super) fn mark_arrivals(&mut self, inputs: &[Input]) {
        for input in inputs {
            if let Input::Client { waiter, request, .. } = input {
                if let Request::MemberPromote { id } = request {
                    self.note_promotion(*id);
                }
                self.note_arrival(op_of(*waiter));
                let at = self.moment();
                self.history.ops[op_of(*waiter)].arrived = Some(at);
            }
        }
    }

    pub(super) fn on_request_timeout(&mut self, op: u32) {
        let op_record = &self.history.ops[op as usize];
        let (client, m, run) = (op_record.client, op_record.member, op_record.run);
        if self.clients[client as usize].waits_for != Some(op) {
            return;
        }
        self.record(|| What::ClientTimeout(op));
        if self.clients[client as usize].is_scripted {
            self.on_scripted_loss(op);
        }
        // The next request may go to another member, if the client can choose.
        self.clients[client as usize].waits_for = None;
        if self.plan.clients.routing != Routing::Sticky || self.fault_rng.chance(0.5) {
            self.clients[client as usize].member = None;
        }
        let is_reachable = self.network.reaches_clients(m);
        if self.machines[m].run_number() == Some(run)
            && has_open_request(&self.history.ops[op as usize])
            && is_reachable
            && self.rng_for("abandons", m as u64, self.now_ns).chance(self.plan.clients.cancels_timed_out)
        {
            self.add_input(m, Input::Abandon { waiter: self.waiter_of(op) });
        }
        self.think(client);
    }

    pub(super) fn on_reply(
        &mut self,
        m: usize,
        waiter: WaiterId,
        result: Result<Response, Status>,
        applied: u64,
    ) {
        let at = self.moment();
        let run = self.machines[m].run_number();
        let Some(op) = self.history.ops.get(op_of(waiter)) else {
            return self.fail("reply", format!("a response to no request: {waiter} {result:?}"));
        };
        if op.response.is_some() || run != Some(op.run) {
            let what = format!("a second response to {:?}: {result:?}", op.request);
            return self.fail("reply", what);
        }
        let client = op.client;
        self.check_reply(m, waiter, &result);
        self.on_admin_response(&result);
        self.on_maintenance_response(m, &result);
        self.continue_stream(waiter.0 as u32);
        let deleted = matches!(&result, Ok(Response::DeleteRange(delete)) if delete.deleted >= 1000);
        self.marks.hit_if(Mark::ManyKeysInOneEntry, deleted);
        let Some(op) = self.history.ops.get(op_of(waiter)) else { return };
        let is_write = goes_through_log(&op.request);
        if result.is_ok() && !self.checker.statuses[m].leads {
            match op.request {
                Request::LeaseKeepAlive { .. } => self.marks.hit(Mark::KeepAliveThroughFollower),
                _ if is_write => self.marks.hit(Mark::WriteThroughFollower),
                _ => {}
            }
        }
        if is_write && self.fault_rng.chance(self.plan.streams.eager_progress) {
            self.schedule_after(1, Event::Progress);
        }
        let committed = self.history.log.len() as u64;
        let recorded = RecordedResponse { at, result, applied, committed };
        if recorded.result.as_ref().is_err_and(|status| auth::is_refusal(*status)) {
            self.counts.denied += 1;
        }
        if let Ok(response) = &recorded.result {
            self.counts.acknowledged += 1;
            self.workload.learn_from_response(recorded.revision().unwrap_or(0), response);
            if let Some(auth_workload) = &mut self.auth_workload {
                auth_workload.learn_from_response(response);
            }
        }
        self.mark_auth_result(waiter, &recorded);
        // A client that has timed out does not receive the response, but the response must be correct all the same.
        let waits = self.clients[client as usize].waits_for == Some(waiter.0 as u32);
        let is_lost_by_script =
            waits && is_write && recorded.result.is_ok() && self.faults.replies_to_lose > 0;
        self.faults.replies_to_lose -= u64::from(is_lost_by_script);
        let is_lost = waits
            && (is_lost_by_script
                || !self.network.reaches_clients(m)
                || self.rng_for("replies", m as u64, self.now_ns).chance(self.plan.clients.reply_lost));
        self.history.ops[op_of(waiter)].response = Some(recorded);
        if is_lost {
            self.record(|| What::ResponseLost(waiter.0 as u32));
        }
        if waits && !is_lost {
            self.clients[client as usize].waits_for = None;
            match self.clients[client as usize].is_scripted {
                true => self.on_scripted_response(waiter.0 as u32),
                false => self.think(client),
            }
        }
    }

    /// Makes the checks of a response that need more than the history.
    fn check_reply(&mut self, m: usize, waiter: WaiterId, result: &Result<Response, Status>) {
        let op = op_of(waiter);
        self.check_service(m, op, result);
        self.check_limits(m, op, result);
        self.check_reason(m, op, result);
        self.check_verdict(m, op, result);
        self.check_memory(m, waiter, result);
        self.check_sliced(m, op, result);
        self.check_downgrade_response(m, op, result);
    }

    /// Records marks for permissions and logins.
    fn mark_auth_result(&mut self, waiter: WaiterId, response: &RecordedResponse) {
        let request = &self.history.ops[op_of(waiter)].request;
        let mark = match (&response.result, request) {
            (result, Request::Auth(AuthRequest::Authenticate { .. })) => match result {
                Ok(_) => Mark::LoginDone,
                Err(Status::AuthFailed) => Mark::LoginRefused,
                Err(_) => return,
            },
            (Err(Status::InvalidAuthToken), _) => Mark::TokenRefused,
            (Err(Status::AuthOldRevision), request) if goes_through_log(request) => Mark::AuthRevisionOld,
            (Err(Status::PermissionDenied), request) => match request {
                Request::Put(_) => Mark::PutDenied,
                Request::DeleteRange(_) => Mark::DeleteDenied,
                Request::Txn(_) => Mark::TxnDenied,
                Request::Range(_) => Mark::RangeDenied,
                Request::LeaseRevoke { .. }
                | Request::LeaseKeepAlive { .. }
                | Request::LeaseTimeToLive { .. }
                | Request::LeaseLeases => Mark::LeaseDenied,
                _ => Mark::AdminDenied,
            },
            _ => return,
        };
        self.marks.hit(mark);
    }

    fn think(&mut self, client: u32) {
        if self.phase == Phase::Faults {
            let pause_ns = self.draw_pause(self.plan.clients.think_ns);
            self.schedule_after(pause_ns, Event::Think { client });
        } else if self.phase == Phase::FinalReads && client == FINAL_CLIENT {
            self.schedule_after(MS, Event::FinalRequest);
        }
    }

    /// Closes the connections to a member, which abandons their requests.
    pub(super) fn close_connections(&mut self, m: usize) {
        let Some(run) = self.machines[m].run_number() else { return };
        for slot in self.used_slots() {
            if self.slots[slot as usize].is_open_on(m) {
                self.send_op(slot, StreamOp::Close);
            }
        }
        let waiting = self.clients.iter().filter_map(Client::waits_for);
        let open = waiting.filter(|op| {
            let op = &self.history.ops[*op as usize];
            op.run == run && has_open_request(op)
        });
        for op in open.collect::<BTreeSet<_>>() {
            self.add_input(m, Input::Abandon { waiter: self.waiter_of(op) });
        }
        self.end_connections(m, run);
    }

    /// Ends the connections to a process that has ended: their clients stop waiting.
    pub(super) fn end_connections(&mut self, m: usize, run: usize) {
        for client in 0..self.clients.len() as u32 {
            let state = &mut self.clients[client as usize];
            let belongs_to_run = |op: &u32| self.history.ops[*op as usize].run == run;
            let Some(op) = state.waits_for.take_if(|op| belongs_to_run(op)) else { continue };
            match state.is_scripted {
                true => self.on_scripted_loss(op),
                false => self.think(client),
            }
        }
        for slot in &mut self.slots {
            slot.end(m);
        }
    }
}

fn has_open_request(op: &Op) -> bool {
    op.response.is_none()
}
