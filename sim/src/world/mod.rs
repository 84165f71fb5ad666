//! The simulated world around the members of a cluster: virtual time, disks, a network, clients, and faults.
//!
//! One queue contains all events, ordered by time and then by the order of their creation. Nothing else determines
//! what happens next; `recorded_plan` has the rules that make a run repeatable from its actions.
//!
//! A run has four phases: requests and faults; recovery, in which faults stop, leases expire and watches catch up; a
//! power loss of all members; and final reads of all data on every member.

mod accidents;
mod admin;
pub(crate) mod boot;
mod clients;
mod clocks;
mod commands;
mod compactions;
mod connections;
mod counts;
mod damage;
mod disk_queues;
mod divergence;
mod downgrades;
mod event;
pub mod examples;
mod fault_injector;
mod faults;
mod forged;
mod greedy;
mod invariant_checker;
mod limits;
mod load;
pub mod machine;
mod maintenance;
mod member_log;
mod members;
mod memory;
mod message_filter;
mod network;
pub(crate) mod passwords;
mod past;
mod quorum;
mod quotas;
pub mod recorded_plan;
mod recording;
mod recovery;
mod refusals;
mod releases;
mod script;
mod stalls;
mod streams;
mod turn;
mod wipes;
mod work;

use std::collections::VecDeque;

use holdfast_core::base::MemberId;
use holdfast_core::request::Request;
use holdfast_scenarios::{FlushFault, Occurrence};

use crate::check::Violation;
use crate::history::{History, Moment, RunBounds};
use crate::marks::Marks;
use crate::plan::{Plan, PlantedFault, Profile, RunProperties};
use crate::record::Record;
use crate::rng::{Rng, derive};
use crate::script::{Script, Stage};
use crate::trace::Trace;
use crate::workload::{AuthWorkload, Workload};
use admin::Admin;
use clients::Client;
pub use counts::Counts;
use event::{Event, EventQueue};
use faults::Faults;
use forged::Forged;
use greedy::GreedyClient;
use invariant_checker::InvariantChecker;
use limits::BeyondQuota;
use load::Load;
use machine::Machine;
use maintenance::Maintenance;
use network::Network;
use recorded_plan::PerformedActions;
use script::Named;
use streams::Slot;

/// After this many turns, the run is considered to be in an endless loop.
const TURNS_MAX: u64 = 3_000_000;

/// Phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Faults,
    Recovery,
    /// All members lost power once more, and restart.
    FinalRestart,
    FinalReads,
    /// All final reads have responses. Watches receive the last writes.
    Settling,
    Over,
}

/// A run in progress.
pub struct World {
    plan: Plan,
    now_ns: u64,
    /// Number of moments so far.
    seq: u64,
    event_queue: EventQueue,
    phase: Phase,
    machines: Vec<Machine>,
    /// Ids of the members, by number.
    ids: Vec<MemberId>,
    network: Network,
    admin: Admin,
    maintenance: Maintenance,
    greedy: GreedyClient,
    /// Number of machines up to the last one that has started, or whose member a client has requested to add.
    announced_count: usize,
    properties: RunProperties,
    faults: Faults,
    checker: InvariantChecker,
    clients: Vec<Client>,
    slots: Vec<Slot>,
    workload: Workload,
    /// The random users of a run with auth.
    auth_workload: Option<AuthWorkload>,
    script: Script<Named>,
    /// Whether the fault phase would have ended without the script.
    faults_are_over: bool,
    /// The final requests in their order, each with the member that receives it.
    final_requests_left: VecDeque<(usize, Request)>,
    postponements_left: u32,
    /// The most leases that a member has had.
    leases_max: usize,
    history: History,
    /// The original plan, and everything that was done to the world.
    original_plan: Box<Plan>,
    performed: PerformedActions,
    /// Random generators for the times and the targets of actions. The cluster itself must not use them.
    pace: Rng,
    fault_rng: Rng,
    injector: fault_injector::FaultInjector,
    load: Load,
    beyond_quota: BeyondQuota,
    verdicts: connections::Verdicts,
    forged: Forged,
    /// For each member, the number of points in the fault phase at which it could have crashed.
    crash_points: Vec<u64>,
    failed: Option<Violation>,
    trace: Trace,
    /// `None`, unless the run is to be displayed.
    record: Option<Box<Record>>,
    marks: Marks,
    counts: Counts,
}

