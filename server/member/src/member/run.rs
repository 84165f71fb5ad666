//! Assembles a member: the node, and the workers around it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join;
use holdfast_api::clock::WallClock;
use holdfast_core::boundary::Limits;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::wal::{Identity, LayoutConfig};
use holdfast_core::verdict::Verdict;
use holdfast_core::{AutoCompaction, Node, request};
use holdfast_incident::event::Run;
use holdfast_incident::recording::Opening;
use holdfast_net::core_handle::{self, CoreHandle};
#[cfg(not(madsim))]
use holdfast_net::from_etcd::EtcdPeers;
use holdfast_net::peer::{Dial, Introductions, PeerEvent, PeerIdentity, PeerService, Roster, Shared};
use holdfast_net::tokens::SignedTokens;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant as Clock;

use super::inbox::Inbox;
use super::observers::Observers;
use super::quotas::Quotas;
use crate::config::ServerConfig;
use crate::disk::Disk;
use crate::disk::checkpoint_writer::CheckpointWriter;
use crate::disk::ledger_writer::LedgerWriter;
use crate::disk::log_scrubber::{LogScrubber, ScrubRequest};
use crate::disk::log_writer::{LogWork, LogWriter, create_spares};
use crate::disk::watermark_writer::{WatermarkWriter, Watermarks};
use crate::event::WorkerEvent;
use crate::host::Progress;
use crate::host::worker::{self, Worker};
use crate::http::ReportedVersions;
use crate::http::peer_port::PeerEndpoints;
use crate::journal::JournalWriter;
use crate::member::boot::{Opened, StartError, Stored, open, read};
use crate::member::clock::{HostClock, MemberClock};
use crate::member::core_loop::{Calls, CoreLoop, ExitReason, Links, Turns, Workers};
use crate::member::observed_node::ObservedNode;
use crate::member::passwords::Passwords;
use crate::member::recording::RecordingWriter;
use crate::member::timeline::TimelineWriter;
use crate::metrics::Metrics;
use crate::peers::listener::PeerListener;
use crate::peers::members_file::Reconciler;
use crate::peers::unreachable_reporter::UnreachableReporter;
use crate::peers::{Peers, dial_all};
#[cfg(not(madsim))]
use crate::{disk::data_dir::MEMBER, disk::from_etcd::rules, member::etcd_comparison};

/// A running member. Clients reach it through `core_handle`.
pub struct StartedMember {
    pub core_handle: CoreHandle,
    pub identity: Identity,
    pub metrics: Metrics,
    pub events: mpsc::UnboundedSender<WorkerEvent>,
    pub core: Worker<Result<(), ExitReason>>,
    /// Ends after the core loop, when the end of the log is recorded.
    pub watermark: Worker<()>,
    /// Resolves when the member has published its name and client URLs through the log.
    pub published: tokio::sync::oneshot::Receiver<()>,
}

/// The machine on which a member runs.
pub struct Host<D, C = HostClock> {
    pub disk: D,
    pub clock: C,
    /// The peer port.
    pub peer_listener: PeerListener,
    /// Sizes of the log's segments.
    pub layout: LayoutConfig,
    /// Seed of all random decisions.
    pub seed: u64,
    /// Signs tokens; `None` if the node creates simple ones.
    pub tokens: Option<Arc<dyn SignedTokens>>,
    /// The journal. The member can run without it.
    pub journal: JournalWriter,
    pub progress: Progress,
}

/// A member whose workers have not been started.
struct Assembled<D, C> {
    core_handle: CoreHandle,
    identity: Identity,
    metrics: Metrics,
    events: mpsc::UnboundedSender<WorkerEvent>,
    published: tokio::sync::oneshot::Receiver<()>,
    core: CoreLoop<D, C>,
    inbox: Inbox,
    writers: Writers<D>,
    guards: Guards<D>,
    links: PeerLinks,
}

/// The workers that write to the disk.
struct Writers<D> {
    log: LogWriter<D>,
    spares: Spares<D>,
    watermark: WatermarkWriter<D>,
    checkpoints: CheckpointWriter<D>,
}

