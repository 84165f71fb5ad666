//! What members report: entries, figures, notes and timelines.

use holdfast_core::base::{Instant, MemberId};
use holdfast_core::boundary::{Effect, Effects, Note};
use holdfast_core::request::Alarm;
use holdfast_incident::event::{Event, TimelineEntry};
use holdfast_sim::checks;
use holdfast_sim::checks::cluster::timeline::Witness;
use holdfast_sim::history::{History, Reported};
use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::world::World;
use serde_json::json;

use super::{WorldExample, refused, valid};

pub fn examples() -> Vec<WorldExample> {
    [entries(), notes(), timelines()].concat()
}

/// The first member applies the last entry that has a report, and reports it so many times.
fn report(w: &mut World, times: usize) {
    let (index, reported) = w.env.history.reports.last_key_value().expect("entries are reported");
    let list = vec![Effect::Note(Note::EntryApplied(reported.entry.clone())); times];
    w.checks.statuses[0].applied_before = index - 1;
    let effects = Effects { list, wake_at: None };
    let turn = w.checks.turn(&w.env, &w.machines, 0, &effects);
    w.checks.check_reports(&mut w.env, &turn);
}

fn entries() -> Vec<WorldExample> {
    vec![
        valid("a member reports an entry", |w| report(w, 1)),
        refused("report", "a member does not report an entry", |w| report(w, 0)),
        refused("report", "a member reports an entry twice", |w| report(w, 2)),
        refused("report", "a member reports an entry that it replays", |w| {
            w.checks.runs[0].replayed.applied = u64::MAX;
            report(w, 1);
        }),
        refused("report", "members report different numbers of keys", |w| {
            w.env.history.figures.values_mut().for_each(|figures| figures.keys += 1);
            report(w, 1);
        }),
    ]
}

fn note(w: &mut World, notes: &[Note]) {
    let effects = Effects { list: notes.iter().cloned().map(Effect::Note).collect(), wake_at: None };
    let turn = w.checks.turn(&w.env, &w.machines, 0, &effects);
    w.checks.check_notes(&mut w.env, &turn);
}

fn alarm(is_raised: bool) -> Note {
    Note::Alarm { member: MemberId(1), alarm: Alarm::NoSpace, is_raised }
}

fn notes() -> Vec<WorldExample> {
    vec![
        valid("an alarm is raised and disarmed in one turn", |w| note(w, &[alarm(true), alarm(false)])),
        refused("report", "the end of an alarm is not reported", |w| note(w, &[alarm(true)])),
        refused("report", "an alarm is reported twice", |w| {
            note(w, &[alarm(true), alarm(true), alarm(false)])
        }),
        refused("report", "a future compaction is reported", |w| {
            note(w, &[Note::Compacted { revision: 1 << 40 }])
        }),
    ]
}

/// The first member learns of its removal in a turn with a tick, and adds its members and these events to its timeline.
fn record(w: &mut World, events: &[Event]) {
    let members = w.machines[0].process.as_ref().expect("it runs").node.state().members.iter();
    let members = members.map(|it| json!({ "id": it.id.0, "name": it.name, "is_learner": it.is_learner }));
    let members = serde_json::from_value(members.collect()).expect("these are the fields of a member");
    record_only(w, &[&[Event::Members { members }], events].concat());
}

fn record_only(w: &mut World, events: &[Event]) {
    w.checks.runs[0].witness = Some(Witness::new(Instant(0), 0, w.env.plan.election_ticks_of(0)));
    w.checks.runs[0].has_tick = true;
    let entries: Vec<TimelineEntry> =
        events.iter().map(|event| TimelineEntry::new(0, event.clone())).collect();
    let effects = Effects { list: vec![Effect::Note(Note::Removed)], wake_at: None };
    let mut turn = w.checks.turn(&w.env, &w.machines, 0, &effects);
    turn.entries = &entries;
    w.checks.check_timeline(&mut w.env, &turn);
}

fn timelines() -> Vec<WorldExample> {
    vec![
        valid("a timeline has an event", |w| record(w, &[Event::Removed])),
        refused("timeline", "a timeline lacks an event", |w| record(w, &[])),
        refused("timeline", "a timeline lacks the members", |w| record_only(w, &[Event::Removed])),
        refused("timeline", "a timeline has an event twice", |w| {
            record(w, &[Event::Removed, Event::Removed])
        }),
        refused("timeline", "a timeline has a pause that did not happen", |w| {
            record(w, &[Event::Paused { ms: 900 }, Event::Removed]);
        }),
    ]
}

/// All members may agree on a report that the model contradicts.
#[test]
fn reports_that_differ_from_the_model_are_detected() {
    let ends_lease = |history: &History| history.reports.values().any(|reported| reported.ended.is_some());
    let history_of = |seed| World::new(Plan::draw_sized(seed, Profile::NoFaults, 1), false).run().history;
    let history = (0..50).map(history_of).find(ends_lease).expect("most runs end a lease");
    assert!(checks::history::check(&history).is_ok());
    let changes: [fn(&mut Reported); 7] = [
        |reported| reported.entry.header.user.push('x'),
        |reported| reported.entry.was_auth_enabled ^= true,
        |reported| reported.entry.refusal = Some(holdfast_core::Status::Corrupt),
        |reported| reported.entry.operations.put_bytes += 1,
        |reported| reported.ended = None,
        |reported| reported.ended.iter_mut().for_each(|lease| lease.has_expired ^= true),
        |reported| reported.ended.iter_mut().for_each(|lease| lease.key_count += 1),
    ];
    for change in changes {
        let mut changed = history.clone();
        changed.reports.values_mut().for_each(change);
        assert_eq!(checks::history::check(&changed).expect_err("a report is wrong").check, "report");
    }
    let mut changed = history;
    changed.figures.values_mut().for_each(|figures| figures.keys += 1);
    assert_eq!(checks::history::check(&changed).expect_err("the figures are wrong").check, "report");
}
