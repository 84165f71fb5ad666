//! `run`: runs many seeds.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use holdfast_sim::plan::Profile;
use holdfast_sim::run::{SeedResults, SeedRunner, Worlds};

use super::{failures, parse_profile, parse_seed, parse_worlds, scenarios};

#[derive(clap::Args, Clone)]
pub struct Many {
    /// Scenario files; without any, the runs have random faults.
    #[arg(conflicts_with_all = ["profile", "members", "minutes"])]
    pub scenarios: Vec<PathBuf>,
    /// Number of seeds; default: 1,000, or 100 for each scenario.
    #[arg(long)]
    pub seeds: Option<u64>,
    /// Run for this many minutes, with as many seeds as possible.
    #[arg(long, conflicts_with = "seeds")]
    pub minutes: Option<f64>,
    /// Number from which the seeds are derived, decimal or hexadecimal with 0x.
    #[arg(long, default_value = "1", value_parser = parse_seed)]
    pub from: u64,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    pub jobs: usize,
    /// Mix of faults and requests, such as `power-loss`; default: drawn from each seed.
    #[arg(long, value_parser = parse_profile)]
    pub profile: Option<Profile>,
    /// Number of members; default: drawn from each seed.
    #[arg(long)]
    pub members: Option<usize>,
    /// Run only this small world, such as `memory`, any of them (`small`), or the full mix (`full`); default: all.
    #[arg(long, value_parser = parse_worlds, conflicts_with_all = ["scenarios", "profile", "members"])]
    pub world: Option<Worlds>,
    /// Stop after this many failures.
    #[arg(long, default_value_t = 5)]
    pub failures: usize,
}

impl Many {
    pub fn run(&self) -> ExitCode {
        if !self.scenarios.is_empty() {
            return scenarios::run(self, false);
        }
        let start = Instant::now();
        let results = self.runner(start).run();
        end_progress();
        let code = self.report(&results);
        if !matches!(self.world, Some(Worlds::Only(_) | Worlds::Small)) {
            println!("{:?}\n{:?} replayed={}", results.counts, results.checked, results.replayed);
            println!("marks: {}", results.marks.table());
            println!("kinds not reached: {:?}", results.coverage.missing());
            println!("features that met in fewer than 15 runs: {:?}", results.pairs.rare(15));
        }
        println!("{}", results.summary(start.elapsed().as_secs_f64()));
        code
    }

    /// The runner for these arguments. `start` is when `--minutes` begins.
    pub fn runner(&self, start: Instant) -> SeedRunner {
        let until = self.minutes.map(|minutes| start + Duration::from_secs_f64(60.0 * minutes.max(0.0)));
        SeedRunner {
            base: self.from,
            seeds: self.seeds.unwrap_or(if until.is_some() { u64::MAX } else { 1000 }),
            jobs: self.jobs,
            worlds: self.world.unwrap_or(Worlds::All),
            profile: self.profile,
            members: self.members,
            twice: false,
            failures_max: self.failures,
            until,
            progress: std::io::stderr().is_terminal().then_some(show_progress),
        }
    }

    /// Prints failures, and writes their plans and traces. Exit code: that of the first failure; 12 if too few
    /// operations were acknowledged to prove anything.
    pub fn report(&self, results: &SeedResults) -> ExitCode {
        for failure in results.failures.iter().take(self.failures) {
            failures::report(failure);
        }
        // The required share is that of all profiles together. Some of them are far below it without a bug.
        let lack_of_acknowledgements = results.lack_of_acknowledgements().filter(|_| self.profile.is_none());
        if let Some(what) = &lack_of_acknowledgements {
            println!("{what}");
        }
        match (results.failures.first(), lack_of_acknowledgements) {
            (Some(failure), _) => ExitCode::from(failure.exit_code()),
            (None, Some(_)) => ExitCode::from(12),
            (None, None) => ExitCode::SUCCESS,
        }
    }
}

/// Prints the progress into one line of the terminal, which the next call overwrites.
fn show_progress(results: &SeedResults) {
    if results.seeds.is_multiple_of(10) {
        let line = format!("\r{} seeds, {} failed", results.seeds, results.failures.len());
        // A closed terminal is not a failure.
        let _gone = std::io::stderr().write_all(line.as_bytes());
    }
}

fn end_progress() {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[K");
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    #[test]
    fn few_acknowledgements_are_a_failure_only_if_all_profiles_ran() {
        let mut results = SeedResults { seeds: 1000, ..SeedResults::default() };
        (results.counts.ops, results.counts.acknowledged) = (100, 50);
        let exit_code = |arguments: &[&str]| {
            let matches = Many::augment_args(Command::new("run")).get_matches_from(arguments);
            Many::from_arg_matches(&matches).expect("the arguments are valid").report(&results)
        };
        assert_eq!(exit_code(&["run"]), ExitCode::from(12));
        assert_eq!(exit_code(&["run", "--profile", "lagging-members"]), ExitCode::SUCCESS);
    }
}
