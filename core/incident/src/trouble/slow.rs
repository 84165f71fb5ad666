//! Tells slow links from those that lose messages. When a link becomes slow, nothing arrives for a while either.

use super::{Trouble, TroubleCause, spread_ms};
use crate::event::{Event, Id, TimelineEntry};
use crate::incident::{Incident, Timeline};

/// A connection ends after this time without data, so a longer silence is no delay.
/// Source: `PeerTimeouts::MIN` in net/src/peer.rs.
pub const DELAY_MS_MAX: i64 = 5000;

/// The times in which a member has measured slow round trips. `until_ms`: the end of those that have not ended.
pub fn measured(timeline: &Timeline, until_ms: i64) -> Vec<Trouble> {
    let slow = |peer: Id, from_ms, until_ms, round_trip_ms| Trouble {
        peer: Some(peer),
        round_trip_ms,
        ..Trouble::new(TroubleCause::SlowNetwork, timeline.member, from_ms, until_ms)
    };
    let mut open: Vec<Trouble> = Vec::new();
    let mut ended = Vec::new();
    let mut last_ms = 0;
    for TimelineEntry { at_ms, event } in
        timeline.entries.iter().filter(|entry| entry.event.lease().is_none())
    {
        match *event {
            Event::SlowLink { member, ms, round_trip_ms } => {
                open.push(slow(member, at_ms - ms, until_ms, round_trip_ms))
            }
            Event::SlowLinkEnded { member, ms, round_trip_ms } => {
                open.retain(|it| it.peer != Some(member));
                ended.push(slow(member, at_ms - ms, *at_ms, round_trip_ms));
            }
            Event::Started(_) => ended.extend(open.drain(..).map(|it| Trouble { until_ms: last_ms, ..it })),
            _ => {}
        }
        last_ms = *at_ms;
    }
    [ended, open].concat()
}

/// Joins the measurements of both ends of each link. `of_members`: pauses delay probes too, but not through the
/// network.
pub fn links(mut measured: Vec<Trouble>, of_members: &[Trouble]) -> Vec<Trouble> {
    measured.retain(|slow| {
        !of_members.iter().any(|it| {
            matches!(it.cause, TroubleCause::Paused | TroubleCause::Overload)
                && slow.other_end(it.member).is_some()
                && 2 * it.lasts_ms() >= slow.round_trip_ms
                && it.overlaps(slow.from_ms, slow.until_ms.min(slow.from_ms + DELAY_MS_MAX))
        })
    });
    measured.sort_by_key(|slow| slow.from_ms);
    let mut links: Vec<Trouble> = Vec::new();
    for slow in measured {
        match links
            .iter_mut()
            .find(|link| link.shares_link(&slow) && link.overlaps(slow.from_ms, slow.until_ms))
        {
            Some(link) => {
                link.until_ms = link.until_ms.max(slow.until_ms);
                link.round_trip_ms = link.round_trip_ms.max(slow.round_trip_ms);
            }
            None => links.push(slow),
        }
    }
    links
}

/// The troubles of the network: the slow links, and those silences that are longer than a slow link accounts for.
pub fn with_silences(
    incident: &Incident,
    mut links: Vec<Trouble>,
    mut silences: Vec<Trouble>,
) -> Vec<Trouble> {
    for link in &mut links {
        let spread_ms = spread_ms(incident, link.from_ms);
        let is_on_link =
            |it: &Trouble| link.shares_link(it) && link.overlaps(it.from_ms, it.from_ms + spread_ms);
        let delays =
            silences.extract_if(.., |it| is_on_link(it) && it.lasts_ms() <= link.round_trip_ms + spread_ms);
        let first_ms = delays.map(|it| it.from_ms).min();
        silences.iter_mut().filter(|it| is_on_link(it)).for_each(|it| it.cause = TroubleCause::Network);
        // A silence shows the beginning more exactly than the probes do.
        if let Some(first_ms) = first_ms.filter(|at_ms| *at_ms < link.from_ms + DELAY_MS_MAX / 2) {
            link.from_ms = first_ms.min(link.until_ms);
        }
    }
    [links, silences].concat()
}

/// The times at which links may have become slow, although no probe has shown that. A follower only responds, so its
/// silence then lasts for both delays, and that of its leader for one. After a cut, both end together.
/// Without the timeline of one of them, this cannot be seen.
pub fn suspected_ms(incident: &Incident, silences: &[Trouble], of_members: &[Trouble]) -> Vec<i64> {
    let is_suspect = |short: &&Trouble| {
        let spread_ms = spread_ms(incident, short.from_ms);
        let beginning = short.from_ms - spread_ms..=short.until_ms + spread_ms;
        let is_response = |it: &Trouble| {
            it.is_reverse_of(short)
                && beginning.contains(&it.from_ms)
                && it.until_ms > short.until_ms + spread_ms
        };
        let is_hidden = |it: &Trouble| {
            it.cause == TroubleCause::Unreachable && (it.from_ms - short.from_ms).abs() <= spread_ms
        };
        silences.iter().any(is_response) || of_members.iter().any(is_hidden)
    };
    let short = silences.iter().filter(|it| it.lasts_ms() <= DELAY_MS_MAX + spread_ms(incident, it.from_ms));
    short.filter(is_suspect).map(|it| it.from_ms).collect()
}
