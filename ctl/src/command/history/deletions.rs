//! When and why the keys in a history were deleted, according to the timeline of one member, and by whom.

use std::collections::BTreeMap;

use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_client::{CallError, Client};
use holdfast_core::base::Key;
use holdfast_core::boundary::{Event as Change, EventKind};
use holdfast_incident::{Entry, Event, words};

use crate::command::journal::time_text;
use crate::stamps::{self, StampReader};

/// The number of deletions that one request can ask about.
const DELETIONS_MAX: usize = 1000;

/// A revision at which keys were deleted.
#[derive(Clone, Debug)]
pub struct Deletion {
    pub revision: i64,
    /// One of the keys. All have the same author.
    key: Key,
    /// The lease of one of the keys, or 0 if it had none. `None`: its put is not in the history.
    pub lease: Option<i64>,
}

/// The deletions among changes, oldest first.
pub fn find(changes: &[Change]) -> Vec<Deletion> {
    let mut leases = BTreeMap::new();
    let mut deletions = Vec::new();
    for Change { kind, kv, .. } in changes {
        match kind {
            EventKind::Put => drop(leases.insert(&kv.key, kv.lease.0)),
            EventKind::Delete => {
                let lease = leases.remove(&kv.key);
                deletions.push(Deletion { revision: kv.mod_revision, key: kv.key.clone(), lease });
            }
        }
    }
    deletions.dedup_by_key(|deletion| deletion.revision);
    deletions
}

/// The revision and a text for each of the latest deletions whose author the server returns.
pub async fn authors(reader: &StampReader<'_>, deletions: &[Deletion]) -> Vec<(i64, String)> {
    let deletions = latest(deletions);
    let changes = deletions.iter().map(|deletion| stamps::change(&deletion.key, deletion.revision));
    let stamps = reader.read(changes).await.unwrap_or_default();

    let texts = deletions.iter().zip(stamps.each).filter_map(|(deletion, stamp)| {
        Some((deletion.revision, format!("deleted by {}", stamps::words::author(&stamp.author?))))
    });
    texts.collect()
}

/// The revision and a text for each of the latest deletions that an expiry has caused, and with `explains_all` for the
/// others too.
pub async fn explain(
    client: &Client,
    deletions: &[Deletion],
    explains_all: bool,
) -> Result<Vec<(i64, String)>, CallError> {
    let deletions = latest(deletions);
    if deletions.is_empty() {
        return Ok(Vec::new());
    }
    let leases = deletions.iter().filter_map(|deletion| deletion.lease).filter(|lease| *lease != 0).collect();
    let revisions = deletions.iter().map(|deletion| deletion.revision).filter(|_| explains_all).collect();
    let response =
        client.timeline(&TimelineRequest { leases, revisions, ..TimelineRequest::default() }).await?;
    let ends = response.entries.lines().filter_map(Entry::from_line).filter_map(|entry| match entry.event {
        Event::LeaseEnded(end) => Some((end.revision, (entry.at_ms, end))),
        _ => None,
    });
    let ends: BTreeMap<i64, _> = ends.collect();
    let line = |(index, Deletion { revision, lease, .. }): (usize, &Deletion)| {
        if let Some((at_ms, end)) = ends.get(revision).filter(|(_, end)| end.has_expired || explains_all) {
            let at = time_text(*at_ms);
            let id = words::lease(end.lease);
            let why = if end.has_expired {
                format!("expired; `why lease {id}` has the cause")
            } else {
                "was revoked".to_owned()
            };
            return Some((*revision, format!("at {at}, lease {id} {why}")));
        }
        let at_ms = *response.revision_unix_ms.get(index)?;
        let at =
            if at_ms == 0 { "at an unknown time".to_owned() } else { format!("by {}", time_text(at_ms)) };
        let why = if *lease == Some(0) {
            "a client deleted it"
        } else {
            "it was deleted, and no end of a lease is recorded"
        };
        Some((*revision, format!("{at}, {why}")))
    };
    Ok(deletions.iter().enumerate().filter_map(line).collect())
}

fn latest(deletions: &[Deletion]) -> &[Deletion] {
    &deletions[deletions.len().saturating_sub(DELETIONS_MAX)..]
}
