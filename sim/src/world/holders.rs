//! The processes of holders: their clocks, their faults, and their connections to members.
//!
//! What a holder does follows from the step that starts it, so a recorded plan has that step instead of its requests.

mod connections;
mod session;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use holdfast_core::base::LeaseId;
use holdfast_core::{Request, Response};
use holdfast_scenarios::{
    Action, HolderFault, HolderLink, HolderStep, LinkFault, RequestOutcome, is_unknown,
};

use super::World;
use super::environment::Phase;
use super::event::Event;
use super::forks::history_op;
use crate::plan::{MS, SECOND};
use crate::scenario::incident;
use connections::{ConnectionFault, Connections, Direction, Presence};
pub use session::Ending;
use session::{Purpose, Session, Stage};

/// A holder acts once in this time.
const TURN_NS: u64 = 10 * MS;
const TIMEOUT_NS: u64 = 10 * SECOND;

/// Each restart of a holder adds this to the id of its lease, so the ids of the others do not depend on it.
const LEASES_PER_RESTART: i64 = 0x10_0000;

/// What one process of a holder has done and believed, in true time.
#[derive(Clone, Debug)]
pub struct HolderRecord {
    pub holder: HolderStep,
    pub lease: LeaseId,
    pub key: Bytes,
    /// The number of earlier processes of the same holder.
    pub restart_count: u32,
    pub started_ns: u64,
    pub acquired_ns: Option<u64>,
    pub ended: Option<(u64, Ending)>,
    /// Its requests: indexes into `History::ops`, ascending.
    pub ops: Vec<usize>,
    /// When it has tried to renew its lease, whether or not it has reached a member.
    pub renewals_ns: Vec<u64>,
    /// When it has sent the writes that the fence has refused.
    pub refused_ns: Vec<u64>,
}

pub(super) struct HolderProcess {
    pub record: HolderRecord,
    /// The earlier processes of this holder.
    pub earlier: Vec<HolderRecord>,
    pub paused_until_ns: u64,
    suspended_until_ns: u64,
    restarts_at_ns: Option<u64>,
    clock_ns: u64,
    clock_rate: f64,
    wants_to_unlock: bool,
    session: Session,
    connections: Connections,
    open: BTreeMap<u32, Sent>,
    /// What is on its way to and from each member, in order, with the time at which it has passed the link.
    requests: BTreeMap<usize, VecDeque<(u64, Sent, Request)>>,
    results: BTreeMap<usize, VecDeque<(u64, Sent, RequestOutcome)>>,
}

#[derive(Clone, Copy)]
struct Sent {
    purpose: Purpose,
    member: usize,
    at_ns: u64,
}

impl HolderRecord {
    fn new(session: &Session, restart_count: u32, started_ns: u64) -> HolderRecord {
        HolderRecord {
            holder: session.holder.clone(),
            lease: session.lease,
            key: session.key(),
            restart_count,
            started_ns,
            acquired_ns: None,
            ended: None,
            ops: Vec::new(),
            renewals_ns: Vec::new(),
            refused_ns: Vec::new(),
        }
    }
}

/// The records of all processes. Those after a restart come last, so the others have the same place without it.
pub(super) fn records(holders: Vec<HolderProcess>) -> Vec<HolderRecord> {
    let mut records: Vec<HolderRecord> =
        holders.into_iter().flat_map(|process| process.earlier.into_iter().chain([process.record])).collect();
    records.sort_by_key(|record| record.restart_count);
    records
}

impl HolderProcess {
    fn new(session: Session, connections: Connections, restart_count: u32, now_ns: u64) -> HolderProcess {
        HolderProcess {
            record: HolderRecord::new(&session, restart_count, now_ns),
            earlier: Vec::new(),
            paused_until_ns: 0,
            suspended_until_ns: 0,
            restarts_at_ns: None,
            clock_ns: 0,
            clock_rate: 1.0,
            wants_to_unlock: false,
            session,
            connections,
            open: BTreeMap::new(),
            requests: BTreeMap::new(),
            results: BTreeMap::new(),
        }
    }

    /// The next process knows nothing of the earlier lease. Its machine has the same clock and the same network.
    fn restart(&mut self, now_ns: u64) {
        let lease = LeaseId(self.record.lease.0 + LEASES_PER_RESTART);
        let session = Session::new(self.record.holder.clone(), lease);
        let next =
            HolderProcess::new(session, self.connections.reopened(), self.record.restart_count + 1, now_ns);

        let ended = std::mem::replace(self, next);
        self.clock_rate = ended.clock_rate;
        self.earlier = ended.earlier;
        self.earlier.push(ended.record);
    }