/// The results of a run.
pub struct RunOutput {
    pub history: History,
    pub failed: Option<Violation>,
    pub trace: Trace,
    pub record: Option<Box<Record>>,
    pub marks: Marks,
    pub counts: Counts,
    /// The original plan.
    pub plan: Box<Plan>,
    pub performed: PerformedActions,
    /// The faults of each member's disk.
    pub flush_faults: Vec<Vec<(Occurrence, FlushFault)>>,
    /// For each member, the number of points in the fault phase at which it could have crashed.
    pub crash_points: Vec<u64>,
}

impl World {
    pub fn new(mut plan: Plan, keeps_lines: bool) -> World {
        let original_plan = Box::new(plan.clone());
        fault_injector::prepare(&mut plan);
        let (seed, size) = (plan.seed, plan.members.len());
        let properties = plan.properties();
        let machines = (0..).zip(&plan.members).map(|(m, member)| {
            // The disk of the first member uses the seed of the run itself.
            let seed = if m == 0 { seed } else { derive(seed, m) };
            Machine::new(seed, member.disk.clone())
        });
        let workload = Workload::new(seed, &plan.clients, boot::ids(size));
        let auth_workload = plan.auth.map(|auth| AuthWorkload::new(seed, auth, workload.keys().to_vec()));
        let mut world = World {
            now_ns: 0,
            seq: 0,
            event_queue: EventQueue::default(),
            phase: Phase::Faults,
            machines: machines.collect(),
            ids: boot::ids(size),
            network: Network::new(seed, &plan.network, plan.members_max()),
            admin: Admin::new(seed),
            maintenance: Maintenance::new(seed),
            greedy: GreedyClient::new(seed),
            announced_count: size,
            properties,
            faults: Faults::new(&plan),
            checker: InvariantChecker::new(size),
            clients: vec![Client::default(); plan.clients.count as usize],
            slots: vec![Slot::default(); plan.streams.count as usize],
            workload,
            auth_workload,
            script: Script::new(plan.script.clone()),
            faults_are_over: false,
            final_requests_left: VecDeque::new(),
            postponements_left: recovery::POSTPONEMENTS_MAX,
            leases_max: 0,
            history: History::new(bounds_of(&plan)),
            original_plan,
            performed: PerformedActions::default(),
            pace: Rng::named(seed, "pace"),
            fault_rng: Rng::named(seed, "fate"),
            injector: fault_injector::FaultInjector::default(),
            load: Load::new(plan.members_max()),
            beyond_quota: BeyondQuota::default(),
            verdicts: connections::Verdicts::default(),
            forged: Forged::default(),
            crash_points: vec![0; plan.members_max()],
            failed: None,
            trace: Trace::new(keeps_lines),
            record: None,
            marks: Marks::default(),
            counts: Counts::default(),
            plan,
        };
        world.add_known_machines();
        world
    }

