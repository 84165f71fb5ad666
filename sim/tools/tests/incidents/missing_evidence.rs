//! An answer from fewer timelines may be less exact, but it must not be wrong, and must say whose entries it lacks.

use holdfast_incident::why::{self, WhyAnswer};
use holdfast_incident::{Event, Incident, Missing, TimelineEntry, TroubleCause};
use holdfast_sim::scenario::incident::LEASE;

use super::{Fault, Question, is_true, run};

/// Asks again about a graded incident, in which one member has no timeline, or one that begins too late, and in a file
/// that ends just after the incident.
/// Returns the answers that are wrong.
pub fn wrong_answers(
    seed: u64,
    question: Question,
    fault: Fault,
    incident: &Incident,
    whole: &WhyAnswer,
) -> Vec<String> {
    // A clock that was set while its member was down may move the incident before the beginning of the run.
    let Some(at_ms) = whole.happened_at_ms().filter(|at_ms| *at_ms > 0) else { return Vec::new() };
    let Some(position) = (seed as usize).checked_rem(incident.timelines.len()) else { return Vec::new() };
    let name = incident.names().of(incident.timelines[position].member);
    let mut cut = incident.clone();
    cut.cut(1, at_ms + 1);
    let parts = [
        ("missing", without(incident, &[position]), true),
        ("dropped", dropped(incident, position, at_ms + 1), true),
        ("cut", cut, false),
    ];
    let wrong = parts.into_iter().filter_map(|(what, part, has_gap)| {
        let answer = match question {
            Question::Leader => why::leader(&part, at_ms + 1),
            Question::Lease => why::lease(&part, LEASE.0),
        };
        // The first leader is chosen by a transfer.
        let is_true =
            answer.happened_at_ms() <= Some(0) || answer.causes.iter().all(|cause| is_true(&[fault], *cause));
        let admits_gap = answer.gaps.iter().any(|gap| gap.contains(&name))
            && !answer.causes.contains(&TroubleCause::SilentHolder);
        let text = format!(
            "seed {seed}, {fault:?}, {what} {name}: {} {:?}",
            answer.sentences.join(" "),
            answer.gaps
        );
        (!is_true || has_gap && !admits_gap).then_some(text)
    });
    wrong.collect()
}

fn without(incident: &Incident, positions: &[usize]) -> Incident {
    let mut timelines = Vec::new();
    let mut missing = incident.missing.clone();
    for (position, timeline) in incident.timelines.iter().enumerate() {
        if positions.contains(&position) {
            missing.push(Missing::new(timeline.member, String::new(), "does not respond".to_owned()));
        } else {
            timelines.push(timeline.clone());
        }
    }
    Incident::new(incident.until_ms, timelines, missing)
}

/// Drops the entries of one member before a time as its journal does, which keeps the latest one for each state.
fn dropped(incident: &Incident, position: usize, until_ms: i64) -> Incident {
    let mut part = incident.clone();
    let entries = &mut part.timelines[position].entries;
    let (old, new): (Vec<TimelineEntry>, Vec<TimelineEntry>) =
        entries.drain(..).partition(|entry| entry.at_ms <= until_ms);
    let is_latest = |(index, entry): &(usize, &TimelineEntry)| {
        entry.event.state().is_some_and(|state| {
            old[index + 1..].iter().all(|later| later.event.state().as_ref() != Some(&state))
        })
    };
    entries.extend(old.iter().enumerate().filter(is_latest).map(|(_, entry)| entry.clone()));
    entries.extend([true, false].map(|of_leases| TimelineEntry::new(until_ms, Event::Dropped { of_leases })));
    entries.extend(new);
    part
}

#[test]
fn member_that_has_lost_touch_with_its_leader_does_not_prove_a_loss() {
    let mut doubts = 0;
    for seed in 0..10 {
        let Some((incident, _)) = run(seed, Question::Lease, &[Fault::Partition]) else { continue };
        let expired_ms = why::lease(&incident, LEASE.0).happened_at_ms().expect("it has expired");
        if why::leader(&incident, i64::MAX).happened_at_ms() > Some(0) {
            continue;
        }
        for position in 0..incident.timelines.len() {
            let others: Vec<usize> =
                (0..incident.timelines.len()).filter(|other| *other != position).collect();
            let mut alone = without(&incident, &others);
            alone.cut(1, expired_ms);
            let text = why::leader(&alone, expired_ms).sentences.join(" ");
            assert!(
                text.starts_with("No ") || text.starts_with("It is unknown whether"),
                "seed {seed}: {text}"
            );
            doubts += usize::from(text.starts_with("It is unknown whether"));
        }
    }
    assert!(doubts > 0);
}
