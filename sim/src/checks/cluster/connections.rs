//! Checks the strict reconfiguration check against the messages that a member has really received: a change needs a
//! reachable majority, and must not be refused while all voters are reachable.

use std::collections::BTreeMap;

use holdfast_core::base::{Instant, MemberId};
use holdfast_core::boundary::Input;
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_core::status::Status;

use super::Checks;
use crate::plan::SECOND;
use crate::world::environment::{Environment, op_of};
use crate::world::machines::Machines;

/// A member is healthy after a connection of this length. Source: etcd 3.7.4 server/etcdserver/server.go
/// (HealthInterval).
const HEALTHY_NS: u64 = 5 * SECOND;

/// The messages that a process has received, by its own clock.
#[derive(Debug, Default)]
pub struct Connections {
    /// Whether it has published its name. Before, it ignores some messages, and delays requests.
    pub is_serving: bool,
    /// The last message of each member. No other member can count as connected.
    last: BTreeMap<MemberId, Instant>,
    /// The first and the last message of each connection that surely counts: no message has been lost since.
    sure: BTreeMap<MemberId, (Instant, Instant)>,
    /// What must happen to the membership requests for which that is certain, by their numbers.
    verdicts: BTreeMap<usize, Verdict>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Refuse,
    /// It may be refused, but not for the health of the cluster.
    Healthy,
}

impl Connections {
    /// A snapshot is installed between two inputs of a turn, so a request may have met other members than were judged.
    pub fn on_members_replaced(&mut self) {
        self.verdicts.clear();
    }
}

impl Checks {
    /// Records the messages among the inputs of a turn, and judges the requests among them.
    pub fn judge_membership_requests(
        &mut self,
        env: &Environment,
        machines: &Machines,
        m: usize,
        inputs: &[Input],
    ) {
        let silence_ns = env.plan.election_ns_of(m);
        let now = machines[m].process.as_ref().expect("it takes a turn").clock.at(env.clock.now_ns);
        let connections = &mut self.runs[m].connections;
        for input in inputs {
            match input {
                Input::Peer { from, .. } => drop(connections.last.insert(*from, now)),
                Input::Unreachable { member } => drop(connections.sure.remove(member)),
                _ => {}
            }
        }
        connections.sure.retain(|_, (_, last)| now.since_ns(*last) <= silence_ns);
        // A member in doubt has no vote, so a majority must be reachable without it.
        for member in machines[m].process.iter().flat_map(|process| process.node.members_in_doubt()) {
            connections.sure.remove(&member);
        }
        for input in inputs {
            if let Input::Client {
                waiter,
                request,
                credentials: Credentials::None | Credentials::Certificate(_),
            } = input
                && let Some(verdict) = self.judge(env, machines, m, request, now)
            {
                self.runs[m].connections.verdicts.insert(op_of(*waiter), verdict);
            }
        }
        let connections = &mut self.runs[m].connections;
        for input in inputs.iter().filter(|_| connections.is_serving) {
            if let Input::Peer { from, .. } = input {
                connections.sure.entry(*from).or_insert((now, now)).1 = now;
            }
        }
    }

    fn judge(
        &self,
        env: &Environment,
        machines: &Machines,
        m: usize,
        request: &Request,
        now: Instant,
    ) -> Option<Verdict> {
        let silence_ns = env.plan.election_ns_of(m);
        let removed = match request {
            Request::MemberRemove { id } => Some(*id),
            Request::MemberAdd { .. } => None,
            _ => return None,
        };
        let process = machines[m].process.as_ref().expect("it takes a turn");
        let Connections { is_serving, last, sure, .. } = &self.runs[m].connections;
        let voters: Vec<MemberId> = process.node.state().members.voters().map(|voter| voter.id).collect();
        let me = machines[m].id;
        let is_sure =
            |id: MemberId, ns| id == me || sure.get(&id).is_some_and(|(since, _)| now.since_ns(*since) > ns);
        let may_be_reachable =
            |id: MemberId| id == me || last.get(&id).is_some_and(|at| now.since_ns(*at) <= silence_ns);
        if voters.len() < 2 || !is_serving || !env.plan.membership.strict_reconfig {
            return None;
        }
        if voters.iter().all(|id| is_sure(*id, HEALTHY_NS)) {
            return Some(Verdict::Healthy);
        }
        // A member that is not connected may always be removed.
        if removed.is_some_and(|id| !voters.contains(&id) || !is_sure(id, 0)) {
            return None;
        }
        let reachable = voters.iter().filter(|id| Some(**id) != removed && may_be_reachable(**id)).count();
        let size = if removed.is_some() { voters.len() - 1 } else { voters.len() + 1 };
        (2 * reachable <= size).then_some(Verdict::Refuse)
    }

    pub fn check_verdict(
        &mut self,
        env: &mut Environment,
        m: usize,
        op: usize,
        result: &Result<Response, Status>,
    ) {
        let why = match (self.runs[m].connections.verdicts.remove(&op), result) {
            (Some(Verdict::Refuse), Ok(_)) => "although no majority would be reachable",
            (Some(Verdict::Healthy), Err(Status::Unhealthy)) => "although all voters are reachable",
            _ => return,
        };
        env.fail("strict", format!("m{m} answers {:?} with {result:?}, {why}", env.history.ops[op].request));
    }
}
