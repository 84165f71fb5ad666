//! The peer port: gRPC for members, plain HTTP for operators and etcd's tools.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, pending};
use hyper::body::Incoming;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::Service;

use super::connection_limit::ConnectionLimit;
use super::http_router::{PlainHttp, Response, is_grpc, respond_plainly};
use super::listener::Listener;
use super::services::{Call, CallLimits, GrpcServices};
use super::socket::{PortSecurity, SocketOptions, serve};
use crate::from_etcd::EtcdPeers;
use crate::peer::{PROTOCOL, PeerService, RECEIVE_BYTES_MAX, WaitingHost};

/// A header of every plain HTTP response of a Holdfast peer port. etcd's responses do not have it.
pub const PROTOCOL_HEADER: &str = "x-holdfast-peer-protocol";

/// Limit of the connections to a peer port, of which each member needs a few. Other connections must not use up the
/// files that the log needs.
const CONNECTIONS_MAX: usize = 64;

/// Serves peer ports until `closed` is true.
pub async fn serve_peers(
    listeners: Vec<(Listener, PortSecurity)>,
    service: PeerService,
    plain: PlainHttp,
    closed: watch::Receiver<bool>,
) {
    // The peer port has no services for clients, like etcd's since 3.6.
    let mut services =
        GrpcServices::new(CallLimits { message_bytes_max: RECEIVE_BYTES_MAX, accepts_gzip: false });
    let etcd = service.shared().etcd.clone();
    services.add_peer(service);
    let router = PeerRouter { services: Arc::new(services), etcd, plain };
    let options = options();
    let mut serving = JoinSet::new();
    for (listener, security) in listeners {
        let mut closed = closed.clone();
        let closing = async move {
            // A sender that is dropped closes the port as well.
            closed.wait_for(|closed| *closed).await.ok();
        };
        serving.spawn(serve(listener, security, router.clone(), options.clone(), closing));
    }
    while serving.join_next().await.is_some() {}
}

/// Reports to other hosts why this one runs no member, until the future is dropped.
pub async fn serve_waiting_host(listeners: Vec<(Listener, PortSecurity)>, host: WaitingHost) -> Infallible {
    let each = |(listener, security)| serve(listener, security, host.clone(), options(), pending());
    join_all(listeners.into_iter().map(each)).await;
    pending().await
}

fn options() -> SocketOptions {
    SocketOptions {
        connection_limit: ConnectionLimit::new(CONNECTIONS_MAX),
        keepalive_interval: Duration::from_secs(10),
        keepalive_timeout: Duration::from_secs(5),
        grace: Duration::ZERO,
        ..SocketOptions::default()
    }
}

#[derive(Clone)]
struct PeerRouter {
    services: Arc<GrpcServices>,
    etcd: Option<Arc<EtcdPeers>>,
    plain: PlainHttp,
}

impl Service<http::Request<Incoming>> for PeerRouter {
    type Response = Response;
    type Error = Infallible;
    type Future = Call;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Incoming>) -> Self::Future {
        if is_grpc(&request) {
            self.services.call(request.map(Body::new))
        } else if let Some(etcd) = &self.etcd
            && let Some(route) = etcd.route(&request)
        {
            Box::pin(Arc::clone(etcd).respond(route, request).map(Ok))
        } else {
            respond_plainly(&self.plain, request.map(Body::new))
        }
    }
}

impl<B> Service<http::Request<B>> for WaitingHost {
    type Response = Response;
    type Error = Infallible;
    type Future = Ready<Result<Response, Infallible>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _request: http::Request<B>) -> Self::Future {
        let mut response: Response = self.refusal.clone().into_http();
        response.headers_mut().insert(PROTOCOL_HEADER, PROTOCOL.into());
        ready(Ok(response))
    }
}
