//! Reports the clients of the member, for `holdfastctl top`.

use holdfast_api::proto::holdfast::v1 as pb;
use tonic::{Request, Response, Status};

use super::{check_root, refusal};
use crate::core_handle::CoreHandle;

/// Implements the gRPC service `holdfast.v1.Clients`.
#[derive(Clone, Debug)]
pub struct ClientsService {
    core_handle: CoreHandle,
}

impl ClientsService {
    pub fn new(core_handle: CoreHandle) -> ClientsService {
        ClientsService { core_handle }
    }
}

#[tonic::async_trait]
impl pb::clients_server::Clients for ClientsService {
    async fn list(
        &self,
        request: Request<pb::ClientsRequest>,
    ) -> Result<Response<pb::ClientsResponse>, Status> {
        let (metadata, extensions, _) = request.into_parts();
        let header = check_root(&self.core_handle, &metadata, &extensions).await?;
        let clients = self.core_handle.clients().await.map_err(refusal)?;
        Ok(Response::new(pb::ClientsResponse { header: Some(header), ..clients }))
    }
}
