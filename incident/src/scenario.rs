//! Writes an incident as a scenario for the simulator. docs/reference/scenarios.md describes the format.
//!
//! The scenario has the faults that the timelines show, at the same times. It does not have the data or the requests of
//! the cluster, which no timeline contains.

mod premises;

use std::fmt::Write as _;

use thiserror::Error;

use crate::event::{Entry, Event, Id};
use crate::incident::Incident;
use crate::trouble::{self, Cause, ONGOING, Trouble};
use crate::why::{self, Answer, Subject, What};

/// Members that the simulator supports.
const MEMBERS_MAX: usize = 9;

/// The time in the scenario before the first fault or renewal.
const LEAD_MS: i64 = 1000;

/// A timeline has the time at which a renewal has succeeded. The replay sends it this much earlier, so that a fault
/// which has followed it at once does not hit it.
const RENEWAL_MS: i64 = 50;

/// A fault that lasts longer after the subject is shortened to this, since it would only make the replay long.
const AFTERMATH_MS_MAX: i64 = 600_000;

/// A fault that returns within this time after the subject belongs to the incident, up to so many troubles.
const RELAPSE_MS_MAX: i64 = 60_000;
const TROUBLES_MAX: usize = 200;

/// Why an answer cannot be replayed.
#[derive(Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScenarioError {
    #[error("no leader was lost and no lease expired in this incident, so there is nothing to replay")]
    NothingHappened,
    #[error("the cause of this incident is unknown or was intended, so there is no fault to replay")]
    NoFault,
    #[error("the simulator runs 1 to {MEMBERS_MAX} voting members, and the timelines list {0}")]
    MemberCount(usize),
}

/// The scenario in which the subject of an answer should happen again.
pub fn write(incident: &Incident, answer: &Answer) -> Result<String, ScenarioError> {
    let subject = answer.subject.as_ref().ok_or(ScenarioError::NothingHappened)?;
    let is_fault = |cause: &&Cause| !matches!(cause, Cause::Revoked | Cause::Removed);
    let cause = *answer.causes.first().filter(is_fault).ok_or(ScenarioError::NoFault)?;
    let members = members(incident, subject)?;
    let (election_ms, heartbeat_ms) = incident.timing_at(subject.at_ms);
    let writer =
        Writer { members, zero_ms: subject.from_ms - LEAD_MS, last_ms: subject.at_ms + AFTERMATH_MS_MAX };
    let mut troubles = with_relapses(trouble::find(incident, subject.from_ms, writer.last_ms), subject.at_ms);
    let is_shortened = troubles.len() > TROUBLES_MAX;
    troubles.truncate(TROUBLES_MAX);
    let mut steps = writer.hand_over(subject, cause);
    steps.extend(
        troubles.iter().flat_map(|trouble| writer.fault_of_member(trouble, is_silent(incident, trouble))),
    );
    steps.extend(writer.cuts(&troubles, trouble::spread_ms(incident, subject.at_ms)));
    steps.sort_by_key(|(at_ms, _)| *at_ms);
    let mut text = format!("about = {}\nnodes = {}\n", quoted(&answer.sentences[0]), writer.members.len());
    let ticks = (election_ms / heartbeat_ms).clamp(2, 1000);
    let failover = if orders_elections(incident) { ", ordered_elections = true" } else { "" };
    line(
        &mut text,
        format_args!(
            "timing = {{ heartbeat = \"{heartbeat_ms}ms\", election_ticks = {ticks}{failover} }}\n\nstep = ["
        ),
    );
    for (at_ms, step) in steps {
        line(&mut text, format_args!("  {{ at = {}, {step} }},", writer.time(at_ms)));
    }
    let names = incident.names();
    let names: Vec<String> = writer.members.iter().map(|member| quoted(&names.of(*member))).collect();
    line(
        &mut text,
        format_args!("]\n\n# Member 0 leads at the time 0.\n[incident]\nnames = [{}]", names.join(", ")),
    );
    line(&mut text, format_args!("cause = \"{}\"", cause.name()));
    writer.holder(&mut text, subject, cause, &troubles);
    list(&mut text, "slow", troubles.iter().filter_map(|trouble| writer.slow_link(trouble)));
    let mut guesses = premises::guesses(incident, subject, &troubles, writer.last_ms);
    guesses.extend(is_shortened.then(|| format!("The faults end after the first {TROUBLES_MAX}.")));
    list(&mut text, "guesses", guesses.iter().map(|it| quoted(it)));
    list(
        &mut text,
        "assumptions",
        premises::assumptions(incident, subject, &troubles).iter().map(|it| quoted(it)),
    );
    Ok(text)
}

