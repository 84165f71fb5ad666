//! Runs with three members. In the fault phase, all faults that the seed selects happen while clients send requests.
//! Then everything is repaired. In some seeds, an orchestrator also changes the hosts of the cluster.
//!
//! Checks: every response must match the revisions that are read at the end, the black-box checker must accept the
//! whole history with its watches, all members must have the same hash, and they must make progress after the faults.
//! A further, short fault must then cost no write (`single_fault`), and a dead leader little time (`evidence`).

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::OptionFuture;
use holdfast_core::boundary::Limits;
use holdfast_core::internal::lease::ttl_min_s;
use holdfast_core::storage::wal::LayoutConfig;
use holdfast_member::member::clock::HostClock;
use holdfast_net::clock::WallClock;
use madsim::runtime::NodeHandle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::cluster::SimCluster;
use super::cluster_fault::{FaultMix, inject_faults};
use super::disk::SharedDisk;
use super::firewalls::Firewalls;
use super::joining::JoiningMember;
use super::member::{Parts, Start, config};
use super::orchestrator::{self, Orchestrator};
use super::{evidence, on_own_thread, replay, single_fault};
use crate::clients::client::{Client, Server, Shared};
use crate::clients::history::{History, Keys, Marks};
use crate::clients::watcher::Watcher;
use crate::clients::{check_history, read_all};
use holdfast_sim::disk::DiskFaults;
use holdfast_sim::exceptions::{Exception, Excuses};
use holdfast_sim::plan::draw_layout;
use holdfast_sim::rng::{Rng, derive, mix};

/// The time in which faults begin.
pub const FAULT_PHASE: Duration = Duration::from_secs(10);

/// Longer than any lease plus the time that a new leader adds to it.
const RECOVERY: Duration = Duration::from_secs(15);

/// Time limit for the last events to reach all watchers.
const LAST_EVENTS_TIMEOUT: Duration = Duration::from_secs(3);

/// A timeout of clients that is longer than those of members, and than any fault.
const PATIENT: Duration = Duration::from_secs(15);

/// Largest rate error of a clock, in seeds with wrong clocks.
const DRIFT: f64 = 0.1;

/// Events that must happen at least once in a large set of seeds.
pub const MARKS: [&str; 38] = [
    "cancelled",
    "checkpoints_found",
    "clocks_wrong",
    "connections_broken",
    "data_set_aside",
    "deadlines",
    "deaths",
    "elections",
    "failovers",
    "false_evidence",
    "firewalls",
    "full_disks",
    "kills",
    "leader_cuts",
    "learners_added",
    "learners_promoted",
    "members_removed",
    "moved_leaders",
    "one_way_cuts",
    "outages",
    "pauses",
    "power_cuts",
    "proclamations",
    "removed_while_down",
    "replies_cut",
    "replies_lost",
    "scaled_down",
    "scaled_up",
    "sectors_lost",
    "sectors_torn",
    "server_timeouts",
    "single_faults",
    "slow_watchers",
    "true_evidence",
    "two_way_cuts",
    "volumes_lost",
    "watch_events",
    "watch_resumes",
];

/// Results of a seed.
#[derive(Clone, Debug, Default)]
pub struct RandomRunReport {
    pub calls: u64,
    pub acknowledged: u64,
    /// Events that watches received.
    pub events: u64,
    /// Histories for which the black-box checker reached its limit.
    pub undecided: u64,
    pub marks: Marks,
    pub excuses: Excuses,
    /// Digest of everything that clients saw, everything that members wrote, and the times of all their turns.
    pub trace: u64,
}

/// The settings that a seed selects, besides its faults.
struct RunSettings {
    limits: Limits,
    layout: LayoutConfig,
    faults: DiskFaults,
    flags: Vec<String>,
    /// For each member, the rate of its clock and the error of its wall clock.
    clocks: Vec<(f64, i64)>,
    clients: u64,
    /// Clients of the election service.
    candidates: u64,
    watchers: u64,
    think_ns: (u64, u64),
    value_bytes_max: u64,
    timeout: Duration,
    ttl_min_s: i64,
    joining: bool,
    has_outages: bool,
    fault_phase: Duration,
}

