//! `sample`: measures which share of machine-made bugs the seeds of ring 1 find.

use std::process::ExitCode;

use holdfast_sim::run::{Job, TEST_SEEDS};
use holdfast_sim::threads::on_threads;
use holdfast_sim::workspace::workspace;
use holdfast_sim_tools::mutants::Sample;

use super::{parse_seed, refuse};

pub const DEFAULT_ALONE_SEEDS: u64 = 10;

#[derive(clap::Args)]
pub struct SampleArgs {
    /// Number of changes.
    #[arg(long, default_value_t = 100)]
    count: usize,
    /// Number from which the changes are drawn. The same number continues an earlier run on the same sources.
    #[arg(long, default_value = "1", value_parser = parse_seed)]
    draw: u64,
    /// Draw every second change from the lines that are newer than this commit.
    #[arg(long, value_name = "COMMIT")]
    since: Option<String>,
    /// Number of seeds; the default is that of `cargo test`.
    #[arg(long, default_value_t = TEST_SEEDS)]
    seeds: u64,
    /// Number of seeds with which a change runs alone. Then survivors run together, which is faster but can hide some.
    #[arg(long, value_name = "SEEDS", default_value_t = DEFAULT_ALONE_SEEDS)]
    alone: u64,
    /// Number of seeds that run at once.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

impl SampleArgs {
    pub fn run(&self) -> ExitCode {
        judge(&Sample {
            workspace: workspace(),
            count: self.count,
            only: String::new(),
            since: self.since.clone(),
            fresh: false,
            draw: self.draw,
            base: holdfast_sim::seeds::base(),
            seeds: self.seeds,
            alone_seeds: self.alone,
            jobs: self.jobs,
        })
    }
}

/// Exit code 2: the sample could not be judged.
pub fn judge(sample: &Sample) -> ExitCode {
    match sample.run(&mut |line| println!("{line}")) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => refuse(&error.to_string()),
    }
}

/// Runs one seed, and prints its failure or the hash of its trace.
pub fn print_outcome(seed: u64) -> ExitCode {
    on_threads(1, &|| match Job::of_seed(seed).run() {
        Ok(report) => println!("passed {:016x}", report.trace_hash),
        Err(failure) => println!("{failure}"),
    });
    ExitCode::SUCCESS
}
