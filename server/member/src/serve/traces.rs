//! Runs the exporter of traces on a thread of its own.

use std::io;
use std::time::Duration;

use holdfast_net::spans::{Exporter, Tracer, is_address};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::config::{ServerConfig, TraceSettings};
use crate::host::worker::{self, Worker};

/// How long a shutdown waits for the collector to take the last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

pub struct Traces {
    pub tracer: Tracer,
    is_stopping: watch::Sender<bool>,
    exporter: Worker<()>,
}

impl Traces {
    /// `None`: nothing is traced. As in etcd, a wrong address does not keep a member from starting.
    pub fn start(config: &ServerConfig) -> io::Result<Option<Traces>> {
        let Some(settings) = &config.monitoring.traces else { return Ok(None) };
        let TraceSettings { address, service_name, instance_id, samples_per_million } = settings;
        if !is_address(address) {
            warn!(
                "nothing is traced, because --distributed-tracing-address is neither HOST:PORT nor unix://PATH"
            );
            return Ok(None);
        }

        let (tracer, exporter) = Exporter::new(address, service_name, instance_id, *samples_per_million);
        let (is_stopping, stop) = watch::channel(false);
        let exporter = worker::start_with_sockets("traces", move || exporter.run(stop))?;

        info!("distributed tracing setup enabled");
        Ok(Some(Traces { tracer, is_stopping, exporter }))
    }

    pub async fn flush(self) {
        self.is_stopping.send_replace(true);
        tokio::time::timeout(FLUSH_TIMEOUT, self.exporter.ended).await.ok();
    }
}
