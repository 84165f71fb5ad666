//! Passes the inputs and the results of each turn to the checks that follow a process from turn to turn.

use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, Effects, Input, Note};
use holdfast_core::{Gauges, Node};
use holdfast_incident::event::TimelineEntry;

use super::{Checks, Witness};
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// A budget for successive turns that count no work and have no effect, such as the next `Ready` of raft-rs.
const VAIN_TURNS_MAX: u32 = 20;

/// A turn that a node has just taken. None of its effects has been performed.
#[derive(Clone, Copy)]
pub struct Turn<'a> {
    pub member: usize,
    pub run: usize,
    pub node: &'a Node,
    pub gauges: Gauges,
    /// The time by the clock of the process.
    pub now: Instant,
    pub has_tick: bool,
    pub was_replaying: bool,
    /// Whether the node has no work left.
    pub is_idle: bool,
    pub effects: &'a [Effect],
    /// What it has added to the timeline.
    pub entries: &'a [TimelineEntry],
}

impl Turn<'_> {
    pub fn notes(&self) -> impl DoubleEndedIterator<Item = &Note> {
        self.effects.iter().filter_map(|effect| match effect {
            Effect::Note(note) => Some(note),
            _ => None,
        })
    }
}

impl Checks {
    pub fn follow_inputs(&mut self, env: &Environment, machines: &Machines, m: usize, inputs: &[Input]) {
        let machine = &machines[m];
        let process = machine.process.as_ref().expect("it takes a turn");
        let now = process.clock.at(env.clock.now_ns);
        let run = &mut self.runs[m];
        if !std::mem::replace(&mut run.has_taken_turn, true) {
            run.witness = machine
                .timeline
                .began
                .map(|(began, wall_ms)| Witness::new(began, wall_ms, env.plan.election_ticks_of(m)));
        }
        run.has_tick = matches!(inputs.last(), Some(Input::Tick));
        run.was_replaying = process.node.is_replaying();
        run.is_needless = run.is_idle
            && inputs.is_empty()
            && run.wake_at.is_none_or(|at| at > now)
            && !has_timed_work(&process.node, now);
        if let Some(witness) = &mut run.witness {
            witness.before_turn(env, (now, machine.wall_ms(env)), inputs);
        }
        if let Some(checks) = &mut run.process {
            checks.on_inputs(env, m, &process.node, now, inputs);
        }
        for input in inputs {
            run.requests.on_input(env, now, input);
            run.deadlines.on_input(&process.node, now, input);
        }
    }

    /// The turn that a member has just taken.
    pub fn turn<'a>(
        &self,
        env: &Environment,
        machines: &'a Machines,
        m: usize,
        effects: &'a Effects,
    ) -> Turn<'a> {
        let machine = &machines[m];
        let process = machine.process.as_ref().expect("it has just taken a turn");
        let now = process.clock.at(env.clock.now_ns);
        Turn {
            member: m,
            run: process.run,
            node: &process.node,
            gauges: process.node.gauges(),
            now,
            has_tick: self.runs[m].has_tick,
            was_replaying: self.runs[m].was_replaying,
            is_idle: effects.wake_at.is_none_or(|at| at > now),
            effects: &effects.list,
            entries: &machine.timeline.entries,
        }
    }

    pub fn observe_results(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        effects: &Effects,
    ) {
        if env.failed.is_some() {
            return;
        }
        let turn = &self.turn(env, machines, m, effects);

        // A node that halts does not finish its turn.
        if effects.list.iter().any(|effect| matches!(effect, Effect::Halt(_))) {
            return;
        }
        self.runs[m].wake_at = effects.wake_at;
        self.check_reply_times(env, turn);
        self.check_deadlines(env, turn);
        self.check_reports(env, turn);
        self.check_notes(env, turn);
        for note in turn.notes() {
            if let Note::FreeingSpace { revision, counter, .. } = note {
                self.on_freeing_space(env, turn, revision.0, *counter);
            }
        }
        self.check_timeline(env, turn);
        self.check_wake_up(env, turn);
        self.check_process(env, turn);
        self.note_holdings(env, machines, m);
    }

    /// Checks that a node does not keep asking for turns in which it does nothing. That holds for any data.
    pub fn check_vain_turns(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        effects: &Effects,
    ) {
        let process = machines[m].process.as_ref().expect("it has just taken a turn");
        let wants_turn = effects.wake_at.is_some_and(|at| at <= process.clock.at(env.clock.now_ns));
        let is_vain = wants_turn && effects.list.is_empty() && process.node.turn_work() == Default::default();

        let run = &mut self.runs[m];
        run.vain_count = if is_vain { run.vain_count + 1 } else { 0 };
        if run.vain_count > VAIN_TURNS_MAX {
            let name = env.plan.names.of(m);
            let what = format!("{name} asks for more than {VAIN_TURNS_MAX} turns in which it does nothing");
            env.fail("busy", "no-turns-without-work", what);
        }
    }

    /// Checks that a node asks for a turn whenever it has work. Otherwise that work would advance only with ticks.
    pub fn check_wake_up(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let run = &mut self.runs[turn.member];
        run.is_idle = turn.is_idle;
        let work = run.last_turn.work;
        if run.is_needless && work.total() > 0 {
            let what = format!(
                "{} has not asked for a turn, but had {work:?} to do",
                env.plan.names.of(turn.member)
            );
            env.fail("no_progress", "work-asks-for-turn", what);
        }
    }
}

/// Whether a node has work that depends on the time, or that it does only in turns that have another reason.
fn has_timed_work(node: &Node, now: Instant) -> bool {
    let names = ["delayed inputs", "unassigned deadlines", "unfinished checkpoint"];
    node.holdings(now).0.iter().any(|(name, _)| names.contains(name))
}
