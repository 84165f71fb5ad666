//! Leases: grant, revoke, keep alive.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::base::LeaseId;
use holdfast_core::request as core;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};

use super::call_options::{CallOptions, LimitedStream};
use super::credentials::credentials;
use super::keep_alive::{KeepAliveStream, SHARED_RENEWALS_MAX};
use super::{call_core, call_core_holding, mismatched, origin, respond_holding};
use crate::core_handle::CoreHandle;
use crate::core_handle::lease_witness::{LeaseUse, with_injected};

/// Implements the gRPC service `etcdserverpb.Lease`.
#[derive(Clone, Debug)]
pub struct LeaseService {
    core_handle: CoreHandle,
    /// Limits the renewals that all streams together have in progress.
    renewals: Arc<Semaphore>,
}

/// The responses of one keep-alive stream.
pub type KeepAlives = Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

impl LeaseService {
    pub fn new(core_handle: CoreHandle) -> LeaseService {
        LeaseService { core_handle, renewals: Arc::new(Semaphore::new(SHARED_RENEWALS_MAX)) }
    }

    fn header(&self, header: core::Header) -> Option<pb::ResponseHeader> {
        Some(convert::header(self.core_handle.identity(), header))
    }
}

#[tonic::async_trait]
impl pb::lease_server::Lease for LeaseService {
    type LeaseKeepAliveStream = LimitedStream<KeepAlives>;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let grant = core::LeaseGrantRequest { id: LeaseId(message.id), ttl: message.ttl };
        let response =
            call_core(&self.core_handle, &metadata, &extensions, core::Request::LeaseGrant(grant)).await?;
        let core::Response::LeaseGrant { header, id, ttl } = response else {
            mismatched("LeaseGrant", &response)
        };
        if let Some(witness) = &self.core_handle.lease_witness {
            LeaseUse { lease: id, ttl_s: ttl, origin: origin(&extensions), stream: None }.report(witness);
        }
        let header = self.header(header);
        Ok(Response::new(pb::LeaseGrantResponse { header, id: id.0, ttl, error: String::new() }))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let revoke = core::Request::LeaseRevoke { id: LeaseId(message.id) };
        match call_core(&self.core_handle, &metadata, &extensions, revoke).await? {
            core::Response::LeaseRevoke { header } => {
                Ok(Response::new(pb::LeaseRevokeResponse { header: self.header(header) }))
            }
            other => mismatched("LeaseRevoke", &other),
        }
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let (metadata, extensions, requests) = request.into_parts();
        let options = CallOptions::check(&self.core_handle, &metadata).await?;
        let origin = origin(&extensions);
        let caller = (origin, credentials(&metadata, &extensions));
        let LeaseService { core_handle, renewals } = self.clone();
        let connection = extensions.get().cloned();
        let responses: KeepAlives = match core_handle.lease_witness.clone() {
            None => Box::pin(KeepAliveStream::new(core_handle, caller, requests, renewals).of(connection)),
            Some(witness) => {
                let (requests, stream) = with_injected(requests);
                let report = move |renewed: &pb::LeaseKeepAliveResponse| {
                    let stream = Some(stream.clone());
                    LeaseUse { lease: LeaseId(renewed.id), ttl_s: renewed.ttl, origin, stream }
                        .report(&witness);
                };
                Box::pin(
                    KeepAliveStream::new(core_handle, caller, requests, renewals)
                        .of(connection)
                        .inspect_ok(report),
                )
            }
        };
        Ok(Response::new(options.limit_endless(&self.core_handle, responses)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let request = core::Request::LeaseTimeToLive { id: LeaseId(message.id), keys: message.keys };
        let (response, held) = call_core_holding(&self.core_handle, &metadata, &extensions, request).await?;
        let core::Response::LeaseTimeToLive { header, id, ttl, granted_ttl, keys } = response else {
            mismatched("LeaseTimeToLive", &response)
        };
        let header = self.header(header);
        Ok(respond_holding(pb::LeaseTimeToLiveResponse { header, id: id.0, ttl, granted_ttl, keys }, held))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let (metadata, extensions, _) = request.into_parts();
        let request = core::Request::LeaseLeases;
        let (response, held) = call_core_holding(&self.core_handle, &metadata, &extensions, request).await?;
        let core::Response::LeaseLeases { header, ids } = response else {
            mismatched("LeaseLeases", &response)
        };
        let leases = ids.into_iter().map(|id| pb::LeaseStatus { id: id.0 }).collect();
        Ok(respond_holding(pb::LeaseLeasesResponse { header: self.header(header), leases }, held))
    }
}
