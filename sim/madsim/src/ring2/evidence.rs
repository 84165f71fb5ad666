//! Checks what a healthy cluster does with evidence that its leader has ended. Here the evidence comes from the
//! connections of the real shell.

use std::sync::Mutex;
use std::time::Duration;

use holdfast_net::peer::Block;
use holdfast_sim::rng::Rng;
use tokio::time::{Instant, sleep};

use super::cluster::SimCluster;
use super::random_run::lock;
use super::single_fault::is_write_lost;
use crate::clients::client::Shared;

/// Longer than the pause between two attempts to connect.
const RECONNECTION: Duration = Duration::from_millis(1_500);

/// The time for a start and an election after the previous fault.
const RECOVERY: Duration = Duration::from_secs(4);

/// The longest round trip of the simulated network, and the longest flush during this check.
const ROUND_TRIP: Duration = Duration::from_millis(20);
const FLUSH_NS: u64 = 1_000_000;

/// It includes the client's connection and call, and a second candidate. Any election timeout is longer.
const FAILOVER_ROUND_TRIPS_MAX: u32 = 12;

/// Errors: false evidence replaces the leader, or true evidence does not replace it in time.
pub async fn check(seed: u64, cluster: &Mutex<SimCluster>, shared: &Shared) -> Result<(), String> {
    let mut rng = Rng::named(seed, "evidence");
    for member in &lock(cluster).members {
        member.disk.lock().faults.sync_ns.1 = FLUSH_NS;
    }
    sleep(RECOVERY).await;
    let leader = lock(cluster).leader().ok_or("liveness/progress  a healthy cluster has no leader")?;
    let mut followers = lock(cluster).voters();
    followers.retain(|m| *m != leader);
    let follower = *rng.pick(&followers);
    if rng.chance(0.5) {
        shared.record(|history, _| history.mark("false_evidence"));
        mislead(follower, leader, &mut rng, cluster).await?;
    } else {
        shared.record(|history, _| history.mark("true_evidence"));
        let member = lock(cluster).members[leader].clone();
        let began = Instant::now();
        member.kill(false);
        let is_lost = is_write_lost(seed, 4000, follower, cluster, shared).await;
        let pause = began.elapsed();
        if is_lost || pause > ROUND_TRIP * FAILOVER_ROUND_TRIPS_MAX {
            return Err(format!(
                "liveness/failover  m{follower} had no write for {pause:?} after m{leader} ended"
            ));
        }
        member.start();
    }
    sleep(RECONNECTION).await;
    Ok(())
}

/// Closes the leader's connections a few times, while a firewall refuses new ones of one follower.
async fn mislead(
    follower: usize,
    leader: usize,
    rng: &mut Rng,
    cluster: &Mutex<SimCluster>,
) -> Result<(), String> {
    let members = lock(cluster).members.clone();
    let leader_changes = || members[leader].handles().map(|it| it.metrics.raft.leader_changes.get());
    let before = leader_changes();
    let mut pairs = vec![(follower, leader)];
    pairs.extend(rng.chance(0.5).then_some((leader, follower)));
    lock(cluster).block(&pairs, Some(Block::Reject));
    for _ in 0..rng.between(1, 2) {
        for m in [leader, follower] {
            members[m].transport().interrupt();
            members[m].transport().resume();
        }
        sleep(RECONNECTION).await;
    }
    lock(cluster).block(&pairs, None);
    if !members[leader].is_leader() || leader_changes() != before {
        return Err(format!(
            "safety/election  m{leader} lost its leadership, though only m{follower} had evidence"
        ));
    }
    Ok(())
}
