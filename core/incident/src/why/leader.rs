//! Why the cluster has lost its leader.

use std::collections::{BTreeMap, BTreeSet};

use super::gaps::{begin_ms, gaps, unknown_voters};
use super::outage::{Outage, is_absence};
use super::remedy::{ONE_AT_A_TIME, remedy};
use super::{Subject, What, WhyAnswer, downed};
use crate::event::{CampaignReason, Event, HandOverReason, Id, TimelineEntry, is_about_certificate};
use crate::forced::{self, ForcedStart, without_forks};
use crate::incident::Incident;
use crate::trouble::{self, ONGOING, Trouble, TroubleCause};
use crate::words::{date_and_time, duration, hand_over, printable, time};

const REMOVED: &str = "It was removed from the cluster.";
const PROXY: &str = "The restart of a proxy between the members can do that.";

/// Limit for the time between the returns of members that have ended together.
const RETURNS_MS_MAX: i64 = 3_600_000;

/// The time in which one member has led.
#[derive(Clone, Copy, Debug)]
pub struct SeenLeadership {
    pub member: Id,
    term: u64,
    pub from_ms: i64,
    /// `ONGOING` if it still leads.
    pub until_ms: i64,
    end: End,
}

/// What the timelines show of the end of a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The leader has recorded it, or so many followers that it had no majority.
    Seen,
    /// Only the election of another leader shows it, so it may have been earlier.
    Inferred,
    /// The members that were not read may have continued with this leader.
    Doubtful,
}

/// When a member has last stopped to follow a leader, or to lead.
#[derive(Clone, Copy, Debug)]
struct Departure {
    /// `ONGOING` if it has not.
    at_ms: i64,
    /// Whether its own process has ended, which says nothing about the leader.
    by_own_end: bool,
}

/// All leaderships that any member knows of, by term.
pub fn leaderships(incident: &Incident) -> Vec<SeenLeadership> {
    let mut by_term: BTreeMap<u64, SeenLeadership> = BTreeMap::new();
    // For each term, the members that have followed its leader, and when they have last stopped to.
    let mut left: BTreeMap<u64, BTreeMap<Id, Departure>> = BTreeMap::new();
    for timeline in &incident.timelines {
        let mut followed = None;
        for TimelineEntry { at_ms, event } in &timeline.entries {
            if matches!(
                event,
                Event::Leader { .. } | Event::Started(_) | Event::Stopped { .. } | Event::Removed
            ) && let Some(term) = followed.take()
            {
                let by_own_end = !matches!(event, Event::Leader { .. });
                left.entry(term)
                    .or_default()
                    .insert(timeline.member, Departure { at_ms: *at_ms, by_own_end });
            }
            if let Event::Leader { term, leader: Some(member) } = *event {
                let new = SeenLeadership { member, term, from_ms: *at_ms, until_ms: ONGOING, end: End::Seen };
                let known = by_term.entry(term).or_insert(new);
                known.from_ms = known.from_ms.min(*at_ms);
                left.entry(term)
                    .or_default()
                    .insert(timeline.member, Departure { at_ms: ONGOING, by_own_end: false });
                followed = Some(term);
            }
        }
    }
    let mut all: Vec<SeenLeadership> = by_term.into_values().collect();
    let forced = forced::starts(incident);
    for index in 0..all.len() {
        let SeenLeadership { member, term, .. } = all[index];
        let mut followers = left.remove(&term).unwrap_or_default();
        let own = followers.remove(&member).map(|own| own.at_ms);
        let next = all.get(index + 1).copied();
        let next_ms = next.map_or(ONGOING, |next| next.from_ms);
        let has_recorded_end = own.is_some_and(|at_ms| at_ms != ONGOING);
        if own.is_some() && !has_recorded_end && is_running(incident, member) {
            all[index].until_ms = next_ms;
            continue;
        }
        // A killed leader records its end only with its next start. One that all have left had no quorum before.
        followers.retain(|_, it| has_recorded_end || !it.by_own_end);
        let followers_ms = followers.values().map(|it| it.at_ms).max().unwrap_or(ONGOING);
        let until_ms = own.unwrap_or(ONGOING).min(next_ms).min(followers_ms);
        let voters = voters(incident, until_ms);
        let remaining = voters.iter().filter(|id| followers.get(id).is_none_or(|it| it.at_ms == ONGOING));
        all[index].until_ms = until_ms;
        all[index].end = match next {
            _ if has_recorded_end || remaining.count() <= voters.len() / 2 => End::Seen,
            Some(next) if forced_ms(&forced, &all[index], &next).is_none() => End::Inferred,
            _ => End::Doubtful,
        };
    }
    all
}

