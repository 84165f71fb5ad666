//! When a node takes its turns, and which inputs it takes together.

use holdfast_core::boundary::{CheckpointStep, Effect, Effects, Input};
use holdfast_core::internal::work::BYTES_PER_UNIT;
use holdfast_core::peer::PeerMessage;

use super::journal::START_MS;
use super::machine::Machine;
use super::{Machines, address_of};
use crate::checks::cluster::load::{message_bytes, request_bytes};
use crate::describe;
use crate::plan::PlantedFault;
use crate::world::environment::{Environment, Phase, op_of};
use crate::world::event::{Event, ProcessEvent};

/// Shortest time of a turn, whatever the plan specifies, so that a node with work left does not stop the clock.
const TURN_NS: u64 = 20_000;

/// The inputs that wait for the next turn of a node, and when that is.
#[derive(Default)]
pub struct Inbox {
    pub inputs: Vec<Input>,
    /// Inputs that cause no turn of their own, and precede the others in the next one.
    pub news: Vec<Input>,
    /// An empty vector with the capacity of earlier inputs.
    spare: Vec<Input>,
    pub tick_is_due: bool,
    /// Time of the scheduled turn. Other turn events are stale.
    pub turn_at_ns: Option<u64>,
    /// When the work of the last turn is done.
    busy_until_ns: u64,
    /// The time of the last `ProcessEvent::Wake`.
    wake_at_ns: u64,
}

impl Inbox {
    pub fn has_introduction(&self) -> bool {
        self.news.iter().any(|input| matches!(input, Input::Introduced(_)))
    }
}

impl Machine {
    pub fn add_news(&mut self, input: Input) {
        self.process.as_mut().expect("it is running").inbox.news.push(input);
    }
}

/// A turn of a slow member takes at most so much longer. Otherwise one large message could outlast the recovery phase.
const SLOW_TURN_NS_MAX: u64 = 50_000_000;

impl Machines {
    /// Adds an input to a member's inbox.
    pub fn add_input(&mut self, env: &mut Environment, m: usize, input: Input) {
        let Some(process) = &mut self[m].process else { return };
        process.inbox.inputs.push(input);
        if process.inbox.turn_at_ns.is_none() {
            self.schedule_turn_soon(env, m);
        }
    }

    pub fn schedule_turn_soon(&mut self, env: &mut Environment, m: usize) {
        let (low, high) = env.plan.timing.turn_ns;
        let pause_ns = self[m].turn_rng.between(low, high);
        if env.random.faults.chance(env.plan.timing.pause) {
            let run = self[m].run_number().expect("it will take a turn") as u32;
            env.clock.schedule_at(env.clock.now_ns, Event::PauseBeforeTurn { run });
        }
        self.schedule_turn(env, m, env.clock.now_ns + pause_ns);
    }

    fn schedule_turn(&mut self, env: &mut Environment, m: usize, at_ns: u64) {
        let at_ns = at_ns.max(self[m].paused_until_ns);
        let Some(process) = &mut self[m].process else { return };
        let at_ns = at_ns.max(process.inbox.busy_until_ns);
        if process.inbox.turn_at_ns.is_some_and(|planned| planned <= at_ns) {
            return;
        }
        process.inbox.turn_at_ns = Some(at_ns);
        let run = process.run;
        env.clock.schedule_at(at_ns, ProcessEvent::Turn.of(run));
    }

    pub fn schedule_turn_now(&mut self, env: &mut Environment, m: usize) {
        self.schedule_turn(env, m, env.clock.now_ns);
    }

    /// Tells a member that nobody waits for a response, or holds it.
    pub fn abandon(&mut self, env: &mut Environment, m: usize, op: u32) {
        self.add_input(env, m, Input::Abandon { waiter: env.history.ops[op as usize].waiter });
    }

    /// Schedules the next tick of the node's clock.
    pub fn schedule_tick(&mut self, env: &mut Environment, m: usize) {
        let Some(process) = &self[m].process else { return };
        let clock = process.clock.at(env.clock.now_ns);
        let run = process.run;
        let ticks = self.ticks_merged(env, m);
        let process = self[m].process.as_ref().expect("it is running");
        let at_ns = process
            .clock
            .when(clock.plus_ns(ticks * env.plan.settings.heartbeat_ns))
            .max(env.clock.now_ns + 1);
        env.clock.schedule_at(at_ns, ProcessEvent::Tick.of(run));
    }

    /// The clock of a process continues from the time at which it was suspended.
    pub fn on_resume(&mut self, env: &mut Environment, m: usize, lost_ns: u64) {
        let process = self[m].process.as_mut().expect("it is running");
        process.clock.stand_still(lost_ns);
        process.is_suspended = false;
        // Its timers are due later now. A turn that was scheduled for the old time is only early.
        self.schedule_turn(env, m, env.clock.now_ns + 1);
    }

    /// Number of ticks that arrive as one, including the next one.
    fn ticks_merged(&mut self, env: &Environment, m: usize) -> u64 {
        let turn_rng = &mut self[m].turn_rng;
        let clocks = &env.plan.clocks;
        if clocks.merge > 0.0 && turn_rng.chance(clocks.merge) {
            1 + turn_rng.between(1, clocks.merged_max)
        } else {
            1
        }
    }

    pub fn on_lost(&mut self, env: &mut Environment, m: usize, to: usize) {
        let member = self[to].id;
        self.add_input(env, m, Input::Unreachable { member });
    }

