//! Forks: members that an operator has forced or restored beside the old cluster.
//!
//! The checks follow one history. For them, such a member is destroyed, and they go on with the old cluster. The member
//! runs here instead, on the simpler machine, and exchanges introductions with all others.

mod founding;
mod machine;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::Note;
use holdfast_core::internal::lineage::ClaimCause;
use holdfast_core::internal::seen::HistoryId;
use holdfast_core::internal::state::State;
use holdfast_core::request::Credentials;
use holdfast_core::storage::wal::Entry;
use holdfast_core::{Effect, Input, Instant, Node, Request};
use holdfast_scenarios::{Down, RequestOutcome};

use self::machine::Machine;
use super::World;
use super::event::Event;
use super::machines::journal::START_MS;
use crate::plan::MS;
use crate::record::{Class, append_frames};

/// Each forked member takes a turn in this time. A message or a flush takes as long.
const TURN_NS: u64 = 5 * MS;
/// Members that refuse each other connect again after so many turns.
const TURNS_PER_INTRODUCTION: u64 = 100;

/// The requests to forks are not in the history, and have numbers from this one on.
const FIRST_REQUEST: u32 = 1 << 31;

#[derive(Default)]
pub(super) struct Forks {
    pub members: BTreeMap<usize, ForkedMember>,
    pub record: ForkRecord,
    /// By the names of their steps.
    backups: BTreeMap<String, State>,
    /// The forked members that accept each other, in both orders.
    connections: BTreeSet<(usize, usize)>,
    /// When each open request times out.
    deadlines_ns: BTreeMap<u32, u64>,
    turn_count: u64,
}

pub(super) struct ForkedMember {
    pub machine: Machine,
    /// Without gaps.
    pub log: Vec<Entry>,
    pub clock: Instant,
    next_tick: Instant,
    starts_at_ns: Option<u64>,
    /// Otherwise the old members refuse its connections before any introduction.
    has_old_cluster_id: bool,
}

/// What has happened in and through forks.
#[derive(Clone, Debug, Default)]
pub struct ForkRecord {
    pub starts: Vec<ForkStart>,
    pub stops: Vec<Stop>,
    /// The spans of time in which several clusters had a leader.
    pub splits: Vec<Split>,
    pub requests: Vec<ForkRequest>,
}

#[derive(Clone, Debug)]
pub struct ForkStart {
    pub member: usize,
    /// The newest revision of the old cluster when the member left it.
    pub old_revision: i64,
    /// When it began to serve clients, and the last revision that it has taken over.
    pub served: Option<(u64, i64)>,
}

/// A member of any cluster has stopped, or has refused to start.
#[derive(Clone, Debug)]
pub struct Stop {
    pub at_ns: u64,
    /// A clause with the member's own message.
    pub text: String,
}

#[derive(Clone, Debug)]
pub struct Split {
    pub span_ns: Range<u64>,
    /// At its beginning.
    pub leaders: Vec<usize>,
}

#[derive(Clone, Debug)]
pub struct ForkRequest {
    pub member: usize,
    pub request: Request,
    pub sent_ns: u64,
    pub outcome: Option<(u64, RequestOutcome)>,
}

/// The index of a request in `History::ops`, unless it was sent to a fork.
pub(super) fn history_op(request: u32) -> Option<usize> {
    (request < FIRST_REQUEST).then_some(request as usize)
}

/// The index of a request in `ForkRecord::requests`, if it was sent to a fork.
pub(super) fn fork_op(request: u32) -> Option<usize> {
    request.checked_sub(FIRST_REQUEST).map(|number| number as usize)
}

impl World {
    pub(super) fn is_forked(&self, m: usize) -> bool {
        self.forks.members.contains_key(&m)
    }

    /// The node that runs on a machine, in any cluster.
    pub(super) fn node(&self, m: usize) -> Option<&Node> {
        match self.forks.members.get(&m) {
            Some(forked) => forked.machine.process.as_ref().map(|process| &process.node),
            None => self.machines[m].process.as_ref().map(|process| &process.node),
        }
    }

    fn forked(&mut self, m: usize) -> &mut ForkedMember {
        self.forks.members.get_mut(&m).expect("the caller has checked it")
    }

    pub(super) fn is_awake(&self, m: usize) -> bool {
        self.node(m).is_some() && self.machines[m].paused_until_ns <= self.env.clock.now_ns
    }

    fn can_connect(&self, one: usize, other: usize) -> bool {
        self.is_awake(other) && self.network.reaches(one, other) && self.network.reaches(other, one)
    }

