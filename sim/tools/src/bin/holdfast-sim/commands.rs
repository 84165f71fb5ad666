//! The subcommands, and the arguments that several of them share.

mod check_determinism;
mod crash_states;
mod demo;
mod every_effect;
mod exceptions;
mod explain;
mod failures;
mod help;
mod history;
mod incident;
mod inspect;
mod mutants;
mod new;
mod recording;
mod replay;
mod run;
mod scenarios;
mod shrink;
mod story;
mod why;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use holdfast_sim::plan::{Plan, PlantedFault, Profile};
use holdfast_sim::rng::parse_seed;
use holdfast_sim::run::{Job, Worlds, program};
use holdfast_sim::scenario::Scenario;
use holdfast_sim::small::SmallWorld;

/// Runs clusters of the Holdfast core on a simulated network, disk and clock (ring 1). See docs/use/replay.md.
#[derive(Parser)]
#[command(name = "holdfast-sim", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Explain a split brain, then find, replay and shrink a planted bug.
    Demo(demo::Demo),
    /// Write out a short scenario to begin with.
    New(new::New),
    /// Replay an incident of a real cluster, as it was or with other settings.
    Incident(incident::IncidentArgs),
    /// Run a real member again with its recorded inputs, and compare each turn.
    Recording(recording::Recording),
    /// Run one seed and tell what happens in a few lines.
    Story(story::Story),
    /// Find the cause of what happens in a run, by running it without each fault.
    Why(why::Why),
    /// Print the logs, keys, leases, clocks and links of all members at a moment of a run.
    Inspect(inspect::Inspect),
    /// Run many seeds with random faults, or with the given scenario files.
    Run(run::Many),
    /// Run many seeds in two processes and check that their traces are equal.
    CheckDeterminism(check_determinism::CheckDeterminism),
    /// The second process of `check-determinism`.
    #[command(hide = true)]
    Traces(run::Many),
    /// Run one seed and print its trace.
    Replay(replay::Replay),
    /// Run one seed and write an HTML page with the answer, the lanes, and any moment.
    Explain(explain::Explain),
    /// Reduce a failing run to a short scenario file that fails the same check.
    Shrink(shrink::ShrinkArgs),
    /// Run many seeds, and print what the checks have forgiven and which faults were held back.
    Exceptions(exceptions::Exceptions),
    /// Plant known bugs one by one in a copy of the sources, and check that the simulator finds each.
    Mutants(mutants::Mutants),
    /// Run one seed and export its clients' history for another linearizability checker.
    History(history::History),
    /// Check recovery from many states in which a crash can leave the log and the checkpoints.
    CrashStates(crash_states::CrashStates),
    /// Repeat short built-in scenarios, with one crash after each effect and disk operation in turn.
    CrashAtEveryEffect(every_effect::CrashAtEveryEffect),
}

pub fn main() -> ExitCode {
    end_quietly_on_a_closed_pipe();
    let arguments = help::with_two_lists(Cli::command()).get_matches();
    match Cli::from_arg_matches(&arguments).unwrap_or_else(|error| error.exit()).command {
        Command::Demo(demo) => demo.run(),
        Command::Incident(incident) => incident.run(),
        Command::Recording(recording) => recording.run(),
        Command::Story(story) => story.run(),
        Command::Why(why) => why.run(),
        Command::New(new) => new.run(),
        Command::Inspect(inspect) => inspect.run(),
        Command::Run(many) => many.run(),
        Command::CheckDeterminism(check) => check.run(),
        Command::Traces(many) => check_determinism::print_traces(&many),
        Command::Replay(replay) => replay.run(),
        Command::Explain(explain) => explain.run(),
        Command::Shrink(shrink) => shrink.run(),
        Command::Exceptions(exceptions) => exceptions.run(),
        Command::Mutants(mutants) => mutants.run(),
        Command::History(history) => history.run(),
        Command::CrashStates(states) => states.run(),
        Command::CrashAtEveryEffect(effects) => effects.run(),
    }
}

/// `println` panics if its reader, such as `head`, has left. Other programs end by SIGPIPE then.
fn end_quietly_on_a_closed_pipe() {
    const ENDED_BY_SIGPIPE: i32 = 141;
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if panic
            .payload_as_str()
            .is_some_and(|text| text.starts_with("failed printing to stdout: Broken pipe"))
        {
            std::process::exit(ENDED_BY_SIGPIPE);
        }
        report(panic);
    }));
}