/// The forced start that has made the next leader the only member, if there was one.
fn forced_ms(starts: &[ForcedStart], lost: &SeenLeadership, next: &SeenLeadership) -> Option<i64> {
    let own = starts.iter().filter(|start| start.member == next.member);
    own.map(|start| start.at_ms).find(|at_ms| (lost.from_ms..=next.from_ms).contains(at_ms))
}

fn is_running(incident: &Incident, member: Id) -> bool {
    incident.timeline(member).is_some_and(|timeline| timeline.clock_ahead_ms.is_some())
}

pub fn voters(incident: &Incident, at_ms: i64) -> BTreeSet<Id> {
    incident.members_at(at_ms).iter().filter(|peer| !peer.is_learner).map(|peer| peer.id).collect()
}

/// Explains the latest loss of a leader up to `before_ms`.
pub fn leader(incident: &Incident, before_ms: i64) -> WhyAnswer {
    let incident = &*without_forks(incident);
    let all = leaderships(incident);
    let span = incident.since_ms..=before_ms.min(ONGOING - 1);
    let Some(index) = all.iter().rposition(|it| span.contains(&it.until_ms)) else {
        return without_loss(incident, all.iter().rfind(|it| it.from_ms <= before_ms));
    };
    let lost = all[index];
    let next = all.get(index + 1);
    let (election_ms, heartbeat_ms) = incident.timing_at(lost.until_ms);
    let mut answer = WhyAnswer::default();
    // Followers wait for up to two timeouts. A leader checks its quorum once in each, and an election may be repeated.
    let from_ms = lost.until_ms - 3 * election_ms;
    let troubles = trouble::find(incident, from_ms.max(lost.from_ms), lost.until_ms);
    let timings = incident.timings_at(lost.until_ms);
    let shortest_ms = timings.values().map(|(election_ms, _)| *election_ms).min().unwrap_or(election_ms);
    let notable_ms = shortest_ms - 3 * heartbeat_ms;
    let mut blamed = explain(incident, lost, &troubles, notable_ms, &mut answer);
    let outage = outage(incident, lost, next, &blamed, notable_ms);
    if let Some(outage) = &outage {
        let others: Vec<Trouble> =
            outage.troubles.iter().filter(|it| it.member != lost.member).cloned().collect();
        answer.sentences.insert(0, outage.sentence(incident));
        answer.blame(incident, lost.member, &others);
        blamed.extend(others);
    }
    if shortest_ms < election_ms {
        let impatient = timings.iter().filter(|(_, (ms, _))| *ms == shortest_ms).map(|(member, _)| *member);
        answer.sentences.push(format!(
            "The election timeouts should be equal, but are {} on {}, and up to {} on the others.",
            duration(shortest_ms),
            incident.names().list(impatient),
            duration(election_ms)
        ));
    }
    answer.sentences.insert(0, loss(incident, lost, &blamed));
    answer.sentences.push(succession(incident, lost, next, &blamed));
    if let Some(cause) = answer.causes.first().copied() {
        answer.remedy = leader_remedy(incident, cause, &blamed, shortest_ms);
        if outage.is_some() {
            answer.advise_on_outage();
        }
        let own = (cause == TroubleCause::Shutdown && blamed.is_empty()).then_some(lost.member);
        answer.report_restart_loops(incident, downed(&blamed).chain(own), lost.until_ms);
    }
    if answer.causes.iter().all(|cause| cause.is_network())
        && let Some(Mistake { sentence, remedy }) = mistake(incident, lost, &blamed, shortest_ms)
    {
        answer.sentences.insert(1, sentence);
        answer.remedy = Some(format!("{remedy} {ONE_AT_A_TIME}"));
    }
    let subject = subject(incident, lost, next, &blamed);
    answer.about(incident, subject)
}

