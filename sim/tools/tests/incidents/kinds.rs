//! Each kind of incident is explained, written as a scenario, repeated, and answered with a setting that helps.

use holdfast_incident::scenario::{self, IncidentKind};
use holdfast_incident::why::{self, WhyAnswer};
use holdfast_incident::{Event, Incident, Timeline, TimelineEntry, TroubleCause};
use holdfast_sim::run::run_world;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::Variation;
use holdfast_sim::world::World;
use holdfast_sim_tools::incident::advice::recommend;
use holdfast_sim_tools::incident::{Outcome, replay};

use super::parse;
use crate::answers::assert_has;

/// The timelines after these steps, with semicolons between them. The member `a` leads at first.
fn incident(steps: &str) -> Incident {
    let steps: Vec<&str> = steps.split(';').map(str::trim).collect();
    let text =
        format!("version = 2\nnames = ['a', 'b', 'c']\nstep = {steps:?}\n[incident]\ncause = 'killed'");
    let (_, output) = run_world(World::new(parse(text).plan(1), false).with_timelines());
    output.incident.expect("the faults have ended")
}

fn outcome(scenario: &Scenario) -> Option<Outcome> {
    replay(scenario.plan(1), scenario.incident.as_ref().expect("it has the table")).expect("all checks pass")
}

/// The first answer about an incident, and its scenario, which must repeat it.
#[track_caller]
fn repeated(incident: &Incident, kind: IncidentKind) -> (WhyAnswer, Scenario) {
    let answer = why::all(incident, None).swap_remove(0);
    assert_eq!(IncidentKind::of(&answer), Some(kind), "{answer:?}");

    let written =
        parse(scenario::write(incident, &answer).unwrap_or_else(|error| panic!("{error}: {answer:?}")));
    let replayed = outcome(&written);
    assert!(replayed.as_ref().is_some_and(|it| it.is_same), "{replayed:?}\n{}", written.text());
    (answer, written)
}

fn recommended(scenario: &Scenario, kind: IncidentKind) -> Option<Variation> {
    recommend(scenario, kind, 2).expect("all checks pass").map(|advice| advice.variation)
}

