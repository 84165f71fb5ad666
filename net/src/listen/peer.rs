//! The peer port: gRPC for members, plain HTTP for operators and etcd's tools.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use hyper::body::Incoming;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::Service;

use super::connection_limit::ConnectionLimit;
use super::http_router::{PlainHttp, Response, is_grpc};
use super::listener::Listener;
use super::services::{Call, CallLimits, GrpcServices};
use super::socket::{Options, Security, serve};
use crate::http_client;
use crate::peer::{PeerService, PeerTransport, RECEIVE_BYTES_MAX};

/// A header of every plain HTTP response of a Holdfast peer port. etcd's responses do not have it.
pub const PROTOCOL_HEADER: &str = "x-holdfast-peer-protocol";

/// Limit of the connections to a peer port, of which each member needs a few. Other connections must not use up the
/// files that the log needs.
const CONNECTIONS_MAX: usize = 64;

/// How long a server may take to report its version, and how much of its response is read.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const PROBE_BYTES_MAX: usize = 16 << 10;

/// Serves peer ports until `closed` is true.
pub async fn serve_peers(
    listeners: Vec<(Listener, Security)>,
    service: PeerService,
    plain: PlainHttp,
    closed: watch::Receiver<bool>,
) {
    // The peer port has no services for clients, like etcd's since 3.6.
    let mut services =
        GrpcServices::new(CallLimits { message_bytes_max: RECEIVE_BYTES_MAX, accepts_gzip: false });
    services.add_peer(service);
    let router = PeerRouter { services: Arc::new(services), plain };
    let options = Options {
        connection_limit: ConnectionLimit::new(CONNECTIONS_MAX),
        keepalive_interval: Duration::from_secs(10),
        keepalive_timeout: Duration::from_secs(5),
        grace: Duration::ZERO,
        ..Options::default()
    };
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

#[derive(Clone)]
struct PeerRouter {
    services: Arc<GrpcServices>,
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
        } else {
            Box::pin((self.plain)(request.map(drop)).map(Ok))
        }
    }
}

/// Returns whether the server at `url`, which refuses the peer protocol, is an etcd. Its response to `/version` shows
/// that.
pub async fn is_real_etcd(transport: &PeerTransport, url: &str) -> bool {
    match tokio::time::timeout(PROBE_TIMEOUT, request_version(transport, url)).await {
        Ok(Ok(response)) => is_etcd_response(&response),
        Ok(Err(_)) | Err(_) => false,
    }
}

async fn request_version(transport: &PeerTransport, url: &str) -> io::Result<http::Response<Bytes>> {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    let request = http::Request::get("/version").header(http::header::HOST, address).body(Bytes::new());
    let request = request.map_err(io::Error::other)?;
    http_client::send(transport.connect_http1(url).await?, request, PROBE_BYTES_MAX).await
}

fn is_etcd_response(response: &http::Response<Bytes>) -> bool {
    let has_version = String::from_utf8_lossy(response.body()).contains("\"etcdserver\"");
    has_version && !response.headers().contains_key(PROTOCOL_HEADER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_etcd_is_recognized_by_its_response() {
        let body = r#"{"etcdserver":"3.7.4","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
        let response = |header, body| {
            http::Response::builder().header(header, "1").body(Bytes::from(body)).expect("it is valid")
        };
        assert!(is_etcd_response(&response("Content-Type", body)));
        assert!(!is_etcd_response(&response("X-Holdfast-Peer-Protocol", body)));
        assert!(!is_etcd_response(&response("Content-Type", "404 page not found")));
    }
}
