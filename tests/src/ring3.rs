//! Ring 3: runs a cluster of real processes under load and faults, and checks everything that its clients observed.
//!
//! A run starts members with `Links` between them, and the simulator's clients and watchers. The test then injects
//! faults. `end` repairs everything, waits until all members agree, reads every revision, and checks the whole history
//! twice: against these revisions, and with the black-box checker, which does not use them.

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_madsim::clients::client::{Client, Server as Served, Shared};
use holdfast_madsim::clients::history::{History, Keys};
use holdfast_madsim::clients::watcher::Watcher;
use holdfast_madsim::clients::{check_history, read_all, settle};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_sim::rng::Rng;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::cluster::{ProcessCluster, STEADY, status};
use crate::links::{LinkState, Links};
use crate::process::{Program, Schemes};
use crate::wait::{WITHIN, until};

/// Short election timeouts, which make runs fast. The clients of a run expect elections at any time.
const QUICK: &[&str] = &["--heartbeat-interval", "50", "--election-timeout", "500"];

/// Members that do not report their status within this time are ignored.
const STATUS_TIMEOUT: Duration = Duration::from_millis(300);

/// The parameters of a run.
pub struct Plan {
    pub seed: u64,
    pub members: usize,
    pub program: Program,
    pub schemes: Schemes,
    pub flags: Vec<String>,
    pub value_bytes_max: u64,
    /// The smallest TTL of a lease: one and a half election timeouts, in whole seconds.
    pub lease_s_min: i64,
}

impl Plan {
    /// A run with this many members, without TLS.
    pub fn new(seed: u64, members: usize) -> Plan {
        let flags = QUICK.iter().map(|flag| (*flag).to_owned()).collect();
        Plan {
            seed,
            members,
            program: Program::holdfast(),
            schemes: Schemes::PLAIN,
            flags,
            value_bytes_max: 300,
            lease_s_min: 1,
        }
    }

    /// A run for a test whose own requests must not meet an election.
    pub fn steady(seed: u64, members: usize) -> Plan {
        let flags = STEADY.iter().map(|flag| (*flag).to_owned()).collect();
        Plan { flags, lease_s_min: 5, ..Plan::new(seed, members) }
    }
}

/// A running cluster with its clients.
pub struct Run {
    pub cluster: ProcessCluster,
    pub links: Links,
    pub rng: Rng,
    seed: u64,
    served: Vec<Served>,
    shared: Shared,
    clients: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<()>>,
    is_over: Arc<AtomicBool>,
    last: watch::Sender<Option<i64>>,
    /// The faults, and when they were injected.
    faults: Vec<String>,
}

/// The results of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ring3Report {
    pub calls: u64,
    pub acknowledged: u64,
    pub events: u64,
    pub revisions: u64,
    pub faults: u64,
    /// Number of histories for which the black-box checker reached its limit without a result.
    pub undecided: u64,
}

impl Run {
    /// Starts members, and clients that run until `end`.
    pub async fn start(plan: Plan) -> Run {
        Run::start_changed(plan, |_| {}).await
    }

    /// Starts members, and clients that run until `end`. `changed` can alter the members before they start.
    pub async fn start_changed(plan: Plan, changed: impl FnOnce(&mut ProcessCluster)) -> Run {
        let flags: Vec<&str> = plan.flags.iter().map(String::as_str).collect();
        let scratch = std::env::temp_dir();
        let mut cluster = ProcessCluster::prepare(&scratch, plan.program, plan.schemes, plan.members, &flags);
        let links = Links::between(&mut cluster.members).await;
        changed(&mut cluster);
        cluster.start_all();
        let served = cluster.members.iter().map(|member| Served { url: member.endpoint(), run: next_run() });
        let mut history = History::default();
        history.bounds.ttl_min_s = plan.lease_s_min;
        let mut run = Run {
            served: served.collect(),
            cluster,
            links,
            rng: Rng::named(plan.seed, "ring3"),
            seed: plan.seed,
            shared: Shared {
                history: Arc::new(Mutex::new(history)),
                began: Instant::now(),
                think_ns: (0, 20_000_000),
                value_bytes_max: plan.value_bytes_max,
                lease_s_max: 2,
                timeout: Duration::from_secs(1),
            },
            clients: Vec::new(),
            watchers: Vec::new(),
            is_over: Arc::default(),
            last: watch::Sender::new(None),
            faults: Vec::new(),
        };
        run.start_clients();
        run
    }

    /// The settings of a client that succeeds however slow the machine is. The others time out early, so that they
    /// send many requests during a fault.
    fn patient(&self) -> Shared {
        Shared { timeout: WITHIN / 4, ..self.shared.clone() }
    }

    /// Starts clients and watchers, in random numbers.
    fn start_clients(&mut self) {
        for number in 0..self.rng.between(3, 6) {
            let shared = if number == 0 { self.patient() } else { self.shared.clone() };
            let client = Client::new(number, self.seed, shared, &self.served);
            let is_over = Arc::clone(&self.is_over);
            self.clients.push(tokio::spawn(client.run(move || !is_over.load(Ordering::Relaxed))));
        }
        for number in 0..self.rng.between(1, 3) {
            let watcher = Watcher {
                servers: self.served.clone(),
                shared: self.shared.clone(),
                rng: Rng::named(self.seed, &format!("watcher {number}")),
                pace_ns: 0,
                // The end of the faults is not known in advance, so that watchers reconnect at any time.
                recovery: Instant::now() + Duration::from_secs(3600),
                last_revision: self.last.subscribe(),
            };
            self.watchers.push(tokio::spawn(watcher.run()));
        }
    }

