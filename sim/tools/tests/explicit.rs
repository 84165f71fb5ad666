//! Recorded plans: a run that is repeated from the list of its events has the same result.

use std::path::Path;

use holdfast_sim::plan::{Plan, PlantedFault, Profile, WipePlan};
use holdfast_sim::rng::derive;
use holdfast_sim::run::run_plan;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::write::{Origin, write_plan};
use holdfast_sim::workload::Mix;
use holdfast_sim::world::recorded_plan::recorded_plan;
use holdfast_sim::world::{RunOutput, World};

/// Each request of the fault phase: its member, and when it was sent and answered.
fn fault_phase(output: &RunOutput) -> Vec<(usize, u64, Option<u64>)> {
    // At the very instant at which the fault phase ends, some events already belong to the next phase.
    let recovery_ns = output.history.recovery_since.at_ns;
    let ops = output.history.ops.iter().filter(|op| op.call.at_ns < recovery_ns);
    let times = |op: &holdfast_sim::history::Op| {
        let answered = op.response.as_ref().filter(|response| response.at.at_ns < recovery_ns);
        (op.member, op.call.at_ns, answered.map(|response| response.at.at_ns))
    };
    ops.map(times).collect()
}

/// A few runs may differ. If two events happen at one instant, random values of a link or member may be drawn in
/// another order. Values that are drawn by time differ if an event happens a nanosecond later; then even a disk may no
/// longer be lost where the list says so. No run may break a guarantee.
#[test]
fn recorded_plan_repeats_the_run() {
    let (mut same, mut runs) = (0, 0);
    for profile in Profile::ALL {
        for _ in 0..if profile.changes_members() { 12 } else { 5 } {
            let plan = Plan::draw(derive(17, runs), profile);
            let first = World::new(plan, false).run();
            let second = World::new(recorded_plan(&first), false).run();
            let broken = second.failed.as_ref().filter(|violation| violation.check != "script");
            assert!(first.failed.is_none() && broken.is_none(), "{broken:?}");
            runs += 1;
            same += u64::from(fault_phase(&first) == fault_phase(&second));
        }
    }
    assert!(same * 20 >= runs * 17, "only {same} of {runs} runs are equal");
}

/// Repeats the first failures of each planted fault. One in ten may differ for the same reasons, but not all of one
/// fault.
#[test]
fn recorded_plan_of_a_failed_run_fails_the_same_check() {
    let (mut failed, mut different) = (0, Vec::new());
    for planted in PlantedFault::ALL {
        let mut repeated = 0;
        for failure in crate::planted::results(planted).take(150).flatten().take(3) {
            failed += 1;
            let recorded = failure.recorded_plan.clone().expect("a failure has a recorded plan");
            match run_plan(*recorded, false).0 {
                Err(other) if other.violation.check == failure.violation.check => repeated += 1,
                other => different.push(format!(
                    "{planted:?}: {} became {:?}",
                    failure.violation.check,
                    other.err()
                )),
            }
        }
        assert!(repeated > 0, "{planted:?}: {different:#?}");
    }
    assert!(different.len() * 10 <= failed, "{different:#?}");
}

#[test]
fn recorded_plan_is_equal_after_writing_and_reading() {
    for (n, profile) in (0..).zip(Profile::ALL) {
        let plan = Plan::draw(derive(23, n), profile);
        let mut recorded = recorded_plan(&World::new(plan, false).run());
        let origin = Origin { about: "x".to_owned(), commit: "0".to_owned(), failed_check: "read" };
        let text = write_plan(&recorded, &origin).expect("recorded plans can be written");
        let scenario =
            Scenario::parse(Path::new("plan.toml"), text).unwrap_or_else(|error| panic!("{error}"));
        let mut read = scenario.plan(scenario.seed.expect("a recorded plan has a seed"));
        // The file omits settings that are only used to draw requests and faults.
        for plan in [&mut recorded, &mut read] {
            (plan.profile, plan.scenario) = (Profile::NoFaults, None);
            plan.script.iter_mut().for_each(|step| step.line = 0);
            (plan.clients.keys, plan.clients.value_bytes_min, plan.clients.value_bytes_max) = (0, 0, 0);
            (plan.clients.think_ns, plan.streams.every_ns, plan.streams.eager_progress) =
                ((0, 0), (0, 0), 0.0);
            (plan.clients.mix, plan.crashes.prefers_leader, plan.crashes.max) = (Mix::none(), 0.0, 0);
            (plan.crashes.flips_targeted, plan.network.clog_ns) = (0.0, (0, 0));
            (plan.partitions.lasts_ns, plan.partitions.flaps) = ((0, 0), 0.0);
            plan.partitions.shapes.clear();
            (plan.membership.voters_max, plan.membership.join_ns) = (0, (0, 0));
            plan.wipes = WipePlan::none();
        }
        if format!("{recorded:?}") != format!("{read:?}") {
            let (recorded, read) = (format!("{recorded:#?}"), format!("{read:#?}"));
            let difference = recorded.lines().zip(read.lines()).find(|(expected, actual)| expected != actual);
            panic!("{}: written and read: {difference:?}", profile.name());
        }
    }
}
