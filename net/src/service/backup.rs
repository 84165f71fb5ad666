//! Reports leases, users and roles, for continuous backups.

use holdfast_api::proto::holdfast::v1 as pb;
use holdfast_api::{accounts, convert};
use holdfast_core::request as core;
use tonic::{Request, Response, Status};

use super::{check_root, mismatched, refusal};
use crate::core_handle::CoreHandle;

/// Implements the gRPC service `holdfast.v1.Backup`.
pub struct BackupService(pub CoreHandle);

#[tonic::async_trait]
impl pb::backup_server::Backup for BackupService {
    async fn tables(
        &self,
        request: Request<pb::TablesRequest>,
    ) -> Result<Response<pb::TablesResponse>, Status> {
        let BackupService(core_handle) = self;
        let (metadata, extensions, _) = request.into_parts();
        check_root(core_handle, &metadata, &extensions).await?;
        // As a request of the caller, it would enter the journal each second, and displace the actions of operators.
        let (header, backup) = match core_handle.call_as_root(core::Request::Backup).await.map_err(refusal)? {
            core::Response::Backup { header, backup } => (header, backup),
            other => mismatched("Tables", &other),
        };
        Ok(Response::new(pb::TablesResponse {
            header: Some(convert::header(core_handle.identity(), header)),
            lease_ids: backup.leases.iter().map(|lease| lease.id.0).collect(),
            lease_ttls: backup.leases.iter().map(|lease| lease.ttl_s).collect(),
            accounts: backup.auth.as_ref().map(accounts::message),
        }))
    }
}