fn subject(
    incident: &Incident,
    lost: SeenLeadership,
    next: Option<&SeenLeadership>,
    blamed: &[Trouble],
) -> Subject {
    let (election_ms, heartbeat_ms) = incident.timing_at(lost.until_ms);
    let from_ms = lost.until_ms - 3 * election_ms;
    let starts = blamed.iter().map(|it| it.from_ms).filter(|at_ms| *at_ms >= from_ms - 60_000);
    let ends = blamed.iter().map(|it| it.until_ms).chain(next.map(|next| next.from_ms));
    let until_ms = ends.filter(|at_ms| *at_ms != ONGOING).max().unwrap_or(0).max(lost.until_ms) + election_ms;
    let from_ms = starts.min().unwrap_or(from_ms).min(lost.until_ms).max(lost.from_ms + 1) - heartbeat_ms;
    let forced_ms = next.and_then(|next| forced_ms(&forced::starts(incident), &lost, next));
    let from_ms = forced_ms.map_or(from_ms, |at_ms| from_ms.min(at_ms - 1));
    let what = What::Leader { member: lost.member, successor: next.map(|next| next.member) };
    Subject { at_ms: lost.until_ms, from_ms, until_ms, what }
}

/// The outage of which the absence of a leader was a part. `blamed`: the troubles that have cost it the leadership.
fn outage(
    incident: &Incident,
    lost: SeenLeadership,
    next: Option<&SeenLeadership>,
    blamed: &[Trouble],
    notable_ms: i64,
) -> Option<Outage> {
    let own = blamed.iter().rfind(|it| it.member == lost.member && is_absence(it))?;
    let next_ms = next.map_or(incident.until_ms, |next| next.from_ms);
    let follows_again = |it: &Trouble| {
        let follows = Event::Leader { term: lost.term, leader: Some(lost.member) };
        incident.entries().any(|(member, entry)| {
            member == it.member && entry.at_ms >= it.until_ms && entry.event == follows
        })
    };
    // No member sees when all end together, so they may return at any times before the next election.
    let is_concurrent = |it: &Trouble| {
        it.from_ms < own.until_ms.min(next_ms) && it.until_ms > own.from_ms
            || !(own.is_start_known && it.is_start_known)
                && it.from_ms < next_ms
                && !follows_again(it)
                && it.cause.is_down()
    };

    let from_ms = (lost.from_ms + 1).max(own.from_ms - RETURNS_MS_MAX);
    let mut troubles = trouble::find(incident, from_ms, next_ms.min(own.from_ms + RETURNS_MS_MAX));
    troubles.retain(|it| {
        it.member != lost.member && is_concurrent(it) && (it.cause.is_down() || it.gap_ms() >= notable_ms)
    });
    troubles.push(own.clone());
    Outage::of(incident, lost.until_ms, troubles)
}

/// A setting that looks like a fault of the network.
struct Mistake {
    sentence: String,
    remedy: &'static str,
}

