//! The leases of a cluster, and the locks and elections that their keys form.

use std::collections::BTreeSet;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use holdfast_core::status::Status as Refusal;
use holdfast_incident::words;
use holdfast_net::proto::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use serde_json::{Value, json};

use super::text::{escaped, excerpt};
use super::{Answer, Console, REQUESTS_AT_ONCE, past};
use crate::client::CallError;
use crate::client::queue::entry_key;

/// Number of leases on a page.
const PAGE_LEASES: usize = 25;
/// Number of keys that are named for a lease.
const KEYS_MAX: usize = 5;
/// Number of clients that are named for a lock.
const QUEUE_MAX: i64 = 10;

/// A page of the leases in the order of their ids, and the names of their locks.
pub async fn page(console: &Console, offset: usize) -> Answer {
    let mut all = console.client().lease_leases(pb::LeaseLeasesRequest {}).await?.leases;
    all.sort_by_key(|lease| lease.id);
    let requests =
        stream::iter(all.iter().skip(offset).take(PAGE_LEASES)).map(|lease| read(console, lease.id));
    let mut responses = requests.buffered(REQUESTS_AT_ONCE);
    let mut leases = Vec::new();
    let mut locks = BTreeSet::new();
    while let Some((mut lease, has_keys)) = responses.try_next().await? {
        // It has ended since it was listed.
        if lease.granted_ttl == 0 {
            continue;
        }
        lease.keys.sort();
        let suffix = entry_key(b"/", lease.id);
        locks.extend(
            lease.keys.iter().filter_map(|key| key.strip_suffix(&suffix[..])).take(KEYS_MAX).map(escaped),
        );
        leases.push(json!({
            "id": words::lease(lease.id),
            "ttl": lease.ttl,
            "granted_ttl": lease.granted_ttl,
            "key_count": has_keys.then_some(lease.keys.len()),
            "keys": Value::from_iter(lease.keys.iter().take(KEYS_MAX).map(|key| escaped(key))),
        }));
    }
    Ok(json!({ "count": all.len(), "page_size": PAGE_LEASES, "leases": leases, "locks": locks }))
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
