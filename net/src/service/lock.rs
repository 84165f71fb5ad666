//! Locks for clients. A client holds a lock as long as the lock's lease exists.
//!
//! Source: etcd 3.7.4 `client/v3/concurrency/mutex.go`.

use bytes::Bytes;
use holdfast_api::convert;
use holdfast_api::proto::v3lockpb as pb;
use holdfast_core::request as core;
use tonic::{Request, Response, Status};

use super::call_options::CallOptions;
use super::session::{CallerSession, Prefix, first_kv, get, is_created_at, put};
use crate::core_handle::CoreHandle;

const SESSION_EXPIRED: &str = "mutex: session is expired";

/// Implements the gRPC service `v3lockpb.Lock`.
#[derive(Clone, Debug)]
pub struct LockService {
    core_handle: CoreHandle,
}

impl LockService {
    pub fn new(core_handle: CoreHandle) -> LockService {
        LockService { core_handle }
    }
}

#[tonic::async_trait]
impl pb::lock_server::Lock for LockService {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Result<Response<pb::LockResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let options = CallOptions::check(&self.core_handle, &metadata).await?;
        let session = CallerSession::new(&self.core_handle, &metadata, &extensions);
        let (header, key) = options.run_call(&self.core_handle, lock(&session, message)).await?;
        let header = Some(convert::header(self.core_handle.identity(), header));
        Ok(Response::new(pb::LockResponse { header, key }))
    }

    /// Deletes the key of a lock, whether or not the caller holds it, as in etcd.
    async fn unlock(
        &self,
        request: Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let options = CallOptions::check(&self.core_handle, &metadata).await?;
        let session = CallerSession::new(&self.core_handle, &metadata, &extensions);
        let header = options.run_call(&self.core_handle, session.delete(message.key)).await?;
        let header = Some(convert::header(self.core_handle.identity(), header));
        Ok(Response::new(pb::UnlockResponse { header }))
    }
}

/// Adds a key with the prefix of the lock, and waits until all older keys are deleted. If the caller disconnects before
/// that, the key is deleted.
async fn lock(session: &CallerSession, message: pb::LockRequest) -> Result<(core::Header, Bytes), Status> {
    let lease = session.lease(message.lease).await?;
    let prefix = Prefix::of(&message.name);
    let key = prefix.key(lease);
    let owner = core::RequestOp::Range(prefix.first_created());
    let queued = session
        .txn(core::TxnRequest {
            compare: vec![is_created_at(&key, 0)],
            success: vec![put(&key, Bytes::new(), lease), owner.clone()],
            failure: vec![core::RequestOp::Range(get(&key)), owner],
        })
        .await?;
    // If the lease holds the lock already, the caller gets it at once.
    let created = if queued.succeeded {
        queued.header.revision
    } else {
        first_kv(&queued, 0).map_or(0, |kv| kv.create_revision)
    };
    if first_kv(&queued, 1).is_none_or(|owner| owner.create_revision == created) {
        return Ok((queued.header, key));
    }
    let delete = core::DeleteRangeRequest { key: key.clone(), ..core::DeleteRangeRequest::default() };
    let queue_entry = session.send_on_drop(core::Request::DeleteRange(delete));
    session.wait_for_earlier(&prefix, created - 1).await?;
    // The lease may have expired in the meantime, which deletes its key (etcd #11456).
    let own = session.range(get(&key)).await?;
    queue_entry.disarm();
    match own.kvs.first() {
        Some(kv) if kv.create_revision == created => Ok((own.header, key)),
        _ => Err(Status::unknown(SESSION_EXPIRED)),
    }
}
