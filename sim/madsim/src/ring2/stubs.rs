//! Sends requests of the core's types through the generated gRPC stubs, and converts the responses back.

use std::future::ready;

use futures_util::{StreamExt, stream};
use holdfast_core::Status;
use holdfast_core::boundary::{StreamOp, WatchCreate};
use holdfast_core::request::{CompactRequest, LeaseGrantRequest, Request, Response};
use holdfast_net::core_response::IntoCoreResponse;
use holdfast_net::proto::etcdserverpb::watch_request::RequestUnion;
use holdfast_net::proto::etcdserverpb::{
    self as pb, cluster_client::ClusterClient, kv_client::KvClient, lease_client::LeaseClient,
    maintenance_client::MaintenanceClient,
};
use holdfast_net::request_message::{delete, put, range, txn};
use tonic::transport::Channel;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The server responded with this status.
    Status(Status),
    /// The connection broke.
    Connection(String),
}

impl From<tonic::Status> for RequestError {
    fn from(status: tonic::Status) -> RequestError {
        let is_equal =
            |known: &&Status| known.code() as i32 == status.code() as i32 && known.text() == status.message();
        match Status::ALL.iter().find(is_equal) {
            Some(known) => RequestError::Status(*known),
            None => RequestError::Connection(format!("{:?} {}", status.code(), status.message())),
        }
    }
}

/// Whether the black-box checker supports this request.
pub fn is_checkable(request: &Request) -> bool {
    matches!(
        request,
        Request::Range(_)
            | Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke { .. }
            | Request::LeaseKeepAlive { .. }
            | Request::LeaseTimeToLive { .. }
    )
}

/// Whether `send` supports this request.
pub fn is_supported(request: &Request) -> bool {
    is_checkable(request)
        || matches!(
            request,
            Request::MemberList { .. }
                | Request::MemberRemove { .. }
                | Request::MemberPromote { .. }
                | Request::MoveLeader { .. }
                | Request::Defragment
                | Request::MemberAdd { .. }
                | Request::HashKv { .. }
                | Request::AlarmList { .. }
        )
}

/// Calls a generated stub, and converts the response.
macro_rules! call {
    ($client:ident($channel:ident).$method:ident($request:expr)) => {
        $client::new($channel).$method($request).await?.into_inner().response()
    };
}

/// Sends a request to a server.
pub async fn send(channel: Channel, request: Request) -> Result<Response, RequestError> {
    Ok(match request {
        Request::Range(request) => call!(KvClient(channel).range(range(request))),
        Request::Put(request) => call!(KvClient(channel).put(put(request))),
        Request::DeleteRange(request) => call!(KvClient(channel).delete_range(delete(request))),
        Request::Txn(request) => call!(KvClient(channel).txn(txn(request))),
        Request::Compact(CompactRequest { revision, physical }) => {
            call!(KvClient(channel).compact(pb::CompactionRequest { revision, physical }))
        }
        Request::LeaseGrant(LeaseGrantRequest { id, ttl }) => {
            call!(LeaseClient(channel).lease_grant(pb::LeaseGrantRequest { ttl, id: id.0 }))
        }
        Request::LeaseRevoke { id } => {
            call!(LeaseClient(channel).lease_revoke(pb::LeaseRevokeRequest { id: id.0 }))
        }
        Request::LeaseTimeToLive { id, keys } => {
            call!(LeaseClient(channel).lease_time_to_live(pb::LeaseTimeToLiveRequest { id: id.0, keys }))
        }
        Request::LeaseKeepAlive { id } => keep_alive(channel, id.0).await?,
        Request::MemberList { linearizable } => {
            call!(ClusterClient(channel).member_list(pb::MemberListRequest { linearizable }))
        }
        Request::MemberRemove { id } => {
            call!(ClusterClient(channel).member_remove(pb::MemberRemoveRequest { id: id.0 }))
        }
        Request::MemberPromote { id } => {
            call!(ClusterClient(channel).member_promote(pb::MemberPromoteRequest { id: id.0 }))
        }
        Request::MemberAdd { peer_urls, is_learner, .. } => {
            let request = pb::MemberAddRequest { peer_ur_ls: peer_urls, is_learner };
            call!(ClusterClient(channel).member_add(request))
        }
        Request::HashKv { revision } => {
            call!(MaintenanceClient(channel).hash_kv(pb::HashKvRequest { revision }))
        }
        Request::AlarmList { .. } => call!(MaintenanceClient(channel).alarm(pb::AlarmRequest::default())),
        Request::MoveLeader { target } => {
            let request = pb::MoveLeaderRequest { target_id: target.0 };
            MaintenanceClient::new(channel).move_leader(request).await?;
            Response::MoveLeader
        }
        Request::Defragment => {
            MaintenanceClient::new(channel).defragment(pb::DefragmentRequest {}).await?;
            Response::Defragment
        }
        other => unreachable!("`is_supported` excludes {other:?}"),
    })
}

async fn keep_alive(channel: Channel, id: i64) -> Result<Response, RequestError> {
    // The stream of requests must stay open until the response arrives.
    let requests = stream::once(ready(pb::LeaseKeepAliveRequest { id })).chain(stream::pending());
    let mut responses = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
    match responses.message().await? {
        Some(response) => Ok(response.response()),
        None => Err(RequestError::Connection("the stream ended".to_owned())),
    }
}

/// The message for an operation on a watch stream. `None`: the transport performs it by itself.
pub fn watch_request(op: &StreamOp) -> Option<pb::WatchRequest> {
    let request = match op {
        StreamOp::Create(create) => RequestUnion::CreateRequest(watch_create(create)),
        StreamOp::Cancel { watch_id } => {
            RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: watch_id.0 })
        }
        StreamOp::Progress => RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
        StreamOp::Open { .. } | StreamOp::Credit { .. } | StreamOp::Close => return None,
    };
    Some(pb::WatchRequest { request_union: Some(request) })
}

fn watch_create(create: &WatchCreate) -> pb::WatchCreateRequest {
    let filters = [(create.no_put, 0), (create.no_delete, 1)];
    pb::WatchCreateRequest {
        key: create.key.clone(),
        range_end: create.range_end.clone(),
        start_revision: create.start_revision,
        progress_notify: create.progress_notify,
        filters: filters.iter().filter(|(is_on, _)| *is_on).map(|(_, number)| *number).collect(),
        prev_kv: create.prev_kv,
        watch_id: create.watch_id.0,
        fragment: create.fragment,
    }
}
