//! Measures how long no put is acknowledged after a leader has stopped.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustix::process::Signal;
use tokio::task::JoinSet;

use super::{Figures, SETTLE};
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{FailoverClient, ProcessCluster};
use holdfast_tests::process::{Program, Schemes};

/// Number of leaders that are stopped in one run.
const TIMES: usize = 50;
/// Interval between puts while waiting for the first acknowledged one.
const PUT_INTERVAL: Duration = Duration::from_millis(20);
/// Duration of the puts before and after a leader is stopped.
const AROUND: Duration = Duration::from_millis(200);

/// The figure that has a value for each step of time around one failure. It is only plotted.
pub const COURSE: &str = "puts in each 20 ms";
pub(super) const COURSE_STEP_MS: usize = 20;
pub(super) const COURSE_STEPS: usize = 140;
pub(super) const COURSE_KILL_STEP: usize = 25;

fn figures(mut outages: Vec<Duration>, names: [&'static str; 2]) -> Figures {
    outages.sort_unstable();
    let ms = |outage: Duration| outage.as_secs_f64() * 1e3;
    vec![(names[0], ms(outages[outages.len() / 2])), (names[1], ms(outages[outages.len() - 1]))]
}

/// Sends puts to the endpoints in turn, without waiting for responses, until one is acknowledged.
async fn first_put(clients: &[Client]) {
    let mut puts = FuturesUnordered::new();
    let mut ticks = tokio::time::interval(PUT_INTERVAL);
    let mut next_clients = clients.iter().cycle();
    loop {
        tokio::select! {
            biased;
            Some(Ok(_)) = puts.next() => return,
            _ = ticks.tick() => {
                let mut client = next_clients.next().expect("there is at least one client").clone();
                puts.push(async move { client.put("first", "v").await });
            }
        }
    }
}

/// Times from a signal for the leader to the first put that another member acknowledges.
async fn outages(cluster: &mut ProcessCluster, signal: Signal, count: usize) -> Vec<Duration> {
    let mut outages = Vec::new();
    while outages.len() < count {
        let leader = cluster.leader().await;
        let mut clients: Vec<Client> =
            cluster.endpoints().iter().map(|endpoint| Client::new(endpoint)).collect();
        clients.remove(leader);
        for client in clients.chunks(1) {
            first_put(client).await;
        }
        tokio::time::sleep(AROUND).await;
        let started = Instant::now();
        cluster.members[leader].signal(signal);
        first_put(&clients).await;
        outages.push(started.elapsed());
        cluster.members[leader].kill();
        cluster.members[leader].spawn();
        tokio::task::block_in_place(|| cluster.members[leader].wait_ready());
    }
    outages
}

/// The leader receives SIGKILL, with default flags.
pub async fn killed(program: &Program, parent: &Path) -> Figures {
    let mut all = Figures::new();
    for (size, names) in
        [(3, ["ms to a put, median", "ms to a put, worst"]), (5, ["5 members, median", "5 members, worst"])]
    {
        let mut cluster = ProcessCluster::start_in(parent, program.clone(), size, &[]);
        all.extend(figures(outages(&mut cluster, Signal::KILL, TIMES).await, names));
    }
    all.extend(course(program, parent).await.map(|count| (COURSE, count)));
    all
}

/// The puts that a follower acknowledges in each step of time, while the leader is killed once.
async fn course(program: &Program, parent: &Path) -> [f64; COURSE_STEPS] {
    let cluster = ProcessCluster::start_in(parent, program.clone(), 3, &[]);
    let leader = cluster.leader().await;
    let follower = [Client::new(&cluster.members[(leader + 1) % 3].endpoint())];
    tokio::time::sleep(SETTLE).await;
    let mut counts = [0.0; COURSE_STEPS];
    let mut doomed = Some(&cluster.members[leader]);
    let started = Instant::now();
    loop {
        first_put(&follower).await;
        let step = started.elapsed().as_millis() as usize / COURSE_STEP_MS;
        let Some(count) = counts.get_mut(step) else { return counts };
        *count += 1.0;
        if let Some(leader) = doomed.take_if(|_| step >= COURSE_KILL_STEP) {
            leader.signal(Signal::KILL);
        }
    }
}

/// The leader receives SIGSTOP, so that its connections stay open.
pub async fn frozen(program: &Program, parent: &Path) -> Figures {
    let mut cluster = ProcessCluster::start_in(parent, program.clone(), 3, &[]);
    figures(outages(&mut cluster, Signal::STOP, TIMES).await, ["ms to a put, median", "ms to a put, worst"])
}

/// Like `killed`, with many keys, TLS between the members, and 24 more writers. A kernel frees the memory of
/// a process before it closes its connections.
pub async fn killed_under_load(program: &Program, parent: &Path, keys: u32) -> Figures {
    let schemes = Schemes { peer: "https", ..Schemes::PLAIN };
    let flags = ["--peer-auto-tls", "--auto-compaction-retention=10s"];
    let mut cluster = ProcessCluster::prepare(parent, program.clone(), schemes, 3, &flags);
    cluster.start_all();
    load::fill(&cluster.members[cluster.leader().await].endpoint(), (0..keys).collect(), 0).await;
    let mut writers = JoinSet::new();
    for first in 0..24 {
        writers.spawn(longest_gap(FailoverClient::new(&cluster.endpoints(), first), Arc::default()));
    }
    figures(
        outages(&mut cluster, Signal::KILL, TIMES / 5).await,
        ["ms to a put, median of 10", "ms to a put, worst of 10"],
    )
}

/// Longest time between two acknowledged puts of one client while the leader ends after SIGTERM.
pub async fn stopped(program: &Program, parent: &Path) -> Figures {
    let mut cluster = ProcessCluster::start_in(parent, program.clone(), 3, &[]);
    let mut outages = Vec::new();
    while outages.len() < TIMES {
        let leader = cluster.leader().await;
        let is_over = Arc::new(AtomicBool::new(false));
        let puts = tokio::spawn(longest_gap(
            FailoverClient::new(&cluster.endpoints(), leader),
            Arc::clone(&is_over),
        ));
        tokio::time::sleep(AROUND).await;
        tokio::task::block_in_place(|| cluster.members[leader].terminate());
        tokio::time::sleep(AROUND).await;
        is_over.store(true, Ordering::Relaxed);
        outages.push(puts.await.expect("clients do not panic"));
        cluster.members[leader].spawn();
        cluster.members[leader].wait_ready();
    }
    figures(outages, ["ms without puts, median", "ms without puts, worst"])
}

async fn longest_gap(mut client: FailoverClient, is_over: Arc<AtomicBool>) -> Duration {
    while client.put("k".to_owned(), "v".to_owned()).await.is_err() {}
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    loop {
        let is_last = is_over.load(Ordering::Relaxed);
        if client.put("k".to_owned(), "v".to_owned()).await.is_ok() {
            longest = longest.max(last.elapsed());
            last = Instant::now();
            if is_last {
                return longest;
            }
        }
    }
}
