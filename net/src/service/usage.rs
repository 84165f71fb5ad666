//! Reports what clients and prefixes take, and disconnects clients, for `holdfastctl top` and `holdfastctl client`.

use std::time::Duration;

use holdfast_api::proto::holdfast::v1 as pb;
use holdfast_core::Status as Refusal;
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};

use super::{check_root, refusal};
use crate::connection_memory::Connection;
use crate::core_handle::CoreHandle;
use crate::core_handle::usage::{TrafficSample, UsageRequest};

/// The time in which rates are measured.
const OBSERVATION: Duration = Duration::from_millis(500);

/// Implements the gRPC service `holdfast.v1.Usage`.
#[derive(Clone, Debug)]
pub(crate) struct UsageService(pub CoreHandle);

#[tonic::async_trait]
impl pb::usage_server::Usage for UsageService {
    async fn read(&self, request: Request<pb::UsageRequest>) -> Result<Response<pb::UsageResponse>, Status> {
        let (metadata, extensions, _) = request.into_parts();
        let header = check_root(&self.0, &metadata, &extensions).await?;

        let earlier = observe(&self.0).await;
        let usage = self.0.ask_about_usage(|reply| UsageRequest::Read { earlier, reply }).await;
        Ok(Response::new(pb::UsageResponse { header: Some(header), ..usage.ok_or_else(stopped)? }))
    }

    async fn disconnect(
        &self,
        request: Request<pb::DisconnectRequest>,
    ) -> Result<Response<pb::DisconnectResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let header = check_root(&self.0, &metadata, &extensions).await?;

        let caller = extensions.get().map(Connection::number);
        let result =
            self.0.ask_about_usage(|reply| UsageRequest::Disconnect { request, caller, reply }).await;
        let response =
            result.ok_or_else(stopped)?.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(pb::DisconnectResponse { header: Some(header), ..response }))
    }
}

/// Implements the gRPC service `holdfast.v1.Turns`.
#[derive(Clone, Debug)]
pub(crate) struct TurnsService(pub CoreHandle);

#[tonic::async_trait]
impl pb::turns_server::Turns for TurnsService {
    async fn read(&self, request: Request<pb::TurnsRequest>) -> Result<Response<pb::TurnsResponse>, Status> {
        let (metadata, extensions, _) = request.into_parts();
        let header = check_root(&self.0, &metadata, &extensions).await?;

        let earlier = observe(&self.0).await;
        let clients = self.0.ask_about_usage(|reply| UsageRequest::Turns { earlier, reply }).await;
        Ok(Response::new(pb::TurnsResponse { header: Some(header), clients: clients.ok_or_else(stopped)? }))
    }
}

/// Lets the time of an observation pass, and returns the traffic at its start.
async fn observe(core_handle: &CoreHandle) -> TrafficSample {
    let began = Instant::now();
    let connections = core_handle.connection_memory().connections();
    let by_connection = connections.into_iter().map(|it| (it.number(), it.traffic())).collect();
    sleep(OBSERVATION).await;
    TrafficSample { by_connection, age: began.elapsed() }
}

fn stopped() -> Status {
    refusal(Refusal::Stopped)
}