    /// `step`: the number of the step that does it.
    pub fn strike(&mut self, now_ns: u64, step: usize, fault: HolderFault) {
        match fault {
            HolderFault::Pause { lasts_ns } => {
                self.paused_until_ns = self.paused_until_ns.max(now_ns + lasts_ns)
            }
            HolderFault::Suspend { lasts_ns } => {
                self.suspended_until_ns = self.suspended_until_ns.max(now_ns + lasts_ns);
            }
            HolderFault::Clock { rate } => self.clock_rate = rate,
            HolderFault::Isolate => self.connections.faults.push(ConnectionFault {
                step,
                members: None,
                strikes_requests: true,
                strikes_responses: true,
                fault: LinkFault::CUT,
            }),
            HolderFault::Kill { down_ns } => {
                self.session.end(Ending::Killed);
                self.record_stage(now_ns);
                self.restarts_at_ns = down_ns.map(|down_ns| now_ns + down_ns);
            }
            HolderFault::Start => self.restarts_at_ns = self.record.ended.map(|_| now_ns),
        }
    }

    pub fn impair(&mut self, step: usize, link: HolderLink<'_>) {
        let HolderLink { members, strikes_requests, strikes_responses, fault, .. } = link;
        let members = Some(members.numbers());
        self.connections.faults.push(ConnectionFault {
            step,
            members,
            strikes_requests,
            strikes_responses,
            fault,
        });
    }

    /// Ends the fault that a step has begun on its links, or all of them.
    pub fn heal(&mut self, step: Option<usize>) {
        self.connections.faults.retain(|fault| step.is_some_and(|step| step != fault.step));
    }

    /// Keeps the outcome until it has passed the link, if the request is its own.
    pub fn on_outcome(&mut self, now_ns: u64, request: u32, outcome: &RequestOutcome) {
        let Some(sent) = self.open.remove(&request) else { return };
        let is_timeout =
            !matches!(outcome, RequestOutcome::Responded(_)) && now_ns >= sent.at_ns + TIMEOUT_NS;

        match self.connections.passage_ns(sent.member, Direction::Response).filter(|_| !is_timeout) {
            Some(passage_ns) => self.add_result(now_ns + passage_ns, sent, outcome.clone()),
            None => self.on_silence(now_ns, sent),
        }
    }

    fn add_result(&mut self, at_ns: u64, sent: Sent, outcome: RequestOutcome) {
        self.results.entry(sent.member).or_default().push_back((at_ns, sent, outcome));
    }

    /// A request will never have a response. The stream of renewals does not notice that.
    fn on_silence(&mut self, now_ns: u64, sent: Sent) {
        if sent.purpose != Purpose::Renewal {
            self.add_result(now_ns, sent, RequestOutcome::NoConnection);
        }
    }

    fn take_turn(&mut self, now_ns: u64, presence: &dyn Fn(usize) -> Presence) {
        if self.restarts_at_ns.is_some_and(|at_ns| at_ns <= now_ns) {
            self.restart(now_ns);
        }
        if now_ns >= self.suspended_until_ns {
            self.clock_ns += (TURN_NS as f64 * self.clock_rate) as u64;
        }
        if now_ns < self.paused_until_ns.max(self.suspended_until_ns) {
            return;
        }

        let requests = if self.wants_to_unlock && self.record.ended.is_none() {
            self.session.end(Ending::Unlocked);
            vec![(Purpose::Unlock, Request::LeaseRevoke { id: self.record.lease })]
        } else {
            self.session.due_requests(self.clock_ns)
        };

        for (_, sent, outcome) in take_due(&mut self.results, now_ns) {
            self.take_result(now_ns, sent, &outcome);
        }
        self.connections.reconnect(now_ns, presence);
        self.connections.watch_stream(now_ns, self.record.holder.pings, presence);
        self.record_stage(now_ns);

        for (purpose, request) in requests {
            self.send(now_ns, purpose, request, presence);
        }
    }

    fn send(
        &mut self,
        now_ns: u64,
        purpose: Purpose,
        request: Request,
        presence: &dyn Fn(usize) -> Presence,
    ) {
        let member = if purpose == Purpose::Renewal {
            self.record.renewals_ns.push(now_ns);
            self.connections.renewal_member(now_ns, presence)
        } else {
            Some(self.connections.call_member())
        };
        let Some(member) = member else { return };

        let sent = Sent { purpose, member, at_ns: now_ns };
        match self.connections.passage_ns(member, Direction::Request) {
            Some(passage_ns) => {
                self.requests.entry(member).or_default().push_back((now_ns + passage_ns, sent, request))
            }
            None => self.on_silence(now_ns, sent),
        }
    }

