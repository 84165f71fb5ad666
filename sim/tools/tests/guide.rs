//! The scenarios of the guide: their stories, their pictures, and their moments.
//!
//! `INSTA_UPDATE=always UPDATE=1 cargo test --test simulator guide` accepts changed stories and pictures.

use std::fs;

use holdfast_sim::plan::{Plan, SECOND};
use holdfast_sim::run::run_plan;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::write::{Origin, write_plan};
use holdfast_sim::workspace::workspace;
use holdfast_sim::world::recorded_plan::recorded_plan;
use holdfast_sim_tools::answer::Answer;
use holdfast_sim_tools::explain::{Page, Subject, Window};
use holdfast_sim_tools::guide::{self, SCENARIOS};
use holdfast_sim_tools::inspect::Inspection;
use serde_json::{Value, json};

use crate::answers::{answer, run, steps, story};

pub fn plan(name: &str) -> Plan {
    guide::find(name).expect("it is in the guide").plan(1)
}

pub fn page(plan: Plan) -> Page {
    let (output, failure) = run(plan);
    let subject =
        Subject { about: String::new(), failure: failure.as_ref(), output: &output, replay: String::new() };
    subject.page(Window::default()).expect("the run was recorded")
}

fn moment(plan: Plan, at_s: u64) -> Value {
    let (output, _) = run(plan);
    Inspection::new(&output, at_s * SECOND).expect("the run lasts longer").json()
}

#[test]
fn stories_and_moments_are_as_accepted() {
    for name in SCENARIOS.map(|ready| ready.name) {
        let (output, _) = run(plan(name));
        let inspection =
            Inspection::new(&output, Answer::of(&output, None).moment_ns(&output)).expect("it is in the run");
        // The memory changes with each allocation of the core.
        let inspection = inspection.to_string();
        let lines: Vec<&str> = inspection.lines().filter(|line| !line.starts_with("  memory ")).collect();
        let inspection = lines.join("\n");

        let text = format!("{}\n\n{}\n\n{inspection}", answer(plan(name)), story(plan(name)));
        insta::with_settings!({ omit_expression => true, prepend_module_to_snapshot => false }, {
            insta::assert_snapshot!(format!("guide_{name}"), text);
        });
    }
}

#[test]
fn moment_shows_sizes_limits_and_alarms() {
    let mut plan = steps("at 1s put m0 k v waits=false; at 4s");

    for member in &mut plan.members {
        member.quota_bytes = Some(1);
        member.memory_limit_bytes = Some(64 << 20);
    }

    let member = &moment(plan, 3)["members"][1];
    assert_eq!(member["size"]["quota_bytes"], 1);
    assert_eq!(member["alarms"][0]["alarm"], "NOSPACE");
    assert_eq!(member["memory"]["limit_bytes"], 64 << 20);
    assert!(member["memory"]["used_bytes"].as_u64() > Some(0));
}

#[test]
fn pictures_are_those_of_the_scenarios() {
    for name in SCENARIOS.map(|ready| ready.name) {
        let path = workspace().join(format!("docs/img/replay-{name}.svg"));
        let picture = page(plan(name)).picture;
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, &picture).expect("the folder is writable");
        }
        assert!(
            fs::read_to_string(&path).is_ok_and(|kept| kept == picture),
            "{} differs; see UPDATE",
            path.display()
        );
    }
}

#[test]
fn recorded_plans_repeat_holders_and_forks() {
    for name in SCENARIOS.map(|ready| ready.name) {
        let (output, _) = run(plan(name));
        let origin = Origin { about: String::new(), commit: String::new(), failed_check: "expect" };
        let text = write_plan(&recorded_plan(&output), &origin).expect("files can contain all its steps");

        let recorded = Scenario::parse(name.as_ref(), text).expect("it is valid").plan(1);
        let report = run_plan(recorded, false).0.unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(report.trace_hash, output.trace.hash(), "{name}");
    }
}

#[test]
fn moment_has_the_entry_that_is_overwritten_later() {
    let plan = || {
        steps("move leader m0; at 3s isolate m0; put m0 k lost waits=false; at 6s put m1 k kept; at 8s heal")
    };
    let during = &moment(plan(), 7)["members"];
    let last = during[0]["log"].as_array().and_then(|log| log.last()).expect("it has entries");
    assert_eq!(last["text"], "put k = lost");
    assert_eq!([&last["committed"], &last["diverges"], &last["overwritten_later"]], [false, true, true]);
    assert_eq!(during[0]["cannot_reach"], json!(["m1", "m2"]));
    assert_eq!(during[0]["keys"], json!([]));
    assert_eq!(during[1]["keys"][0]["value"], "kept");

    let after = &moment(plan(), 10)["members"];
    for part in ["log", "keys", "cannot_reach"] {
        assert_eq!(after[0][part], after[1][part], "{part}");
    }
}

#[test]
fn moment_has_the_deadline_by_the_clock_of_the_leader() {
    let plan = || steps("move leader m0; clock m0 0.5; at 3s grant m0 4 id=7; put m0 k v lease=7; at 13s");
    let members = &moment(plan(), 4)["members"];
    assert_eq!(members[0]["clock"]["rate"], 0.5);
    assert_eq!(members[0]["leases"][0]["expires_at_s"].as_f64().map(f64::round), Some(11.0));
    assert_eq!(members[1]["leases"], json!([{ "id": "7", "ttl_s": 4, "expires_at_s": null }]));

    let later = &moment(plan(), 12)["members"][1];
    assert_eq!([&later["keys"], &later["leases"]], [&json!([]); 2]);
}
