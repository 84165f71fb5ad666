//! The machines of the members: which ones exist, and which ones run.
//!
//! A machine does the same as the server, without threads: the same file operations in the same order, on a simulated
//! disk.

mod inbox;
pub mod journal;
pub mod machine;
pub mod passwords;
pub mod process;
mod responses;
pub mod scrubs;
pub mod storage;
mod timeline;

use std::ops::{Deref, DerefMut};

use holdfast_core::base::MemberId;
use holdfast_core::storage::checkpoint;
use holdfast_core::{ClientAddress, Start};
use holdfast_scenarios::{Action, MemberGroup, MemberRef};

use super::boot::{bootstrap, ids};
use super::environment::{Environment, Phase};
use super::event::Event;
use crate::plan::Plan;
use crate::rng::derive;
use machine::{Directory, Flags, Machine};

/// The machines of all members, by number. Members that are added during the run follow the initial ones.
pub struct Machines {
    list: Vec<Machine>,
    /// Number of machines up to the last one that has started, or whose member a client has requested to add.
    pub announced_count: usize,
}

impl Deref for Machines {
    type Target = [Machine];

    fn deref(&self) -> &[Machine] {
        &self.list
    }
}

impl DerefMut for Machines {
    fn deref_mut(&mut self) -> &mut [Machine] {
        &mut self.list
    }
}

impl Machines {
    /// The machines of the initial members.
    pub fn new(plan: &Plan) -> Machines {
        let size = plan.members.len();
        let machines = (0..).zip(&plan.members).zip(ids(size)).map(|((m, member), id)| {
            // The disk of the first member uses the seed of the run itself.
            let seed = if m == 0 { plan.seed } else { derive(plan.seed, m) };
            Machine::new(id, Flags::new(m as usize, size), seed, member.disk.clone())
        });
        Machines { list: machines.collect(), announced_count: size }
    }

    /// Ids of the members, by number.
    pub fn ids(&self) -> Vec<MemberId> {
        self.iter().map(|machine| machine.id).collect()
    }

    /// The number of a member.
    pub fn number_of(&self, id: MemberId) -> Option<usize> {
        self.iter().position(|machine| machine.id == id)
    }

    /// Machines in use: those of members, of members that are being added, and of removed members that have not learned
    /// of their removal.
    pub fn in_use(&self) -> Vec<usize> {
        let is_in_use = |m: &usize| self[*m].has_started && !self[*m].is_off;
        let in_use: Vec<usize> = (0..self.len()).filter(is_in_use).collect();
        // Clients need a member to send requests to, even if none is running.
        if in_use.is_empty() { (0..self.len()).collect() } else { in_use }
    }

    /// Machines that clients use. They learn of a new member when it has published its name, as it serves no clients
    /// before.
    pub fn serving(&self) -> Vec<usize> {
        let serving = self.in_use();
        let known: Vec<usize> = serving.iter().copied().filter(|m| self[*m].is_known).collect();
        if known.is_empty() { serving } else { known }
    }

    /// The process run of a member, if clients can connect to it.
    pub fn serving_run(&self, m: usize) -> Option<usize> {
        self[m].run_number().filter(|_| self[m].is_known)
    }

    /// Adds a machine for a new member. `None`: the limit is reached.
    pub fn add_machine(&mut self, env: &Environment, id: MemberId) -> Option<usize> {
        let m = self.len();
        if m >= env.plan.members_max() {
            return None;
        }
        let flags = Flags::new(m, env.plan.members.len());
        let machine =
            Machine::new(id, flags, derive(env.plan.seed, m as u64), env.plan.member(m).disk.clone());
        self.list.push(Machine { joins: true, has_started: false, is_known: false, ..machine });
        Some(m)
    }

