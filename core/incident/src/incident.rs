//! The timelines of all members of a cluster, on one clock.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::event::{Event, Id, Peer, Run, TIME_MS_MAX, TimelineEntry};
use crate::words::printable;

/// The election timeout and the heartbeat interval that are assumed if no member has recorded its own.
const DEFAULTS_MS: (i64, i64) = (1000, 100);

/// What is known about a cluster in a span of time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incident {
    /// The span, in milliseconds since 1970. Earlier entries only describe the state at its beginning.
    pub since_ms: i64,
    pub until_ms: i64,
    pub timelines: Vec<Timeline>,
    pub missing: Vec<Missing>,
    pub is_redacted: bool,
}

/// The timeline of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    pub member: Id,
    /// How far its clock was ahead when it was read. `None`: it was read from the directory of a stopped member, so its
    /// times could not be corrected.
    pub clock_ahead_ms: Option<i64>,
    /// In the order in which they were recorded, except that those about leases come last.
    #[serde(skip)]
    pub entries: Vec<TimelineEntry>,
}

/// A member whose timeline could not be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// 0 if only its address is known.
    pub member: Id,
    pub name: String,
    /// The rest of a sentence about the member, such as "does not respond".
    pub why: String,
}

impl Missing {
    pub fn new(member: Id, name: String, why: String) -> Missing {
        Missing { member, name, why }
    }
}

impl Timeline {
    /// Reads the lines that a member has stored, and converts their times to the clock of the reader. That clock is
    /// taken to be right, and so is the member's since its last step.
    pub fn read(member: Id, lines: &str, clock_ahead_ms: Option<i64>) -> Timeline {
        let mut entries: Vec<TimelineEntry> = lines.lines().filter_map(TimelineEntry::from_line).collect();
        let mut correction_ms = -clock_ahead_ms.unwrap_or(0).clamp(-TIME_MS_MAX, TIME_MS_MAX);
        for entry in entries.iter_mut().rev() {
            entry.at_ms = (entry.at_ms + correction_ms).clamp(0, TIME_MS_MAX - 1);
            if let Event::ClockStepped { ms } = entry.event {
                correction_ms = (correction_ms + ms).clamp(-TIME_MS_MAX, TIME_MS_MAX);
            }
        }
        entries.sort_by_key(|entry| entry.event.lease().is_some());
        Timeline { member, clock_ahead_ms, entries }
    }

    /// The latest run of the member.
    pub fn run(&self) -> Option<&Run> {
        self.entries.iter().rev().find_map(|entry| match &entry.event {
            Event::Started(run) => Some(&**run),
            _ => None,
        })
    }

    /// Drops the entries outside of a span, except for those that describe the state at its beginning or at its end.
    fn cut(&mut self, since_ms: i64, until_ms: i64) {
        // A member that is down or paused records that only later. Without that entry, the network would be blamed.
        let next = self.entries.iter().find(|it| it.at_ms > until_ms && it.event.lease().is_none());
        let next_start_ms = next.filter(|it| matches!(it.event, Event::Started(_))).map(|it| it.at_ms);
        let leases: BTreeSet<i64> = (self.entries.iter())
            .filter(|entry| (since_ms..=until_ms).contains(&entry.at_ms))
            .filter_map(|entry| entry.event.lease())
            .collect();
        let mut states = BTreeSet::new();
        self.entries.reverse();
        self.entries.retain(|TimelineEntry { at_ms, event }| match event.lease() {
            _ if *at_ms > until_ms => match event {
                Event::Started(_) => Some(*at_ms) == next_start_ms,
                Event::Paused { ms }
                | Event::Busy { ms }
                | Event::Silent { ms, .. }
                | Event::SlowLink { ms, .. }
                | Event::DiskStalled { ms } => at_ms - ms <= until_ms,
                _ => false,
            },
            _ if *at_ms >= since_ms => true,
            // The caller has selected the leases, and the holder of each may have been recorded long before.
            Some(lease) => leases.contains(&lease) || matches!(event, Event::Renewals(_)),
            None => event.state().is_some_and(|state| states.insert(state)),
        });
        self.entries.reverse();
    }
}

impl Incident {
    /// Everything that these members know up to `until_ms`.
    pub fn new(until_ms: i64, mut timelines: Vec<Timeline>, missing: Vec<Missing>) -> Incident {
        timelines.sort_by_key(|timeline| (timeline.run().map(|run| run.name.clone()), timeline.member));
        let mut incident = Incident { since_ms: 0, until_ms, timelines, missing, is_redacted: false };
        for Peer { id, name, .. } in incident.members_at(until_ms).to_vec() {
            if incident.timeline(id).is_none() && incident.missing.iter().all(|missing| missing.member != id)
            {
                incident.missing.push(Missing::new(id, name, "was not read".to_owned()));
            }
        }
        incident
    }

    /// Keeps only a span of time.
    pub fn cut(&mut self, since_ms: i64, until_ms: i64) {
        self.since_ms = since_ms;
        self.until_ms = until_ms.min(self.until_ms);
        self.timelines.iter_mut().for_each(|timeline| timeline.cut(since_ms, until_ms));
    }

    pub fn timeline(&self, member: Id) -> Option<&Timeline> {
        self.timelines.iter().find(|timeline| timeline.member == member)
    }

    /// The entries of all members, each with its member, in no order of time.
    pub fn entries(&self) -> impl Iterator<Item = (Id, &TimelineEntry)> + Clone {
        self.timelines
            .iter()
            .flat_map(|timeline| timeline.entries.iter().map(|entry| (timeline.member, entry)))
    }