/// The workers that guard against a loss of data.
struct Guards<D> {
    ledger: LedgerWriter<D>,
    scrubber: LogScrubber<D>,
    /// For the log writer.
    scrub_requests: mpsc::UnboundedReceiver<ScrubRequest>,
}

/// The parameters of the worker that creates spare segments.
struct Spares<D> {
    disk: D,
    requests: mpsc::UnboundedReceiver<Vec<DiskOp>>,
    log: mpsc::WeakUnboundedSender<LogWork>,
}

/// Opens the node on the host's disk, starts its workers and serves other members.
/// Errors: the directory or the flags are refused. Nothing was changed.
pub async fn start<D: Disk, C: MemberClock>(
    config: &ServerConfig,
    limits: Limits,
    host: Host<D, C>,
) -> Result<StartedMember, StartError> {
    let stored = read(config, &host, &limits, host.journal.past_size())?;
    start_from(config, limits, host, stored).await
}

/// Like `start`, with a directory that has been read.
pub async fn start_from<D: Disk, C: MemberClock>(
    config: &ServerConfig,
    limits: Limits,
    host: Host<D, C>,
    stored: Stored,
) -> Result<StartedMember, StartError> {
    let assembled = assemble(config, limits, host, stored).await?;
    let Assembled { core_handle, identity, metrics, events, published, core, inbox, writers, guards, links } =
        assembled;
    let last_verdict = core.observers.last_verdict.subscribe();
    let Writers { log, spares, watermark, checkpoints } = writers;
    let Guards { ledger, scrubber, scrub_requests } = guards;
    let reads_back = Arc::clone(&scrubber.has_found_damage);
    worker::start("guards", move || join(ledger.run(), scrubber.run())).map_err(StartError::Thread)?;
    let (remover, removals) = log.remover();
    worker::start("remover", move || remover.run()).map_err(StartError::Thread)?;
    worker::start("log", move || log.run(scrub_requests, removals)).map_err(StartError::Thread)?;
    worker::start("spares", move || create_spares(spares.disk, spares.requests, spares.log))
        .map_err(StartError::Thread)?;
    let watermark = worker::start("watermark", move || watermark.run()).map_err(StartError::Thread)?;
    worker::start("checkpoint", move || checkpoints.run(reads_back)).map_err(StartError::Thread)?;
    #[cfg(not(madsim))]
    let published =
        etcd_comparison::start(config, links.service.shared(), &core_handle, &events, &metrics, published)
            .map_err(StartError::Thread)?;
    let reconciler = config.cluster.members_file.clone().map(|file| Reconciler {
        file,
        settings: config.cluster.clone(),
        core_handle: core_handle.clone(),
        metrics: metrics.clone(),
        port: links.peer_listener.clone(),
    });
    let peer_core_handle = core_handle.clone();
    worker::start_with_sockets("peers", move || async move {
        let PeerLinks { peer_listener, service, endpoints, dials } = links;
        tokio::join!(dial_all(dials), peer_listener.open(service, endpoints, peer_core_handle));
    })
    .map_err(StartError::Thread)?;
    let mut core = worker::start("core", move || core.run(inbox)).map_err(StartError::Thread)?;
    if let Some(reconciler) = reconciler {
        core = worker::start_with_sockets("members-file", move || {
            reconcile(reconciler, identity, core, last_verdict)
        })
        .map_err(StartError::Thread)?;
    }
    Ok(StartedMember { core_handle, identity, metrics, events, core, watermark, published })
}

/// Follows the `--members-file` until the core loop ends, and returns its result. A member with outdated data would
/// halt again at each start, so it first has itself removed.
async fn reconcile(
    reconciler: Reconciler,
    identity: Identity,
    mut core: Worker<Result<(), ExitReason>>,
    last_verdict: watch::Receiver<Verdict>,
) -> Result<(), ExitReason> {
    let ended = tokio::select! {
        biased;
        ended = &mut core.ended => ended,
        () = reconciler.run() => core.ended.await,
    };
    let result = ended.expect("the core loop does not panic");

    let verdict = last_verdict.borrow().clone();
    if let Some(grounds) = verdict.grounds().filter(|_| verdict.allows_replacement()) {
        tracing::warn!(reason = %grounds.reason, "this member has outdated data, and waits to be replaced");
        if reconciler.wait_for_removal(identity).await {
            return Err(ExitReason::Removed);
        }
    }
    result
}

