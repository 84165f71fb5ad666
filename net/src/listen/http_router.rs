//! Passes each HTTP request to its service: gRPC by the content type, everything else as plain HTTP.
//!
//! A `match` on the name of the service replaces tonic's router and its layers. Error texts of tonic that differ from
//! those of grpc-go are replaced. For a successful call, this costs only one look-up of a header.

use std::convert::Infallible;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either};
use futures_util::{FutureExt, TryFutureExt};
use http::{HeaderMap, HeaderValue, StatusCode, Version, header};
use prost::Message;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::codegen::Service;
use tonic::{Code, Status};

use super::socket::OverTls;
use super::{large_response, small_call};
use crate::backup::Snapshots;
use crate::core_handle::CoreHandle;
use crate::headers;
use crate::journal::Journal;
use crate::proto::etcdserverpb::kv_server::Kv;
use crate::proto::etcdserverpb::lease_server::Lease;
use crate::proto::etcdserverpb::{
    auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer, lease_server::LeaseServer,
    maintenance_server::MaintenanceServer, watch_server::WatchServer,
};
use crate::proto::healthpb::health_server::HealthServer;
use crate::proto::holdfast::v1::clients_server::ClientsServer;
use crate::proto::holdfast::v1::journal_server::JournalServer;
use crate::proto::v3electionpb::election_server::ElectionServer;
use crate::proto::v3lockpb::lock_server::LockServer;
use crate::service::{
    self, AuthService, CERTIFIED_USER, ClusterService, ElectionService, HealthService, KvService,
    LeaseService, LockService, MESSAGE_OVERHEAD_BYTES, MaintenanceService, WatchService, with_grpc_go_text,
};

/// The HTTP response of a service.
pub type Response = http::Response<Body>;

/// Responds to requests that are not gRPC: health, metrics, versions.
pub type PlainHttp =
    Arc<dyn Fn(http::Request<()>) -> Pin<Box<dyn Future<Output = Response> + Send>> + Send + Sync>;

/// A body that consists of `bytes`.
pub fn whole_body(bytes: Bytes) -> Body {
    Body::new(http_body_util::Full::new(bytes))
}

/// All services of a client port; clones share them.
#[derive(Clone)]
pub struct HttpRouter {
    /// `None`: the port serves plain HTTP only.
    servers: Option<Arc<Servers>>,
    plain: PlainHttp,
}

struct Servers {
    /// The services whose frequent calls `small_call` reads, and the limit of their messages.
    kv_service: KvService,
    lease_service: LeaseService,
    message_bytes_max: usize,
    kv: KvServer<KvService>,
    watch: WatchServer<WatchService>,
    lease: LeaseServer<LeaseService>,
    cluster: ClusterServer<ClusterService>,
    maintenance: MaintenanceServer<MaintenanceService>,
    auth: AuthServer<AuthService>,
    lock: LockServer<LockService>,
    election: ElectionServer<ElectionService>,
    health: HealthServer<HealthService>,
    journal: JournalServer<service::JournalService>,
    clients: ClientsServer<service::ClientsService>,
}

impl HttpRouter {
    /// Messages are refused unread if they are longer than `--max-request-bytes` plus 512 KiB.
    pub fn new(
        core_handle: &CoreHandle,
        snapshots: &Snapshots,
        journal: &Journal,
        plain: PlainHttp,
    ) -> HttpRouter {
        let limit = core_handle.identity().request_bytes_max as usize + MESSAGE_OVERHEAD_BYTES;
        macro_rules! server {
            ($server:ident($service:ident $(, $more:expr)?)) => {
                $server::new($service::new(core_handle.clone() $(, $more)?))
                    .max_decoding_message_size(limit)
                    .accept_compressed(CompressionEncoding::Gzip)
                    .send_compressed(CompressionEncoding::Gzip)
            };
        }
        let servers = Servers {
            kv_service: KvService::new(core_handle.clone()),
            lease_service: LeaseService::new(core_handle.clone()),
            message_bytes_max: limit,
            kv: server!(KvServer(KvService)),
            watch: server!(WatchServer(WatchService)),
            lease: server!(LeaseServer(LeaseService)),
            cluster: server!(ClusterServer(ClusterService)),
            maintenance: server!(MaintenanceServer(MaintenanceService, snapshots.clone())),
            auth: server!(AuthServer(AuthService)),
            lock: server!(LockServer(LockService)),
            election: server!(ElectionServer(ElectionService)),
            health: server!(HealthServer(HealthService)),
            journal: JournalServer::new(service::JournalService::new(core_handle.clone(), journal.clone())),
            clients: ClientsServer::new(service::ClientsService::new(core_handle.clone())),
        };
        HttpRouter { servers: Some(Arc::new(servers)), plain }
    }

