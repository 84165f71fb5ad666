//! Checks that one short fault of a healthy cluster costs no write.
//!
//! While many faults overlap, any call may fail, so no check notices a member that loses requests needlessly. Here each
//! running member receives one write after the fault has begun, and has to acknowledge it. Only the messages that were
//! in flight at the beginning of the fault may be lost.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_sim::exceptions::Exception;
use holdfast_sim::rng::Rng;
use tokio::time::{Instant, sleep};

use super::cluster::SimCluster;
use super::cluster_fault::ClusterFault;
use super::random_run::{lock, servers_and_clients};
use crate::clients::client::{Client, Shared};

/// Broken connections are drawn most often, since only they lose messages without a change of the leader.
const FAULTS: [(ClusterFault, u32); 6] = [
    (ClusterFault::BreakConnections, 4),
    (ClusterFault::Kill, 1),
    (ClusterFault::PowerCut, 1),
    (ClusterFault::IsolateLeader, 1),
    (ClusterFault::OneWay, 1),
    (ClusterFault::Pause, 1),
];

/// Longer than the members need to notice a broken connection.
const NOTICE_NS: u64 = 50_000_000;

const FAULT_NS_MAX: u64 = 1_200_000_000;

/// Split votes can repeat any number of times. If a member has no leader this long after the beginning of the fault,
/// the writes may time out.
const ELECTION_MAX: Duration = Duration::from_secs(3);

/// Errors: a write is not acknowledged.
pub async fn check(seed: u64, cluster: &Mutex<SimCluster>, shared: &Shared) -> Result<(), String> {
    let mut rng = Rng::named(seed, "single fault");
    let (fault, _) = FAULTS[rng.weighted(&FAULTS.map(|(_, weight)| weight))];
    let duration_ns = rng.log_between(2 * NOTICE_NS, FAULT_NS_MAX);
    // With long values, a member could fall so far behind that a snapshot hides the result of its write.
    let shared = &Shared { value_bytes_max: 1, ..shared.clone() };
    let voters = lock(cluster).voters();
    let writes = voters.into_iter().map(|m| {
        let delay = Duration::from_nanos(rng.between(NOTICE_NS, duration_ns));
        async move {
            sleep(delay).await;
            is_write_lost(seed, 3000 + m as u64, m, cluster, shared).await.then_some(m)
        }
    });
    let writes = join_all(writes.collect::<Vec<_>>());
    let duration = Duration::from_nanos(duration_ns);
    shared.record(|history, _| history.mark("single_faults"));
    let mut has_slow_election = false;
    let began = Instant::now();
    let watch_elections = async {
        loop {
            sleep(Duration::from_millis(50)).await;
            let lacks_leader = lock(cluster).members.iter().any(|it| it.serves() && !it.has_leader());
            has_slow_election |= lacks_leader && began.elapsed() > ELECTION_MAX;
        }
    };
    let (lost, ()) = tokio::select! {
        biased;
        ended = async { tokio::join!(writes, fault.inject(duration, &mut rng, cluster, shared)) } => ended,
        never = watch_elections => never,
    };

    let Some(m) = lost.into_iter().flatten().next() else { return Ok(()) };
    if has_slow_election {
        shared.excuse(Exception::NoLeader);
        return Ok(());
    }
    Err(format!("liveness/single_fault  m{m} has lost a write during {fault:?} of {duration:?}"))
}

/// Sends a put to the member, unless the fault has ended its process.
pub async fn is_write_lost(
    seed: u64,
    client_number: u64,
    m: usize,
    cluster: &Mutex<SimCluster>,
    shared: &Shared,
) -> bool {
    if !lock(cluster).members[m].serves() {
        return false;
    }
    let (servers, clients) = servers_and_clients(cluster);
    let mut client =
        Client::new(client_number, seed, shared.clone(), &servers[m..=m]).without_early_cancellation();
    !matches!(clients.spawn(async move { client.put_random().await }).await, Ok(Some(_)))
}
