//! Clients: each sends one request at a time to some member, and waits for the response until a timeout.

mod admin;
pub mod deadlines;
pub mod greedy;
pub mod leaks;
mod maintenance;
pub mod streams;

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_core::base::{LeaseId, WaiterId};
use holdfast_core::internal::members::derive_added_member_id;
use holdfast_core::request::{
    AuthRequest, Credentials, LeaseGrantRequest, PutRequest, RangeRequest, Request,
};
use holdfast_scenarios::{Action, MemberRef, StepRequest, StepUser};

use super::boot::ids;
use super::environment::{Environment, Phase};
use super::event::Event;
use super::machines::Machines;
use super::recorded_plan::login_name;
use super::recovery::SETTLE_NS;
use crate::checks::cluster::Checks;
use crate::history::Op;
use crate::marks::Mark;
use crate::plan::{MS, Plan, Routing};
use crate::workload::greedy::is_greedy;
use crate::workload::{AuthWorkload, Workload, root};
use admin::Admin;
use greedy::GreedyClient;
use maintenance::Maintenance;
use streams::Slot;

/// The client that sends the requests of the final reads.
const FINAL_CLIENT: u32 = 0;

/// Time after which a client of the final reads tries again to connect.
pub const RECONNECT_NS: u64 = 10 * MS;

/// The time that a client takes to read if it has stopped reading.
pub const NEVER: u64 = u64::MAX;

/// All clients: random ones, those of a script, watch clients, operators, and the greedy one.
pub struct Clients {
    /// The clients that send requests, by number.
    pub list: Vec<Client>,
    pub slots: Vec<Slot>,
    pub workload: Workload,
    /// The random users of a run with auth.
    pub auth_workload: Option<AuthWorkload>,
    pub admin: Admin,
    maintenance: Maintenance,
    greedy: GreedyClient,
    leaker: leaks::Leaker,
    /// The final requests in their order, each with the member that receives it.
    pub final_requests_left: VecDeque<(usize, Request)>,
}

/// The state of a client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Client {
    /// The request that it waits for: an index into `History::ops`.
    pub waits_for: Option<u32>,
    /// The member that received its last request.
    pub member: Option<usize>,
    /// It sends one request for a step of the script, and no others.
    pub is_scripted: bool,
    /// How long it takes to read a large response. `None`: that is drawn.
    pub reading_ns: Option<u64>,
}

impl Client {
    pub fn waits_for(&self) -> Option<u32> {
        self.waits_for
    }
}

impl Clients {
    pub fn new(plan: &Plan) -> Clients {
        let seed = plan.seed;
        let workload = Workload::new(seed, &plan.clients, ids(plan.members.len()));
        Clients {
            list: vec![Client::default(); plan.clients.count as usize],
            slots: vec![Slot::default(); plan.streams.count as usize],
            auth_workload: plan.auth.map(|auth| AuthWorkload::new(seed, auth, workload.keys().to_vec())),
            workload,
            admin: Admin::new(seed),
            maintenance: Maintenance::new(seed),
            leaker: leaks::Leaker::default(),
            greedy: GreedyClient::new(seed),
            final_requests_left: VecDeque::new(),
        }
    }

    /// Sends the next random request of a client.
    pub fn send_random_request(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        client: u32,
    ) {
        let (member, (request, credentials)) = match self.next_operator_request(env, machines, checks, client)
        {
            Some((member, request)) => (member, (request, self.own_credentials())),
            None => (self.choose_member(env, machines, checks, client), self.next_request()),
        };
        if machines.serving_run(member).is_none() {
            // Connection refused: the request was never sent.
            self.list[client as usize].member = None;
            let pause_ns = env.random.draw_pause((MS, 20 * MS));
            return env.clock.schedule_after(pause_ns, Event::Think { client });
        }
        let timeout_ns = env.plan.clients.timeout_ns;
        self.record_call(
            env,
            member,
            StepRequest { timeout_ns, ..StepRequest::new(request.clone()) },
            &credentials,
        );
        let op = self.send_request(env, machines, client, member, (request, credentials));
        env.clock.schedule_after(timeout_ns, Event::RequestTimeout { op });
    }