fn orders_elections(incident: &Incident) -> bool {
    incident.entries().any(|(_, entry)| matches!(&entry.event, Event::Started(run) if run.orders_elections))
}

/// Whether the replay must hide the end of a process from the others, as a power loss does.
fn is_silent(incident: &Incident, trouble: &Trouble) -> bool {
    let is_evidence = |entry: &Entry| {
        matches!(entry.event, Event::LeaderEnded { member } | Event::LeaderDisconnected { member }
            if member == trouble.member)
            && trouble.overlaps(entry.at_ms, entry.at_ms)
    };
    orders_elections(incident) && !incident.entries().any(|(_, entry)| is_evidence(entry))
}

/// Keeps the troubles up to a time, and those later ones that continue them. With a longer timeout or TTL, the rest of
/// a restart loop would matter too.
fn with_relapses(troubles: Vec<Trouble>, at_ms: i64) -> Vec<Trouble> {
    let mut kept: Vec<Trouble> = Vec::new();
    for trouble in troubles {
        let is_continued = |earlier: &Trouble| {
            (earlier.member, earlier.peer) == (trouble.member, trouble.peer)
                && trouble.from_ms <= earlier.until_ms + RELAPSE_MS_MAX
        };
        if trouble.from_ms <= at_ms || kept.iter().any(is_continued) {
            kept.push(trouble);
        }
    }
    kept
}

/// Adds a list with a line for each item, unless it is empty.
fn list(text: &mut String, key: &str, items: impl Iterator<Item = String>) {
    let items: String = items.map(|item| format!("  {item},\n")).collect();
    if !items.is_empty() {
        line(text, format_args!("{key} = [\n{items}]"));
    }
}

/// What has happened in a replay: the end of this lease, or else the first loss of a leader after the time 0.
pub fn outcome(mut replay: Incident, lease: Option<i64>) -> Option<Answer> {
    replay.since_ms = 1;
    let has_happened = |answer: &Answer| answer.subject.is_some();
    if let Some(id) = lease {
        return Some(why::lease(&replay, id)).filter(has_happened);
    }
    let loss_before = |at_ms| Some(why::leader(&replay, at_ms)).filter(has_happened);
    std::iter::successors(loss_before(replay.until_ms), |loss| loss_before(loss.happened_at_ms()? - 1)).last()
}

/// Whether the outcome of a replay has the cause of the incident, as far as a scenario can express that.
pub fn is_repeated(cause: Cause, outcome: &Answer) -> bool {
    outcome.causes.iter().any(|replayed| match (cause, *replayed) {
        (Cause::Overload, replayed) => replayed == Cause::Paused,
        (Cause::Network, other) | (other, Cause::Network) => other.is_network(),
        (cause, replayed) => cause == replayed || cause.is_down() && replayed.is_down(),
    })
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("writing to a String cannot fail");
}

/// A text in TOML.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// The voters, with the first leader at the front. Those that matter come before the others, so that the scenario can
/// also run with fewer members.
fn members(incident: &Incident, subject: &Subject) -> Result<Vec<Id>, ScenarioError> {
    let voters = incident.members_at(subject.at_ms).iter().filter(|peer| !peer.is_learner);
    let mut members: Vec<Id> = voters.map(|peer| peer.id).collect();
    let (leader, second) = match &subject.what {
        What::Leader { member, successor } => (Some(*member), *successor),
        What::Lease { holder, .. } => {
            (why::leader_at(incident, subject.from_ms), holder.as_ref().map(|holder| holder.member))
        }
    };
    let names = incident.names();
    members.sort_by_key(|member| (Some(*member) != leader, Some(*member) != second, names.of(*member)));
    if (1..=MEMBERS_MAX).contains(&members.len()) {
        Ok(members)
    } else {
        Err(ScenarioError::MemberCount(members.len()))
    }
}

