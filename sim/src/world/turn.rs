//! Turns of a node: which inputs it takes together, and how the effects are performed.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{CheckpointStep, Effect, Input};
use holdfast_core::peer::PeerMessage;
use holdfast_scenarios::CrashTrigger;
use raft::eraftpb::MessageType;

use super::event::Event;
use super::machine::{DiskQueueKind, LogWork};
use super::network::describe_message;
use super::{Phase, TURNS_MAX, World, work};
use crate::marks::Mark;
use crate::plan::PlantedFault;
use crate::rng::{Rng, derive, mix};

/// Shortest time of a turn, whatever the plan specifies, so that a node with work left does not stop the clock.
const TURN_NS: u64 = 20_000;

impl World {
    /// Adds an input to a member's inbox.
    pub(super) fn add_input(&mut self, m: usize, input: Input) {
        let Some(process) = &mut self.machines[m].process else { return };
        process.inbox.push(input);
        if process.turn_at_ns.is_none() {
            self.schedule_turn_soon(m);
        }
    }

    fn schedule_turn_soon(&mut self, m: usize) {
        let (low, high) = self.plan.timing.turn_ns;
        let pause_ns = self.machines[m].turn_rng.between(low, high);
        if self.fault_rng.chance(self.plan.timing.pause) {
            let run = self.machines[m].run_number().expect("it will take a turn") as u32;
            self.schedule_at(self.now_ns, Event::PauseBeforeTurn { run });
        }
        self.schedule_turn(m, self.now_ns + pause_ns);
    }

    pub(super) fn schedule_turn(&mut self, m: usize, at_ns: u64) {
        let at_ns = at_ns.max(self.machines[m].paused_until_ns);
        let Some(process) = &mut self.machines[m].process else { return };
        let at_ns = at_ns.max(process.last_turn.ends_ns);
        if process.turn_at_ns.is_some_and(|planned| planned <= at_ns) {
            return;
        }
        process.turn_at_ns = Some(at_ns);
        let run = process.run as u32;
        self.schedule_at(at_ns, Event::Turn { run });
    }

    /// Schedules the next tick of the node's clock.
    pub(super) fn schedule_tick(&mut self, m: usize) {
        let Some(process) = &self.machines[m].process else { return };
        let clock = process.clock(self.now_ns);
        let run = process.run as u32;
        let ticks = self.ticks_merged(m);
        let process = self.machines[m].process.as_ref().expect("it is running");
        let at_ns = process.when(clock.plus_ns(ticks * self.plan.settings.heartbeat_ns)).max(self.now_ns + 1);
        self.schedule_at(at_ns, Event::Tick { run });
    }

    pub(super) fn on_tick(&mut self, m: usize) {
        self.schedule_tick(m);
        self.report_false_version(m);
        self.scrub(m);
        let others = self.announced_count as u64 - 1;
        let probability = self.plan.network.false_losses;
        if others > 0
            && let Some(mut rng) = self.draw_irregularity(m, b"false loss", probability)
        {
            let other = (m + 1 + rng.below(others) as usize) % self.announced_count;
            self.on_lost(m, other);
        }
        let process = self.machines[m].process.as_mut().expect("it is running");
        process.tick_is_due = true;
        if process.turn_at_ns.is_none() {
            self.schedule_turn_soon(m);
        }
    }

    /// Draws whether a harmless irregularity happens to a member now, in the fault phase. The result depends only on
    /// the member and the time, so events elsewhere do not change it.
    fn draw_irregularity(&self, m: usize, name: &[u8], probability: f64) -> Option<Rng> {
        if probability == 0.0 || self.phase != Phase::Faults {
            return None;
        }
        let mut rng = Rng::new(derive(mix(self.plan.seed ^ m as u64, name), self.now_ns));
        rng.chance(probability).then_some(rng)
    }

    pub(super) fn on_turn(&mut self, m: usize) {
        let machine = &mut self.machines[m];
        let process = machine.process.as_mut().expect("it is running");
        if process.turn_at_ns != Some(self.now_ns) {
            return;
        }
        process.turn_at_ns = None;
        if self.now_ns < machine.paused_until_ns {
            return self.schedule_turn(m, self.now_ns);
        }
        self.counts.turns += 1;
        if self.counts.turns > TURNS_MAX {
            return self.fail("no_progress", format!("the run has not ended after {TURNS_MAX} turns"));
        }
        self.take_turn(m);
    }

