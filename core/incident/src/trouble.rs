//! Finds the times at which members could not work, or could not reach each other.
//!
//! A silence alone says little, because a dead process, a paused one and a cut cable all sound the same. So it counts
//! as a fault of the network only if the timelines of both members show that they were running.

mod slow;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::event::{Event, Id, TimelineEntry};
use crate::forced::without_forks;
use crate::incident::{Incident, Names, Timeline};
use crate::words::{duration, printable, time};

/// The end of something that has not ended.
pub const ONGOING: i64 = i64::MAX / 2;

/// Why a leader was lost, or a lease has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TroubleCause {
    /// Messages were lost in both directions.
    Partition,
    /// Messages were lost in one direction, while those in the other arrived.
    OneWayLoss,
    /// Messages were lost or delayed, and the timelines do not show which, or in which directions.
    Network,
    StalledDisk,
    /// A process did not run.
    Paused,
    /// A process was too busy for heartbeats.
    Overload,
    /// A process ended without a shutdown.
    Killed,
    /// A process stopped itself with an error.
    Failed,
    Shutdown,
    /// A member fell silent, and its timeline is missing.
    Unreachable,
    /// A client has moved the leadership.
    Transfer,
    Removed,
    /// No renewal has reached any member.
    SilentHolder,
    /// A client has revoked the lease.
    Revoked,
    /// Messages arrived, but late.
    SlowNetwork,
    /// A member has left the cluster through `--force-new-cluster`.
    Forced,
    /// Members were restored from a backup while their cluster went on.
    Restored,
}

impl TroubleCause {
    /// All causes, with their names in files and in JSON.
    pub const NAMES: [(&str, TroubleCause); 17] = [
        ("partition", TroubleCause::Partition),
        ("one_way_loss", TroubleCause::OneWayLoss),
        ("network", TroubleCause::Network),
        ("stalled_disk", TroubleCause::StalledDisk),
        ("paused", TroubleCause::Paused),
        ("overload", TroubleCause::Overload),
        ("killed", TroubleCause::Killed),
        ("failed", TroubleCause::Failed),
        ("shutdown", TroubleCause::Shutdown),
        ("unreachable", TroubleCause::Unreachable),
        ("transfer", TroubleCause::Transfer),
        ("removed", TroubleCause::Removed),
        ("silent_holder", TroubleCause::SilentHolder),
        ("revoked", TroubleCause::Revoked),
        ("slow_network", TroubleCause::SlowNetwork),
        ("forced", TroubleCause::Forced),
        ("restored", TroubleCause::Restored),
    ];

    pub fn name(self) -> &'static str {
        TroubleCause::NAMES.iter().find(|(_, cause)| *cause == self).expect("each cause has a name").0
    }

    pub(crate) fn is_network(self) -> bool {
        matches!(
            self,
            TroubleCause::Partition
                | TroubleCause::OneWayLoss
                | TroubleCause::Network
                | TroubleCause::SlowNetwork
        )
    }

    pub(crate) fn is_down(self) -> bool {
        matches!(
            self,
            TroubleCause::Killed
                | TroubleCause::Failed
                | TroubleCause::Shutdown
                | TroubleCause::Unreachable
                | TroubleCause::Forced
        )
    }
}

/// A time in which a member could not work, or in which its messages to `peer` were lost or delayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub cause: TroubleCause,
    pub member: Id,
    /// Set for faults of the network.
    pub peer: Option<Id>,
    pub from_ms: i64,
    pub until_ms: i64,
    /// The error of a process that has failed.
    pub failure: Option<String>,
    /// The longest one of a slow link.
    pub round_trip_ms: i64,
    /// False if no member has seen when a process ended. `from_ms` is then an estimate.
    pub is_start_known: bool,
    /// Whether another member has seen the process of an unreachable one end.
    pub is_end_seen: bool,
}

impl Trouble {
    fn new(cause: TroubleCause, member: Id, from_ms: i64, until_ms: i64) -> Trouble {
        Trouble {
            cause,
            member,
            peer: None,
            from_ms,
            until_ms,
            failure: None,
            round_trip_ms: 0,
            is_start_known: true,
            is_end_seen: false,
        }
    }

