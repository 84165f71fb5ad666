//! Linearizable reads from memory: `--experimental-leasing-prefix`.
//!
//! To read `k`, a proxy creates the leasing key `PREFIX` + `k`, attached to a lease of its own, and may serve `k` from
//! memory as long as that key exists. A write of `k` is a transaction that requires that the leasing key does not
//! exist, or is the writer's own. If it belongs to another proxy, the writer stores `REVOKE` in it and waits until its
//! owner has deleted it. Therefore all writers must use such proxies, of this program or of etcd, or etcd's leasing
//! client, with the same prefix.
//!
//! - The owner measures the age of its lease from before each renewal was sent, and stops relying on it some time
//!   before it expires.
//! - When the owner itself writes the key, it keeps the leasing key, but drops the value until the key is read again.
//! - A write without a response may still be applied later. The owner then deletes the leasing key. The write is
//!   conditional on that leasing key's revision, so that it fails if the key was leased again.
//!
//! Source: etcd 3.7.4 client/v3/leasing.

mod owned_keys;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::wire::KeyValue;
use holdfast_client::keys::prefix_end;
use holdfast_client::queue::{compare_created, op};
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client};
use holdfast_core::boundary::EventKind;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use pb::response_op::Response as OpResponse;
use pb::watch_create_request::FilterType;
use tonic::Status;
use tracing::warn;

use self::owned_keys::{LeasingKey, OwnedKeys, ReadSource};
use super::kv::ProxyKvService;
use super::namespace::Namespace;

/// TTL of the lease. Source: etcd 3.7.4 client/v3/concurrency/session.go (defaultSessionTTL).
const TTL: Duration = Duration::from_secs(60);
/// How long the lease is treated as valid after the request for it was sent. It is shorter than the TTL because clocks
/// may run at different speeds.
const VALID_FOR: Duration = Duration::from_secs(54);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
/// Pause before a retry.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const REVOKE: &[u8] = b"REVOKE";

pub struct Leasing {
    prefix: Bytes,
    /// Converts keys to leasing keys.
    leasing_prefix: Namespace,
    owned_keys: Mutex<OwnedKeys>,
}

/// A key and the end of its range, in the format of requests.
type Range = (Bytes, Bytes);

/// A range that a write may change, and its leasing keys.
#[derive(Clone)]
struct WriteRange {
    keys: Range,
    leasing_keys: pb::RangeRequest,
}

impl Leasing {
    pub fn new(prefix: &str) -> Leasing {
        let leasing_prefix = Namespace::new(prefix);
        Leasing {
            prefix: Bytes::copy_from_slice(prefix.as_bytes()),
            leasing_prefix,
            owned_keys: Mutex::default(),
        }
    }

    fn owned_keys(&self) -> MutexGuard<'_, OwnedKeys> {
        self.owned_keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a key that can be leased; `None` if the key must be read from the cluster as usual.
    pub async fn read(
        self: &Arc<Self>,
        kv: &ProxyKvService,
        key: &Bytes,
    ) -> Result<Option<pb::RangeResponse>, Status> {
        let reading = self.owned_keys().read(key, Instant::now());
        match reading {
            ReadSource::Cached(found) => Ok(Some(found)),
            ReadSource::Uncached => Ok(None),
            ReadSource::Cluster(ticket) => {
                let txn = pb::TxnRequest { success: vec![op(get(key))], ..Default::default() };
                let found = first_range(kv.execute_txn(&kv.client, txn).await?);
                found.iter().for_each(|found| self.owned_keys().cache_response(key, ticket, found));
                Ok(found)
            }
            // Runs as a separate task: if the caller disconnects, the result must still be recorded.
            ReadSource::Acquire(lease) => {
                let acquiring = Arc::clone(self).acquire(kv.clone(), lease, key.clone());
                tokio::spawn(acquiring).await.map_err(|error| Status::internal(error.to_string()))
            }
        }
    }

