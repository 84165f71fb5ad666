//! A recorded plan repeats its run exactly, also after it was written to a file and read again.

use std::path::Path;

use holdfast_report::Group::Ring1;
use holdfast_sim::history::History;
use holdfast_sim::plan::{CrashPoint, Plan, Profile, WipePlan};
use holdfast_sim::rng::derive;
use holdfast_sim::run::{arguments, run_plan};
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::write::{Origin, write_plan};
use holdfast_sim::threads;
use holdfast_sim::workload::Mix;
use holdfast_sim::workspace::{scenarios, workspace};
use holdfast_sim::world::recorded_plan::recorded_plan;
use holdfast_sim::world::{RunOutput, World};

/// Seeds of each profile in a full run. `HOLDFAST_RECORDED_SEEDS` sets another number.
const SEEDS: u64 = 4;

fn profiles() -> Vec<Profile> {
    Ring1.sample_or_full(
        vec![Profile::Standard, Profile::TargetedCrashes, Profile::Membership],
        Profile::ALL.to_vec(),
    )
}

/// The plan that is read from the file of a recorded plan.
fn through_file(recorded: &Plan, failed_check: &'static str) -> Plan {
    let origin = Origin { about: "x".to_owned(), commit: "0".to_owned(), failed_check };
    let text = write_plan(recorded, &origin).expect("recorded plans can be written");
    let scenario = Scenario::parse(Path::new("plan.toml"), text).unwrap_or_else(|error| panic!("{error}"));
    scenario.plan(scenario.seed.expect("a recorded plan has a seed"))
}

/// The surroundings of the first difference between two texts.
fn first_difference(expected: &str, actual: &str) -> Option<String> {
    if expected == actual {
        return None;
    }
    let at = expected.bytes().zip(actual.bytes()).take_while(|(one, other)| one == other).count();
    let around = |text: &str| {
        let bytes = &text.as_bytes()[at.saturating_sub(100)..text.len().min(at + 100)];
        String::from_utf8_lossy(bytes).into_owned()
    };
    Some(format!("expected `{}`, found `{}`", around(expected), around(actual)))
}

/// The failure, the whole history and the hash of the trace. The numbers of clients are left out, since a script sends
/// each request from a new client.
fn describe(mut output: RunOutput) -> String {
    for op in &mut output.history.ops {
        op.client = 0;
    }
    format!("{:?} {:?} {:x}", output.failed, output.history, output.trace.hash())
}

/// Compares a run with those of its recorded plan and of that plan's file.
fn compare_with_replays(plan: Plan) -> Result<(), String> {
    let name = arguments(&plan);
    let original = World::new(plan, false).run();
    let recorded = recorded_plan(&original);
    let read = through_file(&recorded, "read");
    let expected = describe(original);
    for (source, plan) in [("plan", recorded), ("file", read)] {
        if let Some(difference) = first_difference(&expected, &describe(World::new(plan, false).run())) {
            return Err(format!("{name}: the run of the recorded {source} differs: {difference}"));
        }
    }
    Ok(())
}

fn check_replays(plans: Vec<Plan>) {
    let count = plans.len();
    let results = threads::map(threads::processor_count(), plans.into_iter(), compare_with_replays);
    let different: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    assert!(different.is_empty(), "{} of {count} runs differ:\n{}", different.len(), different.join("\n"));
}

#[test]
fn recorded_plan_repeats_runs_of_every_profile() {
    let seeds = std::env::var("HOLDFAST_RECORDED_SEEDS")
        .map_or(Ring1.sample_or_full(1, SEEDS), |text| text.parse().expect("a number"));
    // A run with large values takes as long as many others.
    let is_wanted = |round: u64, profile: Profile| profile != Profile::Large || round.is_multiple_of(SEEDS);
    let profiles =
        (0..seeds).flat_map(|round| profiles().into_iter().filter(move |profile| is_wanted(round, *profile)));
    check_replays((0..).zip(profiles).map(|(n, profile)| Plan::draw(derive(17, n), profile)).collect());
}

/// With fixed values, many events and steps share an instant.
#[test]
fn recorded_plan_repeats_every_scenario() {
    let scenarios = scenarios(&workspace()).unwrap_or_else(|error| panic!("{error}"));
    let plan = |(n, scenario): (u64, &Scenario)| {
        if n.is_multiple_of(2) { scenario.fixed_plan(n) } else { scenario.plan(n) }
    };
    check_replays((0..).zip(&scenarios).step_by(Ring1.sample_or_full(9, 1)).map(plan).collect());
}

#[test]
fn recorded_plan_repeats_a_crash_at_a_planned_point() {
    let mut plan = Plan::draw_sized(1, Profile::NoFaults, 3);
    plan.crashes.exactly = Some(CrashPoint { member: 1, index: 50, is_power: true });
    check_replays(vec![plan]);
}

/// Repeats the first failures of each planted fault.
#[test]
fn recorded_plan_of_a_failed_run_fails_the_same_check_at_the_same_moment() {
    for &planted in crate::planted::faults() {
        let mut results = crate::planted::results(planted);
        let first = results.by_ref().flatten().next().expect("every planted fault is detected");
        for failure in
            std::iter::once(first).chain(results.take(Ring1.sample_or_full(0, 10)).flatten().take(2))
        {
            let expected = (failure.violation.check, failure.violation.at, failure.trace_hash);
            let recorded = *failure.recorded_plan.clone().expect("a failure has a recorded plan");
            for plan in [through_file(&recorded, failure.violation.check), recorded] {
                let repeated = run_plan(plan, false).0.err();
                let actual =
                    repeated.map(|other| (other.violation.check, other.violation.at, other.trace_hash));
                assert_eq!(actual, Some(expected), "{}", failure.arguments);
            }
        }
    }
}

/// Files of earlier versions have no `[recording]`. Their steps happen at the same times.
#[test]
fn recorded_plan_without_its_recording_still_runs() {
    let original = World::new(Plan::draw_sized(1, Profile::NoFaults, 3), false).run();
    let read = through_file(&Plan { recording: None, ..recorded_plan(&original) }, "read");
    assert_eq!(read.recording, None);
    let replay = World::new(read, false).run();
    let times = |history: &History| history.ops[..500].iter().map(|op| op.call.at_ns).collect::<Vec<_>>();
    assert_eq!(replay.failed, None);
    assert_eq!(times(&replay.history), times(&original.history));
}

#[test]
fn recorded_plan_is_equal_after_writing_and_reading() {
    for (n, profile) in (0..).zip(profiles()) {
        let plan = Plan::draw(derive(23, n), profile);
        let mut recorded = recorded_plan(&World::new(plan, false).run());
        let mut read = through_file(&recorded, "read");
        // The file omits settings that are only used to draw requests and faults.
        for plan in [&mut recorded, &mut read] {
            plan.scenario = None;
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
        let difference = first_difference(&format!("{recorded:?}"), &format!("{read:?}"));
        assert_eq!(difference, None, "{}", profile.name());
    }
}
