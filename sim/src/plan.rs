//! The plan of one run: everything that seed and profile determine in advance.
//!
//! Each seed draws which faults and requests it has at all, and how many (swarm testing), so that none always hides
//! another. A plan is plain data; a plan made by hand runs with `run::run_plan`.

mod clocks;
mod costs;
mod extra_conditions;
mod faults;
mod features;
mod fixed_values;
mod from_etcd;
mod like_lab;
mod membership;
mod memory;
mod operators;
mod planted_fault;
mod profile;
mod recording;
mod releases;
mod script_bounds;
mod small_worlds;
mod wipes;

use std::sync::Arc;

use holdfast_core::boundary::Limits;
use holdfast_core::internal::quotas::QuotaRules;
use holdfast_core::internal::sizes::Sizes;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::storage::wal::LayoutConfig;
use holdfast_core::{AutoCompaction, IntegrityChecks};
use holdfast_scenarios::{MemberNames, ScenarioStep, named_enum};

use crate::disk::DiskFaults;
use crate::rng::Rng;
use crate::workload::Mix;
pub use clocks::ClockPlan;
pub use costs::{Greed, GreedPlan};
use faults::Draw;
pub use faults::{CrashPoint, Crashes, Impairment, NetworkPlan, PartitionPlan, Shape, Timing};
pub use features::Feature;
pub use membership::{MemberMachine, MembershipPlan};
pub use memory::LeakPlan;
pub use operators::OperatorPlan;
pub use planted_fault::PlantedFault;
pub use profile::Profile;
pub use recording::{Recording, RunProperties};
pub use releases::{EARLIER, ReleasePlan};
pub use wipes::WipePlan;

pub const MS: u64 = 1_000_000;
pub const SECOND: u64 = 1_000 * MS;

/// An append of the log fills whole blocks of this size.
pub const BLOCK_BYTES: u64 = 4096;

/// etcd's default of `--max-request-bytes`.
pub const REQUEST_BYTES_MAX: usize = 1_572_864;

/// Longest time that a disk stays full before an operator frees space.
pub const FULL_DISK_NS_MAX: u64 = 8 * SECOND;

named_enum! {
    /// The member to which a client sends its requests.
    pub enum Routing {
        /// The same one while it accepts requests.
        Sticky = "sticky",
        /// A random one for each request.
        Random = "random",
        /// The leader, if there is one.
        Leader = "leader",
    }
}

/// Settings of one member. They may differ within a cluster.
#[derive(Clone, Debug)]
pub struct MemberPlan {
    /// Speed of its clock; 1 is true time.
    pub clock_rate: f64,
    /// During the faults, its work takes so many times as long as `Timing::work_unit_ns`.
    pub slowness: u64,
    /// Each of its turns, and each step of a checkpoint, also takes half of this time to all of it.
    pub turn_ns: u64,
    pub step_ns: u64,
    /// An election timeout that is shorter than that of the cluster.
    pub election_ticks: Option<u32>,
    pub limits: Limits,
    pub sizes: Sizes,
    pub layout: LayoutConfig,
    pub quota_bytes: Option<u64>,
    pub request_bytes_max: usize,
    /// The budget for the memory of responses; watch events have half as much. `None`: there is none.
    pub client_memory_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    /// The history that it keeps when it frees space by itself. `None`: it does not.
    pub free_space_ns: Option<u64>,
    /// The quota of the prefix `leak/`.
    pub prefix_quota_bytes: Option<u64>,
    /// The rules with which it starts, if a script sets them instead.
    pub quota_rules: Option<Arc<QuotaRules>>,
    /// Whether its program reads received snapshots from their files, as the server does.
    pub reads_checkpoints: bool,
    pub disk: DiskFaults,
    /// Newest version of `State` that its program supports.
    pub state_version: u32,
    /// Whether its program is etcd.
    pub runs_etcd: bool,
}

impl MemberPlan {
    /// A member of this release with an exact clock, the sizes of production, and no quota or limit of its memory.
    fn plain(disk: DiskFaults) -> MemberPlan {
        MemberPlan {
            clock_rate: 1.0,
            slowness: 1,
            turn_ns: 0,
            step_ns: 0,
            election_ticks: None,
            limits: Limits::default(),
            sizes: Sizes::default(),
            layout: LayoutConfig::default(),
            quota_bytes: None,
            request_bytes_max: REQUEST_BYTES_MAX,
            client_memory_bytes: None,
            memory_limit_bytes: None,
            free_space_ns: None,
            prefix_quota_bytes: None,
            quota_rules: None,
            reads_checkpoints: false,
            disk,
            state_version: STATE_VERSION,
            runs_etcd: false,
        }
    }

