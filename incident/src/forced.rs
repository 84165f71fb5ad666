//! Starts with `--force-new-cluster`, after which the timeline of a member belongs to another cluster.

use std::borrow::Cow;

use crate::event::{Entry, Event, Id};
use crate::incident::{Incident, Timeline};

/// A start that has removed all other members.
#[derive(Clone, Copy, Debug)]
pub struct ForcedStart {
    pub member: Id,
    pub at_ms: i64,
    /// Whether a member of the former cluster still runs, so that the incident has timelines of two clusters.
    pub is_fork: bool,
}

pub fn starts(incident: &Incident) -> Vec<ForcedStart> {
    let mut starts = Vec::new();
    for timeline in &incident.timelines {
        for at_ms in times(timeline) {
            let runs_on = |other: &Timeline| {
                other.member != timeline.member
                    && other.clock_ahead_ms.is_some()
                    && other.entries.first().is_some_and(|first| first.at_ms < at_ms)
            };
            let is_fork = incident.timelines.iter().any(runs_on);
            starts.push(ForcedStart { member: timeline.member, at_ms, is_fork });
        }
    }
    starts
}

fn times(timeline: &Timeline) -> Vec<i64> {
    let mut times = Vec::new();
    let mut member_count = 0;
    // The latest start, until its first list of members.
    let mut unlisted_ms = None;
    for Entry { at_ms, event } in &timeline.entries {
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

/// The incident of the original cluster: the timeline of a member that has left it ends with its forced start.
pub fn without_forks(incident: &Incident) -> Cow<'_, Incident> {
    let mut original = Cow::Borrowed(incident);
    for start in starts(incident).into_iter().filter(|start| start.is_fork) {
        let timelines = original.to_mut().timelines.iter_mut();
        for timeline in timelines.filter(|timeline| timeline.member == start.member) {
            timeline.entries.retain_mut(|entry| match &mut entry.event {
                Event::Started(run) if entry.at_ms == start.at_ms => {
                    run.is_forced = true;
                    true
                }
                _ => entry.at_ms < start.at_ms,
            });
        }
    }
    original
}
