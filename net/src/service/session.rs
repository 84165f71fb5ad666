//! The common part of locks and elections: a lease, a key with that lease, and waiting for older keys to be deleted.
//!
//! etcd implements both with a client inside the server, through which errors lose their gRPC code. Therefore most
//! errors here have the code `Unknown` and etcd's text.
//!
//! If a caller disconnects while it waits, its key is deleted with the caller's token. etcd sends no token, so this
//! fails there while authentication is enabled.
//!
//! Source: etcd 3.7.4 `client/v3/concurrency/{session,key}.go`, `server/etcdserver/api/{v3lock,v3election}`.

use bytes::Bytes;
use holdfast_core::Status as Refusal;
use holdfast_core::base::{KeyValue, LeaseId, WatchId};
use holdfast_core::boundary::{EventKind, StreamOp, WatchCreate, WatchResponse};
use holdfast_core::request::{
    Compare, CompareTarget, CompareUnion, Credentials, DeleteRangeRequest, LeaseGrantRequest, PutRequest,
    RangeRequest, RangeResponse, Request, RequestOp, Response, SortOrder, SortTarget, TxnRequest,
    TxnResponse,
};
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status};

use super::credentials::credentials;
use super::refusal::refusal;
use super::{mismatched, origin};
use crate::core_handle::{CoreHandle, WatchHandle};

/// TTL in seconds of the lease for callers that do not specify one. It is not kept alive, so the lock is lost after
/// this time.
const TTL_S: i64 = 60;

/// Sends requests with the credentials of a caller.
#[derive(Clone, Debug)]
pub struct CallerSession {
    pub core_handle: CoreHandle,
    credentials: Credentials,
}

impl CallerSession {
    pub fn new(core_handle: &CoreHandle, metadata: &MetadataMap, extensions: &Extensions) -> CallerSession {
        let core_handle = core_handle.with_origin(origin(extensions));
        CallerSession { core_handle, credentials: credentials(metadata, extensions) }
    }

    async fn call(&self, request: Request) -> Result<Response, Status> {
        let _in_flight = match &self.core_handle.session_gate {
            Some(gate) => Some(gate.pass().await),
            None => None,
        };
        let received =
            self.core_handle.call_holding(self.core_handle.origin, self.credentials.clone(), request).await;
        received.convert(with_unknown_code).map(|(response, _)| response)
    }

    /// Returns the caller's lease, or a new one if `given` is 0.
    pub async fn lease(&self, given: i64) -> Result<LeaseId, Status> {
        if given != 0 {
            return Ok(LeaseId(given));
        }
        match self.call(Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(0), ttl: TTL_S })).await? {
            Response::LeaseGrant { id, .. } => Ok(id),
            other => mismatched("LeaseGrant", &other),
        }
    }

    pub async fn txn(&self, txn: TxnRequest) -> Result<TxnResponse, Status> {
        match self.call(Request::Txn(txn)).await? {
            Response::Txn(txn) => Ok(txn),
            other => mismatched("Txn", &other),
        }
    }

    pub async fn range(&self, range: RangeRequest) -> Result<RangeResponse, Status> {
        match self.call(Request::Range(range)).await? {
            Response::Range(range) => Ok(range),
            other => mismatched("Range", &other),
        }
    }

    pub async fn delete(&self, key: Bytes) -> Result<holdfast_core::request::Header, Status> {
        let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        match self.call(Request::DeleteRange(delete)).await? {
            Response::DeleteRange(delete) => Ok(delete.header),
            other => mismatched("DeleteRange", &other),
        }
    }

    /// Waits until no key under the prefix has a create revision up to `created_max`. Watches the newest of them until
    /// it is deleted, then the newest of the remaining ones.
    pub async fn wait_for_earlier(&self, prefix: &Prefix, created_max: i64) -> Result<(), Status> {
        let newest = RangeRequest {
            sort_order: SortOrder::Descend,
            max_create_revision: created_max,
            ..prefix.first_created()
        };
        loop {
            let first_kv = self.range(newest.clone()).await?;
            let Some(earlier) = first_kv.kvs.first() else { return Ok(()) };
            let key = Bytes::copy_from_slice(&earlier.key);
            let mut watch = self.watch(key, Bytes::new(), first_kv.header.revision)?;
            let is_delete = |response: &WatchResponse| {
                response.events.iter().any(|event| event.kind == EventKind::Delete)
            };
            while !is_delete(&watch.next().await?) {}
        }
    }

    /// Watches the keys `[key, range_end)` from a revision on.
    pub fn watch(&self, key: Bytes, range_end: Bytes, start_revision: i64) -> Result<SingleWatch, Status> {
        let handle = self.core_handle.open_stream(self.credentials.clone()).map_err(with_unknown_code)?;
        let create =
            WatchCreate { key, range_end, start_revision, watch_id: WatchId(0), ..WatchCreate::default() };
        handle.send(StreamOp::Create(create));
        Ok(SingleWatch { handle })
    }

    /// Returns a guard that sends `request` when it is dropped, unless `disarm` is called before.
    pub fn send_on_drop(&self, request: Request) -> SendOnDrop<'_> {
        SendOnDrop { session: self, request: Some(request) }
    }
}

