//! The faults of a run, one after the other. Two such sequences run concurrently.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_net::proto::etcdserverpb::{self as pb, maintenance_client::MaintenanceClient};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::cluster::SimCluster;
use super::random_run::lock;
use crate::clients::client::Shared;
use holdfast_sim::rng::Rng;

/// Number of voters that faults can hit.
const VOTERS: u64 = 3;

/// Bounds of a fault that outlasts the timeouts of connections and requests.
const OUTAGE_NS: (u64, u64) = (7_000_000_000, 10_000_000_000);

/// An earlier outage would hit a cluster whose clients have not got going.
const OUTAGES_AFTER: Duration = Duration::from_secs(4);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterFault {
    Kill,
    PowerCut,
    /// All members lose power.
    Blackout,
    /// One member cannot communicate with the others.
    Isolate,
    IsolateLeader,
    /// One member receives nothing from another one, or from all others.
    OneWay,
    /// The connections between some members end, and cannot be opened again. Unlike a partition, this loses the
    /// messages in flight, and the members notice it at once.
    BreakConnections,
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
    /// Whether some faults are as long as `OUTAGE_NS`.
    has_outages: bool,
}

impl FaultMix {
    /// Draws whether to include each kind, so that no kind can hide another one in all seeds.
    pub fn draw(rng: &mut Rng, has_outages: bool) -> FaultMix {
        let all = [
            ClusterFault::Kill,
            ClusterFault::PowerCut,
            ClusterFault::Blackout,
            ClusterFault::Isolate,
            ClusterFault::IsolateLeader,
            ClusterFault::OneWay,
            ClusterFault::BreakConnections,
            ClusterFault::LoseReplies,
            ClusterFault::Pause,
            ClusterFault::MoveLeader,
        ];
        // A blackout hides the effects of other faults, so it is included less often.
        let probability = |fault: &ClusterFault| if *fault == ClusterFault::Blackout { 0.2 } else { 0.5 };
        let mut kinds: Vec<ClusterFault> =
            all.into_iter().filter(|fault| rng.chance(probability(fault))).collect();
        kinds.extend(rng.chance(0.3).then_some(ClusterFault::FillDisk));
        FaultMix { kinds, every_ns: rng.log_between(500_000_000, 4_000_000_000), has_outages }
    }
}

/// Begins faults until `until`, and returns when the last one has ended.
pub async fn inject_faults(
    mut rng: Rng,
    faults: FaultMix,
    cluster: Arc<Mutex<SimCluster>>,
    shared: Shared,
    until: Instant,
) {
    loop {
        sleep_until(until.min(Instant::now() + Duration::from_nanos(rng.between(1, faults.every_ns)))).await;
        if Instant::now() >= until {
            return;
        }
        // Restarts processes that ended because their disk failed, as a supervisor does.
        lock(&cluster).members.iter().filter(|member| !member.is_removed()).for_each(|member| member.start());
        if faults.kinds.is_empty() {
            continue;
        }
        let mut fault = *rng.pick(&faults.kinds);
        let duration_ns = if faults.has_outages && shared.began.elapsed() > OUTAGES_AFTER && rng.chance(0.7) {
            shared.record(|history, _| history.mark("outages"));
            // A member that can send but not receive lets requests time out that have taken effect.
            if rng.chance(0.5) {
                fault = ClusterFault::OneWay;
            }
            rng.between(OUTAGE_NS.0, OUTAGE_NS.1)
        } else {
            rng.log_between(5_000_000, 4_000_000_000)
        };
        fault.inject(Duration::from_nanos(duration_ns), &mut rng, &cluster, &shared).await;
    }
}

impl ClusterFault {
    /// Lets the fault hit a random voter, and returns when it has ended.
    pub async fn inject(
        self,
        duration: Duration,
        rng: &mut Rng,
        cluster: &Mutex<SimCluster>,
        shared: &Shared,
    ) {
        let m = rng.below(VOTERS) as usize;
        shared.record(|history, now_ns| history.add_to_hash(&format!("{now_ns} {self:?} {m} {duration:?}")));
        let mark = |what: &'static str| shared.record(|history, _| history.mark(what));
        match self {
            ClusterFault::Kill | ClusterFault::PowerCut | ClusterFault::Blackout => {
                let mut members = lock(cluster).members[..VOTERS as usize].to_vec();
                members.retain(|member| self == ClusterFault::Blackout || member.number == m);
                for member in &members {
                    member.kill(self != ClusterFault::Kill);
                    mark(if self == ClusterFault::Kill { "kills" } else { "power_cuts" });
                }
                sleep(duration / 2).await;
                members.iter().for_each(|member| member.start());
            }
            ClusterFault::Isolate => isolate(cluster, m, duration, || mark("two_way_cuts")).await,
            ClusterFault::IsolateLeader => {
                let leader = lock(cluster).leader().filter(|leader| *leader < VOTERS as usize);
                isolate(cluster, leader.unwrap_or(m), duration, || mark("leader_cuts")).await;
            }
            ClusterFault::OneWay => {
                let mut links: Vec<_> = others(m).map(|other| (other, m)).collect();
                if rng.chance(0.5) {
                    links = vec![*rng.pick(&links)];
                }
                lock(cluster).cut(&links);
                mark("one_way_cuts");
                sleep(duration).await;
                lock(cluster).heal(&links);
            }
            ClusterFault::BreakConnections => {
                let spares_one = rng.chance(0.5);
                let mut members = lock(cluster).members.clone();
                members.retain(|member| !spares_one || member.number != m);
                members.iter().for_each(|member| member.transport().interrupt());
                mark("connections_broken");
                sleep(duration).await;
                members.iter().for_each(|member| member.transport().resume());
            }
            ClusterFault::LoseReplies => {
                lock(cluster).cut_clients(m, false);
                mark("replies_cut");
                sleep(duration).await;
                lock(cluster).heal_clients(m);
            }
            ClusterFault::Pause => {
                lock(cluster).pause(m);
                mark("pauses");
                sleep(duration).await;
                lock(cluster).resume(m);
            }
            ClusterFault::FillDisk => {
                let disk = lock(cluster).members[m].disk.clone();
                disk.fill();
                mark("full_disks");
                sleep(duration).await;
                disk.free();
            }
            ClusterFault::MoveLeader => move_leader(cluster, shared, m).await,
        }
    }
}

fn others(m: usize) -> impl Iterator<Item = usize> {
    (0..VOTERS as usize).filter(move |other| *other != m)
}

async fn isolate(cluster: &Mutex<SimCluster>, m: usize, duration: Duration, mark: impl FnOnce()) {
    let links: Vec<_> = others(m).flat_map(|other| [(m, other), (other, m)]).collect();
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
