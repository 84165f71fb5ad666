//! Writes an incident as a scenario for the simulator. docs/reference/scenarios.md describes the format.
//!
//! The scenario has the faults that the timelines show, at the same times. It does not have the data or the requests of
//! the cluster, which no timeline contains.

mod premises;
mod steps;

use std::fmt::Write as _;

use thiserror::Error;

use crate::event::{Event, Id};
use crate::forced::without_forks;
use crate::incident::Incident;
use crate::trouble::{self, Trouble, TroubleCause};
use crate::why::{self, Subject, What, WhyAnswer};
use steps::Steps;

/// Members that the simulator supports.
const MEMBERS_MAX: usize = 9;

/// The time in the scenario before the first fault or renewal.
const LEAD_MS: i64 = 1000;

/// A fault that lasts longer after the subject is shortened to this, since it would only make the replay long.
const AFTERMATH_MS_MAX: i64 = 600_000;

/// A fault that returns within this time after the subject belongs to the incident, up to so many troubles.
const RELAPSE_MS_MAX: i64 = 60_000;
const TROUBLES_MAX: usize = 200;

/// Why an answer cannot be replayed.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum NoScenario {
    #[error("no leader was lost and no lease expired in this incident, so there is nothing to replay")]
    NothingHappened,
    #[error("the cause of this incident is unknown or was intended, so there is no fault to replay")]
    NoFault,
    #[error("the simulator runs 1 to {MEMBERS_MAX} voting members, and the timelines list {0}")]
    MemberCount(usize),
}

/// What a replay must repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncidentKind {
    /// The first member loses the leadership.
    Leader,
    /// The first holder gives up, or its lease expires.
    LostLock,
    /// Elections keep the lease of a holder that has ended.
    LateExpiry,
    SplitBrain,
}

impl IncidentKind {
    /// All kinds, with their names in files.
    pub const NAMES: [(&str, IncidentKind); 4] = [
        ("leader", IncidentKind::Leader),
        ("lost_lock", IncidentKind::LostLock),
        ("late_expiry", IncidentKind::LateExpiry),
        ("split_brain", IncidentKind::SplitBrain),
    ];

    /// `None`: the answer says that nothing has happened.
    pub fn of(answer: &WhyAnswer) -> Option<IncidentKind> {
        Some(match &answer.subject.as_ref()?.what {
            What::Leader { .. } => IncidentKind::Leader,
            What::Split { .. } => IncidentKind::SplitBrain,
            What::Lease { holder: Some(holder), .. }
                if answer.delay_ms().is_some()
                    && answer.causes == [TroubleCause::SilentHolder]
                    && holder.tried_ms.is_none() =>
            {
                IncidentKind::LateExpiry
            }
            What::Lease { .. } => IncidentKind::LostLock,
        })
    }

    fn name(self) -> &'static str {
        IncidentKind::NAMES.iter().find(|(_, kind)| *kind == self).expect("each kind has a name").0
    }
}

