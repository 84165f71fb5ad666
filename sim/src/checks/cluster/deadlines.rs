//! Follows the deadline of each lease on a leader, by the leader's own clock.
//!
//! A confirmed renewal sets it to exactly one TTL later. A renewal without a definite result may do so at any moment of
//! its wait. Nothing else moves it, in particular no request that is refused. Source: guarantees.md (Leases).

use std::collections::BTreeMap;

use holdfast_core::Node;
use holdfast_core::base::{Instant, LeaseId, LogIndex, MemberId, WaiterId};
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::peer::{PeerMessage, PeerRequest, PeerResponse};
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_scenarios::is_unknown;

use super::{Checks, Turn};
use crate::checks::{Broken, broken};
use crate::plan::SECOND;
use crate::world::boot::TTL_MIN_S;
use crate::world::environment::Environment;

/// The deadlines that a process may have, and the renewals that may still move them.
#[derive(Debug, Default)]
pub struct Deadlines {
    term: u64,
    pub allowed: BTreeMap<LeaseId, Allowed>,
    open: Vec<Renewal>,
}

/// The earliest and the latest deadline of the lease that the entry `granted` has created.
#[derive(Clone, Copy, Debug)]
pub struct Allowed {
    granted: LogIndex,
    pub earliest: Instant,
    pub latest: Instant,
}

#[derive(Debug)]
struct Renewal {
    sender: Sender,
    id: LeaseId,
    arrived: Instant,
    /// The applied index before it arrived. While that stays, so do the permissions of its user.
    applied: LogIndex,
    /// Whether it has just arrived at a leader that must count it at once, before a quorum has confirmed it.
    is_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sender {
    Client(WaiterId),
    Peer { member: MemberId, epoch: u64, number: u64 },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Confirmed,
    Refused,
    Undecided,
}

impl Deadlines {
    pub fn on_input(&mut self, node: &Node, now: Instant, input: &Input) {
        let (sender, id, may_wait) = match input {
            Input::Client { waiter, credentials, request: Request::LeaseKeepAlive { id }, .. } => {
                (Sender::Client(*waiter), *id, matches!(credentials, Credentials::Token(_)))
            }
            Input::Peer {
                from,
                message: PeerMessage::Request { epoch, number, request: PeerRequest::KeepAlive { id, .. } },
            } if !node.state().members.is_removed(*from) => {
                (Sender::Peer { member: *from, epoch: *epoch, number: *number }, *id, false)
            }
            _ => return,
        };
        let is_alive = node.lease_deadline(id).is_some_and(|deadline| deadline > now);
        let is_due = is_alive && !may_wait && !node.state().auth.is_enabled();
        self.open.push(Renewal { sender, id, arrived: now, applied: node.state().applied, is_due });
    }

    fn on_response(&mut self, turn: &Turn<'_>, sender: Sender, outcome: Outcome) {
        let Some(position) = self.open.iter().position(|renewal| renewal.sender == sender) else { return };
        let Renewal { id, arrived, applied, .. } = self.open.remove(position);
        let (Some(allowed), Some(ttl_ns)) = (self.allowed.get_mut(&id), ttl_ns(turn.node, id)) else {
            return;
        };
        let renewed = turn.now.plus_ns(ttl_ns);
        if outcome == Outcome::Confirmed {
            allowed.earliest = renewed;
            allowed.latest = renewed;
        } else if outcome == Outcome::Undecided || applied != turn.node.state().applied {
            allowed.earliest = allowed.earliest.min(arrived.plus_ns(ttl_ns));
            allowed.latest = allowed.latest.max(renewed);
        }
    }

