//! Runs a seed and checks the result; runs many seeds on several threads.

use std::fmt;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::time::Instant;

use crate::checks::history::Checked;
use crate::checks::{self, Violation};
use crate::coverage::Coverage;
use crate::exceptions::Excuses;
use crate::marks::{Mark, Marks};
use crate::pairs::Pairs;
use crate::plan::{Plan, Profile};
use crate::replay;
use crate::rng::derive;
use crate::small::{Keep, Run, SmallWorld};
use crate::threads::{panic_message, processor_count, run_each};
use crate::world::recorded_plan::recorded_plan;
use crate::world::{Counts, RunOutput, World};

/// The numbers of seeds that `cargo test` runs: in the full mix, in the small worlds on madsim, and in all.
pub const FULL_MIX_TEST_SEEDS: u64 = 1100;
pub const SMALL_TEST_SEEDS: u64 = 2200;
pub const TEST_SEEDS: u64 = FULL_MIX_TEST_SEEDS + SMALL_TEST_SEEDS;

/// Smallest percentage of all operations of a set of runs that must be acknowledged. It is not checked for fewer than
/// `CHECKED_SEEDS_MIN` runs, since single runs vary widely.
const ACKNOWLEDGED_PERCENT_MIN: u64 = 60;
const CHECKED_SEEDS_MIN: u64 = 300;

/// Why a seed failed.
#[derive(Clone, Debug)]
pub struct Failure {
    pub seed: u64,
    pub origin: Origin,
    /// Arguments that identify the run on the command line.
    pub arguments: Box<str>,
    pub violation: Box<Violation>,
    pub trace_hash: u64,
    /// A plan whose script contains everything that happened in the run.
    pub recorded_plan: Option<Box<Plan>>,
}

/// What a seed has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Profile(Profile),
    Small(SmallWorld),
}

impl Failure {
    /// Exit code of the tool: 10 failed assertion, 11 safety, 12 no progress or too much work, 13 two runs of a seed
    /// differ.
    pub fn exit_code(&self) -> u8 {
        match self.violation.check {
            "assert" => 10,
            "no_progress" | "busy" | "memory" | "stalled_leader" | "work" => 12,
            "calm_election" | "calm_expiry" | "calm_service" => 12,
            "leftover" | "timeout" => 12,
            "determinism" => 13,
            _ => 11,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { seed, arguments, violation, trace_hash, .. } = self;
        let kind = match self.exit_code() {
            10 => "assert",
            12 => "liveness",
            13 => "determinism",
            _ => "safety",
        };
        let seconds = violation.at.at_ns as f64 / 1e9;
        writeln!(f, "FAIL {kind}/{}  [{}] {}", violation.check, violation.rule, violation.what)?;
        let what = match (arguments.split_once(" --seed"), self.origin) {
            (Some((file, _)), _) if !file.starts_with("--") => format!("scenario {file}"),
            (_, Origin::Profile(profile)) => format!("profile  {}", profile.name()),
            (_, Origin::Small(world)) => format!("world    {}", world.name()),
        };
        writeln!(f, " {what}  seed {seed:#018x}  turn {}  at {seconds:.3}s", violation.at.turn)?;
        let program = program();
        writeln!(f, " replay   {program} replay {arguments}")?;
        writeln!(f, " explain  {program} explain {arguments}")?;
        write!(f, " trace    {trace_hash:016x}")
    }
}

/// How the user calls the simulator, for commands that can be pasted.
pub fn program() -> &'static str {
    if cfg!(madsim) {
        "cargo sim-on-madsim"
    } else if std::env::var_os("CARGO_MANIFEST_DIR").is_some() {
        "cargo sim"
    } else {
        "holdfast-sim"
    }
}

/// Result of a successful seed.
#[derive(Clone, Debug, Default)]
pub struct SeedReport {
    pub counts: Counts,
    pub marks: Marks,
    pub excuses: Excuses,
    pub coverage: Coverage,
    pub pairs: Pairs,
    pub checked: Checked,
    pub replayed: u64,
    pub trace_hash: u64,
}

/// The plan of a seed, with `members` members or with a number drawn from the seed.
pub fn draw(seed: u64, profile: Profile, members: Option<usize>) -> Plan {
    match members {
        Some(members) => Plan::draw_sized(seed, profile, members),
        None => Plan::draw(seed, profile),
    }
}

