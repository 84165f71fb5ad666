//! Sends spans to a collector, by OTLP over gRPC without TLS, as etcd does. No request ever waits for it.

use std::time::Duration;

use holdfast_api::encoded::EncodedCodec;
use http::uri::{Authority, PathAndQuery};
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic::{Request, Status};
use tracing::{info, warn};

use super::Tracer;
use super::otlp::{Attribute, ExportRequest, Resource, ResourceSpans, Scope, ScopeSpans};

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// As in Go's gRPC, it precedes the path of a socket file.
const UNIX_SCHEME: &str = "unix:";

/// A span usually has 100 to 200 bytes, and at most 1,500.
const QUEUED_SPANS_MAX: usize = 4096;
const BATCH_SPANS_MAX: usize = 1024;

/// How long spans are gathered after a batch that was not full.
const GATHER: Duration = Duration::from_millis(50);

const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

pub struct Exporter {
    url: String,
    endpoint: Endpoint,
    resource: Resource,
    queue: mpsc::Receiver<Vec<u8>>,
    /// `None`: the next batch opens a connection.
    client: Option<Grpc<tonic::transport::Channel>>,
}

/// Whether a collector can have this address.
pub fn is_address(text: &str) -> bool {
    match text.strip_prefix(UNIX_SCHEME) {
        Some(path) => !path.trim_start_matches('/').is_empty(),
        None => {
            text.parse::<Authority>().is_ok_and(|address| address.port().is_some() && !text.contains('@'))
        }
    }
}

impl Exporter {
    /// `address` must satisfy `is_address`.
    pub fn new(
        address: &str,
        service_name: &str,
        instance_id: &str,
        samples_per_million: u32,
    ) -> (Tracer, Exporter) {
        let host = if address.starts_with(':') { "localhost" } else { "" };
        let scheme = if address.starts_with(UNIX_SCHEME) { "" } else { "http://" };
        let url = format!("{scheme}{host}{address}");
        let endpoint = Endpoint::from_shared(url.clone()).expect("the address was checked");

        let mut attributes = vec![Attribute::new("service.name", service_name)];
        if !instance_id.is_empty() {
            attributes.push(Attribute::new("service.instance.id", instance_id));
        }

        let (sender, queue) = mpsc::channel(QUEUED_SPANS_MAX);
        let exporter = Exporter { url, endpoint, resource: Resource { attributes }, queue, client: None };
        (Tracer { samples_per_million, queue: sender }, exporter)
    }

    /// Exports until the member stops. A batch that fails is dropped.
    pub async fn run(mut self, mut is_stopping: watch::Receiver<bool>) {
        let mut has_failed = false;
        loop {
            let mut spans = Vec::new();
            tokio::select! {
                biased;
                1.. = self.queue.recv_many(&mut spans, BATCH_SPANS_MAX) => {}
                _ = is_stopping.wait_for(|is_stopping| *is_stopping) => return,
            }

            let mut pause = if spans.len() < BATCH_SPANS_MAX { GATHER } else { Duration::ZERO };
            let sent = timeout(EXPORT_TIMEOUT, self.send(spans)).await;
            match sent.unwrap_or_else(|_| Err(Status::deadline_exceeded("the collector does not respond"))) {
                Ok(()) if std::mem::take(&mut has_failed) => info!("traces are exported again"),
                Ok(()) => {}
                Err(status) => {
                    if !std::mem::replace(&mut has_failed, true) {
                        let address = &self.url;
                        warn!(address, error = status.message(), "cannot export traces; spans are dropped");
                    }
                    self.client = None;
                    pause = PAUSE_AFTER_FAILURE;
                }
            }

            timeout(pause, is_stopping.wait_for(|is_stopping| *is_stopping)).await.ok();
        }
    }

    async fn send(&mut self, spans: Vec<Vec<u8>>) -> Result<(), Status> {
        let scope_spans = ScopeSpans { scope: Scope { name: "holdfast".to_owned() }, spans };
        let batch =
            ExportRequest { resource_spans: ResourceSpans { resource: self.resource.clone(), scope_spans } };
        let request = Request::new(batch.encode_to_vec().into());

        let client = self.client.get_or_insert_with(|| Grpc::new(self.endpoint.connect_lazy()));
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        client.unary(request, PathAndQuery::from_static(EXPORT), EncodedCodec).await.map(drop)
    }
}
