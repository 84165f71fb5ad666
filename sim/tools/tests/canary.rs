//! Canaries: runs with a planted fault. Each fault must be detected within a few hundred seeds.

use std::io::Write;

use holdfast_sim::plan::{Plan, PlantedFault};
use holdfast_sim::rng::derive;
use holdfast_sim::run::run_plan;

use crate::planted::{self, SEEDS_MAX};

/// Runs seeds until a planted fault is detected. Returns their number and the check that failed.
fn seeds_to_find(fault: PlantedFault) -> (u64, &'static str) {
    let found = (1..)
        .zip(planted::results(fault))
        .find_map(|(seeds, failure)| Some((seeds, failure?.violation.check)));
    found.unwrap_or_else(|| panic!("{fault:?} was not detected in {SEEDS_MAX} seeds"))
}

#[test]
fn every_planted_fault_is_detected() {
    let mut table = String::from("planted fault, seeds until it is detected, failed check\n");
    for &fault in planted::faults() {
        let (seeds, check) = seeds_to_find(fault);
        table.push_str(&format!("  {fault:?} {seeds} {check}\n"));
    }
    // Written directly to standard output, so that the test harness does not capture it.
    std::io::stdout().write_all(table.as_bytes()).expect("standard output is open");
}

/// One member has another value in its log than the others, and only the members' own integrity checks can detect it.
/// The majority determines which value is right. If the changed member has become leader, that may be its own.
#[test]
fn integrity_checks_identify_the_changed_member() {
    let blames_changed_member = (0..40).any(|n| {
        let mut plan = Plan::draw_sized(derive(7, n), PlantedFault::DivergentValue.best_profile(), 3);
        plan.planted = Some(PlantedFault::DivergentValue);
        let violation = run_plan(plan, false).0.err().map(|failure| failure.violation);
        violation.is_some_and(|violation| {
            violation.check == "corruption" && violation.what.ends_with("which is true")
        })
    });
    assert!(blames_changed_member, "no integrity check named the member in 40 runs");
}
