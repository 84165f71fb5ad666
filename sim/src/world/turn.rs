//! The turn of a node, and how its effects are performed.

use holdfast_core::base::LogIndex;
use holdfast_core::boundary::{CheckpointStep, Effect, Eviction, Input, Note};
use holdfast_core::storage::checkpoint::files::checkpoint_file;
use holdfast_core::storage::disk::round_up;
use holdfast_scenarios::CrashTrigger;

use super::World;
use super::clients::Client;
use super::environment::{Phase, op_of};
use super::faults::planted::complete_too_early;
use super::machines::storage::{DiskQueueKind, LogWork};
use super::observations::Observation;
use crate::checks::cluster::damage::check_scrub;
use crate::checks::cluster::past::check_past;
use crate::checks::history::matching::goes_through_log;
use crate::describe;
use crate::exceptions::Exception;
use crate::history::Op;
use crate::marks::Mark;
use crate::oracle::members::Change;
use crate::plan::PlantedFault;
use crate::record::{Class, append_frames};

/// After this many turns, the run is considered to be in an endless loop.
const TURNS_MAX: u64 = 3_000_000;

impl World {
    pub(super) fn on_tick(&mut self, m: usize) {
        if self.waits_for_operator(m) {
            self.env.excuses.count(Exception::VoterGone);
            return self.switch_off(m, "because it is damaged, and waits for a voter that is gone");
        }
        // A small world scrubs in chunks, and decides when.
        let scrubs = !self.env.is_attended();
        if scrubs {
            self.machines.scrub_log(&mut self.env, m);
        }
        self.machines.schedule_tick(&mut self.env, m);
        self.report_false_version(m);
        self.invent_evidence(m);
        self.machines[m].record_size();
        if scrubs && let Some(found) = self.machines.scrub(&mut self.env, m) {
            check_scrub(&mut self.env, &self.machines, m, &found);
        }
        let others = self.machines.announced_count as u64 - 1;
        let probability = self.env.plan.network.false_losses;
        if others > 0
            && let Some(mut rng) = self.env.draw_irregularity(m, b"false loss", probability)
        {
            let other = (m + 1 + rng.below(others) as usize) % self.machines.announced_count;
            self.machines.on_lost(&mut self.env, m, other);
        }
        let process = self.machines[m].process.as_mut().expect("it is running");
        process.inbox.tick_is_due = true;
        if process.inbox.turn_at_ns.is_none() {
            self.machines.schedule_turn_soon(&mut self.env, m);
        }
        if self.env.plan.network.has_connections {
            self.keep_connected(m);
        }
    }

    pub(super) fn on_turn(&mut self, m: usize) {
        let machine = &mut self.machines[m];
        let process = machine.process.as_mut().expect("it is running");
        if process.inbox.turn_at_ns.take_if(|at_ns| *at_ns <= self.env.clock.now_ns).is_none() {
            return;
        }
        if self.env.clock.now_ns < machine.paused_until_ns {
            return self.machines.schedule_turn_now(&mut self.env, m);
        }
        if process.is_suspended {
            return;
        }
        self.env.counts.turns += 1;
        if self.env.counts.turns > TURNS_MAX {
            let what = format!("the run has not ended after {TURNS_MAX} turns");
            return self.env.fail("no_progress", "run-ends", what);
        }
        self.take_turn(m);
    }

