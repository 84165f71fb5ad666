//! Passes each HTTP request to its service: gRPC by the content type, everything else as plain HTTP.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::TryFutureExt;
use http::{HeaderValue, Method, StatusCode, Version, header};
use tonic::body::Body;
use tonic::codegen::Service;

use super::counted_body::with_charge;
use super::http1::discard_body;
use super::services::{Call, CallLimits, GrpcServices};
use crate::backup::Snapshots;
use crate::connection_memory::Connection;
use crate::core_handle::CoreHandle;
use crate::journal::Journal;
use crate::service::{
    AuthService, BackupService, ChangesService, ClientsService, ClusterService, ElectionService,
    HealthService, JournalService, KvService, LeaseService, LockService, MESSAGE_OVERHEAD_BYTES,
    MaintenanceService, ReportsService, TurnsService, UsageService, WatchService, refusal, timeout_of,
};
use crate::spans::Tracer;

/// The methods that a member serves while it is starting. None of them returns keys or leases from its data.
const SERVED_WHILE_STARTING: [&str; 7] = [
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/List",
    "/grpc.health.v1.Health/Watch",
    "/holdfast.v1.Journal/Timeline",
    "/holdfast.v1.Reports/Get",
];

/// The HTTP response of a service.
pub type Response = http::Response<Body>;

/// Responds to requests that are not gRPC: health, metrics, versions.
pub type PlainHttp =
    Arc<dyn Fn(http::Request<()>) -> Pin<Box<dyn Future<Output = Response> + Send>> + Send + Sync>;

/// A body that consists of `bytes`.
pub fn whole_body(bytes: Bytes) -> Body {
    Body::new(http_body_util::Full::new(bytes))
}

/// All services of a port; clones share them.
#[derive(Clone)]
pub struct HttpRouter {
    /// `None`: the port serves plain HTTP only.
    services: Option<Arc<MemberServices>>,
    plain: PlainHttp,
    tracer: Option<Arc<Tracer>>,
}

impl HttpRouter {
    /// Creates the services of a client port. Messages are refused unread if they are longer than `--max-request-bytes`
    /// plus 512 KiB.
    pub fn new(
        core_handle: &CoreHandle,
        snapshots: &Snapshots,
        journal: &Journal,
        plain: PlainHttp,
    ) -> HttpRouter {
        let message_bytes_max = core_handle.identity().request_bytes_max as usize + MESSAGE_OVERHEAD_BYTES;
        let limits = CallLimits { message_bytes_max, accepts_gzip: true };
        let mut services = GrpcServices::with_memory(limits, core_handle.connection_memory().clone());
        services.add_kv(KvService::new(core_handle.clone()));
        services.add_watch(WatchService::new(core_handle.clone()));
        services.add_lease(LeaseService::new(core_handle.clone()));
        services.add_cluster(ClusterService::new(core_handle.clone()));
        services.add_maintenance(MaintenanceService::new(core_handle.clone(), snapshots.clone()));
        services.add_auth(AuthService::new(core_handle.clone()));
        services.add_lock(LockService::new(core_handle.clone()));
        services.add_election(ElectionService::new(core_handle.clone()));
        services.add_health(HealthService::new(core_handle.clone()));
        services.add_journal(JournalService::new(core_handle.clone(), journal.clone()));
        services.add_changes(ChangesService(core_handle.clone()));
        services.add_clients(ClientsService::new(core_handle.clone()));
        services.add_usage(UsageService(core_handle.clone()));
        services.add_reports(ReportsService::Member(core_handle.clone()));
        services.add_turns(TurnsService(core_handle.clone()));
        services.add_backup(BackupService(core_handle.clone()));
        let services = MemberServices { services, core_handle: core_handle.clone() };
        HttpRouter { services: Some(Arc::new(services)), plain, tracer: None }
    }

    /// Creates the services of a port without gRPC.
    pub fn plain_only(plain: PlainHttp) -> HttpRouter {
        HttpRouter { services: None, plain, tracer: None }
    }

    /// Returns these services, whose calls may be traced.
    pub fn with_tracer(self, tracer: Option<Tracer>) -> HttpRouter {
        HttpRouter { tracer: tracer.map(Arc::new), ..self }
    }

    /// Begins to serve a request. The future does not contain it, so that it is not copied with the future.
    fn respond(&self, request: http::Request<Body>) -> Call {
        let Some(services) = self.services.as_ref().filter(|_| is_grpc(&request)) else {
            return respond_plainly(&self.plain, request);
        };
        match self.tracer.as_ref().and_then(|tracer| tracer.sample(&request)) {
            Some(span) => span.around(services.admit(request)),
            None => services.admit(request),
        }
    }
}

/// The gRPC services of a member.
struct MemberServices {
    services: GrpcServices,
    core_handle: CoreHandle,
}

impl MemberServices {
    /// Begins a call if its connection has memory for it.
    fn admit(self: &Arc<Self>, request: http::Request<Body>) -> Call {
        let connection = request.extensions().get::<Connection>();
        match connection.and_then(|connection| connection.admit(request.uri().path()).transpose()) {
            None => self.call(request),
            Some(Ok(charge)) => {
                Box::pin(self.call(request).map_ok(|response| response.map(|body| with_charge(body, charge))))
            }
            Some(Err(refusal)) => Box::pin(std::future::ready(Ok(refusal.into_http()))),
        }
    }

    fn call(self: &Arc<Self>, request: http::Request<Body>) -> Call {
        if !self.core_handle.is_starting() || SERVED_WHILE_STARTING.contains(&request.uri().path()) {
            return self.services.call(request);
        }

        let member = Arc::clone(self);
        let timeout = timeout_of(request.headers());
        Box::pin(async move {
            match member.core_handle.check_started(timeout).await {
                Ok(()) => member.services.call(request).await,
                Err(status) => Ok(refusal(status).into_http()),
            }
        })
    }
}

/// Responds to a request that is not gRPC. Like Go's mux, this redirects a path that is not clean.
pub fn respond_plainly(plain: &PlainHttp, mut request: http::Request<Body>) -> Call {
    let plain = Arc::clone(plain);
    Box::pin(async move {
        discard_body(&mut request).await;
        let request = request.map(drop);
        Ok(match clean_path(request.uri().path()) {
            Some(path) => redirect(request.method(), &path, request.uri().query()),
            None => plain(request).await,
        })
    })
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

/// Redirects a client to another path of this port. The method stays the same. The response to a GET contains a link
/// for human readers.
/// Source: Go's net/http server.go (Redirect).
pub fn redirect(method: &Method, path: &str, query: Option<&str>) -> Response {
    let location = query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    let mut response = http::Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if [Method::GET, Method::HEAD].contains(method) {
        let html = HeaderValue::from_static("text/html; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, html);
    }
    if method == Method::GET {
        let link =
            location.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&#34;");
        *response.body_mut() = whole_body(format!("<a href=\"{link}\">Temporary Redirect</a>.\n\n").into());
    }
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