    fn next_operator_request(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        client: u32,
    ) -> Option<(usize, Request)> {
        self.next_membership_request(env, machines, checks, client)
            .or_else(|| self.next_maintenance_request(env, machines, checks, client))
    }

    /// Sends the next request of the final reads.
    pub fn send_final_request(&mut self, env: &mut Environment, machines: &mut Machines) {
        if env.phase != Phase::FinalReads {
            return;
        }
        let Some(&(member, _)) = self.final_requests_left.front() else { return on_all_final_reads(env) };
        if machines.serving_run(member).is_none() {
            return env.clock.schedule_after(RECONNECT_NS, Event::FinalRequest);
        }
        let (_, mut request) = self.final_requests_left.pop_front().expect("it has a first request");
        if let (Request::Compact(compact), Some(process)) = (&mut request, &machines[member].process)
            && compact.revision == leaks::NEWEST_REVISION
        {
            compact.revision = process.node.state().kv.revision();
        }
        let credentials = self.own_credentials();
        self.send_request(env, machines, FINAL_CLIENT, member, (request, credentials));
    }

    /// Adds a client that sends a single request.
    pub fn add_scripted_client(&mut self) -> u32 {
        self.list.push(Client { is_scripted: true, ..Client::default() });
        self.list.len() as u32 - 1
    }

    /// Sends requests at once, each from a client of its own.
    fn send_without_waiting(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        m: usize,
        requests: impl IntoIterator<Item = Request>,
    ) {
        if machines.serving_run(m).is_none() {
            return;
        }
        let timeout_ns = env.plan.clients.timeout_ns;
        let credentials = self.own_credentials();
        for request in requests {
            self.record_call(
                env,
                m,
                StepRequest { timeout_ns, ..StepRequest::new(request.clone()) },
                &credentials,
            );
            let client = self.add_scripted_client();
            let op = self.send_request(env, machines, client, m, (request, credentials.clone()));
            env.clock.schedule_after(timeout_ns, Event::RequestTimeout { op });
        }
    }

    /// Whether the client of a request has a pace of its own, and has not stopped reading.
    pub fn is_reading(&self, env: &Environment, op: usize) -> bool {
        self.list[env.history.ops[op].client as usize].reading_ns.is_some_and(|ns| ns != NEVER)
    }

    /// Sends a request. Returns its number.
    pub fn send_request(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        client: u32,
        member: usize,
        sent: (Request, Credentials),
    ) -> u32 {
        let op = self.begin_request(env, machines, client, member, sent);
        let (low, high) = env.plan.timing.client_delay_ns;
        let delay_ns = env.random.rng_for("way", member as u64, env.clock.now_ns).between(low, high);
        if machines[member].reaches_clients() {
            env.clock.schedule_after(delay_ns, Event::Arrive { op });
        }
        op
    }