/// Runs one seed on its own thread. Errors: a broken guarantee, or a panic.
pub fn run_random_seed(seed: u64) -> Result<RandomRunReport, String> {
    on_own_thread(seed, move || run(seed))
}

/// Runs one seed, and also returns everything that happened, line by line.
pub fn replay_random_seed(seed: u64) -> (Result<RandomRunReport, String>, Vec<String>) {
    replay(seed, move || run(seed))
}

async fn run(seed: u64) -> Result<RandomRunReport, String> {
    let mut rng = Rng::named(seed, "ring2 storm");
    let mut settings = RunSettings::draw(&mut rng);
    settings.faults.keeps_failed_pages = Rng::named(seed, "failed pages").chance(0.5);
    let mut cluster = SimCluster::default();
    let mut orchestrator = Orchestrator::draw(seed);
    if let Some(orchestrator) = &orchestrator {
        settings.lengthen_for_an_orchestrator();
        (0..orchestrator::HOSTS)
            .for_each(|m| cluster.add(settings.parts(seed, m, &orchestrator.start_of(m))));
        orchestrator.set_wanted_hosts(&cluster);
    } else {
        (0..3).for_each(|m| cluster.add(settings.parts(seed, m, &Start::New(3))));
    }
    let shared = settings.shared();
    let until = shared.began + settings.fault_phase;
    let mut watcher_ends = Vec::new();
    let mut clients_running = settings.start_clients(seed, &mut rng, &cluster, &shared, &mut watcher_ends);
    let candidates = settings.start_candidates(seed, &cluster, &shared);
    let cluster = Arc::new(Mutex::new(cluster));
    // With a members file, each host must be able to connect to the others.
    let firewalls = Firewalls::draw(seed).filter(|_| orchestrator.is_none());
    let has_firewalls = firewalls.is_some();
    if let Some(firewalls) = firewalls {
        firewalls.close(&cluster, &shared);
    }
    let faults = FaultMix::draw(&mut rng, settings.has_outages);
    let joining = OptionFuture::from(settings.joining.then(|| {
        let parts = settings.parts(seed, 3, &Start::Join(vec![0, 1, 2]));
        JoiningMember { parts, rng: Rng::named(seed, "newcomer"), until }.join_and_leave(&cluster, &shared)
    }));
    let fault_sequences = [0, 1].map(|n| {
        let (rng, faults) = (Rng::named(seed, &format!("harm {n}")), faults.clone());
        inject_faults(rng, faults, cluster.clone(), shared.clone(), until)
    });
    let [first, second] = fault_sequences;
    let changes = OptionFuture::from(orchestrator.as_mut().map(|it| it.run(&cluster, &shared, until)));
    tokio::join!(first, second, observe(&cluster, &shared, until), changes, joining);
    recover(&cluster, orchestrator.as_mut()).await?;
    let revisions = async {
        resign(candidates, &cluster).await?;
        settle_members(seed, &cluster, &shared).await?;
        single_fault::check(seed, &cluster, &shared).await?;
        if has_firewalls {
            shared.excuse(Exception::BlockedConnections);
        } else {
            evidence::check(seed, &cluster, &shared).await?;
        }
        read_revisions(seed, &cluster, &shared).await
    };
    let revisions = revisions.await;
    sleep(LAST_EVENTS_TIMEOUT).await;
    // Each watcher has its own channel. A channel with several receivers would wake them in an order that does not
    // depend on the seed.
    let last = revisions.as_ref().map_or(0, |revisions| revisions.len() as i64);
    for end in watcher_ends {
        end.send_replace(Some(last));
    }
    for task in clients_running.drain(..) {
        task.await.map_err(|error| format!("died/client  {error}"))?;
    }
    sleep(LAST_EVENTS_TIMEOUT).await;
    lock(&cluster).failure().map_err(|why| format!("died/member  {why}"))?;
    let revisions = revisions?;
    check_leftovers(&cluster, &shared).await?;
    report(&lock(&cluster), &shared, &revisions)
}

