//! Forced starts and restores, after which the timeline of a member belongs to another cluster.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::event::{Event, Id, TimelineEntry};
use crate::incident::{Incident, Timeline};

/// A start that has removed all other members.
#[derive(Clone, Copy, Debug)]
pub struct ForcedStart {
    pub member: Id,
    pub at_ms: i64,
    /// Whether a member of the former cluster still runs, so that the incident has timelines of two clusters.
    pub is_fork: bool,
    /// That of its timeline. A copy of a directory gives a member two.
    position: usize,
}

/// The start of a member with restored data, next to the cluster that the data is from.
#[derive(Clone, Copy, Debug)]
pub struct RestoredStart {
    pub member: Id,
    pub at_ms: i64,
    position: usize,
}

pub fn starts(incident: &Incident) -> Vec<ForcedStart> {
    let mut starts = Vec::new();
    for (position, timeline) in incident.timelines.iter().enumerate() {
        for at_ms in times(timeline) {
            let is_left_behind = |other: &Timeline| runs_on(other, at_ms) && !times(other).contains(&at_ms);
            let is_fork = incident.timelines.iter().any(is_left_behind);
            starts.push(ForcedStart { member: timeline.member, at_ms, is_fork, position });
        }
    }
    starts
}

/// Whether a member has run both before and after a time.
fn runs_on(timeline: &Timeline, at_ms: i64) -> bool {
    let shows_work = |entry: &TimelineEntry| {
        entry.at_ms > at_ms
            && matches!(
                entry.event,
                Event::Leader { leader: Some(_), .. }
                    | Event::Paused { .. }
                    | Event::Stopped { failure: None }
            )
    };
    timeline.entries.first().is_some_and(|first| first.at_ms < at_ms)
        && (timeline.clock_ahead_ms.is_some() || timeline.entries.iter().any(shows_work))
}

/// A restored member begins its timeline with data, as one that joins does. But its cluster has another id, or counts
/// its terms from the beginning.
pub fn restores(incident: &Incident) -> Vec<RestoredStart> {
    let start_of = |(position, timeline): (usize, &Timeline)| {
        let TimelineEntry { at_ms, event: Event::Started(run) } = timeline.entries.first()? else {
            return None;
        };
        if run.founds_cluster != Some(false) || run.is_forced {
            return None;
        }

        let term_of = |entry: &TimelineEntry| match entry.event {
            Event::Leader { term, leader: Some(_) } => Some(term),
            _ => None,
        };
        let last_term = timeline.entries.iter().filter_map(term_of).max();
        let is_apart = |other: &Timeline| {
            let earlier_term = other.entries.iter().filter(|it| it.at_ms < *at_ms).filter_map(term_of).max();
            other.run().is_some_and(|other| other.cluster != run.cluster)
                || other.member == timeline.member
                || last_term.is_some() && last_term < earlier_term
        };
        let has_older_cluster =
            incident.timelines.iter().any(|other| runs_on(other, *at_ms) && is_apart(other));
        has_older_cluster.then_some(RestoredStart { member: timeline.member, at_ms: *at_ms, position })
    };
    incident.timelines.iter().enumerate().filter_map(start_of).collect()
}

fn times(timeline: &Timeline) -> Vec<i64> {
    let mut times = Vec::new();
    let mut member_count = 0;
    // The latest start, until its first list of members.
    let mut unlisted_ms = None;
    for TimelineEntry { at_ms, event } in &timeline.entries {
        match event {
            // The flag changes nothing for the only member.
            Event::Started(run) if run.is_forced && member_count != 1 => {
                times.push(*at_ms);
                unlisted_ms = None;
            }
            Event::Started(_) => unlisted_ms = Some(*at_ms),
            Event::Members { members } => {
                // Earlier releases do not record the flag. Without it, a cluster cannot shrink to one member that is
                // down.
                times.extend(unlisted_ms.take().filter(|_| member_count > 2 && members.len() == 1));
                member_count = members.len();
            }
            _ => {}
        }
    }
    times
}

/// The incident of the original cluster. The timeline of a member that has left it ends with its forced start, and
/// those that have never belonged to it are left out.
pub fn without_forks(incident: &Incident) -> Cow<'_, Incident> {
    let mut original = Cow::Borrowed(incident);
    let mut foreign: BTreeSet<usize> = restores(incident).iter().map(|start| start.position).collect();
    for start in starts(incident).into_iter().filter(|start| start.is_fork) {
        for (position, timeline) in incident.timelines.iter().enumerate() {
            if position != start.position && timeline.member == start.member {
                foreign.insert(start.position);
            } else if has_joined(timeline, start) {
                foreign.insert(position);
            }
        }
        original.to_mut().timelines[start.position].entries.retain_mut(|entry| match &mut entry.event {
            Event::Started(run) if entry.at_ms == start.at_ms => {
                run.is_forced = true;
                true
            }
            _ => entry.at_ms < start.at_ms,
        });
    }
    for position in foreign.into_iter().rev() {
        original.to_mut().timelines.remove(position);
    }
    original
}

/// Whether a member has begun after a forced start, with the forced member as its leader.
fn has_joined(timeline: &Timeline, start: ForcedStart) -> bool {
    let follows = |entry: &TimelineEntry| match entry.event {
        Event::Leader { leader, .. } => leader == Some(start.member),
        _ => false,
    };
    timeline.entries.first().is_some_and(|first| first.at_ms > start.at_ms)
        && timeline.entries.iter().any(follows)
}
