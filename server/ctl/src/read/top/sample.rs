//! Reads keys, values and changes, and adds what they take to the tree of prefixes.
//!
//! Keys are listed in pages without their values. The values are read in small transactions, all of them or, if there
//! are many, a random sample.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::successor;
use holdfast_client::queue::op;
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client};
use holdfast_core::Status as Refusal;
use holdfast_core::base::{KeyValue, LeaseId};
use pb::request_op::Request as Op;
use pb::response_op::Response as Done;
use tokio::time::{Instant, timeout};

use super::prefixes::{Prefixes, Usage};
use crate::read::history::follow;

/// Number of keys in one response.
const PAGE_KEYS: i64 = 1000;
/// Number of values in one response, each up to 1.5 MiB by default.
const VALUES_AT_ONCE: usize = 32;
/// About how many values are read.
const VALUES_MAX: u64 = 10_000;
/// After this many bytes of values, only every second one is read that would be otherwise, and so on.
const VALUE_BYTES_MAX: u64 = 64 << 20;
/// Number of revisions whose changes are read, unless they have more than `VALUE_BYTES_MAX`.
const REVISIONS_MAX: i64 = 10_000;

/// Reads a range of keys.
pub struct RangeSampler<'a> {
    pub client: &'a Client,
    pub range: pb::RangeRequest,
    /// Timeout of each request.
    pub timeout: Duration,
}

/// Which keys and values were read.
#[derive(Debug, Default)]
pub struct KeySample {
    pub revision: i64,
    pub value_count: u64,
    /// The leases of the keys whose value was read. 0: no lease.
    pub leases: HashSet<i64>,
}

/// A value with the lease of its key, which etcd 3.7 omits in a list of keys.
#[derive(Clone, Copy, Debug, Default)]
struct Value {
    bytes: u64,
    lease: LeaseId,
}

/// The changes that were read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub count: u64,
    pub first_revision: i64,
    pub last_revision: i64,
}

impl RangeSampler<'_> {
    fn client(&self) -> Client {
        self.client.clone().until(Instant::now() + self.timeout)
    }

    /// Reads the latest changes, up to the current revision. `history` receives the sizes of what they have replaced.
    pub async fn changes(
        &self,
        prefixes: &mut Prefixes,
        history: &mut Prefixes,
    ) -> Result<Changes, CallError> {
        let count = pb::RangeRequest { count_only: true, ..self.range.clone() };
        let last_revision = self.client().range(count).await?.header.map_or(0, |header| header.revision);
        let mut start_revision = (last_revision + 1 - REVISIONS_MAX).max(1);
        loop {
            let mut changes =
                Changes { count: 0, first_revision: start_revision, last_revision: start_revision };
            let create = pb::WatchCreateRequest {
                key: self.range.key.clone(),
                range_end: self.range.range_end.clone(),
                start_revision,
                fragment: true,
                ..pb::WatchCreateRequest::default()
            };
            let mut watcher = Watcher::new(&self.client(), create).in_fragments();
            let mut bytes = 0;
            let mut lengths = HashMap::new();
            let followed = follow(&mut watcher, last_revision, |events| {
                for event in events {
                    prefixes.add(&event.kv.key, Usage { writes: 1, ..Usage::default() });
                    // A value from before the first of these revisions is assumed to be like the next one.
                    let KeyValue { key, value, version, .. } = &event.kv;
                    let earlier = if *version == 0 {
                        lengths.remove(key)
                    } else {
                        lengths.insert(key.clone(), value.len())
                    };
                    if *version != 1 {
                        history.add(
                            key,
                            Usage {
                                bytes: (key.len() + earlier.unwrap_or(value.len())) as u64,
                                ..Usage::default()
                            },
                        );
                    }

                    changes.count += 1;
                    changes.last_revision = event.kv.mod_revision;
                    bytes += event.kv.value.len() as u64;
                }
                bytes < VALUE_BYTES_MAX
            });
            match timeout(self.timeout, followed).await {
                // Earlier changes are compacted.
                Ok(Ok(Some(compact_revision))) if compact_revision < last_revision => {
                    start_revision = compact_revision + 1;
                }
                Ok(Err(error)) => return Err(error),
                Ok(Ok(_)) if bytes < VALUE_BYTES_MAX => return Ok(Changes { last_revision, ..changes }),
                // What was read until now is a sample too.
                Ok(Ok(_)) | Err(_) => return Ok(changes),
            }
        }
    }

    /// Lists all keys at one revision. If that is compacted meanwhile, continues with the current one.
    pub async fn keys(&self, prefixes: &mut Prefixes) -> Result<KeySample, CallError> {
        let mut sample = KeySample::default();
        let mut page = pb::RangeRequest { limit: PAGE_KEYS, keys_only: true, ..self.range.clone() };
        // One value of this many is read.
        let mut step = 0;
        let mut bytes = 0;
        loop {
            let response = match self.client().range(page.clone()).await {
                Err(error) if error.is(Refusal::Compacted) && page.revision != 0 => {
                    page.revision = 0;
                    continue;
                }
                response => response?,
            };
            if page.revision == 0 {
                page.revision = response.header.map_or(0, |header| header.revision);
                sample.revision = page.revision;
            }
            if step == 0 {
                step = response.count.cast_unsigned().div_ceil(VALUES_MAX).max(1);
            }
            for kv in &response.kvs {
                let usage = Usage { keys: 1, bytes: kv.key.len() as u64, ..Usage::default() };
                prefixes.add(&kv.key, usage);
            }
            let keys = response.kvs.iter().map(|kv| &kv.key);
            let chosen: Vec<_> = keys.filter(|_| step == 1 || rand::random_range(0..step) == 0).collect();
            for keys in chosen.chunks(VALUES_AT_ONCE) {
                for (key, value) in keys.iter().zip(self.values(keys, page.revision).await?) {
                    let leased = if value.lease == LeaseId(0) { 0 } else { step };
                    let usage = Usage { bytes: value.bytes * step, leased, ..Usage::default() };
                    if step == 1 {
                        prefixes.add(key, usage)
                    } else {
                        prefixes.add_estimate(key, usage)
                    }
                    bytes += value.bytes;
                    sample.value_count += 1;
                    sample.leases.insert(value.lease.0);
                }
            }
            if bytes >= VALUE_BYTES_MAX {
                (step, bytes) = (step * 2, 0);
            }
            match response.kvs.last().filter(|_| response.more) {
                Some(last) => page.key = successor(&last.key).into(),
                None => return Ok(sample),
            }
        }
    }

    /// The values of some keys, in their order. A key that does not exist any more has an empty one.
    async fn values(&self, keys: &[&Arc<[u8]>], revision: i64) -> Result<Vec<Value>, CallError> {
        let read = |revision| {
            let get = |key: &&Arc<[u8]>| {
                let key = Bytes::copy_from_slice(key);
                op(Op::RequestRange(pb::RangeRequest { key, revision, ..pb::RangeRequest::default() }))
            };
            pb::TxnRequest { success: keys.iter().map(get).collect(), ..pb::TxnRequest::default() }
        };
        let response = match self.client().txn(read(revision)).await {
            Err(error) if error.is(Refusal::Compacted) => self.client().txn(read(0)).await?,
            response => response?,
        };
        let value = |done: &pb::ResponseOp| match &done.response {
            Some(Done::ResponseRange(range)) => range
                .kvs
                .first()
                .map_or(Value::default(), |kv| Value { bytes: kv.value.len() as u64, lease: kv.lease }),
            _ => Value::default(),
        };
        Ok(response.responses.iter().map(value).collect())
    }
}