    /// Tries to lease a key, and returns its value; `None` if the transaction failed.
    async fn acquire(
        self: Arc<Self>,
        kv: ProxyKvService,
        lease: i64,
        key: Bytes,
    ) -> Option<pb::RangeResponse> {
        let mut leasing_key = key.clone();
        self.leasing_prefix.add_prefix_to_key(&mut leasing_key).ok()?;
        let put = pb::PutRequest { key: leasing_key.clone(), lease, ..Default::default() };
        let txn = pb::TxnRequest {
            // A key with a lease can expire, which changes it without a write.
            compare: vec![compare_created(&leasing_key, 0), compare_unleased(&key)],
            success: vec![op(get(&key)), op(Op::RequestPut(put))],
            failure: vec![op(get(&key)), op(get(&leasing_key))],
        };
        let response = kv.execute_txn(&kv.client, txn).await;
        let now = Instant::now();
        let Ok(response) = response else {
            self.owned_keys().on_acquire_failed(lease, &key, now);
            return None;
        };
        if response.succeeded {
            let create_revision = response.header.map_or(0, |header| header.revision);
            let found = first_range(response)?;
            self.owned_keys().on_acquired(lease, (key, create_revision), found.clone(), now);
            return Some(found);
        }
        self.owned_keys().on_acquire_failed(lease, &key, now);
        // Deletes leasing keys of this proxy that remain from an earlier attempt without a response.
        for stale_key in
            ranges(&response).skip(1).flat_map(|range| &range.kvs).filter(|kv| kv.lease.0 == lease)
        {
            tokio::spawn(
                Arc::clone(&self).delete_with_retries(kv.clone(), (key.clone(), stale_key.create_revision)),
            );
        }
        first_range(response)
    }

    /// Performs a write as soon as no other proxy serves the affected keys from memory.
    pub async fn write(
        self: &Arc<Self>,
        kv: &ProxyKvService,
        client: &Client,
        request: Op,
    ) -> Result<OpResponse, Status> {
        let mut ranges_written = Vec::new();
        add_written(&request, &mut ranges_written);
        let write_ranges = ranges_written.into_iter().map(|range| self.write_range(range));
        let write_ranges: Vec<WriteRange> = write_ranges.collect::<Result<_, _>>()?;
        loop {
            let attempt =
                Arc::clone(self).attempt(kv.clone(), client.clone(), request.clone(), write_ranges.clone());
            // Runs as a separate task: if the caller disconnects, the result must still be recorded.
            let response =
                tokio::spawn(attempt).await.map_err(|error| Status::internal(error.to_string()))??;
            if !response.succeeded {
                let leasing_keys = ranges(&response).flat_map(|range| range.kvs.clone()).collect();
                self.revoke_leasing_keys(kv, client, leasing_keys).await?;
                continue;
            }
            let header = response.header;
            let mut op_response = response.responses.into_iter().find_map(|op| op.response);
            match &mut op_response {
                Some(OpResponse::ResponsePut(response)) => response.header = header,
                Some(OpResponse::ResponseDeleteRange(response)) => response.header = header,
                Some(OpResponse::ResponseTxn(response)) => response.header = header,
                Some(OpResponse::ResponseRange(_)) | None => {}
            }
            return op_response.ok_or_else(|| Status::internal("the response of the transaction is empty"));
        }
    }

    /// Returns a range that a write may change, with its leasing keys.
    /// Errors: the key is empty.
    fn write_range(&self, keys: Range) -> Result<WriteRange, Status> {
        let (key, range_end) = keys.clone();
        let mut leasing_keys = pb::RangeRequest { key, range_end, ..Default::default() };
        self.leasing_prefix.add_prefix(&mut leasing_keys.key, &mut leasing_keys.range_end)?;
        Ok(WriteRange { keys, leasing_keys })
    }

    /// Performs a write if no other proxy owns a leasing key of the affected keys.
    async fn attempt(
        self: Arc<Self>,
        kv: ProxyKvService,
        client: Client,
        request: Op,
        write_ranges: Vec<WriteRange>,
    ) -> Result<pb::TxnResponse, Status> {
        let mut compare = Vec::new();
        let mut failure = Vec::new();
        let mut leased_keys = Vec::new();
        for WriteRange { keys: (key, range_end), leasing_keys } in write_ranges {
            let own = self.owned_keys().begin_write(&key, &range_end);
            let create_revision = own
                .first()
                .filter(|_| range_end.is_empty())
                .map_or(0, |(_, create_revision)| *create_revision);
            leased_keys.extend(own);
            compare.push(compare_created_by(&leasing_keys, create_revision));
            failure.push(op(Op::RequestRange(leasing_keys)));
        }
        let txn = pb::TxnRequest { compare, success: vec![op(request)], failure };
        let response = kv.execute_txn(&client, txn).await;
        let now = Instant::now();
        let mut owned_keys = self.owned_keys();
        if response.is_err() {
            for leasing_key in &leased_keys {
                owned_keys.release(leasing_key, now);
                tokio::spawn(Arc::clone(&self).delete_with_retries(kv.clone(), leasing_key.clone()));
            }
        }
        owned_keys.end_write(&leased_keys);
        drop(owned_keys);
        response
    }

