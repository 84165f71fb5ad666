//! `why`: finds the cause of what happens in a run, and tests it with other seeds.

use std::process::ExitCode;

use holdfast_sim::plan::Plan;
use holdfast_sim::rng::derive;
use holdfast_sim::run::run_world;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::threads::{map, processor_count};
use holdfast_sim::world::World;
use holdfast_sim::world::recorded_plan::recorded_plan;
use holdfast_sim_tools::answer::Answer;
use holdfast_sim_tools::experiment::{Experiment, Fault, Symptom, has_random_faults};
use holdfast_sim_tools::incident::ask_members;

use super::{Seed, refuse};

/// With more faults than this, only those of the cause are tested with other seeds.
const FAULTS_MAX: usize = 10;

#[derive(clap::Args)]
pub struct Why {
    #[command(flatten)]
    seed: Seed,
    /// Number of seeds with which a scenario is repeated.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    seeds: u64,
}

/// A change of the scenario.
enum Change {
    Without(Fault),
    TtlSeconds(i64),
}

impl Why {
    /// Exit code 0: the answer is printed, even if the run fails; 2: invalid arguments, or no answer.
    pub fn run(&self) -> ExitCode {
        self.print_answer().map_or_else(|why| refuse(&why), |()| ExitCode::SUCCESS)
    }

    fn print_answer(&self) -> Result<(), String> {
        let (mut result, mut output) = run_world(World::new(self.seed.plan()?, false));
        if has_random_faults(&output.plan) {
            // Only a fault that has a step can be left out.
            let original = result;
            (result, output) = run_world(World::new(recorded_plan(&output), false));
            if let (Err(failure), Ok(_)) = (original, &result) {
                return Err(format!(
                    "the cause of this failure cannot be searched among random faults:\n{failure}"
                ));
            }
        }

        let failure = result.as_ref().err();
        let answer = Answer::thorough(&output, failure);
        println!("{answer}");
        let Some(symptom) = Symptom::of(&output, failure) else {
            return Ok(());
        };

        if let Some(of_members) = ask_members(&output, symptom) {
            println!("\nFrom what the members have recorded, `holdfastctl why` would answer:");
            of_members.sentences.iter().for_each(|sentence| println!("  {sentence}"));
        }

        // A recorded plan means something else with another seed.
        let Some(path) = self.seed.scenario.as_ref().filter(|_| output.plan.recording.is_none()) else {
            return Ok(());
        };
        let scenario = Scenario::read(path).map_err(|error| error.to_string())?;
        let experiment = Experiment::new(&output, symptom);

        let faults = Some(experiment.faults()).filter(|all| all.len() <= FAULTS_MAX).unwrap_or(answer.cause);
        let ttl = experiment.sufficient_ttl_s().map(Change::TtlSeconds);
        let changes: Vec<Change> = faults.into_iter().map(Change::Without).chain(ttl).collect();
        self.print_experiments(&scenario, &output.plan, symptom, &changes);
        Ok(())
    }

    fn print_experiments(&self, scenario: &Scenario, first: &Plan, symptom: Symptom, changes: &[Change]) {
        let try_changes = |seed| {
            let output = symptom.reproduce(Plan { planted: first.planted, ..scenario.plan(seed) })?;
            let experiment = Experiment::new(&output, symptom);
            let persists = |change: &Change| match change {
                Change::Without(fault) => experiment.persists_without(std::slice::from_ref(fault)),
                Change::TtlSeconds(ttl_s) => experiment.persists_with_ttl(*ttl_s),
            };
            Some(changes.iter().map(persists).collect())
        };
        let seeds = (1..self.seeds).map(|number| derive(first.seed, number)).chain([first.seed]);
        let results: Vec<Vec<bool>> =
            map(processor_count(), seeds, try_changes).into_iter().flatten().collect();

        println!("\nWhat the first sentence says happens with {} of {} seeds.", results.len(), self.seeds);
        for (column, change) in changes.iter().enumerate() {
            let count = results.iter().filter(|persists| persists[column]).count();
            match change {
                Change::Without(Fault { line, text, .. }) => {
                    println!("Without line {line}, it happens with {count} of them: {text}.");
                }
                Change::TtlSeconds(ttl_s) => {
                    println!("With a TTL of {ttl_s} s, it happens with {count} of them.")
                }
            }
        }
    }
}
