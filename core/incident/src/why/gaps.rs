//! What the timelines lack. No answer may conclude anything from the absence of an entry in such a gap.

use std::collections::BTreeSet;

use crate::event::{Event, Id};
use crate::forced::{self, ForcedStart};
use crate::incident::{Incident, Timeline};
use crate::trouble::{dropped_until, is_known};
use crate::words::{date_and_time, printable};

/// The term of the first leader of a cluster, if its election needs one round.
const FIRST_TERM: u64 = 2;

/// What the timelines lack from a time on.
pub fn gaps(incident: &Incident, since_ms: i64, needs_leases: bool) -> Vec<String> {
    let names = incident.names();
    let seen = if needs_leases { "the renewals that it received" } else { "the messages that it missed" };
    let unread = |name: String, why: &str| {
        format!("{name} {}. Its pauses, its disk and {seen} are unknown.", printable(why))
    };
    let mut gaps = Vec::new();
    for missing in &incident.missing {
        let name = if missing.member == 0 { printable(&missing.name) } else { names.of(missing.member) };
        gaps.push(unread(name, &missing.why));
    }
    for member in former_members(incident, since_ms.max(incident.since_ms)) {
        gaps.push(unread(names.of(member), "is no longer a member, and was not read"));
    }
    for timeline in &incident.timelines {
        let name = names.of(timeline.member);
        let dropped = timeline.entries.iter().filter(|entry| match entry.event {
            Event::Dropped { of_leases } => entry.at_ms >= since_ms && (needs_leases || !of_leases),
            _ => false,
        });
        if let Some(until_ms) = dropped.map(|entry| entry.at_ms).max() {
            gaps.push(format!("{name} has dropped entries up to {}.", date_and_time(until_ms)));
        } else if let Some(first) =
            timeline.entries.first().filter(|first| first.at_ms > since_ms && since_ms > 0)
        {
            gaps.push(format!("The timeline of {name} begins only at {}.", date_and_time(first.at_ms)));
        }
    }
    gaps.extend(breaks(incident, since_ms.max(incident.since_ms)));
    if incident.timelines.len() > 1
        && incident.timelines.iter().any(|timeline| timeline.clock_ahead_ms.is_none())
    {
        gaps.push(
            "The members were stopped, so their clocks could not be compared. They are taken to agree."
                .to_owned(),
        );
    }
    gaps
}

/// The moments from a time on at which the cluster may have lost data: forced starts, and a beginning with older data.
pub fn breaks(incident: &Incident, since_ms: i64) -> Vec<String> {
    let names = incident.names();
    let forced =
        forced::starts(incident).into_iter().filter(|start| start.is_fork || start.at_ms >= since_ms);
    let forced = forced.map(|ForcedStart { member, at_ms, is_fork, .. }| {
        let start = format!("{} was started with --force-new-cluster at {}", names.of(member), date_and_time(at_ms));
        if is_fork {
            format!("{start}, and is a cluster of its own with other data. Answers are about the other members.")
        } else {
            format!("{start}. It is unknown whether the former members still run, and which of their writes it lacks.")
        }
    });
    let with_older_data =
        |timeline: &Timeline| match timeline.entries.first().map(|first| (first.at_ms, &first.event)) {
            Some((at_ms, Event::Started(run)))
                if run.founds_cluster == Some(false) && dropped_until(timeline) == 0 =>
            {
                Some(at_ms)
            }
            _ => None,
        };
    let begin_ms = incident.timelines.iter().map(with_older_data).min().flatten();
    let begin = begin_ms.filter(|at_ms| *at_ms >= since_ms).map(|at_ms| {
        format!(
            "The timelines begin at {} with older data, as after a restore, a move from etcd or the replacement of \
             members. A restore loses what was written after its backup.",
            date_and_time(at_ms)
        )
    });
    begin.into_iter().chain(forced).collect()
}

/// When the cluster has begun without data, if a timeline shows that.
pub fn founded_ms(incident: &Incident) -> Option<i64> {
    let founds = |event: &Event| matches!(event, Event::Started(run) if run.founds_cluster == Some(true));
    incident.entries().filter(|(_, entry)| founds(&entry.event)).map(|(_, entry)| entry.at_ms).min()
}

/// The time before which no timeline shows the leaders. `None`: one of them covers the whole incident.
pub fn begin_ms(incident: &Incident) -> Option<i64> {
    let of_timeline = |timeline: &Timeline| {
        let first = timeline.entries.first()?;
        let first_term = timeline.entries.iter().find_map(|entry| match entry.event {
            Event::Leader { term, leader: Some(_) } => Some(term),
            _ => None,
        });
        let founds_cluster = matches!(&first.event, Event::Started(run)
            if run.founds_cluster.unwrap_or(first_term.is_none_or(|term| term <= FIRST_TERM)));
        Some(dropped_until(timeline).max(if founds_cluster { 0 } else { first.at_ms }))
    };
    incident.timelines.iter().filter_map(of_timeline).min().filter(|at_ms| *at_ms > incident.since_ms)
}

/// The members since a time that have left the cluster, and whose timelines were therefore not requested.
pub fn former_members(incident: &Incident, since_ms: i64) -> BTreeSet<Id> {
    let later = incident.entries().filter_map(|(_, entry)| match &entry.event {
        Event::Members { members } if entry.at_ms >= since_ms => Some(members),
        _ => None,
    });
    let listed = incident.members_at(since_ms).iter().chain(later.flatten());
    let is_unread =
        |id: &Id| incident.timeline(*id).is_none() && incident.missing.iter().all(|it| it.member != *id);
    listed.filter(|peer| !peer.name.is_empty()).map(|peer| peer.id).filter(is_unread).collect()
}

/// The voters in a span whose timelines do not cover it.
pub fn unknown_voters(incident: &Incident, from_ms: i64, until_ms: i64, needs_leases: bool) -> BTreeSet<Id> {
    let lacks_leases = |id: Id| {
        let mut entries = incident.timeline(id).into_iter().flat_map(|timeline| &timeline.entries);
        needs_leases
            && entries.any(|it| it.event == Event::Dropped { of_leases: true } && it.at_ms >= from_ms)
    };
    let unknown_at = |at_ms: i64| {
        let voters = incident.members_at(at_ms).iter().filter(|peer| !peer.is_learner);
        voters.map(|peer| peer.id).filter(move |id| !is_known(incident, *id, at_ms) || lacks_leases(*id))
    };
    unknown_at(from_ms).chain(unknown_at(until_ms)).collect()
}
