//! Ring 2: the whole server in a simulation.
//!
//! A simulated machine runs `holdfast_member::member::run` on the simulated disk of ring 1. Another machine runs
//! clients, which use the generated gRPC stubs. There are two kinds of runs. One has three members (`random_run`), and
//! a fourth that joins and leaves. They are killed, lose power, are paused and partitioned, and their clocks run fast
//! or slow. Their clients change between members, time out, and watch. The other kind has one member, and more requests
//! and crashes in a longer time. At the end, all revisions are read one by one, and every response that a client
//! received must match them. The black-box checker checks the same history, including watches, without these revisions.
//! One seed determines everything. Each seed needs its own thread, since the seeds of hash maps are thread-local.

mod cluster;
mod cluster_fault;
pub mod disk;
mod evidence;
mod firewalls;
mod joining;
mod member;
mod orchestrator;
pub mod random_run;
mod requests;
pub mod runner;
pub mod scenario_run;
mod scripted_watch;
mod single_fault;
mod stubs;
pub mod support;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_core::boundary::Limits;
use holdfast_member::member::clock::HostClock;
use holdfast_net::clock::WallClock;
use madsim::runtime::{Handle, Runtime};
use tokio::time::{Instant, sleep};

use crate::clients::client::{Client, Shared};
use crate::clients::history::History;
use crate::clients::{check_history, read_all, trace};
use cluster::SimCluster;
use disk::SharedDisk;
use holdfast_sim::counts;
use holdfast_sim::disk::DiskFaults;
use holdfast_sim::plan::draw_layout;
use holdfast_sim::rng::Rng;
use holdfast_sim::threads::{STACK_BYTES, panic_message};
use member::{Parts, SimMember, Start, config};

/// Longer than any lease plus the time that a restart adds to it.
const RECOVERY: Duration = Duration::from_secs(30);

counts! {
    /// Results of a seed.
    Report {
        calls,
        acknowledged,
        revisions,
        restarts,
        power_losses,
        /// How often the server stopped after a failed flush.
        stopped_by_disk_error,
        checkpoints_found,
        /// Histories for which the black-box checker reached its limit.
        undecided,
    }
}

/// Runs one seed on its own thread, and also returns a hash of everything that clients saw, and when.
/// Errors: a broken guarantee, or a panic.
pub fn run_seed(seed: u64) -> Result<(Report, u64), String> {
    on_own_thread(seed, move || run(seed))
}

