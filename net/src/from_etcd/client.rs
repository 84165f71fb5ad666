//! Requests to the peer port of etcd.
//!
//! Source: etcd 3.7.4 server/etcdserver/api/etcdhttp/peer.go, server/etcdserver/corrupt.go (hashKVHandler).

use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::base::ClusterId;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_etcd_files::backup::read_member;
use holdfast_etcd_files::directory::{EARLIEST, supported_version};
use http::request::Builder;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use thiserror::Error;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::listen::PROTOCOL_HEADER;
use crate::peer::{MemberList, PeerTransport, RECEIVE_BYTES_MAX};

pub const CLUSTER_HEADER: &str = "x-etcd-cluster-id";

/// Time limit for a connection or a request. For a hash, etcd may have to read its whole database.
pub const TIMEOUT: Duration = Duration::from_secs(3);
pub const HASH_TIMEOUT: Duration = Duration::from_secs(60);

/// How much of the text of a refusal is kept.
const REASON_CHARS_MAX: usize = 200;

/// A connection, on which one request follows the other.
#[derive(Debug)]
pub struct EtcdConnection {
    sender: SendRequest<Full<Bytes>>,
    host: String,
}

/// A hash of the keys at a revision. Two can be compared if their revisions and their compact revisions are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hash {
    pub hash: u32,
    pub compact_revision: i64,
    pub revision: i64,
}

impl Hash {
    /// Reads the response to a request for a revision, where 0 means the current one.
    pub(super) fn read(fields: &Value, requested: i64) -> Result<Hash, RequestError> {
        let number = |field: &Value| field.as_i64().unwrap_or(0);
        Ok(Hash {
            hash: number(&fields["hash"]).try_into().map_err(|_| RequestError::Invalid)?,
            compact_revision: number(&fields["compact_revision"]),
            revision: if requested == 0 { number(&fields["header"]["revision"]) } else { requested },
        })
    }
}

/// Why a request to or from etcd has failed.
#[derive(Debug, Error)]
pub enum RequestError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("no response in time")]
    Timeout(#[from] Elapsed),
    #[error("the connection ended")]
    Ended,
    #[error("there is no connection to the member")]
    NotConnected,
    #[error("the server is Holdfast")]
    Holdfast,
    #[error("the server sends what no etcd does")]
    Invalid,
    #[error("{status}: {reason}")]
    Refused { status: StatusCode, reason: String },
    #[error("it runs etcd {0}, and only {EARLIEST} to {ours} are supported", ours = ClusterVersion::OURS)]
    Version(String),
}

impl From<prost::DecodeError> for RequestError {
    fn from(_: prost::DecodeError) -> RequestError {
        RequestError::Invalid
    }
}

impl EtcdConnection {
    pub async fn connect(transport: &PeerTransport, url: &str) -> Result<EtcdConnection, RequestError> {
        let target = transport.look_up(url).await.map_err(io::Error::other)?;
        let stream = timeout(TIMEOUT, transport.stream(&target, &[])).await??;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // It ends when the client and the body of its last response are dropped.
        tokio::spawn(connection);
        Ok(EtcdConnection { sender, host: target.authority() })
    }

    /// The release of the server. Errors: it is not a supported one.
    pub async fn version(&mut self) -> Result<ClusterVersion, RequestError> {
        let versions = json_of(&self.call(Request::get("/version"), Bytes::new(), TIMEOUT).await?)?;
        let text = versions["etcdserver"].as_str().ok_or(RequestError::Invalid)?;
        supported_version(text).ok_or_else(|| RequestError::Version(shortened(text.as_bytes())))
    }

    pub async fn members(&mut self) -> Result<MemberList, RequestError> {
        let response = self.call(Request::get("/members"), Bytes::new(), TIMEOUT).await?;
        let list = json_of(&response)?;
        let read = || {
            let cluster_id =
                u64::from_str_radix(response.headers().get(CLUSTER_HEADER)?.to_str().ok()?, 16).ok()?;
            let members = list.as_array()?.iter().map(|member| read_member(member.to_string().as_bytes()));
            let mut members: Vec<_> = members.collect::<Option<_>>()?;
            // etcd knows the names of the initial members before they start. Here, a name means that a member has.
            members
                .iter_mut()
                .filter(|member| member.client_urls.is_empty())
                .for_each(|member| member.name.clear());
            members.sort_by_key(|member| member.id);
            Some(MemberList {
                cluster_id: ClusterId(cluster_id),
                members,
                removed: Vec::new(),
                has_etcd: true,
            })
        };
        read().ok_or(RequestError::Invalid)
    }

    /// Unless etcd has recorded this hash at a compaction, it reads its whole database, and applies no entry meanwhile.
    pub async fn hash(&mut self, revision: i64) -> Result<Hash, RequestError> {
        let body = json!({ "revision": revision }).to_string();
        let fields = json_of(&self.call(Request::get("/members/hashkv"), body.into(), HASH_TIMEOUT).await?)?;
        Hash::read(&fields, revision)
    }

    /// Sends a request that only Holdfast serves.
    pub(super) async fn ask_holdfast(&mut self, request: Builder) -> Result<Value, RequestError> {
        let (head, body) = self.send(request, Bytes::new()).await?.into_parts();
        let body = collect(body).await?;
        if head.status != StatusCode::OK {
            return Err(RequestError::Refused { status: head.status, reason: shortened(&body) });
        }
        json_of(&Response::new(body))
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Returns the whole response.
    pub(super) async fn call(
        &mut self,
        request: Builder,
        body: Bytes,
        within: Duration,
    ) -> Result<Response<Bytes>, RequestError> {
        let exchange = async {
            let (head, body) = self.open(request, body).await?.into_parts();
            Ok(Response::from_parts(head, collect(body).await?))
        };
        timeout(within, exchange).await?
    }

    /// Returns when etcd has accepted the request.
    pub(super) async fn open(
        &mut self,
        request: Builder,
        body: Bytes,
    ) -> Result<Response<Incoming>, RequestError> {
        let response = self.send(request, body).await?;
        match response.status() {
            _ if response.headers().contains_key(PROTOCOL_HEADER) => Err(RequestError::Holdfast),
            StatusCode::OK => Ok(response),
            status => Err(RequestError::Refused {
                status,
                reason: shortened(&collect(response.into_body()).await?),
            }),
        }
    }

    async fn send(&mut self, request: Builder, body: Bytes) -> Result<Response<Incoming>, RequestError> {
        let request =
            request.header(http::header::HOST, &self.host).body(Full::new(body)).map_err(io::Error::other)?;
        self.sender.ready().await?;
        Ok(self.sender.send_request(request).await?)
    }
}

/// Whether the server at `url` responds as an etcd of any release, within a second.
pub async fn is_etcd(transport: &PeerTransport, url: &str) -> bool {
    let version = async { EtcdConnection::connect(transport, url).await?.version().await };
    matches!(timeout(Duration::from_secs(1), version).await, Ok(Ok(_) | Err(RequestError::Version(_))))
}

pub async fn collect(body: Incoming) -> Result<Bytes, RequestError> {
    Ok(Limited::new(body, RECEIVE_BYTES_MAX).collect().await.map_err(io::Error::other)?.to_bytes())
}

fn json_of(response: &Response<Bytes>) -> Result<Value, RequestError> {
    serde_json::from_slice(response.body()).map_err(|_| RequestError::Invalid)
}

fn shortened(text: &[u8]) -> String {
    text.trim_ascii().escape_ascii().take(REASON_CHARS_MAX).map(char::from).collect()
}
