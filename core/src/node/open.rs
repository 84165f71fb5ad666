//! Opens a node: on an empty data directory, or on what recovery found on the disk.

use std::collections::VecDeque;
use std::fmt;

use raft::eraftpb::ConfState;
use serde::{Deserialize, Serialize};

use super::auto_compaction::{AutoCompaction, AutoCompactor};
use super::figures::EMPTY_BYTES;
use super::forced_start::force_new_cluster;
use super::integrity::{Integrity, IntegrityChecks};
use super::publish::Phase;
use super::relief::Relief;
use super::replay::Replay;
use super::{Checkpointing, ClusterView, Node, Requests, StateMachine};
use crate::admit::AdmitConfig;
use crate::apply::members_after;
use crate::base::{Instant, LogIndex, Lsn, MemberId, Term};
use crate::boundary::{Limits, PastSize};
use crate::check::RequestLimits;
use crate::cluster_version::ClusterVersion;
use crate::conf::{ConfCommand, conf_state};
use crate::members::Bootstrap;
use crate::options::{Options, TestOptions};
use crate::raft::{BOOTSTRAP_TERM, Consensus, Keep, LogStart, RaftBoot, RaftConfig};
use crate::recover::Found;
use crate::sizes::Sizes;
use crate::state::{STATE_VERSION, State};
use crate::trust::{Origin, Settings, Trust};
use crate::wal::{self, FrameWriter, Identity};
use crate::watch::{WatchConfig, WatchHub};
use crate::work::TurnWork;

/// Settings of a member, read once when it starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    /// `--name`.
    pub name: String,
    /// `--advertise-client-urls`.
    pub client_urls: Vec<String>,
    /// `--heartbeat-interval`: the time between two `Input::Tick`.
    pub heartbeat_ns: u64,
    /// `--election-timeout`, in ticks.
    pub election_ticks: u32,
    /// `--pre-vote`.
    pub pre_vote: bool,
    /// `--watch-progress-notify-interval`.
    pub watch_progress_ns: u64,
    /// Time between two lease checkpoints, which record the remaining time of a lease in the log. `None`: there are
    /// none, the default (`--feature-gates=LeaseCheckpoint`).
    pub lease_checkpoint_ns: Option<u64>,
    /// `None`: only clients compact.
    pub auto_compaction: Option<AutoCompaction>,
    /// `--auth-token-ttl`.
    pub auth_token_ttl_ns: u64,
    /// The newest state version that this program supports: `STATE_VERSION`, or an older one to simulate an earlier
    /// release.
    pub state_version_max: u32,
    /// The release of this program: `ClusterVersion::OURS`, or an older one to simulate an earlier release.
    pub cluster_version: ClusterVersion,
    /// Time between two checks whether a downgrade is complete (`--downgrade-check-time`). `None`: no checks.
    pub downgrade_check_ns: Option<u64>,
    /// When the members' data is compared.
    pub integrity: IntegrityChecks,
    /// Which requests this member accepts.
    pub admit: AdmitConfig,
    /// Bounds for the work of a turn and for memory.
    pub limits: Limits,
    /// Ids of cluster and member: derived at the first start, read from the log afterwards.
    pub identity: Identity,
}

impl Config {
    /// The settings of a member of a new cluster, with etcd's defaults. `None`: `bootstrap` does not list the member.
    pub fn new(bootstrap: &Bootstrap) -> Option<Config> {
        Some(Config {
            name: bootstrap.name.clone(),
            client_urls: vec!["http://localhost:2379".into()],
            heartbeat_ns: 100_000_000,
            election_ticks: 10,
            pre_vote: true,
            watch_progress_ns: 600_000_000_000,
            lease_checkpoint_ns: None,
            auto_compaction: None,
            auth_token_ttl_ns: 300_000_000_000,
            state_version_max: STATE_VERSION,
            cluster_version: ClusterVersion::OURS,
            downgrade_check_ns: Some(5_000_000_000),
            integrity: IntegrityChecks::default(),
            admit: AdmitConfig {
                limits: RequestLimits::default(),
                request_bytes_max: 1_572_864,
                quota_bytes: Some(2 << 30),
                lease_ttl_min_s: 2,
                learners_max: 1,
                strict_reconfig: true,
            },
            limits: Limits::default(),
            identity: Identity { cluster_id: bootstrap.cluster_id(), member_id: bootstrap.member_id()? },
        })
    }

    /// The id of this member.
    pub(super) fn id(&self) -> MemberId {
        self.identity.member_id
    }

