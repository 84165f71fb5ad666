//! Plain HTTP endpoints of the proxy: health and metrics, of the cluster and of the proxy itself.
//!
//! Source: etcd 3.7.4 server/proxy/grpcproxy (`health.go`, `metrics.go`).

use std::sync::Arc;
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::page::page;
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client, Config, ConnectError};
use holdfast_core::Status as Refusal;
use holdfast_member::http::ports::response;
use holdfast_member::http::{HttpResponse, SCRAPE, TEXT, health_body};
use holdfast_net::listen::PlainHttp;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::metrics::ProxyMetrics;

/// Timeouts for a read and for the creation of a watch in health checks.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The data that the responses contain, and clients for the health checks.
pub struct PlainEndpoints {
    pub client: Client,
    pub metrics: ProxyMetrics,
    /// Settings of a client for this proxy itself; `None` without an advertised URL.
    pub own_config: Option<Config>,
}

impl PlainEndpoints {
    pub fn serve(self) -> PlainHttp {
        let endpoints = Arc::new(self);
        Arc::new(move |request| {
            let endpoints = Arc::clone(&endpoints);
            Box::pin(async move {
                let is_get = request.method() == http::Method::GET;
                let http_response = endpoints.respond(is_get, request.uri().path()).await;
                response(http_response.encoded_for(request.headers()))
            })
        })
    }

    async fn respond(&self, is_get: bool, path: &str) -> HttpResponse {
        match path {
            "/health" | "/proxy/health" if !is_get => HttpResponse::method_not_allowed(),
            "/health" => health(path, check(&self.client).await),
            "/proxy/health" => health(path, self.check_proxy().await),
            "/metrics" => self.member_metrics().await,
            "/proxy/metrics" => HttpResponse::ok(SCRAPE, self.metrics.text()),
            _ => HttpResponse::error(404, "404 page not found"),
        }
    }

    /// Returns the metrics of a random member.
    async fn member_metrics(&self) -> HttpResponse {
        let mut endpoints = self.client.endpoints();
        let endpoint = endpoints.swap_remove(rand::random_range(0..endpoints.len()));
        let tls = self.client.config().tls.as_deref();
        match timeout(WATCH_TIMEOUT, page(&endpoint, tls, "/metrics")).await {
            Ok(Ok(text)) => HttpResponse::ok(SCRAPE, text),
            Ok(Err(error)) => {
                warn!(endpoint, %error, "cannot read the metrics of a member");
                HttpResponse::error(500, "Internal server error")
            }
            Err(_) => HttpResponse::error(500, "Internal server error"),
        }
    }

    /// Performs a read and creates a watch through this proxy, like a client.
    async fn check_proxy(&self) -> Result<(), Unhealthy> {
        let Some(own_config) = &self.own_config else { return Err(Unhealthy::NoConnection) };
        let client = Client::connect(own_config.clone()).await.map_err(Unhealthy::Client)?;
        check(&client).await?;
        let create = pb::WatchCreateRequest { key: "a".into(), start_revision: 1, ..Default::default() };
        let mut watcher = Watcher::new(&client, create);
        match timeout(WATCH_TIMEOUT, watcher.created()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(Unhealthy::Watch(error)),
            Err(_) => Err(Unhealthy::WatchTimeout),
        }
    }
}

/// Why a health check fails, in the words of etcd's proxy.
#[derive(Debug, thiserror::Error)]
enum Unhealthy {
    #[error("no connection to proxy")]
    NoConnection,
    #[error(transparent)]
    Client(ConnectError),
    #[error("GET ERROR:{0}")]
    Read(CallError),
    #[error("WATCH ERROR:{0}")]
    Watch(CallError),
    #[error("WATCH TIMEOUT")]
    WatchTimeout,
}

/// Performs a read. If the cluster denies permission, it is healthy.
async fn check(client: &Client) -> Result<(), Unhealthy> {
    let read = client.clone().until(Instant::now() + READ_TIMEOUT).get(b"a").await;
    match read {
        Err(error) if !error.is(Refusal::PermissionDenied) => Err(Unhealthy::Read(error)),
        _ => Ok(()),
    }
}

fn health(path: &str, result: Result<(), Unhealthy>) -> HttpResponse {
    let body = health_body(result.as_ref().err().map(ToString::to_string).as_deref());
    match result {
        Ok(()) => HttpResponse::ok(TEXT, body),
        Err(_) => {
            warn!(path, output = body, "status-code" = 503, "/health error");
            HttpResponse::error(503, &body)
        }
    }
}
