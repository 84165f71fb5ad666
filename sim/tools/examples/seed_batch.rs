//! Runs one of several batches of the random seeds of ring 1, for `ci/coverage`.
//!
//! A failed seed is only printed. `cargo test` fails for it, and the coverage of the others is still of use.

use std::process::ExitCode;

use holdfast_sim::rng::derive;
use holdfast_sim::run::{Job, TEST_SEEDS};
use holdfast_sim::{seeds, threads};

fn main() -> ExitCode {
    let arguments: Result<Vec<u64>, _> = std::env::args().skip(1).map(|text| text.parse()).collect();
    let (batch, batch_count, seed_count) = match arguments.as_deref() {
        Ok(&[batch, batch_count]) => (batch, batch_count, TEST_SEEDS),
        Ok(&[batch, batch_count, seed_count]) => (batch, batch_count, seed_count),
        _ => {
            eprintln!("usage: seed_batch BATCH BATCHES [SEEDS]");
            return ExitCode::from(2);
        }
    };
    let base = seeds::base();
    let seeds = (batch..seed_count).step_by(batch_count as usize).map(|number| derive(base, number));
    let failures = threads::map(1, seeds, |seed| Job::of_seed(seed).run().err());
    failures.into_iter().flatten().for_each(|failure| eprintln!("{failure}"));
    ExitCode::SUCCESS
}
