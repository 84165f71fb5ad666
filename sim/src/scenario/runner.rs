//! Runs many seeds of one scenario.

use super::Scenario;
use crate::marks::Mark;
use crate::rng::derive;
use crate::run::{SeedResults, SeedRunner, Worlds};

#[derive(Clone, Debug)]
pub struct ScenarioRunner<'a> {
    pub scenario: &'a Scenario,
    pub base: u64,
    /// How many; a scenario with a fixed seed runs only that one.
    pub seeds: u64,
    pub jobs: usize,
    pub twice: bool,
    /// Stop after this many failures.
    pub failures_max: usize,
}

impl ScenarioRunner<'_> {
    /// Runs the seeds on `jobs` threads.
    pub fn run(&self) -> SeedResults {
        let ScenarioRunner { scenario, base, jobs, twice, failures_max, .. } = *self;
        let seeds = if scenario.seed.is_some() { 1 } else { self.seeds };
        let runner = SeedRunner {
            worlds: Worlds::FullMix,
            base,
            seeds,
            jobs,
            profile: None,
            members: None,
            twice,
            failures_max,
            until: None,
            progress: None,
        };
        runner.run_plans(&|number| scenario.plan(scenario.seed.unwrap_or_else(|| derive(base, number))))
    }

    /// Marks that the scenario requires and no seed has hit.
    pub fn unhit(&self, results: &SeedResults) -> Vec<Mark> {
        self.scenario.hits.iter().copied().filter(|mark| results.marks.of(*mark) == 0).collect()
    }
}
