//! Keys with a common prefix, ordered by their creation, with which locks and elections are implemented.
//!
//! Source: etcd 3.7.4 client/v3/concurrency (mutex.go, election.go, key.go).

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::boundary::EventKind;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request as Op;

use super::keys::prefix_end;
use super::watch::Watcher;
use super::{CallError, Client};

/// The key of this client in a queue.
pub struct QueueEntry {
    pub key: Vec<u8>,
    pub create_revision: i64,
    /// Whether this call has created the key, rather than found it.
    pub is_new: bool,
    /// The current value.
    pub value: Vec<u8>,
}

/// The key of a lease: `prefix`, followed by the lease id in hexadecimal. So each session has one key.
pub fn entry_key(prefix: &[u8], lease: i64) -> Vec<u8> {
    let sign = if lease < 0 { "-" } else { "" };
    [prefix, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat()
}

pub fn compare_created(key: &[u8], revision: i64) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.to_vec().into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..pb::Compare::default()
    }
}

pub fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

impl Client {
    /// Adds a key to the queue, or returns the existing one of the same lease.
    pub async fn join_queue(&self, prefix: &[u8], lease: i64, value: &[u8]) -> Result<QueueEntry, CallError> {
        let key = entry_key(prefix, lease);
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: value.to_vec().into(),
            lease,
            ..pb::PutRequest::default()
        };
        let get = pb::RangeRequest { key: key.clone().into(), ..pb::RangeRequest::default() };
        let request = pb::TxnRequest {
            compare: vec![compare_created(&key, 0)],
            success: vec![op(Op::RequestPut(put))],
            failure: vec![op(Op::RequestRange(get))],
        };
        let answer = self.txn(request).await?;
        let revision = answer.header.map_or(0, |header| header.revision);
        if answer.succeeded {
            return Ok(QueueEntry { key, create_revision: revision, is_new: true, value: value.to_vec() });
        }
        let found = answer.responses.into_iter().find_map(|response| match response.response {
            Some(pb::response_op::Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        let kv = found.ok_or_else(|| CallError::Own("a key that exists was not found".to_owned()))?;
        Ok(QueueEntry { key, create_revision: kv.create_revision, is_new: false, value: kv.value.to_vec() })
    }

    /// Waits until all older keys are deleted. Returns whether there were any.
    pub async fn wait_turn(&self, prefix: &[u8], create_revision: i64) -> Result<bool, CallError> {
        let mut has_waited = false;
        loop {
            let last_before = pb::RangeRequest {
                key: prefix.to_vec().into(),
                range_end: prefix_end(prefix).into(),
                limit: 1,
                sort_order: SortOrder::Descend.into(),
                sort_target: SortTarget::Create.into(),
                max_create_revision: create_revision - 1,
                ..pb::RangeRequest::default()
            };
            let response = self.range(last_before).await?;
            let Some(kv) = response.kvs.first() else { return Ok(has_waited) };
            has_waited = true;
            let revision = response.header.map_or(0, |header| header.revision);
            self.wait_deleted(&kv.key, revision).await?;
        }
    }

    async fn wait_deleted(&self, key: &[u8], revision: i64) -> Result<(), CallError> {
        let create = pb::WatchCreateRequest {
            key: key.to_vec().into(),
            start_revision: revision,
            ..pb::WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(self, create);
        while let Some(update) = watcher.next().await {
            if update.events.iter().any(|event| event.kind == EventKind::Delete) {
                return Ok(());
            }
            if let Some(text) = update.error() {
                return Err(CallError::Own(text));
            }
        }
        Err(CallError::Own("lost watcher waiting for delete".to_owned()))
    }

    /// Requests the oldest key.
    pub async fn first_in_queue(&self, prefix: &[u8]) -> Result<pb::RangeResponse, CallError> {
        let first = pb::RangeRequest {
            key: prefix.to_vec().into(),
            range_end: prefix_end(prefix).into(),
            limit: 1,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..pb::RangeRequest::default()
        };
        self.range(first).await
    }

    /// Deletes the key of a `QueueEntry`, unless the key has been created again since.
    pub async fn leave(&self, entry: &QueueEntry) -> Result<(), CallError> {
        let delete =
            pb::DeleteRangeRequest { key: entry.key.clone().into(), ..pb::DeleteRangeRequest::default() };
        let request = pb::TxnRequest {
            compare: vec![compare_created(&entry.key, entry.create_revision)],
            success: vec![op(Op::RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        self.txn(request).await.map(drop)
    }

    pub async fn get(&self, key: &[u8]) -> Result<pb::RangeResponse, CallError> {
        self.range(pb::RangeRequest { key: key.to_vec().into(), ..pb::RangeRequest::default() }).await
    }
}
