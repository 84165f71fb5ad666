//! The HTTP endpoints for health, version and metrics, as functions from a request to a response. The crate `net` has
//! the sockets, TLS and the JSON gateway.
//!
//! Source: etcd 3.7.4 server/etcdserver/api/etcdhttp (paths, codes, texts).

#[cfg(not(madsim))]
pub(crate) mod compression;
#[cfg(not(madsim))]
pub mod grpc_count;
#[cfg(not(madsim))]
pub mod header_trace;
pub mod peer_port;
#[cfg(not(madsim))]
pub mod ports;
#[cfg(not(madsim))]
pub(crate) mod slow_calls;

use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::server_info::NOT_SERVING;
use holdfast_core::Status;
use holdfast_core::request::{Concern, RangeRequest, Request, Response, StatusResponse};
use holdfast_net::core_handle::CoreHandle;

use crate::config::ETCD_VERSION;
use crate::metrics::Metrics;
use crate::metrics::process::file_descriptors;

/// The listener that received a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surface {
    /// `--listen-client-urls`: serves all endpoints.
    Client,
    /// `--listen-client-http-urls`: serves all endpoints, but no gRPC.
    ClientHttp,
    /// `--listen-metrics-urls`: serves only metrics and health.
    Metrics,
}

/// The versions that `/version` reports.
#[derive(Clone, Copy, Debug)]
pub struct ReportedVersions {
    pub server: &'static str,
    pub cluster: &'static str,
    pub storage: &'static str,
}

/// The cluster version and the storage version of the release `ETCD_VERSION`.
const CLUSTER_VERSION: &str = "3.7.0";

impl ReportedVersions {
    /// The versions of a cluster in which all members run this release.
    pub fn of_cluster() -> ReportedVersions {
        ReportedVersions { server: ETCD_VERSION, cluster: CLUSTER_VERSION, storage: CLUSTER_VERSION }
    }

    /// The response to `/version`.
    pub fn respond(&self) -> HttpResponse {
        self.response_for(self.cluster, self.storage)
    }

    /// The response to `/version` in a cluster that uses the version of another release.
    fn response_for(&self, cluster: &str, storage: &str) -> HttpResponse {
        let server = self.server;
        let body = format!(r#"{{"etcdserver":"{server}","etcdcluster":"{cluster}","storage":"{storage}"}}"#);
        HttpResponse::ok(JSON, body)
    }
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: u16,
    pub content_type: &'static str,
    /// Whether to add the header `Allow: GET`, for status 405.
    pub allow_get: bool,
    /// Whether to add the header `X-Content-Type-Options: nosniff`, as Go does for errors.
    pub nosniff: bool,
    /// Additional headers, with names in lower case.
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
}

/// The endpoints, and the data that their responses need.
#[derive(Clone, Debug)]
pub struct Endpoints {
    core_handle: CoreHandle,
    metrics: Metrics,
    versions: ReportedVersions,
    /// Time limit of each call to the node: 5 s plus two election timeouts.
    request_timeout: Duration,
}

pub const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
pub const SCRAPE: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";

/// One of the checks of `/livez` and `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

/// Why a health check fails.
#[derive(Debug, thiserror::Error)]
enum Unhealthy {
    #[error(transparent)]
    Refused(#[from] Status),
    #[error("alarm activated: CORRUPT")]
    Corrupt,
    #[error("not supported for learner")]
    Learner,
    #[error("{}", Concern::DiskStalled)]
    DiskStalled,
    /// The member has not published its name, for these reasons.
    #[error("{0}")]
    Starting(String),
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }
}

/// The checks of each endpoint, in the order in which they are reported.
const LIVEZ: &[Check] = &[Check::SerializableRead];
const READYZ: &[Check] =
    &[Check::DataCorruption, Check::LinearizableRead, Check::NonLearner, Check::SerializableRead];

impl Endpoints {
    pub fn new(
        core_handle: CoreHandle,
        metrics: Metrics,
        versions: ReportedVersions,
        request_timeout: Duration,
    ) -> Endpoints {
        Endpoints { core_handle, metrics, versions, request_timeout }
    }

    /// Responds to a request for `path?query`. Unknown paths result in status 404.
    pub async fn respond(&self, surface: Surface, method: &str, path: &str, query: &str) -> HttpResponse {
        let get = method == "GET";
        match path {
            "/metrics" => HttpResponse::ok(SCRAPE, self.metrics.text()),
            "/health" if get => self.health(query).await,
            "/version" if surface != Surface::Metrics && get => self.version().await,
            "/debug/vars" if surface != Surface::Metrics && get => self.debug_vars().await,
            "/health" => HttpResponse::method_not_allowed(),
            "/version" | "/debug/vars" if surface != Surface::Metrics => HttpResponse::method_not_allowed(),
            _ => match find_checks(path) {
                Some(_) if !get => HttpResponse::method_not_allowed(),
                Some((root, checks)) => self.run_checks(root, &checks, query).await,
                None => HttpResponse::error(404, "404 page not found"),
            },
        }
    }

