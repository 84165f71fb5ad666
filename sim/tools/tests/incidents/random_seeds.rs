//! Grades `why leader` on ordinary random seeds, whose members differ in their clocks, disks and limits.
//!
//! Several faults overlap there, so the right answer is what the experiment finds: the faults without which the leader
//! stays.

use holdfast_incident::TroubleCause;
use holdfast_report::Group::Ring1;
use holdfast_scenarios::{Action, FlushFault};
use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::threads::{map, processor_count};
use holdfast_sim::world::World;
use holdfast_sim::world::recorded_plan::recorded_plan;
use holdfast_sim_tools::experiment::{Experiment, Fault, Symptom};
use holdfast_sim_tools::incident::ask_members;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Grade {
    Right,
    Unknown,
    /// It names a fault that has happened, but that the experiment did not need.
    Incidental,
    Wrong,
}

/// What the members can make of a fault.
fn causes_of(action: &Action) -> &'static [TroubleCause] {
    use TroubleCause::*;
    match action {
        Action::CutLinks(_) => &[Partition, OneWayLoss, Network, Unreachable],
        Action::Clog { .. } => &[Partition, OneWayLoss, Network, SlowNetwork],
        Action::Pause { .. } | Action::Suspend { .. } => &[Paused],
        Action::DisturbFlush { fault: FlushFault::Stall(_), .. } => &[StalledDisk],
        Action::Crash { .. } | Action::CrashAfter { .. } | Action::DisturbFlush { .. } => {
            &[Killed, Unreachable]
        }
        Action::ChangeRelease { .. } => &[Killed, Unreachable],
        Action::Call { .. } => &[Transfer, Shutdown, Removed],
        _ => &[],
    }
}

/// `None`: no fault costs the leader, or the timelines are lost with the disks.
fn grade(seed: u64) -> Option<Grade> {
    let random = World::new(Plan::draw(seed, Profile::of_seed(seed)), false).run();
    let loses_timelines = |action: &Action| {
        matches!(action, Action::Restore(_) | Action::ForceNewCluster(_) | Action::Wipe { .. })
    };
    if random.plan.settings.begins_with_etcd
        || random.performed.done.iter().any(|it| loses_timelines(&it.action))
    {
        return None;
    }

    let output = Symptom::NewLeader.reproduce(recorded_plan(&random))?;
    let experiment = Experiment::new(&output, Symptom::NewLeader);
    let needed = Some(experiment.cause()).filter(|faults| !faults.is_empty())?;
    let answer = ask_members(&output, Symptom::NewLeader).unwrap_or_default();

    let explains = |faults: &[Fault], cause: &TroubleCause| {
        faults.iter().any(|fault| causes_of(&experiment.step(fault.steps[0]).action).contains(cause))
    };
    let grade = match answer.causes.first() {
        None => Grade::Unknown,
        Some(_) if answer.causes.iter().any(|cause| explains(&needed, cause)) => Grade::Right,
        Some(main) if explains(&experiment.faults(), main) => Grade::Incidental,
        Some(_) => Grade::Wrong,
    };
    if grade != Grade::Right {
        let needed: Vec<_> = needed.iter().map(|fault| (fault.at_ns / 1_000_000, &fault.text)).collect();
        println!("{grade:?}: seed {seed}: {needed:?}\n    {}", answer.sentences.join(" "));
    }
    Some(grade)
}

#[test]
fn members_name_the_cause_that_the_experiment_finds() {
    let seeds = 0..Ring1.sample_or_full(40, 400);
    let grades: Vec<Grade> = map(processor_count(), seeds, grade).into_iter().flatten().collect();
    let [right, unknown, incidental, wrong] = [Grade::Right, Grade::Unknown, Grade::Incidental, Grade::Wrong]
        .map(|wanted| grades.iter().filter(|grade| **grade == wanted).count());

    println!("{right} right, {unknown} unknown, {incidental} incidental, {wrong} wrong");
    assert!(right > 0 && 100 * right >= Ring1.sample_or_full(65, 75) * grades.len());
    // Members cannot know of a pause that ends with a crash, nor of a clock that was set while they were down.
    assert!(100 * wrong <= Ring1.sample_or_full(20, 10) * grades.len());
}
