//! Random faults, and those that last.
//!
//! Faults that end a process concern all parts of the world: they are in `crashes`, `wipes`, `disasters` and
//! `releases`.

pub mod accidents;
pub mod damage;
pub mod forgeries;
pub mod partitions;
pub mod pauses;
pub mod planted;

use std::collections::BTreeMap;

use super::environment::Environment;
use super::event::Event;
use super::machines::Machines;
use super::strikes::Job;
use crate::checks::cluster::Checks;
use crate::plan::Plan;
use partitions::Cut;
use planted::FaultInjector;

/// The faults that last, and those that may still happen.
#[derive(Debug)]
pub struct Faults {
    pub crashes_left: u32,
    pub struck_jobs: Vec<Job>,
    cuts: BTreeMap<u32, Cut>,
    next_cut: u32,
    /// The number of writes whose clients receive no response.
    pub replies_to_lose: u64,
    pub injector: FaultInjector,
}

impl Faults {
    pub fn new(plan: &Plan) -> Faults {
        Faults {
            struck_jobs: Vec::new(),
            crashes_left: plan.crashes.max,
            cuts: BTreeMap::new(),
            next_cut: 0,
            replies_to_lose: 0,
            injector: FaultInjector::default(),
        }
    }

    /// Whether any partition is active.
    pub fn is_cut(&self) -> bool {
        self.cuts.values().any(|cut| cut.is_on)
    }
}

/// Schedules the first fault of each kind.
pub fn schedule_faults(env: &mut Environment) {
    env.schedule_fault(env.plan.crashes.every_ns, Event::Crash);
    env.schedule_fault(env.plan.crashes.blackout_every_ns, Event::Blackout);
    env.schedule_fault(env.plan.timing.pause_every_ns, Event::Pause);
    if env.plan.members_max() > 1 {
        env.schedule_fault(env.plan.network.clog_every_ns, Event::Clog);
    }
    env.schedule_fault(env.plan.partitions.every_ns, Event::Partition);
    env.schedule_fault(env.plan.wipes.every_ns, Event::Wipe);
    env.schedule_fault(env.plan.operators.restore_every_ns, Event::Restore);
    env.schedule_fault(env.plan.operators.force_every_ns, Event::ForcedStart);
    env.schedule_fault(env.plan.releases.every_ns, Event::Release);
    env.schedule_fault(env.plan.clocks.suspend_every_ns, Event::Suspend);
}

/// Picks the leader with this probability, if there is one; otherwise a random member.
pub fn pick_member(
    env: &mut Environment,
    machines: &Machines,
    checks: &Checks,
    prefers_leader: f64,
) -> usize {
    match checks.leader() {
        Some(leader) if env.random.faults.chance(prefers_leader) => leader,
        _ => {
            let in_use = machines.in_use();
            *env.random.faults.pick(&in_use)
        }
    }
}