/// `election_ms`: the shortest timeout of any member.
fn mistake(
    incident: &Incident,
    lost: SeenLeadership,
    blamed: &[Trouble],
    election_ms: i64,
) -> Option<Mistake> {
    let heartbeat_ms = incident.timings_at(lost.until_ms).get(&lost.member).map_or(0, |(_, ms)| *ms);
    if heartbeat_ms >= election_ms {
        let sentence = format!(
            "It sends a heartbeat every {}, but another member waits only {}, and takes that for lost messages.",
            duration(heartbeat_ms),
            duration(election_ms)
        );
        return Some(Mistake {
            sentence,
            remedy: "Give all members the same --heartbeat-interval and --election-timeout.",
        });
    }

    incident.entries().find_map(|(own, entry)| {
        let Event::Disconnected { member, why } = &entry.event else { return None };
        let is_of_link = |it: &Trouble| {
            it.other_end(own) == Some(*member) && it.overlaps(entry.at_ms, entry.at_ms + election_ms)
        };
        if !is_about_certificate(why) || !blamed.iter().any(is_of_link) {
            return None;
        }

        let members = incident.names().list([own, *member]);
        let sentence = format!("A certificate was refused between {members}: {}.", printable(why));
        Some(Mistake {
            sentence,
            remedy: "Check the certificates of the peer ports with `holdfastctl cluster`.",
        })
    })
}

/// The answer if no timeline shows a loss. `latest`: the last leadership before the time of the question.
fn without_loss(incident: &Incident, latest: Option<&SeenLeadership>) -> WhyAnswer {
    let gaps = gaps(incident, incident.since_ms, false);
    let begin = begin_ms(incident)
        .map(|at_ms| format!(" The timelines reach back only to {}.", date_and_time(at_ms)));
    let Some(&SeenLeadership { member, term, from_ms, until_ms, .. }) = latest else {
        return WhyAnswer {
            gaps,
            ..WhyAnswer::plain(format!("No member has recorded a leader.{}", begin.unwrap_or_default()))
        };
    };
    let name = incident.names().of(member);
    let since = date_and_time(from_ms);
    let still_follows = |timeline: &crate::Timeline| {
        let last =
            timeline.entries.iter().rfind(|it| matches!(it.event, Event::Leader { .. } | Event::Started(_)));
        timeline.clock_ahead_ms.is_some()
            && last.is_some_and(|it| it.event == Event::Leader { term, leader: Some(member) })
    };
    let sentence = match (begin, incident.timelines.iter().any(still_follows)) {
        (None, true) => format!("No leader was lost. {name} has led since {since}."),
        (None, false) if until_ms != ONGOING => {
            format!("No leader was lost before that time. {name} led from {since} on.")
        }
        (begin, _) => format!(
            "No loss of a leader is recorded.{} {name} was the leader at {since}.",
            begin.unwrap_or_default()
        ),
    };
    WhyAnswer { gaps, ..WhyAnswer::plain(sentence) }
}

/// The sentence about the end of a leadership, which is only as certain as the timelines are.
fn loss(incident: &Incident, lost: SeenLeadership, blamed: &[Trouble]) -> String {
    let name = incident.names().of(lost.member);
    let term = lost.term;
    let at = date_and_time(lost.until_ms);
    match lost.end {
        End::Seen if blamed.iter().all(|it| it.is_start_known) => {
            format!("{name} lost the leadership of term {term} at {at}.")
        }
        End::Seen | End::Inferred => format!("{name} lost the leadership of term {term} at or before {at}."),
        End::Doubtful => format!(
            "It is unknown whether {name} has lost the leadership of term {term}, since too few timelines show that. \
             The members that were read have not followed it since {at}."
        ),
    }
}

/// The sentence about the next leader.
fn succession(
    incident: &Incident,
    lost: SeenLeadership,
    next: Option<&SeenLeadership>,
    blamed: &[Trouble],
) -> String {
    let Some(next) = next else { return "No member has recorded a new leader.".to_owned() };
    let elected = format!(
        "{} became the leader of term {} at {}",
        incident.names().of(next.member),
        next.term,
        time(next.from_ms)
    );
    if forced_ms(&forced::starts(incident), &lost, next).is_some() {
        return format!("{elected}, as the only member, because it was started with --force-new-cluster.");
    }
    if let Some(at_ms) =
        seen_to_end_ms(incident, lost, next.from_ms).filter(|_| !has_survived(incident, lost))
    {
        let name = incident.names().of(lost.member);
        return format!(
            "{elected}, {} after {name}'s process was seen to end.",
            duration(next.from_ms - at_ms)
        );
    }
    if blamed.iter().any(|it| !it.is_start_known) || blamed.is_empty() && lost.end != End::Seen {
        return format!("{elected}.");
    }
    let began_ms = blamed.iter().map(|it| it.from_ms).fold(lost.until_ms, i64::min);
    let since = if blamed.is_empty() { "later" } else { "after the trouble began" };
    format!("{elected}, {} {since}.", duration((next.from_ms - began_ms).max(0)))
}

