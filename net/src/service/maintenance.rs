//! Requests of operators to one member.

use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::server_info::{NOT_SERVING, VERSION_KEY};
use holdfast_core::base::MemberId;
use holdfast_core::request as core;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::call_options::{CallOptions, LimitedStream};
use super::credentials::credentials;
use super::{VERSION, call_core, mismatched, origin, refusal};
use crate::backup::{SnapshotStream, Snapshots};
use crate::connection_memory::Connection;
use crate::core_handle::CoreHandle;

/// Implements the gRPC service `etcdserverpb.Maintenance`.
#[derive(Clone, Debug)]
pub struct MaintenanceService {
    core_handle: CoreHandle,
    snapshots: Snapshots,
}

impl MaintenanceService {
    pub fn new(core_handle: CoreHandle, snapshots: Snapshots) -> MaintenanceService {
        MaintenanceService { core_handle, snapshots }
    }

    fn header(&self, header: core::Header) -> Option<pb::ResponseHeader> {
        Some(convert::header(self.core_handle.identity(), header))
    }
}

#[tonic::async_trait]
impl pb::maintenance_server::Maintenance for MaintenanceService {
    type SnapshotStream = LimitedStream<SnapshotStream>;

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let options = CallOptions::check_on_learner(&self.core_handle, request.metadata()).await?;
        let core_handle = self.core_handle.with_origin(origin(request.extensions()));
        let _memory = request.extensions().get().map(Connection::hold_backup).transpose()?;
        let creation =
            self.snapshots.begin(&core_handle, credentials(request.metadata(), request.extensions()));
        let snapshot = options.run_call(&self.core_handle, creation).await?;
        Ok(Response::new(options.limit(&self.core_handle, snapshot)))
    }

    /// The response is an empty list if the action or the type of the alarm is unknown, or if the type is `NONE`.
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        use pb::alarm_request::AlarmAction;
        let (metadata, extensions, message) = request.into_parts();
        let action = AlarmAction::try_from(message.action).ok();
        let known_alarm = action.and_then(|_| core::Alarm::from_number(message.alarm));
        let alarm = known_alarm.unwrap_or_default();
        let member = MemberId(message.member_id);
        let request = match action {
            Some(AlarmAction::Activate) => core::Request::AlarmSet { activate: true, member, alarm },
            Some(AlarmAction::Deactivate) => core::Request::AlarmSet { activate: false, member, alarm },
            Some(AlarmAction::Get) | None => core::Request::AlarmList { alarm },
        };
        match call_core(&self.core_handle, &metadata, &extensions, request).await? {
            core::Response::AlarmList { header, mut alarms } => {
                if known_alarm.is_none() {
                    alarms.clear();
                }
                let alarms = alarms.into_iter().map(|(member, alarm)| pb::AlarmMember {
                    member_id: member.0,
                    alarm: alarm.number().into(),
                });
                let header = self.header(header);
                Ok(Response::new(pb::AlarmResponse { header, alarms: alarms.collect() }))
            }
            other => mismatched("Alarm", &other),
        }
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let status = read_status(&self.core_handle, &request).await?;
        let mut response =
            Response::new(status_response(&self.core_handle, &status, self.core_handle.is_starting()));
        response.metadata_mut().insert(VERSION_KEY, MetadataValue::from_static(env!("CARGO_PKG_VERSION")));
        Ok(response)
    }

    /// The response has no header, as in etcd.
    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let target = MemberId(message.target_id);
        match call_core(&self.core_handle, &metadata, &extensions, core::Request::MoveLeader { target })
            .await?
        {
            core::Response::MoveLeader => Ok(Response::new(pb::MoveLeaderResponse { header: None })),
            other => mismatched("MoveLeader", &other),
        }
    }

    /// The response has no header, as in etcd.
    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        match call_core(
            &self.core_handle,
            request.metadata(),
            request.extensions(),
            core::Request::Defragment,
        )
        .await?
        {
            core::Response::Defragment => Ok(Response::new(pb::DefragmentResponse { header: None })),
            other => mismatched("Defragment", &other),
        }
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        match call_core(&self.core_handle, request.metadata(), request.extensions(), core::Request::Hash)
            .await?
        {
            core::Response::Hash { header, hash } => {
                Ok(Response::new(pb::HashResponse { header: self.header(header), hash }))
            }
            other => mismatched("Hash", &other),
        }
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let hash = core::Request::HashKv { revision: message.revision };
        match call_core(&self.core_handle, &metadata, &extensions, hash).await? {
            core::Response::HashKv { header, hash, compact_revision, hash_revision } => {
                let header = self.header(header);
                Ok(Response::new(pb::HashKvResponse { header, hash, compact_revision, hash_revision }))
            }
            other => mismatched("HashKV", &other),
        }
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        use pb::downgrade_request::DowngradeAction;
        let (metadata, extensions, pb::DowngradeRequest { action, version }) = request.into_parts();
        let action = match DowngradeAction::try_from(action) {
            Ok(DowngradeAction::Validate) => core::DowngradeAction::Validate,
            Ok(DowngradeAction::Enable) => core::DowngradeAction::Enable,
            Ok(DowngradeAction::Cancel) => core::DowngradeAction::Cancel,
            Err(_) => return Err(refusal(holdfast_core::Status::UnknownMethod)),
        };
        match call_core(
            &self.core_handle,
            &metadata,
            &extensions,
            core::Request::Downgrade { action, version },
        )
        .await?
        {
            core::Response::Downgrade { header, version } => {
                let header = self.header(header);
                let version = version.to_string();
                Ok(Response::new(pb::DowngradeResponse { header, version }))
            }
            other => mismatched("Downgrade", &other),
        }
    }
}

/// Errors: the caller may not see the status.
pub(super) async fn read_status<T>(
    core_handle: &CoreHandle,
    request: &Request<T>,
) -> Result<core::StatusResponse, Status> {
    match call_core(core_handle, request.metadata(), request.extensions(), core::Request::Status).await? {
        core::Response::Status(status) => Ok(status),
        other => mismatched("Status", &other),
    }
}

pub(super) fn status_response(
    core_handle: &CoreHandle,
    status: &core::StatusResponse,
    is_starting: bool,
) -> pb::StatusResponse {
    let mut errors: Vec<String> = status.errors.iter().map(ToString::to_string).collect();
    if is_starting {
        errors.push(NOT_SERVING.to_owned());
    }

    pb::StatusResponse {
        header: Some(convert::header(core_handle.identity(), status.header)),
        version: VERSION.to_owned(),
        db_size: status.db_size_bytes,
        leader: status.leader.0,
        raft_index: status.raft_index,
        raft_term: status.header.raft_term,
        raft_applied_index: status.raft_applied_index,
        errors,
        db_size_in_use: status.db_size_in_use_bytes,
        is_learner: status.is_learner,
        // Holdfast has no storage schema of etcd, so it reports the version that belongs to the cluster version.
        storage_version: status.cluster_version.with_patch(),
        db_size_quota: status.db_size_quota_bytes,
        downgrade_info: Some(pb::DowngradeInfo {
            enabled: status.downgrade.is_some(),
            target_version: status.downgrade.map(|target| target.with_patch()).unwrap_or_default(),
        }),
    }
}