    /// One turn of a member's node, and everything that follows from it.
    fn take_turn(&mut self, m: usize) {
        // 1. The node takes its inputs.
        if !self.checks.runs[m].has_taken_turn && !self.checks.have_ended {
            self.machines[m].begin_sampled_timeline(&self.env, m);
        }
        if let (Some(process), Some(quota_bytes)) =
            (&mut self.machines[m].process, self.env.plan.member(m).prefix_quota_bytes)
            && process.change_quota_rules(self.env.clock.now_ns, quota_bytes)
        {
            self.checks.runs[m].is_idle = false;
        }
        let inputs = self.machines.take_inputs(&self.env, m);
        let has_tick = matches!(inputs.last(), Some(Input::Tick));
        self.check(|checks, env, machines| checks.observe_inputs(env, machines, m, &inputs));
        let memory_before = self.machines[m].process.as_ref().map(|process| process.node.event_memory());
        let has_met =
            self.machines[m].process.as_ref().is_some_and(|process| process.inbox.has_introduction());
        let mut effects = self.machines.step_node(&mut self.env, m, inputs);
        if has_met && self.machines[m].process.as_ref().is_some_and(|process| process.node.is_in_doubt()) {
            self.checks.on_doubt(m);
        }
        // 2. The checks see its new state, before any effect depends on it.
        if self.machines.record_revision(&self.env, m) {
            self.check(|_, env, machines| check_past(env, machines, m));
        }
        self.record_appends(m, &effects.list);
        self.check(|checks, env, machines| {
            checks.observe_turn(env, machines, m, &effects.list);
            checks.observe_results(env, machines, m, &effects);
        });
        self.checks.check_vain_turns(&mut self.env, &self.machines, m, &effects);
        self.follow_member_changes();
        let is_idle = self.checks.runs[m].is_idle;
        let has_delivered = effects.list.iter().any(|effect| matches!(effect, Effect::Deliver { .. }));
        // 3. The effects are performed. The process may end after any of them.
        self.perform_all(m, &mut effects.list);
        effects.list.clear();
        if self.machines[m].directory.is_wiped {
            self.checks.check_wiped_member(&mut self.env, &self.machines, m);
        }
        let Some(process) = &mut self.machines[m].process else { return };
        process.effects = effects;
        let has_same_memory = memory_before == Some(process.node.event_memory());
        self.env.observe(m, || Observation::Turn { has_tick });
        self.check(|checks, env, _| checks.check_forged(env, m));
        if has_tick {
            self.clients.count_frozen_ticks(m);
        }
        if is_idle {
            let has_ticked_in_vain = has_tick && !has_delivered && has_same_memory;
            self.clients.note_lulls(&mut self.env, &self.machines, m, has_ticked_in_vain);
        }
        // 4. The next turn is scheduled, unless the process crashes first.
        self.consider_strike(m);
        self.machines.schedule_next_turn(&mut self.env, m);
        if self.env.counts.turns.is_multiple_of(self.env.plan.digest_turns) {
            self.check(|checks, env, machines| checks.take_digest(env, machines, m));
        }
        let probability = self.env.plan.crashes.while_dirty;
        if self.machines[m].disk.is_dirty() {
            self.crash_after(m, CrashTrigger::Turn, probability, "while its disk has unsynced bytes");
        }
    }

