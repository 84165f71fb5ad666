//! Sends spans to a collector, by OTLP over gRPC without TLS, as etcd does. No request ever waits for it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::Authority;
use prost::Message as _;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::transport::Endpoint;

use super::collector::Collector;
use super::export_log::{ExportLog, report_losses};
use super::otlp::{Attribute, ExportRequest, PartialSuccess, Resource, ResourceSpans, Scope, ScopeSpans};
use super::queue::Queue;
use super::retries::Retries;
use super::{Tracer, short_text};

/// In Go's gRPC, these may precede a host and a port.
const RESOLVERS: [&str; 2] = ["dns:///", "passthrough:///"];

/// As in Go's gRPC, it precedes the path of a socket file.
const UNIX_SCHEME: &str = "unix:";

/// Such a batch stays below the 4 MiB that collectors accept by default.
const BATCH_SPANS_MAX: usize = 1024;

/// How long spans are gathered after a batch that was not full.
const GATHER: Duration = Duration::from_millis(50);

/// A pause after a failure is lengthened by a random factor up to this one, so that members do not return together.
const JITTER_MAX: f64 = 1.25;

pub struct Exporter {
    collector: Collector,
    resource: Resource,
    queue: Arc<Queue>,
    log: ExportLog,
}

/// The member stops, and the collector cannot be sent anything now.
struct Stopped;

/// Whether a collector can have this address.
pub fn is_address(text: &str) -> bool {
    let text = without_resolver(text);
    match text.strip_prefix(UNIX_SCHEME) {
        Some(path) => !path.trim_start_matches('/').is_empty(),
        None => {
            text.parse::<Authority>().is_ok_and(|address| address.port().is_some() && !text.contains('@'))
        }
    }
}

fn without_resolver(address: &str) -> &str {
    RESOLVERS.iter().find_map(|resolver| address.strip_prefix(resolver)).unwrap_or(address)
}

impl Exporter {
    /// `address` must satisfy `is_address`.
    pub fn new(
        address: &str,
        service_name: &str,
        instance_id: &str,
        samples_per_million: u32,
    ) -> (Tracer, Exporter) {
        let address = without_resolver(address);
        let host = if address.starts_with(':') { "localhost" } else { "" };
        let scheme = if address.starts_with(UNIX_SCHEME) { "" } else { "http://" };
        let url = format!("{scheme}{host}{address}");
        let endpoint = Endpoint::from_shared(url.clone()).expect("the address was checked");

        let mut attributes = vec![Attribute::new("service.name", service_name)];
        if !instance_id.is_empty() {
            attributes.push(Attribute::new("service.instance.id", instance_id));
        }

        let tracer = Tracer { samples_per_million, queue: Arc::default() };
        let exporter = Exporter {
            collector: Collector::new(endpoint),
            resource: Resource { attributes },
            queue: Arc::clone(&tracer.queue),
            log: ExportLog::new(url),
        };
        (tracer, exporter)
    }

    /// Exports until the member stops, and then what is left, as long as the collector takes it at once.
    pub async fn run(self, is_stopping: watch::Receiver<bool>) {
        let queue = Arc::clone(&self.queue);
        let export = async {
            self.export_all(is_stopping.clone()).await;
            // The last losses are reported meanwhile.
            tokio::task::yield_now().await;
        };

        tokio::select! {
            biased;
            () = report_losses(&queue, is_stopping.clone()) => {}
            () = export => {}
        }
    }

    async fn export_all(mut self, mut is_stopping: watch::Receiver<bool>) {
        loop {
            let spans = tokio::select! {
                biased;
                spans = self.queue.oldest(BATCH_SPANS_MAX) => spans,
                _ = is_stopping.wait_for(|is_stopping| *is_stopping) => return,
            };
            let span_count = spans.len();

            if let Err(Stopped) = self.deliver(spans, &mut is_stopping).await {
                return;
            }

            if span_count < BATCH_SPANS_MAX {
                pause(GATHER, &mut is_stopping).await.ok();
            }
        }
    }

    /// Sends the oldest spans of the queue until they are accepted or given up, and removes them.
    async fn deliver(
        &mut self,
        spans: Vec<Bytes>,
        is_stopping: &mut watch::Receiver<bool>,
    ) -> Result<(), Stopped> {
        let span_count = spans.len();
        let batch = self.encode(spans);
        let mut retries = Retries::default();

        loop {
            let status = match self.collector.export(&batch).await {
                Ok(partial_success) => {
                    self.settle(span_count, &partial_success);
                    return Ok(());
                }
                Err(status) => status,
            };
            self.log.failed(&status);

            let advice = retries.after_failure(&status);
            if !advice.retries {
                self.queue.remove_oldest(span_count);
                let reason = format!("{:?}: {}", status.code(), short_text(status.message().as_bytes()));
                self.queue.count_lost(span_count, reason.into());
            }

            // A shutdown allows one more attempt, unless the collector has asked for the pause.
            let was_stopping = *is_stopping.borrow();
            let paused = pause(advice.pause.mul_f64(rand::random_range(1.0..JITTER_MAX)), is_stopping).await;
            if was_stopping || advice.is_throttled {
                paused?;
            }

            if !advice.retries {
                return Ok(());
            }
        }
    }

    /// Removes a batch that the collector has accepted, or of which it has rejected a part for good.
    fn settle(&mut self, span_count: usize, partial_success: &PartialSuccess) {
        self.queue.remove_oldest(span_count);
        self.log.accepted();

        let PartialSuccess { rejected_spans, error_message } = partial_success;
        let rejected_count = usize::try_from(*rejected_spans).unwrap_or(0).min(span_count);
        if rejected_count > 0 {
            let reason = format!("the collector has rejected them: {}", short_text(error_message));
            self.queue.count_lost(rejected_count, reason.into());
        } else if !error_message.is_empty() {
            self.log.warned(error_message);
        }
    }

    fn encode(&self, spans: Vec<Bytes>) -> Vec<u8> {
        let scope_spans = ScopeSpans { scope: Scope { name: "holdfast".to_owned() }, spans };
        let resource_spans = ResourceSpans { resource: self.resource.clone(), scope_spans };
        ExportRequest { resource_spans }.encode_to_vec()
    }
}

/// Waits for this time, or until the member stops.
async fn pause(length: Duration, is_stopping: &mut watch::Receiver<bool>) -> Result<(), Stopped> {
    match timeout(length, is_stopping.wait_for(|is_stopping| *is_stopping)).await {
        Ok(_) => Err(Stopped),
        Err(_elapsed) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
