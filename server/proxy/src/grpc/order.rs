//! Serializable reads whose revision never goes back: `--experimental-serializable-ordering`.
//!
//! A member may lag behind, so that a client which reads from several members could see an older value after a newer
//! one. The proxy therefore remembers the highest revision of all responses, and skips members that have not reached
//! it.
//! Source: etcd 3.7.4 client/v3/ordering.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::Client;
use tonic::Status;
use tracing::{info, warn};

use super::caller::status;

/// Number of attempts for each member.
const ATTEMPTS_PER_MEMBER: usize = 5;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const ALL_STALE: &str =
    "etcdclient: no cluster members have a revision higher than the previously received revision";

/// The highest revision of all responses; `None` if the feature is off.
#[derive(Clone, Debug, Default)]
pub struct Order(Option<Arc<AtomicI64>>);

impl Order {
    /// Starts with the cluster's current revision, and retries until it can be read.
    pub async fn start(client: &Client) -> Order {
        let order = Order(Some(Arc::default()));
        info!("waiting for linearized read from cluster to recover ordering");
        let range = pb::RangeRequest { key: Bytes::from_static(b"_"), keys_only: true, ..Default::default() };
        loop {
            match client.range(range.clone()).await {
                Ok(found) => {
                    order.observe(found.header);
                    return order;
                }
                Err(error) => warn!(%error, "ordering recovery failed, retrying in 1s"),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Records the revision of a response.
    pub fn observe(&self, header: Option<pb::ResponseHeader>) {
        if let (Some(revision_min), Some(header)) = (&self.0, header) {
            revision_min.fetch_max(header.revision, Ordering::Relaxed);
        }
    }

    /// Returns the revision that a response must have reached.
    pub fn revision_min(&self) -> i64 {
        self.0.as_ref().map_or(0, |revision_min| revision_min.load(Ordering::Relaxed))
    }

    /// Tries the members in turn until one has reached the required revision.
    pub async fn range(&self, client: &Client, range: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        let revision_min = self.revision_min();
        for _ in 0..ATTEMPTS_PER_MEMBER * client.endpoints().len() {
            let found = client.range(range.clone()).await.map_err(status)?;
            if found.header.is_some_and(|header| header.revision >= revision_min) {
                self.observe(found.header);
                return Ok(found);
            }
        }
        Err(Status::unknown(ALL_STALE))
    }
}