    fn take_result(&mut self, now_ns: u64, sent: Sent, outcome: &RequestOutcome) {
        let result = if let RequestOutcome::Responded(result) = outcome { Some(result) } else { None };
        self.session.on_result(self.clock_ns, sent.purpose, result);
        if result.is_some() {
            self.connections.on_response(now_ns, sent.member);
        }

        if sent.purpose == Purpose::Renewal {
            // Any error ends the stream.
            if !matches!(result, Some(Ok(_))) && self.connections.stream == Some(sent.member) {
                self.connections.end_stream();
            }
        } else if result.is_none_or(|result| result.as_ref().is_err_and(|status| is_unknown(*status))) {
            self.connections.on_failed_call(sent.member);
        }

        if sent.purpose == Purpose::Write && matches!(result, Some(Ok(Response::Txn(txn))) if !txn.succeeded)
        {
            self.record.refused_ns.push(sent.at_ns);
        }
    }

    fn record_stage(&mut self, now_ns: u64) {
        let record = &mut self.record;
        match self.session.stage {
            Stage::Holding { .. } => record.acquired_ns = record.acquired_ns.or(Some(now_ns)),
            Stage::Ended(ending) => record.ended = record.ended.or(Some((now_ns, ending))),
            Stage::WithoutLease | Stage::WithoutKey | Stage::Waiting => {}
        }
    }
}

/// Takes the messages that have passed their links. None overtakes another on the same connection.
fn take_due<T>(queues: &mut BTreeMap<usize, VecDeque<(u64, Sent, T)>>, now_ns: u64) -> Vec<(u64, Sent, T)> {
    let mut due = Vec::new();
    for queue in queues.values_mut() {
        let count = queue.iter().take_while(|(at_ns, ..)| *at_ns <= now_ns).count();
        due.extend(queue.drain(..count));
    }
    due
}

impl World {
    pub(super) fn holder_named(&self, name: &str) -> Option<usize> {
        self.holders.iter().position(|process| process.record.holder.name == name)
    }

    pub(super) fn start_holder(&mut self, holder: HolderStep) -> Result<(), String> {
        if self.holder_named(&holder.name).is_some() {
            return Err(format!("the holder `{}` has already been started", holder.name));
        }
        self.env.record_action(None, Action::Holder(holder.clone()));

        let number = self.holders.len() as u32;
        let lease = LeaseId(incident::LEASE.0 + i64::from(number));
        let session = Session::new(holder.clone(), lease);

        // With the default seed, 1, it begins with its first member.
        let mut endpoints = holder.to.numbers();
        let first = self.env.plan.seed.wrapping_sub(1) % endpoints.len() as u64;
        endpoints.rotate_left(first as usize);

        let connections = Connections::new(endpoints, self.env.random.rng_for("holder", number.into(), 0));
        self.holders.push(HolderProcess::new(session, connections, 0, self.env.clock.now_ns));
        self.env.clock.schedule_after(1, Event::HolderTurn { number });
        Ok(())
    }

    pub(super) fn unlock(&mut self, name: String) -> Result<(), String> {
        let number = self.holder_named(&name).ok_or_else(|| format!("`{name}` is not a holder"))?;
        self.holders[number].wants_to_unlock = true;
        self.env.record_action(None, Action::Unlock(name));
        Ok(())
    }

    /// Holders end with the script.
    pub(super) fn on_holder_turn(&mut self, number: u32) {
        if self.env.phase != Phase::Faults {
            return;
        }
        self.env.clock.schedule_after(TURN_NS, Event::HolderTurn { number });

        let now_ns = self.env.clock.now_ns;
        let presences: Vec<Presence> = (0..self.machines.len()).map(|m| self.presence(m)).collect();
        let process = &mut self.holders[number as usize];
        process.take_turn(now_ns, &|m| presences[m]);

        for (_, sent, request) in take_due(&mut process.requests, now_ns) {
            self.send_for_holder(number as usize, sent, request);
        }
    }

    fn presence(&self, m: usize) -> Presence {
        match self.node(m) {
            None => Presence::Down,
            Some(_) if self.is_awake(m) && self.machines[m].reaches_clients() => Presence::Responsive,
            Some(_) => Presence::Silent,
        }
    }

    fn send_for_holder(&mut self, number: usize, sent: Sent, request: Request) {
        let credentials = self.clients.own_credentials();
        let request = self.send_alone(sent.member, (request, credentials), TIMEOUT_NS);

        let process = &mut self.holders[number];
        match request {
            Some(request) => {
                process.open.insert(request, sent);
                process.record.ops.extend(history_op(request));
            }
            None => process.add_result(self.env.clock.now_ns, sent, RequestOutcome::NoConnection),
        }
    }
}
