//! The seeds of ring 1 that belong to small worlds, with madsim as their schedule.
#![cfg(madsim)]

use std::time::Instant;

use holdfast_report::Group::Ring1;
use holdfast_sim::run::{SMALL_TEST_SEEDS, SeedRunner, Worlds};

/// Runs seeds, and returns their summary.
fn run(runner: &SeedRunner) -> String {
    let start = Instant::now();
    let results = runner.run();

    results.failures.iter().for_each(|failure| println!("{failure}"));
    assert!(results.failures.is_empty(), "{} of {} seeds failed", results.failures.len(), results.seeds);
    results.summary(start.elapsed().as_secs_f64())
}

#[test]
fn seeds_of_every_small_world_pass_all_checks() {
    let seeds = Ring1.sample_or_full(SMALL_TEST_SEEDS, 3 * SMALL_TEST_SEEDS);
    println!("small-worlds {}", run(&SeedRunner::of_test(Worlds::Small, seeds)));
}

#[test]
fn repeated_seed_has_an_identical_trace() {
    run(&SeedRunner { twice: true, ..SeedRunner::of_test(Worlds::Small, 40) });
}