    pub(super) fn on_fork_turn(&mut self) {
        let now_ns = self.env.clock.now_ns;
        self.env.clock.schedule_after(TURN_NS, Event::ForkTurn);
        self.forks.turn_count += 1;

        for m in self.forks.members.keys().copied().collect::<Vec<_>>() {
            if self.forked(m).starts_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
                self.start_forked(m);
            }
            if self.forks.turn_count.is_multiple_of(TURNS_PER_INTRODUCTION) {
                (0..self.machines.len()).for_each(|other| self.introduce_forked(m, other));
            }
            self.take_forked_turn(m);
        }

        self.abandon_fork_requests(|_, deadline_ns| deadline_ns <= now_ns);
        self.record_split();
    }

    fn take_forked_turn(&mut self, m: usize) {
        let is_awake = self.is_awake(m);
        let passed_ns = (TURN_NS as f64 * self.env.plan.member(m).clock_rate) as u64;
        let wall_ms = START_MS + self.machines[m].wall_ms(&self.env);
        let forked = self.forked(m);
        forked.clock = forked.clock.plus_ns(passed_ns);
        if !is_awake {
            return;
        }

        let has_tick = forked.next_tick <= forked.clock;
        if has_tick {
            forked.next_tick = forked.clock.plus_ns(forked.machine.setup.config.heartbeat_ns);
        }
        for effect in forked.machine.take_turn(forked.clock, wall_ms, has_tick) {
            self.perform_forked(m, effect);
        }
    }

    fn perform_forked(&mut self, m: usize, effect: Effect) {
        match effect {
            Effect::Append { frames, .. } => append_frames(&mut self.forked(m).log, frames),
            Effect::Send { to, message } => {
                let from = self.machines[m].id;
                let is_connected =
                    |to: &usize| self.forks.connections.contains(&(m, *to)) && self.network.reaches(m, *to);
                if let Some(to) = self.machines.number_of(to).filter(is_connected)
                    && let Some(process) = &mut self.forked(to).machine.process
                {
                    process.inputs.push(Input::Peer { from, message });
                }
            }
            Effect::Reply { waiter, result, .. } if self.machines[m].reaches_clients() => {
                self.end_fork_request(waiter.0 as u32, RequestOutcome::Responded(result));
            }
            Effect::Note(Note::BecameLeader { term }) => {
                self.env.log(Some(m), Class::Fork, |names| {
                    format!("{m} leads a cluster of its own, in term {term}", m = names.of(m))
                });
            }
            Effect::Note(Note::Published { .. }) => {
                self.forked(m).machine.setup.is_forced = false;
                let served =
                    self.node(m).map(|node| (self.env.clock.now_ns, founding_revision(node.state())));
                let start = self.forks.record.starts.iter_mut().rfind(|start| start.member == m);
                start.into_iter().for_each(|start| start.served = start.served.or(served));
            }
            Effect::Note(Note::LeaseExpired { id }) => {
                self.env.log(Some(m), Class::Fork, |names| {
                    format!("lease {id:x} expires in the cluster of {m}", m = names.of(m))
                });
            }
            Effect::Halt(why) => {
                self.record_stop(m, "stops", &why.to_string());
                self.end_forked_process(m);
            }
            _ => {}
        }
    }

    /// Starts a member of the old cluster. It connects to all others at once, so it meets a fork before any election.
    pub(super) fn start_beside_forks(&mut self, m: usize) {
        self.start(m);
        for forked in self.forks.members.keys().copied().collect::<Vec<_>>() {
            self.introduce_forked(forked, m);
        }
    }

    fn introduce_forked(&mut self, m: usize, other: usize) {
        let forked = &self.forks.members[&m];
        let has_same_id = self.forks.members.get(&other).map_or(forked.has_old_cluster_id, |other| {
            other.machine.setup.config.identity.cluster_id == forked.machine.setup.config.identity.cluster_id
        });
        if m == other || !has_same_id || !self.is_awake(m) || !self.can_connect(m, other) {
            return;
        }

        let [own, others] = [m, other].map(|m| self.node(m).expect("it is awake"));
        let to_other = own.introduction(others.id());
        let to_own = others.introduction(own.id());
        if self.is_forked(other) && own.judge(&to_own).and(others.judge(&to_other)).is_ok() {
            self.forks.connections.extend([(m, other), (other, m)]);
        }

        for (to, introduction) in [(other, to_other), (m, to_own)] {
            let input = Input::Introduced(Box::new(introduction));
            match self.forks.members.get_mut(&to) {
                Some(forked) => forked.machine.process.as_mut().expect("it is awake").inputs.push(input),
                None => self.machines[to].add_news(input),
            }
        }
    }

    fn record_split(&mut self) {
        let leading = (0..self.machines.len()).filter_map(|m| {
            let node = self.node(m).filter(|node| node.gauges().is_leader)?;
            Some((node.state().seen.epoch(HistoryId::FOUNDER), m))
        });
        let leader_by_history: BTreeMap<u64, usize> = leading.collect();
        if leader_by_history.len() < 2 {
            return;
        }

        let now_ns = self.env.clock.now_ns;
        let splits = &mut self.forks.record.splits;
        match splits
            .last_mut()
            .filter(|split| split.span_ns.end == now_ns && split.leaders.len() == leader_by_history.len())
        {
            Some(split) => split.span_ns.end += TURN_NS,
            None => splits.push(Split {
                span_ns: now_ns..now_ns + TURN_NS,
                leaders: leader_by_history.into_values().collect(),
            }),
        }
    }

    pub(super) fn record_stop(&mut self, m: usize, verb: &str, why: &str) {
        let text = format!("{m} {verb}: \"{why}\"", m = self.env.plan.names.of(m));
        self.env.log(Some(m), Class::Fork, |_| text.clone());
        self.forks.record.stops.push(Stop { at_ns: self.env.clock.now_ns, text });
    }

    pub(super) fn crash_forked(&mut self, m: usize, power: bool, down: Down) {
        let how = if power { "loses power" } else { "is killed" };
        if self.node(m).is_some() {
            self.env.log(Some(m), Class::Fork, |names| format!("{m} {how}", m = names.of(m)));
        }
        self.end_forked_process(m);
        if power {
            self.forked(m).machine.disk.lose_power();
        }

        let down_ns = match down {
            Down::UntilStarted => None,
            Down::Random => Some(self.machines.draw_restart(&self.env, m)),
            Down::For(down_ns) => Some(down_ns),
        };
        self.forked(m).starts_at_ns = down_ns.map(|down_ns| self.env.clock.now_ns + down_ns);
    }

    fn end_forked_process(&mut self, m: usize) {
        self.forked(m).machine.process = None;
        self.machines[m].paused_until_ns = 0;
        self.forks.connections.retain(|(from, to)| *from != m && *to != m);
        self.abandon_fork_requests(|request, _| request.member == m);
    }

    /// Returns the number of the request. A member that is starting takes it when it serves clients.
    pub(super) fn send_to_fork(
        &mut self,
        m: usize,
        (request, credentials): (Request, Credentials),
        timeout_ns: u64,
    ) -> u32 {
        let sent_ns = self.env.clock.now_ns;
        let number = FIRST_REQUEST + self.forks.record.requests.len() as u32;
        self.forks.record.requests.push(ForkRequest {
            member: m,
            request: request.clone(),
            sent_ns,
            outcome: None,
        });
        self.forks.deadlines_ns.insert(number, sent_ns + timeout_ns);

        if self.machines[m].reaches_clients() {
            let process = self.forked(m).machine.process.as_mut().expect("the caller has checked it");
            process.accept(Input::client(WaiterId(number.into()), credentials, request));
        }
        number
    }

    /// `is_meant` receives each open request with its deadline.
    fn abandon_fork_requests(&mut self, is_meant: impl Fn(&ForkRequest, u64) -> bool) {
        for (number, deadline_ns) in self.forks.deadlines_ns.clone() {
            if is_meant(&self.forks.record.requests[(number - FIRST_REQUEST) as usize], deadline_ns) {
                self.end_fork_request(number, RequestOutcome::Unknown("in time".to_owned()));
            }
        }
    }

    fn end_fork_request(&mut self, number: u32, outcome: RequestOutcome) {
        if self.forks.deadlines_ns.remove(&number).is_some() {
            self.on_lone_outcome(number, &outcome);
            let request = &mut self.forks.record.requests[(number - FIRST_REQUEST) as usize];
            request.outcome = Some((self.env.clock.now_ns, outcome));
        }
    }
}

/// The revision before a restore or a forced start has skipped any.
fn founding_revision(state: &State) -> i64 {
    let founding = state.lineage.iter().rfind(|leadership| leadership.claim.cause != ClaimCause::Election);
    founding.map_or(state.kv.revision(), |founding| founding.revision.0)
}
