//! The standard gRPC health protocol. It has one service: the whole server, whose name is the empty string.
//!
//! Source: grpc-go health/server.go, as etcd 3.7.4 registers it.

use std::pin::Pin;

use futures_util::stream::{self, StreamExt};
use futures_util::{Stream, future};
use holdfast_api::proto::healthpb as pb;
use pb::health_check_response::ServingStatus;
use tonic::{Request, Response, Status};

use super::call_options::{CallOptions, LimitedStream};
use crate::core_handle::CoreHandle;

/// Implements the gRPC service `grpc.health.v1.Health`.
#[derive(Clone, Debug)]
pub struct HealthService {
    core_handle: CoreHandle,
}

/// The responses of one health watch.
pub type HealthResponses = Pin<Box<dyn Stream<Item = Result<pb::HealthCheckResponse, Status>> + Send>>;

impl HealthService {
    pub fn new(core_handle: CoreHandle) -> HealthService {
        HealthService { core_handle }
    }

    fn status(&self) -> ServingStatus {
        if self.core_handle.is_starting() || self.core_handle.is_closing() || self.core_handle.is_stopped() {
            ServingStatus::NotServing
        } else {
            ServingStatus::Serving
        }
    }
}

fn response(status: ServingStatus) -> pb::HealthCheckResponse {
    pb::HealthCheckResponse { status: status as i32 }
}

#[tonic::async_trait]
impl pb::health_server::Health for HealthService {
    type WatchStream = LimitedStream<HealthResponses>;

    async fn check(
        &self,
        request: Request<pb::HealthCheckRequest>,
    ) -> Result<Response<pb::HealthCheckResponse>, Status> {
        CallOptions::check(&self.core_handle, request.metadata()).await?;
        if !request.get_ref().service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        Ok(Response::new(response(self.status())))
    }

    async fn list(
        &self,
        request: Request<pb::HealthListRequest>,
    ) -> Result<Response<pb::HealthListResponse>, Status> {
        CallOptions::check(&self.core_handle, request.metadata()).await?;
        let statuses = [(String::new(), response(self.status()))].into();
        Ok(Response::new(pb::HealthListResponse { statuses }))
    }

    /// Sends the current status, and the next one at the end of a start. The stream stays open even for an unknown
    /// service, which might be registered later.
    async fn watch(
        &self,
        request: Request<pb::HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let options = CallOptions::check(&self.core_handle, request.metadata()).await?;
        let known = request.get_ref().service.is_empty();
        let status = if known { self.status() } else { ServingStatus::ServiceUnknown };
        let first = stream::once(future::ready(Ok(response(status))));

        let service = self.clone();
        let started = stream::once(async move {
            service.core_handle.wait_for(|state| !state.is_starting).await;
            service.status()
        });
        let changed = started.filter(move |later| future::ready(known && *later != status));

        let stream: HealthResponses =
            Box::pin(first.chain(changed.map(response).map(Ok)).chain(stream::pending()));
        Ok(Response::new(options.limit_endless(&self.core_handle, stream)))
    }
}
