//! The simulated world around the members of a cluster: virtual time, disks, a network, clients, and faults.
//!
//! One queue contains all events, ordered by time and then by the order of their creation. Nothing else determines
//! what happens next; `recorded_plan` has the rules that make a run repeatable from its actions.
//!
//! Each part of the world owns its data in one folder, and its methods take what they need from the others. `World`
//! passes events and results between the parts. The checks can read the machines, but never change them.
//!
//! A run has four phases: requests and faults; recovery, in which faults stop, leases expire and watches catch up; a
//! power loss of all members; and final reads of all data on every member.

pub mod boot;
pub(crate) mod clients;
pub(crate) mod connections;
mod crashes;
pub mod disasters;
mod disk_queues;
pub(crate) mod environment;
pub(crate) mod event;
mod evidence;
pub mod faults;
pub mod forks;
mod from_etcd;
pub mod holders;
mod introductions;
pub(crate) mod machines;
mod majority;
mod messages;
pub(crate) mod network;
pub(crate) mod observations;
pub mod recorded_plan;
mod recovery;
mod releases;
mod requests;
mod script;
pub(crate) mod stalls;
mod strikes;
mod turn;
mod views;
pub mod wipes;

use std::collections::BTreeSet;

use holdfast_incident::Incident;
use holdfast_scenarios::{FlushFault, Occurrence};

use crate::checks::Violation;
use crate::checks::cluster::Checks;
use crate::coverage::Coverage;
use crate::exceptions::Excuses;
use crate::history::{History, Moment};
use crate::marks::Marks;
use crate::plan::{MemberMachine, Plan};
use crate::record::Record;
use crate::script::{Expectations, Script, Stage};
use crate::small::SmallWorld;
use crate::trace::Trace;
use clients::Clients;
use clients::greedy::schedule_greed;
pub use environment::counts::Counts;
use environment::{Environment, Phase};
use event::Event;
use faults::planted::plant_in_plan;
use faults::{Faults, schedule_faults};
use forks::{ForkRecord, Forks};
use holders::{HolderProcess, HolderRecord};
use machines::Machines;
pub(crate) use machines::{address_of, journal::true_ms};
use network::Network;
use recorded_plan::PerformedActions;
use recovery::Ending;
use script::Named;

/// A run in progress. Some parts are public so that the tests of the checks can put a cluster into a wrong state.
pub struct World {
    /// The plan, the clock, random numbers, and the trace. Every other part needs them.
    pub env: Environment,
    pub machines: Machines,
    pub(crate) network: Network,
    pub clients: Clients,
    holders: Vec<HolderProcess>,
    forks: Forks,
    pub(crate) faults: Faults,
    script: Script<Named>,
    pub checks: Checks,
    ending: Ending,
    /// The plan before planted faults, steps and phases changed it.
    original_plan: Box<Plan>,
}

/// The results of a run.
pub struct RunOutput {
    /// `None`: the run has followed its plan. The plan of a small world has no faults and no clients.
    pub small_world: Option<SmallWorld>,
    /// The clients of its script.
    pub script_clients: BTreeSet<u32>,
    pub history: History,
    pub failed: Option<Violation>,
    pub trace: Trace,
    pub record: Option<Box<Record>>,
    /// The timelines at the end of the fault phase, if members keep them.
    pub incident: Option<Incident>,
    pub marks: Marks,
    pub coverage: Coverage,
    pub excuses: Excuses,
    pub counts: Counts,
    /// The original plan.
    pub plan: Box<Plan>,
    pub performed: PerformedActions,
    pub holders: Vec<HolderRecord>,
    pub forks: ForkRecord,
    /// The faults of each member's disk.
    pub flush_faults: Vec<Vec<(Occurrence, FlushFault)>>,
    /// For each member, the number of points in the fault phase at which it could have crashed.
    pub crash_points: Vec<u64>,
}

impl World {
    pub fn new(mut plan: Plan, keeps_lines: bool) -> World {
        let original_plan = Box::new(plan.clone());
        plant_in_plan(&mut plan);
        let mut world = World {
            machines: Machines::new(&plan),
            network: Network::new(plan.seed, &plan.network, plan.members_max()),
            clients: Clients::new(&plan),
            holders: Vec::new(),
            forks: Forks::default(),
            faults: Faults::new(&plan),
            script: Script::new(plan.script.clone()),
            checks: Checks::new(&plan),
            ending: Ending::default(),
            original_plan,
            env: Environment::new(plan, keeps_lines),
        };
        world.add_known_machines();
        world
    }

    /// Turns on the record.
    pub fn with_record(mut self) -> World {
        self.env.record = Some(Box::new(Record::new(self.machines.ids())));
        self
    }

    /// Lets members keep timelines.
    pub fn with_timelines(mut self) -> World {
        self.env.has_timelines = true;
        self
    }

    pub fn with_expectations(mut self, expectations: Expectations) -> World {
        self.script.expectations = expectations;
        self
    }

