//! Performs the steps of a scenario on members that run the whole server.
//!
//! Conditions are checked every few simulated milliseconds, while ring 1 checks them after each event. A partition
//! delays messages and loses none. Requests go through the generated gRPC stubs, each from a separate client. At the
//! end, all faults are repaired. Then every member has to acknowledge requests, all must have the same hash, and the
//! black-box checker checks what all clients saw.

mod actions;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_core::base::MemberId;
use holdfast_core::internal::lease::ttl_min_s;
use holdfast_member::member::clock::HostClock;
use holdfast_net::clock::WallClock;
use holdfast_scenarios::RequestOutcome;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::cluster::SimCluster;
use super::disk::SharedDisk;
use super::member::{Parts, Start, config};
use super::random_run::{lock, settle_members};
use super::scripted_watch::ScriptedWatch;
use super::{on_own_thread, replay};
use crate::clients::check_history;
use crate::clients::client::Shared;
use crate::clients::history::History;
use holdfast_sim::plan::{MS, Plan, SECOND};
use holdfast_sim::rng::{Rng, derive, mix};
use holdfast_sim::script::{Script, Stage};

/// How often the script and the members are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Longer than a request takes to reach a member.
const REQUEST_DELAY_NS_MAX: u64 = 50 * MS;

/// Time limit for all members to accept clients for the first time.
const START_TIMEOUT_NS: u64 = 30 * SECOND;

/// Time after which a process that ended by itself is restarted.
const RESTART_NS: u64 = 500 * MS;

/// Shortest recovery phase.
const RECOVERY_NS_MIN: u64 = 20 * SECOND;

/// Results of a scenario.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScenarioReport {
    pub calls: u64,
    pub acknowledged: u64,
    pub undecided: u64,
    pub trace: u64,
}

/// What a name in a scenario refers to.
enum Named {
    Member(usize),
    Cut(Vec<(usize, usize)>),
    /// Pairs of members, the first of which cannot connect to the second.
    Firewall(Vec<(usize, usize)>),
    Request(PendingOutcome),
    Stream(ScriptedWatch),
}

/// The result of a request, once it is known.
type PendingOutcome = Arc<Mutex<Option<RequestOutcome>>>;

/// A scenario in progress.
struct ScenarioRun {
    plan: Plan,
    cluster: Arc<Mutex<SimCluster>>,
    shared: Shared,
    rng: Rng,
    script: Script<Named>,
    /// The number of a step, and when it is due.
    scheduled: Option<(u32, u64)>,
    /// Until then, the next step waits, so that the last request reaches its member first.
    busy_until_ns: u64,
    /// The requests of the script, each with the number of its step.
    requests: Vec<(u32, PendingOutcome)>,
    /// The first check of the script that failed.
    failed: Option<String>,
    /// Members that a step keeps down, and those whose restart is already scheduled.
    down: Arc<Mutex<BTreeSet<usize>>>,
    ids: Vec<MemberId>,
    /// Notifies the watch streams that the run is over.
    end_signals: Vec<watch::Sender<bool>>,
}

/// Runs the scenario of a plan on its own thread. Errors: the check that failed, two spaces, and its message.
pub fn run_scenario(plan: Plan) -> Result<ScenarioReport, String> {
    let seed = plan.seed;
    on_own_thread(seed, move || run(plan))
}

/// Runs a scenario, and also returns everything that happened, line by line.
pub fn replay_scenario(plan: Plan) -> (Result<ScenarioReport, String>, Vec<String>) {
    replay(plan.seed, move || run(plan))
}

/// The machine of a member, as described by the plan.
fn parts(plan: &Plan, m: usize, start: &Start) -> Parts {
    let seed = derive(plan.seed, m as u64);
    let member = plan.member(m);
    let mut config = config(m, start, &[]);
    config.raft.heartbeat_interval = Duration::from_nanos(plan.settings.heartbeat_ns);
    config.raft.election_timeout = config.raft.heartbeat_interval * plan.settings.election_ticks;
    config.store.lease_checkpoint_interval = plan.settings.lease_checkpoint_ns.map(Duration::from_nanos);
    config.clients.watch_progress_notify_interval = Duration::from_nanos(plan.settings.watch_progress_ns);
    Parts {
        number: m,
        seed,
        disk: SharedDisk::new(seed, member.disk.clone()),
        clock: HostClock::new(member.clock_rate, WallClock::TRUE),
        limits: member.limits.clone(),
        layout: member.layout,
        config,
    }
}

async fn run(plan: Plan) -> Result<ScenarioReport, String> {
    let mut run = ScenarioRun::new(plan);
    run.wait_until_serving().await?;
    run.perform_steps().await?;
    run.end().await
}

