//! Serves clients and members on the simulated network, which has no encoding, HTTP, limits or layers.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use holdfast_api::proto::etcdserverpb::{
    self as pb, auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
    lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
};
use holdfast_api::proto::healthpb::health_server::HealthServer;
use holdfast_api::proto::holdfast::peer_server::{Peer, PeerServer};
use holdfast_api::proto::holdfast::{MembersRequest, MembersResponse, PeerFrame};
use holdfast_api::proto::v3electionpb::election_server::ElectionServer;
use holdfast_api::proto::v3lockpb::lock_server::LockServer;
use tokio::time::sleep;
use tonic::transport::{Error, Server};
use tonic::{Request, Response, Status, Streaming};

use crate::backup::Snapshots;
use crate::core_handle::CoreHandle;
use crate::peer::{PeerService, ResponseFrames, WaitingHost};
use crate::service::{
    AuthService, ClusterService, ElectionService, HealthService, KvService, LeaseService, LockService,
    MaintenanceService, WatchService,
};

/// Metadata with which a client makes the responses of its watch slower: nanoseconds between two responses. This
/// replaces flow control, which the simulated transport does not have.
pub const PACE: &str = "simulated-pace-ns";

/// Serves clients until the simulated node is killed. Errors: the address is not available.
pub async fn listen_madsim(address: SocketAddr, core_handle: CoreHandle) -> Result<(), Error> {
    let core_handle = core_handle.with_batcher();
    Server::builder()
        .add_service(KvServer::new(KvService::new(core_handle.clone())))
        .add_service(WatchServer::new(PacedWatch(WatchService::new(core_handle.clone()))))
        .add_service(LeaseServer::new(LeaseService::new(core_handle.clone())))
        .add_service(ClusterServer::new(ClusterService::new(core_handle.clone())))
        .add_service(MaintenanceServer::new(MaintenanceService::new(core_handle.clone(), Snapshots)))
        .add_service(AuthServer::new(AuthService::new(core_handle.clone())))
        .add_service(LockServer::new(LockService::new(core_handle.clone())))
        .add_service(ElectionServer::new(ElectionService::new(core_handle.clone())))
        .add_service(HealthServer::new(HealthService::new(core_handle)))
        .serve(address)
        .await
}

/// Serves members until the simulated node is killed. Errors: the address is not available.
pub async fn listen_peers_madsim(address: SocketAddr, service: PeerService) -> Result<(), Error> {
    Server::builder().add_service(PeerServer::new(InterruptiblePeer(service))).serve(address).await
}

/// Reports to other hosts why this one runs no member, until the future is dropped.
pub async fn serve_waiting_host(address: SocketAddr, host: WaitingHost) -> Infallible {
    loop {
        // A simulated address is in use until the last connection of its previous server has ended.
        Server::builder().add_service(PeerServer::new(host.clone())).serve(address).await.ok();
        sleep(Duration::from_millis(10)).await;
    }
}

#[tonic::async_trait]
impl Peer for WaitingHost {
    type CarryStream = ResponseFrames;

    async fn carry(&self, _: Request<Streaming<PeerFrame>>) -> Result<Response<ResponseFrames>, Status> {
        Err(self.refusal.clone())
    }

    async fn members(&self, _: Request<MembersRequest>) -> Result<Response<MembersResponse>, Status> {
        Err(self.refusal.clone())
    }
}

/// A peer service whose connections end when its transport is interrupted.
struct InterruptiblePeer(PeerService);

#[tonic::async_trait]
impl Peer for InterruptiblePeer {
    type CarryStream = ResponseFrames;

    async fn carry(
        &self,
        request: Request<Streaming<PeerFrame>>,
    ) -> Result<Response<ResponseFrames>, Status> {
        let interruption = self.0.shared().transport.interruption();
        let frames = self.0.carry(request).await?.into_inner();
        Ok(Response::new(frames.take_until(interruption).boxed()))
    }

    async fn members(&self, request: Request<MembersRequest>) -> Result<Response<MembersResponse>, Status> {
        self.0.members(request).await
    }
}

/// A watch service whose responses are delayed by `PACE`.
struct PacedWatch(WatchService);

#[tonic::async_trait]
impl pb::watch_server::Watch for PacedWatch {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let value = request.metadata().get(PACE).and_then(|text| text.to_str().ok());
        let pause = Duration::from_nanos(value.and_then(|text| text.parse().ok()).unwrap_or(0));
        let responses = self.0.watch(request).await?.into_inner();
        if pause.is_zero() {
            return Ok(Response::new(responses.boxed()));
        }
        let paced = stream::unfold(Box::pin(responses), move |mut responses| async move {
            let response = responses.next().await?;
            sleep(pause).await;
            Some((response, responses))
        });
        Ok(Response::new(paced.boxed()))
    }
}
