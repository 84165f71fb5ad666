//! Shrinking: the small plans fail the same check as the large ones, also when they are read from a file.

use std::path::Path;

use holdfast_sim::plan::{Plan, PlantedFault, Profile};
use holdfast_sim::rng::derive;
use holdfast_sim::run::run_plan;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::write::{Origin, write_plan};
use holdfast_sim_tools::shrink::{Effort, Shrink, Size, failure_time};

const RUNS: Effort = Effort::Runs(10_000);

/// The first run in which a planted fault is detected.
fn find_failure(planted: PlantedFault, profile: Profile, members: usize) -> (Plan, &'static str) {
    let failure = (0..100).find_map(|n| {
        let mut plan = Plan::draw_sized(derive(31, n), profile, members);
        plan.planted = Some(planted);
        run_plan(plan, false).0.err()
    });
    let failure = failure.expect("the planted fault is detected");
    (*failure.recorded_plan.expect("a failure has a recorded plan"), failure.violation.check)
}

#[test]
fn shrunk_plan_fails_the_same_check_after_reading_its_file() {
    let cases = [
        (PlantedFault::EarlyAck, Profile::Standard, 3),
        (PlantedFault::FlushIsNoFlush, Profile::TargetedCrashes, 1),
        (PlantedFault::EarlyAck, Profile::Membership, 3),
    ];
    for (planted, profile, members) in cases {
        let (plan, check) = find_failure(planted, profile, members);
        let before = Size::of(&plan);
        let rule_of =
            |plan: &Plan| run_plan(plan.clone(), false).0.err().map(|failure| failure.violation.rule);
        let rule = rule_of(&plan);
        let (small, tried) =
            Shrink::new(plan, check, 2, RUNS, &mut |_, _| {}).run().expect("the plan breaks the check");
        let after = Size::of(&small);
        assert_eq!(rule_of(&small), rule);
        assert!(
            after.ops <= 10 && after.faults <= 4,
            "{planted:?}: {before:?} became {after:?} in {tried} tries"
        );
        let origin = Origin { about: format!("{planted:?}"), commit: "0".to_owned(), failed_check: check };
        let text = write_plan(&small, &origin).expect("it can be written");
        let scenario =
            Scenario::parse(Path::new("small.toml"), text).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(scenario.failed_check, Some(check));
        assert!(failure_time(&scenario.plan(small.seed), check).is_some(), "{planted:?}: not from its file");
    }
}

#[test]
fn plan_that_does_not_fail_is_refused() {
    let plan = Plan::draw_sized(1, Profile::NoFaults, 1);
    let result = Shrink::new(plan, "read", 1, RUNS, &mut |_, _| {}).run();
    assert_eq!(result.expect_err("no check fails"), "the plan does not fail the check `read`");
}