    fn take_turn(&mut self, m: usize) {
        let mut inputs = self.take_inputs(m);
        let puts = self.puts_beyond_quota(m, &inputs);
        self.judge_membership_requests(m, &inputs);
        let input_units = work::units_of_inputs(&inputs);
        let process = self.machines[m].process.as_mut().expect("it is running");
        let (clock, turn) = (process.clock(self.now_ns), self.counts.turns);
        self.trace.fold(clock.0 ^ (m as u64) << 60);
        self.trace.fold(inputs.len() as u64);
        self.trace.line(self.now_ns, || format!("m{m} turn {turn} <- {}", describe_inputs(&inputs)));
        let mut effects = std::mem::take(&mut process.effects);
        process.node.step(clock, &mut inputs, &mut effects);
        process.inbox_spare = inputs;
        let wake_at_ns = effects.wake_at.map(|wake_at| process.when(wake_at));
        self.spend_time(m, input_units, &effects.list);
        if let Some(at_ns) = wake_at_ns {
            self.schedule_turn(m, at_ns.max(self.now_ns + TURN_NS.max(self.plan.timing.turn_ns.0)));
        }
        self.note_state_size(m);
        self.note_revision(m, clock);
        if self.plan.planted == Some(PlantedFault::NeedlessTurns) {
            self.schedule_turn(m, self.now_ns + TURN_NS);
        }
        self.note_beyond_quota(m, puts);
        self.record_appends(m, &effects.list);
        self.observe(m);
        self.check_turn(m);
        self.record_member_state(m);
        self.trace.line(self.now_ns, || {
            let status = self.checker.statuses[m];
            let role = if status.leads { "leader" } else { "follower" };
            format!("m{m} {role} term {} commit {} applied {}", status.term, status.committed, status.applied)
        });
        self.perform_all(m, &mut effects.list);
        effects.list.clear();
        if self.machines[m].directory.is_wiped {
            self.check_wiped_member(m);
        }
        let Some(process) = &mut self.machines[m].process else { return };
        process.effects = effects;
        self.check_forged(m);
        let Some(process) = &mut self.machines[m].process else { return };
        if !process.inbox.is_empty() && process.turn_at_ns.is_none() {
            self.schedule_turn_soon(m);
        }
        if let Some(mut rng) = self.draw_irregularity(m, b"wake-up", self.plan.timing.needless_turns) {
            let pause_ns = rng.between(TURN_NS, 100 * TURN_NS);
            self.schedule_turn(m, self.now_ns + pause_ns);
        }
        if self.counts.turns.is_multiple_of(self.plan.digest_turns) {
            self.take_digest(m);
        }
        let probability = self.plan.crashes.while_dirty;
        if self.machines[m].disk.is_dirty() {
            self.crash_after(m, CrashTrigger::Turn, probability, "while its disk has unsynced bytes");
        }
    }

    /// Makes the checks of a member's state after a turn, once its status is recorded.
    fn check_turn(&mut self, m: usize) {
        if self.failed.is_some() {
            return;
        }
        self.observe_quota(m, self.checker.statuses[m].applied_before);
        self.note_fullness(m);
        self.check_stalled_leader(m);
        self.check_work(m);
        self.check_versions(m);
    }

    /// Takes the whole inbox, or a part of it. If a tick is due, it comes last, where the batch is closed.
    fn take_inputs(&mut self, m: usize) -> Vec<Input> {
        let machine = &mut self.machines[m];
        let splits = machine.turn_rng.chance(self.plan.timing.split);
        let process = machine.process.as_mut().expect("it is running");
        let spare = std::mem::take(&mut process.inbox_spare);
        let mut inputs = std::mem::replace(&mut process.inbox, spare);
        if splits && inputs.len() > 1 {
            let cut = machine.turn_rng.between(1, inputs.len() as u64 - 1) as usize;
            process.inbox.extend(inputs.drain(cut..));
        } else if std::mem::take(&mut process.tick_is_due) {
            inputs.push(Input::Tick);
        }
        self.begin_turn(m);
        self.count_append_ticks(m, &inputs);
        self.mark_arrivals(&inputs);
        self.count_turn(m, &inputs);
        self.count_forged(m, &inputs);
        inputs
    }

    /// Performs effects in order. The process may crash after any of them.
    fn perform_all(&mut self, m: usize, effects: &mut Vec<Effect>) {
        let applied = self.checker.statuses[m].applied;
        for effect in effects.drain(..) {
            if self.failed.is_some() {
                return;
            }
            self.trace.effect(&effect);
            self.trace.line(self.now_ns, || format!("  -> {}", describe_effect(&effect)));
            match self.planted() {
                None => self.perform(m, effect, applied),
                Some(planted) => {
                    for effect in self.apply_planted_fault(planted, effect) {
                        self.perform(m, effect, applied);
                    }
                }
            }
            if self.failed.is_some() || self.phase == Phase::Over || self.machines[m].process.is_none() {
                return;
            }
            if self.reaches_crash_point(m) {
                return self.crash_at_point(m);
            }
            let probability = self.plan.crashes.at_effect;
            if self.crash_after(m, CrashTrigger::Effect, probability, "after an effect") {
                return;
            }
        }
    }