/// When a follower has first found the port of its leader closed, up to `until_ms`.
fn seen_to_end_ms(incident: &Incident, lost: SeenLeadership, until_ms: i64) -> Option<i64> {
    first_evidence_ms(incident, lost, &Event::LeaderEnded { member: lost.member }, until_ms)
}

/// Whether the process that has led has itself seen a later term.
fn has_survived(incident: &Incident, lost: SeenLeadership) -> bool {
    let entries = incident.timeline(lost.member).into_iter().flat_map(|timeline| &timeline.entries);
    let later = entries.filter(|entry| entry.at_ms > lost.from_ms).map(|entry| &entry.event);
    later
        .take_while(|event| !matches!(event, Event::Started(_)))
        .any(|event| matches!(event, Event::Leader { term, .. } if *term > lost.term))
}

/// Whether the others have dropped a leader from their members when its leadership ended.
fn was_removed(incident: &Incident, lost: SeenLeadership) -> bool {
    let (election_ms, heartbeat_ms) = incident.timing_at(lost.until_ms);
    voters(incident, lost.until_ms - election_ms).contains(&lost.member)
        && !voters(incident, lost.until_ms + 2 * heartbeat_ms).contains(&lost.member)
}

fn first_evidence_ms(incident: &Incident, lost: SeenLeadership, event: &Event, until_ms: i64) -> Option<i64> {
    let (election_ms, _) = incident.timing_at(lost.until_ms);
    let span = lost.from_ms.max(lost.until_ms - election_ms)..=until_ms;
    let evidence = incident.entries().filter(|(_, entry)| entry.event == *event);
    evidence.map(|(_, entry)| entry.at_ms).filter(|at_ms| span.contains(at_ms)).min()
}

