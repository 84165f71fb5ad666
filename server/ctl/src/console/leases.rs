//! The leases of a cluster, and the locks and elections that their keys form.

use std::collections::BTreeSet;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::CallError;
use holdfast_core::Status as Refusal;
use holdfast_incident::words;
use pb::range_request::{SortOrder, SortTarget};
use serde_json::{Value, json};

use super::text::{escaped, excerpt};
use super::{Answer, Console, REQUESTS_AT_ONCE, past};
use crate::read::why::lease_id;
use crate::undo::lock_name;

/// Number of leases on a page.
const PAGE_LEASES: usize = 25;
/// Number of leases whose keys one question searches for locks. Each takes a request.
const SEARCHED_LEASES_MAX: usize = 1000;
/// Number of keys that are named for a lease.
const KEYS_MAX: usize = 5;
/// Number of clients that are named for a lock.
const QUEUE_MAX: i64 = 10;

/// A page of the leases in the order of their ids, and the first part of the search for locks.
pub async fn page(console: &Console, offset: usize) -> Answer {
    let ids = ids(console).await?;
    let requests = stream::iter(ids.iter().skip(offset).take(PAGE_LEASES)).map(|id| read(console, *id));
    let mut responses = requests.buffered(REQUESTS_AT_ONCE);
    let mut leases = Vec::new();
    while let Some((mut lease, has_keys)) = responses.try_next().await? {
        // It has ended since it was listed.
        if lease.granted_ttl == 0 {
            continue;
        }
        lease.keys.sort();
        leases.push(json!({
            "id": words::lease(lease.id),
            "ttl": lease.ttl,
            "granted_ttl": lease.granted_ttl,
            "key_count": has_keys.then_some(lease.keys.len()),
            "keys": Value::from_iter(lease.keys.iter().take(KEYS_MAX).map(|key| escaped(key))),
        }));
    }
    let mut answer = search(console, &ids).await?;
    answer["count"] = ids.len().into();
    answer["page_size"] = PAGE_LEASES.into();
    answer["leases"] = leases.into();
    Ok(answer)
}

/// Continues the search for locks after a lease.
pub async fn locks(console: &Console, after: &str) -> Answer {
    let after = lease_id(after)?;
    let ids = ids(console).await?;
    search(console, &ids[ids.partition_point(|id| *id <= after)..]).await
}

async fn ids(console: &Console) -> Result<Vec<i64>, CallError> {
    let leases = console.client().lease_leases(pb::LeaseLeasesRequest {}).await?.leases;
    let mut ids: Vec<i64> = leases.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// The names of the locks of the first leases, and what remains to be searched.
async fn search(console: &Console, ids: &[i64]) -> Answer {
    let (searched, rest) = ids.split_at(ids.len().min(SEARCHED_LEASES_MAX));
    let mut responses = stream::iter(searched).map(|id| read(console, *id)).buffered(REQUESTS_AT_ONCE);
    let mut locks = BTreeSet::new();
    let mut hidden_count = 0;
    while let Some((lease, has_keys)) = responses.try_next().await? {
        locks.extend(lease.keys.iter().filter_map(|key| lock_name(key, lease.id)).map(escaped));
        hidden_count += usize::from(!has_keys);
    }
    Ok(json!({
        "locks": locks,
        "hidden_count": hidden_count,
        "unsearched_count": rest.len(),
        "last_searched": searched.last().copied().map(words::lease),
    }))
}

/// A lease, and whether the user may see its keys.
async fn read(console: &Console, id: i64) -> Result<(pb::LeaseTimeToLiveResponse, bool), CallError> {
    let client = console.client();
    let request = |keys| client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys });
    match request(true).await {
        Err(error) if error.is(Refusal::PermissionDenied) => Ok((request(false).await?, false)),
        response => Ok((response?, true)),
    }
}

/// The holder of a lock, and then the clients that wait for it.
pub async fn lock(console: &Console, name: &[u8]) -> Answer {
    let request = pb::RangeRequest {
        limit: QUEUE_MAX,
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        ..console.prefix_request(&[name, b"/"].concat(), b"")
    };
    let response = console.client().range(request).await?;
    let times = past::times(console, response.kvs.iter().map(|kv| kv.create_revision).collect()).await;
    let queue = response.kvs.iter().map(|kv| {
        json!({ "lease": words::lease(kv.lease.0), "excerpt": excerpt(&kv.value, b""), "revision": kv.create_revision })
    });
    Ok(json!({ "count": response.count, "queue": Value::from_iter(queue), "times": times }))
}