    /// Takes the whole inbox, or a part of it. If a tick is due, it comes last, where the batch is closed.
    pub fn take_inputs(&mut self, env: &Environment, m: usize) -> Vec<Input> {
        let machine = &mut self[m];
        let splits = machine.turn_rng.chance(env.plan.timing.split);
        let process = machine.process.as_mut().expect("it is running");
        let spare = std::mem::take(&mut process.inbox.spare);
        let mut inputs = std::mem::replace(&mut process.inbox.inputs, spare);
        if splits && inputs.len() > 1 {
            let cut = machine.turn_rng.between(1, inputs.len() as u64 - 1) as usize;
            process.inbox.inputs.extend(inputs.drain(cut..));
        } else if std::mem::take(&mut process.inbox.tick_is_due) {
            inputs.push(Input::Tick);
        }
        inputs
    }

    /// Lets the node take a turn, which takes time in proportion to its work.
    pub fn step_node(&mut self, env: &mut Environment, m: usize, mut inputs: Vec<Input>) -> Effects {
        let input_units = units_of_inputs(&inputs);
        let wall_ms = self[m].wall_ms(env);
        self.probe(env, m);
        let Machine { process, timeline, turn_rng, .. } = &mut self[m];
        let process = process.as_mut().expect("it is running");
        let clock = process.clock.at(env.clock.now_ns);
        let turn = env.counts.turns;
        env.trace.fold(clock.0 ^ (m as u64) << 60);
        env.trace.fold(inputs.len() as u64);
        env.trace.line(env.clock.now_ns, || format!("m{m} turn {turn} <- {}", describe::inputs(&inputs)));
        let mut effects = std::mem::take(&mut process.effects);
        for input in &mut inputs {
            if let Input::Client { waiter, address, .. } = input {
                *address = Some(address_of(op_of(*waiter) as u64));
            }
        }
        process.inbox.news.push(Input::WallClock(START_MS + wall_ms));
        inputs.splice(..0, process.inbox.news.drain(..));
        timeline.before_turn(env, &process.node, clock, wall_ms, &inputs);
        env.coverage.insert_all(&inputs);
        process.node.step(clock, &mut inputs, &mut effects);
        env.coverage.insert_all(&effects.list);
        process.node.assert_invariants();
        process.inbox.spare = inputs;
        for &(counter, waiter) in process.node.new_proposals() {
            env.history.proposals.insert((process.run, counter), op_of(waiter));
        }
        let effect_units: u64 = effects.list.iter().map(units_of_effect).sum();
        let units = process.node.turn_work().total() + input_units + effect_units;
        let turn_ns = env.plan.member(m).turn_ns;
        let own_ns = if turn_ns > 0 { turn_rng.between(turn_ns / 2, turn_ns) } else { 0 };
        let work_ns = own_ns + work_ns(env, m, units);
        process.inbox.busy_until_ns = env.clock.now_ns + work_ns;
        timeline.after_turn(&process.node, &effects.list, work_ns);
        // The file is read at once, so the next turn is due.
        if effects.list.iter().any(|effect| matches!(effect, Effect::ReadCheckpoint { .. })) {
            effects.wake_at = Some(clock);
        }
        if let Some(wake_at) = effects.wake_at.filter(|wake_at| *wake_at > clock) {
            let at_ns = process.clock.when(wake_at).max(env.clock.now_ns + 1);
            if std::mem::replace(&mut process.inbox.wake_at_ns, at_ns) != at_ns {
                env.clock.schedule_at(at_ns, ProcessEvent::Wake.of(process.run));
            }
        } else if let Some(at_ns) = effects.wake_at.map(|wake_at| process.clock.when(wake_at)) {
            self.schedule_turn(env, m, at_ns.max(env.clock.now_ns + TURN_NS.max(env.plan.timing.turn_ns.0)));
        }
        if env.plan.planted == Some(PlantedFault::NeedlessTurns) {
            self.schedule_turn(env, m, env.clock.now_ns + TURN_NS);
        }
        effects
    }

    /// Schedules a turn for the inputs that are left, and sometimes one without a reason.
    pub fn schedule_next_turn(&mut self, env: &mut Environment, m: usize) {
        let inbox = &self[m].process.as_ref().expect("it is running").inbox;
        if !inbox.inputs.is_empty() && inbox.turn_at_ns.is_none() {
            self.schedule_turn_soon(env, m);
        }
        if let Some(mut rng) = env.draw_irregularity(m, b"wake-up", env.plan.timing.needless_turns) {
            let pause_ns = rng.between(TURN_NS, 100 * TURN_NS);
            self.schedule_turn(env, m, env.clock.now_ns + pause_ns);
        }
    }
}

/// The time that a member takes for a turn with so much work.
fn work_ns(env: &Environment, m: usize, units: u64) -> u64 {
    let usual_ns = units * env.plan.timing.work_unit_ns;
    let slowness = if env.phase == Phase::Faults { env.plan.member(m).slowness } else { 1 };
    (usual_ns * slowness).min(usual_ns + SLOW_TURN_NS_MAX)
}

/// The work for reading the inputs of a turn.
pub(super) fn units_of_inputs(inputs: &[Input]) -> u64 {
    let bytes = |input: &Input| match input {
        Input::Client { request, .. } => request_bytes(request),
        Input::Peer { message, .. } => message_bytes(message),
        _ => 0,
    };
    inputs.iter().map(|input| 1 + bytes(input) / BYTES_PER_UNIT).sum()
}

/// The work for encoding frames, checkpoints and snapshots.
fn units_of_effect(effect: &Effect) -> u64 {
    let bytes = match effect {
        Effect::Append { frames: bytes, .. }
        | Effect::Checkpoint(CheckpointStep::Begin { bytes, .. } | CheckpointStep::Piece { bytes })
        | Effect::Checkpoint(CheckpointStep::End { bytes }) => bytes.len(),
        Effect::Send { message: PeerMessage::SnapshotChunk(chunk), .. } => chunk.bytes.len(),
        _ => 0,
    };
    bytes as u64 / BYTES_PER_UNIT
}
