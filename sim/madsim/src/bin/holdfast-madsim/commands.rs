//! The subcommands.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use holdfast_madsim::ring2::random_run::replay_random_seed;
use holdfast_madsim::ring2::runner::{Ring2Runner, exit_code};
use holdfast_madsim::ring2::scenario_run::{ScenarioReport, replay_scenario, run_scenario};
use holdfast_madsim::ring2::support;
use holdfast_sim::rng::parse_seed;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::workspace::{scenarios, workspace};

/// Runs whole Holdfast servers with gRPC clients on a simulated network, disk and clock (ring 2).
#[derive(Parser)]
#[command(name = "holdfast-madsim")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run many seeds with random faults, or with the given scenario files.
    Run(Run),
    /// Run one seed and print its trace.
    Replay(Replay),
    /// List the scenarios that ring 2 supports, and update scenarios/ring2.tsv.
    Scenarios,
    /// Check whether ring 2 supports these scenarios, and print the reason if it does not.
    Check {
        /// Scenario files.
        #[arg(required = true)]
        scenarios: Vec<PathBuf>,
    },
}

#[derive(clap::Args)]
struct Run {
    /// Scenario files; without any, the runs have random faults.
    scenarios: Vec<PathBuf>,
    /// Number of seeds; default: 200, or 20 for each scenario.
    #[arg(long)]
    seeds: Option<u64>,
    /// Number from which the seeds are derived, decimal or hexadecimal with 0x.
    #[arg(long, default_value = "1", value_parser = parse_seed)]
    from: u64,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Stop after this many failures.
    #[arg(long, default_value_t = 5)]
    failures: usize,
}

#[derive(clap::Args)]
struct Replay {
    /// Scenario file; without one, the run has random faults.
    scenario: Option<PathBuf>,
    /// Seed of the run, decimal or hexadecimal with 0x.
    #[arg(long, value_parser = parse_seed)]
    seed: u64,
    /// Print only this many lines at the end of the trace; 0 prints none.
    #[arg(long)]
    last: Option<usize>,
    /// Print the logs of the members first.
    #[arg(long)]
    logs: bool,
}

pub fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Run(run) => run.run(),
        Command::Replay(replay) => replay.run(),
        Command::Scenarios => write_table(),
        Command::Check { scenarios } => check(&scenarios),
    }
}

impl Run {
    fn run(&self) -> ExitCode {
        if !self.scenarios.is_empty() {
            return self.run_scenarios();
        }
        let Run { from, jobs, failures, .. } = *self;
        let seeds = self.seeds.unwrap_or(200);
        let results = Ring2Runner { base: from, first: 0, seeds, jobs, failures_max: failures }.random_runs();
        for failed in results.failed.iter().take(failures) {
            println!("{}", failed.text());
        }
        println!("{}", results.line());
        results.failed.first().map_or(ExitCode::SUCCESS, |failed| ExitCode::from(failed.exit_code()))
    }
}

impl Run {
    /// Exit code: that of the first failure; 2 if a scenario cannot run.
    fn run_scenarios(&self) -> ExitCode {
        let mut code = ExitCode::SUCCESS;
        for path in &self.scenarios {
            let scenario = match read_supported(path) {
                Ok(scenario) => scenario,
                Err(why) => {
                    println!("{why}");
                    return ExitCode::from(2);
                }
            };
            let seeds = self.seeds.unwrap_or(20);
            let runner = Ring2Runner {
                base: self.from,
                first: 0,
                seeds,
                jobs: self.jobs,
                failures_max: self.failures,
            };
            let results = runner.run(|seed| run_scenario(scenario.plan(seed)));
            for failed in &results.failed {
                println!("FAIL {}", failed.why);
                println!(" replay   cargo madsim replay {} --seed {:#x}", path.display(), failed.seed);
            }
            let sum = |of: fn(&ScenarioReport) -> u64| results.reports.iter().map(of).sum::<u64>();
            println!(
                "ring2 story={} seeds={} failed={} calls={} acked={} undecided={} wall_s={:.1}",
                path.display(),
                results.tried,
                results.failed.len(),
                sum(|report| report.calls),
                sum(|report| report.acknowledged),
                sum(|report| report.undecided),
                results.wall_s,
            );
            if let Some(failed) = results.failed.first() {
                code = ExitCode::from(failed.exit_code());
            }
        }
        code
    }
}

/// Reads a scenario that can run in ring 2. Errors: what is wrong with it, or which step ring 2 does not support.
fn read_supported(path: &Path) -> Result<Scenario, String> {
    let scenario = Scenario::read(path).map_err(|error| error.to_string())?;
    match support::check(&scenario, &scenario.plan(0)) {
        Ok(()) => Ok(scenario),
        Err(unsupported) => Err(format!(
            "{}:{}: ring 2 cannot run this: {}",
            path.display(),
            unsupported.line,
            unsupported.what
        )),
    }
}

fn write_table() -> ExitCode {
    let workspace = &workspace();
    let written = scenarios(workspace).map_err(|error| error.to_string()).and_then(|scenarios| {
        let table = support::describe_all(&scenarios);
        print!("{table}");
        std::fs::write(workspace.join(support::PUBLISHED), table).map_err(|error| error.to_string())
    });
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("holdfast-madsim: {why}");
            ExitCode::from(2)
        }
    }
}

fn check(scenarios: &[PathBuf]) -> ExitCode {
    let results = scenarios.iter().map(|path| read_supported(path)).inspect(|result| match result {
        Ok(scenario) => println!("{}: supported", scenario.path.display()),
        Err(why) => println!("{why}"),
    });
    if results.filter(Result::is_err).count() == 0 { ExitCode::SUCCESS } else { ExitCode::from(2) }
}

impl Replay {
    fn run(&self) -> ExitCode {
        if self.logs {
            madsim::runtime::init_logger();
        }
        let Some(path) = &self.scenario else { return self.print(replay_random_seed(self.seed)) };
        match read_supported(path) {
            Ok(scenario) => self.print(replay_scenario(scenario.plan(self.seed))),
            Err(why) => {
                println!("{why}");
                ExitCode::from(2)
            }
        }
    }

    fn print<T: std::fmt::Debug>(&self, (result, lines): (Result<T, String>, Vec<String>)) -> ExitCode {
        let skipped = self.last.map_or(0, |last| lines.len().saturating_sub(last));
        for line in &lines[skipped..] {
            println!("{line}");
        }
        match result {
            Ok(report) => {
                println!("{report:?}");
                ExitCode::SUCCESS
            }
            Err(why) => {
                println!("FAIL {why}");
                ExitCode::from(exit_code(&why))
            }
        }
    }
}
