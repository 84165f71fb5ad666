//! Opens a node with the data in a member directory and the flags.
//!
//! If the directory contains a log, the member's identity comes from the log, and the flags of the initial cluster are
//! ignored. Otherwise the member belongs to a new cluster, or requests its identity from the members of an existing one
//! (`join`).

use std::borrow::Cow;
use std::io;
use std::path::Path;

use bytes::Bytes;
use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Limits, PastSize};
use holdfast_core::internal::Remains;
use holdfast_core::internal::check::RequestLimits;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::lease::ttl_min_s;
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::request::Member;
use holdfast_core::storage::checkpoint::{self, Checkpoints};
use holdfast_core::storage::recover::{self, EarlierRuns, Found, Loss, RecoverError, Recovered};
use holdfast_core::storage::wal::seal::Tail;
use holdfast_core::storage::wal::{DroppedFrame, Identity, Layout, watermark};
use holdfast_core::verdict::Verdict;
use holdfast_core::{BootError, Config, Node, Options};
use holdfast_incident::recording::Opening;
use holdfast_net::peer::PeerTransport;
use thiserror::Error;
use tracing::{error, info, warn};

use super::options::node_options;
use crate::config::{ClusterError, ClusterSettings, ClusterState, Discovery, ServerConfig, Url};
use crate::disk::Disk;
use crate::disk::read_ahead::ReadAhead;
use crate::logs::manual::{DAMAGED_FILES, WRONG_LOG};
use crate::member::run::Host;
use crate::peers::forced::Responder;
use crate::peers::join::{self, FirstStart, Joined};
#[cfg(not(madsim))]
use crate::peers::{discovery, names, srv};
use crate::peers::{forced, members_file};

