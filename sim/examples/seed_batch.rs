//! Runs one of several batches of the random seeds of ring 1, for `ci/coverage`.
//!
//! A failed seed is only printed. `cargo test` fails for it, and the coverage of the others is still of use.

use std::panic::catch_unwind;
use std::process::ExitCode;

use holdfast_sim::bad_member::Combination;
use holdfast_sim::plan::Profile;
use holdfast_sim::rng::derive;
use holdfast_sim::run::{TEST_SEEDS, run_seed};
use holdfast_sim::{bad_member, seeds, threads};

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
    let failures = threads::map(1, seeds.clone(), |seed| run_seed(seed, Profile::of_seed(seed)).err());
    failures.into_iter().flatten().for_each(|failure| eprintln!("{failure}"));

    for seed in seeds {
        if catch_unwind(|| bad_member::run(seed, false)).is_err() {
            eprintln!("replay it with HOLDFAST_BAD_MEMBER_SEED={seed}");
        }

        // A combination takes several times as long.
        let number = seed % (4 * Combination::COUNT);
        if number < Combination::COUNT
            && catch_unwind(|| Combination::of_three(number).run(seed, false)).is_err()
        {
            eprintln!("replay it with HOLDFAST_VOLUMES={number}/{seed}");
        }
    }
    ExitCode::SUCCESS
}
