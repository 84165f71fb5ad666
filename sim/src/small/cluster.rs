//! The cluster as the script of a small world sees it, and what that can wait for.

use std::collections::BTreeMap;

use holdfast_core::base::MemberId;
use holdfast_core::boundary::Note;
use holdfast_core::{Input, Instant, Node};

use super::calls::{Calls, Reply};
use super::histories::Past;
use super::load::Load;
use super::member::{Meeting, Member};
use super::network::Network;
use super::schedule::Schedule;
use super::times::Clocks;
use super::watchers::Watcher;
use super::{Keep, Outcome, SmallWorld, ms, require};
use crate::checks::history::Checked;
use crate::describe::member_id;
use crate::history::{Moment, RecordedResponse};
use crate::plan::{MS, MemberPlan, Plan, SECOND};
use crate::record::Class;
use crate::rng::Rng;
use crate::world::event::{Cue, Event};
use crate::world::machines::machine::Machine;
use crate::world::machines::process::Process;
use crate::world::{RunOutput, World};

/// The defaults of `--heartbeat-interval` and `--election-timeout`, which all small worlds use.
pub const HEARTBEAT_NS: u64 = 100 * MS;
pub const ELECTION_NS: u64 = SECOND;

/// How long a request may wait in a member. Source: docs/reference/clients.md.
pub const REQUEST_NS: u64 = 5 * SECOND + 2 * ELECTION_NS;

/// The time within which members that can work must do so, where a script states no closer bound.
pub const RECOVERY_NS: u64 = 30 * SECOND;

/// "Members tell each other their positions once a second, and store them within ten seconds" (guarantees.md).
pub const LEDGER_NS: u64 = 11 * SECOND;

pub struct Cluster {
    pub world: World,
    pub rng: Rng,
    /// By machine.
    pub members: Vec<Member>,
    pub network: Network,
    pub calls: Calls,
    pub watchers: Vec<Watcher>,
    pub load: Load,
    /// What the members have reported, in order.
    pub reports: Vec<TimedNote>,
    pub meetings: Vec<Meeting>,
    pub clocks: Clocks,
    pub past: Past,
    /// How much of the history was compared with the model.
    pub checked: Checked,
    pub(super) schedule: Schedule,
    /// The intact member that has led in each term.
    pub(super) leaders: BTreeMap<u64, usize>,
    /// The hash of the state after each entry at which a checkpoint or a snapshot has begun.
    pub(super) state_hashes: BTreeMap<u64, u64>,
}

pub struct TimedNote {
    pub at_ns: u64,
    pub member: usize,
    pub note: Note,
}

impl Cluster {
    /// Its script begins with `found` or `equip`.
    pub fn new(seed: u64, keep: Keep) -> Cluster {
        let mut rng = Rng::named(seed, "small world");
        let network = Network::new(rng.log_between(MS / 10, 5 * MS));
        let world = World::new(Plan::of_small_world(seed, 1, network.one_way_ns), keep == Keep::Lines);

        Cluster {
            world: if keep == Keep::Record { world.with_record() } else { world },
            rng,
            members: Vec::new(),
            network,
            calls: Calls::default(),
            watchers: Vec::new(),
            load: Load::default(),
            reports: Vec::new(),
            meetings: Vec::new(),
            clocks: Clocks::default(),
            past: Past::default(),
            checked: Checked::default(),
            schedule: Schedule::new(seed),
            leaders: BTreeMap::new(),
            state_hashes: BTreeMap::new(),
        }
    }

    /// The settings of the server, and disks that are all equally fast.
    pub fn draw_plan(&mut self, founder_count: usize) -> Plan {
        let mut plan = Plan::of_small_world(self.world.plan().seed, founder_count, self.network.one_way_ns);
        let flush_ns = self.rng.log_between(MS / 5, 4 * MS);
        plan.all_members_mut().for_each(|member| member.disk.sync_ns = (flush_ns / 2, flush_ns));
        plan
    }

