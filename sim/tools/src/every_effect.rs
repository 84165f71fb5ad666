//! Crashes at every effect: short scenarios, each run once for every point at which a member can crash.
//!
//! Crash points are after each effect that the member's server has performed, after each operation of its disk, and in
//! the middle of each flush. Up to the crash a run equals the run without a crash, so that run gives the number of
//! points. Each point is tried with each kind of data loss.

use std::fmt;

use holdfast_scenarios::{Action, MemberGroup, MemberRef, ScenarioStep, When, named_enum};
use holdfast_sim::plan::{CrashPoint, MS, Plan, Profile};
use holdfast_sim::run::{Failure, run_plan, run_world};
use holdfast_sim::threads;
use holdfast_sim::workload::Mix;
use holdfast_sim::world::World;

/// Cluster size in all scenarios.
const SIZE: usize = 3;

named_enum! {
    /// What the cluster does while a member crashes.
    pub enum EffectScenario {
        Put = "put",
        Txn = "txn",
        Lease = "lease",
        Compaction = "compaction",
        /// Writes checkpoints and reclaims the log before them.
        Checkpoint = "checkpoint",
        /// Values are so large that a few of them fill a segment of the log.
        Rotation = "rotation",
        /// A member that was cut off receives a snapshot.
        Snapshot = "snapshot",
    }
}

named_enum! {
    /// What a crash loses of the data that was not flushed.
    pub enum Loss {
        /// Nothing: the process is killed, but its machine keeps running.
        Killed = "killed",
        Nothing = "nothing",
        All = "all",
        /// A power loss keeps a head, random sectors, or a tail.
        Tail = "tail",
        Random = "random",
        Head = "head",
    }
}

impl EffectScenario {
    /// The plan of the scenario without a crash.
    pub fn plan(self, seed: u64) -> Plan {
        let mut plan = Plan::draw_sized(seed, Profile::NoFaults, SIZE);
        plan.clients.count = 2;
        plan.clients.think_ns = (5 * MS, 20 * MS);
        plan.clients.timeout_ns = 2_000 * MS;
        (plan.clients.ops_max, plan.streams.count) = (12, 1);
        (plan.clients.keys, plan.clients.value_bytes_min, plan.clients.value_bytes_max) = (4, 1, 64);
        plan.timing.turn_ns = (0, MS);
        plan.crashes.restart_ns = (MS, 50 * MS);
        for member in &mut plan.members {
            member.limits.work_max = 10;
            member.disk.sync_ns = (MS, 5 * MS);
            member.disk.torn = 0.3;
        }
        plan.clients.mix = match self {
            EffectScenario::Txn => Mix::register(),
            EffectScenario::Lease => Mix::lease(),
            _ => Mix::puts(),
        };
        match self {
            EffectScenario::Put | EffectScenario::Txn | EffectScenario::Lease => {}
            EffectScenario::Compaction => plan.clients.mix.add(&Mix::compact()),
            EffectScenario::Checkpoint => {
                write_much(&mut plan, 30, 1024, |limits| limits.checkpoint_log_bytes_min = 4096)
            }
            EffectScenario::Rotation => {
                write_much(&mut plan, 16, 8192, |_| {});
                for member in &mut plan.members {
                    (member.layout.first_segment_bytes, member.layout.segment_bytes) = (16 << 10, 16 << 10);
                }
            }
            EffectScenario::Snapshot => {
                write_much(&mut plan, 40, 512, |limits| {
                    (limits.log_tail_bytes_max, limits.log_lag_bytes_max) = (1, 1);
                    limits.checkpoint_piece_bytes_max = 2048;
                });
                plan.script = cut_off(SIZE - 1);
            }
        }
        plan
    }
}

fn write_much(plan: &mut Plan, ops: u64, bytes: u64, change: impl Fn(&mut holdfast_core::boundary::Limits)) {
    (plan.clients.ops_max, plan.clients.value_bytes_min, plan.clients.value_bytes_max) =
        (ops, bytes / 2, bytes);
    plan.members.iter_mut().for_each(|member| change(&mut member.limits));
}