    /// Returns the versions that the node reports. If it does not respond, returns those of this release.
    async fn version(&self) -> HttpResponse {
        match self.core_handle.call_as_root(Request::Status).await {
            Ok(Response::Status(status)) => {
                let version = status.cluster_version.with_patch();
                self.versions.response_for(&version, &version)
            }
            _ => self.versions.respond(),
        }
    }

    /// `/health`: checks for alarms, then for a leader, then performs a read.
    async fn health(&self, query: &str) -> HttpResponse {
        let serializable = parameters(query, "serializable").next().is_some_and(|value| value == "true");
        let excluded: Vec<String> = parameters(query, "exclude").collect();
        let reason = self.health_reason(serializable, &excluded).await;
        let body = health_body(reason.as_deref());
        match reason {
            None => {
                self.metrics.health.success.inc();
                HttpResponse::ok(TEXT, body)
            }
            Some(_) => {
                self.metrics.health.failures.inc();
                tracing::warn!(output = body, "status-code" = 503, "/health error");
                HttpResponse::error(503, &body)
            }
        }
    }

    /// Why the member is not healthy; `None` if it is.
    async fn health_reason(&self, serializable: bool, excluded: &[String]) -> Option<String> {
        let status = match self.member_status().await {
            Ok(status) => status,
            Err(status) => return Some(format!("RANGE ERROR:{status}")),
        };
        let alarm = alarms(&status).find(|alarm| !excluded.iter().any(|name| name == alarm));
        if let Some(alarm) = alarm {
            return Some(format!("ALARM {alarm}"));
        }
        if !serializable && status.leader.0 == 0 {
            return Some("RAFT NO LEADER".to_owned());
        }
        self.check_read(serializable).await.err().map(|why| format!("RANGE ERROR:{why}"))
    }

    async fn run_checks(&self, root: &'static str, checks: &[Check], query: &str) -> HttpResponse {
        let excluded: Vec<String> = parameters(query, "exclude").collect();
        let mut report = String::new();
        let mut failed = false;
        for &check in checks {
            if excluded.iter().any(|name| name == check.name()) {
                continue;
            }
            let result = match check {
                // The member can read its data, so it is alive, but clients cannot.
                Check::SerializableRead if root == "readyz" && self.core_handle.is_starting() => {
                    Err(Unhealthy::Starting(NOT_SERVING.to_owned()))
                }
                _ => self.run_check(check).await,
            };
            let written = match &result {
                Ok(()) => writeln!(report, "[+]{} ok", check.name()),
                Err(why) => writeln!(report, "[-]{} failed: {why}", check.name()),
            };
            written.expect("writing to a String cannot fail");
            failed |= result.is_err();
            let health = &self.metrics.health;
            health.check.with_label_values(&[root, check.name()]).set(f64::from(u8::from(result.is_ok())));
            let status = if result.is_ok() { "success" } else { "error" };
            health.checks.with_label_values(&[root, check.name(), status]).inc();
        }
        if failed {
            tracing::error!(path = root, reason = report, "status-code" = 503, "Health check error");
            return HttpResponse::error(503, &report);
        }
        let verbose = parameters(query, "verbose").next().is_some();
        let report = if verbose { report } else { String::new() };
        HttpResponse { nosniff: true, ..HttpResponse::ok(TEXT, format!("{report}ok\n")) }
    }

    async fn run_check(&self, check: Check) -> Result<(), Unhealthy> {
        match check {
            Check::SerializableRead => self.check_read(true).await,
            Check::LinearizableRead => self.check_read(false).await,
            Check::DataCorruption if alarms(&self.member_status().await?).any(|alarm| alarm == "CORRUPT") => {
                Err(Unhealthy::Corrupt)
            }
            Check::NonLearner if self.member_status().await?.is_learner => Err(Unhealthy::Learner),
            Check::DataCorruption | Check::NonLearner => Ok(()),
        }
    }

    async fn check_read(&self, serializable: bool) -> Result<(), Unhealthy> {
        if !serializable && self.core_handle.is_starting() {
            return Err(Unhealthy::Starting(reason_to_wait(&self.member_status().await?)));
        }

        // While a disk operation hangs, the only member of a cluster still serves reads, but no writes.
        if !serializable
            && let Ok(status) = self.member_status().await
            && status.errors.contains(&Concern::DiskStalled)
        {
            return Err(Unhealthy::DiskStalled);
        }
        let result = match self.read(serializable).await {
            // A learner refuses linearizable reads of clients. It is healthy if it can serve its own data.
            Err(Status::NotSupportedForLearner) => self.read(true).await,
            // A restart would not show whose keys are right, so the member counts as alive.
            Err(Status::Corrupt) if serializable => Ok(()),
            result => result,
        };
        Ok(result?)
    }