    /// Waits until the clients have received this many more acknowledgements.
    pub async fn await_writes(&self, count: u64) {
        let acknowledged =
            || self.shared.history.lock().expect("no thread panics with the lock").acknowledged();
        let before = acknowledged();
        until("writes are acknowledged", async || acknowledged() >= before + count).await;
    }

    /// Records the description of a fault, for the report of a failure.
    pub fn note(&mut self, what: impl std::fmt::Debug) {
        let at = self.shared.began.elapsed();
        self.faults.push(format!("{:>8.3} s  {what:?}", at.as_secs_f64()));
    }

    /// Kills a member's process with SIGKILL.
    pub fn kill(&mut self, member: usize) {
        self.cluster.members[member].kill();
    }

    /// Starts a member again. Its responses from now on are attributed to the new run of the process.
    pub fn spawn(&mut self, member: usize) {
        let number = next_run().load(Ordering::Relaxed);
        self.served[member].run.store(number, Ordering::Relaxed);
        self.cluster.members[member].spawn();
    }

    /// The index of the current leader, according to the members' status; a random member if there is none.
    pub async fn leader(&mut self) -> usize {
        let mut found = (0, self.rng.below(self.served.len() as u64) as usize);
        for (index, member) in self.cluster.members.iter().enumerate().filter(|(_, m)| m.is_running()) {
            let Ok(Ok(status)) = timeout(STATUS_TIMEOUT, status(&member.endpoint())).await else { continue };
            if status.leader == status.header.unwrap_or_default().member_id && status.leader != 0 {
                found = found.max((status.raft_term, index));
            }
        }
        found.1
    }

    /// Repairs everything, and checks all observations of clients. If a check fails, panics with the seed and the path
    /// of the recorded history.
    pub async fn end(mut self) -> Ring3Report {
        self.links.set_all(LinkState::Open);
        for index in 0..self.served.len() {
            if !self.cluster.members[index].is_running() {
                self.spawn(index);
            }
            self.cluster.members[index].wait_ready();
        }
        self.is_over.store(true, Ordering::Relaxed);
        for client in std::mem::take(&mut self.clients) {
            client.await.expect("clients do not panic");
        }
        match self.check().await {
            Ok(report) => report,
            Err(why) => self.fail(&why),
        }
    }

    async fn check(&mut self) -> Result<Ring3Report, String> {
        settle(self.seed, self.served.clone(), self.shared.clone()).await?;
        let at = std::slice::from_ref(&self.served[self.seed as usize % self.served.len()]);
        let mut reader = Client::new(2000, self.seed, self.shared.clone(), at).without_early_cancellation();
        until("all leases have ended", async || {
            let found = reader.range("a".to_owned(), "z".to_owned(), 0, false).await;
            found.is_some_and(|(_, keys)| keys.values().all(|seen| seen.lease == 0))
        })
        .await;
        let truth = read_all(reader).await?;
        self.last.send_replace(Some(truth.len() as i64));
        for watcher in std::mem::take(&mut self.watchers) {
            watcher.await.map_err(|error| format!("a watcher ended: {error}"))?;
        }
        self.report(&truth)
    }

    fn report(&self, truth: &[Keys]) -> Result<Ring3Report, String> {
        let history = self.shared.history.lock().expect("no thread panics while it holds the lock");
        history.check(truth).map_err(|why| format!("safety/answers  {why}"))?;
        let is_decided = check_history(&history).map_err(|why| format!("safety/blackbox  {why}"))?;
        if !is_decided {
            eprintln!(
                "UNDECIDED: the black-box checker reached its limits for the history of seed {:#x}",
                self.seed
            );
        }
        Ok(Ring3Report {
            calls: history.calls.len() as u64,
            acknowledged: history.acknowledged(),
            events: history.marks.get("watch_events").copied().unwrap_or(0),
            revisions: truth.len() as u64,
            faults: self.faults.len() as u64,
            undecided: u64::from(!is_decided),
        })
    }

    /// Writes the history to a file and panics. The directories and logs are kept.
    fn fail(&self, why: &str) -> ! {
        let history = self.shared.history.lock().expect("no thread panics while it holds the lock");
        let mut text = format!("seed {:#x}: {why}\n\n{}\n\n", self.seed, self.faults.join("\n"));
        for (number, call) in history.seen.iter().enumerate() {
            writeln!(text, "{number} {call:?}").expect("writing to a String cannot fail");
        }
        for (number, stream) in history.streams.iter().enumerate() {
            writeln!(text, "stream {number} {stream:?}").expect("writing to a String cannot fail");
        }
        let path = self.cluster.scratch().join("history.txt");
        std::fs::write(&path, text).expect("scratch is writable");
        panic!("seed {:#x}: {why}\nhistory: {}\n{}", self.seed, path.display(), self.faults.join("\n"));
    }
}

impl std::ops::AddAssign for Ring3Report {
    fn add_assign(&mut self, other: Ring3Report) {
        self.calls += other.calls;
        self.acknowledged += other.acknowledged;
        self.events += other.events;
        self.revisions += other.revisions;
        self.faults += other.faults;
        self.undecided += other.undecided;
    }
}

/// A number that identifies one run of one member's process.
fn next_run() -> Arc<AtomicUsize> {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    Arc::new(AtomicUsize::new(RUNS.fetch_add(1, Ordering::Relaxed)))
}

/// A request that adds 1 MiB to the log. Its compare always fails, so it makes no revision that the checker cannot
/// explain.
pub fn filler() -> pb::TxnRequest {
    let never = pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Version.into(),
        key: "never".into(),
        target_union: Some(TargetUnion::Version(1)),
        ..Default::default()
    };
    let put = pb::PutRequest { key: "never".into(), value: vec![b'v'; 1 << 20].into(), ..Default::default() };
    let put = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
    pb::TxnRequest { compare: vec![never], success: vec![put], failure: Vec::new() }
}