    /// Whether the damage is more than a member must tolerate. It must tolerate one damaged checkpoint of its own,
    /// since it can start from the previous one, or from the whole log. A received snapshot has no previous one.
    pub fn may_refuse(&self, m: usize) -> bool {
        let Machine { disk, directory: Directory { damaged, has_received, is_mishandled, .. }, .. } =
            &self[m];
        let damaged: Vec<&str> = disk.names().filter(|name| damaged.contains(*name)).collect();
        let has_log_damage = damaged.iter().any(|name| !name.starts_with(checkpoint::files::DIR));
        *has_received || *is_mishandled || has_log_damage || damaged.len() > 1
    }

    /// The pause before the process of the member restarts.
    pub fn draw_restart(&self, env: &Environment, m: usize) -> u64 {
        let (low, high) = env.plan.crashes.restart_ns;
        env.random.rng_for("restart", m as u64, self[m].run_count).between(low, high)
    }

    /// Starts a machine that an earlier step stopped, that is switched off, or whose member has just been added.
    pub fn start_machine(&mut self, env: &mut Environment, m: usize) {
        env.record_action(None, Action::Start(MemberGroup::one(m)));
        self.restart_machine(env, m);
        if std::mem::take(&mut self[m].is_off) {
            self[m].has_started = false;
        }
        self.schedule_first_start(env, m, 0);
    }

    /// Starts the machine of a new member. After the fault phase, `settle_members` decides which machines run.
    pub fn on_join_due(&mut self, env: &mut Environment, m: usize) {
        if env.phase == Phase::Faults && !self[m].has_started && !self[m].is_off {
            self.start_machine(env, m);
        }
    }

    /// Starts a machine again that a step of the script stopped.
    fn restart_machine(&mut self, env: &mut Environment, m: usize) {
        if std::mem::take(&mut self[m].stays_down) {
            env.clock.schedule_at(env.clock.now_ns, Event::Start { member: m as u32 });
        }
    }

    pub fn restart_machines(&mut self, env: &mut Environment) {
        (0..self.len()).for_each(|m| self.restart_machine(env, m));
    }

    /// Changes the rate of a member's clock, for this run of the process and all later ones.
    pub fn set_clock_rate(&mut self, env: &mut Environment, m: usize, rate: f64) {
        env.plan.member_mut(m).clock_rate = rate;
        env.record_action(None, Action::Clock { member: MemberRef::Number(m), rate });
        let now_ns = env.clock.now_ns;
        if let Some(process) = &mut self[m].process {
            process.clock.set_rate(now_ns, rate);
        }
    }

    /// The initial state of the member's first run.
    pub fn start_config(&self, m: usize) -> Start {
        let Flags { name_of, founder_count, .. } = self[m].flags;
        if self[m].joins { Start::Join } else { Start::New(bootstrap(name_of, founder_count)) }
    }

    /// Counts one more point at which the member can crash. Returns whether the plan names this one.
    pub fn reaches_crash_point(&mut self, env: &Environment, m: usize) -> bool {
        if env.phase != Phase::Faults {
            return false;
        }
        let index = self[m].crash_point_count;
        self[m].crash_point_count += 1;
        env.plan.crashes.exactly.is_some_and(|point| point.member == m && point.index == index)
    }

    /// From now on, the cluster may learn of this machine. Until then nothing may depend on it, as a random run adds a
    /// machine when it draws its member, and a recorded plan has all of them from the beginning.
    pub fn announce(&mut self, m: usize) {
        self.announced_count = self.announced_count.max(m + 1);
    }

    /// Schedules the first start of a machine, unless it has already been scheduled.
    pub fn schedule_first_start(&mut self, env: &mut Environment, m: usize, pause_ns: u64) {
        if !self[m].has_started && !self[m].is_off {
            self[m].has_started = true;
            self.announce(m);
            env.clock.schedule_after(pause_ns, Event::Start { member: m as u32 });
        }
    }
}

/// The address from which the call with this number comes. The calls of a run have different ones.
pub fn address_of(number: u64) -> ClientAddress {
    const HOST_COUNT: u64 = 20;
    let host = (number % HOST_COUNT) as u8;
    let port = (number / HOST_COUNT) as u16;
    ClientAddress::Tcp(([10, 0, 0, host], port).into())
}
