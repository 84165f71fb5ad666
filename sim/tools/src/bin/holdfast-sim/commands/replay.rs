//! `replay`: runs one seed again and prints its trace.

use std::process::ExitCode;

use holdfast_sim::run::{Failure, Job, arguments, program, run_small, run_world};
use holdfast_sim::world::World;
use holdfast_sim_tools::answer::Answer;

use super::{AnySeed, refuse};

#[derive(clap::Args)]
pub struct Replay {
    #[command(flatten)]
    seed: AnySeed,
    /// Print only this many lines at the end of the trace; 0 prints none.
    #[arg(long)]
    last: Option<usize>,
    /// Print the trace from this turn on.
    #[arg(long, conflicts_with_all = ["last", "world"])]
    from: Option<u64>,
}

impl Replay {
    pub fn run(&self) -> ExitCode {
        let plan = match self.seed.job() {
            Ok(Job::Plan(plan)) => *plan,
            Ok(Job::Small(world, seed)) => {
                let (result, lines) = run_small(world, seed, true);
                self.print_trace(&lines);
                return print_result(
                    result.map(|report| format!("passed, with the trace {:016x}", report.trace_hash)),
                );
            }
            Err(why) => return refuse(&why),
        };
        let (result, output) = run_world(World::new(plan, true));
        let answer = Answer::of(&output, result.as_ref().err());
        let hint =
            format!("`{} story {}` tells this run in a few lines.", program(), arguments(&output.plan));
        self.print_trace(&output.trace.into_lines());
        // On a terminal, only the end of a trace is seen.
        eprintln!("\n{answer}\n{hint}\n");
        print_result(result.map(|report| format!("{report:?}")))
    }

    fn print_trace(&self, lines: &[String]) {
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
    }
}

fn print_result(result: Result<String, Failure>) -> ExitCode {
    match result {
        Ok(report) => {
            println!("{report}");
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