/// Steps that cut a member off for a while, and then give it 1.5 seconds to catch up.
fn cut_off(member: usize) -> Vec<ScenarioStep> {
    let step = |after_ns, action| ScenarioStep { when: When::After(after_ns), action, name: None, line: 0 };
    let (from, to) = (MemberGroup::Of(vec![MemberRef::Number(member)]), MemberGroup::Rest);
    vec![
        step(50 * MS, Action::Cut { from, to, both: true }),
        step(3_500 * MS, Action::Heal(None)),
        step(1_500 * MS, Action::Wait),
    ]
}

impl Loss {
    /// Weights for `DiskFaults::loss`.
    fn weights(self) -> [u32; 5] {
        match self {
            Loss::Killed | Loss::Nothing => [1, 0, 0, 0, 0],
            Loss::All => [0, 1, 0, 0, 0],
            Loss::Tail => [0, 0, 1, 0, 0],
            Loss::Random => [0, 0, 0, 1, 0],
            Loss::Head => [0, 0, 0, 0, 1],
        }
    }
}

/// A scenario with one crash.
#[derive(Clone, Copy, Debug)]
pub struct Variant {
    pub scenario: EffectScenario,
    pub seed: u64,
    pub member: usize,
    pub point: u64,
    pub loss: Loss,
}

impl Variant {
    pub fn plan(&self) -> Plan {
        let Variant { scenario, seed, member, point, loss } = *self;
        let mut plan = scenario.plan(seed);
        plan.member_mut(member).disk.loss = loss.weights();
        plan.crashes.exactly = Some(CrashPoint { member, index: point, is_power: loss != Loss::Killed });
        plan
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Variant { scenario, seed, member, point, loss } = self;
        write!(
            f,
            "--scenario {} --seed {seed:#x} --member {member} --point {point} --loss {}",
            scenario.name(),
            loss.name()
        )
    }
}

/// Results of all variants of some scenarios.
#[derive(Debug, Default)]
pub struct VariantResults {
    /// Crash points in all scenarios, and variants that were run.
    pub points: u64,
    pub variants: u64,
    /// Variants in which the member crashed and was restarted.
    pub crashes: u64,
    pub snapshots: u64,
    pub checkpoints: u64,
    pub failures: Vec<(Variant, Failure)>,
}

/// Runs every `step`-th variant of these scenarios on `jobs` threads.
pub fn run_all(scenarios: &[EffectScenario], seed: u64, step: usize, jobs: usize) -> VariantResults {
    let mut results = VariantResults::default();
    let mut variants = Vec::new();
    for &scenario in scenarios {
        let (result, output) = run_world(World::new(scenario.plan(seed), false));
        let first = Variant { scenario, seed, member: 0, point: u64::MAX, loss: Loss::Killed };
        results.failures.extend(result.err().map(|failure| (first, failure)));
        for (member, points) in output.crash_points.iter().enumerate() {
            results.points += points;
            for point in 0..*points {
                variants.extend(Loss::ALL.map(|loss| Variant { scenario, seed, member, point, loss }));
            }
        }
    }
    let chosen = variants.into_iter().step_by(step.max(1));
    let run = |variant: Variant| (variant, run_plan(variant.plan(), false).0);
    for (variant, result) in threads::map(jobs, chosen, run) {
        results.take(variant, result);
    }
    results
}

impl VariantResults {
    fn take(&mut self, variant: Variant, result: Result<holdfast_sim::run::SeedReport, Failure>) {
        self.variants += 1;
        match result {
            Ok(report) => {
                // All members lose power once more at the end of each run.
                self.crashes += u64::from(report.counts.crashes > SIZE as u64);
                self.snapshots += report.marks.of(holdfast_sim::marks::Mark::SnapshotInstalled);
                self.checkpoints += report.counts.checkpoints;
            }
            Err(failure) => self.failures.push((variant, failure)),
        }
    }

    /// The last line of the output.
    pub fn summary(&self, wall_s: f64) -> String {
        let VariantResults { points, variants, crashes, snapshots, checkpoints, failures } = self;
        format!(
            "places={points} variants={variants} failed={} crashes={crashes} snapshots={snapshots} \
             checkpoints={checkpoints} wall_s={wall_s:.1}",
            failures.len()
        )
    }
}
