//! The answers and stories of short scenarios. `INSTA_UPDATE=always` accepts changed answers.

use std::path::{Path, PathBuf};

use holdfast_incident::{Event, Incident, TroubleCause, why};
use holdfast_sim::plan::{Plan, PlantedFault};
use holdfast_sim::run::{Failure, run_world};
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::LEASE;
use holdfast_sim::world::{RunOutput, World};
use holdfast_sim_tools::answer::Answer;
use holdfast_sim_tools::experiment::{Experiment, Symptom};
use holdfast_sim_tools::remedy::sufficient_ttl_s;
use holdfast_sim_tools::shrink::{Effort, Shrink, shrink_lines};
use holdfast_sim_tools::story::describe_run;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/answers")
}

fn read(file: &str) -> Plan {
    Scenario::read(&folder().join(file)).expect("it is valid").fixed_plan(1)
}

pub fn parse(text: &str) -> Plan {
    Scenario::parse(Path::new("test.toml"), format!("about = 'x'\n{text}"))
        .expect("it is valid")
        .fixed_plan(1)
}

/// Steps as texts, with semicolons between them. Each has the line after its number.
pub fn steps(texts: &str) -> Plan {
    let lines: String = texts.split(';').map(|step| format!("'{}',\n", step.trim())).collect();
    Scenario::parse(Path::new("test.toml"), format!("step = [\n{lines}]")).expect("it is valid").plan(1)
}

#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in\n{text}");
    }
}

pub fn run(plan: Plan) -> (RunOutput, Option<Failure>) {
    let (result, output) = run_world(World::new(plan, false).with_record());
    (output, result.err())
}

pub fn answer(plan: Plan) -> String {
    let (output, failure) = run(plan);
    Answer::of(&output, failure.as_ref()).to_string()
}

pub fn story(plan: Plan) -> String {
    let (output, _) = run(plan);
    describe_run(&output).join("\n")
}

fn incident(text: &str) -> Incident {
    let (_, output) = run_world(World::new(parse(text), false).with_timelines());
    output.incident.expect("the faults have ended")
}

#[test]
fn answers_name_the_cause() {
    let entries = folder().read_dir().expect("the folder exists").flatten();
    let mut files: Vec<String> = entries.map(|entry| entry.file_name().display().to_string()).collect();
    files.sort();

    let answers: Vec<String> = files.iter().map(|file| format!("{file}\n{}\n", answer(read(file)))).collect();
    insta::with_settings!({ omit_expression => true, prepend_module_to_snapshot => false }, {
        insta::assert_snapshot!("answers", answers.join("\n"));
    });
}

#[test]
fn broken_guarantee_is_not_blamed_on_the_scenario() {
    let text = answer(Plan { planted: Some(PlantedFault::EarlyAck), ..read("isolated_leader.toml") });
    assert!(text.contains("the check `") && !text.contains("No guarantee is broken"), "{text}");

    // Without this allowance, the checks at the end of the run find that the lease has expired early.
    let text = answer(Plan { drift: 0.0, ..read("fast_clock.toml") });
    assert!(text.contains("If the run continues, the check `lease_early` fails"), "{text}");
}

#[test]
fn shortest_sufficient_ttl_is_offered_with_a_margin() {
    let (output, failure) = run(read("fast_clock.toml"));
    let symptom = Symptom::of(&output, failure.as_ref()).expect("the renewal fails");
    assert_eq!(sufficient_ttl_s(&[Experiment::new(&output, symptom).rerun().clone()]), Some(17));
}

