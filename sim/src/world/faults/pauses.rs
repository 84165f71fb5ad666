//! Pauses and suspensions. A paused process takes no turns while its clock runs, so it finds that time has jumped. The
//! clock of a suspended machine stands still, and the process continues as if no time had passed.

use holdfast_scenarios::{Action, MemberGroup};

use super::pick_member;
use crate::checks::cluster::Checks;
use crate::marks::Mark;
use crate::record::SpanKind;
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;
use crate::world::machines::Machines;

pub fn on_suspend_due(env: &mut Environment, machines: &mut Machines, checks: &Checks) {
    if env.phase != Phase::Faults {
        return;
    }
    let m = pick_member(env, machines, checks, 0.5);
    let lasts_ns = env.random.draw_pause(env.plan.clocks.suspend_ns);
    suspend(env, machines, checks, m, lasts_ns);
    env.schedule_fault(env.plan.clocks.suspend_every_ns, Event::Suspend);
}

/// Suspends a machine and its clock for a while, unless it is paused already.
pub fn suspend(env: &mut Environment, machines: &mut Machines, checks: &Checks, m: usize, lasts_ns: u64) {
    let until_ns = env.clock.now_ns + lasts_ns;
    let machine = &mut machines[m];
    let is_paused = env.clock.now_ns < machine.paused_until_ns;
    let Some(process) = machine.process.as_mut().filter(|process| !is_paused && !process.is_suspended) else {
        return;
    };
    let run = process.run as u32;
    process.is_suspended = true;
    machine.paused_until_ns = until_ns;
    env.counts.pauses += 1;
    env.history.suspensions.push(env.clock.now_ns..until_ns);
    env.record_action(None, Action::Suspend { members: MemberGroup::one(m), lasts_ns });
    env.marks.hit_if(Mark::LeaderSuspended, checks.statuses[m].leads);
    env.trace.line(env.clock.now_ns, || format!("m{m} is suspended for {:.3} s", lasts_ns as f64 / 1e9));
    env.record_stop(SpanKind::Pause, m, None, until_ns);
    // Must happen before the first turn after the pause.
    env.clock.schedule_at(until_ns - 1, Event::Resume { run, lost_ns: lasts_ns - 1 });
}

pub fn on_pause_due(env: &mut Environment, machines: &mut Machines, checks: &Checks) {
    if env.phase != Phase::Faults {
        return;
    }
    let m = pick_member(env, machines, checks, 0.7);
    pause_at_random(env, machines, checks, m);
    env.schedule_fault(env.plan.timing.pause_every_ns, Event::Pause);
}

/// Pauses a process for a random time, unless the fault phase has ended.
pub fn pause_at_random(env: &mut Environment, machines: &mut Machines, checks: &Checks, m: usize) {
    if env.phase == Phase::Faults {
        let pause_ns = env.random.draw_pause(env.plan.timing.pause_ns);
        pause(env, machines, checks, m, pause_ns);
    }
}

/// Pauses a process. Its clock keeps running.
pub fn pause(env: &mut Environment, machines: &mut Machines, checks: &Checks, m: usize, pause_ns: u64) {
    env.counts.pauses += 1;
    env.record_action(None, Action::Pause { members: MemberGroup::one(m), lasts_ns: pause_ns });
    let paused_until_ns = &mut machines[m].paused_until_ns;
    *paused_until_ns = (*paused_until_ns).max(env.clock.now_ns + pause_ns);
    if checks.statuses[m].leads {
        env.marks.hit(Mark::LeaderPaused);
    }
    env.trace.line(env.clock.now_ns, || format!("m{m} pauses for {:.3} s", pause_ns as f64 / 1e9));
    env.record_stop(SpanKind::Pause, m, None, env.clock.now_ns + pause_ns);
}
