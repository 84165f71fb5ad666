//! `why`: finds the cause of what happens in a run, and tests it with other seeds.

use std::process::ExitCode;

use holdfast_incident::scenario::IncidentKind;
use holdfast_sim::plan::Plan;
use holdfast_sim::rng::derive;
use holdfast_sim::run::run_world;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::Variation;
use holdfast_sim::threads::{map, processor_count};
use holdfast_sim::world::recorded_plan::recorded_plan;
use holdfast_sim::world::{RunOutput, World};
use holdfast_sim_tools::answer::Answer;
use holdfast_sim_tools::experiment::{Experiment, Fault, Rerun, Symptom, Trial, has_random_faults};
use holdfast_sim_tools::findings::locks;
use holdfast_sim_tools::incident::advice::{Advice, recommend};
use holdfast_sim_tools::incident::{ask_members, clock_warning};
use holdfast_sim_tools::remedy::sufficient_ttl_s;

use super::{Seed, refuse};

/// With more faults than this, only those of the cause are tested with other seeds.
const FAULTS_MAX: usize = 10;

/// If a fault makes no difference to so many seeds, many others are not worth their time.
const SAMPLE_SEEDS: usize = 10;

#[derive(clap::Args)]
pub struct Why {
    #[command(flatten)]
    seed: Seed,
    /// Number of seeds with which a scenario is repeated.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    seeds: u64,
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
            clock_warning(&output).inspect(|warning| println!("{warning}"));
        }

        // A recorded plan means something else with another seed.
        let Some(path) = self.seed.scenario.as_ref().filter(|_| output.plan.recording.is_none()) else {
            return Ok(());
        };
        let scenario = Scenario::read(path).map_err(|error| error.to_string())?;
        let experiment = Experiment::new(&output, symptom);

        let faults = Some(experiment.faults()).filter(|all| all.len() <= FAULTS_MAX).unwrap_or(answer.cause);
        let reruns = self.repeat(&scenario, &output.plan, &experiment);
        println!("\nWith {} of {} seeds, {}.", reruns.len(), self.seeds, symptom.event(&output));

        faults.iter().for_each(|fault| print_without(fault, &reruns));
        print_fence(&output, symptom, &reruns);
        self.print_ttl(&scenario, &reruns)
    }

    /// Offers only a TTL that has helped in every run. For a lost lock of an incident, it is the one of `incident`.
    fn print_ttl(&self, scenario: &Scenario, reruns: &[Rerun]) -> Result<(), String> {
        let Some(ttl_s_max) = reruns[0].ttl_s_max() else { return Ok(()) };

        if scenario.incident.as_ref().is_some_and(|table| table.kind == IncidentKind::LostLock) {
            match recommend(scenario, IncidentKind::LostLock, self.seeds)
                .map_err(|failure| failure.to_string())?
            {
                Some(Advice { variation: Variation { ttl_s: Some(ttl_s), .. }, run_count }) => println!(
                    "With a TTL of {ttl_s} s, it happens in none of {run_count} runs, even if the fault begins just \
                     before a renewal."
                ),
                _ => println!("No TTL helps, not even one that is far longer than the incident."),
            }
            return Ok(());
        }

        match sufficient_ttl_s(reruns) {
            Some(ttl_s) => {
                println!(
                    "With a TTL of {ttl_s} s, it happens with 0 of them, and nothing else is lost instead."
                )
            }
            None => println!("No TTL of up to {ttl_s_max} s helps with all of them."),
        }
        Ok(())
    }

    /// The runs of all seeds in which the same happens. The original one comes first.
    fn repeat(&self, scenario: &Scenario, plan: &Plan, original: &Experiment<'_>) -> Vec<Rerun> {
        let (symptom, first) = (original.symptom(), original.rerun());
        let others = map(processor_count(), 1..self.seeds, |number| {
            let output = symptom
                .reproduce(Plan { planted: plan.planted, ..scenario.plan(derive(plan.seed, number)) })?;
            let rerun = Experiment::new(&output, symptom).rerun().clone();
            rerun.is_like(first).then_some(rerun)
        });
        [first.clone()].into_iter().chain(others.into_iter().flatten()).collect()
    }
}

/// How many runs have the same failure after a change, and how many have another one.
fn count(reruns: &[Rerun], change: impl Fn(&Rerun) -> Trial + Sync) -> [usize; 2] {
    let trials = map(processor_count(), reruns.iter(), change);
    [Trial::Same, Trial::OtherFailure].map(|wanted| trials.iter().filter(|trial| **trial == wanted).count())
}

fn print_without(fault: &Fault, reruns: &[Rerun]) {
    let Fault { line, text, .. } = fault;
    let without = |rerun: &Rerun| rerun.without(std::slice::from_ref(fault));
    let (sample, rest) = reruns.split_at(reruns.len().min(SAMPLE_SEEDS));

    let [mut same, mut other] = count(sample, without);
    if same == sample.len() && rest.len() > SAMPLE_SEEDS {
        return println!("Without line {line}, it happens with all of the first {same} of them: {text}.");
    }

    let [further_same, further_other] = count(rest, without);
    same += further_same;
    other += further_other;
    println!("Without line {line}, it happens with {same} of them: {text}.");
    if other > 0 {
        println!("  With {other} of them, a step fails or a lock or lease is lost in another way.");
    }
}

/// Tries a fence if a write without the lock has failed a step.
fn print_fence(output: &RunOutput, symptom: Symptom, reruns: &[Rerun]) {
    let mut stale_writes = output.holders.iter().flat_map(|holder| locks::stale_writes(output, holder));
    if matches!(symptom, Symptom::FailedStep(_)) && stale_writes.any(|write| write.is_accepted) {
        match count(reruns, Rerun::with_fence) {
            [0, 0] => println!("With `fenced=true`, it happens with 0 of them."),
            [same, other] => println!("With `fenced=true`, {} of them still fail.", same + other),
        }
    }
}