    /// The plan of the run, including planted faults.
    pub fn plan(&self) -> &Plan {
        &self.plan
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

    fn schedule_first_events(&mut self) {
        for member in 0..self.plan.members.len() as u32 {
            self.schedule_at(0, Event::Start { member });
        }
        for client in 0..self.plan.clients.count {
            let pause_ns = self.pace.between(0, self.plan.clients.think_ns.1);
            self.schedule_at(pause_ns, Event::Think { client });
        }
        for slot in 0..self.plan.streams.count {
            let pause_ns = self.pace.between(0, self.plan.streams.every_ns.1);
            self.schedule_at(pause_ns, Event::StreamOp { slot });
        }
        self.schedule_faults();
        self.schedule_greed();
        self.schedule_at(self.plan.duration.fault_phase_ns, Event::Recovery);
        if !self.script.is_done() {
            self.prepare_next_step();
        }
    }

    /// Runs until a condition is met, the run is over, or a guarantee is broken.
    fn process_events_until(&mut self, is_reached: impl Fn(&World) -> bool) {
        while self.failed.is_none() && self.phase != Phase::Over && !is_reached(self) {
            let Some((at_ns, event)) = self.event_queue.pop() else { break };
            self.now_ns = at_ns;
            self.counts.events += 1;
            self.on_event(event);
            self.event_queue.count_handled(at_ns, event);
            if self.script.waits_for_condition() {
                self.check_condition();
            }
        }
    }

    /// The number of a member.
    fn number_of(&self, id: MemberId) -> Option<usize> {
        self.ids.iter().position(|known| *known == id)
    }

    /// Schedules an event.
    fn schedule_at(&mut self, at_ns: u64, event: Event) {
        self.event_queue.push(at_ns, event);
    }

    fn schedule_after(&mut self, pause_ns: u64, event: Event) {
        self.schedule_at(self.now_ns + pause_ns, event);
    }

    /// The current moment for the history. All moments are different.
    fn moment(&mut self) -> Moment {
        self.seq += 1;
        Moment { seq: self.seq, at_ns: self.now_ns, turn: self.counts.turns }
    }

    fn fail(&mut self, check: &'static str, what: String) {
        if self.planted() == Some(PlantedFault::DivergentValue) && check != "corruption" {
            return;
        }
        let at = self.moment();
        self.failed.get_or_insert(Violation { check, what, at });
    }

    /// The fault that the plan or its profile plants.
    fn planted(&self) -> Option<PlantedFault> {
        self.plan.planted.or(self.expects_divergence().then_some(PlantedFault::DivergentValue))
    }

    fn draw_pause(&mut self, bounds: (u64, u64)) -> u64 {
        self.pace.between(bounds.0, bounds.1)
    }

    /// A random generator that depends only on its purpose. So its values stay the same if other parts of a plan are
    /// removed.
    fn rng_for(&self, name: &str, subject: u64, time: u64) -> Rng {
        Rng::named(derive(derive(self.plan.seed, subject), time), name)
    }

    fn close(&mut self) {
        self.history.end = self.moment();
        if self.history.recovery_since.at_ns == 0 {
            // The run ended in the fault phase, because the only directory was refused.
            self.history.recovery_since = self.history.end;
        }
        if self.failed.is_none() && self.phase == Phase::Over && !self.expects_divergence() {
            self.check_end();
        }
    }

    /// The results of the run. They are also available after a failure.
    pub fn into_outcome(mut self) -> RunOutput {
        if self.history.end == Moment::default() {
            self.history.end = self.moment();
        }
        self.counts.virtual_ns = self.now_ns;
        self.counts.faults = self.counts.crashes
            + self.counts.pauses
            + self.counts.flips
            + self.counts.partitions
            + self.counts.clogs;
        for machine in &self.machines {
            let disk = machine.disk.counts;
            self.counts.faults += disk.syncs_failed + disk.stalls + disk.refused_for_space;
        }
        self.performed.known_members = self.known_members();
        if let Some(record) = &mut self.record {
            // Members that were added during the run are missing in the record so far.
            record.members.clone_from(&self.ids);
        }
        self.history.ids = std::mem::take(&mut self.ids);
        let flush_faults =
            self.machines.iter_mut().map(|machine| std::mem::take(&mut machine.disk.flush_faults)).collect();
        let World {
            original_plan,
            history,
            failed,
            trace,
            record,
            marks,
            counts,
            performed,
            crash_points,
            ..
        } = self;
        RunOutput {
            plan: original_plan,
            history,
            failed,
            trace,
            record,
            marks,
            counts,
            performed,
            flush_faults,
            crash_points,
        }
    }
}

fn bounds_of(plan: &Plan) -> RunBounds {
    let is_undisturbed = plan.properties().is_undisturbed;
    RunBounds {
        drift: plan.drift,
        ttl_min_s: boot::TTL_MIN_S,
        txn_ops_max: 128,
        // If the leader was down when the faults stopped, another one may follow, on which all leases begin again.
        expiry_slack_ns: recovery::expiry_slack_ns(plan) + plan.crashes.restart_ns.1,
        election_ns: u64::from(plan.settings.election_ticks) * plan.settings.heartbeat_ns,
        progress_ns: recovery::progress_ns(plan),
        progress_slack_ns: recovery::progress_slack_ns(plan),
        token_ttl_ns: plan.settings.auth_token_ttl_ns,
        token_slack_ns: recovery::token_slack_ns(plan),
        is_undisturbed,
        is_calm: is_undisturbed && plan.profile == Profile::Greedy,
        lease_checkpoint_ns: plan.settings.lease_checkpoint_ns,
        // It grows with the number of leases.
        backlog_ns: 0,
        has_quota: plan.all_members().any(|member| member.quota_bytes.is_some()),
        strict_reconfig: plan.membership.strict_reconfig,
        learners_max: plan.membership.learners_max,
    }
}