    pub fn event_budget_bytes(&self) -> Option<u64> {
        self.client_memory_bytes.map(|bytes| bytes / 2)
    }
}

/// Users and roles in a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AuthPlan {
    /// Fraction of requests that concern them, once auth is enabled.
    pub share: f64,
}

/// The clients that send requests, and what they request.
#[derive(Clone, Debug)]
pub struct ClientPlan {
    pub count: u32,
    /// Number of requests of all clients together.
    pub ops_max: u64,
    pub routing: Routing,
    /// Shortest and longest time between a response and the client's next request.
    pub think_ns: (u64, u64),
    pub timeout_ns: u64,
    /// Probability that a client whose request timed out cancels it at the member.
    pub cancels_timed_out: f64,
    /// Probability that a response is lost.
    pub reply_lost: f64,
    /// Probability that a client sends another request about its lease at the instant of the deadline.
    pub returns_at_deadline: f64,
    pub mix: Mix,
    pub keys: usize,
    /// Shortest and longest value; a few are much longer.
    pub value_bytes_min: u64,
    pub value_bytes_max: u64,
}

/// Watch streams.
#[derive(Clone, Debug)]
pub struct StreamPlan {
    pub count: u32,
    /// Shortest and longest time between two operations on a stream.
    pub every_ns: (u64, u64),
    /// Probability that a stream requests progress just after a write of any client was answered.
    pub eager_progress: f64,
    /// Shortest and longest time between two grants of credit.
    pub credit_ns: (u64, u64),
}

/// The settings that all members share.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    pub heartbeat_ns: u64,
    pub election_ticks: u32,
    /// Whether members elect as the server does: in order, and at once if a killed process refuses connections.
    pub orders_elections: bool,
    /// Whether a member that starts prefers the newest log, and waits after a torn append, as the server does.
    pub cautious_starts: bool,
    /// How long a member without other voters waits for objections before it leads.
    pub objection_wait_ns: u64,
    pub watch_progress_ns: u64,
    /// Time between two checkpoints of the remaining lease TTLs; `None`: there are none.
    pub lease_checkpoint_ns: Option<u64>,
    /// `None`: only clients request compactions.
    pub auto_compaction: Option<AutoCompaction>,
    /// Which integrity checks members run.
    pub integrity: IntegrityChecks,
    /// How long a simple token is valid after its last use.
    pub auth_token_ttl_ns: u64,
    /// Whether all members run etcd at first.
    pub begins_with_etcd: bool,
    /// Probability that a member that starts before the takeover is told that it differs from etcd.
    pub differs_from_etcd: f64,
}

impl ClusterSettings {
    fn draw(seed: u64, rng: &mut Rng, (heartbeat_ns, election_ticks): (u64, u32)) -> ClusterSettings {
        ClusterSettings {
            heartbeat_ns,
            election_ticks,
            lease_checkpoint_ns: draw_lease_checkpoints(&mut Rng::named(seed, "lease checkpoints")),
            auto_compaction: draw_auto_compaction(&mut Rng::named(seed, "auto compaction")),
            integrity: draw_integrity(&mut Rng::named(seed, "integrity")),
            auth_token_ttl_ns: Rng::named(seed, "token ttl").log_between(2 * SECOND, 300 * SECOND),
            orders_elections: false,
            cautious_starts: false,
            objection_wait_ns: 0,
            begins_with_etcd: false,
            differs_from_etcd: 0.0,
            watch_progress_ns: rng.log_between(100 * MS, 20 * SECOND),
        }
    }
}

/// How long a run lasts.
#[derive(Clone, Debug)]
pub struct DurationPlan {
    /// The time of the run that is the time 0 of an incident.
    pub lead_in_ns: u64,
    /// Longest fault phase. It ends earlier when the clients have sent all requests.
    pub fault_phase_ns: u64,
    /// Shortest recovery phase.
    pub recovery_ns_min: u64,
    /// Longest TTL that clients request.
    pub ttl_ns_max: u64,
    /// Longest time for which a step stops a disk or a process.
    pub stalls_ns_max: u64,
    /// Whether a majority must make progress before the other members heal.
    pub heals_majority_first: bool,
}