    pub fn overlaps(&self, from_ms: i64, until_ms: i64) -> bool {
        self.from_ms <= until_ms && from_ms <= self.until_ms
    }

    pub fn lasts_ms(&self) -> i64 {
        self.until_ms - self.from_ms
    }

    /// For how long it has kept a member from hearing another one.
    pub fn gap_ms(&self) -> i64 {
        if self.cause == TroubleCause::SlowNetwork { self.round_trip_ms } else { self.lasts_ms() }
    }

    fn is_reverse_of(&self, other: &Trouble) -> bool {
        Some(self.member) == other.peer && self.peer == Some(other.member)
    }

    fn shares_link(&self, other: &Trouble) -> bool {
        self.is_reverse_of(other) || (self.member, self.peer) == (other.member, other.peer)
    }

    /// The member at the other end of a link from `member`; `None` if this is no fault of one of its links.
    pub fn other_end(&self, member: Id) -> Option<Id> {
        self.peer.and_then(|peer| {
            if peer == member { Some(self.member) } else { (self.member == member).then_some(peer) }
        })
    }
}

/// The troubles that overlap a span, by their beginning.
/// Cost: linear in the length of the timelines, and quadratic in the number of troubles near the span.
pub fn find(incident: &Incident, from_ms: i64, until_ms: i64) -> Vec<Trouble> {
    let incident = &*without_forks(incident);
    let mut troubles = Vec::new();
    let mut silences = Vec::new();
    let mut measured = Vec::new();
    for timeline in &incident.timelines {
        let end_ms = read_states(timeline, &mut troubles, &mut silences);
        measured.extend(slow::measured(timeline, end_ms));
    }
    // What explains a silence may end some timeouts before it does.
    let margin_ms = 10 * incident.timing_at(until_ms).0.max(1000);
    let near = from_ms - margin_ms..=until_ms + margin_ms;
    for list in [&mut troubles, &mut silences, &mut measured] {
        list.retain(|it| it.overlaps(*near.start(), *near.end()));
    }
    for timeline in &incident.timelines {
        troubles.extend(downtimes(incident, timeline, &silences, &near));
    }
    troubles.extend(unreachable(incident, &silences));
    silences.retain(|silence| !is_explained(incident, silence, &troubles, &near));
    let suspected_ms = slow::suspected_ms(incident, &silences, &troubles);
    let classified = silences.iter().filter_map(|silence| {
        let cause = classify(incident, silence, &silences, &troubles)?;
        let is_doubtful = is_doubtful(incident, cause, silence, &silences, &suspected_ms);
        Some(Trouble { cause: if is_doubtful { TroubleCause::Network } else { cause }, ..silence.clone() })
    });
    let of_network = slow::with_silences(incident, slow::links(measured, &troubles), classified.collect());
    troubles.extend(of_network);
    troubles.retain(|it| it.overlaps(from_ms, until_ms));
    troubles.sort_by_key(|trouble| (trouble.from_ms, trouble.member));
    troubles
}

