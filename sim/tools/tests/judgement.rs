//! Answers judge as the client does: which events count, which failures are the same, and which remedies help.

use std::path::Path;

use holdfast_incident::go_client::renewal_interval_ms;
use holdfast_incident::scenario::IncidentKind;
use holdfast_sim::plan::SECOND;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::Variation;
use holdfast_sim_tools::experiment::{Delay, Experiment, Rerun, Symptom, Trial};
use holdfast_sim_tools::incident::advice::recommend;
use holdfast_sim_tools::incident::{clock_warning, replay};
use holdfast_sim_tools::remedy::sufficient_ttl_s;
use holdfast_sim_tools::shrink::shrink_lines;

use crate::answers::{answer, assert_has, run, steps};

const STALE_WRITE: &str = "holder ann ttl=5; after 1s holder bob ttl=5 writes=10s; after 2s pause ann 8s;
    after 8500ms get leader lock-data expect.value=bob";

fn incident(steps: &str, table: &str) -> Scenario {
    let text = format!("version = 2\nstep = [{steps}]\n[incident]\n{table}");
    Scenario::parse(Path::new("test.toml"), text).expect("it is valid")
}

fn rerun(texts: &str) -> Rerun {
    let (output, failure) = run(steps(texts));
    let symptom = Symptom::of(&output, failure.as_ref()).expect("something happens");
    Experiment::new(&output, symptom).rerun().clone()
}

#[test]
fn step_that_fails_in_another_way_without_a_fault_has_that_fault_as_its_cause() {
    let cases = [
        (STALE_WRITE, "ann is paused"),
        ("kill m1; get m1 k expect.value=v", "m1 is killed"),
        ("put m0 k a; drop quorum; get m0 k timeout=1s expect.value=b", "the network is cut"),
        (
            "holder ann; after 1s holder bob; kill ann; after 2s get m0 lock-data expect.value=bob",
            "ann is killed",
        ),
    ];
    for (texts, cause) in cases {
        let text = answer(steps(texts));
        let line = text.lines().find(|line| line.starts_with("The cause: "));
        assert!(line.is_some_and(|line| line.contains(cause)), "{text}");
        assert_has(&text, &["fails too, but in another way"]);
    }

    let harmless = answer(steps("put m0 k a; kill leader down=1s; after 3s get leader k expect.value=b"));
    assert_has(&harmless, &["The faults are not the cause"]);
}

#[test]
fn shrinking_keeps_the_way_in_which_a_step_fails() {
    let lines: String = STALE_WRITE.split(';').map(|step| format!("'{}',\n", step.trim())).collect();
    let text = format!("step = [\n'wall clock m0 ahead=1h',\n{lines}]");
    let scenario = Scenario::parse(Path::new("test.toml"), text).expect("it is valid");

    let (shorter, _) = shrink_lines(&scenario, &scenario.plan(1)).expect("a step fails");
    assert_has(shorter.text(), &["holder bob", "pause ann"]);
    assert!(!shorter.text().contains("wall clock"), "{}", shorter.text());
}

#[test]
fn late_lease_is_an_event_whether_or_not_it_ends() {
    let elections =
        "after 3s kill leader down=1s; after 3s kill leader down=1s; after 3s kill leader down=1s";
    let dead_holder = format!("holder ann ttl=5; after 1s holder bob ttl=5; kill ann; {elections}");
    let cases: [(String, &[&str]); 5] = [
        (
            format!("{dead_holder}; after 2s"),
            &["the lease of ann is still there", "of 3 new leaders", "ann is killed"],
        ),
        (
            format!("{dead_holder}; after 2s get leader lock-data expect.value=bob"),
            &["is still there", "3 new leaders"],
        ),
        (
            format!("grant m0 5 id=7; put m0 k v lease=7; {elections}; after 2s"),
            &["lease 7 is still there with the key `k`"],
        ),
        (
            format!("holder ann ttl=5; after 1s isolate ann; {elections}; after 9s"),
            &["ann gives up", "3 new leaders"],
        ),
        (
            "clock leader 0.2; grant m0 3 id=7; put m0 k v lease=7; after 9s".to_owned(),
            &["is still there", "0.2 times"],
        ),
    ];
    for (texts, parts) in cases {
        assert_has(&answer(steps(&texts)), parts);
    }
}

#[test]
fn lock_is_lost_when_its_holder_gives_up_although_the_lease_lives_on() {
    let frozen = "move leader m0; holder ann ttl=11 to=m0; after 3s pause m0 12s; after 9500ms";
    assert_has(&answer(steps(frozen)), &["ann gives up", "ann loses `lock`, although the lease lives on"]);
}

