//! Why the cluster has lost its leader.

use std::collections::{BTreeMap, BTreeSet};

use super::{Answer, Subject, What, gaps, remedy};
use crate::event::{Entry, Event, HandOverReason, Id};
use crate::incident::Incident;
use crate::trouble::{self, Cause, ONGOING, Trouble};
use crate::words::{date_and_time, duration, hand_over, time};

/// The time in which one member has led.
#[derive(Clone, Copy, Debug)]
pub struct Leadership {
    pub member: Id,
    term: u64,
    pub from_ms: i64,
    /// `ONGOING` if it still leads.
    pub until_ms: i64,
}

/// All leaderships that any member knows of, by term.
pub fn leaderships(incident: &Incident) -> Vec<Leadership> {
    let mut by_term: BTreeMap<u64, Leadership> = BTreeMap::new();
    // For each term, the members that have followed its leader, and when they have last stopped to.
    let mut left: BTreeMap<u64, BTreeMap<Id, i64>> = BTreeMap::new();
    for timeline in &incident.timelines {
        let mut followed = None;
        for Entry { at_ms, event } in &timeline.entries {
            if matches!(
                event,
                Event::Leader { .. } | Event::Started(_) | Event::Stopped { .. } | Event::Removed
            ) && let Some(term) = followed.take()
            {
                left.entry(term).or_default().insert(timeline.member, *at_ms);
            }
            if let Event::Leader { term, leader: Some(member) } = *event {
                let new = Leadership { member, term, from_ms: *at_ms, until_ms: ONGOING };
                let known = by_term.entry(term).or_insert(new);
                known.from_ms = known.from_ms.min(*at_ms);
                left.entry(term).or_default().insert(timeline.member, ONGOING);
                followed = Some(term);
            }
        }
    }
    let mut all: Vec<Leadership> = by_term.into_values().collect();
    for index in 0..all.len() {
        let Leadership { member, term, .. } = all[index];
        let mut followers = left.remove(&term).unwrap_or_default();
        let own_ms = followers.remove(&member).unwrap_or(ONGOING);
        let next_ms = all.get(index + 1).map_or(ONGOING, |next| next.from_ms);
        // If no timeline is missing, a leader that all have left has no quorum. Otherwise it is the best evidence.
        let followers_ms = followers.into_values().max().unwrap_or(ONGOING);
        let is_alone = own_ms != ONGOING || !is_running(incident, member);
        all[index].until_ms = own_ms.min(next_ms).min(if is_alone { followers_ms } else { ONGOING });
    }
    all
}

fn is_running(incident: &Incident, member: Id) -> bool {
    incident.timeline(member).is_some_and(|timeline| timeline.clock_ahead_ms.is_some())
}

/// Explains the latest loss of a leader up to `before_ms`.
pub fn leader(incident: &Incident, before_ms: i64) -> Answer {
    let names = incident.names();
    let all = leaderships(incident);
    let span = incident.since_ms..=before_ms.min(ONGOING - 1);
    let Some(index) = all.iter().rposition(|it| span.contains(&it.until_ms)) else {
        let current = all.iter().rfind(|it| it.from_ms <= before_ms);
        let since_ms = current.map_or(0, |it| it.from_ms).max(incident.since_ms);
        let sentence = match current {
            Some(it) => format!(
                "No leader was lost. {} has led since {}.",
                names.of(it.member),
                date_and_time(it.from_ms)
            ),
            None => "No member has recorded a leader.".to_owned(),
        };
        return Answer { gaps: gaps(incident, since_ms, false), ..Answer::plain(sentence) };
    };
    let lost = all[index];
    let next = all.get(index + 1);
    let (election_ms, heartbeat_ms) = incident.timing_at(lost.until_ms);
    let mut answer = Answer::plain(format!(
        "{} lost the leadership of term {} at {}.",
        names.of(lost.member),
        lost.term,
        date_and_time(lost.until_ms)
    ));
    // Followers wait for up to two timeouts. A leader checks its quorum once in each, and an election may be repeated.
    let from_ms = lost.until_ms - 3 * election_ms;
    let troubles = trouble::find(incident, from_ms.max(lost.from_ms), lost.until_ms);
    let blamed = explain(incident, lost, &troubles, election_ms - 3 * heartbeat_ms, &mut answer);
    answer.sentences.push(match next {
        Some(next) => {
            let after = duration(
                (next.from_ms
                    - blamed.iter().map(|it| it.from_ms).min().unwrap_or(lost.until_ms).min(lost.until_ms))
                .max(0),
            );
            let since = if blamed.is_empty() { "later" } else { "after the trouble began" };
            format!(
                "{} became the leader of term {} at {}, {after} {since}.",
                names.of(next.member),
                next.term,
                time(next.from_ms)
            )
        }
        None => "No member has recorded a new leader.".to_owned(),
    });
    answer.remedy = leader_remedy(answer.causes.first().copied(), &blamed, election_ms);
    let starts = blamed.iter().map(|it| it.from_ms).filter(|at_ms| *at_ms >= from_ms - 60_000);
    let ends = blamed.iter().map(|it| it.until_ms).chain(next.map(|next| next.from_ms));
    let until_ms = ends.filter(|at_ms| *at_ms != ONGOING).max().unwrap_or(0).max(lost.until_ms) + election_ms;
    let from_ms = starts.min().unwrap_or(from_ms).min(lost.until_ms).max(lost.from_ms + 1) - heartbeat_ms;
    let what = What::Leader { member: lost.member, successor: next.map(|next| next.member) };
    answer.about(incident, Subject { at_ms: lost.until_ms, from_ms, until_ms, what })
}

