//! Benchmarks that are longer than a function, and the report of all results.

use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;

use holdfast_tests::client::Client;

pub mod backup;
pub mod core_alone;
pub mod distance;
pub mod events;
pub mod footprint;
pub mod greedy;
pub mod joining;
pub mod kubernetes;
pub mod large;
pub mod leases;
pub mod list;
pub mod neighbours;
pub mod nodes;
pub mod outage;
pub mod records;
pub mod report;
pub mod restart;
pub mod secure;
pub mod small;
pub mod threads;

/// Time for a server to return freed memory before it is measured.
pub const SETTLE: Duration = Duration::from_secs(5);

/// Name with unit, and value.
pub type Figures = Vec<(&'static str, f64)>;

/// Timeout for a server to finish its work.
pub const FINISH_WITHIN: Duration = Duration::from_secs(300);

/// Compacts at the current revision, and waits until the old revisions are removed.
pub async fn compact_now(endpoint: &str) {
    let mut client = Client::new(endpoint);
    let revision = client.put("/other/key", "").await.expect("served");
    let request = pb::CompactionRequest { revision, physical: true };
    if let Err(status) = client.kv.compact(request).await {
        eprintln!("the compaction continues after an error: {status}");
    }
}
