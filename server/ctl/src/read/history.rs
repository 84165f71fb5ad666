//! The changes of keys since the last compaction.
//!
//! The values at the compacted revision are read with a range, the later changes with a watch.

use std::ops::RangeInclusive;
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client};
use holdfast_core::base::KeyValue;
use holdfast_core::boundary::{EventKind, WatchEvent};
use tokio::time::timeout;

/// How often the server is asked whether all events have been sent.
const PROGRESS_PAUSE: Duration = Duration::from_millis(50);

/// Changes of keys, oldest first.
#[derive(Clone, Debug)]
pub struct History {
    pub header: Option<pb::ResponseHeader>,
    /// The revision at which the history was compacted; 0 if it is complete.
    pub compact_revision: i64,
    pub events: Vec<WatchEvent>,
}

/// Reads the latest changes of a range, up to its revision if it has one.
pub async fn read_latest(
    client: &Client,
    range: pb::RangeRequest,
    count_max: usize,
) -> Result<History, CallError> {
    let header = client.range(pb::RangeRequest { count_only: true, ..range.clone() }).await?.header;
    let newest = if range.revision > 0 { range.revision } else { header.map_or(0, |header| header.revision) };
    let mut compact_revision = 0;
    loop {
        let mut events = Vec::new();
        if compact_revision > 0 {
            let request = pb::RangeRequest { revision: compact_revision, ..range.clone() };
            let then = match client.range(request).await {
                // The history has been compacted again in the meantime.
                Err(error) if error.is(holdfast_core::Status::Compacted) => {
                    compact_revision = 0;
                    continue;
                }
                response => response?,
            };
            events.extend(then.kvs.iter().map(|kv| WatchEvent {
                kind: EventKind::Put,
                kv: (**kv).clone(),
                prev_kv: None,
            }));
            events.sort_by_key(|event| event.kv.mod_revision);
        }
        let add = |new| {
            events.extend(new);
            events.drain(..events.len().saturating_sub(count_max));
            true
        };
        match watch(client, &range, compact_revision + 1, newest, add).await? {
            Some(compacted) => compact_revision = compacted,
            None => return Ok(History { header, compact_revision, events }),
        }
    }
}

/// Visits the puts and deletions of some revisions, oldest first. Returns false if it has skipped compacted ones.
pub async fn visit_changes(
    client: &Client,
    range: &pb::RangeRequest,
    revisions: RangeInclusive<i64>,
    mut visit: impl FnMut(&KeyValue),
) -> Result<bool, CallError> {
    let mut visit_all = |events: Vec<WatchEvent>| {
        events.iter().for_each(|event| visit(&event.kv));
        true
    };

    let mut from = *revisions.start();
    while let Some(compacted) = watch(client, range, from, *revisions.end(), &mut visit_all).await? {
        from = compacted.max(from + 1);
    }
    Ok(from == *revisions.start())
}

/// Visits the changes of the revisions `from` to `until`. If the first ones have been compacted, returns the compact
/// revision.
async fn watch(
    client: &Client,
    range: &pb::RangeRequest,
    from: i64,
    until: i64,
    visit: impl FnMut(Vec<WatchEvent>) -> bool,
) -> Result<Option<i64>, CallError> {
    if from > until {
        return Ok(None);
    }
    let create = pb::WatchCreateRequest {
        key: range.key.clone(),
        range_end: range.range_end.clone(),
        start_revision: from,
        ..pb::WatchCreateRequest::default()
    };
    follow(&mut Watcher::new(client, create), until, visit).await
}

/// Passes the events up to the revision `until` to `visit`, until it returns false. If the first ones have been
/// compacted, returns the compact revision.
pub async fn follow(
    watcher: &mut Watcher,
    until: i64,
    mut visit: impl FnMut(Vec<WatchEvent>) -> bool,
) -> Result<Option<i64>, CallError> {
    loop {
        let Ok(update) = timeout(PROGRESS_PAUSE, watcher.next()).await else {
            // The server responds when it has sent all events up to its current revision.
            watcher.request_progress();
            continue;
        };
        let update = update.ok_or_else(|| CallError::Own("the watch ended too early".to_owned()))?;
        if update.compact_revision > 0 {
            return Ok(Some(update.compact_revision));
        }
        if let Some(error) = update.error() {
            return Err(CallError::Own(error));
        }
        let is_over = update.header.is_some_and(|header| header.revision >= until) && update.is_progress();
        let is_beyond = update.events.last().is_some_and(|event| event.kv.mod_revision >= until);
        let goes_on =
            visit(update.events.into_iter().filter(|event| event.kv.mod_revision <= until).collect());
        if is_over || is_beyond || !goes_on {
            return Ok(None);
        }
    }
}
