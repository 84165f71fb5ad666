//! `mutants`: plants known bugs one by one, and checks that they are found.

use std::process::ExitCode;

use holdfast_sim::workspace::{cargo, workspace};
use holdfast_sim_tools::mutants::{MutationRun, Ring};

use super::{parse_seed, refuse};

#[derive(clap::Args)]
pub struct Mutants {
    /// Test only the mutants whose name begins with this text.
    #[arg(long)]
    only: Option<String>,
    /// Test the mutants of the server, in ring 2.
    #[arg(long, conflicts_with = "scenarios")]
    ring2: bool,
    /// Test the checks instead, with examples that they must accept or refuse. All of them run, whatever --only says.
    #[arg(long, conflicts_with_all = ["ring2", "scenarios", "list", "seeds", "table", "fresh"])]
    checks: bool,
    /// Largest number of seeds for each mutant; default: 10,000, or 1,000 in ring 2.
    #[arg(long)]
    seeds: Option<u64>,
    /// Number from which the seeds are derived, decimal or hexadecimal with 0x.
    #[arg(long, default_value = "1", value_parser = parse_seed)]
    from: u64,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Test the mutants that scenarios list in `detects`, and write the results to scenarios/results.tsv.
    #[arg(long, conflicts_with_all = ["list", "seeds"])]
    scenarios: bool,
    /// Also test mutants that were already found.
    #[arg(long)]
    fresh: bool,
    /// Print the names and descriptions of the mutants, without testing them.
    #[arg(long)]
    list: bool,
    /// Print the stored results (with --scenarios, those of scenarios) and update their file, without testing.
    #[arg(long)]
    table: bool,
}

impl Mutants {
    /// Exit code 0: all mutants were found, except for those that are known to survive; 1: others survived; 2: the
    /// mutants could not be tested.
    pub fn run(&self) -> ExitCode {
        if self.checks {
            return test_checks();
        }

        let ring = if self.ring2 { Ring::Server } else { Ring::Core };
        let run = MutationRun {
            workspace: workspace(),
            ring,
            only: self.only.clone(),
            seeds: self.seeds.unwrap_or(if self.ring2 { 1_000 } else { 10_000 }),
            base: self.from,
            jobs: self.jobs,
            fresh: self.fresh,
        };
        if self.list {
            return list(&run);
        }
        if self.table {
            return table(&MutationRun { only: None, ..run }, self.scenarios);
        }
        let print = &mut |line: &str| println!("{line}");
        let summary = if self.scenarios { run.run_scenarios(print) } else { run.run(print) };
        match summary {
            Ok(summary) => {
                for name in &summary.unexpectedly_found {
                    println!("{name} was found, but its header says that it survives");
                }
                for name in &summary.undetected {
                    println!("{name} survived");
                }
                println!("{}", summary.summary);
                if summary.undetected.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(1) }
            }
            Err(error) => {
                eprintln!("mutants: {error}");
                ExitCode::from(2)
            }
        }
    }
}

/// Exit code 0: each example got the right verdict; 1: one did not; 2: the tests could not be built.
fn test_checks() -> ExitCode {
    let workspace = workspace();
    if !workspace.join("sim/tools/tests").is_dir() {
        return refuse(
            "the tests of the checks are in Holdfast's sources; run `cargo sim mutants --checks` there",
        );
    }

    let succeeds = |argument: &str| {
        let mut cargo = cargo(&workspace);
        cargo.args(["test", "--locked", "--test", "simulator", argument]);
        cargo.status().map(|status| status.success())
    };

    match succeeds("--no-run") {
        Err(error) => refuse(&format!("cannot run cargo: {error}")),
        Ok(false) => refuse("the tests of the checks cannot be built"),
        Ok(true) if succeeds("examples::").unwrap_or(false) => ExitCode::SUCCESS,
        Ok(true) => ExitCode::from(1),
    }
}

fn list(run: &MutationRun) -> ExitCode {
    match run.patches() {
        Ok(patches) => {
            for patch in patches {
                let origin = patch.origin.map(|origin| format!("  [{origin}]")).unwrap_or_default();
                println!("{:48} {}{origin}", patch.name, patch.what);
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("mutants: {error}");
            ExitCode::from(2)
        }
    }
}

fn table(run: &MutationRun, of_scenarios: bool) -> ExitCode {
    let table = if of_scenarios { run.write_scenario_docs() } else { run.write_docs() };
    match table {
        Ok(summary) => {
            println!("{summary}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("mutants: {error}");
            ExitCode::from(2)
        }
    }
}