#[test]
fn ttl_with_which_the_holder_gives_up_is_not_recommended() {
    let frozen = "at 3s pause a 12s";
    let (answer, written) =
        repeated(&incident(&format!("at 1s holder x ttl=4 to=a; {frozen}")), IncidentKind::LostLock);
    assert_eq!(answer.causes, [TroubleCause::Paused]);
    assert_has(&answer.remedy.unwrap_or_default(), &["More endpoints alone would not have helped"]);
    assert_has(
        written.text(),
        &["version = 2", r#"names = ["a", "b", "c"]"#, "holder holder ttl=4 to=a", "pause a "],
    );

    let with_11 =
        written.clone().with(Variation { ttl_s: Some(11), ..Variation::default() }).expect("it fits");
    assert!(outcome(&with_11).is_some_and(|it| it.has_given_up));

    let ttl_s = recommended(&written, IncidentKind::LostLock).and_then(|it| it.ttl_s).expect("a TTL helps");
    assert!((18..30).contains(&ttl_s), "{ttl_s}");
}

/// The new leader prolongs the lease, and the old one performs the renewal that has waited for it.
#[test]
fn holder_that_gives_up_at_a_frozen_member_is_not_blamed() {
    for (member, lasts) in [("a", "11s"), ("b", "8500ms")] {
        let incident =
            incident(&format!("at 1s holder x ttl=10 to={member}; at 4400ms pause {member} {lasts}"));
        let (answer, _) = repeated(&incident, IncidentKind::LostLock);
        assert_eq!(answer.causes, [TroubleCause::Paused], "{answer:?}");
    }
}

#[test]
fn election_timeout_is_recommended_only_if_it_keeps_the_leader() {
    let (_, frozen) = repeated(&incident("at 1s pause a 3s"), IncidentKind::Leader);
    let election_ns =
        recommended(&frozen, IncidentKind::Leader).and_then(|it| it.election_ns).expect("a timeout helps");
    assert!((4..=6).contains(&(election_ns / 1_000_000_000)), "{election_ns}");

    let (_, killed) = repeated(&incident("at 1s kill a down=3s"), IncidentKind::Leader);
    assert_eq!(recommended(&killed, IncidentKind::Leader), None);
}

#[test]
fn outage_of_all_or_most_members_is_not_blamed_on_the_leader_alone() {
    let all = "All 3 members were down at the same time.";
    for (steps, sentence) in [
        ("at 2s kill all down=5s", all),
        ("at 2s kill all; at 6s start c; at 20s start b; at 30s start a", all),
        (
            "at 2s kill all; at 6s start a; at 20s start b; at 30s start c; at 40s",
            "were down at the same time",
        ),
        ("at 2s kill a,b down=5s", "a and b were down at the same time, so the cluster had no majority."),
    ] {
        assert_has(&why::leader(&incident(steps), i64::MAX).sentences.join(" "), &[sentence]);
    }

    let in_turn = why::leader(&incident("at 2s kill b down=2s; at 8s kill a down=2s"), i64::MAX);
    assert!(!in_turn.sentences.join(" ").contains("at the same time"), "{in_turn:?}");
}

#[test]
fn lock_that_is_lost_while_all_members_are_down_is_explained() {
    let (answer, written) =
        repeated(&incident("at 1s holder x ttl=5 to=b; at 4s kill all down=9s"), IncidentKind::LostLock);
    assert_has(&answer.sentences.join(" "), &["All 3 members were down"]);
    assert!(recommended(&written, IncidentKind::LostLock).is_some_and(|it| it.ttl_s > Some(20)));
}

#[test]
fn lease_that_elections_keep_is_explained_and_repeated() {
    for fault in ["move leader", "kill leader down=1s"] {
        let elections = format!("; after 3s {fault}").repeat(4);
        let (answer, written) = repeated(
            &incident(&format!("at 1s holder x ttl=5 to=b; at 2s kill x{elections}")),
            IncidentKind::LateExpiry,
        );
        assert_has(&answer.sentences.join(" "), &["late, because the leader changed 4 times"]);
        assert_has(written.text(), &["the leaders may be others than in the cluster"]);
        assert_eq!(recommended(&written, IncidentKind::LateExpiry), None);
    }
}

#[test]
fn scenario_says_that_it_has_a_kill_for_a_shutdown() {
    let mut incident = incident("at 2s kill a down=5s");
    let entries = &mut incident.timelines[0].entries;
    let position = entries.partition_point(|entry| entry.at_ms < 2000);
    entries.insert(position, TimelineEntry::new(2000, Event::Stopped { failure: None }));

    let answer = why::leader(&incident, i64::MAX);
    assert_eq!(answer.causes, [TroubleCause::Shutdown]);
    let text = scenario::write(&incident, &answer).expect("a leader was lost");
    assert_has(&text, &["kill a", "A member that was shut down is killed"]);
}

/// Simulated forks keep no timelines, so `c` gets the entries of a real one.
fn with_second_cluster(is_forced: bool) -> Incident {
    let mut incident = incident("at 20s");
    let Timeline { member, entries, .. } = &mut incident.timelines[2];
    let Event::Started(mut run) = entries[0].event.clone() else { panic!("a timeline begins with a start") };
    run.is_forced = is_forced;
    run.founds_cluster = Some(false);
    if !is_forced {
        run.cluster += 1;
        entries.clear();
    }
    entries.push(TimelineEntry::new(10_000, Event::Started(run)));
    entries.push(TimelineEntry::new(10_100, Event::Leader { term: 9, leader: Some(*member) }));
    incident
}

#[test]
fn split_brain_is_explained_first_and_replayed_with_two_clusters() {
    for (cause, step) in [(TroubleCause::Forced, "force c"), (TroubleCause::Restored, "restore apart c")] {
        let (answer, written) =
            repeated(&with_second_cluster(cause == TroubleCause::Forced), IncidentKind::SplitBrain);
        assert_eq!(answer.causes, [cause]);
        assert_has(&answer.sentences.join(" "), &["split brain", "went on with a and b, led by a"]);
        assert_has(written.text(), &[step]);

        let without_step =
            parse(written.text().lines().filter(|line| !line.contains(step)).collect::<Vec<_>>().join("\n"));
        assert!(outcome(&without_step).is_none());
    }
}
