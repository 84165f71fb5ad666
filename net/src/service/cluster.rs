//! Requests about the members of the cluster.

use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::base::MemberId;
use holdfast_core::request as core;
use tonic::{Request, Response, Status};

use super::{call_core, mismatched, refusal, timeout_of};
use crate::core_handle::CoreHandle;

/// Implements the gRPC service `etcdserverpb.Cluster`.
#[derive(Clone, Debug)]
pub struct ClusterService {
    core_handle: CoreHandle,
}

impl ClusterService {
    pub fn new(core_handle: CoreHandle) -> ClusterService {
        ClusterService { core_handle }
    }

    /// Converts a response header without its revision, which etcd does not set in this service.
    fn header(&self, header: core::Header) -> Option<pb::ResponseHeader> {
        Some(convert::header(self.core_handle.identity(), core::Header { revision: 0, ..header }))
    }
}

fn members(members: Vec<core::Member>) -> Vec<pb::Member> {
    members.into_iter().map(convert::member).collect()
}

#[tonic::async_trait]
impl pb::cluster_server::Cluster for ClusterService {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        if message.linearizable {
            self.core_handle.check_started(timeout_of(metadata.as_ref())).await.map_err(refusal)?;
        }

        let list = core::Request::MemberList { linearizable: message.linearizable };
        match call_core(&self.core_handle, &metadata, &extensions, list).await? {
            core::Response::MemberList { header, members: list } => {
                let header = self.header(header);
                Ok(Response::new(pb::MemberListResponse { header, members: members(list) }))
            }
            other => mismatched("MemberList", &other),
        }
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let add = core::Request::MemberAdd {
            peer_urls: message.peer_ur_ls,
            is_learner: message.is_learner,
            unix_s: self.core_handle.identity().wall.unix_s(),
        };
        match call_core(&self.core_handle, &metadata, &extensions, add).await? {
            core::Response::MemberAdd { header, member, members: list } => {
                Ok(Response::new(pb::MemberAddResponse {
                    header: self.header(header),
                    member: Some(convert::member(*member)),
                    members: members(list),
                }))
            }
            other => mismatched("MemberAdd", &other),
        }
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let remove = core::Request::MemberRemove { id: MemberId(message.id) };
        match call_core(&self.core_handle, &metadata, &extensions, remove).await? {
            core::Response::MemberRemove { header, members: list } => {
                let header = self.header(header);
                Ok(Response::new(pb::MemberRemoveResponse { header, members: members(list) }))
            }
            other => mismatched("MemberRemove", &other),
        }
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let id = MemberId(message.id);
        let peer_urls = message.peer_ur_ls;
        match call_core(
            &self.core_handle,
            &metadata,
            &extensions,
            core::Request::MemberUpdate { id, peer_urls },
        )
        .await?
        {
            core::Response::MemberUpdate { header, members: list } => {
                let header = self.header(header);
                Ok(Response::new(pb::MemberUpdateResponse { header, members: members(list) }))
            }
            other => mismatched("MemberUpdate", &other),
        }
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let promote = core::Request::MemberPromote { id: MemberId(message.id) };
        match call_core(&self.core_handle, &metadata, &extensions, promote).await? {
            core::Response::MemberPromote { header, members: list } => {
                let header = self.header(header);
                Ok(Response::new(pb::MemberPromoteResponse { header, members: members(list) }))
            }
            other => mismatched("MemberPromote", &other),
        }
    }
}