pub fn lock(cluster: &Mutex<SimCluster>) -> std::sync::MutexGuard<'_, SimCluster> {
    cluster.lock().expect("no thread panics while it holds the lock")
}

/// Observes leaders and slow watchers, until `until`.
async fn observe(cluster: &Mutex<SimCluster>, shared: &Shared, until: Instant) {
    while Instant::now() < until {
        sleep(Duration::from_millis(50)).await;
        let cluster = lock(cluster);
        drop(cluster.observe());
        let handles = cluster.members.iter().filter_map(|member| member.handles());
        let slow: i64 = handles.map(|handles| handles.metrics.store.watch.slow_watchers.get()).sum();
        if slow > 0 {
            shared.record(|history, _| history.mark("slow_watchers"));
        }
    }
}

/// Ends all faults, and waits until all leases have expired. Errors: the members do not match the orchestrator's hosts.
async fn recover(cluster: &Mutex<SimCluster>, orchestrator: Option<&mut Orchestrator>) -> Result<(), String> {
    const FLUSH_MAX: Duration = Duration::from_secs(2);
    lock(cluster).end_faults();
    // A flush that was in progress may fail, and end its process.
    sleep(FLUSH_MAX).await;
    lock(cluster).end_faults();
    if let Some(orchestrator) = orchestrator {
        // Until `settle`, some hosts still have an outdated file.
        sleep(RECOVERY).await;
        orchestrator.settle(cluster).await?;
    }
    sleep(RECOVERY).await;
    Ok(())
}

/// Lets the clients of the election service revoke their leases.
async fn resign(candidates: Vec<JoinHandle<Client>>, cluster: &Mutex<SimCluster>) -> Result<(), String> {
    let (_, clients) = servers_and_clients(cluster);
    let died = |error| format!("died/client  {error}");
    for candidate in candidates {
        clients.spawn(candidate.await.map_err(died)?.resign()).await.map_err(died)?;
    }
    Ok(())
}

/// Reads all revisions from one member. Errors: it does not respond.
async fn read_revisions(
    seed: u64,
    cluster: &Mutex<SimCluster>,
    shared: &Shared,
) -> Result<Vec<Keys>, String> {
    let (servers, clients) = servers_and_clients(cluster);
    let server = servers[(seed % 3) as usize].clone();
    let reader = Client::new(2000, seed, shared.clone(), &[server]).without_early_cancellation();
    let revisions = clients.spawn(read_all(reader)).await.map_err(|error| format!("died/client  {error}"))?;
    revisions.map_err(|why| format!("liveness/progress  {why}"))
}

pub(super) fn servers_and_clients(cluster: &Mutex<SimCluster>) -> (Vec<Server>, NodeHandle) {
    let cluster = lock(cluster);
    let clients = madsim::runtime::Handle::current().get_node(cluster.clients.id());
    (cluster.servers(), clients.expect("the clients' machine runs"))
}

/// Checks that every initial member acknowledges requests, and that all of them have the same hash.
pub async fn settle_members(seed: u64, cluster: &Mutex<SimCluster>, shared: &Shared) -> Result<(), String> {
    let (servers, clients) = servers_and_clients(cluster);
    let voters = lock(cluster).voters();
    let voters = voters.iter().map(|n| servers[*n].clone()).collect();
    let settled = clients.spawn(crate::clients::settle(seed, voters, shared.clone())).await;
    settled.map_err(|error| format!("died/client  {error}"))?.map(|_| ())
}

/// Checks after the end of all clients that no removed member is running, and no watch stream is left.
async fn check_leftovers(cluster: &Mutex<SimCluster>, shared: &Shared) -> Result<(), String> {
    /// A removed leader repeats its notice for 60 election timeouts if no majority confirms it. Its clock may be slow.
    const REMOVAL_NOTICE_MAX: Duration = Duration::from_secs(70);
    let members = lock(cluster).members.clone();
    for member in &members {
        if member.is_removed_by_operator() && member.is_up() {
            shared.excuse(Exception::RemovalNotice);
            sleep(REMOVAL_NOTICE_MAX).await;
        }
        if member.is_removed_by_operator() && member.is_up() {
            return Err(format!("safety/removed  m{} was removed and still runs", member.number));
        }
        let streams = member.handles().map_or(0, |handles| handles.metrics.store.watch.streams.get());
        if streams > 0 {
            return Err(format!("safety/streams  m{} has {streams} streams without a client", member.number));
        }
    }
    Ok(())
}

