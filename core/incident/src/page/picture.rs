//! The picture of an answer: a lane for each member, and one for the lease.

use super::lanes::{Bar, Lane, Picture, Tone};
use crate::event::{Event, Id, TimelineEntry};
use crate::incident::{Incident, Names};
use crate::trouble::{self, Trouble, TroubleCause};
use crate::why::{Subject, What};
use crate::words;

pub fn of(incident: &Incident, subject: &Subject) -> Picture {
    // A trouble that lasts for hours must not squeeze the part that matters.
    let until_ms = subject.until_ms.min(subject.at_ms + 3 * (subject.at_ms - subject.from_ms).max(2000));
    let margin_ms = ((until_ms - subject.from_ms) / 8).max(500);
    let span_ms = subject.from_ms - margin_ms..until_ms + margin_ms;

    let names = incident.names();
    let troubles = trouble::find(incident, span_ms.start, span_ms.end);
    let lane_of = |member: Id| {
        let own: Vec<&Trouble> = troubles.iter().filter(|it| it.member == member).collect();
        let unknown = || vec![Bar::new(Tone::Absent, span_ms.clone(), "no timeline")];
        let roles = role_bars(incident, &names, member, &own).unwrap_or_else(unknown);
        Lane { name: names.of(member), rows: vec![roles, trouble_bars(&names, &own)] }
    };
    let mut lanes: Vec<Lane> =
        incident.members_at(subject.at_ms).iter().map(|peer| lane_of(peer.id)).collect();
    lanes.sort_by(|one, other| one.name.cmp(&other.name));

    let label = match &subject.what {
        What::Split { .. } => "the cluster splits",
        What::Leader { .. } => "leadership lost",
        What::Lease { holder: None, .. } => "lease ends",
        What::Lease { id, holder: Some(holder), .. } => {
            let renewed = format!("renewed through {}", names.of(holder.member));
            let waiting = format!("{} is not renewed", words::lease(*id));
            let bars = vec![
                Bar::new(Tone::Good, span_ms.start..holder.renewed_ms, renewed),
                Bar::new(Tone::Doubtful, holder.renewed_ms..subject.at_ms, waiting),
            ];
            lanes.push(Lane { name: "lease".to_owned(), rows: vec![bars] });
            "lease expires"
        }
    };
    Picture { span_ms, lanes, bands: Vec::new(), moment: Some((subject.at_ms, label.to_owned())) }
}

/// Which leader a member has followed, except while it was down. `None`: it has no timeline.
fn role_bars(incident: &Incident, names: &Names, member: Id, troubles: &[&Trouble]) -> Option<Vec<Bar>> {
    let changes =
        incident.timeline(member)?.entries.iter().filter_map(|TimelineEntry { at_ms, event }| match event {
            Event::Leader { leader, .. } => Some((*at_ms, *leader)),
            Event::Started(_) => Some((*at_ms, None)),
            _ => None,
        });
    let changes: Vec<(i64, Option<Id>)> = changes.collect();

    let bars = changes.iter().enumerate().map(|(index, (from_ms, leader))| {
        let next_ms = changes.get(index + 1).map_or(incident.until_ms, |(at_ms, _)| *at_ms);
        let downs = troubles.iter().filter(|it| it.cause.is_down() && it.from_ms >= *from_ms);
        let span_ms = *from_ms..downs.map(|it| it.from_ms).fold(next_ms, i64::min);
        match leader {
            Some(leader) if *leader == member => Bar::new(Tone::Good, span_ms, "leads"),
            Some(leader) => Bar::new(Tone::Plain, span_ms, format!("follows {}", names.of(*leader))),
            None => Bar::new(Tone::Doubtful, span_ms, "knows no leader"),
        }
    });
    Some(bars.filter(|bar| !bar.span_ms.is_empty()).collect())
}

fn trouble_bars(names: &Names, troubles: &[&Trouble]) -> Vec<Bar> {
    let mut bars: Vec<Bar> = Vec::new();
    for trouble in troubles {
        // The links of a member usually fail together.
        if trouble.peer.is_none() || bars.last().is_none_or(|last| trouble.from_ms > last.span_ms.end) {
            let together = troubles.iter().filter(|it| it.overlaps(trouble.from_ms, trouble.until_ms));
            let label = label(trouble.cause, &names.list(together.filter_map(|it| it.peer)));
            bars.push(Bar::new(Tone::Bad, trouble.from_ms..trouble.until_ms, label));
        }
    }
    bars.sort_by_key(|bar| bar.span_ms.start);
    bars
}

/// `peers`: the members that its messages do not reach.
fn label(cause: TroubleCause, peers: &str) -> String {
    match cause {
        TroubleCause::StalledDisk => "disk stalls".to_owned(),
        TroubleCause::Paused => "process does not run".to_owned(),
        TroubleCause::Overload => "too busy".to_owned(),
        TroubleCause::Killed => "down, without a shutdown".to_owned(),
        TroubleCause::Failed => "down, after an error".to_owned(),
        TroubleCause::Shutdown => "shut down".to_owned(),
        TroubleCause::Unreachable => "silent".to_owned(),
        TroubleCause::Forced => "a cluster of its own".to_owned(),
        TroubleCause::SlowNetwork => format!("slow link to {peers}"),
        _ => format!("does not reach {peers}"),
    }
}
