//! The cluster of a lab: how it starts, and which member leads.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::pin::pin;
use std::sync::{self, Arc};
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use holdfast_core::AutoCompaction;
use holdfast_member::config::ServerConfig;
use holdfast_member::config::suggest::{did_you_mean, nearest};
use holdfast_member::metrics::Metrics;
use holdfast_scenarios::member_number;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use super::clock::LabTime;
use super::error::{ActionError, OpenError};
use super::history::LabHistory;
use super::journal::LabJournal;
use super::links::Links;
use super::member::{LabMember, Surroundings};
use super::requests::Requests;
use super::saved::Saved;
use super::scenario_run::ScenarioRun;
use super::settings::{MEMBERS_MAX, Reservation, peer_url};
use super::steps::StepNames;

/// How long a lab waits for something that must happen, such as an election in a cluster with a quorum. Only a fault
/// of the lab should reach this limit, even on a busy machine.
pub const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an action waits for requests in flight. During a fault, they may never end.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(3);
const IN_FLIGHT_TIMEOUT_DURING_FAULT: Duration = Duration::from_millis(100);

/// How long a lab waits for a leader while faults prevent a quorum. A pause may end in this time.
pub const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// A running cluster.
pub struct Lab {
    pub(super) surroundings: Arc<Surroundings>,
    pub(super) members: Mutex<Vec<LabMember>>,
    endpoints: Vec<String>,
    /// Those of the client ports, if the lab has chosen them.
    pub(super) reservations: Vec<Reservation>,
    pub(super) auto_compaction: Option<AutoCompaction>,
    /// `--heartbeat-interval`.
    pub(super) tick: Duration,
    /// `--max-txn-ops`.
    pub(super) txn_ops_max: usize,
    /// States of the cluster, by the names under which they were saved.
    pub(super) saved: Mutex<BTreeMap<String, Saved>>,
    pub history: LabHistory,
    pub(super) scenario: ScenarioRun,
    step_names: sync::Mutex<StepNames>,
    /// The current leader and the one before.
    leaders: sync::Mutex<[Option<usize>; 2]>,
    pub(super) has_ended: watch::Sender<bool>,
}

impl Lab {
    /// Starts a cluster, and waits until all members serve clients.
    /// `data_dir`: the directory of all members; `None`: their data is in memory.
    /// Errors: one line.
    pub async fn start(configs: Vec<ServerConfig>, data_dir: Option<&Path>) -> Result<Lab, String> {
        Lab::open(configs, data_dir, None).await.map_err(|error| error.to_string())
    }

    pub(super) async fn open(
        configs: Vec<ServerConfig>,
        data_dir: Option<&Path>,
        journal_dir: Option<&Path>,
    ) -> Result<Lab, OpenError> {
        let links = Links::open(configs.len()).map_err(OpenError::Listen)?;
        let requests = Arc::new(Requests::default());
        let peer_urls = (0..configs.len()).map(peer_url).collect();
        let surroundings = Surroundings {
            time: LabTime::new(),
            links,
            requests: Arc::clone(&requests),
            holders: Arc::default(),
            peer_urls,
        };
        if let Some(directory) = data_dir {
            check_directory(directory, configs.len())?;
        }
        let auto_compaction = configs[0].store.auto_compaction;
        let tick = configs[0].raft.heartbeat_interval;
        let txn_ops_max = usize::try_from(configs[0].clients.max_txn_ops).unwrap_or(usize::MAX);
        let mut members = Vec::new();
        for (index, config) in configs.into_iter().enumerate() {
            let directory = data_dir.map(|directory| directory.join(&config.cluster.name));
            let journal = journal_dir.map(|directory| LabJournal::open(&config, directory));
            let journal = journal.transpose().map_err(OpenError::Thread)?.unwrap_or_default();
            members.push(LabMember::new(index, config, directory.as_deref(), journal)?);
        }
        start_all(&mut members, &surroundings).await?;
        let endpoints = members.iter().map(LabMember::endpoint).collect();
        let surroundings = Arc::new(surroundings);
        let members = Mutex::new(members);
        let saved = Mutex::new([("empty".to_owned(), Saved::default())].into());
        let history = LabHistory::new(requests);
        let has_ended = watch::Sender::new(false);
        Ok(Lab {
            surroundings,
            members,
            endpoints,
            reservations: Vec::new(),
            auto_compaction,
            tick,
            txn_ops_max,
            saved,
            history,
            scenario: ScenarioRun::default(),
            step_names: sync::Mutex::default(),
            leaders: sync::Mutex::default(),
            has_ended,
        })
    }

