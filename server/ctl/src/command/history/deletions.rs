//! When and why the keys in a history were deleted, according to the timeline of one member.

use std::collections::BTreeMap;

use holdfast_api::clock::time_text;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_client::{CallError, Client};
use holdfast_core::boundary::{EventKind, WatchEvent as Change};
use holdfast_incident::{Event, TimelineEntry, words};

/// The number of deletions that one request can ask about.
const DELETIONS_MAX: usize = 1000;

/// A revision at which keys were deleted.
#[derive(Clone, Copy, Debug)]
pub struct DeletingRevision {
    pub revision: i64,
    /// The lease of one of the keys, or 0 if it had none. `None`: its put is not in the history.
    pub lease: Option<i64>,
}

/// The deletions among changes, oldest first.
pub fn find(changes: &[Change]) -> Vec<DeletingRevision> {
    let mut leases = BTreeMap::new();
    let mut deletions = Vec::new();
    for Change { kind, kv, .. } in changes {
        match kind {
            EventKind::Put => drop(leases.insert(&kv.key, kv.lease.0)),
            EventKind::Delete => {
                deletions.push(DeletingRevision { revision: kv.mod_revision, lease: leases.remove(&kv.key) })
            }
        }
    }
    deletions.dedup_by_key(|deletion| deletion.revision);
    deletions
}

/// A line for each of the latest deletions that an expiry has caused, and with `explains_all` for the others too.
pub async fn explain(
    client: &Client,
    deletions: &[DeletingRevision],
    explains_all: bool,
) -> Result<Vec<String>, CallError> {
    let deletions = &deletions[deletions.len().saturating_sub(DELETIONS_MAX)..];
    if deletions.is_empty() {
        return Ok(Vec::new());
    }
    let leases = deletions.iter().filter_map(|deletion| deletion.lease).filter(|lease| *lease != 0).collect();
    let revisions = deletions.iter().map(|deletion| deletion.revision).filter(|_| explains_all).collect();
    let response =
        client.timeline(&TimelineRequest { leases, revisions, ..TimelineRequest::default() }).await?;
    let ends =
        response.entries.lines().filter_map(TimelineEntry::from_line).filter_map(|entry| match entry.event {
            Event::LeaseEnded(end) => Some((end.revision, (entry.at_ms, end))),
            _ => None,
        });
    let ends: BTreeMap<i64, _> = ends.collect();
    let line = |(index, DeletingRevision { revision, lease }): (usize, &DeletingRevision)| {
        if let Some((at_ms, end)) = ends.get(revision).filter(|(_, end)| end.has_expired || explains_all) {
            let at = time_text(*at_ms);
            let id = words::lease(end.lease);
            let why = if end.has_expired {
                format!("expired; `why lease {id}` has the cause")
            } else {
                "was revoked".to_owned()
            };
            return Some(format!("revision {revision}: at {at}, lease {id} {why}"));
        }
        let at_ms = *response.revision_unix_ms.get(index)?;
        let at =
            if at_ms == 0 { "at an unknown time".to_owned() } else { format!("by {}", time_text(at_ms)) };
        let why = if *lease == Some(0) {
            "a client deleted it"
        } else {
            "it was deleted, and no end of a lease is recorded"
        };
        Some(format!("revision {revision}: {at}, {why}"))
    };
    Ok(deletions.iter().enumerate().filter_map(line).collect())
}
