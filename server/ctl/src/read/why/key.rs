//! Explains the latest deletion of a key, also if the key has come back since.

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_api::proto::holdfast::v1::author::Cause;
use holdfast_client::{CallError, Client};
use holdfast_core::boundary::{EventKind, WatchEvent as Change};
use holdfast_incident::event::{LeaseEnd, shortened};
use holdfast_incident::why::{self, WhyAnswer};
use holdfast_incident::{Incident, words};

use super::author::Authorship;
use super::lock::Lock;
use super::{Explanation, time_to_live, with_leader, within};
use crate::read::Timeouts;
use crate::read::history::{self, History};
use crate::read::survey::{IncidentError, Survey};

pub async fn explain_key(
    client: &Client,
    timeouts: Timeouts,
    key: &[u8],
) -> Result<Explanation, IncidentError> {
    let inquiry = Inquiry { client, timeouts, key };
    let confirmed = inquiry.confirmed_revision().await;
    let history = inquiry.changes(inquiry.range(0), 2).await?;
    let lock = Lock::read(&inquiry).await;
    let (mut answer, incident) = match history.events.last() {
        Some(last) if last.kind == EventKind::Put => {
            let (mut answer, incident) = inquiry.explain_existing(last, history.compact_revision).await;
            if let Some(authorship) = inquiry.authorship(key, last.kv.mod_revision).await {
                authorship.add_to(&mut answer, "last write");
            }
            (answer, incident)
        }
        _ => inquiry.explain_missing(&history, &lock).await?,
    };
    if !history.events.is_empty() && lock.has_clients() {
        let name = quoted(&lock.prefix);
        answer
            .sentences
            .push(format!("A lock or an election has the same name; `why key {name}` explains it."));
    }
    let revision = history.header.map_or(0, |header| header.revision);
    if confirmed.is_none_or(|confirmed| confirmed > revision) {
        let doubt = format!(
            "No leader has confirmed that revision {revision} is the latest, so later changes are unknown."
        );
        answer.sentences.insert(0, doubt);
    }
    Ok((answer, incident))
}

/// The question about a key, and the cluster that is asked.
pub struct Inquiry<'a> {
    client: &'a Client,
    timeouts: Timeouts,
    pub key: &'a [u8],
}

/// A deletion in the history of a key.
#[derive(Clone, Debug)]
pub struct Deletion {
    pub key: Vec<u8>,
    pub revision: i64,
    /// The lease that the key had, or 0. `None`: its put is not in the history.
    pub lease: Option<i64>,
}

impl Deletion {
    /// The deletion with which the changes of one key end.
    fn last_of(changes: &[Change]) -> Option<Deletion> {
        let (last, earlier) = changes.split_last().filter(|(last, _)| last.kind == EventKind::Delete)?;
        let lease = earlier.last().map(|put| put.kv.lease.0);
        Some(Deletion { key: last.kv.key.to_vec(), revision: last.kv.mod_revision, lease })
    }
}