    /// Creates the services of a port without gRPC.
    pub fn plain_only(plain: PlainHttp) -> HttpRouter {
        HttpRouter { servers: None, plain }
    }

    /// Begins to serve a request. The future does not contain it, so that it is not copied with the future.
    fn respond(&self, mut request: http::Request<Body>) -> Call {
        let Some(servers) = self.servers.as_ref().filter(|_| is_grpc(&request)) else {
            return match clean_path(request.uri().path()) {
                Some(path) => at_once(temporary_redirect(&path, request.uri().query())),
                None => Box::pin((self.plain)(request.map(drop)).map(Ok)),
            };
        };
        set_certified_user(&mut request);
        if headers::find(request.headers(), "grpc-encoding").is_some() {
            return servers.call(request);
        }
        match request.uri().path() {
            "/etcdserverpb.KV/Range" => servers.call_small(request, |all, call| all.kv_service.range(call)),
            "/etcdserverpb.KV/Put" => servers.call_small(request, |all, call| all.kv_service.put(call)),
            "/etcdserverpb.KV/Txn" => servers.call_small(request, |all, call| all.kv_service.txn(call)),
            "/etcdserverpb.Lease/LeaseGrant" => {
                servers.call_small(request, |all, call| all.lease_service.lease_grant(call))
            }
            _ => servers.call(request),
        }
    }
}

fn at_once(response: Response) -> Call {
    Box::pin(ready(Ok(response)))
}

/// The body of a request.
pub trait RequestBody:
    hyper::body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static
{
}

impl<B> RequestBody for B where
    B: hyper::body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static
{
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A request that is being served.
pub(super) type Call = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

/// All bodies are boxed, so that the services are compiled for one type of body.
impl<B: RequestBody> Service<http::Request<B>> for HttpRouter {
    type Response = Response;
    type Error = Infallible;
    type Future = Call;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Call {
        self.respond(request.map(Body::new))
    }
}

/// A method of a service with one request and one response.
type Method<In, Out> =
    for<'a> fn(&'a Servers, tonic::Request<In>) -> BoxFuture<'a, Result<tonic::Response<Out>, Status>>;

impl Servers {
    /// Serves a call of `method`, through tonic only if its request is not small.
    fn call_small<In, Out>(self: &Arc<Servers>, request: http::Request<Body>, method: Method<In, Out>) -> Call
    where
        In: Message + Default + 'static,
        Out: Message + 'static,
    {
        let servers = Arc::clone(self);
        Box::pin(async move {
            let call = match small_call::read(request, servers.message_bytes_max).await {
                Ok(request) => Either::Left(method(&servers, request)),
                Err(request) => Either::Right(servers.call(request)),
            };
            match call {
                Either::Left(call) => Ok(large_response::with_large_body(small_call::respond(call.await))),
                Either::Right(call) => call.await,
            }
        })
    }

    /// Serves a call through tonic.
    fn call(&self, mut request: http::Request<Body>) -> Call {
        match_request_compression(request.headers_mut());
        let uri = request.uri().clone();
        let service = match split_path(uri.path()) {
            Ok((service, _)) => service,
            Err(status) => return at_once(status.into_http()),
        };
        let Some(call) = self.call_service(service, request) else {
            return at_once(Status::unimplemented(format!("unknown service {service}")).into_http());
        };
        Box::pin(call.map_ok(move |response| match grpc_go_status(response.headers(), uri.path()) {
            Some(status) => status.into_http(),
            None => large_response::with_large_body(response),
        }))
    }