/// All parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub profile: Profile,
    /// The initial voters, at least one.
    pub members: Vec<MemberPlan>,
    pub membership: MembershipPlan,
    pub wipes: WipePlan,
    pub releases: ReleasePlan,
    pub operators: OperatorPlan,
    pub clocks: ClockPlan,
    pub clients: ClientPlan,
    pub streams: StreamPlan,
    /// `None`: all clients are polite.
    pub greed: Option<GreedPlan>,
    pub leak: Option<LeakPlan>,
    pub timing: Timing,
    pub crashes: Crashes,
    pub network: NetworkPlan,
    pub partitions: PartitionPlan,
    /// Largest error of the members' clock speeds, less than 1.
    pub drift: f64,
    /// The speed of the fastest clock, if a step makes one faster than any drift does. Otherwise 1.
    pub clock_rate_max: f64,
    pub names: MemberNames,
    pub settings: ClusterSettings,
    /// `None`: the run has no users and roles.
    pub auth: Option<AuthPlan>,
    /// The state of a member is hashed every so many turns.
    pub digest_turns: u64,
    pub duration: DurationPlan,
    /// Steps that happen in addition to everything drawn. The fault phase lasts until the last one is done.
    pub script: Vec<ScenarioStep>,
    /// `None`, unless the script was recorded from a run.
    pub recording: Option<Recording>,
    /// The scenario file that the plan comes from, if there is one.
    pub scenario: Option<String>,
    /// The version of that file, or 1.
    pub version: u64,
    /// `None` except in tests of the checks.
    pub planted: Option<PlantedFault>,
    /// Whether a scenario adds random faults that can delay the cluster to those of the profile.
    pub has_added_faults: bool,
}

impl Plan {
    /// The plan of a seed, with a random number of members.
    pub fn draw(seed: u64, profile: Profile) -> Plan {
        let size = draw_size(&mut Rng::named(seed, "size"), profile);
        Plan::draw_sized(seed, profile, size)
    }

    /// The plan of a seed with `size` members.
    pub fn draw_sized(seed: u64, profile: Profile, size: usize) -> Plan {
        let mut plan = Plan::draw_with(seed, profile, size, &Feature::draw(seed, profile, size));
        plan.add_costs();
        plan.order_elections();
        plan.add_lasting_faults();
        plan.add_narrow_moments();
        if plan.settings.begins_with_etcd {
            plan.settings.differs_from_etcd = *Rng::named(seed, "differences").pick(&[0.0, 0.0, 0.3]);
        }
        plan
    }

    /// Like `draw_sized`, without what the black-box checker has no model of: users, automatic compactions, and
    /// skipped revisions.
    pub fn draw_for_blackbox(seed: u64, profile: Profile, size: usize) -> Plan {
        let mut plan = Plan { auth: None, greed: None, ..Plan::draw_sized(seed, profile, size) };
        plan.settings.auto_compaction = None;
        plan.operators.keeps_revisions = true;
        plan.all_members_mut().for_each(|member| member.free_space_ns = None);
        plan
    }

    /// Like `draw_sized`, but work takes no time and there is no feature, unless the profile is about them. The
    /// expectations of scenarios rely on that.
    pub fn draw_for_scenario(seed: u64, profile: Profile, size: usize) -> Plan {
        Plan::draw_with(seed, profile, size, Feature::of_profile(profile).as_slice())
    }

    fn draw_with(seed: u64, profile: Profile, size: usize, features: &[Feature]) -> Plan {
        let mut plan = Plan { profile, ..Plan::draw_faults(seed, Plan::faults_of(seed, profile), size) };
        plan.add_features(features);
        plan.adapt_to_profile();
        plan
    }

    /// The profile whose faults a seed has.
    fn faults_of(seed: u64, profile: Profile) -> Profile {
        if profile == Profile::FromEtcd { from_etcd::draw_faults(seed) } else { profile.faults() }
    }