/// Adds the cause to the answer, and returns the troubles that it consists of. `notable_ms`: a shorter pause cannot
/// start an election.
fn explain(
    incident: &Incident,
    lost: SeenLeadership,
    troubles: &[Trouble],
    notable_ms: i64,
    answer: &mut WhyAnswer,
) -> Vec<Trouble> {
    let is_notable = |it: &&Trouble| it.cause.is_down() || it.gap_ms() >= notable_ms;
    let is_own = |it: &&Trouble| it.member == lost.member && it.peer.is_none();
    let mut blamed: Vec<Trouble> = troubles.iter().filter(is_own).filter(is_notable).cloned().collect();
    let is_seen_to_end = seen_to_end_ms(incident, lost, lost.until_ms).is_some();
    if let Some((cause, sentence)) = intention(incident, lost) {
        blamed.retain(|it| it.cause == cause);
        answer.causes.push(cause);
        answer.sentences.push(sentence);
    } else {
        // A leader that still had followers at its end has survived the troubles that were over by then.
        let is_survived = |it: &&Trouble| is_seen_to_end && it.until_ms < lost.until_ms;
        let notable = troubles.iter().filter(is_notable).filter(|it| !is_survived(it));
        let mut without_quorum =
            lost_quorum(incident, lost, notable.clone().filter(|it| it.cause != TroubleCause::SlowNetwork));
        // A cluster may live with slow links for a long time, so they are the cause only if nothing else is.
        if without_quorum.is_empty() && blamed.is_empty() {
            without_quorum = lost_quorum(incident, lost, notable);
        }
        if let Some(successor) = asked_to_lead(incident, lost) {
            let successor = incident.names().of(successor);
            answer
                .sentences
                .push(format!("It handed over to {successor}, for a reason that only its own timeline has."));
        }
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

    let disconnection = Event::LeaderDisconnected { member: lost.member };
    if answer.causes.is_empty() && was_removed(incident, lost) {
        answer.causes.push(TroubleCause::Removed);
        answer.sentences.push(REMOVED.to_owned());
    } else if answer.causes.is_empty() && is_seen_to_end && has_survived(incident, lost) {
        answer
            .sentences
            .push("It kept running, but its connections were closed, and new ones were refused.".to_owned());
        answer.sentences.push(PROXY.to_owned());
    } else if !is_seen_to_end && first_evidence_ms(incident, lost, &disconnection, lost.until_ms).is_some() {
        answer.sentences.push("Its connections were closed, and it answered no new ones.".to_owned());
        if answer.causes.is_empty() {
            answer.sentences.push(PROXY.to_owned());
        }
    } else if answer.causes.is_empty() && is_seen_to_end {
        answer.sentences.push("Its port was closed, and no timeline shows why.".to_owned());
    } else if answer.causes.is_empty() {
        let (election_ms, _) = incident.timing_at(lost.until_ms);
        let from_ms = (lost.until_ms - 3 * election_ms).max(lost.from_ms).min(lost.until_ms);
        answer.admit_no_cause(incident, unknown_voters(incident, from_ms, lost.until_ms, false));
    }
    blamed
}

/// The cause, if the leader has given up its leadership itself.
fn intention(incident: &Incident, lost: SeenLeadership) -> Option<(TroubleCause, String)> {
    let (election_ms, _) = incident.timing_at(lost.until_ms);
    let is_recent = |entry: &&TimelineEntry| {
        // A member that shuts down waits for its successors for two election timeouts.
        let is_shutdown = matches!(entry.event, Event::HandedOver { reason: HandOverReason::Shutdown, .. });
        let election_count = if is_shutdown { 3 } else { 2 };
        (entry.at_ms - lost.until_ms).abs() <= election_count * election_ms
    };
    let mut entries = incident.timeline(lost.member)?.entries.iter().filter(is_recent);

    // The successors of earlier handovers have not taken over.
    let is_handover =
        |entry: &&TimelineEntry| matches!(entry.event, Event::HandedOver { term, .. } if term == lost.term);
    let last_handover = entries.clone().rfind(is_handover);
    let next = leaderships(incident).into_iter().find(|next| next.term > lost.term);

    entries.find_map(|entry| match entry.event {
        Event::HandedOver { to, reason, .. } if Some(entry) == last_handover => {
            let cause = match reason {
                HandOverReason::Request => TroubleCause::Transfer,
                HandOverReason::Shutdown => TroubleCause::Shutdown,
                HandOverReason::StalledDisk | HandOverReason::SlowDisk => TroubleCause::StalledDisk,
            };

            let successor = incident.names().of(to).to_string();
            let reason = hand_over(reason);
            let has_failed = next.is_some_and(|next| {
                let is_late = next.from_ms > entry.at_ms + 2 * election_ms;
                next.member != to || is_late || has_campaigned_unasked(incident, lost, next)
            });
            let sentence = if has_failed {
                format!("It tried to hand over {reason}, but {successor} did not take over.")
            } else {
                format!("It handed over to {successor} {reason}.")
            };
            Some((cause, sentence))
        }
        Event::Removed => Some((TroubleCause::Removed, REMOVED.to_owned())),
        _ => None,
    })
}

/// Whether the timeline of the next leader shows that it has won an ordinary election.
fn has_campaigned_unasked(incident: &Incident, lost: SeenLeadership, next: SeenLeadership) -> bool {
    let entries = incident.timeline(next.member).into_iter().flat_map(|timeline| &timeline.entries);
    let mut reasons = entries.filter_map(|entry| match entry.event {
        Event::Campaign { term, reason } if lost.term < term && term <= next.term => Some(reason),
        _ => None,
    });
    reasons.next_back() == Some(CampaignReason::Timeout)
}

/// The member to which a leader without a timeline has handed over.
fn asked_to_lead(incident: &Incident, lost: SeenLeadership) -> Option<Id> {
    let campaign = Event::Campaign { term: lost.term + 1, reason: CampaignReason::Transfer };
    let found = incident.entries().find(|(_, entry)| entry.event == campaign);
    found.map(|(member, _)| member).filter(|_| !trouble::is_known(incident, lost.member, lost.until_ms))
}

/// The troubles that have kept followers from the leader, if too few remained for a quorum. Otherwise none.
fn lost_quorum<'a>(
    incident: &Incident,
    lost: SeenLeadership,
    troubles: impl Iterator<Item = &'a Trouble>,
) -> Vec<Trouble> {
    let voters = voters(incident, lost.until_ms);
    let follower = |it: &Trouble| {
        let member = if it.peer.is_some() { it.other_end(lost.member)? } else { it.member };
        (member != lost.member && voters.contains(&member)).then_some(member)
    };
    let troubles: Vec<Trouble> = troubles.filter(|it| follower(it).is_some()).cloned().collect();
    let absent: BTreeSet<Id> = troubles.iter().filter_map(follower).collect();
    if voters.len() - absent.len() > voters.len() / 2 { Vec::new() } else { troubles }
}

