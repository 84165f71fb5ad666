//! What `revert` does with each key. Cost: memory for the earlier keys of the range, with their values.

use std::collections::{BTreeMap, VecDeque};

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::CallError;
use holdfast_client::keys::successor;
use holdfast_core::base::{Key, KeyValue};

use super::Revert;
use crate::exit::CommandResult;
use crate::go::json::{self, Object};
use crate::output::print_line;
use crate::screen::plain;
use crate::undo::{self, Step, UndoAction, Write};

/// The number of keys in the first response, when their sizes are not known yet, and the highest one.
const PAGE_KEYS_FIRST: i64 = 16;
const PAGE_KEYS_MAX: usize = 5000;
/// The size that later responses should have.
const PAGE_BYTES: usize = 4 << 20;

const VERBS: [(UndoAction, &str); 3] =
    [(UndoAction::Create, "create"), (UndoAction::Change, "change"), (UndoAction::Delete, "delete")];

pub struct Plan {
    /// The cluster and the revision that the plan has seen.
    pub header: pb::ResponseHeader,
    pub writes: Vec<Write>,
    /// The keys that differ but stay, with the reasons.
    kept: Vec<(Key, &'static str)>,
}

impl Plan {
    /// A key that has its earlier value needs no write, whatever its revision is. So a second run finishes the first.
    pub async fn make(revert: &Revert<'_>, mut earlier: BTreeMap<Key, KeyValue>) -> Result<Plan, CallError> {
        let mut pairs = Vec::new();
        let header = read_pages(revert, 0, |now| {
            let then = earlier.remove(&now.key);
            if then.as_ref().is_none_or(|then| then.value != now.value || then.lease != now.lease) {
                pairs.push((now.key.clone(), Some(KeyValue { value: Default::default(), ..now }), then));
            }
        })
        .await?;
        let deleted = earlier.into_iter().map(|(key, then)| (key, None, Some(then)));
        let mut plan = Plan { header, writes: Vec::new(), kept: Vec::new() };
        for (key, now, then) in pairs.into_iter().chain(deleted) {
            // No key with a lease is written, so it makes no difference whether the lease is alive.
            match undo::step(&key, now.as_ref(), then, true) {
                Step::Write(write) if write.lease_use.is_none() => plan.writes.push(write),
                _ if now.is_some_and(|now| now.lease.0 != 0) => plan.kept.push((key, "It has a lease.")),
                _ => plan.kept.push((key, "It had a lease.")),
            }
        }
        Ok(plan)
    }

    pub fn print(&self, revision: i64, listed_max: usize) -> CommandResult {
        print_line(&format!(
            "Plan to return from revision {} to revision {revision}:",
            self.header.revision
        ))?;
        let mut counts = Vec::new();
        for (action, verb) in VERBS {
            let writes = self.writes.iter().filter(|write| write.action() == action);
            counts.push(format!("{} to {verb}", writes.clone().count()));
            print_keys(verb, writes.map(|write| (write.key(), "")), listed_max)?;
        }
        print_keys("keep", self.kept.iter().map(|(key, why)| (&key[..], *why)), listed_max)?;
        print_line(&format!("Keys: {}, {} to keep because of a lease.", counts.join(", "), self.kept.len()))
    }

    /// The keys by what happens to them.
    pub fn json(&self, revision: i64) -> Object {
        let mut object =
            Object::new().raw("from_revision", self.header.revision).raw("to_revision", revision);
        for (action, verb) in VERBS {
            let writes = self.writes.iter().filter(|write| write.action() == action);
            object = object.list(verb, writes.map(|write| json::bytes(write.key())));
        }
        object.list("keep", self.kept.iter().map(|(key, _)| json::bytes(key)))
    }

    /// The writes of each transaction.
    pub fn batches(&self, bytes_max: usize) -> VecDeque<&[Write]> {
        let mut batches = VecDeque::new();
        let mut rest = &self.writes[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take_while(|write| {
                bytes += write.bytes();
                bytes <= bytes_max
            });
            batches.extend(rest.split_off(..fitting.count().max(1)));
        }
        batches
    }
}

/// Visits the range at a revision or, with 0, at the current one. Returns the header of the first response.
pub async fn read_pages(
    revert: &Revert<'_>,
    revision: i64,
    mut visit: impl FnMut(KeyValue),
) -> Result<pb::ResponseHeader, CallError> {
    let mut request = pb::RangeRequest { revision, limit: PAGE_KEYS_FIRST, ..revert.range.clone() };
    let mut page = revert.client().range(request.clone()).await?;
    let header = page.header.unwrap_or_default();
    if revision == 0 {
        request.revision = header.revision;
    }
    loop {
        page.kvs.iter().for_each(|kv| visit((**kv).clone()));
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(header) };
        let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        request.key = successor(&last.key).into();
        request.limit = (page.kvs.len() * PAGE_BYTES / bytes.max(1)).clamp(1, PAGE_KEYS_MAX) as i64;
        page = revert.client().range(request.clone()).await?;
    }
}

/// Prints the first keys, each with its reason if it has one, and counts the others.
pub fn print_keys<'a>(
    verb: &str,
    mut keys: impl Iterator<Item = (&'a [u8], &'a str)>,
    listed_max: usize,
) -> CommandResult {
    for (key, why) in keys.by_ref().take(listed_max) {
        let space = if why.is_empty() { "" } else { "  " };
        print_line(&format!("  {verb:6}  {}{space}{why}", plain(key)))?;
    }
    match keys.count() {
        0 => Ok(()),
        more => print_line(&format!("  {verb:6}  ... and {more} more, which --dry-run lists")),
    }
}

pub fn counted(key_count: usize) -> String {
    if key_count == 1 { "1 key".to_owned() } else { format!("{key_count} keys") }
}