/// Adds the pauses and stalls of a member, and the times in which it has not heard others. Returns the end of what
/// has not ended in the timeline.
fn read_states(timeline: &Timeline, troubles: &mut Vec<Trouble>, silences: &mut Vec<Trouble>) -> i64 {
    let own = timeline.member;
    let silence = |member, from_ms, until_ms| Trouble {
        peer: Some(own),
        ..Trouble::new(TroubleCause::Network, member, from_ms, until_ms)
    };
    // The beginnings of what has not ended: a silence of a member, or a stall of the disk (`None`).
    let mut open: BTreeMap<Option<Id>, i64> = BTreeMap::new();
    let mut found = Vec::new();
    let mut close = |what: Option<Id>, from_ms, until_ms| match what {
        Some(member) => silences.push(silence(member, from_ms, until_ms)),
        None => found.push(Trouble::new(TroubleCause::StalledDisk, own, from_ms, until_ms)),
    };
    let mut last_ms = 0;
    for TimelineEntry { at_ms, event } in
        timeline.entries.iter().filter(|entry| entry.event.lease().is_none())
    {
        let at_ms = *at_ms;
        match *event {
            Event::Paused { ms } => troubles.push(Trouble::new(TroubleCause::Paused, own, at_ms - ms, at_ms)),
            Event::Busy { ms } => troubles.push(Trouble::new(TroubleCause::Overload, own, at_ms - ms, at_ms)),
            Event::Silent { member, ms } => drop(open.insert(Some(member), at_ms - ms)),
            Event::DiskStalled { ms } => drop(open.insert(None, at_ms - ms)),
            Event::Heard { member, ms } => {
                close(Some(member), open.remove(&Some(member)).unwrap_or(at_ms - ms), at_ms)
            }
            Event::DiskRecovered { ms } => close(None, open.remove(&None).unwrap_or(at_ms - ms), at_ms),
            Event::Members { ref members } => {
                let is_removed = |what: &Option<Id>, _: &mut i64| {
                    what.is_some_and(|id| members.iter().all(|it| it.id != id))
                };
                open.extract_if(.., is_removed).for_each(|(what, from_ms)| close(what, from_ms, at_ms));
            }
            Event::Started(_) => std::mem::take(&mut open)
                .into_iter()
                .for_each(|(what, from_ms)| close(what, from_ms, last_ms)),
            _ => {}
        }
        last_ms = at_ms;
    }
    let until_ms = if timeline.clock_ahead_ms.is_some() { ONGOING } else { last_ms };
    open.into_iter().for_each(|(what, from_ms)| close(what, from_ms, until_ms));
    troubles.extend(found);
    until_ms
}

/// The times between the runs of a member that may overlap a span.
fn downtimes(
    incident: &Incident,
    timeline: &Timeline,
    silences: &[Trouble],
    span: &RangeInclusive<i64>,
) -> Vec<Trouble> {
    let own = timeline.member;
    let down = |last: &TimelineEntry, until_ms: i64| {
        if let Event::Stopped { failure } = &last.event {
            let cause = if failure.is_some() { TroubleCause::Failed } else { TroubleCause::Shutdown };
            return Some(Trouble {
                failure: failure.clone(),
                ..Trouble::new(cause, own, last.at_ms, until_ms)
            });
        }
        // A killed process records nothing, so its end is the last time that another member has heard it.
        let (election_ms, _) = incident.timing_at(last.at_ms);
        let witnesses =
            silences.iter().filter(|it| it.member == own && it.overlaps(last.at_ms, until_ms - 1));
        let witnesses = witnesses
            .filter(|it| it.until_ms >= until_ms.min(incident.until_ms) - election_ms || until_ms == ONGOING);
        let exact = witnesses.clone().filter(|it| !begins_with_a_start(incident, it));
        let exact_ms = exact.map(|it| it.from_ms).max();
        let heard_ms = exact_ms.or(witnesses.map(|it| it.from_ms).min());
        let mut from_ms = heard_ms.or((until_ms != ONGOING).then_some(until_ms - election_ms))?;
        // In a restart loop, a run may be heard for a moment without leaving an entry at that time.
        let earlier_ms = |from_ms: i64| {
            let unrecorded =
                silences.iter().filter(|it| it.member == own && (last.at_ms..from_ms).contains(&it.from_ms));
            unrecorded.filter(|it| (it.until_ms - from_ms).abs() <= election_ms).map(|it| it.from_ms).min()
        };
        while let Some(at_ms) = earlier_ms(from_ms).filter(|at_ms| at_ms + election_ms / 2 < from_ms) {
            from_ms = at_ms;
        }
        let is_start_known = exact_ms.is_some_and(|at_ms| at_ms > last.at_ms - election_ms);
        Some(Trouble {
            is_start_known,
            ..Trouble::new(TroubleCause::Killed, own, from_ms.max(last.at_ms), until_ms)
        })
    };
    let is_of_run = |entry: &&TimelineEntry| {
        entry.event.lease().is_none() && !matches!(entry.event, Event::Dropped { .. })
    };
    let entries: Vec<&TimelineEntry> = timeline.entries.iter().filter(is_of_run).collect();
    let restarts = entries.windows(2).filter(|pair| matches!(pair[1].event, Event::Started(_)));
    // The entries before a span only describe a state, and do not show how a run has ended.
    let since_ms = incident.since_ms.max(dropped_until(timeline)).max(*span.start());
    let restarts = restarts.filter(|pair| pair[1].at_ms >= since_ms && pair[0].at_ms <= *span.end());
    let last = entries.last().filter(|_| timeline.clock_ahead_ms.is_none());
    let ends = restarts.map(|pair| (pair[0], pair[1].at_ms)).chain(last.map(|last| (*last, ONGOING)));
    let fork = entries.last().filter(|last| matches!(&last.event, Event::Started(run) if run.is_forced));
    let fork = fork.map(|start| Trouble::new(TroubleCause::Forced, own, start.at_ms, ONGOING));
    ends.filter_map(|(last, until_ms)| down(last, until_ms)).chain(fork).collect()
}

