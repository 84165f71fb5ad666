//! The requests that etcd's members send to the peer port.
//!
//! etcd *exits* if a stream is answered with 410, or a message with 403. Only a dismissed member receives the first,
//! and none the second. `/members/hashkv` is not served, because a wrong hash would raise an alarm in etcd's cluster.
//!
//! Source: etcd 3.7.4 server/etcdserver/api/rafthttp/http.go, stream.go (dial), util.go (checkPostResponse).

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::stream;
use holdfast_core::base::MemberId;
use holdfast_etcd_files::directory::messages::RaftMessage;
use holdfast_etcd_files::directory::supported_version;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::body::Incoming;
use prost::Message;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::body::Body;

use super::client::{CLUSTER_HEADER, collect};
use super::frames::FrameReader;
use super::send::SendingStream;
use super::{EtcdPeers, RequestError, Stage, comparison};
use crate::listen::{PROTOCOL_HEADER, whole_body};
use crate::peer::{PROTOCOL, PeerEvent, PeerNote};
use crate::service::VERSION;

type Response = http::Response<Body>;

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Version,
    Probe,
    MessageStream,
    EntryStream,
    Message,
    Snapshot,
    /// The request of another member of Holdfast that compares its data.
    Comparison,
}

impl EtcdPeers {
    /// `None`: the usual endpoints of the port respond.
    pub(crate) fn route(&self, request: &Request<Incoming>) -> Option<Route> {
        match (request.method(), request.uri().path()) {
            (&Method::GET, "/version") if !self.is_taken_over() => Some(Route::Version),
            (&Method::GET, "/raft/probing") => Some(Route::Probe),
            (&Method::GET, path) if path.starts_with("/raft/stream/message/") => Some(Route::MessageStream),
            (&Method::GET, path) if path.starts_with("/raft/stream/msgapp/") => Some(Route::EntryStream),
            (&Method::POST, "/raft") => Some(Route::Message),
            (&Method::POST, "/raft/snapshot") => Some(Route::Snapshot),
            (&Method::GET, path) if path.starts_with(comparison::PATH) => Some(Route::Comparison),
            _ => None,
        }
    }

    pub(crate) async fn respond(self: Arc<Self>, route: Route, request: Request<Incoming>) -> Response {
        let mut response = match route {
            Route::Version => self.versions(),
            Route::Probe => {
                text(StatusCode::OK, json!({ "OK": true, "Now": chrono::Utc::now().to_rfc3339() }))
            }
            Route::Comparison => {
                let path = request.uri().path().to_owned();
                let cluster_id = u64::from_str_radix(header(&request, CLUSTER_HEADER), 16).ok();
                if cluster_id == Some(self.shared.identity.cluster_id.0) {
                    match self.comparisons.respond(&path).await {
                        Ok(fields) => text(StatusCode::OK, fields),
                        Err(why) => text(StatusCode::SERVICE_UNAVAILABLE, why),
                    }
                } else {
                    text(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch")
                }
            }
            _ => match self.sender(route, &request) {
                Err((status, why)) => text(status, why),
                Ok(from) if request.method() == Method::GET => self.open_stream(from, route, &request),
                Ok(from) => self.accept(from, route, request.into_body()).await,
            },
        };
        let headers = response.headers_mut();
        headers.insert(PROTOCOL_HEADER, PROTOCOL.into());
        headers.insert("x-server-version", HeaderValue::from_static(VERSION));
        // etcd would keep many idle connections, and the port accepts only a few.
        headers.insert(http::header::CONNECTION, HeaderValue::from_static("close"));
        response
    }

    /// Claims the earliest release among etcd's members, so that this one neither raises nor holds back their
    /// cluster's.
    fn versions(&self) -> Response {
        let Stage::Following { cluster } = self.stage() else {
            return text(StatusCode::SERVICE_UNAVAILABLE, "the member is starting");
        };
        let server = self.connected().values().map(|member| member.version).min().unwrap_or(cluster);
        text(
            StatusCode::OK,
            json!({ "etcdserver": server.with_patch(), "etcdcluster": cluster.min(server).with_patch() }),
        )
    }

    /// Errors: the refusal. etcd recognizes some of their texts.
    fn sender(
        &self,
        route: Route,
        request: &Request<Incoming>,
    ) -> Result<MemberId, (StatusCode, &'static str)> {
        let id = |name| u64::from_str_radix(header(request, name), 16).ok();
        let require = |is_met: bool, why| is_met.then_some(()).ok_or((StatusCode::PRECONDITION_FAILED, why));
        let identity = &self.shared.identity;
        let is_stream = matches!(route, Route::MessageStream | Route::EntryStream);
        require(id(CLUSTER_HEADER) == Some(identity.cluster_id.0), "cluster ID mismatch")?;
        require(supported_version(header(request, "x-server-version")).is_some(), "incompatible version")?;
        require(!is_stream || id("x-raft-to") == Some(identity.member_id.0), "to field mismatch")?;
        match id("x-server-from").map(MemberId).filter(|from| *from != identity.member_id) {
            Some(from) if self.follows(from) => Ok(from),
            Some(from) if is_stream && self.dismisses(from) => {
                if route == Route::MessageStream {
                    self.shared.report(PeerEvent::Note(PeerNote::Dismissed { member: from }));
                }
                Err((StatusCode::GONE, "Holdfast has taken over this cluster"))
            }
            _ => Err((StatusCode::SERVICE_UNAVAILABLE, "the member does not follow etcd")),
        }
    }

    fn open_stream(self: Arc<Self>, to: MemberId, route: Route, request: &Request<Incoming>) -> Response {
        let (body, mut parts) = mpsc::channel(1);
        let sending = SendingStream { peers: self, to, body };
        if route == Route::MessageStream {
            let peer_urls = header(request, "x-peerurls").split(',').map(str::to_owned).collect();
            tokio::spawn(sending.send_messages(peer_urls));
        } else {
            tokio::spawn(sending.send_no_entries());
        }
        let frame = |part| Ok::<_, Infallible>(Frame::data(part));
        let frames = stream::poll_fn(move |context| parts.poll_recv(context).map(|part| part.map(frame)));
        Response::new(Body::new(StreamBody::new(frames)))
    }

    /// Receives a snapshot, or a single message, which etcd posts while this member has no stream to it.
    async fn accept(&self, from: MemberId, route: Route, body: Incoming) -> Response {
        let within = self.shared.timeouts.read;
        let receive = async {
            if route == Route::Snapshot {
                return self.receive_snapshot(from, FrameReader::new(body, within)).await;
            }
            self.receive(from, RaftMessage::decode(timeout(within, collect(body)).await??)?).await;
            Ok::<(), RequestError>(())
        };
        let Err(error) = receive.await else { return text(StatusCode::NO_CONTENT, "") };
        let why = format!("a snapshot or message of etcd cannot be received: {error}");
        self.shared.report(PeerEvent::Note(PeerNote::Refused { from, why }));
        text(StatusCode::INTERNAL_SERVER_ERROR, error)
    }
}

fn header<'a>(request: &'a Request<Incoming>, name: &str) -> &'a str {
    request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn text(status: StatusCode, text: impl std::fmt::Display) -> Response {
    let mut response = Response::new(whole_body(text.to_string().into()));
    *response.status_mut() = status;
    response
}