impl ScenarioRun {
    fn new(plan: Plan) -> ScenarioRun {
        let mut cluster = SimCluster::default();
        let voters = plan.members.len();
        for m in 0..voters {
            cluster.add(parts(&plan, m, &Start::New(voters)));
        }
        let mut history = History::default();
        history.bounds.drift = plan.drift;
        history.bounds.ttl_min_s = ttl_min_s(plan.settings.election_ticks.into(), plan.settings.heartbeat_ns);
        let shared = Shared {
            history: Arc::new(Mutex::new(history)),
            began: Instant::now(),
            think_ns: (0, 0),
            value_bytes_max: 1,
            lease_s_max: 6,
            timeout: Duration::from_secs(5),
        };
        ScenarioRun {
            rng: Rng::named(plan.seed, "ring2 story"),
            script: Script::new(plan.script.clone()),
            plan,
            cluster: Arc::new(Mutex::new(cluster)),
            shared,
            scheduled: None,
            busy_until_ns: 0,
            requests: Vec::new(),
            failed: None,
            down: Arc::default(),
            ids: Vec::new(),
            end_signals: Vec::new(),
        }
    }

    /// Waits until every member accepts clients, as the operator of a new cluster does.
    async fn wait_until_serving(&mut self) -> Result<(), String> {
        let until = Instant::now() + Duration::from_nanos(START_TIMEOUT_NS);
        while !lock(&self.cluster).members.iter().all(|member| member.serves()) {
            if Instant::now() >= until {
                return Err("liveness/progress  timed out: every member accepts clients".to_owned());
            }
            self.sleep().await;
        }
        let cluster = lock(&self.cluster);
        let handles = cluster.members.iter().filter_map(|member| member.handles());
        self.ids = handles.map(|handles| handles.core_handle.identity().member_id).collect();
        Ok(())
    }

    /// Waits for a moment, and restarts members whose process has ended.
    async fn sleep(&self) {
        sleep(POLL_INTERVAL).await;
        let cluster = lock(&self.cluster);
        drop(cluster.observe());
        self.restart_stopped(&cluster);
    }

    /// Performs all steps, and waits for the results that they expect.
    async fn perform_steps(&mut self) -> Result<(), String> {
        loop {
            self.on_next_step(self.script.next_number());
            while let Some((number, _)) = self.scheduled.take_if(|(_, at_ns)| *at_ns <= self.shared.now_ns())
            {
                self.on_step(number);
            }
            self.check_condition();
            self.check_outcomes();
            lock(&self.cluster).failure().map_err(|why| format!("died/member  {why}"))?;
            if let Some(failed) = self.failed.take() {
                return Err(failed);
            }
            if self.script.is_done() {
                return Ok(());
            }
            self.sleep().await;
        }
    }

    /// Passes results that have arrived to the script.
    fn check_outcomes(&mut self) {
        for (step, pending) in std::mem::take(&mut self.requests) {
            let outcome = pending.lock().expect("no thread panics while it holds the lock").clone();
            match outcome {
                Some(outcome) => {
                    self.update_members(&outcome);
                    self.on_request_outcome(step, &outcome);
                }
                None => self.requests.push((step, pending)),
            }
        }
    }

    /// Repairs all faults, and performs the final checks.
    async fn end(self) -> Result<ScenarioReport, String> {
        self.down.lock().expect("no thread panics while it holds the lock").clear();
        {
            let cluster = lock(&self.cluster);
            for member in &cluster.members {
                cluster.resume(member.number);
                member.disk.lock().faults.sync_ns = self.plan.member(member.number).disk.sync_ns;
            }
            cluster.end_faults();
        }
        let until =
            Instant::now() + Duration::from_nanos(self.plan.duration.recovery_ns_min.max(RECOVERY_NS_MIN));
        while Instant::now() < until {
            self.sleep().await;
        }
        settle_members(self.plan.seed, &self.cluster, &self.shared).await?;
        for end_signal in &self.end_signals {
            end_signal.send_replace(true);
        }
        sleep(Duration::from_secs(1)).await;
        let cluster = lock(&self.cluster);
        cluster.failure().map_err(|why| format!("died/member  {why}"))?;
        let history = self.shared.history.lock().expect("no thread panics while it holds the lock");
        let undecided = u64::from(!check_history(&history).map_err(|why| format!("safety/blackbox  {why}"))?);
        Ok(ScenarioReport {
            calls: history.seen.len() as u64,
            acknowledged: history.response_count(),
            undecided,
            trace: mix(history.hash(), &cluster.digest().to_le_bytes()),
        })
    }
}