fn report(cluster: &SimCluster, shared: &Shared, revisions: &[Keys]) -> Result<RandomRunReport, String> {
    let mut history = shared.history.lock().expect("no thread panics while it holds the lock");
    history.check(revisions).map_err(|why| format!("safety/answers  {why}"))?;
    let undecided = u64::from(!check_history(&history).map_err(|why| format!("safety/blackbox  {why}"))?);
    let (calls, acknowledged) = (history.calls.len() as u64, history.acknowledged());
    let mut marks = std::mem::take(&mut history.marks);
    let mut count_up = |mark, count: u64| *marks.entry(mark).or_default() += count;
    count_up("replies_lost", history.applied_without_response(revisions));
    count_up("elections", (history.leader_terms.len() as u64).saturating_sub(1));
    for member in &cluster.members {
        let counts = member.disk.lock().counts;
        count_up("deaths", member.stopped_by_disk_error.load(Ordering::Relaxed));
        count_up("checkpoints_found", member.checkpoints_found.load(Ordering::Relaxed));
        count_up("data_set_aside", member.data_set_aside.load(Ordering::Relaxed));
        count_up("sectors_lost", counts.sectors_lost);
        count_up("sectors_torn", counts.sectors_torn);
        history.excuses.accept(Exception::LateJoin, member.has_given_up.load(Ordering::Relaxed));
    }
    let trace = mix(history.hash(), &cluster.digest().to_le_bytes());
    let events = marks.get("watch_events").copied().unwrap_or(0);
    Ok(RandomRunReport {
        calls,
        acknowledged,
        events,
        undecided,
        marks,
        excuses: history.excuses.clone(),
        trace,
    })
}

impl RunSettings {
    fn draw(rng: &mut Rng) -> RunSettings {
        let faults = DiskFaults {
            sync_ns: (50_000, rng.log_between(100_000, 20_000_000)),
            stall: if rng.chance(0.2) { 0.01 } else { 0.0 },
            stall_ns: (10_000_000, 1_500_000_000),
            torn: if rng.chance(0.6) { 0.8 } else { DiskFaults::default().torn },
            sync_fails: if rng.chance(0.15) { 0.004 } else { 0.0 },
            ..DiskFaults::default()
        };
        let limits = Limits {
            work_max: rng.log_between(3, 10_000) as u32,
            checkpoint_piece_bytes_max: rng.log_between(128, 1 << 20) as usize,
            checkpoint_log_bytes_min: rng.log_between(32 << 10, 16 << 20),
            log_tail_bytes_max: rng.log_between(1_000, 1 << 20),
            log_lag_bytes_max: rng.log_between(4_000, 1 << 20),
            watch_credit_bytes: rng.log_between(100, 1 << 20),
            ..Limits::default()
        };
        let (heartbeat_ms, election_ms) = *rng.pick(&[(100, 1000), (100, 1000), (50, 400)]);
        let clocks_are_wrong = rng.chance(0.3);
        let mut clock = || {
            if clocks_are_wrong {
                (1.0 + DRIFT * (2.0 * rng.unit() - 1.0), rng.between(0, 7200) as i64 - 3600)
            } else {
                (1.0, 0)
            }
        };
        let clocks = (0..4).map(|_| clock()).collect();
        let has_joining_member = rng.chance(0.3);
        // With strict reconfiguration checks, no member can be added while another one is down.
        let strict = !has_joining_member || rng.chance(0.3);
        let has_outages = rng.chance(0.25);
        // Only a patient client sees what a member does when its own timeout has passed.
        let is_patient = rng.chance(if has_outages { 0.8 } else { 0.1 });
        RunSettings {
            limits,
            layout: draw_layout(rng),
            faults,
            flags: vec![
                format!("--heartbeat-interval={heartbeat_ms}"),
                format!("--election-timeout={election_ms}"),
                format!("--strict-reconfig-check={strict}"),
            ],
            clocks,
            clients: rng.between(2, 5),
            candidates: if is_patient { rng.between(2, 4) } else { rng.below(2) },
            watchers: rng.between(0, 3),
            think_ns: (0, rng.log_between(80_000_000, 300_000_000)),
            value_bytes_max: if rng.chance(0.1) { 20_000 } else { 300 },
            timeout: if is_patient {
                PATIENT
            } else {
                Duration::from_nanos(rng.log_between(200_000_000, 2_000_000_000))
            },
            ttl_min_s: ttl_min_s(election_ms / heartbeat_ms, heartbeat_ms * 1_000_000),
            joining: has_joining_member,
            has_outages,
            fault_phase: FAULT_PHASE,
        }
    }