    /// The client URLs of all members.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The index of the member that leads and reaches the others.
    pub(super) fn current_leader(&self, members: &[LabMember]) -> Option<usize> {
        let links = &self.surroundings.links;
        let can_lead =
            |member: &&LabMember| member.leads() && !member.pause.is_on() && !links.is_isolated(member.index);
        members.iter().find(can_lead).map(|member| member.index)
    }

    /// Whether a member can commit entries together with the members that it reaches.
    pub(super) fn reaches_quorum(&self, members: &[LabMember], index: usize) -> bool {
        let can_write = |member: &LabMember| member.is_running() && !member.disk_faults.is_full();
        let is_reached = |other: &&LabMember| self.surroundings.links.connects(index, other.index);
        let reached = members.iter().filter(is_reached).filter(|other| can_write(other));
        can_write(&members[index]) && reached.count() > members.len() / 2
    }

    /// Holds new requests of clients, and waits for those in flight.
    pub(super) async fn hold_requests(&self, members: &[LabMember]) {
        let can_respond = |leader: usize, member: &LabMember| {
            let disk_works = !member.disk_faults.is_full() && !member.disk_faults.is_slow();
            disk_works && member.serves_clients() && self.surroundings.links.connects(member.index, leader)
        };
        let all_can_respond = self.current_leader(members).is_some_and(|leader| {
            let mut running = members.iter().filter(|member| member.is_running());
            self.reaches_quorum(members, leader) && running.all(|member| can_respond(leader, member))
        });
        let limit = if all_can_respond { IN_FLIGHT_TIMEOUT } else { IN_FLIGHT_TIMEOUT_DURING_FAULT };
        self.surroundings.requests.hold(limit).await;
    }

    /// How long to wait for a leader.
    pub(super) fn leader_timeout(&self, members: &[LabMember]) -> Duration {
        let has_quorum = (0..members.len()).any(|index| self.reaches_quorum(members, index));
        if has_quorum { PROGRESS_TIMEOUT } else { NO_QUORUM_TIMEOUT }
    }