    fn draw_faults(seed: u64, profile: Profile, size: usize) -> Plan {
        assert!(size > 0, "a cluster has at least one member");
        let rng = &mut Rng::named(seed, "plan");
        let drift = draw_drift(rng, profile);
        let heartbeat_ns = 100 * MS;
        let election_ticks = match profile {
            // Not two: a slightly late heartbeat would start an election, even without faults.
            Profile::Votes => *rng.pick(&[3, 3, 3, 5]),
            _ => *rng.pick(&[10, 10, 10, 5, 3]),
        };
        let clients = rng.between(1, 24);
        let pace_ns = clients * rng.log_between(5 * MS, 40 * MS);
        let election_ns = u64::from(election_ticks) * heartbeat_ns;
        let mut faults = Draw { rng, profile, is_single: size == 1, election_ns };
        let timing = faults.timing();
        let crashes = faults.crashes();
        let network = faults.network();
        let partitions = faults.partitions();
        let mut plan = Plan {
            seed,
            profile,
            members: draw_members(rng, profile, size, drift, election_ns),
            membership: MembershipPlan::none(),
            wipes: WipePlan::none(),
            operators: OperatorPlan::default(),
            releases: ReleasePlan::none(),
            clocks: ClockPlan::draw(seed, profile),
            clients: ClientPlan {
                count: clients as u32,
                ops_max: 1000,
                routing: *rng.pick(&[Routing::Sticky, Routing::Random, Routing::Random, Routing::Leader]),
                keys: rng.log_between(1, 24) as usize,
                think_ns: (pace_ns / 4, pace_ns * 7 / 4),
                timeout_ns: rng.log_between(50 * MS, 20 * SECOND),
                cancels_timed_out: *rng.pick(&[0.0, 0.5, 1.0]),
                reply_lost: *rng.pick(&[0.0, 0.0, 0.02]),
                returns_at_deadline: 0.0,
                value_bytes_min: 0,
                value_bytes_max: rng.log_between(1, 4096),
                mix: Mix::draw(rng),
            },
            streams: draw_streams(rng, profile),
            greed: None,
            leak: None,
            timing,
            crashes,
            network,
            partitions,
            drift,
            clock_rate_max: 1.0,
            names: MemberNames::default(),
            settings: ClusterSettings::draw(seed, rng, (heartbeat_ns, election_ticks)),
            auth: None,
            digest_turns: rng.log_between(200, 5000),
            duration: DurationPlan {
                lead_in_ns: 0,
                fault_phase_ns: 120 * SECOND,
                recovery_ns_min: 0,
                ttl_ns_max: 8 * SECOND,
                stalls_ns_max: 0,
                heals_majority_first: false,
            },
            script: Vec::new(),
            recording: None,
            scenario: None,
            version: 1,
            planted: None,
            has_added_faults: false,
        };
        plan.add_extra_conditions();
        plan
    }

    /// A step must not lose its response at random. Unless the profile has faults, it must not find its member down or
    /// its revision compacted either.
    pub fn leave_faults_to_script(&mut self) {
        self.clients.reply_lost = 0.0;
        if self.profile == Profile::NoFaults {
            self.crashes.restart_ns.1 = self.crashes.restart_ns.1.min(SECOND);
            self.settings.auto_compaction = None;
        }
    }

    /// Settings of member `m`, which is one of the initial members or a later one.
    pub fn member(&self, m: usize) -> &MemberPlan {
        let joining_member = || &self.membership.joining[m - self.members.len()];
        self.members.get(m).unwrap_or_else(joining_member)
    }

    pub fn member_mut(&mut self, m: usize) -> &mut MemberPlan {
        match m.checked_sub(self.members.len()) {
            None => &mut self.members[m],
            Some(joining_member) => &mut self.membership.joining[joining_member],
        }
    }

    /// Members that run etcd wait for random timeouts.
    pub fn orders_elections(&self, m: usize) -> bool {
        self.settings.orders_elections && !self.member(m).runs_etcd
    }

    /// Settings of the initial and the later members.
    pub fn all_members(&self) -> impl Iterator<Item = &MemberPlan> {
        self.members.iter().chain(&self.membership.joining)
    }

    pub fn all_members_mut(&mut self) -> impl Iterator<Item = &mut MemberPlan> {
        self.members.iter_mut().chain(&mut self.membership.joining)
    }

    /// Largest number of members that the run can have.
    pub fn members_max(&self) -> usize {
        self.members.len() + self.membership.joining.len()
    }

    pub fn election_ticks_of(&self, m: usize) -> u32 {
        self.member(m).election_ticks.unwrap_or(u32::MAX).min(self.settings.election_ticks)
    }

    /// The election timeout of a member, by its own clock.
    pub fn election_ns_of(&self, m: usize) -> u64 {
        u64::from(self.election_ticks_of(m)) * self.settings.heartbeat_ns
    }

    /// The longest election timeout in true time, on the slowest clock that the plan allows.
    pub fn election_ns(&self) -> u64 {
        let ns = u64::from(self.settings.election_ticks) * self.settings.heartbeat_ns;
        (ns as f64 / (1.0 - self.drift)) as u64
    }
}

/// Usually three members. A single one only where the profile makes sense without others.
fn draw_size(rng: &mut Rng, profile: Profile) -> usize {
    match profile {
        Profile::Membership => return rng.between(1, 5) as usize,
        Profile::Wipes => return rng.between(3, 5) as usize,
        _ => {}
    }
    let single = match profile {
        Profile::BitRot => 6,
        _ if profile.needs_peers() => 0,
        _ => 3,
    };
    [1, 3, 5, 7][rng.weighted(&[single, 10, 3, 1])]
}