    /// The entries of all members in a span, oldest first.
    pub fn merged(&self, since_ms: i64, until_ms: i64) -> Vec<(Id, &TimelineEntry)> {
        let is_in_span = |(_, entry): &(Id, &TimelineEntry)| (since_ms..=until_ms).contains(&entry.at_ms);
        let mut entries: Vec<(Id, &TimelineEntry)> = self.entries().filter(is_in_span).collect();
        entries.sort_by_key(|(_, entry)| entry.at_ms);
        entries
    }

    /// The members of the cluster at a time, or else the first ones that are known.
    pub fn members_at(&self, at_ms: i64) -> &[Peer] {
        let lists = self.entries().filter_map(|(_, entry)| match &entry.event {
            Event::Members { members } => Some((entry.at_ms, members.as_slice())),
            _ => None,
        });
        let nearest = lists.min_by_key(|(listed_ms, _)| (*listed_ms > at_ms, listed_ms.abs_diff(at_ms)));
        nearest.map_or(&[], |(_, members)| members)
    }

    /// The names of all members, as they can be printed. A name contains the id if it does not identify its member.
    pub fn names(&self) -> Names {
        let mut names: BTreeMap<Id, &str> = BTreeMap::new();
        names.extend(self.missing.iter().map(|missing| (missing.member, missing.name.as_str())));
        for (member, entry) in self.entries() {
            match &entry.event {
                Event::Started(run) => drop(names.insert(member, &run.name)),
                Event::Members { members } => {
                    let named = members.iter().filter(|peer| !peer.name.is_empty());
                    names.extend(named.map(|peer| (peer.id, peer.name.as_str())));
                }
                _ => {}
            }
        }
        names.retain(|_, name| !name.is_empty());
        let unique = |(id, name): (&Id, &&str)| {
            let is_unique = names.values().filter(|other| *other == name).count() == 1;
            (*id, printable(&if is_unique { (*name).to_owned() } else { format!("{name} ({id:x})") }))
        };
        Names(names.iter().map(unique).collect())
    }

    /// The election timeout and the heartbeat interval at a time: the longest ones of any member.
    pub fn timing_at(&self, at_ms: i64) -> (i64, i64) {
        self.timings_at(at_ms).into_values().max().unwrap_or(DEFAULTS_MS)
    }

    /// The same for each member with a timeline.
    pub(crate) fn timings_at(&self, at_ms: i64) -> BTreeMap<Id, (i64, i64)> {
        let of_member = |timeline: &Timeline| {
            let runs = timeline.entries.iter().filter_map(|entry| match &entry.event {
                Event::Started(run) => Some((entry.at_ms, (run.election_ms, run.heartbeat_ms))),
                _ => None,
            });
            let (_, timing) =
                runs.min_by_key(|(started_ms, _)| (*started_ms > at_ms, started_ms.abs_diff(at_ms)))?;
            Some((timeline.member, timing))
        };
        self.timelines.iter().filter_map(of_member).collect()
    }
}

/// The names of members.
#[derive(Clone, Debug)]
pub struct Names(BTreeMap<Id, String>);

impl Names {
    pub fn of(&self, member: Id) -> String {
        self.0.get(&member).cloned().unwrap_or_else(|| format!("{member:x}"))
    }

    /// Several names in a sentence: `a, b and c`.
    pub fn list(&self, members: impl IntoIterator<Item = Id>) -> String {
        let mut names: Vec<String> = members.into_iter().map(|member| self.of(member)).collect();
        names.sort();
        names.dedup();
        match names.pop() {
            Some(last) if !names.is_empty() => format!("{} and {last}", names.join(", ")),
            last => last.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(entries: &[(i64, Event)]) -> String {
        entries
            .iter()
            .map(|(at_ms, event)| TimelineEntry::new(*at_ms, event.clone()).to_line() + "\n")
            .collect()
    }

    fn times(timeline: &Timeline) -> Vec<i64> {
        timeline.entries.iter().map(|entry| entry.at_ms).collect()
    }

    #[test]
    fn times_are_corrected_for_the_clock_and_for_its_steps() {
        // The clock was 50 s ahead, and was set back by 48 s at the true time 20 s.
        let stored = [
            (60_000, Event::Removed),
            (22_000, Event::ClockStepped { ms: -48_000 }),
            (32_000, Event::Removed),
        ];
        assert_eq!(times(&Timeline::read(1, &lines(&stored), Some(2000))), [10_000, 20_000, 30_000]);
    }

    #[test]
    fn unknown_and_damaged_lines_are_skipped() {
        let text = format!(
            "{{\"at_ms\":1,\"event\":\"of_a_later_release\"}}\n{{\"at_ms\":2,\"ev\n\
             {{\"at_ms\":3,\"event\":\"paused\",\"ms\":{}}}\n{}",
            i64::MIN,
            lines(&[(4, Event::Removed)])
        );
        assert_eq!(times(&Timeline::read(1, &text, None)), [4]);
    }

    #[test]
    fn span_keeps_the_state_at_its_beginning() {
        let leader = |term| Event::Leader { term, leader: Some(1) };
        let stored =
            [(1, leader(1)), (2, leader(2)), (3, Event::Paused { ms: 1 }), (10, leader(3)), (30, leader(4))];
        let mut incident = Incident::new(40, vec![Timeline::read(1, &lines(&stored), Some(0))], Vec::new());
        incident.cut(5, 20);
        assert_eq!(times(&incident.timelines[0]), [2, 10]);
    }
}