/// The scenario in which the subject of an answer should happen again.
pub fn write(whole: &Incident, answer: &WhyAnswer) -> Result<String, NoScenario> {
    let (subject, kind) =
        answer.subject.as_ref().zip(IncidentKind::of(answer)).ok_or(NoScenario::NothingHappened)?;
    let is_fault = |cause: &&TroubleCause| !matches!(cause, TroubleCause::Revoked | TroubleCause::Removed);
    let cause = *answer.causes.first().filter(is_fault).ok_or(NoScenario::NoFault)?;
    let incident = &*without_forks(whole);
    let members = members(incident, subject)?;

    let last_ms = subject.at_ms + AFTERMATH_MS_MAX;
    let (election_ms, heartbeat_ms) = incident.timing_at(subject.at_ms);
    let over_ms = if kind == IncidentKind::Leader { subject.until_ms - election_ms } else { subject.at_ms };
    let mut troubles = with_relapses(trouble::find(incident, subject.from_ms, last_ms), over_ms);
    let is_shortened = troubles.len() > TROUBLES_MAX;
    troubles.truncate(TROUBLES_MAX);
    let steps = Steps::new(incident, subject, (kind, cause), members, &troubles);

    let names: Vec<String> = steps.names.iter().map(|name| quoted(name)).collect();
    let mut text =
        format!("version = 2\nabout = {}\nnames = [{}]\n", quoted(&answer.sentences[0]), names.join(", "));
    let ticks = (election_ms / heartbeat_ms).clamp(2, 1000);
    let failover = if orders_elections(incident) { "" } else { ", ordered_elections = false" };
    line(
        &mut text,
        format_args!("timing = {{ heartbeat = \"{heartbeat_ms}ms\", election_ticks = {ticks}{failover} }}\n"),
    );
    list(&mut text, "step", steps.texts().map(|step| quoted(&step)));

    line(&mut text, format_args!("\n# With this table, the first member leads at the time 0.\n[incident]"));
    line(&mut text, format_args!("event = \"{}\"\ncause = \"{}\"", kind.name(), cause.name()));
    if let Some(delay_ms) = answer.delay_ms().filter(|_| kind == IncidentKind::LateExpiry) {
        line(&mut text, format_args!("late_by = \"{delay_ms}ms\""));
    }
    let mut guesses = premises::guesses(incident, subject, &troubles, last_ms);
    guesses.extend(is_shortened.then(|| format!("The faults end after the first {TROUBLES_MAX}.")));
    list(&mut text, "guesses", guesses.iter().map(|it| quoted(it)));
    let assumptions = [premises::assumptions(incident, subject, &troubles), steps.assumptions].concat();
    list(&mut text, "assumptions", assumptions.iter().map(|it| quoted(it)));
    Ok(text)
}

fn orders_elections(incident: &Incident) -> bool {
    incident.entries().any(|(_, entry)| matches!(&entry.event, Event::Started(run) if run.orders_elections))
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
pub fn outcome(mut replay: Incident, lease: Option<i64>) -> Option<WhyAnswer> {
    replay.since_ms = 1;
    let has_happened = |answer: &WhyAnswer| answer.subject.is_some();
    if let Some(id) = lease {
        return Some(why::lease(&replay, id)).filter(has_happened);
    }
    let loss_before = |at_ms| Some(why::leader(&replay, at_ms)).filter(has_happened);
    std::iter::successors(loss_before(replay.until_ms), |loss| loss_before(loss.happened_at_ms()? - 1)).last()
}

/// Whether the outcome of a replay has the cause of the incident, as far as a scenario can express that.
pub fn is_repeated(cause: TroubleCause, outcome: &WhyAnswer) -> bool {
    outcome.causes.iter().any(|replayed| match (cause, *replayed) {
        (TroubleCause::Overload, replayed) => replayed == TroubleCause::Paused,
        (TroubleCause::Network, other) | (other, TroubleCause::Network) => other.is_network(),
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
fn members(incident: &Incident, subject: &Subject) -> Result<Vec<Id>, NoScenario> {
    let voters = incident.members_at(subject.at_ms - 1).iter().filter(|peer| !peer.is_learner);
    let mut members: Vec<Id> = voters.map(|peer| peer.id).collect();
    let (leader, second) = match &subject.what {
        What::Leader { member, successor } => (Some(*member), *successor),
        What::Split { .. } => (why::leader_at(incident, subject.at_ms), None),
        What::Lease { holder, .. } => {
            (why::leader_at(incident, subject.from_ms), holder.as_ref().map(|holder| holder.member))
        }
    };
    let names = incident.names();
    members.sort_by_key(|member| (Some(*member) != leader, Some(*member) != second, names.of(*member)));
    if (1..=MEMBERS_MAX).contains(&members.len()) {
        Ok(members)
    } else {
        Err(NoScenario::MemberCount(members.len()))
    }
}