/// Sends a request when it is dropped, for instance because the caller has disconnected.
#[derive(Debug)]
pub struct SendOnDrop<'a> {
    session: &'a CallerSession,
    request: Option<Request>,
}

impl SendOnDrop<'_> {
    /// Drops the guard without sending its request.
    pub fn disarm(mut self) {
        self.request = None;
    }
}

impl Drop for SendOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            self.session.core_handle.call_detached(self.session.credentials.clone(), request);
        }
    }
}

/// A stream with one watch.
pub struct SingleWatch {
    handle: WatchHandle,
}

impl SingleWatch {
    /// Returns the next events. Errors: the watch has ended. The status is the one that etcd's embedded client returns.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        loop {
            let Some(response) = self.handle.recv().await else {
                return Err(with_unknown_code(Refusal::Stopped));
            };
            self.handle.send(StreamOp::Credit { bytes: response.credit_bytes() });
            if response.canceled {
                return Err(match response.compact_revision {
                    0 => Status::failed_precondition(response.cancel_reason),
                    _ => with_unknown_code(Refusal::Compacted),
                });
            }
            if !response.events.is_empty() {
                return Ok(response);
            }
        }
    }
}

/// The keys of a lock or an election: `NAME/`, followed by the id of each participant's lease.
#[derive(Clone, Debug)]
pub struct Prefix(Vec<u8>);

impl Prefix {
    pub fn of(name: &[u8]) -> Prefix {
        Prefix([name, b"/"].concat())
    }

    /// The key for a lease, whose id is in hexadecimal, formatted as by Go.
    pub fn key(&self, lease: LeaseId) -> Bytes {
        let sign = if lease.0 < 0 { "-" } else { "" };
        let suffix = format!("{sign}{:x}", lease.0.unsigned_abs());
        [&self.0, suffix.as_bytes()].concat().into()
    }

    pub fn start(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }

    /// The end of the range of all keys: `0` is the byte after `/`.
    pub fn end(&self) -> Bytes {
        [&self.0[..self.0.len() - 1], b"0"].concat().into()
    }

    /// Requests the oldest key, which belongs to the holder of the lock or to the leader.
    pub fn first_created(&self) -> RangeRequest {
        RangeRequest {
            key: self.start(),
            range_end: self.end(),
            limit: 1,
            sort_order: SortOrder::Ascend,
            sort_target: SortTarget::Create,
            ..RangeRequest::default()
        }
    }
}

/// Compares a key's create revision; 0 means that the key does not exist.
pub fn is_created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        target: CompareTarget::Create,
        key: key.clone(),
        union: CompareUnion::Create(revision),
        ..Compare::default()
    }
}

pub fn put(key: &Bytes, value: Bytes, lease: LeaseId) -> RequestOp {
    RequestOp::Put(PutRequest { key: key.clone(), value, lease, ..PutRequest::default() })
}

pub fn get(key: &Bytes) -> RangeRequest {
    RangeRequest { key: key.clone(), ..RangeRequest::default() }
}

/// The first key in the response to operation `op` of a transaction.
pub fn first_kv(txn: &TxnResponse, op: usize) -> Option<&KeyValue> {
    match txn.responses.get(op) {
        Some(holdfast_core::request::ResponseOp::Range(range)) => range.kvs.first(),
        _ => None,
    }
}

/// Converts an error like etcd's embedded client: the text is kept, the code becomes `Unknown`.
fn with_unknown_code(refused: Refusal) -> Status {
    match refused {
        Refusal::ContextCanceled | Refusal::ContextDeadlineExceeded => refusal(refused),
        _ => Status::unknown(refused.text()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_contains_the_lease_id_as_formatted_by_go() {
        let prefix = Prefix::of(b"a/b");
        assert_eq!(prefix.key(LeaseId(0x7fff_ffff_ffff_ffff)), &b"a/b/7fffffffffffffff"[..]);
        assert_eq!(prefix.key(LeaseId(10)), &b"a/b/a"[..]);
        assert_eq!(prefix.key(LeaseId(-5)), &b"a/b/-5"[..]);
        assert_eq!((prefix.start(), prefix.end()), (Bytes::from("a/b/"), Bytes::from("a/b0")));
        assert_eq!((Prefix::of(b"").start(), Prefix::of(b"").end()), (Bytes::from("/"), Bytes::from("0")));
    }
}
