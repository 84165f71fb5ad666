//! `run` and `check-determinism` for scenario files.

use std::process::ExitCode;
use std::time::Instant;

use holdfast_sim::run::{SeedResults, run_world};
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::runner::ScenarioRunner;
use holdfast_sim::world::World;
use holdfast_sim_tools::answer::Answer;

use super::run::Many;
use super::{failures, refuse};

/// Default number of seeds for each scenario.
const SEEDS: u64 = 100;

/// Runs scenario files. Exit code: that of the first failure; 12 if a scenario does not hit its marks; 2 if a file is
/// invalid.
pub fn run(many: &Many, is_repeated: bool) -> ExitCode {
    let start = Instant::now();
    let scenarios: Result<Vec<Scenario>, _> =
        many.scenarios.iter().map(|path| Scenario::read(path)).collect();
    let scenarios = match scenarios {
        Ok(scenarios) => scenarios,
        Err(error) => return refuse(&error.to_string()),
    };
    let mut all = SeedResults::default();
    let mut code = 0;
    for scenario in &scenarios {
        let runner = ScenarioRunner {
            scenario,
            base: many.from,
            seeds: many.seeds.unwrap_or(SEEDS),
            jobs: many.jobs,
            twice: is_repeated,
            failures_max: many.failures,
        };
        failures::warn_about_commit(scenario);
        let results = runner.run();
        if let Some(first) = results.failures.first() {
            let (result, output) = run_world(World::new(scenario.plan(first.seed), false));
            result.err().iter().for_each(|failure| println!("{}\n", Answer::of(&output, Some(failure))));
        }
        for failure in &results.failures {
            failures::report(failure);
            code = if code == 0 { failure.exit_code() } else { code };
        }
        if results.failures.is_empty() {
            failures::report_passed(scenario);
        }
        let marks_not_hit = runner.unhit(&results);
        if !marks_not_hit.is_empty() && results.failures.is_empty() {
            println!("FAIL marks  {}: no seed hit {marks_not_hit:?}", scenario.path.display());
            code = if code == 0 { 12 } else { code };
        }
        all.merge(results);
    }
    println!("{}", all.summary(start.elapsed().as_secs_f64()));
    ExitCode::from(code)
}