    /// Records what a turn appends, before any other check depends on it.
    pub fn record_appends(&mut self, m: usize, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Append { frames, through } = effect {
                let frames = self.faults.garbled(&self.env, PlantedFault::GarbledAppend, frames.clone());
                self.check(|checks, env, machines| {
                    checks.record_append(env, machines, m, &frames, through.0)
                });
                if let Some(log) = self.env.record.as_mut().and_then(|record| record.logs.get_mut(&m)) {
                    append_frames(log, frames);
                }
            }
        }
    }

    /// Reacts to the membership changes that have just been committed. After the fault phase, an added member starts at
    /// once.
    pub(super) fn follow_member_changes(&mut self) {
        for change in std::mem::take(&mut self.checks.configs.new_changes) {
            let is_cut = self.faults.is_cut();
            self.env.marks.hit_if(Mark::MembersChangedWhileCut, is_cut);
            match change {
                Change::Add { id, is_learner, .. } => {
                    self.env.marks.hit(if is_learner { Mark::LearnerAdded } else { Mark::VoterAdded });
                    if self.env.phase != Phase::Faults
                        && let Some(m) = self.machines.number_of(id)
                    {
                        let is_off = std::mem::take(&mut self.machines[m].is_off);
                        self.machines[m].has_started &= !is_off;
                        self.machines.schedule_first_start(&mut self.env, m, 1);
                    }
                }
                Change::Promote(_) => {
                    self.env.marks.hit(Mark::LearnerPromoted);
                    self.env.marks.hit_if(Mark::LearnerPromotedWhileCut, is_cut);
                }
                Change::Remove(id) => {
                    let is_wiped =
                        self.machines.number_of(id).is_some_and(|m| self.machines[m].directory.is_wiped);
                    self.env.marks.hit(Mark::MemberRemoved);
                    self.env.marks.hit_if(Mark::WipedMemberRemoved, is_wiped);
                }
                Change::Update { .. } => {}
            }
        }
    }

    /// Performs effects in order. The process may crash after any of them.
    fn perform_all(&mut self, m: usize, effects: &mut Vec<Effect>) {
        let applied = self.checks.statuses[m].applied;
        for effect in effects.drain(..) {
            if self.env.failed.is_some() {
                return;
            }
            if self.machines[m].fatal_effect.take_if(|is_fatal| is_fatal(&effect)).is_some() {
                return self.end_run(m, true, "before an effect");
            }
            let is_crash_point = is_crash_point(&effect);
            self.env.trace.effect(&effect);
            self.env.trace.line(self.env.clock.now_ns, || format!("  -> {}", describe::effect(&effect)));
            match self.env.planted() {
                None => self.perform(m, effect, applied),
                Some(planted) => {
                    let effects = self.faults.apply_planted_fault(&self.env, planted, effect);
                    self.checks.divergent = self.faults.injector.changed_member();
                    for effect in effects {
                        self.perform(m, effect, applied);
                    }
                }
            }
            if self.env.failed.is_some()
                || self.env.phase == Phase::Over
                || self.machines[m].process.is_none()
            {
                return;
            }
            if !is_crash_point {
                continue;
            }
            if self.machines.reaches_crash_point(&self.env, m) {
                return self.crash_at_point(m);
            }
            let probability = self.env.plan.crashes.at_effect;
            if self.crash_after(m, CrashTrigger::Effect, probability, "after an effect") {
                return;
            }
        }
    }

    pub fn perform(&mut self, m: usize, effect: Effect, applied: u64) {
        let Some(process) = &mut self.machines[m].process else { return };
        match effect {
            Effect::Append { frames, through } => {
                self.env.counts.appends += 1;
                self.checks.runs[m].append_ticks = Some(0);
                self.machines[m].appended_bytes += round_up(frames.len() as u64);
                self.check(|checks, env, _| checks.count_append(env, m, frames.len()));
                complete_too_early(&mut self.env, &mut self.machines, m, &frames, through);
                if let Some(process) = &mut self.machines[m].process {
                    process.storage.log_work.push_back(LogWork::Append { frames, through });
                }
                self.wake_queue(m, DiskQueueKind::Log);
            }
            Effect::Reclaim { through } => {
                self.env.counts.reclaims += 1;
                process.storage.log_work.push_back(LogWork::Reclaim { through });
                self.wake_queue(m, DiskQueueKind::Log);
            }
            Effect::Checkpoint(step) => {
                let begun = match &step {
                    CheckpointStep::Begin { index, .. } => Some(index.0),
                    _ => None,
                };
                process.storage.checkpoint_waiting = Some(step);
                if let Some(index) = begun {
                    self.env.observe(m, || Observation::CheckpointBegun(LogIndex(index)));
                    self.check(|checks, env, machines| checks.take_digest(env, machines, m));
                }
                // Otherwise it is a state that a leader sends.
                if begun == Some(applied) {
                    self.check(|checks, env, _| {
                        checks.check_durable(env, m, applied, "writes a checkpoint of")
                    });
                }
                self.wake_queue(m, DiskQueueKind::Checkpoint);
            }
            Effect::Reply { waiter, result, full_group, .. } => {
                if full_group.is_some() {
                    self.clients.on_full_prefix(&mut self.env);
                }
                if result.is_ok() {
                    self.check(|checks, env, _| checks.check_durable(env, m, applied, "responds with"));
                }
                self.on_reply(m, waiter, result, applied);
            }
            Effect::Deliver { stream, response } => {
                self.check(|checks, env, _| checks.check_durable(env, m, applied, "responds with"));
                self.env.observe(m, || Observation::Delivery(stream, response.clone()));
                self.clients.on_deliver(&mut self.env, &self.machines, m, stream, response, applied);
            }
            Effect::Evict(eviction) => self.evict(m, eviction),
            Effect::ReadCheckpoint { index, offset, len } => {
                self.env.marks.hit(Mark::SnapshotReadFromFile);
                let bytes = self.machines[m].disk.read_at(&checkpoint_file(index), offset, len);
                self.machines[m].add_news(Input::CheckpointRead(bytes.unwrap_or_default().into()));
            }
            Effect::StoreLedger(contents) => self.store_ledger(m, contents),
            Effect::Send { to, message } => self.on_send(m, to, message),
            Effect::HashPassword { job, password } => {
                self.machines.hash_password(&mut self.env, m, job, &password)
            }
            Effect::CheckPassword { job, password, hash } => {
                self.machines.check_password(&mut self.env, m, job, &password, &hash)
            }
            Effect::Connect { member, peer_urls } => self.on_connect(m, member, peer_urls),
            Effect::Disconnect { member } => process.disconnect(member, self.env.clock.now_ns),
            Effect::Note(note) => self.on_note(m, &note),
            Effect::Halt(why) => self.on_halt(m, &why),
        }
    }

    fn evict(&mut self, m: usize, eviction: Eviction) {
        self.env.observe(m, || Observation::Eviction(eviction));
        match eviction {
            // The server keeps a client that is still receiving.
            Eviction::UnreadResponse(waiter) if self.clients.is_reading(&self.env, op_of(waiter)) => {}
            Eviction::UnreadStream(stream) => {
                self.clients.end_unread_stream(&mut self.env, &mut self.machines, stream)
            }
            Eviction::UnreadResponse(waiter) | Eviction::ObstructingResponse(waiter) => {
                self.machines.on_response_sent(&mut self.env, waiter.0 as u32)
            }
            Eviction::MemoryWanted(_) => {}
        }
    }

    /// Handles an event that a node reports.
    fn on_note(&mut self, m: usize, note: &Note) {
        self.env.record_note(&self.machines, m, note);
        if !matches!(note, Note::EntryApplied(_)) {
            self.env.observe(m, || Observation::Note(note.clone()));
        }
        self.check(|checks, env, machines| checks.observe_note(env, machines, m, note));

        let machine = &mut self.machines[m];
        match note {
            Note::Published { .. } => {
                machine.is_known = !machine.directory.is_wiped;
                machine.process.as_mut().expect("it has reported that").is_serving = true;
                machine.journal.begin(self.env.clock.now_ns);
            }
            Note::BecameLeader { .. } => {
                let is_open_write = |op: &Op| op.response.is_none() && goes_through_log(&op.request);
                let mut waiting = self.clients.list.iter().filter_map(Client::waits_for);
                let has_write = waiting.any(|op| is_open_write(&self.env.history.ops[op as usize]));
                self.env.marks.hit_if(Mark::LeaderChangeUnderWrite, has_write);
            }
            Note::LostLeader { .. } => {
                let own =
                    self.env.history.leaderships.iter().rfind(|leadership| leadership.member == machine.id);
                self.env.performed.step_downs_ns.extend(own.map(|own| (own.term, self.env.clock.now_ns)));
            }
            Note::SnapshotReceiving { index, .. } => {
                machine.directory.receiving = Some(*index);
                machine.directory.has_received = true;
            }
            Note::SnapshotInstalled { .. } => {
                self.env.marks.hit_if(
                    Mark::SnapshotUnderWatches,
                    self.clients.slots.iter().any(|slot| slot.is_open_on(m)),
                );
            }
            Note::CheckpointWritten { index } => {
                self.env.counts.checkpoints += 1;
                let receiving = machine.directory.receiving.take_if(|received| received == index);
                let probability = self.env.plan.crashes.after_received;
                let why = "after a received snapshot, to which its log does not refer yet";
                if receiving.is_some() && self.crash_after(m, CrashTrigger::Received, probability, why) {
                    self.env.marks.hit(Mark::CrashAfterReceived);
                }
            }
            Note::SlowDisk { .. } => self.env.marks.hit(Mark::SlowDiskHandedOver),
            Note::LeaderEnded(_) | Note::LeaderDisconnected(_) => self.env.marks.hit(Mark::LeaderEnded),
            Note::Doubting(why) if !self.env.is_attended() => {
                self.env.log(Some(m), Class::Node, |names| format!("{m}: {why}", m = names.of(m)))
            }
            Note::DoubtEnded { is_proved: true } => self.env.marks.hit(Mark::DoubtResolved),
            Note::DoubtEnded { .. } if self.checks.leader().is_none() => {
                self.env.excuses.accept(Exception::LeaseAfterWait, self.env.phase != Phase::Faults);
                self.env.history.waited_until = self.env.current_moment();
            }
            Note::LogRepaired => self.env.marks.hit(Mark::DamagedLogRepaired),
            _ => {}
        }
    }

    /// Starts work on a queue, unless it is already waiting for the disk.
    fn wake_queue(&mut self, m: usize, kind: DiskQueueKind) {
        let process = self.machines[m].process.as_mut().expect("it is running");
        if process.storage.queue(kind).is_idle() {
            self.run_queue(m, kind);
        }
    }
}

/// Whether a process may crash right after this effect. Scenario files count these points. The others leave nothing
/// behind by themselves, so a crash after one of them equals a crash before it.
fn is_crash_point(effect: &Effect) -> bool {
    match effect {
        Effect::Evict(_) | Effect::ReadCheckpoint { .. } | Effect::StoreLedger(_) => false,
        Effect::Note(note) => !matches!(
            note,
            Note::EntryApplied(_)
                | Note::LeaseEnded(_)
                | Note::FreeingSpace { .. }
                | Note::LeaderEnded(_)
                | Note::LeaderDisconnected(_)
                | Note::SlowDisk { .. }
                | Note::Doubting(_)
                | Note::DoubtEnded { .. }
                | Note::LogRepaired
                | Note::RevisionsSkipped { .. }
        ),
        _ => true,
    }
}