    pub(super) fn perform(&mut self, m: usize, effect: Effect, applied: u64) {
        let Some(process) = &mut self.machines[m].process else { return };
        match effect {
            Effect::Append { frames, through } => {
                self.counts.appends += 1;
                process.append_ticks = Some(0);
                self.count_append(m, frames.len());
                self.complete_too_early(m, &frames, through);
                if let Some(process) = &mut self.machines[m].process {
                    process.log_work.push_back(LogWork::Append { frames, through });
                }
                self.wake_queue(m, DiskQueueKind::Log);
            }
            Effect::Reclaim { through } => {
                self.counts.reclaims += 1;
                process.log_work.push_back(LogWork::Reclaim { through });
                self.wake_queue(m, DiskQueueKind::Log);
            }
            Effect::Checkpoint(step) => {
                let begun = match &step {
                    CheckpointStep::Begin { index, .. } => Some(index.0),
                    _ => None,
                };
                process.checkpoint_waiting = Some(step);
                if begun.is_some() {
                    self.take_digest(m);
                }
                // Otherwise it is a state that a leader sends.
                if begun == Some(applied) {
                    self.check_durable(m, applied, "writes a checkpoint of");
                }
                self.wake_queue(m, DiskQueueKind::Checkpoint);
            }
            Effect::Reply { waiter, result } => {
                if result.is_ok() {
                    self.check_durable(m, applied, "responds with");
                }
                self.on_reply(m, waiter, result, applied);
            }
            Effect::Deliver { stream, response } => {
                self.check_durable(m, applied, "responds with");
                self.on_deliver(m, stream, response, applied);
            }
            Effect::Send { to, message } => self.on_send(m, to, message),
            Effect::HashPassword { job, password } => self.hash_password(m, job, &password),
            Effect::CheckPassword { job, password, hash } => self.check_password(m, job, &password, &hash),
            Effect::Connect { member, .. } => process.disconnected.retain(|(known, _)| *known != member),
            Effect::Disconnect { member } => process.disconnected.push((member, self.now_ns)),
            Effect::Note(note) => self.observe_note(m, &note),
            Effect::Halt { why } => self.on_halt(m, &why),
        }
    }

    pub(super) fn on_send(&mut self, m: usize, to: MemberId, message: PeerMessage) {
        let Some(number) = self.number_of(to).filter(|number| *number != m) else {
            return self.fail("send", format!("m{m} sends to {to:x}: {}", describe_message(&message)));
        };
        self.observe_send(m, &message);
        self.count_send(m, &message);
        self.check_chunk(m, &message);
        let grants_vote = matches!(&message, PeerMessage::Raft(message)
        if message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject);
        self.send(m, number, message);
        let probability = self.plan.crashes.after_vote;
        if grants_vote && self.crash_after(m, CrashTrigger::Vote, probability, "after a granted vote") {
            self.marks.hit(Mark::CrashAfterVote);
        }
    }

    /// Starts work on a queue, unless it is already waiting for the disk.
    fn wake_queue(&mut self, m: usize, kind: DiskQueueKind) {
        let process = self.machines[m].process.as_mut().expect("it is running");
        if process.queue(kind).is_idle() {
            self.run_queue(m, kind);
        }
    }

    /// Checks that everything a node shows to others, or writes to a checkpoint, is in the log on its own disk: it must
    /// not have applied anything else.
    fn check_durable(&mut self, m: usize, applied: u64, does: &str) {
        let log = &self.checker.logs[m];
        if applied > 0 && !(log.is_booted() && log.is_durable(applied)) {
            let what = format!("m{m} {does} the state at entry {applied}, which is not on its disk");
            self.fail("durability", what);
        }
    }
}

/// Describes inputs for the trace. Messages are abbreviated.
fn describe_inputs(inputs: &[Input]) -> String {
    let texts = inputs.iter().map(|input| match input {
        Input::Peer { message, .. } => describe_message(message),
        other => format!("{other:?}"),
    });
    texts.collect::<Vec<_>>().join(", ")
}

fn describe_effect(effect: &Effect) -> String {
    match effect {
        Effect::Send { to, message } => format!("to {to:x}: {}", describe_message(message)),
        Effect::Append { frames, through } => format!("Append of {} bytes through {through}", frames.len()),
        other => format!("{other:?}"),
    }
}