    /// The plan of the run, including planted faults.
    pub fn plan(&self) -> &Plan {
        &self.env.plan
    }

    /// Runs to the end, or to the first broken guarantee that the world itself detects.
    pub fn run(mut self) -> RunOutput {
        self.process_events();
        self.into_outcome()
    }

    /// Runs without returning the results, for callers that need them even after a panic.
    pub fn process_events(&mut self) {
        self.schedule_first_events();
        self.process_events_until(|_| false);
        self.close();
    }

    pub fn schedule_first_events(&mut self) {
        for member in 0..self.env.plan.members.len() as u32 {
            self.env.clock.schedule_at(0, Event::Start { member });
        }
        self.clients.schedule_clients(&mut self.env);
        schedule_faults(&mut self.env);
        schedule_greed(&mut self.env);
        self.env.clock.schedule_at(self.env.plan.duration.fault_phase_ns, Event::Recovery);
        if !self.script.is_done() {
            self.prepare_next_step();
        }
    }

    /// Runs until a condition is met, the run is over, or a guarantee is broken.
    pub fn process_events_until(&mut self, is_reached: impl Fn(&World) -> bool) {
        while self.env.failed.is_none() && self.env.phase != Phase::Over && !is_reached(self) {
            let Some(event) = self.env.clock.advance() else { break };
            self.process_event(event);
        }
    }

    /// Handles an event whose time has come.
    pub(crate) fn process_event(&mut self, event: Event) {
        self.env.counts.events += 1;
        if !self.waits_for_stalled_disk(event) {
            self.on_event(event);
        }
        self.env.clock.queue.count_handled(self.env.clock.now_ns, event);

        if self.script.waits_for_condition() {
            self.check_condition();
        }
        self.record_views(event);
    }

    /// Runs checks that follow the members, unless those have ended.
    fn check(&mut self, check: impl FnOnce(&mut Checks, &mut Environment, &Machines)) {
        if !self.checks.have_ended {
            check(&mut self.checks, &mut self.env, &self.machines);
        }
    }

    fn close(&mut self) {
        self.env.history.end = self.env.moment();
        if self.env.history.recovery_since.at_ns == 0 {
            // The run ended in the fault phase, because it has a fork, or the only directory was refused.
            self.env.history.recovery_since = self.env.history.end;
        }
        if self.env.failed.is_none() && self.env.phase == Phase::Over && !self.env.expects_divergence() {
            self.check_end();
        }
    }

    /// The results of the run. They are also available after a failure.
    pub fn into_outcome(mut self) -> RunOutput {
        if self.env.history.end == Moment::default() {
            self.env.history.end = self.env.moment();
        }
        let counts = &mut self.env.counts;
        counts.virtual_ns = self.env.clock.now_ns;
        counts.faults = counts.crashes + counts.pauses + counts.flips + counts.partitions + counts.clogs;
        for machine in self.machines.iter() {
            let disk = machine.disk.counts;
            counts.faults += disk.syncs_failed + disk.stalls + disk.refused_for_space;
        }
        self.env.performed.failed_step = self.script.failed_step;
        self.env.performed.failed_outcome = self.script.failed_outcome.take();
        self.env.performed.known_members = self.known_members();
        if let Some(record) = &mut self.env.record {
            // Members that were added during the run are missing in the record so far.
            record.members = self.machines.ids();
        }
        self.env.history.ids = self.machines.ids();
        let flush_faults =
            self.machines.iter_mut().map(|machine| std::mem::take(&mut machine.disk.flush_faults)).collect();
        let mut crash_points: Vec<u64> =
            self.machines.iter().map(|machine| machine.crash_point_count).collect();
        crash_points.resize(self.env.plan.members_max(), 0);
        let Environment {
            history, failed, trace, record, marks, coverage, excuses, counts, performed, ..
        } = self.env;
        RunOutput {
            small_world: None,
            script_clients: BTreeSet::new(),
            plan: self.original_plan,
            history,
            failed,
            trace,
            record,
            incident: self.ending.incident,
            marks,
            coverage,
            excuses,
            counts,
            performed,
            holders: holders::records(self.holders),
            forks: self.forks.record,
            flush_faults,
            crash_points,
        }
    }

    /// Adds the machines of members that are known from the beginning of the run.
    fn add_known_machines(&mut self) {
        for MemberMachine { id, takes_address_of } in
            std::mem::take(&mut self.env.plan.membership.known_members)
        {
            let m = self
                .machines
                .add_machine(&self.env, id)
                .expect("the plan has machines for all of these members");
            if let Some(former) = takes_address_of {
                self.clients.admin.set_successor(former, m);
            }
        }
    }

    /// The members that were added during the run, with their machines.
    fn known_members(&self) -> Vec<MemberMachine> {
        let joining_members = self.env.plan.members.len()..self.machines.len();
        joining_members
            .map(|m| MemberMachine {
                id: self.machines[m].id,
                takes_address_of: self.clients.admin.successor_of(m),
            })
            .collect()
    }
}
