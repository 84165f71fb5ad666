//! `sample`: measures which share of machine-made bugs the seeds of `cargo test` find.

use std::process::ExitCode;

use holdfast_sim::run::{TEST_SEEDS, run_plan};
use holdfast_sim::threads::on_threads;
use holdfast_sim::workspace::workspace;
use holdfast_sim_tools::mutants::Sample;

use super::{Seed, parse_seed, refuse};

#[derive(clap::Args)]
pub struct SampleArgs {
    /// Number of changes.
    #[arg(long, default_value_t = 100)]
    count: usize,
    /// Number from which the changes are drawn. The same number continues an earlier run on the same sources.
    #[arg(long, default_value = "1", value_parser = parse_seed)]
    draw: u64,
    /// Number of seeds; the default is that of `cargo test`.
    #[arg(long, default_value_t = TEST_SEEDS)]
    seeds: u64,
    /// Number of seeds with which a change runs alone. Then survivors run together, which is faster but can hide some.
    #[arg(long, value_name = "SEEDS", default_value_t = 10)]
    alone: u64,
    /// Number of seeds that run at once.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

impl SampleArgs {
    /// Exit code 2: the sample could not be judged.
    pub fn run(&self) -> ExitCode {
        let SampleArgs { count, draw, seeds, alone: alone_seeds, jobs } = *self;
        let base = holdfast_sim::seeds::base();
        let sample = Sample { workspace: workspace(), count, draw, base, seeds, alone_seeds, jobs };
        match sample.run(&mut |line| println!("{line}")) {
            Ok(report) => {
                println!("{report}");
                ExitCode::SUCCESS
            }
            Err(error) => refuse(&error.to_string()),
        }
    }
}

/// Runs one seed, and prints its failure or the hash of its trace.
pub fn print_outcome(seed: &Seed) -> ExitCode {
    let plan = match seed.plan() {
        Ok(plan) => plan,
        Err(why) => return refuse(&why),
    };
    on_threads(1, &|| match run_plan(plan.clone(), false).0 {
        Ok(report) => println!("passed {:016x}", report.trace_hash),
        Err(failure) => println!("{failure}"),
    });
    ExitCode::SUCCESS
}
