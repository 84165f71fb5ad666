//! What a restore does with each key, and the preview of that.

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::CallError;
use serde_json::{Value, json};

use crate::console::past::PrefixChanges;
use crate::console::text::escaped;
use crate::console::{Answer, Console, REQUESTS_AT_ONCE};
use crate::read::diff;
use crate::undo::commit::bytes_max;
use crate::undo::{self, CHANGED, LeaseOfUndo, Step, UndoAction, Write};

/// Number of keys that a list names. The others are counted.
const LISTED_MAX: usize = 100;

/// The first keys of a kind with their reasons, and the number of all.
#[derive(Default)]
pub struct KeyList {
    pub listed: Vec<Value>,
    pub count: usize,
}

impl KeyList {
    pub fn add(&mut self, key: &[u8], why: &str) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            self.listed.push(json!({ "key": escaped(key), "why": why }));
        }
    }
}

/// The steps that undo the changes in a page since the revision `from`.
pub fn steps<'a>(
    console: &'a Console,
    page: &'a diff::Page,
    from: i64,
) -> impl Stream<Item = Result<(&'a Bytes, Step), CallError>> {
    let each = stream::iter(&page.keys)
        .map(move |(key, revisions)| async move { Ok((key, step(console, key, *revisions, from).await?)) });
    each.buffered(REQUESTS_AT_ONCE)
}

/// `earlier`, `seen`: the `mod_revision` of the key at both ends of the span.
async fn step(
    console: &Console,
    key: &Bytes,
    [earlier, seen]: [i64; 2],
    from: i64,
) -> Result<Step, CallError> {
    let now = diff::at(&console.client(), key, 0).await?;
    if now.as_ref().map_or(0, |kv| kv.mod_revision) != seen {
        return Ok(Step::Keep(CHANGED));
    }
    let then = if earlier == 0 { None } else { diff::at(&console.client(), key, from).await? };
    let is_alive = match undo::earlier_lease(now.as_ref(), then.as_ref()) {
        Some(lease) => is_alive(console, lease).await?,
        None => true,
    };
    Ok(undo::step(key, now.as_ref(), then, is_alive))
}

async fn is_alive(console: &Console, id: i64) -> Result<bool, CallError> {
    let response =
        console.client().lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await?;
    Ok(response.granted_ttl > 0)
}

#[derive(Default)]
struct Counts {
    deletes: usize,
    changes: usize,
    creates: usize,
    bytes: usize,
}

impl Counts {
    fn add(&mut self, write: &Write) {
        match write.action() {
            UndoAction::Delete => self.deletes += 1,
            UndoAction::Create => self.creates += 1,
            UndoAction::Change => self.changes += 1,
        }
        self.bytes += write.bytes();
    }

    fn json(&self) -> Value {
        json!({ "deletes": self.deletes, "changes": self.changes, "creates": self.creates, "bytes": self.bytes })
    }
}

/// What a restore would do in the first page of a span: in any case, and to keys with leases if the user asks.
pub async fn preview(console: &Console, span: &PrefixChanges) -> Answer {
    span.check_fixed()?;
    let page = span.first_page(console).await?;
    let mut plain = Counts::default();
    let mut with_leases = Counts::default();
    let mut kept = KeyList::default();
    let mut leased = KeyList::default();
    let mut lock_count = 0;
    let mut steps = steps(console, &page, span.from);
    while let Some((key, step)) = steps.try_next().await? {
        match step {
            Step::Keep(why) => kept.add(key, why),
            Step::Write(write) => {
                with_leases.add(&write);
                match write.lease_use {
                    Some(lease_use) => leased.add(key, lease_use.reason()),
                    None => plain.add(&write),
                }
                lock_count += usize::from(write.lease_use == Some(LeaseOfUndo::Lock));
            }
        }
    }
    Ok(json!({
        "plain": plain.json(),
        "with_leases": with_leases.json(),
        "bytes_max": bytes_max(&console.client),
        "kept": kept.listed,
        "kept_count": kept.count,
        "leased": leased.listed,
        "leased_count": leased.count,
        "lock_count": lock_count,
        "next": page.next.as_deref().map(escaped),
    }))
}
