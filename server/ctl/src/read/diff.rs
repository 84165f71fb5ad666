//! The keys that differ between two revisions. They are listed without their values at both, in pages.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::successor;
use holdfast_client::{CallError, Client};
use holdfast_core::base::KeyValue;

/// Number of keys in one response.
const PAGE_KEYS: i64 = 1000;

/// The keys at the start of a range that differ between two revisions.
pub struct Page {
    pub header: Option<pb::ResponseHeader>,
    /// With their `mod_revision` at both revisions, which is 0 where the key does not exist.
    pub keys: BTreeMap<Bytes, [i64; 2]>,
    /// Where the rest of the range starts, if there is a rest.
    pub next: Option<Bytes>,
}

pub async fn compare_page(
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
pub async fn at(client: &Client, key: &Bytes, revision: i64) -> Result<Option<KeyValue>, CallError> {
    let response =
        client.range(pb::RangeRequest { key: key.clone(), revision, ..Default::default() }).await?;
    Ok(response.kvs.first().map(|kv| (**kv).clone()))
}
