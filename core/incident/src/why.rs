//! Answers why a leader was lost, a lease has ended or a cluster has split.
//!
//! A cause is named only if the timelines show it.

mod delay;
mod gaps;
mod leader;
mod lease;
mod outage;
mod remedy;
mod split;

use std::collections::BTreeSet;

use crate::event::{Event, Id, TimelineEntry};
use crate::forced::without_forks;
use crate::incident::Incident;
use crate::trouble::{Trouble, TroubleCause};
use crate::words;
pub(crate) use gaps::unknown_voters;
pub use gaps::{breaks, founded_ms, gaps};
pub use leader::leader;
pub(crate) use lease::HolderEvidence;
pub use lease::{ended_leases, latest_expiry, lease, lease_end};
pub use split::split;

/// Limit for the entries that an answer quotes.
const EVIDENCE_MAX: usize = 16;

/// The answer to a question. All texts are whole sentences that can be printed.
#[derive(Clone, Debug, Default)]
pub struct WhyAnswer {
    /// What has happened, and why.
    pub sentences: Vec<String>,
    /// The main one first. Empty if the cause is unknown, or nothing has happened.
    pub causes: Vec<TroubleCause>,
    pub remedy: Option<String>,
    /// Entries of the timelines with their times, oldest first.
    pub evidence: Vec<(i64, String)>,
    /// What cannot be known, and why.
    pub gaps: Vec<String>,
    /// The changes of keys that the sentences name, each as a JSON object.
    pub changes: Vec<String>,
    /// `None`: nothing has happened.
    pub(crate) subject: Option<Subject>,
    delay_ms: Option<i64>,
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
    Leader {
        member: Id,
        successor: Option<Id>,
    },
    Lease {
        id: i64,
        ttl_s: i64,
        holder: Option<HolderEvidence>,
    },
    /// `members`: those that have left the original cluster, the first one first.
    Split {
        members: Vec<Id>,
    },
}

impl WhyAnswer {
    /// An answer that needs no timelines.
    pub fn plain(sentence: String) -> WhyAnswer {
        WhyAnswer { sentences: vec![sentence], ..WhyAnswer::default() }
    }

    /// When the leader was lost, or the lease has ended. `None`: the timelines do not show that.
    pub fn happened_at_ms(&self) -> Option<i64> {
        self.subject.as_ref().map(|subject| subject.at_ms)
    }

    /// For how long changes of the leader have kept a lease beyond its TTL. `None`: they have not.
    pub fn delay_ms(&self) -> Option<i64> {
        self.delay_ms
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
            self.causes.retain(|cause| *cause != TroubleCause::Network);
        }
        let sentences = crate::trouble::describe(&incident.names(), member, troubles);
        self.sentences.extend(sentences.into_iter().map(|sentence| sentence + "."));
    }

    /// Says that no cause was found. `unknown`: the members whose entries are missing.
    fn admit_no_cause(&mut self, incident: &Incident, unknown: BTreeSet<Id>) {
        self.sentences.push(if unknown.is_empty() {
            "The cause is unknown: no member has recorded a fault that explains it.".to_owned()
        } else {
            format!(
                "The cause is unknown: the entries of {} for that time are missing.",
                incident.names().list(unknown)
            )
        });
    }

    /// Adds the subject, and with it the evidence and the gaps.
    fn about(mut self, incident: &Incident, subject: Subject) -> WhyAnswer {
        let lease = if let What::Lease { id, .. } = subject.what { Some(id) } else { None };
        let is_evidence = |(_, entry): &(Id, &TimelineEntry)| match &entry.event {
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

/// The members that these troubles have taken down.
fn downed(troubles: &[Trouble]) -> impl Iterator<Item = Id> + Clone {
    troubles.iter().filter(|it| it.cause.is_down()).map(|it| it.member)
}

/// The member that led at a time, or else the first one that has led afterwards.
pub(crate) fn leader_at(incident: &Incident, at_ms: i64) -> Option<Id> {
    leader::leaderships(&without_forks(incident)).iter().find(|it| it.until_ms > at_ms).map(|it| it.member)
}

/// The answers that an incident has: about a split brain; about a lease, or else the one that has most probably
/// mattered; and about the latest loss of a leader. The one that an operator is most likely to need comes first.
pub fn all(incident: &Incident, lease_id: Option<i64>) -> Vec<WhyAnswer> {
    let mut answers = of_one_cluster(incident, lease_id);
    if let Some(about_split) = split(incident) {
        answers.insert(usize::from(lease_id.is_some()), about_split);
    }
    answers
}

fn of_one_cluster(incident: &Incident, lease_id: Option<i64>) -> Vec<WhyAnswer> {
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