struct Writer {
    members: Vec<Id>,
    /// The time of the incident that is the time 0 of the scenario.
    zero_ms: i64,
    /// The latest end of a fault.
    last_ms: i64,
}

impl Writer {
    fn number(&self, member: Id) -> Option<usize> {
        self.members.iter().position(|known| *known == member)
    }

    fn time(&self, at_ms: i64) -> String {
        format!("\"{}ms\"", (at_ms - self.zero_ms).max(0))
    }

    fn lasts(&self, trouble: &Trouble) -> String {
        format!("\"{}ms\"", (trouble.until_ms.min(self.last_ms) - trouble.from_ms.max(self.zero_ms)).max(1))
    }

    fn slow_link(&self, trouble: &Trouble) -> Option<String> {
        let peer = trouble.peer.filter(|_| trouble.cause == Cause::SlowNetwork)?;
        Some(format!(
            "{{ between = {}, and = {}, at = {}, lasts = {}, round_trip = \"{}ms\" }}",
            self.number(trouble.member)?,
            self.number(peer)?,
            self.time(trouble.from_ms),
            self.lasts(trouble),
            trouble.round_trip_ms
        ))
    }

    /// The step with which a leader gives up its leadership on purpose.
    fn hand_over(&self, subject: &Subject, cause: Cause) -> Vec<(i64, String)> {
        match (&subject.what, cause) {
            (What::Leader { successor: Some(_), .. }, Cause::Transfer) if self.members.len() > 1 => {
                vec![(subject.at_ms, "move_leader = { to = 0, member = 1 }".to_owned())]
            }
            (What::Leader { .. }, Cause::Shutdown) => {
                vec![(subject.at_ms - LEAD_MS / 2, "transfer_leadership = { to = 0 }".to_owned())]
            }
            _ => Vec::new(),
        }
    }

    /// The steps of a trouble that is not one of the network, with their times.
    fn fault_of_member(&self, trouble: &Trouble, is_silent: bool) -> Vec<(i64, String)> {
        let Some(member) = self.number(trouble.member).filter(|_| trouble.peer.is_none()) else {
            return Vec::new();
        };
        let from_ms = trouble.from_ms.max(self.zero_ms);
        let lasts = self.lasts(trouble);
        match trouble.cause {
            Cause::Paused | Cause::Overload => {
                vec![(from_ms, format!("pause = {{ member = {member}, lasts = {lasts} }}"))]
            }
            // The disk is noticed only if there is something to write.
            Cause::StalledDisk => vec![
                (from_ms, format!("stall_sync = {{ member = {member}, lasts = {lasts} }}")),
                (from_ms, "put = { to = 0, key = \"k\", value = \"v\" }".to_owned()),
            ],
            _ => {
                let down = if trouble.until_ms == ONGOING { "\"until_started\"" } else { &lasts };
                vec![(
                    from_ms,
                    format!("crash = {{ member = {member}, down = {down}, power = {is_silent} }}"),
                )]
            }
        }
    }

