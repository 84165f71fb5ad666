//! `replay`: runs one seed again and prints its trace.

use std::process::ExitCode;

use holdfast_sim::run::{Failure, Report, arguments, program, run_small, run_world};
use holdfast_sim::small::SmallWorld;
use holdfast_sim::world::World;
use holdfast_sim_tools::answer::Answer;

use super::{Seed, parse_small_world, refuse};

#[derive(clap::Args)]
pub struct Replay {
    #[command(flatten)]
    seed: Seed,
    /// Run the seed in this small world, such as `memory`, and print what happens there.
    #[arg(long, value_parser = parse_small_world)]
    #[arg(conflicts_with_all = ["scenario", "profile", "members", "plant", "from"])]
    world: Option<SmallWorld>,
    /// Print only this many lines at the end of the trace; 0 prints none.
    #[arg(long)]
    last: Option<usize>,
    /// Print the trace from this turn on.
    #[arg(long, conflicts_with = "last")]
    from: Option<u64>,
}

impl Replay {
    pub fn run(&self) -> ExitCode {
        if let Some(world) = self.world {
            return print_result(run_small(world, self.seed.seed.unwrap_or(1), self.last != Some(0)));
        }

        let plan = match self.seed.plan() {
            Ok(plan) => plan,
            Err(why) => return refuse(&why),
        };
        let (result, output) = run_world(World::new(plan, true));
        let answer = Answer::of(&output, result.as_ref().err());
        let hint =
            format!("`{} story {}` tells this run in a few lines.", program(), arguments(&output.plan));
        let lines = output.trace.into_lines();
        let skipped = match (self.from, self.last) {
            (Some(turn), _) => {
                lines.iter().position(|line| turn_of(line) >= Some(turn)).unwrap_or(lines.len())
            }
            (None, Some(last)) => lines.len().saturating_sub(last),
            (None, None) => 0,
        };
        for line in &lines[skipped..] {
            println!("{line}");
        }
        // On a terminal, only the end of a trace is seen.
        eprintln!("\n{answer}\n{hint}\n");
        print_result(result)
    }
}

fn print_result(result: Result<Report, Failure>) -> ExitCode {
    match result {
        Ok(Report { is_small: true, trace_hash, .. }) => {
            println!("passed, with the trace {trace_hash:016x}");
            ExitCode::SUCCESS
        }
        Ok(report) => {
            println!("{report:?}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("{failure}");
            ExitCode::from(failure.exit_code())
        }
    }
}

/// The turn that a line of the trace begins, if it begins one.
fn turn_of(line: &str) -> Option<u64> {
    line.split_once(" turn ")?.1.split_once(' ')?.0.parse().ok()
}
