//! Decides when a member opens its client ports. One that cannot complete its start reports what it waits for.
//!
//! During an ordinary start, connections wait in the backlog of the port, so that balancers skip the member.

use std::time::Duration;

use crate::config::{ClusterSettings, ClusterState};
use crate::metrics::Metrics;

/// An ordinary start has found a leader within this many election timeouts, and within `LEADERLESS_MIN`.
const LEADERLESS_ELECTIONS: u32 = 3;
const LEADERLESS_MIN: Duration = Duration::from_secs(3);

const PAUSE: Duration = Duration::from_millis(100);

/// Returns when the member has been without a leader for too long. It has then applied all entries that it knows to be
/// committed, so it lists the latest members, and checks callers against the latest users.
pub async fn until_overdue(metrics: &Metrics, election_timeout: Duration) {
    let raft = &metrics.raft;
    let mut left = LEADERLESS_MIN.max(election_timeout * LEADERLESS_ELECTIONS);

    while !left.is_zero() {
        tokio::time::sleep(PAUSE).await;
        if raft.has_leader.get() == 0 && raft.applied.get() >= raft.committed.get() {
            left = left.saturating_sub(PAUSE);
        }
    }
}

/// Members try to reach a lost one at least once a second.
const OBJECTION_TIME: Duration = Duration::from_millis(1500);

/// Before the first clients of an empty or restored directory: gives a cluster that lists this member the time to
/// connect. Its first member would otherwise found it again after the loss of its disk, since its flags name no other.
/// A server that no other machine can reach starts at once.
pub async fn hear_objections(settings: &ClusterSettings) {
    let is_local = |host: &str| matches!(host, "localhost" | "127.0.0.1" | "::1");
    let is_reachable =
        settings.initial_advertise_peer_urls.iter().any(|url| url.port > 0 && !is_local(&url.host));
    let may_found = settings.initial_cluster_state == ClusterState::New && settings.members_file.is_none();

    if is_reachable && may_found {
        tokio::time::sleep(OBJECTION_TIME).await;
    }
}