/// Whether the member that has noticed a silence had only just started, so that the silence may have begun earlier.
fn begins_with_a_start(incident: &Incident, silence: &Trouble) -> bool {
    let (election_ms, _) = incident.timing_at(silence.from_ms);
    let is_start = |entry: &TimelineEntry| {
        matches!(entry.event, Event::Started(_))
            && (0..election_ms / 2).contains(&(silence.from_ms - entry.at_ms))
    };
    silence
        .peer
        .and_then(|peer| incident.timeline(peer))
        .is_some_and(|timeline| timeline.entries.iter().any(is_start))
}

/// The time up to which a timeline lacks entries that are not about leases.
pub fn dropped_until(timeline: &Timeline) -> i64 {
    let dropped = timeline.entries.iter().filter(|entry| entry.event == Event::Dropped { of_leases: false });
    dropped.map(|entry| entry.at_ms + 1).max().unwrap_or(0)
}

/// Whether an incident has the timeline of a member from this time on.
pub fn is_known(incident: &Incident, member: Id, at_ms: i64) -> bool {
    let covers = |timeline: &Timeline| {
        timeline.entries.first().is_some_and(|first| first.at_ms <= at_ms) && dropped_until(timeline) <= at_ms
    };
    incident.timeline(member).is_some_and(covers)
        && incident.missing.iter().all(|missing| missing.member != member)
}

/// The silences of members whose own view is unknown. Those that several members have noticed become one.
fn unreachable(incident: &Incident, silences: &[Trouble]) -> Vec<Trouble> {
    let mut found: Vec<Trouble> = Vec::new();
    for silence in silences.iter().filter(|it| !is_known(incident, it.member, it.from_ms)) {
        let Trouble { member, from_ms, until_ms, .. } = *silence;
        match found.iter_mut().find(|it| it.member == member && it.overlaps(from_ms, until_ms)) {
            Some(same) => {
                (same.from_ms, same.until_ms) = (same.from_ms.min(from_ms), same.until_ms.max(until_ms))
            }
            None => found.push(Trouble::new(TroubleCause::Unreachable, member, from_ms, until_ms)),
        }
    }

    for trouble in &mut found {
        let end = Event::LeaderEnded { member: trouble.member };
        trouble.is_end_seen =
            incident.entries().any(|(_, it)| it.event == end && trouble.overlaps(it.at_ms, it.at_ms));
    }
    found
}

/// Whether troubles of either member account for the part of a silence between them that is in a span.
fn is_explained(
    incident: &Incident,
    silence: &Trouble,
    troubles: &[Trouble],
    span: &RangeInclusive<i64>,
) -> bool {
    let (election_ms, _) = incident.timing_at(silence.from_ms);
    // It takes members up to two timeouts to notice a lost leader, and some time to connect again.
    let recovery_ms = 3 * election_ms.max(1000);
    let mut own: Vec<&Trouble> =
        troubles.iter().filter(|it| silence.other_end(it.member).is_some()).collect();
    own.sort_by_key(|it| it.from_ms);
    let begins_it = |it: &&&Trouble| {
        // The wait for the first message begins just after a start.
        let start_ms = if it.cause.is_down() { election_ms / 2 } else { 0 };
        it.overlaps(silence.from_ms - start_ms, silence.from_ms + election_ms)
            || silence.from_ms < *span.start() && it.from_ms <= span.start() + recovery_ms
    };
    let Some(mut covered_ms) = own.iter().filter(begins_it).map(|it| it.until_ms).max() else { return false };
    // In a restart loop, a process may end again before it has been heard.
    for trouble in own {
        if trouble.from_ms <= covered_ms + recovery_ms {
            covered_ms = covered_ms.max(trouble.until_ms);
        }
    }
    silence.until_ms.min(incident.until_ms).min(*span.end()) - covered_ms < recovery_ms
}

