//! `inspect`: runs one seed, and prints what each member has at a moment.

use std::process::ExitCode;

use holdfast_scenarios::table::parse_ns;
use holdfast_sim::plan::MS;
use holdfast_sim::run::run_world;
use holdfast_sim::world::World;
use holdfast_sim_tools::answer::Answer;
use holdfast_sim_tools::experiment::{Experiment, Symptom};
use holdfast_sim_tools::inspect::Inspection;

use super::{Seed, refuse};

/// An answer rounds its times to tenths of a second, so the end of a run may seem to be this much later.
const ROUNDING_NS: u64 = 50 * MS;

#[derive(clap::Args)]
pub struct Inspect {
    #[command(flatten)]
    seed: Seed,
    /// The moment, such as 12.7s; default: the one that the story's answer is about.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Print JSON, with all keys and entries.
    #[arg(long)]
    json: bool,
}

impl Inspect {
    /// Exit code 0: the moment is printed, even if the run fails; 2: it is not.
    pub fn run(&self) -> ExitCode {
        self.print().map_or_else(|why| refuse(&why), |()| ExitCode::SUCCESS)
    }

    fn print(&self) -> Result<(), String> {
        let (result, mut output) = run_world(World::new(self.seed.plan()?, false).with_record());
        let at_ns = match self.at {
            Some(at_ns) => at_ns.saturating_add(output.plan.duration.lead_in_ns),
            None => Answer::of(&output, result.as_ref().err()).moment_ns(&output),
        };

        // The answer about a failed step may name later events.
        if let Some(step) =
            output.performed.failed_step.filter(|_| at_ns > output.history.end.at_ns + ROUNDING_NS)
        {
            (output, _) = Experiment::new(&output, Symptom::FailedStep(step)).complete();
        }

        let end_ns = output.history.end.at_ns;
        let inspection =
            Inspection::new(&output, if at_ns <= end_ns + ROUNDING_NS { at_ns.min(end_ns) } else { at_ns })?;
        if self.json {
            println!("{:#}", inspection.json());
        } else {
            println!("{inspection}");
        }
        Ok(())
    }
}

fn parse_time(text: &str) -> Result<u64, &'static str> {
    parse_ns(text).ok_or("a time needs a unit, as in 12.7s or 300ms")
}