    /// Deletes this proxy's leasing keys, and requests that other owners delete theirs.
    async fn revoke_leasing_keys(
        &self,
        kv: &ProxyKvService,
        client: &Client,
        leasing_keys: Vec<KeyValue>,
    ) -> Result<(), Status> {
        let mut revoked = Vec::new();
        for leasing_key in leasing_keys {
            let create_revision = leasing_key.create_revision;
            let name = Bytes::copy_from_slice(&leasing_key.key);
            if leasing_key.lease.0 == self.owned_keys().lease() {
                let key = name.slice(self.prefix.len()..);
                self.owned_keys().release(&(key.clone(), create_revision), Instant::now());
                self.delete(kv, client, &(key, create_revision)).await?;
                continue;
            }
            let put = pb::PutRequest {
                key: name.clone(),
                value: Bytes::from_static(REVOKE),
                ignore_lease: true,
                ..Default::default()
            };
            let txn = pb::TxnRequest {
                compare: vec![compare_created(&name, create_revision)],
                success: vec![op(Op::RequestPut(put))],
                ..Default::default()
            };
            let response = kv.execute_txn(client, txn).await?;
            revoked
                .extend(response.header.filter(|_| response.succeeded).map(|header| (name, header.revision)));
        }
        for (name, revision) in revoked {
            wait_until_deleted(kv, client, name, revision).await?;
        }
        Ok(())
    }

    /// Deletes a leasing key of this proxy, unless it has been created again since.
    async fn delete(
        &self,
        kv: &ProxyKvService,
        client: &Client,
        (key, create_revision): &LeasingKey,
    ) -> Result<(), Status> {
        let mut name = key.clone();
        self.leasing_prefix.add_prefix_to_key(&mut name)?;
        let delete = pb::DeleteRangeRequest { key: name.clone(), ..Default::default() };
        let txn = pb::TxnRequest {
            compare: vec![compare_created(&name, *create_revision)],
            success: vec![op(Op::RequestDeleteRange(delete))],
            ..Default::default()
        };
        kv.execute_txn(client, txn).await.map(drop)
    }

    /// Deletes a leasing key, and retries as long as its lease exists, because a writer may be waiting.
    async fn delete_with_retries(self: Arc<Self>, kv: ProxyKvService, leasing_key: LeasingKey) {
        let lease = self.owned_keys().lease();
        while let Err(error) = self.delete(&kv, &kv.client, &leasing_key).await {
            warn!(%error, "failed to delete a leasing key");
            tokio::time::sleep(RETRY_INTERVAL).await;
            if self.owned_keys().lease() != lease {
                return;
            }
        }
    }

    /// Keeps a lease for the leasing keys, and deletes the leasing keys that other writers revoke.
    pub async fn run(self: Arc<Self>, kv: ProxyKvService) {
        loop {
            if let Err(error) = self.hold_lease(&kv).await {
                warn!(%error, "leasing session ended; all reads go to the cluster until a new session starts");
            }
            self.stop(&kv).await;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Revokes the lease, so that writers need not wait until it expires.
    pub async fn stop(&self, kv: &ProxyKvService) {
        let lease = self.owned_keys().close();
        if lease != 0 {
            let revoking = kv.client.lease_revoke(pb::LeaseRevokeRequest { id: lease });
            // If this fails, the lease expires by itself.
            tokio::time::timeout(RETRY_INTERVAL, revoking).await.ok();
        }
    }

    async fn hold_lease(self: &Arc<Self>, kv: &ProxyKvService) -> Result<(), CallError> {
        let requested_at = Instant::now();
        let ttl = i64::try_from(TTL.as_secs()).expect("the TTL is short");
        let granted = kv.client.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }).await?;
        self.owned_keys().open(granted.id, requested_at + VALID_FOR);
        tokio::select! {
            biased;
            ended = self.renew(&kv.client, granted.id, requested_at) => ended,
            ended = self.watch_revocations(kv, granted) => ended,
        }
    }

