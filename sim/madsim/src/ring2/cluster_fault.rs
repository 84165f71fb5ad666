//! The faults of a run, one after the other. Two such sequences run concurrently.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_net::proto::etcdserverpb::{self as pb, maintenance_client::MaintenanceClient};
use tokio::time::{Instant, sleep, timeout};

use super::cluster::SimCluster;
use super::random_run::lock;
use crate::clients::client::Shared;
use holdfast_sim::rng::Rng;

/// Number of voters that faults can hit.
const VOTERS: u64 = 3;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClusterFault {
    Kill,
    PowerCut,
    /// All members lose power.
    Blackout,
    /// One member cannot communicate with the others.
    Isolate,
    IsolateLeader,
    /// One member receives nothing from another one.
    OneWay,
    /// Responses of one member to its clients are delayed until the clients have timed out.
    LoseReplies,
    Pause,
    MoveLeader,
    FillDisk,
}

/// The kinds of faults in a run, and their frequency.
#[derive(Clone, Debug)]
pub struct FaultMix {
    kinds: Vec<ClusterFault>,
    every_ns: u64,
}

impl FaultMix {
    /// Draws whether to include each kind, so that no kind can hide another one in all seeds. `later_rng` is a separate
    /// generator for kinds that were added later, so that the other random values of a seed stay the same.
    pub fn draw(rng: &mut Rng, later_rng: &mut Rng) -> FaultMix {
        let all = [
            ClusterFault::Kill,
            ClusterFault::PowerCut,
            ClusterFault::Blackout,
            ClusterFault::Isolate,
            ClusterFault::IsolateLeader,
            ClusterFault::OneWay,
            ClusterFault::LoseReplies,
            ClusterFault::Pause,
            ClusterFault::MoveLeader,
        ];
        // A blackout hides the effects of other faults, so it is included less often.
        let probability = |fault: &ClusterFault| if *fault == ClusterFault::Blackout { 0.2 } else { 0.5 };
        let mut kinds: Vec<ClusterFault> =
            all.into_iter().filter(|fault| rng.chance(probability(fault))).collect();
        kinds.extend(later_rng.chance(0.3).then_some(ClusterFault::FillDisk));
        FaultMix { kinds, every_ns: rng.log_between(500_000_000, 4_000_000_000) }
    }
}

/// Injects faults until `until`.
pub async fn inject_faults(
    mut rng: Rng,
    faults: FaultMix,
    cluster: Arc<Mutex<SimCluster>>,
    shared: Shared,
    until: Instant,
) {
    loop {
        sleep(Duration::from_nanos(rng.between(1, faults.every_ns))).await;
        if Instant::now() >= until {
            return;
        }
        // Restarts processes that ended because their disk failed, as a supervisor does.
        lock(&cluster).members.iter().filter(|member| !member.is_removed()).for_each(|member| member.start());
        if faults.kinds.is_empty() {
            continue;
        }
        let fault = *rng.pick(&faults.kinds);
        let m = rng.below(VOTERS) as usize;
        let duration = Duration::from_nanos(rng.log_between(5_000_000, 4_000_000_000));
        shared.record(|history, now_ns| history.add_to_hash(&format!("{now_ns} {fault:?} {m} {duration:?}")));
        let mark = |what: &'static str| shared.record(|history, _| history.mark(what));
        match fault {
            ClusterFault::Kill | ClusterFault::PowerCut | ClusterFault::Blackout => {
                let mut members = lock(&cluster).members[..VOTERS as usize].to_vec();
                members.retain(|member| fault == ClusterFault::Blackout || member.number == m);
                for member in &members {
                    member.kill(fault != ClusterFault::Kill);
                    mark(if fault == ClusterFault::Kill { "kills" } else { "power_cuts" });
                }
                sleep(duration / 2).await;
                members.iter().for_each(|member| member.start());
            }
            ClusterFault::Isolate => isolate(&cluster, m, duration, || mark("two_way_cuts")).await,
            ClusterFault::IsolateLeader => {
                let leader = lock(&cluster).leader().filter(|leader| *leader < VOTERS as usize);
                isolate(&cluster, leader.unwrap_or(m), duration, || mark("leader_cuts")).await;
            }
            ClusterFault::OneWay => {
                let links = [(m, (m + 1 + rng.below(VOTERS - 1) as usize) % VOTERS as usize)];
                lock(&cluster).cut(&links);
                mark("one_way_cuts");
                sleep(duration).await;
                lock(&cluster).heal(&links);
            }
            ClusterFault::LoseReplies => {
                lock(&cluster).cut_clients(m, false);
                mark("replies_cut");
                sleep(duration).await;
                lock(&cluster).heal_clients(m);
            }
            ClusterFault::Pause => {
                lock(&cluster).pause(m);
                mark("pauses");
                sleep(duration).await;
                lock(&cluster).resume(m);
            }
            ClusterFault::FillDisk => {
                let disk = lock(&cluster).members[m].disk.clone();
                disk.fill();
                mark("full_disks");
                sleep(duration).await;
                disk.free();
            }
            ClusterFault::MoveLeader => move_leader(&cluster, &shared, m).await,
        }
    }
}

async fn isolate(cluster: &Mutex<SimCluster>, m: usize, duration: Duration, mark: impl FnOnce()) {
    let others = (0..VOTERS as usize).filter(|other| *other != m);
    let links: Vec<_> = others.flat_map(|other| [(m, other), (other, m)]).collect();
    lock(cluster).cut(&links);
    mark();
    sleep(duration).await;
    lock(cluster).heal(&links);
}

/// Requests a transfer of leadership to this member.
async fn move_leader(cluster: &Mutex<SimCluster>, shared: &Shared, m: usize) {
    let (clients, mut client, target_id) = {
        let cluster = lock(cluster);
        let Some(leader) = cluster.leader().filter(|leader| *leader != m) else { return };
        let Some(handles) = cluster.members[m].handles() else { return };
        let client = MaintenanceClient::new(cluster.servers()[leader].channel());
        let clients = madsim::runtime::Handle::current().get_node(cluster.clients.id());
        (clients.expect("the clients' machine runs"), client, handles.core_handle.identity().member_id.0)
    };
    let request = pb::MoveLeaderRequest { target_id };
    let moved = clients.spawn(async move {
        timeout(Duration::from_secs(3), client.move_leader(request))
            .await
            .is_ok_and(|response| response.is_ok())
    });
    if moved.await.unwrap_or(false) {
        shared.record(|history, _| history.mark("moved_leaders"));
    }
}