/// The command line arguments that identify the run of a plan.
pub fn arguments(plan: &Plan) -> String {
    let source = match &plan.scenario {
        Some(file) => file.clone(),
        None => format!("--profile {} --members {}", plan.profile.name(), plan.members.len()),
    };
    let planted = plan.planted.map_or(String::new(), |planted| format!(" --plant {}", planted.name()));
    format!("{source} --seed {:#018x}{planted}", plan.seed)
}

pub fn run_small(
    world: SmallWorld,
    seed: u64,
    keeps_lines: bool,
) -> (Result<SeedReport, Failure>, Vec<String>) {
    let (result, output) = judge_small(world, seed, if keeps_lines { Keep::Lines } else { Keep::Nothing });
    (result, output.trace.into_lines())
}

fn judge_small(world: SmallWorld, seed: u64, keep: Keep) -> (Result<SeedReport, Failure>, RunOutput) {
    let Run { outcome, checked, output } = world.run(seed, keep);
    let trace_hash = output.trace.hash();
    let mut coverage = output.coverage;
    coverage.insert_history(&output.history);

    let result = match outcome {
        Ok(()) => Ok(SeedReport { trace_hash, coverage, checked, ..SeedReport::default() }),
        Err(violation) => Err(Job::Small(world, seed).failure(violation, trace_hash)),
    };
    (result, output)
}

/// Runs one plan. A panic of the core counts as a failure.
pub fn run_plan(plan: Plan, keeps_lines: bool) -> (Result<SeedReport, Failure>, Vec<String>) {
    let (result, output) = run_world(World::new(plan, keeps_lines));
    (result, output.trace.into_lines())
}

/// Runs a world and checks its result. The output is available even after a panic.
pub fn run_world(mut world: World) -> (Result<SeedReport, Failure>, RunOutput) {
    let seed = world.plan().seed;
    let origin = Origin::Profile(world.plan().profile);
    let arguments = arguments(world.plan()).into();
    let panicked = std::panic::catch_unwind(AssertUnwindSafe(|| world.process_events()));
    let output = world.into_outcome();
    let checked =
        panicked.and_then(|()| std::panic::catch_unwind(AssertUnwindSafe(|| check_output(&output, seed))));
    let result = checked.unwrap_or_else(|panic| {
        Err(Violation {
            check: "assert",
            rule: "panic",
            what: panic_message(&*panic),
            at: output.history.end,
        })
    });
    let trace_hash = output.trace.hash();
    let result = result.map_err(|violation| {
        let recorded_plan = Some(Box::new(recorded_plan(&output)));
        Failure { seed, origin, arguments, violation: violation.into(), trace_hash, recorded_plan }
    });
    (result, output)
}

fn check_output(output: &RunOutput, seed: u64) -> Result<SeedReport, Violation> {
    if let Some(violation) = &output.failed {
        return Err(violation.clone());
    }
    let (checked, replayed) = match output.plan.profile {
        // The responses of the member with other data are wrong.
        Profile::Divergence => Default::default(),
        _ => (checks::history::check(&output.history)?, replay::check_digests(&output.history, seed)?),
    };
    let mut marks = output.marks.clone();
    let mut coverage = output.coverage;
    coverage.insert_history(&output.history);
    marks.hit_if(Mark::UnansweredApplied, checked.unanswered_applied > 0);
    marks.hit_if(Mark::UnansweredLost, checked.unanswered_lost > 0);
    let pairs = Pairs::of(&output.plan, &marks);
    let trace_hash = output.trace.hash();
    Ok(SeedReport {
        counts: output.counts,
        marks,
        excuses: output.excuses.clone(),
        coverage,
        pairs,
        checked,
        replayed,
        trace_hash,
    })
}

/// What a runner runs for one number.
pub enum Job {
    Plan(Box<Plan>),
    Small(SmallWorld, u64),
}

impl Job {
    /// A small world or a profile of the full mix, as the seed decides.
    pub fn of_seed(seed: u64) -> Job {
        let plan = || Job::Plan(Box::new(Plan::draw(seed, Profile::of_seed(seed))));
        SmallWorld::of_seed(seed).map_or_else(plan, |world| Job::Small(world, seed))
    }

    pub fn seed(&self) -> u64 {
        match self {
            Job::Plan(plan) => plan.seed,
            Job::Small(_, seed) => *seed,
        }
    }

    /// The command line arguments that identify it.
    pub fn arguments(&self) -> String {
        match self {
            Job::Plan(plan) => arguments(plan),
            Job::Small(world, seed) => format!("--world {} --seed {seed:#018x}", world.name()),
        }
    }

