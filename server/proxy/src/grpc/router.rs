//! Routes a request to the service of the proxy that can share work between clients, or else to the cluster.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt as _;
use holdfast_client::Client;
use holdfast_net::listen::{
    Call, CallLimits, GrpcServices, PlainHttp, Response, is_grpc, respond_plainly, split_path, within,
};
use holdfast_net::service::timeout_of;
use http_body_util::{BodyExt as _, Limited};
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use super::caller::status;

/// Source: grpc-go server.go (defaultServerMaxReceiveMessageSize).
pub const LIMITS: CallLimits = CallLimits { message_bytes_max: 4 << 20, accepts_gzip: false };

/// Services whose calls are forwarded unchanged. Each of their methods has one request, and any number of responses.
const FORWARDED: [&str; 4] =
    ["etcdserverpb.Auth", "etcdserverpb.Maintenance", "v3lockpb.Lock", "v3electionpb.Election"];

/// All services of the port. Clones share them.
#[derive(Clone)]
pub struct ProxyRouter {
    pub client: Client,
    pub services: Arc<GrpcServices>,
    pub plain: PlainHttp,
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

impl ProxyRouter {
    fn respond(&self, request: http::Request<Body>) -> Call {
        if !is_grpc(&request) {
            return respond_plainly(&self.plain, request);
        }
        // Calls to the cluster have no deadline of their own. They end when their future is dropped.
        within(timeout_of(request.headers()), self.call_service(request))
    }

    fn call_service(&self, request: http::Request<Body>) -> Call {
        if split_path(request.uri().path()).is_ok_and(|(service, _)| FORWARDED.contains(&service)) {
            let call = forward(self.client.clone(), request);
            return Box::pin(call.map(|response| Ok(response.unwrap_or_else(Status::into_http))));
        }
        self.services.call(request)
    }
}

/// Forwards a call to the cluster.
async fn forward(client: Client, request: http::Request<Body>) -> Result<Response, Status> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, LIMITS.message_bytes_max).collect().await;
    let body = body.map_err(|error| Status::resource_exhausted(error.to_string()))?.to_bytes();
    client.pass(http::Request::from_parts(head, body)).await.map_err(status)
}

impl<B> Service<http::Request<B>> for ProxyRouter
where
    B: http_body::Body<Data = Bytes, Error: Into<Failure> + Send> + Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future = Call;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        self.respond(request.map(Body::new))
    }
}
