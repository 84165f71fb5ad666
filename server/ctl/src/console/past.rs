//! The history of a key and the difference between two moments, as `history` and `diff` find them.

use std::collections::BTreeMap;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_client::CallError;
use holdfast_client::keys::successor;
use holdfast_core::base::KeyValue;
use serde::Deserialize;
use serde_json::{Value, json};

use super::failure::ConsoleFailure;
use super::text::{EscapedName, digest_of, escaped, excerpt};
use super::{Answer, Console, keys, stamps};
use crate::read::stamps::{FetchedStamps, change, change_of};
use crate::read::{diff, history, moment};

/// Number of changes on a page of a history.
const PAGE_CHANGES: usize = 30;

/// The changes of a prefix between two revisions, from the key `start` on.
#[derive(Debug, Deserialize)]
pub struct PrefixChanges {
    prefix: EscapedName,
    start: EscapedName,
    pub from: i64,
    pub to: i64,
}

impl PrefixChanges {
    /// Errors: the span does not lead from one revision to a later one, so it cannot be undone.
    pub fn check_fixed(&self) -> Result<(), ConsoleFailure> {
        if 0 < self.from && self.from < self.to {
            return Ok(());
        }
        Err(ConsoleFailure::new("a restore needs the two revisions of its comparison, the earlier one first"))
    }

    pub fn advance(&mut self, start: &[u8]) {
        self.start = EscapedName(start.to_vec());
    }

    pub async fn first_page(&self, console: &Console) -> Result<diff::Page, CallError> {
        let range = console.prefix_request(&self.prefix, &self.start);
        diff::compare_page(&console.client(), &range, [self.from, self.to]).await
    }
}

/// Identifies the cluster and the changes of a page. Revisions do not, because another cluster has the same numbers.
pub fn digest(page: &diff::Page) -> String {
    digest_of((page.header.map(|header| header.cluster_id), &page.keys, &page.next))
}

/// The latest changes of a key up to a revision or, with 0, until now. The newest comes first.
pub async fn history(console: &Console, key: &[u8], until: i64) -> Answer {
    let client = console.client();
    let request = pb::RangeRequest { revision: until, ..console.key_request(key) };
    let mut found =
        client.bounded(history::read_latest(&client, request.clone(), PAGE_CHANGES + 1)).await??;
    found.events.reverse();
    let page = &found.events[..found.events.len().min(PAGE_CHANGES)];
    let before = |index: usize| found.events.get(index + 1).map_or(&[][..], |event| &event.kv.value);
    let changes = page.iter().enumerate().map(|(index, event)| keys::change(event, before(index)));

    let stamps =
        stamps::read(console, &request, page.iter().map(|event| change_of(&event.kv)).collect()).await;
    Ok(json!({
        "changes": Value::from_iter(changes),
        "times": times(console, page.iter().map(|event| event.kv.mod_revision).collect()).await,
        "stamps": Value::from_iter((0..page.len()).map(|index| stamps::json(stamps.as_ref(), index))),
        "stamps_note": stamps::note(stamps.as_ref()),
        "compact_revision": found.compact_revision,
        "has_more": found.events.len() > PAGE_CHANGES,
    }))
}

/// When a member reached these revisions; 0 where it does not know. Empty for etcd, and for users other than root.
pub async fn times(console: &Console, revisions: Vec<i64>) -> Vec<i64> {
    if revisions.is_empty() {
        return Vec::new();
    }
    let response = console.client().timeline(&TimelineRequest { revisions, ..Default::default() }).await;
    response.map(|response| response.revision_unix_ms).unwrap_or_default()
}

/// The revisions of two moments. Each is a revision, a time, or empty for now.
pub async fn revisions(console: &Console, prefix: &[u8], from: &str, to: &str) -> Answer {
    let revision = async |moment: &str| match moment.parse::<i64>() {
        Ok(revision @ 1..) => Ok(revision),
        Ok(_) => Err(ConsoleFailure::new("the first revision is 1")),
        Err(_) if moment.is_empty() || moment == "now" => Ok(console.revision(prefix).await?),
        Err(_) => match console.client().revision_at(moment::revision_request(moment)?).await {
            Ok(response) => Ok(response.revision),
            Err(error) => {
                Err(moment::explanation(&error).map(ConsoleFailure::new).unwrap_or_else(|| error.into()))
            }
        },
    };
    Ok(json!({ "from": revision(from.trim()).await?, "to": revision(to.trim()).await? }))
}

/// Counts the differences in the first page of a span, and describes `wanted` of them.
pub async fn difference(console: &Console, span: &PrefixChanges, wanted: usize) -> Answer {
    let page = span.first_page(console).await?;
    let stamps = last_changes(console, span, &page, wanted).await;

    let mut rows = Vec::new();
    for (index, key) in page.keys.keys().take(wanted).enumerate() {
        let before = diff::at(&console.client(), key, span.from).await?;
        let after = diff::at(&console.client(), key, span.to).await?;
        let side = |own: &Option<KeyValue>, other: &Option<KeyValue>| {
            Some(excerpt(&own.as_ref()?.value, other.as_ref().map_or(&[], |other| &other.value)))
        };
        rows.push(json!({
            "key": escaped(key),
            "before": side(&before, &after),
            "after": side(&after, &before),
            "stamp": stamps::json(stamps.as_ref(), index),
        }));
    }

    let created = page.keys.values().filter(|[before, _]| *before == 0).count();
    let deleted = page.keys.values().filter(|[_, after]| *after == 0).count();
    Ok(json!({
        "rows": rows,
        "stamps_note": stamps::note(stamps.as_ref()),
        "created": created,
        "deleted": deleted,
        "changed": page.keys.len() - created - deleted,
        "digest": digest(&page),
        "next": page.next.as_deref().map(escaped),
    }))
}

/// The stamps of the last changes within a span, for the first `wanted` keys of a page.
async fn last_changes(
    console: &Console,
    span: &PrefixChanges,
    page: &diff::Page,
    wanted: usize,
) -> Option<FetchedStamps> {
    let newest = page.header?.revision;
    let [from, to] = [span.from, span.to].map(|revision| if revision > 0 { revision } else { newest });
    let later_side = usize::from(from < to);
    let keys = page.keys.iter().take(wanted).map(|(key, revisions)| (&key[..], revisions[later_side]));
    let mut revisions: BTreeMap<&[u8], i64> = keys.collect();

    let key = revisions.first_key_value()?.0.to_vec().into();
    let range_end = successor(revisions.last_key_value()?.0).into();
    let range = pb::RangeRequest { key, range_end, ..Default::default() };

    // Only the history has the revision of a deletion.
    if revisions.values().any(|revision| *revision == 0) {
        // This request fails for etcd, which is then spared the watch.
        stamps::read(console, &range, Vec::new()).await?;

        let client = console.client();
        let watched = history::visit_changes(&client, &range, from.min(to) + 1..=from.max(to), |kv| {
            if let Some(revision) = revisions.get_mut(&kv.key[..]) {
                *revision = kv.mod_revision;
            }
        });
        client.bounded(watched).await.ok()?.ok()?;
    }
    stamps::read(console, &range, revisions.iter().map(|(key, revision)| change(key, *revision)).collect())
        .await
}