/// Runs a simulation with a seed on its own thread. Errors: those of the simulation, or a panic.
pub fn on_own_thread<T, F>(seed: u64, make: impl FnOnce() -> F + Send + 'static) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, String>>,
{
    let thread = std::thread::Builder::new().name(format!("seed-{seed:#x}")).stack_size(STACK_BYTES);
    let run = thread.spawn(move || {
        let mut runtime = Runtime::with_seed_and_config(seed, Default::default());
        runtime.set_time_limit(Duration::from_secs(3600));
        runtime.block_on(async {
            let result = make().await;
            end_machines().await;
            result
        })
    });
    let result = run.expect("the system can start another thread").join();
    result.unwrap_or_else(|panic| Err(format!("assert/panic  {}", panic_message(&*panic))))
}

/// Runs a simulation like `on_own_thread`, and also returns everything that happened, line by line.
fn replay<T, F>(seed: u64, make: impl FnOnce() -> F + Send + 'static) -> (Result<T, String>, Vec<String>)
where
    T: Send + 'static,
    F: Future<Output = Result<T, String>>,
{
    let output = on_own_thread(seed, move || async move {
        trace::start();
        Ok((make().await, trace::take()))
    });
    output.unwrap_or_else(|panic| (Err(panic), Vec::new()))
}

/// Ends all machines that still run. A waiting task owns a reference to the runtime, which owns the task. Without this,
/// the disks and histories of every run would stay in memory.
async fn end_machines() {
    let runtime = Handle::current();
    for machine in runtime.metrics().num_tasks_by_node().keys() {
        runtime.kill(machine.as_str());
    }
    // Tasks of a killed machine are dropped when they are scheduled next.
    sleep(Duration::from_millis(1)).await;
}

async fn run(seed: u64) -> Result<(Report, u64), String> {
    let mut rng = Rng::named(seed, "ring2");
    let mut cluster = SimCluster::default();
    cluster.add(parts(seed, &mut rng));
    let (member, servers) = (cluster.members[0].clone(), cluster.servers());
    let shared = Shared {
        history: Arc::new(Mutex::new(History::default())),
        began: Instant::now(),
        think_ns: (0, rng.log_between(1_000_000, 100_000_000)),
        value_bytes_max: if rng.chance(0.1) { 100_000 } else { 500 },
        lease_s_max: 6,
        timeout: Duration::from_secs(5),
    };
    let until = shared.began + Duration::from_nanos(rng.between(3_000_000_000, 12_000_000_000));
    let clients_running: Vec<_> = (0..rng.between(2, 6))
        .map(|number| {
            let client = Client::new(number, seed, shared.clone(), &servers);
            cluster.clients.spawn(client.run(move || Instant::now() < until))
        })
        .collect();
    inject_faults(&mut rng, &cluster, &member, until).await;
    for client in clients_running {
        client.await.map_err(|error| format!("a client ended: {error}"))?;
    }
    member.disk.lock().faults.sync_fails = 0.0;
    restart(&member, &mut rng).await;
    sleep(RECOVERY).await;
    let reader = Client::new(u64::MAX, seed, shared.clone(), &servers).without_early_cancellation();
    let revisions = cluster.clients.spawn(read_all(reader)).await;
    let revisions = revisions.map_err(|error| format!("the reader ended: {error}"))?;
    cluster.failure()?;
    let revisions = revisions?;
    let history = shared.history.lock().expect("no thread panics while it holds the lock");
    history.check(&revisions)?;
    let is_decided = check_history(&history)?;
    let report = Report {
        calls: history.calls.len() as u64,
        acknowledged: history.acknowledged(),
        revisions: revisions.len() as u64,
        restarts: member.server().run_number() as u64 - 1,
        power_losses: member.disk.lock().counts.power_losses,
        stopped_by_disk_error: member.stopped_by_disk_error.load(Ordering::Relaxed),
        checkpoints_found: member.checkpoints_found.load(Ordering::Relaxed),
        undecided: u64::from(!is_decided),
    };
    Ok((report, history.hash()))
}

/// Kills the server, cuts its power, and disconnects it from its clients for a while, until `until`.
async fn inject_faults(rng: &mut Rng, cluster: &SimCluster, member: &SimMember, until: Instant) {
    let every_ns = rng.log_between(300_000_000, 6_000_000_000);
    loop {
        sleep(Duration::from_nanos(rng.between(1, every_ns))).await;
        if Instant::now() >= until {
            return;
        }
        if rng.chance(0.25) {
            cluster.cut_clients(member.number, true);
            sleep(Duration::from_nanos(rng.log_between(1_000_000, 2_000_000_000))).await;
            cluster.heal_clients(member.number);
        } else {
            restart(member, rng).await;
        }
    }
}

/// Kills the server, perhaps with a power loss, and restarts it.
async fn restart(member: &SimMember, rng: &mut Rng) {
    member.kill(rng.chance(0.6));
    sleep(Duration::from_nanos(rng.log_between(1_000_000, 1_000_000_000))).await;
    member.start();
}

/// The machine of the only member.
fn parts(seed: u64, rng: &mut Rng) -> Parts {
    let faults = DiskFaults {
        sync_ns: (50_000, rng.log_between(100_000, 20_000_000)),
        stall: if rng.chance(0.3) { 0.02 } else { 0.0 },
        stall_ns: (10_000_000, 1_500_000_000),
        sync_fails: if rng.chance(0.4) { 0.02 } else { 0.0 },
        keeps_failed_pages: Rng::named(seed, "failed pages").chance(0.5),
        ..DiskFaults::default()
    };
    let limits = Limits {
        work_max: rng.log_between(3, 10_000) as u32,
        checkpoint_piece_bytes_max: rng.log_between(128, 1 << 20) as usize,
        checkpoint_log_bytes_min: rng.log_between(32 << 10, 16 << 20),
        log_tail_bytes_max: rng.log_between(1_000, 1 << 20),
        ..Limits::default()
    };
    Parts {
        number: 0,
        seed,
        disk: SharedDisk::new(seed, faults),
        clock: HostClock::new(1.0, WallClock::TRUE),
        limits,
        layout: draw_layout(&mut Rng::named(seed, "layout")),
        config: config(0, &Start::New(1), &[]),
    }
}