    /// Each change of the members takes seconds, so the same number of calls is spread over a longer time.
    fn lengthen_for_an_orchestrator(&mut self) {
        const FACTOR: u32 = 4;
        self.fault_phase *= FACTOR;
        self.think_ns.1 *= u64::from(FACTOR);
        self.joining = false;
    }

    fn parts(&self, seed: u64, m: usize, start: &Start) -> Parts {
        let (rate, wall_clock_error_s) = self.clocks[m % self.clocks.len()];
        let seed = derive(seed, m as u64);
        Parts {
            number: m,
            seed,
            disk: SharedDisk::new(seed, self.faults.clone()),
            clock: HostClock::new(rate, WallClock { ahead_s: wall_clock_error_s }),
            limits: self.limits.clone(),
            layout: self.layout,
            config: config(m, start, &self.flags),
        }
    }

    fn shared(&self) -> Shared {
        let mut history = History::default();
        let clocks_are_wrong = self.clocks.iter().any(|(rate, _)| *rate != 1.0);
        if clocks_are_wrong {
            history.bounds.drift = DRIFT;
            history.mark("clocks_wrong");
        }
        history.bounds.ttl_min_s = self.ttl_min_s;
        Shared {
            history: Arc::new(Mutex::new(history)),
            began: Instant::now(),
            think_ns: self.think_ns,
            value_bytes_max: self.value_bytes_max,
            lease_s_max: 6,
            timeout: self.timeout,
        }
    }

    /// Starts the clients of the election service. They make fewer calls than the others, since each one is a write.
    fn start_candidates(&self, seed: u64, cluster: &SimCluster, shared: &Shared) -> Vec<JoinHandle<Client>> {
        let until = shared.began + self.fault_phase;
        let shared = Shared { think_ns: (0, 4 * self.think_ns.1), ..shared.clone() };
        let start = |n| {
            let client = Client::new(self.clients + n, seed, shared.clone(), &cluster.servers());
            cluster.clients.spawn(client.proclaim_while(move || Instant::now() < until))
        };
        (0..self.candidates).map(start).collect()
    }

    /// Starts clients and watchers.
    fn start_clients(
        &self,
        seed: u64,
        rng: &mut Rng,
        cluster: &SimCluster,
        shared: &Shared,
        watcher_ends: &mut Vec<watch::Sender<Option<i64>>>,
    ) -> Vec<JoinHandle<()>> {
        let (servers, until) = (cluster.servers(), shared.began + self.fault_phase);
        let mut clients_running: Vec<_> = (0..self.clients)
            .map(|n| {
                let client = Client::new(n, seed, shared.clone(), &servers);
                cluster.clients.spawn(client.run(move || Instant::now() < until))
            })
            .collect();
        for n in 0..self.watchers {
            let end = watch::Sender::new(None);
            let watcher = Watcher {
                servers: servers.clone(),
                shared: shared.clone(),
                rng: Rng::named(seed, &format!("watcher {n}")),
                pace_ns: if rng.chance(0.5) { rng.log_between(1_000_000, 400_000_000) } else { 0 },
                recovery: until,
                last_revision: end.subscribe(),
            };
            watcher_ends.push(end);
            clients_running.push(cluster.clients.spawn(watcher.run()));
        }
        clients_running
    }
}