/// Limit for the time between the last messages on links that were cut at the same moment.
pub(crate) fn spread_ms(incident: &Incident, at_ms: i64) -> i64 {
    let (election_ms, heartbeat_ms) = incident.timing_at(at_ms);
    (election_ms / 2).max(5 * heartbeat_ms)
}

/// Determines the kind of a fault of the network; `None` if the silence only follows from one in the other direction.
///
/// A follower only responds to its leader. If it hears none, it is silent too, until its election timeout of up to
/// twice the configured time. A loss in one direction also stops the acknowledgements of TCP, so the other direction
/// fails some seconds later. The beginning of a fault therefore decides its kind.
fn classify(
    incident: &Incident,
    silence: &Trouble,
    silences: &[Trouble],
    troubles: &[Trouble],
) -> Option<TroubleCause> {
    let (election_ms, heartbeat_ms) = incident.timing_at(silence.from_ms);
    let slack_ms = 5 * heartbeat_ms;
    let end = |it: &Trouble| it.until_ms.min(incident.until_ms);
    let is_short = |it: &Trouble| end(it) - it.from_ms <= 2 * election_ms + slack_ms;
    let only_responds = |it: &Trouble| is_short(it) && followed(incident, it.member, it.from_ms) == it.peer;
    let is_echo = |it: &Trouble, of: &Trouble| end(it) + slack_ms < end(of) && only_responds(it);
    let has_resigned = |peer| followed(incident, peer, silence.from_ms + heartbeat_ms) != Some(peer);
    if only_responds(silence) && silence.peer.is_some_and(has_resigned) {
        return None;
    }
    let spread_ms = spread_ms(incident, silence.from_ms);
    let is_reverse = |it: &&Trouble| it.is_reverse_of(silence);
    let mut reverse =
        silences.iter().filter(is_reverse).filter(|it| it.overlaps(silence.from_ms, silence.until_ms));
    // A member that does not run sends nothing, and cannot record what it misses.
    let is_at_an_end = |it: &&Trouble| it.member == silence.member || Some(it.member) == silence.peer;
    let have_run =
        !troubles.iter().filter(is_at_an_end).any(|it| it.overlaps(silence.from_ms, silence.until_ms));
    let cause = match reverse.clone().max_by_key(|it| it.lasts_ms()) {
        Some(other) if is_echo(silence, other) => return None,
        _ if !have_run => TroubleCause::Network,
        Some(other) if other.from_ms > silence.from_ms + spread_ms => {
            // On a slow link, the silence of the responses begins when that of the requests ends.
            if end(silence) > other.from_ms + spread_ms {
                TroubleCause::OneWayLoss
            } else {
                TroubleCause::Network
            }
        }
        Some(other) if silence.from_ms > other.from_ms + spread_ms => TroubleCause::Network,
        Some(other) if !is_short(other) && !is_short(silence) => TroubleCause::Partition,
        Some(_) if reverse.any(|other| is_echo(other, silence)) => TroubleCause::OneWayLoss,
        None if !is_short(silence) => TroubleCause::OneWayLoss,
        _ => TroubleCause::Network,
    };
    Some(cause)
}

/// Whether a slow link could also have caused a silence that looks like this kind of loss.
fn is_doubtful(
    incident: &Incident,
    cause: TroubleCause,
    silence: &Trouble,
    silences: &[Trouble],
    suspected_ms: &[i64],
) -> bool {
    let spread_ms = spread_ms(incident, silence.from_ms);
    match cause {
        TroubleCause::Partition => {
            let may_still_arrive =
                silence.until_ms == ONGOING && incident.until_ms - silence.from_ms <= slow::DELAY_MS_MAX;
            may_still_arrive || suspected_ms.iter().any(|at_ms| (at_ms - silence.from_ms).abs() <= spread_ms)
        }
        // The two connections of a very slow link time out at different moments.
        TroubleCause::OneWayLoss => silences.iter().any(|it| {
            it.is_reverse_of(silence)
                && it.from_ms < silence.from_ms - spread_ms
                && it.until_ms > silence.from_ms - slow::DELAY_MS_MAX
        }),
        _ => false,
    }
}

