//! `diff`: shows the differences between two revisions. etcdctl has no such command, but any etcd supports it.
//!
//! The keys are listed without their values at both revisions, in pages. Values are read only for keys that differ. The
//! list of the first revision is kept in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::base::KeyValue;
use holdfast_net::go::number::parse_int;
use holdfast_net::proto::etcdserverpb as pb;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::client::keys::prefix_range;
use crate::client::{CallError, Client};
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
    let range = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
    let mut left = BTreeMap::new();
    each_key(&client, &range, from, |kv| {
        left.insert(kv.key.clone(), kv.mod_revision);
    })
    .await?;
    let mut differing = Vec::new();
    let header = each_key(&client, &range, to, |kv| {
        if left.remove(&kv.key) != Some(kv.mod_revision) {
            differing.push(kv.key.clone());
        }
    })
    .await?;
    differing.extend(left.into_keys());
    differing.sort();
    let mut changes = Vec::with_capacity(differing.len());
    for key in differing {
        let key = Bytes::copy_from_slice(&key);
        let before = at(&client, &key, from).await?;
        let after = at(&client, &key, to).await?;
        changes.push(Changed { before, after });
    }
    printer.print(&Difference { header, changes })
}

/// Visits all keys of a range at a revision, without their values.
async fn each_key(
    client: &Client,
    range: &pb::RangeRequest,
    revision: i64,
    mut visit: impl FnMut(&KeyValue),
) -> Result<Option<pb::ResponseHeader>, CallError> {
    let mut page = pb::RangeRequest { revision, limit: PAGE_KEYS, keys_only: true, ..range.clone() };
    loop {
        let response = client.range(page.clone()).await?;
        response.kvs.iter().for_each(|kv| visit(kv));
        match response.kvs.last().filter(|_| response.more) {
            // The smallest key after the last one.
            Some(last) => page.key = [&last.key[..], &[0]].concat().into(),
            None => return Ok(response.header),
        }
    }
}

async fn at(client: &Client, key: &Bytes, revision: i64) -> Result<Option<KeyValue>, CallError> {
    let response =
        client.range(pb::RangeRequest { key: key.clone(), revision, ..Default::default() }).await?;
    Ok(response.kvs.first().map(|kv| (**kv).clone()))
}
