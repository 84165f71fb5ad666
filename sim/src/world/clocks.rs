//! Suspended machines: the clock stands still, and the process continues as if no time had passed.
//!
//! A pause is different: the process takes no turns while its clock runs, so it finds that time has jumped.

use holdfast_scenarios::{Action, MemberGroup};

use super::event::Event;
use super::{Phase, World};
use crate::marks::Mark;
use crate::record::SpanKind;

impl World {
    pub(super) fn on_suspend_due(&mut self) {
        if self.phase != Phase::Faults {
            return;
        }
        let m = self.pick_member(0.5);
        let lasts_ns = self.draw_pause(self.plan.clocks.suspend_ns);
        self.suspend(m, lasts_ns);
        self.schedule_fault(self.plan.clocks.suspend_every_ns, Event::Suspend);
    }

    /// Suspends a machine and its clock for a while, unless it is paused already.
    pub(super) fn suspend(&mut self, m: usize, lasts_ns: u64) {
        let until_ns = self.now_ns + lasts_ns;
        let machine = &mut self.machines[m];
        let Some(process) = machine.process.as_ref().filter(|_| machine.paused_until_ns <= self.now_ns)
        else {
            return;
        };
        let run = process.run as u32;
        machine.paused_until_ns = until_ns;
        self.counts.pauses += 1;
        self.history.suspensions.push(self.now_ns..until_ns);
        self.record_action(None, Action::Suspend { members: MemberGroup::one(m), lasts_ns });
        self.marks.hit_if(Mark::LeaderSuspended, self.checker.statuses[m].leads);
        self.trace.line(self.now_ns, || format!("m{m} is suspended for {:.3} s", lasts_ns as f64 / 1e9));
        self.record_stop(SpanKind::Pause, m, None, until_ns);
        // Must happen before the first turn after the pause.
        self.schedule_at(until_ns - 1, Event::Resume { run, lost_ns: lasts_ns - 1 });
    }

    /// The clock of a process continues from the time at which it was suspended.
    pub(super) fn on_resume(&mut self, m: usize, lost_ns: u64) {
        let process = self.machines[m].process.as_mut().expect("it is running");
        process.started_ns += lost_ns;
        // Its timers are due later now. A turn that was scheduled for the old time is only early.
        self.schedule_turn(m, self.now_ns + 1);
    }

    /// Number of ticks that arrive as one, including the next one.
    pub(super) fn ticks_merged(&mut self, m: usize) -> u64 {
        let (turn_rng, clocks) = (&mut self.machines[m].turn_rng, &self.plan.clocks);
        match clocks.merge > 0.0 && turn_rng.chance(clocks.merge) {
            true => 1 + turn_rng.between(1, clocks.merged_max),
            false => 1,
        }
    }
}