    /// `None`: the service is unknown.
    fn call_service(&self, service: &str, request: http::Request<Body>) -> Option<Call> {
        Some(match service {
            "etcdserverpb.KV" => self.kv.clone().call(request),
            "etcdserverpb.Watch" => self.watch.clone().call(request),
            "etcdserverpb.Lease" => self.lease.clone().call(request),
            "etcdserverpb.Cluster" => self.cluster.clone().call(request),
            "etcdserverpb.Maintenance" => self.maintenance.clone().call(request),
            "etcdserverpb.Auth" => self.auth.clone().call(request),
            "v3lockpb.Lock" => self.lock.clone().call(request),
            "v3electionpb.Election" => self.election.clone().call(request),
            "grpc.health.v1.Health" => self.health.clone().call(request),
            "holdfast.v1.Journal" => self.journal.clone().call(request),
            "holdfast.v1.Clients" => self.clients.clone().call(request),
            _ => return None,
        })
    }
}

/// Sets the header from which the services read the user of the client certificate, and removes any such header that
/// the client sent. A common name that is not valid in a header is ignored.
fn set_certified_user<B>(request: &mut http::Request<B>) {
    let user = request.extensions_mut().remove::<OverTls>().and_then(|over_tls| over_tls.user);
    let headers = request.headers_mut();
    if headers::find(headers, CERTIFIED_USER).is_some() {
        headers.remove(CERTIFIED_USER);
    }
    if let Some(value) = user.and_then(|name| HeaderValue::from_bytes(name.as_bytes()).ok()) {
        headers.insert(CERTIFIED_USER, value);
    }
}

/// Makes tonic compress the response only if the client compresses its requests, as in etcd. Any Go client that links
/// gzip accepts compressed responses, but compressing them costs more time than it saves.
fn match_request_compression(headers: &mut HeaderMap) {
    if headers::find(headers, "grpc-accept-encoding").is_some()
        && headers::find(headers, "grpc-encoding").is_none()
    {
        headers.remove("grpc-accept-encoding");
    }
}

/// Removes empty parts, `.` and `..` from a path; `None`: the path has none. Clients request `//health` if their
/// endpoint ends in a slash.
/// Source: Go's net/http server.go (cleanPath).
pub fn clean_path(path: &str) -> Option<String> {
    if !path.contains("//") && !path.contains("/.") {
        return None;
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    let end = if path.ends_with('/') && !parts.is_empty() { "/" } else { "" };
    Some(format!("/{}{end}", parts.join("/"))).filter(|clean| clean != path)
}

/// Redirects a client to another path of this port. The method stays the same.
pub fn temporary_redirect(path: &str, query: Option<&str>) -> Response {
    let location = query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let mut response = http::Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    // A URI may contain a control character that is not valid in a header. The response then has no location.
    let location = HeaderValue::from_bytes(location.as_bytes()).ok();
    response.headers_mut().extend(location.map(|location| (header::LOCATION, location)));
    response
}

/// Returns whether a request is a gRPC call.
pub fn is_grpc<B>(request: &http::Request<B>) -> bool {
    request.version() == Version::HTTP_2
        && request
            .headers()
            .get(header::CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Splits a path into service and method. Source: grpc-go server.go (handleStream).
pub fn split_path(path: &str) -> Result<(&str, &str), Status> {
    let name = path.strip_prefix('/').unwrap_or(path);
    name.rsplit_once('/').ok_or_else(|| Status::unimplemented(format!("malformed method name: {path:?}")))
}

/// The status that grpc-go would have returned where tonic refused a call itself; `None` for all other responses. Only
/// responses without messages have a status in their headers. Others have it in their trailers.
pub fn grpc_go_status(headers: &HeaderMap, path: &str) -> Option<Status> {
    let code = headers::find(headers, "grpc-status")?;
    match Code::from_bytes(code.as_bytes()) {
        Code::Unimplemented if !headers.contains_key(Status::GRPC_MESSAGE) => {
            let (service, method) = split_path(path).ok()?;
            let text = format!("unknown method {method} for service {service}");
            Some(Status::unimplemented(text))
        }
        Code::OutOfRange | Code::Internal => Status::from_header_map(headers).map(with_grpc_go_text),
        _ => None,
    }
}
