//! Runs a sample of the crashes at every effect; `cargo sim crash-at-every-effect` runs all of them.

use std::io::Write;
use std::time::Instant;

use holdfast_sim_tools::every_effect::{EffectScenario, run_all};

/// Every nth variant is run. This is a prime, so that all kinds of data loss and all members occur.
const STEP: usize = 97;

#[test]
fn crash_after_any_effect_violates_no_guarantee() {
    let start = Instant::now();
    let jobs = holdfast_sim::threads::processor_count();
    let results = run_all(&EffectScenario::ALL, 1, STEP, jobs);
    let line = format!("crash at every effect: {}\n", results.summary(start.elapsed().as_secs_f64()));
    std::io::stdout().write_all(line.as_bytes()).expect("standard output is open");
    for (variant, failure) in &results.failures {
        println!("cargo sim crash-at-every-effect {variant}\n{failure}");
    }
    assert!(
        results.failures.is_empty(),
        "{} of {} variants failed",
        results.failures.len(),
        results.variants
    );
    assert_eq!(results.crashes, results.variants, "every variant has its crash");
    assert!(results.snapshots > 20, "{results:?}");
    assert!(results.checkpoints > 20, "{results:?}");
}