fn leader_remedy(
    incident: &Incident,
    cause: TroubleCause,
    blamed: &[Trouble],
    election_ms: i64,
) -> Option<String> {
    let check = remedy(incident, cause, blamed)?;
    let longest_ms = blamed.iter().map(Trouble::gap_ms).max().unwrap_or(ONGOING);
    // A longer timeout also delays the recovery from each real failure, so it is advice only for short troubles.
    // Messages that were perhaps only delayed do not show for how long the network was slow.
    if !(election_ms + 1..=5 * election_ms).contains(&longest_ms)
        || blamed.iter().any(|it| it.cause.is_down())
        || cause.is_down()
        || cause == TroubleCause::Network
    {
        return Some(check);
    }
    // A follower has last heard its leader up to a heartbeat before the trouble, and hears it again a heartbeat after.
    let (_, heartbeat_ms) = incident.timing_at(blamed.first()?.from_ms);
    Some(format!(
        "{check} An election timeout above {} would have kept the leader; it is {}. {ONE_AT_A_TIME}",
        duration(longest_ms + 2 * heartbeat_ms),
        duration(election_ms)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timeline;

    /// Member 1 hands over to member 2, which has these campaigns, and leads soon after.
    fn answer_after(campaigns: &[CampaignReason]) -> String {
        let leads = |term, member| Event::Leader { term, leader: Some(member) };
        let handover = Event::HandedOver { term: 2, to: 2, reason: HandOverReason::Shutdown };
        let of_old = vec![
            TimelineEntry::new(1000, leads(2, 1)),
            TimelineEntry::new(9000, handover),
            TimelineEntry::new(9200, leads(3, 2)),
        ];

        let mut of_new = vec![TimelineEntry::new(1000, leads(2, 1))];
        of_new.extend(
            campaigns.iter().map(|&reason| TimelineEntry::new(9100, Event::Campaign { term: 3, reason })),
        );
        of_new.push(TimelineEntry::new(9200, leads(3, 2)));

        let timeline = |member, entries| Timeline { member, clock_ahead_ms: Some(0), entries };
        let timelines = vec![timeline(1, of_old), timeline(2, of_new)];
        let incident = Incident { until_ms: 10_000, timelines, ..Incident::default() };
        leader(&incident, ONGOING).sentences.join(" ")
    }

    #[test]
    fn successor_that_wins_an_ordinary_election_has_not_taken_over() {
        use CampaignReason::{Timeout, Transfer};

        for (campaigns, expected) in [
            (&[Timeout][..], "did not take over"),
            (&[Transfer], "It handed over"),
            (&[Timeout, Transfer], "It handed over"),
            (&[], "It handed over"),
        ] {
            let answer = answer_after(campaigns);
            assert!(answer.contains(expected), "{campaigns:?}: {answer}");
        }
    }
}
