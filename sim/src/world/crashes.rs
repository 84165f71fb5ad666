//! Ends processes: by a crash, a power loss, or their own decision.

use holdfast_core::boundary::Halt;
use holdfast_core::verdict::Reason;
use holdfast_scenarios::{Action, CrashTrigger, Down, MemberGroup, MemberRef};

use super::World;
use super::environment::Phase;
use super::event::Event;
use super::faults::pick_member;
use super::observations::Observation;
use super::wipes::reports_data_loss;
use crate::checks::cluster::members::is_quorum;
use crate::marks::Mark;
use crate::record::Class;
use crate::rng::derive;

impl World {
    /// Kills the member's process, or cuts its power.
    pub(super) fn crash(&mut self, m: usize, why: &str) {
        let mut rng = self.env.random.rng_for("end", m as u64, self.env.clock.now_ns);
        let power = self.env.phase != Phase::Faults || rng.chance(self.env.plan.crashes.power);
        self.end_run(m, power, why);
    }

    pub(super) fn crash_at_random(&mut self, m: usize) {
        let power = self.env.random.faults.chance(self.env.plan.crashes.power);
        self.env
            .record_action(None, Action::Crash { members: MemberGroup::one(m), power, down: Down::Random });
        self.end_run(m, power, "at a random moment");
    }

    /// The process may crash after an event. Returns whether it has crashed.
    pub(super) fn crash_after(
        &mut self,
        m: usize,
        trigger: CrashTrigger,
        probability: f64,
        why: &str,
    ) -> bool {
        let machine = &mut self.machines[m];
        let occurrence = machine.event_counters[trigger as usize].next(self.env.clock.now_ns);
        let power = match machine.take_pending_crash(trigger, occurrence) {
            Some(power) => power,
            None if self.faults.crashes_left > 0 && self.env.random.faults.chance(probability) => {
                self.env.phase != Phase::Faults || self.env.random.faults.chance(self.env.plan.crashes.power)
            }
            None => return false,
        };
        let member = MemberRef::Number(m);
        self.env.record_action(None, Action::CrashAfter { member, trigger, occurrence, skip: 0, power });
        self.end_run(m, power, why);
        true
    }

    pub fn end_run(&mut self, m: usize, power: bool, why: &str) {
        if !self.stop_process(m, power, why) || self.env.is_attended() {
            return;
        }
        let pause_ns = match self.env.phase {
            Phase::Faults => self.machines.draw_restart(&self.env, m),
            _ => 1,
        };
        self.env.clock.schedule_after(pause_ns, Event::Start { member: m as u32 });
    }

    /// Ends a process for a script.
    pub(super) fn crash_for(&mut self, m: usize, power: bool, down: Down) {
        if self.is_forked(m) {
            return self.crash_forked(m, power, down);
        }

        // In a lab, `restart` also starts a member that was killed.
        let is_restart = self.env.plan.is_like_lab() && down == Down::For(0);
        let starts = self.stop_process(m, power, "by the script")
            || (is_restart && std::mem::take(&mut self.machines[m].stays_down));
        let pause_ns = match down {
            Down::UntilStarted => {
                self.machines[m].stays_down = true;
                return;
            }
            Down::Random => self.machines.draw_restart(&self.env, m),
            Down::For(down_ns) => down_ns,
        };
        if starts {
            self.env.clock.schedule_after(pause_ns, Event::Start { member: m as u32 });
        }
    }

    /// Ends a process. False if there is none. The caller records the reason.
    fn stop_process(&mut self, m: usize, power: bool, why: &str) -> bool {
        let Some(process) = self.machines[m].process.take() else { return false };
        self.faults.crashes_left = self.faults.crashes_left.saturating_sub(1);
        self.env.counts.crashes += 1;
        let kind = if power { "loses power" } else { "is killed" };
        self.env.log(Some(m), Class::Crash, |names| format!("{m} {kind} {why}", m = names.of(m)));
        self.env.trace.fold(2 * m as u64 + u64::from(power));
        if self.checks.statuses[m].leads {
            self.env.marks.hit(Mark::LeaderCrashed);
        }
        if power {
            self.env.counts.power_losses += 1;
            let seed = derive(derive(self.env.plan.seed, m as u64), self.env.clock.now_ns);
            self.machines[m].disk.reseed(seed);
            self.machines[m].disk.lose_power();
            self.machines[m].journal.reboot(self.env.clock.now_ns);
        } else {
            self.spread_evidence(m);
        }
        let voters = self.checks.configs.voters();
        if voters.len() > 1 && !is_quorum(voters, |m| self.machines[m].process.is_some()) {
            self.env.marks.hit(Mark::QuorumDown);
        }
        self.close_run(m, process.run);
        true
    }

    /// Ends everything that depends on a run of the process.
    pub(super) fn close_run(&mut self, m: usize, run: usize) {
        let at = self.env.moment();
        self.env.history.runs[run].until = Some(at);
        self.checks.end_run(m);
        self.env.observe(m, || Observation::End);
        self.machines[m].paused_until_ns = 0;
        self.end_connections(m, run);
    }

    pub(super) fn crash_at_point(&mut self, m: usize) {
        let is_power = self.env.plan.crashes.exactly.is_some_and(|point| point.is_power);
        self.end_run(m, is_power, "at the planned point");
    }