async fn assemble<D: Disk, C: MemberClock>(
    config: &ServerConfig,
    limits: Limits,
    host: Host<D, C>,
    stored: Stored,
) -> Result<Assembled<D, C>, StartError> {
    let Opened { node, opening, identity, layout, checkpoints, known } =
        open(config, &host, limits, stored).await?;
    let Host { disk, clock, peer_listener, tokens, journal, progress, .. } = host;
    let mut node = observe(config, node, &opening, &disk, &journal, clock.wall())?;
    let (core_handle, calls) = CoreHandle::new(server_info(config, identity, clock.wall()), tokens);
    let metrics = new_metrics(config, identity, &core_handle);
    let (events, event_queue) = mpsc::unbounded_channel();
    journal.recall(
        config.store.auto_compaction.map_or(Vec::new(), AutoCompaction::ages_to_recall_ns),
        events.clone(),
    );
    let (work, log_work) = mpsc::unbounded_channel();
    let (checkpoint_sender, checkpoint_steps) = mpsc::unbounded_channel();
    let (spare_requests, requests) = mpsc::unbounded_channel();
    let (publish, published) = tokio::sync::oneshot::channel();
    let epochs = [node.epoch(), journal.past_size().map_or(0, |size| size.epoch)];
    let (watermarks, watermark) = Watermarks::new(disk.clone(), epochs);
    let log = LogWriter {
        disk: disk.clone(),
        layout,
        work: log_work,
        events: events.clone(),
        spares: spare_requests,
        metrics: metrics.disk.clone(),
        spare_at: Clock::now(),
        watermarks,
    };
    let checkpoints = CheckpointWriter {
        disk: disk.clone(),
        checkpoints,
        steps: checkpoint_steps,
        events: events.clone(),
        metrics: metrics.disk.clone(),
    };
    let (guards, ledger) = new_guards(opening.options.ledger, &disk, &events, &metrics);
    let spares = Spares { disk: disk.clone(), requests, log: work.downgrade() };
    let (introductions, meetings) = Introductions::new();
    let (peers, links, peer_events) =
        new_peer_links(config, &node, identity, known, &metrics, peer_listener, &introductions);
    node.watch_links(links.service.shared());

    let inbox = Inbox::new(event_queue, meetings, peer_events, calls);
    let passwords = Passwords::start(config.auth.bcrypt_cost, &events).map_err(StartError::Thread)?;
    let quotas = config.quotas.clone().map(|file| Quotas::start(file, &core_handle, events.clone()));
    let quotas = quotas.transpose().map_err(StartError::Thread)?;
    let unreachable_reporter = UnreachableReporter::new(identity.member_id, &config.listen.peer_urls);
    let core = CoreLoop {
        observers: Observers::new(
            config,
            &node,
            core_handle.clone(),
            metrics.clone(),
            journal,
            progress,
            quotas,
        ),
        node,
        calls: Calls::new(config, &core_handle, &metrics),
        links: Links { peers, introductions, unreachable_reporter },
        workers: Workers { log: work, checkpoints: checkpoint_sender, ledger, passwords, disk },
        core_handle: core_handle.clone(),
        clock: clock.begin(),
        tick_ns: u64::try_from(config.raft.heartbeat_interval.as_nanos()).unwrap_or(u64::MAX),
        publish: Some(publish),
        turns: Turns::default(),
    };
    let writers = Writers { log, spares, watermark, checkpoints };
    Ok(Assembled { core_handle, identity, metrics, events, published, core, inbox, writers, guards, links })
}

/// Creates the guards. Also returns the queue for the contents of the ledger.
fn new_guards<D: Disk>(
    stored_ledger: Option<Bytes>,
    disk: &D,
    events: &mpsc::UnboundedSender<WorkerEvent>,
    metrics: &Metrics,
) -> (Guards<D>, mpsc::UnboundedSender<Bytes>) {
    let (ledger, contents) = LedgerWriter::new(disk.clone(), stored_ledger, events.clone());
    let (requests, scrub_requests) = mpsc::unbounded_channel();
    let scrubber = LogScrubber {
        disk: disk.clone(),
        requests,
        events: events.clone(),
        has_found_damage: Arc::default(),
        metrics: metrics.disk.clone(),
    };
    (Guards { ledger, scrubber, scrub_requests }, contents)
}