fn draw_lease_checkpoints(rng: &mut Rng) -> Option<u64> {
    *rng.pick(&[None, Some(200 * MS), Some(SECOND), Some(3 * SECOND)])
}

/// Automatic compaction in one seed of four, with retentions shorter than a fault phase.
fn draw_auto_compaction(rng: &mut Rng) -> Option<AutoCompaction> {
    match rng.weighted(&[6, 1, 1]) {
        0 => None,
        1 => Some(AutoCompaction::Periodic { retention_ns: rng.log_between(500 * MS, 20 * SECOND) }),
        _ => Some(AutoCompaction::Revision {
            retention: rng.log_between(1, 200) as i64,
            every_ns: rng.log_between(500 * MS, 20 * SECOND),
        }),
    }
}

/// Integrity checks in about half of the seeds.
fn draw_integrity(rng: &mut Rng) -> IntegrityChecks {
    let mut pause = || rng.chance(0.3).then(|| rng.log_between(200 * MS, 20 * SECOND));
    let periodic_ns = pause();
    let compaction_ns = pause();
    IntegrityChecks { initial: rng.chance(0.2), periodic_ns, compaction_ns }
}

fn draw_drift(rng: &mut Rng, profile: Profile) -> f64 {
    match profile {
        // A leader whose clock runs at a third of the speed notices late that another one was elected.
        Profile::StaleReads => *rng.pick(&[0.0, 0.4, 0.65]),
        Profile::LeaseClocks => *rng.pick(&[0.0, 0.01, 0.05, 0.2]),
        _ => *rng.pick(&[0.0, 0.0, 1e-4, 0.05]),
    }
}

fn draw_members(
    rng: &mut Rng,
    profile: Profile,
    size: usize,
    drift: f64,
    election_ns: u64,
) -> Vec<MemberPlan> {
    let is_unequal = rng.chance(0.3);
    let mut members: Vec<MemberPlan> = Vec::with_capacity(size);
    for _ in 0..size {
        let clock_rate = 1.0 + drift * (2.0 * rng.unit() - 1.0);
        let (limits, layout) = match members.first().filter(|_| !is_unequal) {
            Some(first) => (first.limits.clone(), first.layout),
            None => (draw_limits(rng, profile), draw_layout(rng)),
        };
        let has_quota = profile == Profile::FullDisk && rng.chance(0.5);
        let quota_bytes = has_quota.then(|| rng.log_between(20_000, 2_000_000));
        let disk = Draw { rng, profile, is_single: size == 1, election_ns }.disk();
        members.push(MemberPlan { clock_rate, limits, layout, quota_bytes, ..MemberPlan::plain(disk) });
    }
    members
}

/// Small limits, so that what is rare in production happens often.
fn draw_limits(rng: &mut Rng, profile: Profile) -> Limits {
    let is_tight = matches!(profile, Profile::LaggingMembers | Profile::Auth);
    let tail_bytes = if is_tight { 8 << 10 } else { 1 << 20 };
    Limits {
        work_max: *rng.pick(&[2, 3, 10, 100, 10_000]),
        checkpoint_piece_bytes_max: rng.log_between(512, 1 << 20) as usize,
        checkpoint_log_bytes_min: rng.log_between(64 << 10, 8 << 20),
        log_tail_bytes_max: rng.log_between(1, tail_bytes),
        log_lag_bytes_max: rng.log_between(1, 1 << 20),
        watch_revisions_max: *rng.pick(&[1, 2, 10, 1000]),
        watch_credit_bytes: rng.log_between(1, 1 << 20),
        // Large enough for the entries that a new leader and seven members propose at once when they start.
        proposals_max: *rng.pick(&[8, 5000]),
        committed_max: *rng.pick(&[30, 500, 8192]),
        ..Limits::default()
    }
}

/// Short segments, so that a run fills many.
pub fn draw_layout(rng: &mut Rng) -> LayoutConfig {
    let segment_bytes = 4096 * rng.log_between(4, 128);
    LayoutConfig {
        first_segment_bytes: 4096 * rng.log_between(4, 64),
        segment_bytes,
        spares_max: rng.below(3) as usize,
    }
}

fn draw_streams(rng: &mut Rng, profile: Profile) -> StreamPlan {
    StreamPlan {
        count: rng.below(6) as u32 + if profile == Profile::WatchPartitions { 3 } else { 0 },
        every_ns: (20 * MS, rng.log_between(100 * MS, 4 * SECOND)),
        eager_progress: *rng.pick(&[0.0, 0.1, 0.5]),
        credit_ns: (MS, rng.log_between(5 * MS, 3 * SECOND)),
    }
}