/// The leader of a member at a time, which may be the member itself.
fn followed(incident: &Incident, member: Id, at_ms: i64) -> Option<Id> {
    let earlier = incident.timeline(member)?.entries.iter().rev().filter(|entry| entry.at_ms <= at_ms);
    let mut leaders = earlier.filter_map(|entry| match entry.event {
        Event::Leader { leader, .. } => Some(leader),
        Event::Started(_) => Some(None),
        _ => None,
    });
    leaders.next()?
}

/// A sentence for each of these troubles, without its full stop. Faults of the links of `subject` become one sentence.
pub fn describe(names: &Names, subject: Id, troubles: &[Trouble]) -> Vec<String> {
    let mut groups: Vec<Vec<&Trouble>> = Vec::new();
    let kind = |it: &Trouble| {
        (
            it.cause,
            it.other_end(subject).is_some(),
            it.cause != TroubleCause::OneWayLoss || it.member == subject,
        )
    };
    for trouble in troubles {
        let is_same = |group: &&mut Vec<&Trouble>| {
            trouble.other_end(subject).is_some() && kind(group[0]) == kind(trouble)
        };
        match groups.iter_mut().find(is_same) {
            Some(group) => group.push(trouble),
            None => groups.push(vec![trouble]),
        }
    }
    groups.iter().map(|group| describe_group(names, subject, group)).collect()
}

fn describe_group(names: &Names, subject: Id, group: &[&Trouble]) -> String {
    let first = group[0];
    let from_ms = group.iter().map(|it| it.from_ms).min().unwrap_or_default();
    let until_ms = group.iter().map(|it| it.until_ms).max().unwrap_or_default();
    let span = match until_ms {
        ONGOING if !first.is_start_known => "from an unknown time on".to_owned(),
        ONGOING => format!("from {} on", time(from_ms)),
        _ if !first.is_start_known => format!("from an unknown time to {}", time(until_ms)),
        _ => format!("from {} to {} ({})", time(from_ms), time(until_ms), duration(until_ms - from_ms)),
    };
    let subject = if first.other_end(subject).is_some() { subject } else { first.member };
    let name = names.of(subject);
    let others = names.list(group.iter().filter_map(|it| it.other_end(subject)));
    match first.cause {
        TroubleCause::Partition => {
            format!("The network cut {name} off from {others} in both directions {span}")
        }
        TroubleCause::OneWayLoss if first.member == subject => {
            format!(
                "Messages from {name} did not reach {others} {span}, while those in the other direction arrived"
            )
        }
        TroubleCause::OneWayLoss => {
            format!(
                "Messages from {others} did not reach {name} {span}, while those in the other direction arrived"
            )
        }
        TroubleCause::Network => {
            format!("The network lost or delayed messages on the links of {name} to {others} {span}")
        }
        TroubleCause::SlowNetwork => {
            let longest = duration(group.iter().map(|it| it.round_trip_ms).max().unwrap_or_default());
            format!("The links of {name} to {others} were slow {span}: a round trip took {longest}")
        }
        TroubleCause::Forced => {
            format!("{name} was started with --force-new-cluster, and was a cluster of its own {span}")
        }
        TroubleCause::StalledDisk => format!("The disk of {name} did not complete a write {span}"),
        TroubleCause::Paused => format!("The process of {name} did not run {span}"),
        TroubleCause::Overload => format!("{name} was too busy to send or answer messages {span}"),
        TroubleCause::Killed => {
            format!("The process of {name} ended without a shutdown, and was down {span}")
        }
        TroubleCause::Failed => {
            let why = printable(first.failure.as_deref().unwrap_or_default());
            format!("{name} stopped with an error ({why}), and was down {span}")
        }
        TroubleCause::Shutdown => format!("{name} was shut down, and was down {span}"),
        _ if first.is_end_seen => {
            format!(
                "{name} was silent {span}, and its port was closed; only its timeline can show why it ended"
            )
        }
        _ => format!(
            "{name} was silent {span}; without its timeline, it is unknown whether it was down or cut off"
        ),
    }
}