    pub fn run(&self) -> Result<SeedReport, Failure> {
        self.run_with_lines(false).0
    }

    pub fn run_with_lines(&self, keeps_lines: bool) -> (Result<SeedReport, Failure>, Vec<String>) {
        match self {
            Job::Plan(plan) => run_plan((**plan).clone(), keeps_lines),
            Job::Small(world, seed) => run_small(*world, *seed, keeps_lines),
        }
    }

    /// Runs it with a record, from which it can be told and shown.
    pub fn run_recorded(&self) -> (Result<SeedReport, Failure>, RunOutput) {
        match self {
            Job::Plan(plan) => run_world(World::new((**plan).clone(), false).with_record()),
            Job::Small(world, seed) => judge_small(*world, *seed, Keep::Record),
        }
    }

    /// Both traces must be identical.
    pub fn run_twice(&self) -> Result<SeedReport, Failure> {
        let first = self.run()?;
        let second = self.run()?;
        if first.trace_hash == second.trace_hash {
            return Ok(first);
        }

        let what = format!(
            "two runs of one seed have traces {:016x} and {:016x}",
            first.trace_hash, second.trace_hash
        );
        let violation = Violation { check: "determinism", rule: "same-trace", what, at: Default::default() };
        Err(self.failure(violation, second.trace_hash))
    }

    fn failure(&self, violation: Violation, trace_hash: u64) -> Failure {
        let origin = match self {
            Job::Plan(plan) => Origin::Profile(plan.profile),
            Job::Small(world, _) => Origin::Small(*world),
        };
        Failure {
            seed: self.seed(),
            origin,
            arguments: self.arguments().into(),
            violation: Box::new(violation),
            trace_hash,
            recorded_plan: None,
        }
    }
}

/// Which worlds a runner draws.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Worlds {
    /// The full mix and the small worlds, each with its share.
    All,
    FullMix,
    /// The small worlds, each with its share.
    Small,
    Only(SmallWorld),
}

impl Worlds {
    /// The value of `--world` that selects them.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Worlds::All => None,
            Worlds::FullMix => Some("full"),
            Worlds::Small => Some("small"),
            Worlds::Only(world) => Some(world.name()),
        }
    }
}

/// Runs many seeds.
#[derive(Clone, Debug)]
pub struct SeedRunner {
    pub base: u64,
    pub seeds: u64,
    pub jobs: usize,
    pub worlds: Worlds,
    /// `None`: the profile is drawn from each seed.
    pub profile: Option<Profile>,
    /// `None`: the number is drawn from each seed.
    pub members: Option<usize>,
    pub twice: bool,
    /// Stop after this many failures.
    pub failures_max: usize,
    /// No seed starts after this.
    pub until: Option<Instant>,
    /// Called after each seed with the results so far.
    pub progress: Option<fn(&SeedResults)>,
}

/// Results of many seeds.
#[derive(Clone, Debug, Default)]
pub struct SeedResults {
    pub seeds: u64,
    /// Those of small worlds. Of the other figures, only `coverage` and `checked` include them.
    pub small_seeds: u64,
    pub counts: Counts,
    /// For each mark, the number of runs that have hit it.
    pub marks: Marks,
    pub excuses: Excuses,
    pub coverage: Coverage,
    pub pairs: Pairs,
    pub checked: Checked,
    pub replayed: u64,
    /// Each seed with the hash of its trace.
    pub traces: Vec<(u64, u64)>,
    pub failures: Vec<Failure>,
}

impl SeedRunner {
    /// The stored seeds of `cargo test`, on all processors.
    pub fn of_test(worlds: Worlds, seeds: u64) -> SeedRunner {
        SeedRunner {
            base: crate::seeds::base(),
            seeds,
            jobs: processor_count(),
            worlds,
            profile: None,
            members: None,
            twice: false,
            failures_max: 10,
            until: None,
            progress: None,
        }
    }

    /// Runs all seeds on `jobs` threads.
    pub fn run(&self) -> SeedResults {
        self.run_jobs(&|number| self.job(derive(self.base, number)))
    }

    /// What this runner runs for a seed. A profile or a number of members selects the full mix.
    pub fn job(&self, seed: u64) -> Job {
        match self.worlds {
            Worlds::All if self.profile.is_none() && self.members.is_none() => Job::of_seed(seed),
            Worlds::Small => Job::Small(SmallWorld::drawn_from(seed), seed),
            Worlds::Only(world) => Job::Small(world, seed),
            Worlds::All | Worlds::FullMix => {
                let profile = self.profile.unwrap_or_else(|| Profile::of_seed(seed));
                Job::Plan(Box::new(draw(seed, profile, self.members)))
            }
        }
    }

