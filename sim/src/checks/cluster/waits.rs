//! The requests that wait in a process. A lost question to the leader, or a lost response, must not cost one of them.
//!
//! The time is counted in the ticks that the node takes, so the rule also holds during pauses and with wrong clocks.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::{Instant, LeaseId};
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::peer::{PeerMessage, PeerRequest, PeerResponse};
use holdfast_core::request::{Credentials, Request};

use super::{Checks, Turn};
use crate::checks::history::order::is_local;
use crate::describe;
use crate::oracle::model::is_read_only;
use crate::world::environment::{Environment, op_of};

/// A member repeats its question within so many ticks. By default, the shortest lease lasts twice as long.
pub const REPEAT_TICKS_MAX: u64 = 10;

/// The requests of a process that have no response, and whose clients have not abandoned them.
#[derive(Debug, Default)]
pub struct Waits {
    /// By the number of the request.
    open: BTreeMap<usize, Wait>,
    /// A client may abandon a request before it arrives.
    abandoned: BTreeSet<usize>,
    ticks: u64,
    /// The tick in which each question was last sent.
    asked: BTreeMap<Question, u64>,
    /// The last tick in which the member could not ask, or has learned of a leader.
    unable_tick: u64,
    /// Whether the node knows that its boot record is durable. Until then, all requests wait.
    is_booted: bool,
}

#[derive(Debug)]
struct Wait {
    arrived: Instant,
    tick: u64,
    /// `None`: the request may be waiting for something else than the leader.
    question: Option<Question>,
}

/// What a follower needs from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Question {
    ReadIndex,
    Renewal(LeaseId),
    TimeToLive(LeaseId),
}

impl Question {
    fn for_request(request: &Request) -> Option<Question> {
        match request {
            Request::LeaseKeepAlive { id } => Some(Question::Renewal(*id)),
            Request::LeaseTimeToLive { id, .. } => Some(Question::TimeToLive(*id)),
            _ if is_local(request) => None,
            Request::Range(_) | Request::MemberList { .. } => Some(Question::ReadIndex),
            Request::Txn(txn) if is_read_only(txn) => Some(Question::ReadIndex),
            _ => None,
        }
    }

    fn in_message(request: &PeerRequest) -> Option<Question> {
        match request {
            PeerRequest::ReadIndex => Some(Question::ReadIndex),
            PeerRequest::KeepAlive { id, .. } => Some(Question::Renewal(*id)),
            PeerRequest::TimeToLive { id, .. } => Some(Question::TimeToLive(*id)),
            _ => None,
        }
    }
}

impl Waits {
    pub fn open_count(&self) -> u64 {
        self.open.len() as u64
    }

    /// When an open request has arrived, by the clock of the process.
    pub fn arrival(&self, op: usize) -> Option<Instant> {
        self.open.get(&op).map(|wait| wait.arrived)
    }

    pub fn on_input(&mut self, now: Instant, input: &Input) {
        match input {
            Input::Client { waiter, credentials, request } if !self.abandoned.contains(&op_of(*waiter)) => {
                // A request with a token may first wait for the entry of its login.
                let has_token = matches!(credentials, Credentials::Token(_));
                let question = Question::for_request(request).filter(|_| !has_token);
                self.open.insert(op_of(*waiter), Wait { arrived: now, tick: self.ticks, question });
            }
            Input::Abandon { waiter } => {
                self.open.remove(&op_of(*waiter));
                self.abandoned.insert(op_of(*waiter));
            }
            Input::Peer {
                message: PeerMessage::Response { response: PeerResponse::ReadIndex(_), .. },
                ..
            } => {
                for wait in self.open.values_mut() {
                    wait.question.take_if(|question| *question == Question::ReadIndex);
                }
            }
            Input::Persisted { .. } => self.is_booted = true,
            Input::Tick => self.ticks += 1,
            _ => {}
        }
    }

    fn on_effect(&mut self, effect: &Effect) {
        match effect {
            Effect::Reply { waiter, .. } => drop(self.open.remove(&op_of(*waiter))),
            Effect::Send { message: PeerMessage::Request { request, .. }, .. } => {
                self.asked.extend(Question::in_message(request).map(|question| (question, self.ticks)));
            }
            Effect::Note(Note::LeaderChanged { .. }) => self.unable_tick = self.ticks,
            _ => {}
        }
    }

    fn is_neglected(&self, wait: &Wait) -> bool {
        wait.question.is_some_and(|question| {
            let asked_tick = self.asked.get(&question).copied().unwrap_or(0);
            self.ticks - asked_tick.max(wait.tick).max(self.unable_tick) > REPEAT_TICKS_MAX
        })
    }
}

impl Checks {
    /// Checks that a follower asks its leader again and again, until it has what a request needs.
    pub fn check_waits(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let m = turn.member;
        let status = self.statuses[m];
        let waits = &mut self.runs[m].waits;
        turn.effects.iter().for_each(|effect| waits.on_effect(effect));
        if status.leads != status.led || (status.leads && turn.has_tick) {
            // It may have confirmed these requests itself.
            waits.open.values_mut().for_each(|wait| wait.question = None);
        }
        if !status.has_leader || !waits.is_booted {
            waits.unable_tick = waits.ticks;
        }
        if turn.has_tick
            && let Some((op, _)) = waits.open.iter().find(|(_, wait)| waits.is_neglected(wait))
        {
            let request = describe::request(&env.history.ops[*op].request);
            let what = format!("m{m} has not asked its leader about {request} for {REPEAT_TICKS_MAX} ticks");
            env.fail("retry", what);
        }
    }
}
