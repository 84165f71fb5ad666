//! Answers judge as the client does: which events count, which failures are the same, and which remedies help.

use std::path::Path;

use holdfast_sim::scenario::Scenario;
use holdfast_sim_tools::experiment::{Experiment, Rerun, Symptom, Trial};
use holdfast_sim_tools::shrink::shrink_lines;

use crate::answers::{answer, assert_has, run, steps};

const STALE_WRITE: &str = "holder ann ttl=5; after 1s holder bob ttl=5 writes=10s; after 2s pause ann 8s;
    after 8500ms get leader lock-data expect.value=bob";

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
    let first = rerun("move leader m0; holder ann ttl=4 to=m0; after 9s pause m0 12s; after 15s");
    assert_ne!(first.with_ttl(11), Trial::Gone);

    let mut reruns = vec![first; 8];
    for (number, rerun) in reruns.iter_mut().enumerate() {
        rerun.renewal_shift = number as f64 / 8.0;
    }
    let ttl_s = Rerun::sufficient_ttl_for_all(&reruns).expect("the pause ends");
    // The pause may begin just before a renewal, when a third of the TTL has passed.
    assert!((16..=20).contains(&ttl_s), "{ttl_s}");
    assert!(reruns.iter().all(|rerun| rerun.with_ttl(ttl_s) == Trial::Gone));
}

#[test]
fn change_that_brings_another_failure_is_no_remedy() {
    let stale_write = rerun(STALE_WRITE);
    assert_eq!(stale_write.with_ttl(30), Trial::OtherFailure);
    assert_eq!(stale_write.sufficient_ttl_s(), None);
    assert_eq!(stale_write.with_fence(), Trial::Gone);

    assert_eq!(rerun("holder ann ttl=3; after 1s isolate ann").sufficient_ttl_s(), None);
}
