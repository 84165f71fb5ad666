//! `story`: runs one seed, and tells what happens in a few lines.

use std::process::ExitCode;

use holdfast_sim_tools::answer::Answer;
use holdfast_sim_tools::story::{folded_lines, lines, with_times};

use super::{AnySeed, refuse};

#[derive(clap::Args)]
pub struct Story {
    #[command(flatten)]
    seed: AnySeed,
    /// Print repeated lines too, instead of folding them.
    #[arg(long)]
    all: bool,
}

impl Story {
    /// Exit code 0: all checks have passed; 2: the arguments are invalid; 10 to 13: a check has failed.
    pub fn run(&self) -> ExitCode {
        let job = match self.seed.job() {
            Ok(job) => job,
            Err(why) => return refuse(&why),
        };
        let (result, output) = job.run_recorded();
        println!("{}\n", Answer::of(&output, result.as_ref().err()));
        let story = if self.all { lines(&output) } else { folded_lines(&output) };
        with_times(&output, &story).iter().for_each(|line| println!("{line}"));
        match result {
            Ok(_) => {
                println!("\nAll checks passed.");
                ExitCode::SUCCESS
            }
            Err(failure) => {
                println!("\n{failure}");
                ExitCode::from(failure.exit_code())
            }
        }
    }
}