    /// Replaces all machines by those of the founders of this plan. None may have run yet.
    pub fn equip(&mut self, plan: Plan) {
        assert!(self.world.env.history.runs.is_empty(), "the world has not begun");
        let earlier = std::mem::replace(&mut self.world, World::new(plan, false)).env;
        self.members = self.world.machines.iter().map(|_| Member::default()).collect();

        let env = &mut self.world.env;
        env.trace = earlier.trace;
        env.record = earlier.record;
        env.observations = Some(Vec::new());
        env.properties.has_journals = true;
        env.clock.schedule_at(0, Event::Cue(Cue::Load));
    }

    /// Starts a new cluster, and waits until all members serve. `configure` changes the settings of each.
    pub fn found(&mut self, size: usize, mut configure: impl FnMut(&mut MemberPlan, &mut Rng)) -> Outcome {
        self.found_with(size, |plan, rng| plan.members.iter_mut().for_each(|member| configure(member, rng)))
    }

    /// Like `found`, for settings that all members share.
    pub fn found_with(&mut self, size: usize, configure: impl FnOnce(&mut Plan, &mut Rng)) -> Outcome {
        let mut plan = self.draw_plan(size);
        configure(&mut plan, &mut self.rng);
        self.equip(plan);
        self.start_founders()
    }

    /// They start a moment apart, so that their ticks differ.
    pub fn start_founders(&mut self) -> Outcome {
        for m in 0..self.size() {
            self.start(m)?;
            self.pass_up_to(HEARTBEAT_NS)?;
        }
        self.settle("a new cluster")?;

        // The members agree on their versions.
        self.pass(SECOND)
    }

    /// Adds a machine that joins under this id. It does not run yet. Returns its number.
    pub fn add_machine(&mut self, id: MemberId) -> usize {
        let World { machines, env, .. } = &mut self.world;
        let m = machines.add_machine(env, id).expect("the plan has a machine for it");
        machines.announce(m);

        self.members.push(Member::default());
        m
    }

    pub fn now_ns(&self) -> u64 {
        self.world.env.clock.now_ns
    }