    /// Adds a request to the history. It has not arrived at its member yet.
    pub fn begin_request(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        client: u32,
        member: usize,
        (request, credentials): (Request, Credentials),
    ) -> u32 {
        let run = machines[member].run_number().expect("the member is running");
        let op = env.history.ops.len() as u32;
        let call = env.moment();
        env.counts.ops += 1;
        let before = self.list[client as usize].member.replace(member);
        if before.is_some_and(|before| before != member) {
            env.marks.hit(Mark::ClientMoved);
        }
        if let Request::MemberAdd { peer_urls, unix_s, .. } = &request
            && let Some(added) = machines.number_of(derive_added_member_id(peer_urls, *unix_s))
        {
            machines.announce(added);
        }
        // To a node, the greedy client is one client, and all others together are another.
        let waiter = WaiterId::of_client(is_greedy(&request).into(), op.into());
        env.history.ops.push(Op {
            client,
            waiter,
            member,
            run,
            credentials,
            request,
            call,
            arrived: None,
            response: None,
        });
        self.list[client as usize].waits_for = Some(op);
        self.workload.learn_from_request(&env.history.ops[op as usize].request);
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
    pub fn own_credentials(&self) -> Credentials {
        if self.auth_workload.is_some() { root() } else { Credentials::None }
    }

    /// The member that receives a client's next request.
    fn choose_member(
        &self,
        env: &mut Environment,
        machines: &Machines,
        checks: &Checks,
        client: u32,
    ) -> usize {
        let last_member = self.list[client as usize].member;
        match (env.plan.clients.routing, checks.leader(), last_member) {
            (Routing::Leader, Some(leader), _) => leader,
            (Routing::Sticky, _, Some(member)) => member,
            _ => {
                let serving = machines.serving();
                *env.random.pace.pick(&serving)
            }
        }
    }

    /// Schedules the first action of each client.
    pub fn schedule_clients(&self, env: &mut Environment) {
        for client in 0..self.list.len() as u32 {
            let pause_ns = env.random.pace.between(0, env.plan.clients.think_ns.1);
            env.clock.schedule_at(pause_ns, Event::Think { client });
        }
        for slot in 0..self.slots.len() as u32 {
            let pause_ns = env.random.pace.between(0, env.plan.streams.every_ns.1);
            env.clock.schedule_at(pause_ns, Event::StreamOp { slot });
        }
    }

    /// Records a request that is about to be sent. `call` contains its expected result and its timeout.
    pub fn record_call(&self, env: &mut Environment, m: usize, call: StepRequest, credentials: &Credentials) {
        let is_login = matches!(call.request, Request::Auth(AuthRequest::Authenticate { .. }));
        let name = is_login.then(|| login_name(env.history.ops.len()));
        let call = StepRequest { by: self.user_of(credentials), subject: None, waits: false, ..call };
        env.record_action(name, Action::Call { to: MemberRef::Number(m), call });
    }

    /// The user of a step that sends these credentials.
    fn user_of(&self, credentials: &Credentials) -> StepUser {
        if *credentials == self.own_credentials() {
            StepUser::Root
        } else {
            StepUser::Is(credentials.clone())
        }
    }

    /// The final requests to each member: a grant and a write, and reads of all data, now and at revisions that can
    /// still be read.
    pub fn final_requests(&self, machines: &Machines, checks: &Checks) -> Vec<(usize, Request)> {
        let all = RangeRequest {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            ..RangeRequest::default()
        };
        let newest = self.workload.revision();
        let oldest = self.workload.compacted().clamp(1, newest);
        let mut requests = Vec::new();
        for m in checks.healthy(machines) {
            let grant = LeaseGrantRequest { id: LeaseId(0), ttl: 60 };
            let put = PutRequest {
                key: Bytes::from(format!("last{m}")),
                value: Bytes::from_static(b"look"),
                ..PutRequest::default()
            };
            requests.push((m, Request::LeaseGrant(grant)));
            requests.push((m, Request::Put(put)));
            requests.push((m, Request::Range(all.clone())));
            requests.push((m, Request::LeaseLeases));
            requests.push((m, Request::MemberList { linearizable: true }));
            requests.push((m, Request::Status));
        }
        for part in 0..=4 {
            let revision = oldest + (newest - oldest) * part / 4;
            let m = checks
                .healthy(machines)
                .nth(part as usize % checks.healthy(machines).count().max(1))
                .unwrap_or(0);
            requests.push((m, Request::Range(RangeRequest { revision, ..all.clone() })));
            for m in checks.healthy(machines) {
                requests.push((m, Request::HashKv { revision }));
            }
        }
        requests
    }
}

pub fn think(env: &mut Environment, client: u32) {
    if env.phase == Phase::Faults {
        let pause_ns = env.random.draw_pause(env.plan.clients.think_ns);
        env.clock.schedule_after(pause_ns, Event::Think { client });
    } else if env.phase == Phase::FinalReads && client == FINAL_CLIENT {
        env.clock.schedule_after(MS, Event::FinalRequest);
    }
}

/// All final requests were answered. The run ends shortly.
fn on_all_final_reads(env: &mut Environment) {
    env.phase = Phase::Settling;
    env.clock.schedule_after(SETTLE_NS, Event::End);
}
