//! Answers why a leader was lost, or why a lease has ended. A cause is named only if the timelines show it.

mod leader;
mod lease;

use crate::event::{Entry, Event, Id};
use crate::incident::Incident;
use crate::trouble::{Cause, Trouble};
use crate::words::{self, date_and_time, printable};
pub use leader::leader;
pub(crate) use lease::Holder;
pub use lease::{latest_expiry, lease};

/// Limit for the entries that an answer quotes.
const EVIDENCE_MAX: usize = 16;

/// The answer to a question. All texts are whole sentences that can be printed.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Answer {
    /// What has happened, and why.
    pub sentences: Vec<String>,
    /// The main one first. Empty if the cause is unknown, or nothing has happened.
    pub causes: Vec<Cause>,
    pub remedy: Option<String>,
    /// Entries of the timelines with their times, oldest first.
    pub evidence: Vec<(i64, String)>,
    /// What cannot be known, and why.
    pub gaps: Vec<String>,
    /// `None`: nothing has happened.
    pub(crate) subject: Option<Subject>,
}

/// What an answer is about.
#[derive(Clone, Debug)]
pub(crate) struct Subject {
    /// When the leader was lost, or the lease has ended.
    pub at_ms: i64,
    /// The span that matters for it.
    pub from_ms: i64,
    pub until_ms: i64,
    pub what: What,
}

#[derive(Clone, Debug)]
pub(crate) enum What {
    Leader { member: Id, successor: Option<Id> },
    Lease { id: i64, ttl_s: i64, holder: Option<Holder> },
}

impl Answer {
    /// An answer that needs no timelines.
    pub fn plain(sentence: String) -> Answer {
        Answer { sentences: vec![sentence], ..Answer::default() }
    }

    /// When the leader was lost, or the lease has ended. `None`: the timelines do not show that.
    pub fn happened_at_ms(&self) -> Option<i64> {
        self.subject.as_ref().map(|subject| subject.at_ms)
    }

    /// Names troubles as the causes. `member`: the one from whose side they are described.
    fn blame(&mut self, incident: &Incident, member: Id, troubles: &[Trouble]) {
        for trouble in troubles {
            if !self.causes.contains(&trouble.cause) {
                self.causes.push(trouble.cause);
            }
        }
        // Links whose direction is unknown add nothing to others of the same fault.
        if self.causes.iter().filter(|cause| cause.is_network()).count() > 1 {
            self.causes.retain(|cause| *cause != Cause::Network);
        }
        let sentences = crate::trouble::describe(&incident.names(), member, troubles);
        self.sentences.extend(sentences.into_iter().map(|sentence| sentence + "."));
    }

    /// Adds the subject, and with it the evidence and the gaps.
    fn about(mut self, incident: &Incident, subject: Subject) -> Answer {
        let lease = if let What::Lease { id, .. } = subject.what { Some(id) } else { None };
        let is_evidence = |(_, entry): &(Id, &Entry)| match &entry.event {
            Event::Members { .. } | Event::Reconnected { .. } => false,
            event => event.lease().is_none_or(|id| Some(id) == lease),
        };
        let mut entries = incident.merged(subject.from_ms, subject.until_ms);
        entries.retain(is_evidence);
        // Each member records the end of a lease.
        let mut has_ended = false;
        entries.retain(|(_, it)| {
            !matches!(it.event, Event::LeaseEnded(_)) || !std::mem::replace(&mut has_ended, true)
        });
        entries.sort_by_key(|(_, entry)| (is_detail(&entry.event), entry.at_ms.abs_diff(subject.at_ms)));
        entries.truncate(EVIDENCE_MAX);
        entries.sort_by_key(|(_, entry)| entry.at_ms);
        let names = incident.names();
        self.evidence =
            entries.iter().map(|(member, it)| (it.at_ms, words::event(&names, *member, &it.event))).collect();
        self.gaps = gaps(incident, subject.from_ms, lease.is_some());
        self.subject = Some(subject);
        self
    }
}

/// Whether an event is left out first if there are too many.
fn is_detail(event: &Event) -> bool {
    matches!(event, Event::Voted { .. } | Event::Leader { .. } | Event::Disconnected { .. })
}

/// What the timelines lack from a time on.
pub fn gaps(incident: &Incident, since_ms: i64, needs_leases: bool) -> Vec<String> {
    let names = incident.names();
    let mut gaps = Vec::new();
    for missing in &incident.missing {
        let name = if missing.member == 0 { printable(&missing.name) } else { names.of(missing.member) };
        let seen = if needs_leases { "the renewals that it received" } else { "the messages that it missed" };
        gaps.push(format!(
            "{name} {}. Its pauses, its disk and {seen} are unknown.",
            printable(&missing.why)
        ));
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

/// What to check after a trouble. `None`: it was intended.
fn remedy(cause: Cause) -> Option<&'static str> {
    Some(match cause {
        Cause::Partition | Cause::Network => "Check the network between these members at that time.",
        Cause::OneWayLoss => "Check firewalls, routes and congestion in that direction.",
        Cause::StalledDisk => {
            "Check whether the disk was full, failing or busy with other programs. --wal-dir gives the log its own disk."
        }
        Cause::Paused => {
            "Check whether the machine was frozen, migrated or swapping, or whether a CPU limit or SIGSTOP held the process."
        }
        Cause::Overload => {
            "Find the requests with `holdfastctl journal` and `holdfastctl top`, or give the member more CPU."
        }
        Cause::Killed => {
            "Check the system's log for the out-of-memory killer, a failed liveness probe or a restart of the machine."
        }
        Cause::Failed => "The log of the member has the error and its remedy.",
        Cause::Unreachable => {
            "Ask again when the member responds, or read its directory with `holdfastutl incident save`."
        }
        Cause::Shutdown | Cause::Transfer | Cause::Removed | Cause::SilentHolder | Cause::Revoked => {
            return None;
        }
    })
}

/// The member that led at a time, or else the first one that has led afterwards.
pub(crate) fn leader_at(incident: &Incident, at_ms: i64) -> Option<Id> {
    leader::leaderships(incident).iter().find(|it| it.until_ms > at_ms).map(|it| it.member)
}

/// The answers that an incident has: about a lease, or else the one that has most probably mattered, and about the latest
/// loss of a leader. The one that an operator is most likely to need comes first.
pub fn all(incident: &Incident, lease_id: Option<i64>) -> Vec<Answer> {
    let about_leader = leader(incident, incident.until_ms);
    let Some(id) = lease_id.or_else(|| latest_expiry(incident)) else { return vec![about_leader] };
    let about_lease = lease(incident, id);
    // Leases that nobody renews expire all the time.
    let is_routine = matches!(&about_lease.subject, Some(Subject { what: What::Lease { holder, .. }, .. })
        if holder.as_ref().is_none_or(|holder| !holder.is_renewed));
    if lease_id.is_none() && is_routine && about_leader.subject.is_some() {
        vec![about_leader, about_lease]
    } else {
        vec![about_lease, about_leader]
    }
}