#[test]
fn ttl_is_only_offered_if_it_helps_at_any_time_between_two_renewals() {
    let cut = |ttl_s: u64, after_ms: u64| {
        format!("holder ann ttl={ttl_s} to=m1; after {after_ms}ms cut ann m1; after 15s heal; after 3s")
    };
    let early = rerun(&cut(10, 2000));
    assert_eq!(early.with_ttl(19, Delay::default()), Trial::Gone, "as it is written, the cut is lucky");

    // The cut may begin just before a renewal, when a third of the TTL has passed.
    let ttl_s = sufficient_ttl_s(&[early]).expect("the cut ends");
    assert!((23..=32).contains(&ttl_s), "{ttl_s}");
    for after_ms in (450..ttl_s * 400).step_by(1000) {
        assert_has(&answer(steps(&cut(ttl_s, after_ms))), &["to the end, ann holds `lock`"]);
    }
}

#[test]
fn ttl_allows_for_a_clock_that_is_fast_during_the_whole_lease() {
    let texts = |ttl_s: u64, after_ms: u64| {
        format!(
            "holder ann ttl={ttl_s}; after 1s clock leader 1.9; after {after_ms}ms isolate ann; after 7s heal; after 3s"
        )
    };
    let ttl_s = sufficient_ttl_s(&[rerun(&texts(10, 3000))]).expect("the isolation ends");

    // The isolation begins just before the second renewal after the grant.
    let after_ms = 2 * renewal_interval_ms(ttl_s.cast_signed()).unsigned_abs() - 1100;
    assert_has(&answer(steps(&texts(ttl_s, after_ms))), &["to the end, ann holds `lock`"]);
}

#[test]
fn scenario_and_incident_with_the_same_fault_need_about_the_same_ttl() {
    let written = rerun("move leader m0; holder ann ttl=5 to=m1; after 1200ms pause m1 8900ms; after 12s");
    let ttl_s = sufficient_ttl_s(&[written]).expect("the pause ends");

    let saved = incident(
        "'at 1s holder ann ttl=5 to=m1', 'at 2200ms pause m1 8900ms'",
        "event = 'lost_lock'\ncause = 'paused'",
    );
    let advice =
        recommend(&saved, IncidentKind::LostLock, 2).expect("all checks pass").expect("the pause ends");
    assert!(advice.variation.ttl_s.is_some_and(|it| it.abs_diff(ttl_s) <= 2), "{advice:?}, {ttl_s}");
}

#[test]
fn holder_on_a_slow_link_gives_up_at_its_first_renewal() {
    let slow = |ttl_s| format!("holder ann ttl={ttl_s} to=m1; delay ann m1 4s; after 25s");
    let reason = "the first renewal must succeed within 5 s, whatever the TTL";
    assert_has(&answer(steps(&slow(60))), &[reason, "although the lease lives on"]);

    let expired = answer(steps(&slow(5)));
    assert_has(&expired, &[reason, "The lease has already ended at 10.9 s"]);
    assert!(!expired.contains("lives on"), "{expired}");
}

#[test]
fn lead_in_of_an_incident_is_no_fault() {
    let (output, _) = run(incident("'at 1s pause 0 3s'", "cause = 'paused'").plan(1));
    let faults = Experiment::new(&output, Symptom::NewLeader).faults();
    assert_eq!(faults.iter().map(|fault| fault.line).collect::<Vec<_>>(), [2], "{faults:?}");
}

#[test]
fn wrong_clock_of_a_member_puts_its_records_in_doubt() {
    let warning = |fault: &str| clock_warning(&run(steps(&format!("holder ann; {fault}; after 2s"))).0);
    assert_has(&warning("clock m1 10").unwrap_or_default(), &["That of m1 is wrong"]);
    assert_eq!(warning("clock ann 10"), None);
}

#[test]
fn correct_run_with_a_long_election_timeout_passes_the_checks() {
    let variation = Variation { election_ns: Some(50 * SECOND), ..Variation::default() };
    let text = "version = 2\ntiming.ordered_elections = false\nstep = ['at 1s pause 0 3s']\nincident.cause = 'paused'";
    let scenario = Scenario::parse(Path::new("test.toml"), text.to_owned()).and_then(|it| it.with(variation));
    let scenario = scenario.expect("it is valid");
    let table = scenario.incident.as_ref().expect("it has the table");
    for seed in 1..=3 {
        replay(scenario.plan(seed), table).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn change_that_brings_another_failure_is_no_remedy() {
    let stale_write = rerun(STALE_WRITE);
    assert_eq!(stale_write.with_ttl(30, Delay::default()), Trial::OtherFailure);
    assert_eq!(stale_write.with_fence(), Trial::Gone);
    assert_eq!(sufficient_ttl_s(&[stale_write]), None);

    assert_eq!(sufficient_ttl_s(&[rerun("holder ann ttl=3; after 1s isolate ann")]), None);
}