    /// The steps of the faults of the network. A member that has lost all its links in a direction is cut off from
    /// `rest`, so that the same happens in a larger cluster.
    fn cuts(&self, troubles: &[Trouble], spread_ms: i64) -> Vec<(i64, String)> {
        let link = |it: &Trouble| {
            let (from, to) = (self.number(it.member)?, self.number(it.peer?)?);
            Some(Link { from, to, from_ms: it.from_ms, until_ms: it.until_ms })
        };
        let mut links: Vec<Link> =
            troubles.iter().filter(|it| it.cause != Cause::SlowNetwork).filter_map(link).collect();
        let mut cuts: Vec<(String, Vec<Link>)> = Vec::new();
        for member in 0..self.members.len() {
            let others = || (0..self.members.len()).filter(move |other| *other != member);
            let sent: Vec<_> = others().map(|other| (member, other)).collect();
            let received: Vec<_> = others().map(|other| (other, member)).collect();
            for (sides, ends) in [
                (format!("between = {member}, and = \"rest\""), [&sent[..], &received].concat()),
                (format!("from = {member}, to = \"rest\""), sent),
                (format!("from = \"rest\", to = {member}"), received),
            ] {
                cuts.extend(take_all(&mut links, &ends, spread_ms).map(|taken| (sides, taken)));
            }
        }
        cuts.extend(links.into_iter().map(|it| (format!("from = {}, to = {}", it.from, it.to), vec![it])));
        let mut steps = Vec::new();
        for ((sides, links), number) in cuts.iter().zip(1..) {
            // A link has worked until its last message, and may be slow to connect again.
            let from_ms = links.iter().map(|link| link.from_ms).max().unwrap_or_default();
            let until_ms = links.iter().map(|link| link.until_ms).min().unwrap_or_default();
            steps.push((from_ms, format!("cut = {{ {sides} }}, as = \"cut{number}\"")));
            if until_ms != ONGOING {
                steps.push((until_ms.min(self.last_ms).max(from_ms), format!("heal = \"cut{number}\"")));
            }
        }
        steps
    }

    /// Adds the client that renews the lease, if the subject is one.
    fn holder(&self, text: &mut String, subject: &Subject, cause: Cause, troubles: &[Trouble]) {
        let What::Lease { ttl_s, holder, .. } = &subject.what else { return };
        let member = holder.as_ref().and_then(|holder| self.number(holder.member)).unwrap_or(0);
        let ttl_ms = ttl_s * 1000;
        // Clients send their first renewal at once, so a very short interval is not their usual one.
        let usual = |interval_ms: &i64| (ttl_ms / 10..ttl_ms).contains(interval_ms);
        let every_ms =
            holder.as_ref().and_then(|holder| holder.interval_ms).filter(usual).unwrap_or(ttl_ms / 3);
        let first_ms = troubles.iter().map(|it| it.from_ms).min().unwrap_or(subject.from_ms);
        let renewed_ms =
            holder.as_ref().map_or(0, |holder| holder.renewed_ms).max(subject.from_ms.min(first_ms));
        let stops = match holder.as_ref().and_then(|holder| holder.tried_ms) {
            _ if cause != Cause::SilentHolder => String::new(),
            Some(tried_ms) => {
                format!(", stops = true, resumes_at = {}", self.time(tried_ms.min(self.last_ms)))
            }
            None => ", stops = true".to_owned(),
        };
        line(
            text,
            format_args!(
                "holder = {{ member = {member}, ttl = {ttl_s}, every = \"{}ms\", renews_at = {}{stops} }}",
                every_ms.max(1),
                self.time(renewed_ms - RENEWAL_MS)
            ),
        );
    }
}

/// A time in which the messages from one member to another were lost.
#[derive(Clone, Copy)]
struct Link {
    from: usize,
    to: usize,
    from_ms: i64,
    until_ms: i64,
}

/// Takes a link for each of these senders and receivers, if all were cut at the same time. Otherwise it takes none.
fn take_all(links: &mut Vec<Link>, ends: &[(usize, usize)], spread_ms: i64) -> Option<Vec<Link>> {
    let positions = ends.iter().map(|ends| links.iter().position(|link| (link.from, link.to) == *ends));
    let mut positions: Vec<usize> = positions.collect::<Option<_>>()?;
    let found = || positions.iter().map(|position| links[*position]);
    let last_ms = found().map(|link| link.from_ms).max()?;
    if found().any(|link| link.until_ms < last_ms || link.from_ms + spread_ms < last_ms) {
        return None;
    }
    positions.sort_unstable();
    Some(positions.iter().rev().map(|position| links.remove(*position)).collect())
}