    /// A log that is much larger than the state costs more than the snapshot that it would save.
    pub(super) fn keep(&self, state: &State, sizes: &Sizes) -> Keep {
        let Limits { log_tail_bytes_max, log_lag_bytes_max, .. } = self.limits;
        let tail_bytes_max =
            log_tail_bytes_max.min((2 * state.kv.bytes()).max(sizes.floor_tail_bytes.into()));
        Keep { tail_bytes_max, lag_bytes_max: log_lag_bytes_max }
    }

    fn raft(&self) -> RaftConfig {
        RaftConfig {
            id: self.id(),
            election_ticks: self.election_ticks,
            pre_vote: self.pre_vote,
            uncommitted_bytes_max: self.limits.proposals_bytes_max,
            append_bytes_max: self.limits.append_bytes_max,
            committed_max: self.limits.committed_max,
            lag_bytes_max: self.limits.log_lag_bytes_max,
        }
    }

    fn trust_settings(&self, run: u64, has_force_flag: bool) -> Settings {
        Settings {
            id: self.id(),
            cluster_id: self.identity.cluster_id,
            name: self.name.clone(),
            client_urls: self.client_urls.clone(),
            run,
            heartbeat_ns: self.heartbeat_ns,
            election_ticks: u64::from(self.election_ticks),
            has_force_flag,
        }
    }

    pub(super) fn election_timeout_ns(&self) -> u64 {
        u64::from(self.election_ticks) * self.heartbeat_ns
    }

    /// How long a request may take: five seconds and two election timeouts, as in etcd.
    pub(super) fn request_timeout_ns(&self) -> u64 {
        5_000_000_000 + 2 * self.election_timeout_ns()
    }
}

/// The data with which a node is opened.
pub enum Boot {
    /// An empty data directory.
    Fresh(Start),
    /// The data that recovery found. `Start` is used only if the first run of the member ended before its log was on
    /// the disk.
    Existing(Box<Found>, Start),
    /// The data that recovery found, to continue as a cluster of one member (`--force-new-cluster`). The other members
    /// are removed for good, and revisions are skipped. See also [`Options::ignores_force`].
    ForceNewCluster(Box<Found>),
}

/// How a member starts for the first time.
pub enum Start {
    /// As a member of a new cluster. All its members start with the same log.
    New(Bootstrap),
    /// As a member that was added to an existing cluster: it receives the log from the others.
    Join,
}

/// Why a node cannot be opened. Nothing on the disk has been changed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum BootError {
    /// The member's own name is not in `--initial-cluster`.
    NameNotInCluster { name: String },
    /// An earlier first start, which stored nothing else, was made with another `--initial-cluster` or token.
    BootstrapChanged { member_id: MemberId },
    /// The cluster has removed this member. Its id can never join again.
    Removed { member_id: MemberId },
    /// The data does not contain this member, so that `--force-new-cluster` cannot continue with it.
    NoMembership { member_id: MemberId },
    /// Entries are missing between the checkpoint (without one: the beginning) and the first entry of the log.
    LogStartsTooLate { needed: LogIndex, found: LogIndex },
    /// Committed entries are neither in the log nor in a checkpoint: the newer checkpoint that contained them is
    /// damaged.
    CommittedLost { committed: LogIndex, found: LogIndex },
}

impl fmt::Display for BootError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BootError::NameNotInCluster { name } => {
                write!(f, "couldn't find local name \"{name}\" in the initial cluster configuration")
            }
            BootError::BootstrapChanged { member_id } => write!(
                f,
                "the data directory was created by member {member_id:x} of another initial cluster or token and \
                 contains nothing yet: remove it"
            ),
            BootError::Removed { member_id } => {
                write!(f, "the member has been permanently removed from the cluster (member {member_id:x})")
            }
            BootError::NoMembership { member_id } => write!(
                f,
                "--force-new-cluster: no committed entry in this data directory contains member {member_id:x}"
            ),
            BootError::LogStartsTooLate { needed, found } => {
                write!(
                    f,
                    "the log starts at entry {found}, but entry {needed} is needed after the checkpoint"
                )
            }
            BootError::CommittedLost { committed, found } => write!(
                f,
                "entry {committed} is committed, but checkpoint and log end at entry {found}: a newer checkpoint is \
                 damaged or missing"
            ),
        }
    }
}

impl std::error::Error for BootError {}