    /// The first lease whose deadline is not one that it may have.
    fn find_wrong(&mut self, env: &Environment, turn: &Turn<'_>) -> Option<Broken> {
        let leases = &turn.node.state().leases;
        self.allowed.retain(|id, allowed| leases.granted(*id) == Some(allowed.granted));
        for id in leases.ids().filter(|id| self.open.iter().all(|renewal| renewal.id != *id)) {
            let Some(deadline) = turn.node.lease_deadline(id) else { continue };
            let granted = leases.granted(id).expect("the lease is in the list");
            let exact = Allowed { granted, earliest: deadline, latest: deadline };
            let Allowed { earliest, latest, .. } = self.allowed.insert(id, exact).unwrap_or_else(|| {
                // The checks of the history know how much time a lease of an earlier leader may receive.
                let grant = (granted.0 as usize).checked_sub(1).and_then(|i| env.history.log.get(i));
                let ttl_ns =
                    ttl_ns(turn.node, id).filter(|_| grant.is_some_and(|grant| grant.term == self.term));
                Allowed { latest: ttl_ns.map_or(deadline, |ttl_ns| turn.now.plus_ns(ttl_ns)), ..exact }
            });
            if !(earliest..=latest).contains(&deadline) {
                return Some(broken!(
                    "only-renewal-moves-deadline",
                    "gives lease {id} a deadline at {} ns of its clock, but its grant and renewals allow {} {} ns",
                    deadline.0,
                    if deadline > latest { "at most" } else { "no less than" },
                    if deadline > latest { latest.0 } else { earliest.0 }
                ));
            }
        }
        None
    }

    /// The first renewal that has arrived in this turn, and has not moved its deadline although it must.
    fn find_ignored(&mut self, turn: &Turn<'_>, is_same_term: bool) -> Option<Broken> {
        let has_users = turn.node.state().auth.is_enabled();
        let mut ignored = None;
        for renewal in self.open.iter_mut().rev().take_while(|renewal| renewal.arrived == turn.now) {
            let renewed = ttl_ns(turn.node, renewal.id).map(|ttl_ns| turn.now.plus_ns(ttl_ns));
            let is_due = std::mem::take(&mut renewal.is_due) && is_same_term && !has_users;
            if is_due && turn.node.lease_deadline(renewal.id).is_some_and(|at| Some(at) != renewed) {
                ignored = Some(broken!(
                    "waiting-renewal-counts",
                    "lets lease {} end at {:?} while its renewal waits, not at {renewed:?}",
                    renewal.id,
                    turn.node.lease_deadline(renewal.id)
                ));
            }
        }
        ignored
    }
}

impl Checks {
    pub fn check_deadlines(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let deadlines = &mut self.runs[turn.member].deadlines;
        let is_same_term = std::mem::replace(&mut deadlines.term, turn.gauges.term) == turn.gauges.term;
        // etcd does not record which entry has granted a lease, so two leases with one id look alike.
        let is_followed = turn.gauges.is_leader && !turn.node.state().follows_etcd();
        if !is_same_term || !is_followed {
            deadlines.allowed.clear();
        }
        for (sender, outcome) in turn.effects.iter().filter_map(response_of) {
            deadlines.on_response(turn, sender, outcome);
        }
        let mut wrong = deadlines.find_ignored(turn, is_same_term);
        if wrong.is_none() && is_followed && turn.has_tick {
            wrong = deadlines.find_wrong(env, turn);
        }
        if let Some(Broken { rule, what }) = wrong {
            env.fail("lease_deadline", rule, format!("{} {what}", env.plan.names.of(turn.member)));
        }
    }
}

fn ttl_ns(node: &Node, id: LeaseId) -> Option<u64> {
    node.state().leases.ttl(id).map(|ttl_s| ttl_s.max(TTL_MIN_S).unsigned_abs() * SECOND)
}

/// The receiver of a response, and what the response means if it belongs to a renewal.
fn response_of(effect: &Effect) -> Option<(Sender, Outcome)> {
    match effect {
        Effect::Reply { waiter, result, .. } => {
            let outcome = match result {
                Ok(Response::LeaseKeepAlive { ttl: 1.., .. }) => Outcome::Confirmed,
                Err(status) if !is_unknown(*status) => Outcome::Refused,
                _ => Outcome::Undecided,
            };
            Some((Sender::Client(*waiter), outcome))
        }
        Effect::Send { to, message: PeerMessage::Response { epoch, number, response } } => {
            let outcome = match response {
                PeerResponse::KeepAlive { ttl: 1.. } => Outcome::Confirmed,
                PeerResponse::Refused(status) if !is_unknown(*status) => Outcome::Refused,
                _ => Outcome::Undecided,
            };
            Some((Sender::Peer { member: *to, epoch: *epoch, number: *number }, outcome))
        }
        _ => None,
    }
}