    async fn renew(&self, client: &Client, lease: i64, mut requested_at: Instant) -> Result<(), CallError> {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let client = client.clone().until((requested_at + VALID_FOR).into());
            requested_at = Instant::now();
            client.keep_alive_once(lease).await?;
            self.owned_keys().on_renewed(lease, requested_at + VALID_FOR);
        }
    }

    /// Watches for leasing keys of this proxy that other writers revoke.
    async fn watch_revocations(
        self: &Arc<Self>,
        kv: &ProxyKvService,
        granted: pb::LeaseGrantResponse,
    ) -> Result<(), CallError> {
        let mut key = self.prefix.clone();
        let mut range_end = Bytes::from(prefix_end(&self.prefix));
        let result = kv.namespace.add_prefix(&mut key, &mut range_end);
        result.map_err(|status| CallError::Own(status.message().to_owned()))?;
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: granted.header.map_or(0, |header| header.revision + 1),
            filters: vec![FilterType::Nodelete.into()],
            ..Default::default()
        };
        let mut watcher = Watcher::new(&kv.client, create);
        while let Some(mut update) = watcher.next().await {
            if let Some(error) = update.error() {
                return Err(CallError::Own(error));
            }
            kv.namespace.remove_prefix_from_events(&mut update.events);
            let kvs = update.events.iter().map(|event| &event.kv);
            for leasing_key in kvs.filter(|kv| kv.value == REVOKE && kv.lease.0 == granted.id) {
                let key = Bytes::copy_from_slice(&leasing_key.key[self.prefix.len()..]);
                let revoked_key = (key, leasing_key.create_revision);
                self.owned_keys().release(&revoked_key, Instant::now());
                tokio::spawn(Arc::clone(self).delete_with_retries(kv.clone(), revoked_key));
            }
        }
        Ok(())
    }
}

async fn wait_until_deleted(
    kv: &ProxyKvService,
    client: &Client,
    mut key: Bytes,
    revision: i64,
) -> Result<(), Status> {
    kv.namespace.add_prefix_to_key(&mut key)?;
    let create = pb::WatchCreateRequest {
        key,
        start_revision: revision + 1,
        filters: vec![FilterType::Noput.into()],
        ..Default::default()
    };
    let mut watcher = Watcher::new(client, create);
    while let Some(update) = watcher.next().await {
        // Whatever ended the watch, the next attempt shows whether the key was deleted.
        if update.error().is_some() || update.events.iter().any(|event| event.kind == EventKind::Delete) {
            break;
        }
    }
    Ok(())
}

/// Whether a request reads the current value of one key, without further options.
pub fn is_plain(range: &pb::RangeRequest) -> bool {
    *range == pb::RangeRequest { key: range.key.clone(), ..Default::default() }
}

pub fn may_write(txn: &pb::TxnRequest) -> bool {
    let mut write_ranges = Vec::new();
    add_written(&Op::RequestTxn(txn.clone()), &mut write_ranges);
    !write_ranges.is_empty()
}

/// Adds the ranges that a request may write.
fn add_written(request: &Op, write_ranges: &mut Vec<Range>) {
    match request {
        Op::RequestPut(put) => write_ranges.push((put.key.clone(), Bytes::new())),
        Op::RequestDeleteRange(delete) => write_ranges.push((delete.key.clone(), delete.range_end.clone())),
        // The recursion is bounded, because the decoder limits the depth of messages.
        Op::RequestTxn(txn) => {
            let requests = txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref());
            requests.for_each(|request| add_written(request, write_ranges));
        }
        Op::RequestRange(_) => {}
    }
}

fn get(key: &Bytes) -> Op {
    Op::RequestRange(pb::RangeRequest { key: key.clone(), ..Default::default() })
}

fn compare_unleased(key: &Bytes) -> pb::Compare {
    pb::Compare {
        target: CompareTarget::Lease.into(),
        target_union: Some(TargetUnion::Lease(0)),
        ..compare_created(key, 0)
    }
}

/// Requires that the range has no leasing key that was created after revision `create_revision`. 0 allows none at all.
fn compare_created_by(range: &pb::RangeRequest, create_revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Less.into(),
        range_end: range.range_end.clone(),
        ..compare_created(&range.key, create_revision + 1)
    }
}

fn ranges(response: &pb::TxnResponse) -> impl Iterator<Item = &pb::RangeResponse> {
    response.responses.iter().filter_map(|op| match &op.response {
        Some(OpResponse::ResponseRange(range)) => Some(range),
        _ => None,
    })
}

/// The response to the first request of a transaction, with the transaction's header.
fn first_range(response: pb::TxnResponse) -> Option<pb::RangeResponse> {
    let found = ranges(&response).next().cloned();
    found.map(|found| pb::RangeResponse { header: response.header, ..found })
}
