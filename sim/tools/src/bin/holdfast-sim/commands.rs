//! The subcommands, and the arguments that several of them share.

mod check_determinism;
mod corpus;
mod crash_states;
mod demo;
mod every_effect;
mod explain;
mod failures;
mod force_clauses;
mod history;
mod mutants;
mod replay;
mod run;
mod scenarios;
mod shrink;
mod stats;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use holdfast_sim::plan::{Plan, PlantedFault, Profile};
use holdfast_sim::rng::parse_seed;
use holdfast_sim::scenario::Scenario;

/// Simulation of the Holdfast core, ring 1.
#[derive(Parser)]
#[command(name = "holdfast-sim")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Describe a split brain line by line, then find, replay and shrink a planted bug.
    Demo(demo::Demo),
    /// Run many seeds, of the given scenarios or of random faults.
    Run(run::Many),
    /// Run many seeds in two processes and check that their traces are equal.
    #[command(alias = "twice")]
    CheckDeterminism(check_determinism::CheckDeterminism),
    /// The second process of `check-determinism`.
    #[command(hide = true)]
    Traces(run::Many),
    /// Run one seed and print what happened.
    Replay(replay::Replay),
    /// Run one seed and write an HTML page that shows what happened, turn by turn.
    Explain(explain::Explain),
    /// Turn a failing run into a small plan that fails the same check.
    Shrink(shrink::ShrinkArgs),
    /// Print what earlier runs in this folder covered, commit by commit.
    Stats(stats::Stats),
    /// Plant known bugs one by one in a copy of the tree, and check that seeds find them.
    Mutants(mutants::Mutants),
    /// The second process of `mutants --checks`.
    #[command(hide = true)]
    ForceClauses(force_clauses::ForceClauses),
    /// Run one seed and print what its clients saw, in the format of another checker.
    History(history::History),
    /// Check recovery on many crash states of log and checkpoints.
    CrashStates(crash_states::CrashStates),
    /// Run short scenarios with a crash at every effect of every member.
    CrashAtEveryEffect(every_effect::CrashAtEveryEffect),
}

pub fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Demo(demo) => demo.run(),
        Command::Run(many) => many.run(),
        Command::CheckDeterminism(check) => check.run(),
        Command::Traces(many) => check_determinism::print_traces(&many),
        Command::Replay(replay) => replay.run(),
        Command::Explain(explain) => explain.run(),
        Command::Shrink(shrink) => shrink.run(),
        Command::Stats(stats) => stats.run(),
        Command::Mutants(mutants) => mutants.run(),
        Command::ForceClauses(clauses) => clauses.run(),
        Command::History(history) => history.run(),
        Command::CrashStates(states) => states.run(),
        Command::CrashAtEveryEffect(effects) => effects.run(),
    }
}

/// Identifies a run of ring 1.
#[derive(clap::Args)]
struct Seed {
    /// A scenario file; without it the run has random faults.
    scenario: Option<PathBuf>,
    /// Decimal, or hexadecimal with 0x. Default: the seed in the scenario file.
    #[arg(long, value_parser = parse_seed)]
    seed: Option<u64>,
    /// Profile; default: drawn from the seed.
    #[arg(long, value_parser = parse_profile, conflicts_with = "scenario")]
    profile: Option<Profile>,
    /// Number of members; default: drawn from the seed.
    #[arg(long, conflicts_with = "scenario")]
    members: Option<usize>,
    /// A fault that a check must detect.
    #[arg(long, value_name = "FAULT", value_parser = parse_planted_fault)]
    plant: Option<PlantedFault>,
}

impl Seed {
    /// Errors: the scenario file is invalid, or there is no seed.
    fn plan(&self) -> Result<Plan, String> {
        let scenario = self.scenario.as_deref().map(Scenario::read).transpose();
        let scenario = scenario.map_err(|error| error.to_string())?;
        scenario.iter().for_each(failures::warn_about_commit);
        let own = scenario.as_ref().and_then(|scenario| scenario.seed);
        let seed = self.seed.or(own).ok_or("--seed is required")?;
        let plan = match scenario {
            Some(scenario) => scenario.plan(seed),
            None => {
                let profile = self.profile.unwrap_or_else(|| Profile::of_seed(seed));
                holdfast_sim::run::draw(seed, profile, self.members)
            }
        };
        Ok(Plan { planted: self.plant, ..plan })
    }
}

/// Prints an error of the user's input, and returns exit code 2.
fn refuse(why: &str) -> ExitCode {
    eprintln!("holdfast-sim: {why}");
    ExitCode::from(2)
}

fn parse_profile(text: &str) -> Result<Profile, String> {
    Profile::by_name(text).ok_or_else(|| {
        let names: Vec<&str> = Profile::ALL.iter().map(|profile| profile.name()).collect();
        format!("one of {}", names.join(", "))
    })
}

fn parse_planted_fault(text: &str) -> Result<PlantedFault, String> {
    PlantedFault::by_name(text).ok_or_else(|| {
        let names: Vec<&str> = PlantedFault::ALL.iter().map(|planted| planted.name()).collect();
        format!("one of {}", names.join(", "))
    })
}