/// Adds the cause to the answer, and returns the troubles that it consists of. `notable_ms`: a shorter pause cannot start
/// an election.
fn explain(
    incident: &Incident,
    lost: Leadership,
    troubles: &[Trouble],
    notable_ms: i64,
    answer: &mut Answer,
) -> Vec<Trouble> {
    let is_notable = |it: &&Trouble| it.cause.is_down() || it.lasts_ms() >= notable_ms;
    let is_own = |it: &&Trouble| it.member == lost.member && it.peer.is_none();
    let mut blamed: Vec<Trouble> = troubles.iter().filter(is_own).filter(is_notable).cloned().collect();
    if let Some((cause, sentence)) = intention(incident, lost) {
        blamed.retain(|it| it.cause == cause);
        answer.causes.push(cause);
        answer.sentences.push(sentence);
    } else {
        let without_quorum = lost_quorum(incident, lost, troubles.iter().filter(is_notable));
        // A leader that has lost its quorum may be stopped later, and one that is down may take others with it.
        let first = |troubles: &[Trouble]| troubles.iter().map(|it| it.from_ms).min().unwrap_or(ONGOING);
        let last_ms = without_quorum.iter().map(|it| it.from_ms).max().unwrap_or(ONGOING);
        if last_ms.saturating_add(notable_ms) < first(&blamed) || blamed.is_empty() {
            blamed = without_quorum;
            if blamed.iter().any(|it| it.peer.is_none()) {
                answer.sentences.push("It could not reach a majority of the members.".to_owned());
            }
        }
    }
    answer.blame(incident, lost.member, &blamed);
    if answer.causes.is_empty() {
        answer
            .sentences
            .push("The cause is unknown: no member has recorded a fault that explains it.".to_owned());
    }
    blamed
}

/// The cause, if the leader has given up its leadership itself.
fn intention(incident: &Incident, lost: Leadership) -> Option<(Cause, String)> {
    let (election_ms, _) = incident.timing_at(lost.until_ms);
    let is_recent = |entry: &&Entry| entry.at_ms.abs_diff(lost.until_ms) <= (2 * election_ms).unsigned_abs();
    incident.timeline(lost.member)?.entries.iter().filter(is_recent).find_map(|entry| match entry.event {
        Event::HandedOver { term, to, reason } if term == lost.term => {
            let cause = match reason {
                HandOverReason::Request => Cause::Transfer,
                HandOverReason::Shutdown => Cause::Shutdown,
                HandOverReason::StalledDisk => Cause::StalledDisk,
            };
            Some((cause, format!("It handed over to {} {}.", incident.names().of(to), hand_over(reason))))
        }
        Event::Removed => Some((Cause::Removed, "It was removed from the cluster.".to_owned())),
        _ => None,
    })
}

/// The troubles that have kept followers from the leader, if too few remained for a quorum. Otherwise none.
fn lost_quorum<'a>(
    incident: &Incident,
    lost: Leadership,
    troubles: impl Iterator<Item = &'a Trouble>,
) -> Vec<Trouble> {
    let voters = incident.members_at(lost.until_ms).iter().filter(|peer| !peer.is_learner);
    let voters: BTreeSet<Id> = voters.map(|peer| peer.id).collect();
    let follower = |it: &Trouble| {
        let member = if it.peer.is_some() { it.other_end(lost.member)? } else { it.member };
        (member != lost.member && voters.contains(&member)).then_some(member)
    };
    let troubles: Vec<Trouble> = troubles.filter(|it| follower(it).is_some()).cloned().collect();
    let absent: BTreeSet<Id> = troubles.iter().filter_map(follower).collect();
    if voters.len() - absent.len() > voters.len() / 2 { Vec::new() } else { troubles }
}

fn leader_remedy(cause: Option<Cause>, blamed: &[Trouble], election_ms: i64) -> Option<String> {
    let check = remedy(cause?)?;
    let longest_ms = blamed.iter().map(Trouble::lasts_ms).max().unwrap_or(ONGOING);
    // A longer timeout also delays the recovery from each real failure, so it is advice only for short troubles.
    if longest_ms > 5 * election_ms || cause?.is_down() {
        return Some(check.to_owned());
    }
    Some(format!(
        "{check} An election timeout above {} would have kept the leader; it is {}.",
        duration(longest_ms),
        duration(election_ms)
    ))
}