    async fn read(&self, serializable: bool) -> Result<(), Status> {
        let request = RangeRequest {
            key: Bytes::from_static(b"\0"),
            keys_only: true,
            limit: 1,
            serializable,
            ..RangeRequest::default()
        };
        self.call(Request::Range(request)).await.map(|_| ())
    }

    async fn member_status(&self) -> Result<StatusResponse, Status> {
        match self.call(Request::Status).await? {
            Response::Status(status) => Ok(status),
            other => unreachable!("a status request received the response {other:?}"),
        }
    }

    async fn call(&self, request: Request) -> Result<Response, Status> {
        let response =
            tokio::time::timeout(self.request_timeout, self.core_handle.call_as_root(request)).await;
        response.unwrap_or(Err(Status::Timeout))
    }

    /// `/debug/vars`: the variables of Go's expvar page that exist in this server.
    async fn debug_vars(&self) -> HttpResponse {
        let arguments = std::env::args_os().map(|text| text.to_string_lossy().into_owned());
        let arguments = crate::config::environment::redacted_arguments(arguments);
        let limit = file_descriptors().map_or(0, |(_, limit)| limit);
        let mut body =
            format!(r#"{{"cmdline":{},"file_descriptor_limit":{limit}"#, serde_json::json!(arguments));
        if let Ok(status) = self.member_status().await {
            let identity = self.core_handle.identity();
            write!(
                body,
                r#","raft.status":{{"id":"{:x}","term":{},"lead":"{:x}","commit":{},"applied":{}}}"#,
                identity.member_id,
                status.header.raft_term,
                status.leader,
                status.raft_index,
                status.raft_applied_index
            )
            .expect("writing to a String cannot fail");
        }
        body.push_str("}\n");
        HttpResponse::ok("application/json; charset=utf-8", body)
    }
}

impl HttpResponse {
    pub fn ok(content_type: &'static str, body: impl Into<Vec<u8>>) -> HttpResponse {
        let body = Bytes::from(body.into());
        HttpResponse {
            status: 200,
            content_type,
            allow_get: false,
            nosniff: false,
            headers: Vec::new(),
            body,
        }
    }

    /// An error in the format of Go's `http.Error`: the text and a newline.
    pub fn error(status: u16, text: &str) -> HttpResponse {
        let body = Bytes::from(format!("{text}\n"));
        HttpResponse {
            status,
            content_type: TEXT,
            allow_get: false,
            nosniff: true,
            headers: Vec::new(),
            body,
        }
    }

    pub fn method_not_allowed() -> HttpResponse {
        HttpResponse { allow_get: true, ..HttpResponse::error(405, "Method Not Allowed") }
    }
}

/// Returns the checks that a path selects: all checks of an endpoint, or a single one.
fn find_checks(path: &str) -> Option<(&'static str, Vec<Check>)> {
    for (root, checks) in [("livez", LIVEZ), ("readyz", READYZ)] {
        let Some(rest) = path.strip_prefix('/').and_then(|path| path.strip_prefix(root)) else {
            continue;
        };
        if rest.is_empty() {
            return Some((root, checks.to_vec()));
        }
        let one = checks.iter().find(|check| rest.strip_prefix('/') == Some(check.name()))?;
        return Some((root, vec![*one]));
    }
    None
}

/// Names of the alarms that are raised in the cluster.
fn alarms(status: &StatusResponse) -> impl Iterator<Item = &str> {
    status.errors.iter().filter_map(|error| match error {
        Concern::Alarm(_, alarm) => Some(alarm.name()),
        _ => None,
    })
}

/// What a member that is starting waits for.
fn reason_to_wait(status: &StatusResponse) -> String {
    let wait = status.errors.iter().find(|error| matches!(error, Concern::Waits { .. }));
    wait.map_or_else(|| NOT_SERVING.to_owned(), Concern::to_string)
}

/// The decoded values of the query parameter `name`, in order.
fn parameters(query: &str, name: &'static str) -> impl Iterator<Item = String> {
    form_urlencoded::parse(query.as_bytes())
        .filter(move |(key, _)| key == name)
        .map(|(_, value)| value.into_owned())
}

pub fn health_body(reason: Option<&str>) -> String {
    let healthy = reason.is_none();
    format!(r#"{{"health":"{healthy}","reason":{}}}"#, serde_json::json!(reason.unwrap_or_default()))
}

#[cfg(test)]
mod tests;
