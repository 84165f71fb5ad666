//! All unary calls, and whether they may be repeated.
//!
//! Source: etcd 3.7.4 client/v3/retry.go.

use holdfast_api::proto::etcdserverpb::{
    self as pb, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use holdfast_api::proto::holdfast::v1::{
    EventsRequest, EventsResponse, RevisionAtRequest, RevisionAtResponse, StampsRequest, StampsResponse,
    TimelineRequest, TimelineResponse, TrailRequest, TrailResponse,
};
use tonic::Streaming;
use tonic::transport::Channel;

use super::{CallError, Client, Repeat};

macro_rules! calls {
    ($($path:literal $name:ident($request:ident) -> $response:ident $repeat:ident;)*) => {
        impl Client {
            $(
                pub async fn $name(&self, request: pb::$request) -> Result<pb::$response, CallError> {
                    self.unary(Repeat::$repeat, concat!("/etcdserverpb.", $path), &request).await
                }
            )*
        }
    };
}

calls! {
    "KV/Range" range(RangeRequest) -> RangeResponse Safe;
    "KV/Put" put(PutRequest) -> PutResponse Never;
    "KV/DeleteRange" delete_range(DeleteRangeRequest) -> DeleteRangeResponse Never;
    "KV/Compact" compact(CompactionRequest) -> CompactionResponse Never;
    "Lease/LeaseGrant" lease_grant(LeaseGrantRequest) -> LeaseGrantResponse Safe;
    "Lease/LeaseRevoke" lease_revoke(LeaseRevokeRequest) -> LeaseRevokeResponse Safe;
    "Lease/LeaseTimeToLive" lease_time_to_live(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse Safe;
    "Lease/LeaseLeases" lease_leases(LeaseLeasesRequest) -> LeaseLeasesResponse Safe;
    "Cluster/MemberAdd" member_add(MemberAddRequest) -> MemberAddResponse Never;
    "Cluster/MemberRemove" member_remove(MemberRemoveRequest) -> MemberRemoveResponse Never;
    "Cluster/MemberUpdate" member_update(MemberUpdateRequest) -> MemberUpdateResponse Never;
    "Cluster/MemberList" member_list(MemberListRequest) -> MemberListResponse Safe;
    "Cluster/MemberPromote" member_promote(MemberPromoteRequest) -> MemberPromoteResponse Never;
    "Maintenance/Alarm" alarm(AlarmRequest) -> AlarmResponse Safe;
    "Maintenance/Status" status(StatusRequest) -> StatusResponse Safe;
    "Maintenance/Defragment" defragment(DefragmentRequest) -> DefragmentResponse Never;
    "Maintenance/HashKV" hash_kv(HashKvRequest) -> HashKvResponse Safe;
    "Maintenance/MoveLeader" move_leader(MoveLeaderRequest) -> MoveLeaderResponse Safe;
    "Maintenance/Downgrade" downgrade(DowngradeRequest) -> DowngradeResponse Never;
    "Auth/AuthEnable" auth_enable(AuthEnableRequest) -> AuthEnableResponse Never;
    "Auth/AuthDisable" auth_disable(AuthDisableRequest) -> AuthDisableResponse Never;
    "Auth/AuthStatus" auth_status(AuthStatusRequest) -> AuthStatusResponse Never;
    "Auth/UserAdd" user_add(AuthUserAddRequest) -> AuthUserAddResponse Never;
    "Auth/UserGet" user_get(AuthUserGetRequest) -> AuthUserGetResponse Safe;
    "Auth/UserList" user_list(AuthUserListRequest) -> AuthUserListResponse Safe;
    "Auth/UserDelete" user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse Never;
    "Auth/UserChangePassword" user_change_password(AuthUserChangePasswordRequest)
        -> AuthUserChangePasswordResponse Never;
    "Auth/UserGrantRole" user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse Never;
    "Auth/UserRevokeRole" user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse Never;
    "Auth/RoleAdd" role_add(AuthRoleAddRequest) -> AuthRoleAddResponse Never;
    "Auth/RoleGet" role_get(AuthRoleGetRequest) -> AuthRoleGetResponse Safe;
    "Auth/RoleList" role_list(AuthRoleListRequest) -> AuthRoleListResponse Safe;
    "Auth/RoleDelete" role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse Never;
    "Auth/RoleGrantPermission" role_grant_permission(AuthRoleGrantPermissionRequest)
        -> AuthRoleGrantPermissionResponse Never;
    "Auth/RoleRevokePermission" role_revoke_permission(AuthRoleRevokePermissionRequest)
        -> AuthRoleRevokePermissionResponse Never;
}

impl Client {
    /// Makes a transaction. It may be repeated if it only reads.
    pub async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        let reads = |op: &pb::RequestOp| matches!(op.request, Some(pb::request_op::Request::RequestRange(_)));
        let only_reads = request.success.iter().chain(&request.failure).all(reads);
        let repeat = if only_reads { Repeat::Safe } else { Repeat::Never };
        self.unary(repeat, "/etcdserverpb.KV/Txn", &request).await
    }

    /// Only supported by Holdfast.
    pub async fn revision_at(&self, request: RevisionAtRequest) -> Result<RevisionAtResponse, CallError> {
        self.unary(Repeat::Safe, "/holdfast.v1.Journal/RevisionAt", &request).await
    }

    /// Only supported by Holdfast.
    pub async fn events(&self, request: EventsRequest) -> Result<EventsResponse, CallError> {
        self.unary(Repeat::Safe, "/holdfast.v1.Journal/Events", &request).await
    }

    /// Only supported by Holdfast.
    pub async fn timeline(&self, request: &TimelineRequest) -> Result<TimelineResponse, CallError> {
        self.unary(Repeat::Safe, "/holdfast.v1.Journal/Timeline", request).await
    }

    /// Only supported by Holdfast.
    pub async fn stamps(&self, request: &StampsRequest) -> Result<StampsResponse, CallError> {
        self.unary(Repeat::Safe, "/holdfast.v1.Changes/Stamps", request).await
    }

    /// Only supported by Holdfast.
    pub async fn trail(&self, request: &TrailRequest) -> Result<TrailResponse, CallError> {
        self.unary(Repeat::Safe, "/holdfast.v1.Changes/Trail", request).await
    }

    /// Opens a stream with a snapshot of the database.
    pub async fn snapshot(&self) -> Result<Streaming<pb::SnapshotResponse>, CallError> {
        let limit = self.receive_bytes_max();
        self.call(Repeat::Safe, pb::SnapshotRequest {}, |channel: Channel, request| async move {
            MaintenanceClient::new(channel).max_decoding_message_size(limit).snapshot(request).await
        })
        .await
    }

    /// Reads a range in chunks, and returns it as one response.
    pub async fn range_stream(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, CallError> {
        self.check_size(&request)?;
        let limit = self.receive_bytes_max();
        let mut parts = self
            .call(Repeat::Never, request, |channel: Channel, request| async move {
                KvClient::new(channel).max_decoding_message_size(limit).range_stream(request).await
            })
            .await?;
        let mut whole = pb::RangeResponse::default();
        let collect = async {
            while let Some(part) = parts.message().await? {
                let Some(part) = part.range_response else { continue };
                whole.header = part.header.or(whole.header.take());
                whole.kvs.extend(part.kvs);
                whole.more |= part.more;
                whole.count = if part.count == 0 { whole.count } else { part.count };
            }
            Ok::<_, CallError>(())
        };
        self.bounded(collect).await??;
        Ok(whole)
    }
}
