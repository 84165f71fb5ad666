//! `history`: exports what clients observed, for porcupine.

use std::process::ExitCode;

use holdfast_sim::blackbox::export::export;
use holdfast_sim::blackbox::history::ClientHistory;
use holdfast_sim::world::World;

use super::{Seed, refuse};

#[derive(clap::Args)]
pub struct History {
    #[command(flatten)]
    seed: Seed,
    /// Output format: JSON lines for porcupine.
    #[arg(long, default_value = "porcupine", value_parser = ["porcupine"])]
    format: String,
}

impl History {
    pub fn run(&self) -> ExitCode {
        let plan = match self.seed.plan() {
            Ok(plan) => plan,
            Err(why) => return refuse(&why),
        };
        let seed = plan.seed;
        if plan.auth.is_some() {
            let why = "the run has users and roles, which the model for porcupine does not support";
            eprintln!("seed {seed:#018x} cannot be exported: {why}");
            return ExitCode::from(11);
        }
        let outcome = World::new(plan, false).run();
        match export(&ClientHistory::from(&outcome.history)) {
            Ok(text) => {
                print!("{text}");
                ExitCode::SUCCESS
            }
            Err(why) => {
                eprintln!("seed {seed:#018x} cannot be exported: {why}");
                ExitCode::from(11)
            }
        }
    }
}