impl Inquiry<'_> {
    /// A client for one request.
    pub fn client(&self) -> Client {
        within(self.client, self.timeouts.call)
    }

    fn range(&self, revision: i64) -> pb::RangeRequest {
        pb::RangeRequest { key: self.key.to_vec().into(), revision, ..pb::RangeRequest::default() }
    }

    /// The latest revision of the cluster. `None`: no leader has confirmed one.
    async fn confirmed_revision(&self) -> Option<i64> {
        let count = pb::RangeRequest { count_only: true, ..self.range(0) };
        Some(with_leader(self.client, self.timeouts).await.ok()?.range(count).await.ok()?.header?.revision)
    }

    /// The latest changes of a range. They are read without a leader.
    pub async fn changes(&self, range: pb::RangeRequest, count_max: usize) -> Result<History, CallError> {
        let client = self.client();
        let range = pb::RangeRequest { serializable: true, keys_only: true, ..range };
        client.bounded(history::read_latest(&client, range, count_max)).await?
    }

    async fn authorship(&self, key: &[u8], revision: i64) -> Option<Authorship> {
        Authorship::read(self.client, self.timeouts, key, revision).await
    }

    /// The timelines, with the entries about these leases, and about those that had the key or its lock at their end.
    async fn incident(&self, leases: impl Iterator<Item = i64>) -> Result<Incident, IncidentError> {
        let request =
            TimelineRequest { leases: leases.collect(), key: self.key.to_vec().into(), ..Default::default() };
        Survey::new(&self.client(), self.timeouts).await?.incident_of_cluster(&request).await
    }

    /// A key that exists needs no timelines, so an answer is given without them too.
    async fn explain_existing(&self, put: &Change, compact_revision: i64) -> Explanation {
        let created = put.kv.create_revision;
        let exists = format!(
            "The key {} exists. It was last written at revision {}.",
            quoted(self.key),
            put.kv.mod_revision
        );
        let earlier = if created > compact_revision {
            self.changes(self.range(created - 1), 2).await.ok()
        } else {
            None
        };
        let deletion = earlier.as_ref().and_then(|earlier| Deletion::last_of(&earlier.events));
        if deletion.is_none() && earlier.is_some_and(|earlier| earlier.compact_revision == 0) {
            return (WhyAnswer::plain(exists), None);
        }
        let incident = self.incident(deletion.iter().filter_map(|deletion| deletion.lease)).await.ok();
        let before = match (&deletion, &incident) {
            (Some(deletion), Some(incident)) => Some(self.explain_deletion(incident, deletion).await),
            (Some(deletion), None) => Some(self.explain_without_timelines(deletion).await.unwrap_or_else(|| {
                let revision = deletion.revision;
                WhyAnswer::plain(format!(
                    "It was deleted at revision {revision}. The cause is unknown, because no timeline could be read."
                ))
            })),
            (None, Some(incident)) => self.explain_compacted(incident, created),
            (None, None) => None,
        };
        let Some(mut answer) = before else {
            let mut answer = WhyAnswer::plain(exists);
            answer.gaps.push(format!(
                "It was created at revision {created}. Whether it was deleted before is unknown."
            ));
            return (answer, None);
        };
        answer
            .sentences
            .insert(0, format!("{exists} It was created again at revision {created}, after this deletion:"));
        (answer, incident)
    }

    async fn explain_missing(&self, history: &History, lock: &Lock) -> Result<Explanation, IncidentError> {
        let incident;
        let answer = if let Some(deletion) = self.last_deletion(history).await {
            incident = match self.incident(deletion.lease.into_iter()).await {
                Ok(incident) => incident,
                Err(error) => {
                    return Ok((self.explain_without_timelines(&deletion).await.ok_or(error)?, None));
                }
            };
            self.explain_deletion(&incident, &deletion).await
        } else {
            incident = self.incident(lock.leases()).await?;
            let of_lock = lock.explain(self, &incident).await;
            (of_lock.or_else(|| self.explain_compacted(&incident, i64::MAX)))
                .unwrap_or_else(|| self.explain_absence(&incident, history.compact_revision))
        };
        Ok((answer, Some(incident)))
    }

    /// The history omits a deletion at the compact revision, but the cluster still has its stamp.
    async fn last_deletion(&self, history: &History) -> Option<Deletion> {
        let revision = history.compact_revision;
        if !history.events.is_empty() || revision <= 0 {
            return Deletion::last_of(&history.events);
        }

        let is_known = self.authorship(self.key, revision).await?.is_known();
        is_known.then(|| Deletion { key: self.key.to_vec(), revision, lease: None })
    }

    /// The answer from the latest lease that had the key at its end, before a revision.
    fn explain_compacted(&self, incident: &Incident, before_revision: i64) -> Option<WhyAnswer> {
        let key = shortened(self.key);
        let end = why::ended_leases(incident)
            .into_iter()
            .rfind(|end| end.keys.contains(&key) && end.revision < before_revision)?;
        let mut answer = why::lease_end(incident, end.lease, end.index);
        let name = quoted(self.key);
        answer.sentences.insert(
            0,
            format!("The history of the key {name} is compacted. It was once deleted with a lease."),
        );
        answer.gaps.push(format!(
            "A client may have put and deleted the key again after revision {}.",
            end.revision
        ));
        Some(answer)
    }

    fn explain_absence(&self, incident: &Incident, compact_revision: i64) -> WhyAnswer {
        let name = quoted(self.key);
        let breaks = why::breaks(incident, 0);
        let (sentence, gaps) = match compact_revision {
            0 if breaks.is_empty() => (format!("The key {name} has never existed."), breaks),
            0 => (
                format!(
                    "It is unknown whether the key {name} has existed: it is not in the history, \
                     but that may have lost writes."
                ),
                breaks,
            ),
            _ => (
                format!(
                    "It is unknown whether the key {name} has existed: it has not since revision \
                     {compact_revision}, and what came before is compacted."
                ),
                why::gaps(incident, 0, true),
            ),
        };
        let mut answer = WhyAnswer::plain(sentence);
        answer.gaps = gaps;
        // A cluster that has lost all its data starts as a new one.
        if let Some(at_ms) = why::founded_ms(incident).filter(|_| compact_revision == 0) {
            answer
                .sentences
                .push(format!("This cluster began without data at {}.", words::date_and_time(at_ms)));
        }
        answer
    }

    /// The answer from the stamp of a deletion. `None`: that has neither a time nor an author.
    async fn explain_without_timelines(&self, deletion: &Deletion) -> Option<WhyAnswer> {
        let Deletion { key, revision, .. } = deletion;
        let authorship = self.authorship(key, *revision).await.filter(Authorship::is_known)?;

        let mut answer =
            WhyAnswer::plain(format!("The key {} was deleted at revision {revision}.", quoted(key)));
        authorship.add_to(&mut answer, "deletion");
        if authorship.cause() == Some(Cause::Expiry) {
            answer.gaps.push("Why the lease has expired, because no timeline could be read.".to_owned());
        }
        Some(answer)
    }

    pub async fn explain_deletion(&self, incident: &Incident, deletion: &Deletion) -> WhyAnswer {
        let authorship = self.authorship(&deletion.key, deletion.revision).await;
        let cause = authorship.as_ref().and_then(Authorship::cause);

        let mut answer = self.explain_cause(incident, deletion, cause).await;
        if let Some(authorship) = authorship {
            authorship.add_to(&mut answer, "deletion");
        }
        answer
    }

    /// `cause`: what the stamp of the deletion contains. Without it, the timelines have to show the cause.
    async fn explain_cause(
        &self,
        incident: &Incident,
        deletion: &Deletion,
        cause: Option<Cause>,
    ) -> WhyAnswer {
        let Deletion { revision, lease, .. } = *deletion;
        let name = quoted(&deletion.key);
        let ends = why::ended_leases(incident);
        let is_of_key = |end: &&LeaseEnd| lease.is_none_or(|id| id == end.lease);
        if let Some(end) = ends.iter().filter(is_of_key).find(|end| end.revision == revision) {
            let mut answer = why::lease_end(incident, end.lease, end.index);
            answer.sentences.insert(0, format!("The key {name} was deleted because its lease has ended."));
            return answer;
        }
        let request = TimelineRequest { revisions: vec![revision], ..TimelineRequest::default() };
        let times = self.client().timeline(&request).await;
        let at_ms =
            times.ok().and_then(|times| times.revision_unix_ms.first().copied()).filter(|at_ms| *at_ms > 0);
        let at = at_ms.map_or(String::new(), |at_ms| format!(", by {}", words::date_and_time(at_ms)));
        let deleted = format!("The key {name} was deleted at revision {revision}{at}.");
        let gaps = why::gaps(incident, at_ms.unwrap_or(0), true);
        if matches!(cause, Some(Cause::Expiry | Cause::Revocation)) {
            let mut answer =
                WhyAnswer::plain(format!("{deleted} Its lease has ended, but no timeline has the details."));
            answer.gaps = gaps;
            return answer;
        }
        let has_outlived = match lease {
            _ if cause == Some(Cause::Request) => true,
            Some(0) => true,
            // The end of a lease without keys has no revision.
            Some(id) => {
                ends.iter().filter(is_of_key).any(|end| end.revision > revision || end.revision == 0)
                    || matches!(time_to_live(self.client, self.timeouts, id).await, Ok(Some(_)))
            }
            None => false,
        };
        if has_outlived {
            return WhyAnswer::plain(format!(
                "{deleted} A client has requested that; no lease has caused it."
            ));
        }
        let mut answer = WhyAnswer::plain(if gaps.is_empty() && at_ms.is_some() {
            format!(
                "{deleted} No member has recorded that a lease has ended then, so a client has probably requested it."
            )
        } else {
            format!("{deleted} It is unknown whether a client or the end of a lease has caused that.")
        });
        answer.gaps = gaps;
        answer
    }
}