    /// Runs the plan that `plan_of` returns for each number, on `jobs` threads.
    pub fn run_plans(&self, plan_of: &(dyn Fn(u64) -> Plan + Sync)) -> SeedResults {
        self.run_jobs(&|number| Job::Plan(Box::new(plan_of(number))))
    }

    fn run_jobs(&self, job_of: &(dyn Fn(u64) -> Job + Sync)) -> SeedResults {
        let numbers = (0..self.seeds).take_while(|_| self.until.is_none_or(|until| Instant::now() < until));
        let run = |number| {
            let job = job_of(number);
            let is_small = matches!(job, Job::Small(..));
            (job.seed(), is_small, if self.twice { job.run_twice() } else { job.run() })
        };
        let mut results = SeedResults::default();
        run_each(self.jobs, numbers, run, |(seed, is_small, result)| {
            results.seeds += 1;
            results.small_seeds += u64::from(is_small);
            results.traces.push((seed, trace_hash_of(&result)));
            match result {
                Ok(report) => results.add(&report),
                Err(failure) => results.failures.push(failure),
            }
            if let Some(progress) = self.progress {
                progress(&results);
            }
            if results.failures.len() < self.failures_max {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        results.failures.sort_by_key(|failure| failure.seed);
        results.traces.sort_unstable();
        results
    }
}

fn trace_hash_of(result: &Result<SeedReport, Failure>) -> u64 {
    match result {
        Ok(report) => report.trace_hash,
        Err(failure) => failure.trace_hash,
    }
}

impl SeedResults {
    fn add(&mut self, report: &SeedReport) {
        self.counts.add(&report.counts);
        self.marks.count_run(&report.marks);
        self.excuses.add(&report.excuses);
        self.pairs.add(&report.pairs);
        self.coverage.add(&report.coverage);
        self.checked.add(&report.checked);
        self.replayed += report.replayed;
    }

    /// Adds the results of other seeds.
    pub fn merge(&mut self, other: SeedResults) {
        self.seeds += other.seeds;
        self.small_seeds += other.small_seeds;
        self.counts.add(&other.counts);
        self.marks.add(&other.marks);
        self.coverage.add(&other.coverage);
        self.excuses.add(&other.excuses);
        self.pairs.add(&other.pairs);
        self.checked.add(&other.checked);
        self.replayed += other.replayed;
        self.traces.extend(other.traces);
        self.failures.extend(other.failures);
    }

    /// An error message if too few operations of a set of runs were acknowledged, so that the runs prove little.
    pub fn lack_of_acknowledgements(&self) -> Option<String> {
        // Denied requests count too.
        let Counts { ops, acknowledged, denied, .. } = self.counts;
        let handled = acknowledged + denied;
        let seeds = self.seeds - self.small_seeds;
        (seeds >= CHECKED_SEEDS_MIN && handled * 100 < ops * ACKNOWLEDGED_PERCENT_MIN).then(|| {
            let percent = handled as f64 * 100.0 / ops as f64;
            format!(
                "FAIL liveness/acknowledged  {percent:.1} % of {ops} operations in {seeds} seeds were acknowledged \
                 or denied, at least {ACKNOWLEDGED_PERCENT_MIN} % are required"
            )
        })
    }

    /// The last line of the output.
    pub fn summary(&self, wall_s: f64) -> String {
        if self.seeds > 0 && self.seeds == self.small_seeds {
            return format!(
                "seeds={0} failed={1} reads_checked={2} events={3} wall_s={wall_s:.1} small={0}",
                self.seeds,
                self.failures.len(),
                self.checked.reads,
                self.checked.events,
            );
        }

        let counts = &self.counts;
        let checked = &self.checked;
        format!(
            "seeds={} failed={} ops={} acked={} reads_checked={} events={} faults={} \
             simulated_s={:.0} wall_s={wall_s:.1} marks_missing={} small={}",
            self.seeds,
            self.failures.len(),
            counts.ops,
            counts.acknowledged,
            checked.reads,
            checked.events,
            counts.faults,
            counts.virtual_ns as f64 / 1e9,
            self.marks.missing().count(),
            self.small_seeds,
        )
    }
}