#[test]
fn shrinking_keeps_the_cause_of_a_failed_expectation() {
    let (_, failure) = run(read("fast_clock.toml"));
    let recorded = failure.and_then(|failure| failure.recorded_plan).expect("the renewal fails");
    let (small, _) =
        Shrink::new(*recorded, "expect", 1, Effort::Runs(200), &mut |_, _| {}).run().expect("it fails");

    assert!(!story(small.clone()).contains("wall clock"));
    let text = answer(small);
    for part in ["lease 7 expires", "runs at 1.9 times", "No guarantee is broken"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn shrinking_keeps_the_write_that_a_step_did_not_expect() {
    let (_, failure) = run(read("deleted_after_an_expiry.toml"));
    let recorded = failure.and_then(|failure| failure.recorded_plan).expect("the read fails");
    let (small, _) =
        Shrink::new(*recorded, "expect", 1, Effort::Runs(50), &mut |_, _| {}).run().expect("it fails");
    assert!(answer(small).contains("`delete lock` makes the last change"));
}

#[test]
fn story_has_each_fault_at_its_time() {
    let faults = [
        "clock = { member = 0, rate = 1.9 }",
        "wall_clock = { member = 0, behind = '2h' }",
        "drop = { from = 0 }",
        "hold = { kind = 'append' }",
        "slow_disk = { member = 0, sync = '2s' }",
        "stall_sync = { member = 0, lasts = '10ms' }",
        "fail_sync = { member = 0 }",
        "fill_disk = 0",
        "firewall = { from = 0, to = 1 }",
        "close_connections = 0",
        "lose_replies = 1",
        "crash = { member = 0, after_event = 'vote' }",
        "suspend = { member = 0, lasts = '1s' }",
    ];
    for fault in faults {
        let text = story(parse(&format!("step = [{{ at = '7777ms', {fault} }}, {{ after = '1s' }}]")));
        assert!(text.contains("7.777 s"), "{fault}\n{text}");
    }
}

#[test]
fn story_has_the_fate_of_writes_without_a_result() {
    assert!(story(read("timed_out_write.toml")).contains("put k = new takes effect, unknown to its client"));
    assert!(story(read("isolated_leader.toml")).contains("put k = minority never takes effect"));
}

#[test]
fn crash_of_two_members_is_not_one_of_all() {
    let text = story(parse("step = [{ at = '7s', crash = { member = [0, 1] } }]"));
    assert!(text.contains("7.000 s  m1 loses power") && !text.contains("7.000 s  every"), "{text}");
}

#[test]
fn holder_that_gives_up_without_a_majority_is_not_blamed() {
    let incident = incident(
        "step = [
          { at = '980ms', holder = { name = 'holder', to = 0, ttl = 5 } },
          { at = '1100ms', crash = { member = 'holder', power = false, down = 'until_started' } },
          { at = '2s', crash = { member = [1, 2], power = false, down = '15s' } },
        ]
        [incident]
        event = 'lost_lock'
        cause = 'killed'",
    );
    let answer = why::lease(&incident, LEASE.0);
    assert_eq!(answer.causes, [TroubleCause::Killed], "{answer:?}");
    assert!(answer.sentences.join(" ").contains("The cluster had no leader"));
}

#[test]
fn end_of_a_leader_that_was_seen_is_not_called_unknown() {
    let incident = incident(
        "timing = { ordered_elections = true }
        step = [{ at = '2s', crash = { member = 0, power = false, down = 'until_started' } }]
        [incident]
        cause = 'killed'",
    );
    let text = why::leader(&incident, i64::MAX).sentences.join(" ");
    assert!(text.contains("its port was closed") && !text.contains("unknown whether"), "{text}");
}

#[test]
fn pause_counts_against_the_shortest_election_timeout() {
    let mut incident = incident(
        "step = [{ at = '2s', pause = { member = 0, lasts = '3s' } }]\n[incident]\ncause = 'paused'",
    );
    for entry in &mut incident.timelines[2].entries {
        if let Event::Started(run) = &mut entry.event {
            run.election_ms = 20_000;
        }
    }

    let answer = why::leader(&incident, i64::MAX);
    assert_eq!(answer.causes, [TroubleCause::Paused], "{answer:?}");
    assert_has(&answer.sentences.join(" "), &["should be equal, but are 1 s on m0 and m1, and up to 20 s"]);
}

#[test]
fn settings_that_look_like_lost_messages_are_named() {
    let cut = "step = [{ at = '2s', cut = { between = 0, and = 'rest' } }]\n[incident]\ncause = 'partition'";
    let text = |incident| why::leader(&incident, i64::MAX).sentences.join(" ");

    let mut with_rare_heartbeats = incident(cut);
    for entry in &mut with_rare_heartbeats.timelines[0].entries {
        if let Event::Started(run) = &mut entry.event {
            (run.heartbeat_ms, run.election_ms) = (1500, 7500);
        }
    }
    assert_has(&text(with_rare_heartbeats), &["a heartbeat every 1.5 s, but another member waits only 1 s"]);

    let mut with_certificate = incident(cut);
    let member = with_certificate.timelines[1].member;
    let entries = &mut with_certificate.timelines[0].entries;
    let silent =
        entries.iter().rposition(|it| matches!(it.event, Event::Silent { .. })).expect("it is cut off");
    entries.insert(silent, entries[silent].clone());
    entries[silent].event = Event::Disconnected { member, why: "certificate expired".to_owned() };
    assert_has(&text(with_certificate), &["A certificate was refused between m0 and m1"]);
}

#[test]
fn only_version_2_has_the_settings_of_the_server() {
    let orders_elections = |text| parse(text).settings.orders_elections;
    assert!(!orders_elections("step = [{ kill = 'm1' }]"));
    assert!(orders_elections("version = 2\nstep = [{ kill = 'm1' }]"));
    assert!(orders_elections("step = ['kill m1']"));
}

#[test]
fn words_of_the_lab_have_its_meaning() {
    for texts in [
        "kill n1; put m0 k v expect=no_connection; restart n1; after 2s put m0 k v expect=ok",
        "slow disk all 5s; heal; put leader k v timeout=1s expect=ok",
        "pause m1 1m; after 1s heal; get m1 k timeout=3s expect=ok",
        "move leader to m1; when leads=m1; move leader; when leader_other_than=m1",
        "grant leader 60 id=0x1f; revoke lease 1f; keep alive leader 31 expect.ttl=0",
    ] {
        let (_, failure) = run(steps(texts));
        assert!(failure.is_none(), "{texts}: {}", failure.expect("there is one"));
    }
}

#[test]
fn answers_name_operators_outages_and_second_causes() {
    let cases: [(&str, &[&str]); 4] = [
        (
            "move leader m0; at 8s member remove m0 m2; kill m1; after 9s",
            &["m2 is removed (line 3)", "has none to the end"],
        ),
        (
            "put m0 k a; put m0 k b; compact; after 1s get m0 k revision=2 expect=ok",
            &["is compacted (line 4)"],
        ),
        (
            "holder ann ttl=2; after 1s pause ann 9s; isolate ann",
            &["The cause: ", "A second cause", "(line 4)"],
        ),
        ("kill follower", &["No lock, lease, result or leader is lost."]),
    ];
    for (texts, parts) in cases {
        assert_has(&answer(steps(texts)), parts);
    }
}

#[test]
fn shrinking_a_file_removes_its_needless_lines() {
    let text = "step = [
        'put m0 k v',
        'kill m1,m2',
        'wall clock m0 ahead=1h',
        'when leads=m1 within=5s',
    ]";
    let scenario = Scenario::parse(Path::new("test.toml"), text.to_owned()).expect("it is valid");
    let (shorter, _) = shrink_lines(&scenario, &scenario.plan(1)).expect("a step fails");
    assert!(shorter.text().contains("when leads") && !shorter.text().contains("put"), "{}", shorter.text());

    let scenario = Scenario::read(&folder().join("fast_clock.toml")).expect("it is valid");
    let (shorter, _) = shrink_lines(&scenario, &scenario.plan(1)).expect("a step fails");
    assert!(
        shorter.text().contains("rate = 1.9") && !shorter.text().contains("wall_clock"),
        "{}",
        shorter.text()
    );
}

#[test]
fn step_waits_for_a_leader_that_can_respond_as_in_a_lab() {
    for fault in ["kill leader", "isolate leader", "pause leader 20s", "restart all"] {
        let (_, failure) = run(steps(&format!("{fault}; put leader k v timeout=1s expect=ok")));
        assert!(failure.is_none(), "{fault}: {}", failure.expect("there is one"));
    }
}