    /// The index of the leader. An election may be in progress, so this waits for a while.
    pub(super) async fn leader(&self, members: &[LabMember]) -> Result<usize, ActionError> {
        let deadline = Instant::now() + self.leader_timeout(members);
        loop {
            if let Some(leader) = self.current_leader(members) {
                return Ok(leader);
            }
            if Instant::now() >= deadline {
                return Err(ActionError::NoLeader);
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// The index of a running member.
    pub(super) async fn find(&self, members: &[LabMember], word: &str) -> Result<usize, ActionError> {
        let member = self.find_any(members, word).await?;
        if members[member].is_running() { Ok(member) } else { Err(ActionError::NotRunning(word.to_owned())) }
    }

    /// The index of the member with the name `word`, the leader, or the first running follower.
    pub(super) async fn find_any(&self, members: &[LabMember], word: &str) -> Result<usize, ActionError> {
        match word {
            "leader" => self.leader(members).await,
            "follower" => {
                let leader = self.leader(members).await?;
                let is_follower = |member: &&LabMember| member.index != leader && member.is_running();
                let follower = members.iter().find(is_follower).map(|member| member.index);
                follower.ok_or(ActionError::NoFollower)
            }
            name => member_number(name).filter(|number| *number < members.len()).ok_or_else(|| {
                let meant = did_you_mean(nearest(name, ["leader", "follower"].into_iter()));
                unknown_member(format!("there is no member {name:?}{meant}"), members)
            }),
        }
    }

    /// The name and the endpoint of the member `word` in JSON.
    pub(super) async fn describe_member(&self, word: &str) -> Result<serde_json::Value, ActionError> {
        let members = self.members.lock().await;
        let member = &members[self.find_any(&members, word).await?];
        Ok(serde_json::json!({ "name": member.name(), "endpoint": member.endpoint() }))
    }

    /// The state of the lab in JSON.
    pub async fn state(&self) -> serde_json::Value {
        let members = self.members.lock().await;
        let Surroundings { time, links, .. } = &*self.surroundings;
        let leader = self.current_leader(&members);
        let state = |member: &LabMember| match member {
            _ if !member.is_running() => "killed",
            _ if member.pause.is_on() => "paused",
            _ if links.is_isolated(member.index) => "isolated",
            _ if leader == Some(member.index) => "leader",
            _ => "running",
        };
        let each = members.iter().map(|member| {
            let name = member.name();
            let endpoint = member.endpoint();
            serde_json::json!({
                "name": name, "endpoint": endpoint, "state": state(member), "disk": member.disk_faults.describe(),
            })
        });
        serde_json::json!({
            "lab": super::NOTICE,
            "endpoints": self.endpoints.join(","),
            "members": each.collect::<Vec<_>>(),
            "elapsed_s": time.elapsed().as_secs_f64(),
            "frozen": time.is_frozen(),
            "scenario": self.scenario.describe(),
        })
    }

    /// Names that the steps of a scenario have given.
    pub(super) fn names(&self) -> sync::MutexGuard<'_, StepNames> {
        self.step_names.lock().expect("no thread panics while it holds the lock")
    }

    /// The leader before the current one.
    pub(super) fn old_leader(&self) -> Option<usize> {
        self.leaders.lock().expect("no thread panics while it holds the lock")[1]
    }

    fn note_leader(&self, leader: Option<usize>) {
        let mut leaders = self.leaders.lock().expect("no thread panics while it holds the lock");
        if leader.is_some() && leader != leaders[0] {
            *leaders = [leader, leaders[0]];
        }
    }

    /// Waits for `Action::End`.
    pub async fn ended(&self) {
        // The sender is a part of `self`.
        self.has_ended.subscribe().wait_for(|has_ended| *has_ended).await.ok();
    }

    /// Records each change of the leader until the cluster ends.
    pub async fn watch_leader(&self) {
        let mut known = None;
        while !*self.has_ended.borrow() {
            // While a fault is being injected, the next attempt is early enough.
            if let Ok(members) = self.members.try_lock() {
                let leader = self.current_leader(&members);
                if leader != known {
                    known = leader;
                    self.note_leader(leader);
                    let name = leader.map(|leader| members[leader].name());
                    self.history.record(&name.map_or("no leader".to_owned(), |name| format!("{name} leads")));
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// The error for a word that names no member.
pub(super) fn unknown_member(why: String, members: &[LabMember]) -> ActionError {
    ActionError::UnknownMember { why, names: members.iter().map(|member| member.name().to_owned()).collect() }
}

/// Starts all members, of which none is running, and waits until they serve clients.
pub(super) async fn start_all(
    members: &mut [LabMember],
    surroundings: &Surroundings,
) -> Result<(), OpenError> {
    let election_timeout = members[0].config.raft.election_timeout;
    let started = join_all(members.iter_mut().map(|member| member.start(surroundings))).await;
    if let Err(error) = started.into_iter().collect::<Result<(), OpenError>>() {
        surroundings.time.end_first_election();
        return Err(error);
    }
    let metrics: Vec<Metrics> = members.iter().filter_map(LabMember::metrics).cloned().collect();
    let ready = async {
        let ready = pin!(join_all(members.iter_mut().map(LabMember::wait_ready)));
        match select(ready, pin!(end_first_election(&metrics, &surroundings.time, election_timeout))).await {
            Either::Left((ready, _)) => {
                surroundings.time.end_first_election();
                ready
            }
            Either::Right(((), ready)) => ready.await,
        }
    };
    match timeout(PROGRESS_TIMEOUT, ready).await {
        Ok(ready) if ready.iter().all(|is_ready| *is_ready) => Ok(()),
        Ok(_) => Err(OpenError::Ended("a member".to_owned())),
        Err(_) => Err(OpenError::NoLeader),
    }
}

/// Lets ticks run at their usual rate once there is a leader. With faster ticks, a busy machine would soon lose it
/// again.
async fn end_first_election(members: &[Metrics], time: &LabTime, election_timeout: Duration) {
    let elected = async {
        while members.iter().all(|metrics| metrics.raft.is_leader.get() == 0) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    // A member campaigns after at most two timeouts, so each rate allows for a second attempt.
    select(pin!(elected), pin!(time.slow_down_ticks(4 * election_timeout))).await;
    time.end_first_election();
}

/// Refuses a directory with another number of members, which would wait for the others for ever.
fn check_directory(directory: &Path, member_count: usize) -> Result<(), OpenError> {
    let is_member = |number: &usize| fs::exists(directory.join(format!("n{number}"))).unwrap_or(false);
    match (1..=MEMBERS_MAX).filter(is_member).count() {
        0 => Ok(()),
        found if found == member_count => Ok(()),
        found => Err(OpenError::OtherCluster { directory: directory.to_owned(), found }),
    }
}