    pub(super) fn on_crash_due(&mut self) {
        if self.env.phase == Phase::Faults && self.faults.crashes_left > 0 {
            let prefers_leader = self.env.plan.crashes.prefers_leader;
            let m = pick_member(&mut self.env, &self.machines, &self.checks, prefers_leader);
            self.crash_at_random(m);
            self.env.schedule_fault(self.env.plan.crashes.every_ns, Event::Crash);
        }
    }

    pub(super) fn on_blackout_due(&mut self) {
        if self.env.phase == Phase::Faults && self.faults.crashes_left > 0 {
            self.env.record_action(
                None,
                Action::Crash { members: MemberGroup::All, power: true, down: Down::Random },
            );
            self.black_out("with all other members");
            self.env.schedule_fault(self.env.plan.crashes.blackout_every_ns, Event::Blackout);
        }
    }

    /// Makes all members lose power at once.
    pub(super) fn black_out(&mut self, why: &str) {
        self.note_blackout();
        for m in 0..self.machines.len() {
            self.end_run(m, true, why);
        }
    }

    pub(super) fn note_blackout(&mut self) {
        self.env.counts.blackouts += 1;
        if self.machines.in_use().iter().all(|m| self.machines[*m].process.is_some()) {
            self.env.marks.hit(Mark::Blackout);
        }
    }

    /// Switches a machine off permanently.
    pub(super) fn switch_off(&mut self, m: usize, why: &str) {
        self.machines[m].is_off = true;
        if let Some(process) = self.machines[m].process.take() {
            self.env
                .log(Some(m), Class::Crash, |names| format!("{m} is switched off {why}", m = names.of(m)));
            self.close_run(m, process.run);
        }
    }

    /// Handles a member that stops by itself. This is correct if it was removed, lost its disk, or does not support a
    /// later version of the state.
    pub fn on_halt(&mut self, m: usize, halt: &Halt) {
        let why = &halt.to_string();
        if self.env.is_attended() {
            let verdict = self.machines[m].node().expect("it has asked to stop").verdict().clone();
            self.env.observe(m, || Observation::Halt(halt.clone(), Box::new(verdict)));
            self.spread_evidence(m);
            return self.stop_itself(m, why);
        }

        let is_damaged = self.machines[m].disk.counts.damaged > 0;
        match halt {
            Halt::BadData(grounds) => match grounds.reason {
                Reason::ForcedOut { .. } | Reason::Outvoted { .. } if !self.forks.members.is_empty() => {
                    self.record_stop(m, "stops", why);
                    self.machines[m].is_destroyed = true;
                    return self.switch_off(m, "until it is replaced");
                }
                _ if self.machines[m].directory.is_wiped && reports_data_loss(halt) => {
                    return self.on_loss_noticed(m);
                }
                // The acknowledgement of a lost append may reach the leader after the introduction of the next run.
                Reason::LostEntries { .. } if self.checks.wiped_logs.contains_key(&m) => {
                    self.switch_off(m, "because it has lost an append");
                    return self.refuse(m, why.to_owned());
                }
                Reason::AloneInDoubt { .. } if is_damaged => {
                    self.switch_off(m, "because it doubts its log");
                    return self.refuse(m, why.to_owned());
                }
                _ => {}
            },
            Halt::UnreadableSnapshot { .. } if is_damaged => return self.end_run(m, false, why),
            Halt::NewerState => return self.on_newer_state(m, why),
            Halt::InvalidDowngrade { .. } => return self.on_older_release(m, why),
            Halt::DataDiffers(_) if self.env.expects_divergence() => {
                return self.checks.on_inconsistent_start(&mut self.env, &self.machines, m);
            }
            _ => {}
        }

        let is_removal = match halt {
            Halt::BadData(grounds) => grounds.reason == Reason::Removed,
            halt => *halt == Halt::Removed,
        };
        if !self.checks.configs.is_removed(self.machines[m].id) || !is_removal {
            return self.env.fail(
                "halt",
                "halt-has-cause",
                format!("{m} stopped: {why}", m = self.env.plan.names.of(m)),
            );
        }
        self.stop_removed_member(m, why);
    }

    fn stop_itself(&mut self, m: usize, why: &str) {
        let process = self.machines[m].process.take().expect("it has asked to stop");
        self.env.log(Some(m), Class::Crash, |names| format!("{m} stops: {why}", m = names.of(m)));
        self.close_run(m, process.run);
    }

    /// An operator may restart a removed member, and then see why it does not run.
    fn stop_removed_member(&mut self, m: usize, why: &str) {
        self.stop_itself(m, why);

        let is_repeated = std::mem::replace(&mut self.machines[m].has_met_removal, true);
        self.env.marks.hit_if(Mark::RemovedMemberRefused, is_repeated);

        let mut rng = self.env.random.rng_for("halt", m as u64, self.machines[m].run_count);
        if self.env.phase == Phase::Faults && rng.chance(0.8) {
            let (low, high) = self.env.plan.crashes.restart_ns;
            self.env.clock.schedule_after(rng.between(low, high), Event::Start { member: m as u32 });
        } else {
            self.machines[m].is_off = true;
        }
    }
}