impl Node {
    /// Opens a member. `seed` determines all its random choices.
    /// Errors: the data on the disk is damaged or belongs to another cluster, or the member was removed.
    pub fn open_with(
        config: Config,
        options: &Options,
        boot: Boot,
        seed: u64,
        now: Instant,
    ) -> Result<Node, BootError> {
        let id = config.identity.member_id;
        let found = match &boot {
            Boot::Fresh(_) => None,
            Boot::Existing(found, _) | Boot::ForceNewCluster(found) => Some(&**found),
        };
        let was_restarted = found.is_some();
        let checkpoint_index = found.map_or(LogIndex(0), Found::checkpoint_index);
        let mut origin = Origin::of(found);
        let has_force_flag = options.has_force_flag || matches!(boot, Boot::ForceNewCluster(_));
        let (state, raft_boot) = start_from(boot, &config, options, seed, &mut origin)?;
        origin.read_log(&state, &raft_boot.entries);
        if state.members.is_removed(id) {
            return Err(BootError::Removed { member_id: id });
        }
        let epoch = wal::frame::epoch_of(Lsn(raft_boot.writer.last().0 + 1), seed);
        let replay = replay_of(&state, &raft_boot);
        let watch_config = WatchConfig {
            credit_bytes: config.limits.watch_credit_bytes,
            revisions_max: config.limits.watch_revisions_max,
            progress_interval_ns: config.watch_progress_ns,
        };
        let mut consensus = Consensus::open(config.raft(), raft_boot, state.lineage.clone(), seed);
        consensus.on_applied(
            state.applied,
            state.applied_term,
            config.keep(&state, &Sizes::default()),
            |_| false,
        );
        let compactor = |policy| AutoCompactor::new(policy, now, state.kv.current());
        let auto_compactor = config.auto_compaction.map(compactor);
        let trust = Trust::new(config.trust_settings(epoch, has_force_flag), origin, &state);
        let mut node = Node {
            phase: Phase::Starting { proposed_at: None },
            requests: Requests::new(&config, epoch, &consensus, seed),
            consensus,
            machine: StateMachine::new(state, replay, &config),
            cluster: ClusterView::new(&config),
            leadership: None,
            watch: WatchHub::new(watch_config, seed),
            checkpoint: Checkpointing::new(checkpoint_index, now),
            log_repair: None,
            trust,
            integrity: Integrity::new(config.integrity, was_restarted, now),
            auto_compactor,
            etcd_move: Default::default(),
            memory: Default::default(),
            prefix_quotas: Default::default(),
            relief: options.free_space_retention_ns.map(Relief::new),
            config,
            sizes: Sizes::default(),
            work: TurnWork::default(),
        };
        node.set_test_options(options.testing);
        node.set_options(options);
        if options.keeps_ledger && options.compares_data {
            node.integrity.add_routine(node.config.integrity, was_restarted, now);
        }
        Ok(node)
    }

    fn set_options(&mut self, options: &Options) {
        self.memory.limit_bytes = options.memory_limit_bytes;
        if let Some(bytes) = options.response_budget_bytes {
            self.requests.reads.jobs.limit_memory(bytes, self.config.request_timeout_ns());
        }
        if let Some(bytes) = options.event_budget_bytes {
            self.watch.limit_memory(bytes);
        }
        self.prefix_quotas.rules.clone_from(&options.prefix_quotas);
        self.checkpoint.may_read = options.reads_checkpoints;

        if let Some(reported) = options.past_size {
            let bytes = reported.bytes.saturating_sub(EMPTY_BYTES);
            self.machine.replay.recall_size(PastSize { bytes, ..reported });
        }
        if options.orders_elections {
            self.consensus.order_elections(self.config.heartbeat_ns, options.round_trip_ns);
        }
        if options.keeps_ledger {
            self.on_ledger(options.ledger.clone());
            if let Some(doubt) = options.accepted_loss {
                self.trust.on_loss_accepted(doubt);
            }
            if options.objection_wait_ns > 0 {
                self.trust.await_objections(options.objection_wait_ns);
            }
        }

        if options.reports_ended_leases {
            self.machine.describe_ended_leases();
        }
        if options.reports_applied_entries {
            self.machine.report_entries();
        }
    }

    fn set_test_options(&mut self, options: TestOptions) {
        let TestOptions { mut sizes, omits_cautious_start, imitates_etcd, records_proposals } = options;
        assert!(sizes.each_mut().all(|(_, size)| *size > 0), "work is done in batches that are not empty");
        self.sizes = sizes;
        self.consensus.set_sizes(&sizes);
        self.machine.hashes.sizes = sizes;
        self.requests.reads.jobs.sizes = sizes;
        self.watch.sizes = sizes;

        if omits_cautious_start {
            self.trust.omit_cautious_start();
        }
        self.requests.proposals.imitates_etcd = imitates_etcd;
        self.requests.proposals.recorded = records_proposals.then(Vec::new);
    }
}

