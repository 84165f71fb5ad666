//! The keys as a tree of folders, their values, and their changes as they happen.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::stream::{self, Stream, StreamExt as _};
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::{prefix_end, successor};
use holdfast_client::watch::Watcher;
use holdfast_core::base::KeyValue;
use holdfast_core::boundary::{EventKind, WatchEvent};
use holdfast_incident::words;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::failure::ConsoleFailure;
use super::text::{EscapedName, digest_of, escaped, excerpt};
use super::{Answer, Console, kubernetes, stamps};
use crate::read::stamps::change_of;
use crate::undo::lock_name;

/// Number of entries on a page of a folder.
const PAGE_ENTRIES: usize = 100;
/// After this time, a page is returned with the entries that it has. etcd visits all keys of a range in each request.
const PAGE_TIME: Duration = Duration::from_millis(100);
/// Number of changes in an update of a watch. Earlier ones are only counted.
const CHANGES_MAX: usize = 100;

/// A key, or the prefix of a folder.
struct Entry {
    path: Vec<u8>,
    is_folder: bool,
    /// The number of keys from this entry to the end of its parent. The difference to the next entry is its size.
    remaining: i64,
}

/// A page of the entries with a prefix, from `start` on. Each request skips the rest of the last folder.
pub async fn folder(console: &Console, prefix: &[u8], start: &[u8]) -> Answer {
    let began = Instant::now();
    let mut request = pb::RangeRequest { keys_only: true, ..console.prefix_request(prefix, start) };
    let mut entries: Vec<Entry> = Vec::new();
    // The entry after the page tells the size of the last one, and where the next page starts.
    let next = loop {
        request.limit = (PAGE_ENTRIES + 1 - entries.len()) as i64;
        let response = console.client().range(request.clone()).await?;
        if request.revision == 0 {
            request.revision = response.header.unwrap_or_default().revision;
        }
        for (kv, index) in response.kvs.iter().zip(0..) {
            let slash = kv.key.iter().skip(prefix.len()).position(|byte| *byte == b'/');
            let path = slash.map_or(&kv.key[..], |slash| &kv.key[..=prefix.len() + slash]);
            if entries.last().is_none_or(|last| last.path != path) {
                entries.push(Entry {
                    path: path.to_vec(),
                    is_folder: slash.is_some(),
                    remaining: response.count - index,
                });
            }
        }
        let is_late = response.more && entries.len() > 1 && began.elapsed() > PAGE_TIME;
        if entries.len() > PAGE_ENTRIES || is_late {
            break entries.pop();
        }
        let Some(last) = entries.last().filter(|_| response.more) else { break None };
        request.key = if last.is_folder { prefix_end(&last.path) } else { successor(&last.path) }.into();
    };
    let following = entries.iter().skip(1).chain(&next).map(|entry| entry.remaining).chain([0]);
    let listed = entries.iter().zip(following).map(|(entry, following)| {
        json!({ "path": escaped(&entry.path), "key_count": entry.is_folder.then_some(entry.remaining - following) })
    });
    Ok(json!({ "entries": Value::from_iter(listed), "next": next.map(|entry| escaped(&entry.path)) }))
}

/// A key with its whole value, at a revision or, with 0, now.
pub async fn key(console: &Console, key: &[u8], revision: i64) -> Answer {
    let request = pb::RangeRequest { revision, ..console.key_request(key) };
    let response = console.client().range(request.clone()).await?;
    let stamps = match response.kvs.first() {
        Some(kv) => stamps::read(console, &request, vec![change_of(kv)]).await,
        None => None,
    };

    let found = response.kvs.first().map(|kv| {
        json!({
            "value": BASE64_STANDARD.encode(&kv.value),
            "create_revision": kv.create_revision,
            "mod_revision": kv.mod_revision,
            "stamp": stamps::json(stamps.as_ref(), 0),
            "version": kv.version,
            "lease": lease(kv),
            "lock": lock_name(&kv.key, kv.lease.0).map(escaped),
            "digest": digest(&response),
            "kubernetes": kubernetes::describe(&kv.value),
        })
    });
    Ok(json!({ "found": found, "stamps_note": stamps::note(stamps.as_ref()) }))
}

/// Identifies the cluster and the key of a response.
pub fn digest(response: &pb::RangeResponse) -> String {
    let found = response.kvs.first().map(|kv| (kv.create_revision, kv.lease.0, &kv.value[..]));
    digest_of((response.header.map(|header| header.cluster_id), found))
}

fn lease(kv: &KeyValue) -> Option<String> {
    (kv.lease.0 != 0).then(|| words::lease(kv.lease.0))
}

/// A put or a deletion for a list. `before`: the previous value, if it is known.
pub fn change(WatchEvent { kind, kv, .. }: &WatchEvent, before: &[u8]) -> Value {
    let value = (*kind == EventKind::Put).then(|| excerpt(&kv.value, before));
    json!({ "key": escaped(&kv.key), "revision": kv.mod_revision, "excerpt": value })
}

#[derive(Debug, Deserialize)]
pub struct Watch {
    prefix: EscapedName,
    /// The last revision that the page has seen; 0 at first.
    after: i64,
}

/// The changes of a prefix. The first update has none, and tells where the watch begins.
pub async fn watch(
    console: &Console,
    watch: Watch,
) -> Result<impl Stream<Item = Answer> + use<>, ConsoleFailure> {
    // This request also renews an expired token.
    let current = console.revision(&watch.prefix).await?;
    let after = if watch.after > 0 { watch.after } else { current };
    let pb::RangeRequest { key, range_end, .. } = console.prefix_request(&watch.prefix, b"");
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: after.saturating_add(1),
        fragment: true,
        ..Default::default()
    };
    let watcher = Watcher::new(&console.client, create).requiring_leader().in_fragments();
    let updates = stream::unfold(watcher, async |mut watcher| {
        let next = match watcher.try_next().await? {
            Ok(next) => next,
            Err(error) => return Some((Err(error.into()), watcher)),
        };
        let answer = match next.error() {
            Some(_) if next.compact_revision > 0 => Ok(update(next.compact_revision, &[], true)),
            Some(reason) => Err(ConsoleFailure::of_canceled_watch(reason)),
            None => {
                Ok(update(next.events.last().map_or(0, |event| event.kv.mod_revision), &next.events, false))
            }
        };
        Some((answer, watcher))
    });
    Ok(stream::iter([Ok(update(after, &[], false))]).chain(updates))
}

fn update(revision: i64, events: &[WatchEvent], is_compacted: bool) -> Value {
    let changes = events.iter().rev().take(CHANGES_MAX).map(|event| change(event, b""));
    json!({
        "revision": revision,
        "count": events.len(),
        "changes": Value::from_iter(changes),
        "is_compacted": is_compacted,
    })
}
