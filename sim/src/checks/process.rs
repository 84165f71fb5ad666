//! Checks of one process against the contract of the boundary, the manual and its settings.
//!
//! They see each turn of the process, with its node, its plan and the faults around it. They predict nothing, so they
//! hold under any fault.

mod elections;
mod etcd_move;
mod limits;
mod status;
mod streams;

use holdfast_core::base::{Instant, MemberId, WaiterId};
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::request::{Credentials, Request};
use holdfast_core::{Gauges, Node, Status};

use super::cluster::{Checks, Turn};
use super::{Violation, require};
use crate::oracle::model::ModelCommand;
use crate::plan::MemberPlan;
use crate::world::environment::{Environment, op_of};
use crate::world::machines::Machines;
pub use limits::limited_puts;

/// Errors: the broken rule, whose text continues the name of the member.
type Verdict = Result<(), Violation>;

/// What the checks have observed in a process.
#[derive(Debug)]
pub struct ProcessChecks {
    /// Those of the last turn.
    gauges: Gauges,
    is_booted: bool,
    elections: elections::Elections,
    limits: limits::Limits,
    status: status::Reports,
    streams: streams::Streams,
}

/// A process that is about to take an input.
struct Before<'a> {
    env: &'a Environment,
    plan: &'a MemberPlan,
    election_ticks: u32,
    node: &'a Node,
    gauges: &'a Gauges,
    now: Instant,
    /// Whether the node knows that its boot record is durable.
    is_booted: bool,
    /// Whether no other input of the turn precedes this one.
    is_first: bool,
}

/// A process that has just taken a turn.
struct After<'a> {
    env: &'a Environment,
    plan: &'a MemberPlan,
    election_ticks: u32,
    turn: &'a Turn<'a>,
    /// The gauges before the turn.
    before: &'a Gauges,
    /// Whether a snapshot has replaced the state between two inputs of the turn.
    has_new_state: bool,
    /// Whether its disk had not responded for an election timeout at some moment of the turn.
    is_stalled: bool,
}

impl ProcessChecks {
    pub fn on_inputs(&mut self, env: &Environment, m: usize, node: &Node, now: Instant, inputs: &[Input]) {
        for (number, input) in inputs.iter().enumerate() {
            self.is_booted |= matches!(input, Input::Persisted { .. });
            let before = &Before {
                env,
                plan: env.plan.member(m),
                election_ticks: env.plan.election_ticks_of(m),
                node,
                gauges: &self.gauges,
                now,
                is_booted: self.is_booted,
                is_first: number == 0,
            };

            self.elections.on_input(before, input);
            self.limits.on_input(before, input);
            self.status.on_input(before, input);
            self.streams.on_input(before, input);
        }
    }

    fn check(&mut self, after: &After<'_>) -> Verdict {
        self.elections.check(after)?;
        self.limits.check(after)?;
        self.status.check(after)?;
        self.streams.check(after)
    }
}

impl Before<'_> {
    /// The request of an input, if the node admits it at once. One with a token may first wait for entries.
    fn prompt_request<'a>(&self, input: &'a Input) -> Option<(WaiterId, &'a Request)> {
        let Input::Client { waiter, request, credentials, .. } = input else { return None };
        let may_wait = !matches!(credentials, Credentials::None | Credentials::Certificate(_));
        (self.is_booted && !may_wait).then_some((*waiter, request))
    }
}

impl After<'_> {
    /// Whether the member has led during the whole turn.
    fn has_led(&self) -> bool {
        self.before.is_leader && self.turn.gauges.is_leader && self.before.term == self.turn.gauges.term
    }

    /// Whether the turn has applied a change of the members.
    fn has_changed_members(&self) -> bool {
        let entries = &self.env.history.log[self.before.applied as usize..self.turn.gauges.applied as usize];
        entries
            .iter()
            .any(|entry| matches!(entry.command, ModelCommand::Member(_) | ModelCommand::Restore { .. }))
    }

    /// Whether inputs wait in the node, so that it may not know of a credit yet.
    fn has_delayed_inputs(&self) -> bool {
        self.turn.node.holdings(self.turn.now).0.iter().any(|(held, _)| *held == "delayed inputs")
    }

    fn request(&self, waiter: WaiterId) -> &Request {
        &self.env.history.ops[op_of(waiter)].request
    }

    /// The error with which the turn responds to a request.
    fn refusal(&self, waiter: WaiterId) -> Option<Status> {
        self.turn.effects.iter().find_map(|effect| match effect {
            Effect::Reply { waiter: answered, result: Err(status), .. } if *answered == waiter => {
                Some(*status)
            }
            _ => None,
        })
    }
}

impl Checks {
    /// Begins to follow a process that has just started.
    pub fn begin_process(&mut self, machines: &Machines, m: usize) {
        let process = machines[m].process.as_ref().expect("it has just started");
        self.runs[m].process = Some(ProcessChecks {
            gauges: process.node.gauges(),
            is_booted: false,
            elections: Default::default(),
            limits: Default::default(),
            status: status::Reports::new(machines[m].directory.past_size),
            streams: Default::default(),
        });
    }

    pub fn on_evidence(&mut self, m: usize, ended: MemberId) {
        if let Some(process) = &mut self.runs[m].process {
            process.elections.follower.ended.push(ended);
        }
    }

    /// The next turn of a member may act on a doubt about its log.
    pub fn on_doubt(&mut self, m: usize) {
        self.runs[m].is_idle = false;
        if let Some(process) = &mut self.runs[m].process {
            process.elections.follower.may_give_up = true;
        }
    }

    pub fn check_process(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let m = turn.member;
        let is_stalled = self.is_stalled(env, m);
        let run = &mut self.runs[m];
        // A removed member has no duties.
        run.process.take_if(|_| turn.node.state().members.is_removed(turn.node.id()));
        let Some(process) = &mut run.process else { return };

        let is_installed = |effect: &Effect| matches!(effect, Effect::Note(Note::SnapshotInstalled { .. }));
        let after = After {
            env,
            plan: env.plan.member(m),
            election_ticks: env.plan.election_ticks_of(m),
            turn,
            before: &std::mem::replace(&mut process.gauges, turn.gauges),
            has_new_state: turn.effects.iter().any(is_installed),
            is_stalled,
        };

        let verdict = process.check(&after).and_then(|()| etcd_move::check(turn, run.etcd_difference));
        if let Err(Violation { check, rule, what, .. }) = verdict {
            env.fail(check, rule, format!("{m} {what}", m = env.plan.names.of(m)));
        }
    }
}