/// The state and log that the member starts with. `boot_nonce`: a random number that makes the first log frame of this
/// run unique.
fn start_from(
    boot: Boot,
    config: &Config,
    options: &Options,
    boot_nonce: u64,
    origin: &mut Origin,
) -> Result<(State, RaftBoot), BootError> {
    let id = config.id();
    match boot {
        Boot::Fresh(start) => fresh(&start, FrameWriter::new(Lsn(0), 0), boot_nonce),
        Boot::Existing(found, start) if found.is_bare() => {
            if let Start::New(bootstrap) = &start
                && bootstrap.member_id() != Some(id)
            {
                return Err(BootError::BootstrapChanged { member_id: id });
            }
            fresh(&start, found.log.writer, boot_nonce)
        }
        Boot::Existing(found, _) => resume(*found, boot_nonce),
        Boot::ForceNewCluster(found) if options.ignores_force() => resume(*found, boot_nonce),
        Boot::ForceNewCluster(found) => {
            let (state, mut boot) = resume(*found, boot_nonce)?;
            force_new_cluster(config, options, &state, &mut boot, origin)?;
            Ok((state, boot))
        }
    }
}

/// The log of a new cluster: one membership change for each member, all committed at term 1, as in etcd. A joining
/// member starts with an empty log.
fn fresh(start: &Start, writer: FrameWriter, boot_nonce: u64) -> Result<(State, RaftBoot), BootError> {
    let members = match start {
        Start::New(bootstrap) if bootstrap.member_id().is_none() => {
            return Err(BootError::NameNotInCluster { name: bootstrap.name.clone() });
        }
        Start::New(bootstrap) => bootstrap.members(),
        Start::Join => Vec::new(),
    };
    let entries: Vec<wal::Entry> = (1..)
        .zip(members)
        .map(|(index, member)| wal::Entry {
            index: LogIndex(index),
            term: BOOTSTRAP_TERM,
            kind: wal::EntryKind::Conf,
            data: ConfCommand::bootstrap(member).encode(),
        })
        .collect();
    let commit = LogIndex(entries.len() as u64);
    let term = if entries.is_empty() { Term(0) } else { BOOTSTRAP_TERM };
    let hard = wal::HardState { term, vote: MemberId(0), commit };
    let truncated = (LogIndex(0), Term(0));
    let conf = ConfState::default();
    let frames = VecDeque::new();
    let hard_at = Lsn(0);
    let start = LogStart::Fresh;
    let applied = Vec::new();
    Ok((
        State::new(),
        RaftBoot {
            truncated,
            applied,
            entries,
            hard,
            conf,
            frames,
            hard_at,
            writer,
            start,
            life: boot_nonce,
        },
    ))
}

/// The state and the log with which a member continues.
pub(crate) fn resume(found: Found, boot_nonce: u64) -> Result<(State, RaftBoot), BootError> {
    let checkpoint_index = found.checkpoint_index();
    let Found { checkpoint, mut log, .. } = found;
    let frames = std::mem::take(&mut log.frames);
    let hard_at = log.hard_at;
    let state = checkpoint.map_or_else(State::new, |(state, ..)| state);
    let (index, term) = (state.applied, state.applied_term);
    let conf = conf_state(&state.members);
    if let Some(base) = log.base
        && base > index
    {
        let found = LogIndex(base.0 + 1);
        return Err(BootError::LogStartsTooLate { needed: LogIndex(index.0 + 1), found });
    }
    let mut hard = log.hard;
    let writer = log.writer;
    let is_applied = |entry: &&wal::Entry| checkpoint_index < entry.index && entry.index <= index;
    let applied = log.entries.iter().filter(is_applied).cloned().collect();
    let (entries, start) = match log.after_checkpoint(index, term) {
        Some(entries) => (entries, LogStart::Continues),
        None => (Vec::new(), LogStart::OlderThanCheckpoint),
    };
    // If the log is dropped because it ends before the checkpoint, only the checkpoint counts.
    let found = LogIndex(index.0 + entries.len() as u64);
    if hard.commit > found {
        return Err(BootError::CommittedLost { committed: hard.commit, found });
    }
    hard.commit = hard.commit.max(index);
    if term > hard.term {
        // The checkpoint came from the leader of a later term, in which this member has not voted.
        (hard.term, hard.vote) = (term, MemberId(0));
    }
    let truncated = (index, term);
    Ok((
        state,
        RaftBoot {
            truncated,
            applied,
            entries,
            hard,
            conf,
            frames,
            hard_at,
            writer,
            start,
            life: boot_nonce,
        },
    ))
}

/// The part of the log that this run has to apply again.
fn replay_of(state: &State, boot: &RaftBoot) -> Replay {
    if matches!(boot.start, LogStart::Fresh) {
        return Replay::none();
    }
    let committed = boot.hard.commit;
    let last = boot.entries.last().map_or(boot.truncated.0, |entry| entry.index);
    let committed_count = boot.entries.partition_point(|entry| entry.index <= committed);
    let members = members_after(state, &boot.entries[..committed_count]);
    Replay::new(committed, last, members.iter().cloned().collect(), state.version)
}
