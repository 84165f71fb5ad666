//! Routes a request to the service of the proxy that can share work between clients, or else to the cluster.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use holdfast_ctl::client::Client;
use holdfast_net::listen::{PlainHttp, Response, grpc_go_status, is_grpc, split_path};
use holdfast_net::proto::etcdserverpb::{
    cluster_server::ClusterServer, kv_server::KvServer, lease_server::LeaseServer, watch_server::WatchServer,
};
use http_body_util::{BodyExt as _, Limited};
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use super::caller::status;
use super::cluster::ProxyClusterService;
use super::kv::ProxyKvService;
use super::lease::ProxyLeaseService;
use super::watch::ProxyWatchService;

/// Limit for the size of a request. Source: grpc-go server.go (defaultServerMaxReceiveMessageSize).
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// All services of the port. Clones share them.
#[derive(Clone)]
pub struct ProxyRouter {
    pub client: Client,
    pub kv: KvServer<ProxyKvService>,
    pub watch: WatchServer<ProxyWatchService>,
    pub lease: LeaseServer<ProxyLeaseService>,
    pub cluster: ClusterServer<ProxyClusterService>,
    pub plain: PlainHttp,
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

impl ProxyRouter {
    async fn respond(mut self, request: http::Request<Body>) -> Result<Response, Infallible> {
        if !is_grpc(&request) {
            return Ok((self.plain)(request.map(drop)).await);
        }
        let path = request.uri().path().to_owned();
        let (service, _) = match split_path(&path) {
            Ok(target) => target,
            Err(status) => return Ok(status.into_http()),
        };
        let Ok(response) = match service {
            "etcdserverpb.KV" => self.kv.call(request).await,
            "etcdserverpb.Watch" => self.watch.call(request).await,
            "etcdserverpb.Lease" => self.lease.call(request).await,
            "etcdserverpb.Cluster" => self.cluster.call(request).await,
            "etcdserverpb.Auth" | "etcdserverpb.Maintenance" | "v3lockpb.Lock" | "v3electionpb.Election" => {
                return Ok(self.forward(request).await.unwrap_or_else(Status::into_http));
            }
            _ => return Ok(Status::unimplemented(format!("unknown service {service}")).into_http()),
        };
        Ok(grpc_go_status(response.headers(), &path).map_or(response, Status::into_http))
    }

    /// Forwards a call to the cluster. Each of these methods has one request message, and any number of responses.
    async fn forward(self, request: http::Request<Body>) -> Result<Response, Status> {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await;
        let body = body.map_err(|error| Status::resource_exhausted(error.to_string()))?.to_bytes();
        self.client.pass(http::Request::from_parts(head, body)).await.map_err(status)
    }
}

impl<B> Service<http::Request<B>> for ProxyRouter
where
    B: http_body::Body<Data = Bytes, Error: Into<Failure> + Send> + Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        Box::pin(self.clone().respond(request.map(Body::new)))
    }
}
