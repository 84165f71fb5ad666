//! The demonstration: a split brain described line by line, and a planted bug that a search over seeds finds.

use holdfast_sim::plan::{Plan, PlantedFault, Profile};
use holdfast_sim::rng::derive;
use holdfast_sim::run::{Failure, SeedReport, arguments, program, run_plan, run_world};
use holdfast_sim::world::{RunOutput, World};

use crate::explain::{Page, Subject, Window};
use crate::guide;
use crate::story::describe_run;

/// The scenario of the guide that is shown.
pub const SCENARIO: &str = "two-clusters";

/// The planted bug: a follower's read uses the read index of an earlier one, as in etcd's issue #20418.
pub const PLANTED: PlantedFault = PlantedFault::StaleReadIndex;
/// Number from which the seeds are derived, and how many are tried at most.
const BASE: u64 = 103;
const SEEDS_MAX: u64 = 2000;

/// A scenario that was run.
pub struct DemoRun {
    pub about: String,
    pub report: SeedReport,
    pub lines: Vec<String>,
    pub page: Page,
}

/// Runs the scenario. Errors: the failure as text.
pub fn split_brain(seed: u64) -> Result<DemoRun, String> {
    let scenario = guide::find(SCENARIO).expect("it is in the guide");
    let (result, output, page) = run_with_page(scenario.plan(seed))?;
    let report = result.map_err(|failure| failure.to_string())?;
    let lines = describe_run(&output);
    Ok(DemoRun { about: scenario.about, report, lines, page })
}

/// A planted bug that was found.
pub struct DetectedBug {
    /// Number of seeds that it took.
    pub seeds: u64,
    pub failure: Failure,
    /// The failure of a second run with the same seed.
    pub repeated: Failure,
    pub page: Page,
}

/// Runs seeds until one finds the planted bug. Errors: none does, or the failure does not repeat.
pub fn find_planted_bug() -> Result<DetectedBug, String> {
    for n in 0..SEEDS_MAX {
        let plan = plan_with_bug(derive(BASE, n));
        let Err(failure) = run_plan(plan.clone(), false).0 else { continue };
        let (result, _, page) = run_with_page(plan)?;
        let repeated = result.err().ok_or("the failure did not repeat")?;
        return Ok(DetectedBug { seeds: n + 1, failure, repeated, page });
    }
    Err(format!("{} was not found in {SEEDS_MAX} seeds", PLANTED.name()))
}

fn plan_with_bug(seed: u64) -> Plan {
    Plan { planted: Some(PLANTED), ..Plan::draw_sized(seed, Profile::LeaderIsolation, 3) }
}

fn run_with_page(plan: Plan) -> Result<(Result<SeedReport, Failure>, RunOutput, Page), String> {
    let arguments = arguments(&plan);
    let (result, output) = run_world(World::new(plan, false).with_record());
    let replay = format!("{program} replay {arguments}", program = program());
    let subject = Subject { about: arguments, failure: result.as_ref().err(), output: &output, replay };
    let page = subject.page(Window::default())?;
    Ok((result, output, page))
}