    /// The number of machines.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    pub fn machine(&self, m: usize) -> &Machine {
        &self.world.machines[m]
    }

    pub fn machine_mut(&mut self, m: usize) -> &mut Machine {
        &mut self.world.machines[m]
    }

    pub fn plan(&self, m: usize) -> &MemberPlan {
        self.world.env.plan.member(m)
    }

    /// The settings of the next process of a member, and the speed of its machine.
    pub fn plan_mut(&mut self, m: usize) -> &mut MemberPlan {
        self.world.env.plan.member_mut(m)
    }

    pub fn id(&self, m: usize) -> MemberId {
        self.machine(m).id
    }

    pub fn node(&self, m: usize) -> &Node {
        self.machine(m).node().expect("the script knows that it runs")
    }

    /// The time by the clock of a process.
    pub fn instant(&self, m: usize) -> Instant {
        self.machine(m).process.as_ref().expect("the script knows that it runs").clock.at(self.now_ns())
    }

    /// What a process holds besides its state, with the sizes.
    pub fn holdings(&self, m: usize) -> Vec<(&'static str, u64)> {
        self.node(m).holdings(self.instant(m)).0
    }

    pub fn pass_input(&mut self, m: usize, input: Input) {
        self.world.machines.add_input(&mut self.world.env, m, input);
    }

    pub fn running(&self) -> impl Iterator<Item = usize> + use<> {
        Vec::from_iter((0..self.size()).filter(|m| self.machine(*m).process.is_some())).into_iter()
    }

    /// The member that leads in the highest term.
    pub fn leader(&self) -> Option<usize> {
        let (_, &m) = self.leaders.last_key_value()?;
        self.machine(m).node()?.gauges().is_leader.then_some(m)
    }

    /// The number of terms that have had a leader.
    pub fn election_count(&self) -> usize {
        self.leaders.len()
    }

    /// A running member that is none of these.
    pub fn other_than(&mut self, excluded: &[usize]) -> usize {
        let others: Vec<usize> = self.running().filter(|m| !excluded.contains(m)).collect();
        *self.rng.pick(&others)
    }

    /// The time that a write takes at most if nothing is in its way: a round trip, and a flush at each end.
    pub fn round_ns(&self) -> u64 {
        let flush_ns = (0..self.size()).map(|m| self.flush_ns(m) + self.plan(m).turn_ns).min().unwrap_or(0);
        self.network.round_trip_ns() + 2 * flush_ns
    }

    /// The notes of all members since a time.
    pub fn notes(&self, since_ns: u64) -> impl Iterator<Item = (&TimedNote, &Note)> {
        let first = self.reports.partition_point(|report| report.at_ns < since_ns);
        self.reports[first..].iter().map(|report| (report, &report.note))
    }

    /// Waits until all running members serve, and follow one leader. Returns that leader.
    pub fn settle(&mut self, what: &str) -> Outcome<usize> {
        let is_settled = |cluster: &Cluster| {
            let Some(leader) = cluster.leader() else { return false };
            let follows = |Process { node, is_serving, .. }: &Process| {
                *is_serving
                    && !node.is_in_doubt()
                    && node.election_status().leader == Some(cluster.id(leader))
            };
            cluster.world.machines.iter().filter_map(|machine| machine.process.as_ref()).all(follows)
        };
        let has_settled = self.pass_until(RECOVERY_NS, is_settled)?;

        require!(
            "no_progress",
            "small-settles",
            has_settled,
            "{what} does not serve after {}",
            ms(RECOVERY_NS)
        );
        Ok(self.leader().expect("the members follow it"))
    }

    pub fn pass(&mut self, ns: u64) -> Outcome {
        self.pass_until(ns, |_| false).map(drop)
    }

    /// Lets a random time pass.
    pub fn pass_up_to(&mut self, ns_max: u64) -> Outcome {
        let ns = self.rng.below(ns_max);
        self.pass(ns)
    }

    /// Lets time pass until the condition holds. Returns false if it does not within `ns_max`.
    pub fn pass_until(&mut self, ns_max: u64, condition: impl FnMut(&Cluster) -> bool) -> Outcome<bool> {
        self.follow_world()?;
        self.change_links();
        Schedule::run(self, self.now_ns() + ns_max, condition)
    }

    /// Handles an event whose time has come.
    pub(super) fn advance(&mut self, event: Event) -> Outcome {
        self.world.process_event(event);
        self.follow_world()
    }

    /// Tells the trace and the story what the script does.
    pub fn log(&mut self, text: impl FnOnce() -> String) {
        self.world.env.log(None, Class::Script, |_| text());
    }

    pub(super) fn into_output(mut self, world: SmallWorld) -> RunOutput {
        self.describe_members();
        let env = &mut self.world.env;
        env.history.end = env.moment();
        if env.history.recovery_since.at_ns == 0 {
            env.history.recovery_since = env.history.end;
        }

        // The checks were not to see the refusals of the ports.
        for (op, call) in env.history.ops.iter_mut().zip(&self.calls.list) {
            if let (None, Some(Reply { at_ns, result })) = (&op.response, &call.reply) {
                let at = Moment { at_ns: *at_ns, ..op.call };
                op.response = Some(RecordedResponse { at, result: result.clone(), applied: 0, committed: 0 });
            }
        }

        let of_script = (0..).zip(&self.calls.list).filter(|(_, call)| !call.is_of_load);
        let script_clients = of_script.map(|(number, _)| number).collect();
        RunOutput { small_world: Some(world), script_clients, ..self.world.into_outcome() }
    }

    /// Adds a line to the trace for each member, with its role, sizes, alarms and doubts.
    pub(super) fn describe_members(&mut self) {
        let World { env, machines, .. } = &mut self.world;
        for (m, machine) in machines.iter().enumerate() {
            let text = || machine.node().map_or(format!("m{m} is stopped"), |node| describe_member(m, node));
            env.trace.line(env.clock.now_ns, text);
        }
    }
}

fn describe_member(m: usize, node: &Node) -> String {
    let gauges = node.gauges();
    let memory = node.memory();
    let doubt = node.verdict().grounds().map_or("none".to_owned(), ToString::to_string);
    format!(
        "m{m} ({}) is a {:?} in term {}, and has applied {} of {} entries; database: {} bytes, {} in use; \
         memory: {} bytes in use, {} charged for data; alarms: {:x?}; doubt: {doubt}",
        member_id(node.id()),
        node.election_status().role,
        gauges.term,
        gauges.applied,
        gauges.last_index,
        gauges.bytes,
        gauges.bytes_in_use,
        memory.used_bytes(),
        memory.data_bytes(),
        node.state().alarms,
    )
}