/// Why a member does not start. Nothing in its directory has been changed.
#[derive(Debug, Error)]
pub enum StartError {
    #[error("cannot list the data directory: {0}")]
    List(io::Error),
    #[error("the data directory is refused and left untouched: {0}")]
    Recover(RecoverError<io::Error>),
    #[error("the data directory is refused and left untouched: {0}")]
    Loss(Loss),
    #[error(transparent)]
    Flags(#[from] ClusterError),
    #[error(transparent)]
    Join(#[from] join::JoinRefusal),
    #[cfg(not(madsim))]
    #[error(transparent)]
    Discovery(#[from] discovery::DiscoveryError),
    #[cfg(not(madsim))]
    #[error(transparent)]
    Srv(#[from] srv::SrvError),
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    #[error(transparent)]
    Recording(#[from] super::recording::RecordingError),
    #[error(transparent)]
    Boot(#[from] BootError),
}

impl StartError {
    /// One line with the error and its remedy. `dir`: the data directory; `log`: the directory of its log.
    pub fn explain(&self, dir: &Path, log: &Path) -> String {
        let member = dir.join("member");
        let put_back = format!(
            "if files were moved from {} or {}, put them back; otherwise keep what is left, and see",
            member.display(),
            log.display()
        );

        match self {
            StartError::Recover(RecoverError::UnknownFile { .. }) => {
                format!("{self}; give the file its name back, or move it out of {}", log.display())
            }
            StartError::Recover(RecoverError::Read { .. } | RecoverError::NewerState { .. }) => {
                self.to_string()
            }
            StartError::Loss(Loss::OlderLog { .. } | Loss::OtherHistory) => {
                format!("{self}; {put_back} {WRONG_LOG}")
            }
            StartError::Loss(Loss::OtherOwner { .. }) => {
                format!("{self}; mount the right disk, or correct --data-dir; a copy cannot replace a member")
            }
            StartError::Recover(_) | StartError::Loss(_) => format!("{self}; {put_back} {DAMAGED_FILES}"),
            StartError::Boot(BootError::LogStartsTooLate { .. } | BootError::CommittedLost { .. }) => {
                format!(
                    "the data directory is refused and left untouched: {self}; a file in {} is missing; {put_back} \
                     {DAMAGED_FILES}",
                    member.join(checkpoint::files::DIR).display()
                )
            }
            // The core's text advises to remove the whole directory, which may contain other data than the member's.
            StartError::Boot(BootError::BootstrapChanged { member_id }) => format!(
                "the data directory was created by member {member_id:x} of another initial cluster or token and \
                 contains nothing yet: correct the flags, or move {} and the log in {} away",
                member.display(),
                log.display()
            ),
            _ => self.to_string(),
        }
    }
}

/// A member that is ready for its first turn.
pub struct Opened {
    /// It has received nothing but the options in `opening`.
    pub node: Node,
    pub opening: Opening,
    pub identity: Identity,
    pub layout: Layout,
    pub checkpoints: Checkpoints,
    /// All members of the cluster that this member joins; empty for a new cluster.
    pub known: Vec<Member>,
}

/// The contents of a member directory.
pub enum Stored {
    Member(Box<Opened>),
    /// The member has no data yet.
    Nothing(Box<Recovered>),
}

impl Stored {
    /// `None`: the hosts of the `--members-file` show that its own history has removed this member.
    pub async fn unless_removed(
        self,
        settings: &ClusterSettings,
        transport: &PeerTransport,
    ) -> Option<Stored> {
        let (Some(file), Some(own)) = (&settings.members_file, self.identity()) else { return Some(self) };
        let reports = members_file::reports(file, settings, own, transport).await;

        let verdict = match &self {
            Stored::Member(opened) => Some(opened.node.verdict_before_start(&reports)),
            Stored::Nothing(_) => Remains::new(own.member_id, None).verdict(&reports),
        };
        let Some(Verdict::SetAside(grounds)) = verdict else { return Some(self) };
        warn!(reason = %grounds.reason, "this host sets its data aside, and joins as a new member");
        None
    }

    /// `None`: the directory has no log.
    fn identity(&self) -> Option<Identity> {
        match self {
            Stored::Member(opened) => Some(opened.identity),
            Stored::Nothing(recovered) => recovered.found.as_ref().map(|found| found.identity),
        }
    }
}

/// Reads the member directory, and opens the node if the directory has data. Nothing is changed, and neither the peer
/// port nor the journal of the host is used. `past_size`: what the last run that served clients has recorded.
pub fn read<D: Disk, C>(
    config: &ServerConfig,
    host: &Host<D, C>,
    limits: &Limits,
    past_size: Option<PastSize>,
) -> Result<Stored, StartError> {
    let disk = &host.disk;
    let listing = disk.list().map_err(StartError::List)?;
    let mut source = ReadAhead { disk, on_progress: || host.progress.advance() };
    let recovered = Recovered::read_and_apply(&listing, STATE_VERSION, limits, &mut source);
    let recovered = recovered.map_err(StartError::Recover)?;
    let watermark = read_watermark(disk);
    let earlier = EarlierRuns::new(watermark.as_deref(), past_size.map(|size| size.epoch));
    recover::check_not_older(recovered.found.as_ref(), earlier, &mut source).map_err(StartError::Loss)?;
    recovered.found.iter().for_each(log_recovery);
    let Some(found) = recovered.found.as_ref().filter(|found| !found.is_bare()) else {
        return Ok(Stored::Nothing(Box::new(recovered)));
    };
    if matches!(config.cluster.discovery, Discovery::Service(_)) {
        warn!("discovery token is ignored since cluster already initialized; valid logs are found");
    }
    let restart = FirstStart::joining(found.identity, Vec::new());
    let options = node_options(config, disk, past_size);
    Ok(Stored::Member(Box::new(open_node(config, host, limits, recovered, restart, options)?)))
}

/// The contents of the watermark, if there is one. A file that cannot be read counts as damaged.
fn read_watermark(disk: &impl Disk) -> Option<Bytes> {
    match disk.read(watermark::FILE, 0, watermark::LEN) {
        Ok(bytes) => Some(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            warn!(%error, "cannot read member/watermark; the log is not compared with it");
            Some(Bytes::new())
        }
    }
}

/// Opens the node. Only a member without data uses the flags of the initial cluster.
pub(super) async fn open<D: Disk, C>(
    config: &ServerConfig,
    host: &Host<D, C>,
    limits: Limits,
    stored: Stored,
) -> Result<Opened, StartError> {
    let transport = &host.peer_listener.transport();
    let recovered = match stored {
        Stored::Member(opened) => {
            let former = opened.node.former_members().to_vec();
            let responders =
                forced::responding_members(&config.cluster, opened.identity, &former, transport).await;

            let counts = |other: &&Responder| {
                other.introduction.as_ref().is_none_or(|it| opened.node.counts_as_running(it))
            };
            let running: Vec<MemberId> = responders.iter().filter(counts).map(|other| other.id).collect();
            opened.node.check_forced_start(&running).map_err(join::JoinRefusal::MajorityRuns)?;
            return Ok(*opened);
        }
        Stored::Nothing(recovered) => *recovered,
    };
    let first = match &config.cluster.members_file {
        Some(file) => {
            members_file::wait_for_admission(
                file,
                &config.cluster,
                &host.peer_listener,
                recovered.found.is_some(),
            )
            .await
        }
        None => first_start(config, transport).await?,
    };
    match &recovered.found {
        Some(found) if found.identity != first.identity => {
            return Err(BootError::BootstrapChanged { member_id: found.identity.member_id }.into());
        }
        Some(_) => {}
        None => info!(
            "cluster-id" = format!("{:x}", first.identity.cluster_id),
            "local-member-id" = format!("{:x}", first.identity.member_id),
            "starting local member"
        ),
    }
    open_node(
        config,
        host,
        &limits,
        recovered,
        first,
        node_options(config, &host.disk, host.journal.past_size()),
    )
}

fn open_node<D, C>(
    config: &ServerConfig,
    host: &Host<D, C>,
    limits: &Limits,
    Recovered { found, checkpoints }: Recovered,
    FirstStart { identity, start, known }: FirstStart,
    options: Options,
) -> Result<Opened, StartError> {
    let layout = recover::layout(identity, host.layout, found.as_ref());
    let settings = node_config(config, limits.clone(), identity);
    let is_forced = options.has_force_flag && !options.ignores_force();
    if options.has_force_flag && !is_forced {
        warn!(
            remedy =
                "take the flag out; to force a new cluster again, first start this member once without it",
            "ignored --force-new-cluster, because the last start has had it too"
        );
    }

    let mut opening = Opening::new(settings, limits.clone(), start, is_forced, host.seed);
    opening.options = options;

    let node = opening.open(found)?;
    node.check_owner().map_err(StartError::Loss)?;
    if config.storage.bootstrap_defrag_bytes > 0 {
        // A start reads all data into memory without gaps, so there is nothing to defragment. Source: etcd 3.7.4
        // bootstrap.go (maybeDefragBackend).
        info!(
            "current-db-size-bytes" = node.gauges().bytes,
            "freeable-bytes" = 0,
            "bootstrap-defrag-threshold-bytes" = config.storage.bootstrap_defrag_bytes,
            "Skipping defragmentation"
        );
    }
    Ok(Opened { node, opening, identity, layout, checkpoints, known })
}

/// Determines the identity and the cluster of a member that has no data.
/// Errors: the flags contradict each other or the cluster, or the cluster does not respond.
async fn first_start(config: &ServerConfig, transport: &PeerTransport) -> Result<FirstStart, StartError> {
    let settings = &*with_initial_members(&config.cluster).await?;
    if settings.initial_cluster_state == ClusterState::Existing {
        let Joined { identity, members, has_etcd } = join::join(settings, transport).await?;
        if has_etcd && !config.storage.from_etcd {
            return Err(join::JoinRefusal::Etcd.into());
        }
        return Ok(FirstStart::joining(identity, members));
    }
    let cluster = settings.check_bootstrap()?;
    let texts = |urls: &Vec<Url>| urls.iter().map(ToString::to_string).collect();
    let members = cluster.iter().map(|(name, urls)| (name.clone(), texts(urls))).collect();
    let token = settings.initial_cluster_token.clone();
    let bootstrap = Bootstrap { token, members, name: settings.name.clone() };
    let name = settings.name.clone();
    let first = FirstStart::of_new_cluster(bootstrap).ok_or(BootError::NameNotInCluster { name })?;
    let member_id = first.identity.member_id;
    join::check_not_bootstrapped(settings, &cluster, member_id, transport, config.storage.from_etcd).await?;
    Ok(first)
}

/// Returns the settings with the initial members, which may have to be requested from a discovery service or DNS.
#[cfg(not(madsim))]
async fn with_initial_members(settings: &ClusterSettings) -> Result<Cow<'_, ClusterSettings>, StartError> {
    match &settings.discovery {
        Discovery::Service(service) if settings.initial_cluster_state == ClusterState::New => {
            Ok(Cow::Owned(discovery::join(settings, service).await?))
        }
        Discovery::Srv { domain, suffix } => Ok(Cow::Owned(srv::discover(settings, domain, suffix).await?)),
        Discovery::Listed if settings.initial_cluster_state == ClusterState::New => {
            Ok(names::resolve_for_comparison(settings).await)
        }
        _ => Ok(Cow::Borrowed(settings)),
    }
}

/// The simulation has neither a discovery service nor DNS.
#[cfg(madsim)]
async fn with_initial_members(settings: &ClusterSettings) -> Result<Cow<'_, ClusterSettings>, StartError> {
    Ok(Cow::Borrowed(settings))
}

/// Logs what the data directory contains, and which parts of it were skipped.
fn log_recovery(found: &Found) {
    for (path, fault) in &found.skipped {
        warn!(path, %fault, "a snapshot is damaged; an older one or the log is used instead");
    }
    if let Some(dropped) = found.dropped() {
        let DroppedFrame { file: path, offset, lsn } = dropped;
        if found.log.tail() == Tail::Damaged {
            error!(
                path,
                offset,
                frame = lsn.0,
                "dropped a damaged write at the end of the log; it may have been acknowledged; check the disk"
            );
        } else {
            warn!(path, offset, frame = lsn.0, "dropped an incomplete write at the end of the log");
        }
    }
    let applied = found.checkpoint.as_ref().map_or(0, |(state, ..)| state.applied.0);
    let last_index = found.log.entries.last().map_or(applied, |entry| entry.index.0);
    info!(
        "cluster-id" = format!("{:x}", found.identity.cluster_id),
        "local-member-id" = format!("{:x}", found.identity.member_id),
        "snapshot-index" = found.checkpoint_index().0,
        "last-index" = last_index,
        "restarting local member"
    );
}

/// The settings of the core for these flags.
pub fn node_config(config: &ServerConfig, limits: Limits, identity: Identity) -> Config {
    let heartbeat_ns = nanos(config.raft.heartbeat_interval);
    let election_ticks = config.raft.election_ticks();
    Config {
        name: config.cluster.name.clone(),
        client_urls: config.cluster.advertise_client_urls.iter().map(ToString::to_string).collect(),
        heartbeat_ns,
        election_ticks,
        pre_vote: config.raft.pre_vote,
        watch_progress_ns: nanos(config.clients.watch_progress_notify_interval),
        auto_compaction: config.store.auto_compaction,
        lease_checkpoint_ns: config.store.lease_checkpoint_interval.map(nanos),
        auth_token_ttl_ns: nanos(config.auth.token_ttl),
        state_version_max: STATE_VERSION,
        cluster_version: ClusterVersion::OURS,
        downgrade_check_ns: Some(nanos(config.cluster.downgrade_check_time)).filter(|pause_ns| *pause_ns > 0),
        integrity: config.store.integrity,
        admit: holdfast_core::internal::admit::AdmitConfig {
            limits: RequestLimits {
                txn_ops_max: u32::try_from(config.clients.max_txn_ops).unwrap_or(u32::MAX),
            },
            request_bytes_max: usize::try_from(config.clients.max_request_bytes).unwrap_or(usize::MAX),
            quota_bytes: config.memory.quota_bytes(),
            lease_ttl_min_s: ttl_min_s(u64::from(election_ticks), heartbeat_ns),
            learners_max: config.cluster.max_learners,
            strict_reconfig: config.cluster.strict_reconfig_check,
        },
        // With the feature gate `PriorityRequest`, lease revocations are accepted even above `proposals_max`.
        limits: Limits {
            revokes_max: if config.clients.priority_request { limits.proposals_max } else { 0 },
            ..limits
        },
        identity,
    }
}

fn nanos(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