/// Identifies a run of ring 1.
#[derive(clap::Args)]
struct Seed {
    /// Scenario file or recorded plan; without one, the run has random faults.
    scenario: Option<PathBuf>,
    /// Seed of the run, decimal or hexadecimal with 0x; default: the seed in the scenario file, or 1.
    #[arg(long, value_parser = parse_seed)]
    seed: Option<u64>,
    /// Mix of faults and requests, such as `power-loss`; default: drawn from the seed.
    #[arg(long, value_parser = parse_profile, conflicts_with = "scenario")]
    profile: Option<Profile>,
    /// Number of members; default: drawn from the seed.
    #[arg(long, conflicts_with = "scenario")]
    members: Option<usize>,
    /// Inject a fault that no cluster can tolerate, such as `early-ack`, to test the checks.
    #[arg(long, value_name = "FAULT", value_parser = parse_planted_fault)]
    plant: Option<PlantedFault>,
}

impl Seed {
    /// Errors: the scenario file is invalid.
    fn plan(&self) -> Result<Plan, String> {
        let scenario = self.scenario.as_deref().map(Scenario::read).transpose();
        let scenario = scenario.map_err(|error| error.to_string())?;
        scenario.iter().for_each(failures::warn_about_commit);
        let own = scenario.as_ref().and_then(|scenario| scenario.seed);
        let seed = self.seed.or(own).unwrap_or(1);
        let plan = match scenario {
            Some(scenario) => scenario.plan(seed),
            None => {
                self.mention_small_world();
                let profile = self.profile.unwrap_or_else(|| Profile::of_seed(seed));
                holdfast_sim::run::draw(seed, profile, self.members)
            }
        };
        if plan.scenario.is_some()
            && plan.recording.is_none()
            && !plan.is_like_lab()
            && !plan.settings.orders_elections
        {
            eprintln!(
                "note: the members elect as earlier releases did; `version = 2` gives them the server's settings"
            );
        }
        Ok(Plan { planted: self.plant.or(plan.planted), ..plan })
    }

    /// The user may have taken a bare seed from a failure of another world.
    fn mention_small_world(&self) {
        let bare = self.seed.filter(|_| self.profile.is_none() && self.members.is_none());
        if let Some(job @ Job::Small(..)) = bare.map(Job::of_seed) {
            let replay = format!("{} replay {}", program(), job.arguments());
            eprintln!(
                "note: this is the full mix; `run` gives this seed to a small world, which `{replay}` shows"
            );
        }
    }
}

/// Identifies a run of the full mix, of a scenario or of a small world.
#[derive(clap::Args)]
struct AnySeed {
    #[command(flatten)]
    seed: Seed,
    /// Run the seed in this small world, such as `memory`; default: the full mix (`full`).
    #[arg(long, value_parser = parse_worlds, conflicts_with_all = ["scenario", "profile", "members", "plant"])]
    world: Option<Worlds>,
}

impl AnySeed {
    /// Errors: the scenario file is invalid.
    fn job(&self) -> Result<Job, String> {
        let seed = self.seed.seed.unwrap_or(1);
        match self.world {
            Some(Worlds::Only(world)) => Ok(Job::Small(world, seed)),
            Some(Worlds::Small) => Ok(Job::Small(SmallWorld::drawn_from(seed), seed)),
            Some(Worlds::All | Worlds::FullMix) | None => Ok(Job::Plan(Box::new(self.seed.plan()?))),
        }
    }
}

/// Prints an error of the user's input, and returns exit code 2.
fn refuse(why: &str) -> ExitCode {
    eprintln!("holdfast-sim: {why}");
    ExitCode::from(2)
}

/// Errors: the list of all names.
fn parse_name<T: Copy>(text: &str, names: &[(&str, T)]) -> Result<T, String> {
    if let Some((_, value)) = names.iter().find(|(name, _)| *name == text) {
        return Ok(*value);
    }

    let names: Vec<&str> = names.iter().map(|(name, _)| *name).collect();
    Err(format!("one of {}", names.join(", ")))
}

fn parse_profile(text: &str) -> Result<Profile, String> {
    parse_name(text, Profile::NAMES)
}

fn parse_small_world(text: &str) -> Result<SmallWorld, String> {
    parse_name(text, SmallWorld::NAMES)
}

fn parse_worlds(text: &str) -> Result<Worlds, String> {
    match text {
        "full" => Ok(Worlds::FullMix),
        "small" => Ok(Worlds::Small),
        _ => parse_small_world(text).map(Worlds::Only).map_err(|names| format!("{names}, small, full")),
    }
}

fn parse_planted_fault(text: &str) -> Result<PlantedFault, String> {
    parse_name(text, PlantedFault::NAMES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planted_fault_of_a_file_is_kept() {
        let folder = tempfile::tempdir().expect("a scratch directory");
        let path = folder.path().join("plan.toml");
        std::fs::write(&path, "about = \"x\"\nplant = \"early-ack\"\n").expect("it is writable");
        let seed = Seed { scenario: Some(path), seed: Some(1), profile: None, members: None, plant: None };
        assert_eq!(seed.plan().expect("the file is valid").planted, Some(PlantedFault::EarlyAck));
    }
}
