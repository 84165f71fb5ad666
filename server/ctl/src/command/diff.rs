//! `diff`: shows the differences between two revisions. etcdctl has no such command, but any etcd supports it.
//!
//! The keys are listed without their values at both revisions, in pages. Values are read only for keys that differ.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_api::go::number::parse_int;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::{prefix_range, successor};
use holdfast_client::{CallError, Client};
use holdfast_core::base::KeyValue;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{Changed, Difference};

/// Number of keys in one response.
const PAGE_KEYS: i64 = 1000;

const PREFIX: Flag<bool> = Flag::bool("prefix", "compare all keys that start with <key>");

pub static SPEC: Spec = Spec::leaf(
    "diff <from-revision> <to-revision> [key] [range_end]",
    "Shows the keys that changed between two revisions",
    |parsed| Box::pin(diff(parsed)),
)
.extension()
.long(
    "Shows the keys that changed between two revisions.

Without a key, all keys are compared. Neither revision may be compacted.
With range_end, the range is from key up to, but not including, range_end.",
)
.group(Group::KeyValue)
.flags(&[PREFIX.spec]);

async fn diff(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.words();
    let (revisions, keys) = words.split_at(words.len().min(2));
    let [from, to] = revisions else {
        return Err(Exit::arguments("diff command needs two revisions and an optional range of keys"));
    };
    let revision = |word: &Vec<u8>| parse_int(&String::from_utf8_lossy(word), 10).map_err(Exit::arguments);
    let from = revision(from)?;
    let to = revision(to)?;
    let (key, range_end) = match keys {
        [] => (vec![0], vec![0]),
        [prefix] if parsed.get(PREFIX) => prefix_range(prefix.clone()),
        [key] => (key.clone(), Vec::new()),
        [key, end] if !parsed.get(PREFIX) => (key.clone(), end.clone()),
        _ => {
            return Err(Exit::arguments(
                "diff command takes one key with --prefix, else a key and a range_end",
            ));
        }
    };
    let (client, printer) = parsed.connect_bounded().await?;
    let mut range = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
    let mut changes = Vec::new();
    loop {
        let page = compare_page(&client, &range, [from, to]).await?;
        for key in page.keys.keys() {
            changes
                .push(Changed { before: at(&client, key, from).await?, after: at(&client, key, to).await? });
        }
        match page.next {
            Some(next) => range.key = next,
            None => return printer.print(&Difference { header: page.header, changes }),
        }
    }
}

/// The keys at the start of a range that differ between two revisions.
pub(crate) struct Page {
    pub header: Option<pb::ResponseHeader>,
    /// With their `mod_revision` at both revisions, which is 0 where the key does not exist.
    pub keys: BTreeMap<Bytes, [i64; 2]>,
    /// Where the rest of the range starts, if there is a rest.
    pub next: Option<Bytes>,
}

pub(crate) async fn compare_page(
    client: &Client,
    range: &pb::RangeRequest,
    revisions: [i64; 2],
) -> Result<Page, CallError> {
    let list = |revision| {
        client.range(pb::RangeRequest { revision, limit: PAGE_KEYS, keys_only: true, ..range.clone() })
    };
    let lists = [list(revisions[0]).await?, list(revisions[1]).await?];
    // Both lists are complete up to this key.
    let last =
        lists.iter().filter(|list| list.more).filter_map(|list| list.kvs.last()).map(|kv| &kv.key).min();
    let mut keys: BTreeMap<Bytes, [i64; 2]> = BTreeMap::new();
    for (side, list) in lists.iter().enumerate() {
        for kv in list.kvs.iter().take_while(|kv| last.is_none_or(|last| kv.key <= *last)) {
            keys.entry(Bytes::copy_from_slice(&kv.key)).or_default()[side] = kv.mod_revision;
        }
    }
    keys.retain(|_, [before, after]| before != after);
    Ok(Page { header: lists[1].header, keys, next: last.map(|last| successor(last).into()) })
}

/// A key as it was at a revision.
pub(crate) async fn at(client: &Client, key: &Bytes, revision: i64) -> Result<Option<KeyValue>, CallError> {
    let response =
        client.range(pb::RangeRequest { key: key.clone(), revision, ..Default::default() }).await?;
    Ok(response.kvs.first().map(|kv| (**kv).clone()))
}