/// Starts the timeline and the recording of a node.
fn observe(
    config: &ServerConfig,
    node: Node,
    opening: &Opening,
    disk: &impl Disk,
    journal: &JournalWriter,
    wall: WallClock,
) -> Result<ObservedNode, StartError> {
    let recording =
        config.storage.recording.as_ref().map(|settings| RecordingWriter::start(settings, opening, disk));
    let recording = recording.transpose()?;
    let timeline = journal.queue().map(|queue| TimelineWriter::new(Run::opened(opening), wall, queue));
    Ok(ObservedNode::new(node, timeline, recording))
}

fn server_info(config: &ServerConfig, identity: Identity, wall: WallClock) -> core_handle::ServerInfo {
    core_handle::ServerInfo {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
        request_bytes_max: u32::try_from(config.clients.max_request_bytes).unwrap_or(u32::MAX),
        election_timeout_ms: u64::try_from(config.raft.election_timeout.as_millis()).unwrap_or(u64::MAX),
        wall,
    }
}

fn new_metrics(config: &ServerConfig, identity: Identity, core_handle: &CoreHandle) -> Metrics {
    let metrics = Metrics::new(crate::metrics::MetricLabels {
        member_id: identity.member_id.0,
        extensive: config.monitoring.extensive_metrics,
        server_version: crate::config::ETCD_VERSION,
        cluster_version: "3.7",
        features: &config.monitoring.feature_gates,
    });
    metrics.store.quota_bytes.set(config.memory.quota_bytes().unwrap_or(0) as f64);
    metrics.memory.budget_bytes.set(config.memory.client_bytes() as f64);

    core_handle.host_facts().slow_flushes = metrics.disk.slow_flushes.clone();
    metrics
}

/// The connections to other members, which run outside of the core loop.
struct PeerLinks {
    peer_listener: PeerListener,
    service: PeerService,
    endpoints: PeerEndpoints,
    dials: mpsc::UnboundedReceiver<Dial>,
}

/// Creates the core loop's end of the connections to other members, the worker's end, and the queue of their events.
fn new_peer_links(
    config: &ServerConfig,
    #[cfg_attr(madsim, expect(unused_variables, reason = "ring 2 has no etcd"))] node: &Node,
    identity: Identity,
    known: Vec<request::Member>,
    metrics: &Metrics,
    peer_listener: PeerListener,
    introductions: &Introductions,
) -> (Peers, PeerLinks, mpsc::UnboundedReceiver<PeerEvent>) {
    let Identity { cluster_id, member_id } = identity;
    let peer_urls = config.cluster.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    let (event_sender, events) = mpsc::unbounded_channel();
    let (dial, dials) = mpsc::unbounded_channel();
    let (publish, roster) = watch::channel(Roster { members: known.clone(), ..Roster::default() });
    let local = PeerIdentity { cluster_id, member_id, peer_urls };
    let (transport, introductions) = (peer_listener.transport(), introductions.clone());
    let mut shared =
        Shared::new(local, roster.clone(), event_sender, metrics.peers.clone(), transport, introductions);
    shared.timeouts = config.machine.peer_timeouts;
    shared.limit_queues(config.memory.peer_queue_bytes());
    #[cfg(not(madsim))]
    if config.storage.from_etcd {
        let directory = config.storage.data_dir.join(MEMBER);
        shared.etcd = Some(EtcdPeers::new(shared.clone(), node, rules(config), directory));
    }
    let versions = ReportedVersions::of_cluster();
    let links = PeerLinks {
        peer_listener,
        service: PeerService::new(shared.clone()),
        endpoints: PeerEndpoints { roster, cluster_id, versions, refused_etcd_requests: Arc::default() },
        dials,
    };
    (Peers::new(shared, publish, dial, &known, metrics.clone()), links, events)
}

#[cfg(all(test, not(madsim)))]
mod tests;

#[cfg(all(test, not(madsim)))]
mod schedules;
