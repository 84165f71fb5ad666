//! Decides when a member opens its client ports. One that cannot complete its start reports what it waits for.
//!
//! During an ordinary start, connections wait in the backlog of the port, so that balancers skip the member.

use std::time::Duration;

use crate::metrics::Metrics;

/// An ordinary start has found a leader within this many election timeouts, and within `LEADERLESS_MIN`.
const LEADERLESS_ELECTIONS: u32 = 3;
const LEADERLESS_MIN: Duration = Duration::from_secs(3);

const PAUSE: Duration = Duration::from_millis(100);

/// Returns when the member has been without a leader that could help it for too long. It has then applied all entries
/// that it knows to be committed, so it lists the latest members, and checks callers against the latest users.
pub async fn until_overdue(metrics: &Metrics, election_timeout: Duration) {
    let raft = &metrics.raft;
    let mut left = LEADERLESS_MIN.max(election_timeout * LEADERLESS_ELECTIONS);

    while !left.is_zero() {
        tokio::time::sleep(PAUSE).await;
        let is_disputed = metrics.disk.disagreement.is_disputed.get() == 1;
        let is_on_its_own = raft.has_leader.get() == 0 || raft.is_leader.get() == 1 || is_disputed;
        if is_on_its_own && raft.applied.get() >= raft.committed.get() {
            left = left.saturating_sub(PAUSE);
        }
    }
}
