//! The machine of one member: everything that outlives its process, and the process.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use holdfast_core::BootError;
use holdfast_core::boundary::{Halt, Limits};
use holdfast_core::storage::wal::{LayoutConfig, watermark};
use holdfast_core::verdict::Remedy;
use holdfast_member::config::{ClusterState, FlagContext, ServerConfig, StartAction, parse};
use holdfast_member::host::Progress;
use holdfast_member::journal::JournalWriter;
use holdfast_member::member::boot::{self, StartError};
use holdfast_member::member::clock::HostClock;
use holdfast_member::member::core_loop::ExitReason;
use holdfast_member::member::damage;
use holdfast_member::member::run::{Host, StartedMember, start, start_from};
use holdfast_member::metrics::Metrics;
use holdfast_member::peers::join::JOIN_TIMEOUT;
use holdfast_member::peers::listener::PeerListener;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::listen::listen_madsim;
use holdfast_net::peer::{Block, PeerTransport};
use holdfast_scenarios::Damage;
use madsim::runtime::Handle;

use super::disk::SharedDisk;
use crate::clients::client::Server;
use holdfast_sim::disk::DiskCounts;
use holdfast_sim::rng::derive;

/// Limit of process runs per member.
const RUNS_MAX: usize = 1000;

/// Largest number of members in a run.
pub const MEMBERS_MAX: usize = 9;

const URLS: [&str; MEMBERS_MAX] = [
    "http://10.0.1.1:2379",
    "http://10.0.1.2:2379",
    "http://10.0.1.3:2379",
    "http://10.0.1.4:2379",
    "http://10.0.1.5:2379",
    "http://10.0.1.6:2379",
    "http://10.0.1.7:2379",
    "http://10.0.1.8:2379",
    "http://10.0.1.9:2379",
];

/// The first failure of a run.
pub type FirstFailure = Arc<Mutex<Option<String>>>;

/// The machine of a member.
pub struct SimMember {
    pub number: usize,
    pub disk: SharedDisk,
    pub clock: HostClock,
    seed: u64,
    limits: Limits,
    layout: LayoutConfig,
    config: ServerConfig,
    joins: bool,
    server: Server,
    /// How it connects to other members, with a firewall that outlives the process.
    transport: PeerTransport,
    /// Of the process that runs.
    handles: Mutex<Option<ProcessHandles>>,
    is_up: AtomicBool,
    /// Whether its process accepts clients.
    serves: AtomicBool,
    is_removed: AtomicBool,
    /// Whether an operator has removed it from the cluster.
    is_removed_by_operator: AtomicBool,
    /// Whether it has lost its disk, and must not run again.
    is_wiped: AtomicBool,
    /// False while an orchestrator keeps it stopped.
    is_wanted: AtomicBool,
    /// Whether it has ever waited in vain to join the cluster.
    pub has_given_up: AtomicBool,
    /// How often the process gave up the data of a removed member.
    pub data_set_aside: AtomicU64,
    /// How often the process ended by itself, after a failed flush or on a full disk.
    pub stopped_by_disk_error: AtomicU64,
    /// How often the process found a checkpoint when it started.
    pub checkpoints_found: AtomicU64,
    failed: FirstFailure,
}

/// Access to a running process from outside.
#[derive(Clone)]
pub struct ProcessHandles {
    pub core_handle: CoreHandle,
    pub metrics: Metrics,
}

/// Everything needed to create a member's machine.
pub struct Parts {
    pub number: usize,
    pub seed: u64,
    pub disk: SharedDisk,
    pub clock: HostClock,
    pub limits: Limits,
    pub layout: LayoutConfig,
    pub config: ServerConfig,
}

impl SimMember {
    pub fn new(parts: Parts, failed: FirstFailure) -> SimMember {
        let Parts { number, seed, disk, clock, limits, layout, config } = parts;
        let run = Arc::new(AtomicUsize::new(number * RUNS_MAX));
        SimMember {
            number,
            disk,
            clock,
            seed,
            limits,
            layout,
            joins: config.cluster.initial_cluster_state == ClusterState::Existing,
            config,
            server: Server { url: URLS[number].to_owned(), run },
            transport: PeerTransport::default(),
            handles: Mutex::new(None),
            is_up: AtomicBool::new(true),
            serves: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
            is_removed_by_operator: AtomicBool::new(false),
            is_wiped: AtomicBool::new(false),
            is_wanted: AtomicBool::new(true),
            has_given_up: AtomicBool::new(false),
            data_set_aside: AtomicU64::new(0),
            stopped_by_disk_error: AtomicU64::new(0),
            checkpoints_found: AtomicU64::new(0),
            failed,
        }
    }

    /// The member as clients see it.
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// The name of its machine.
    pub fn name(&self) -> String {
        format!("m{}", self.number)
    }

    /// Sets how its later attempts to connect to the member `other` fail. `None`: they succeed.
    pub fn block(&self, other: usize, block: Option<Block>) {
        self.transport.block(&peer_url(other), block);
    }

    pub fn transport(&self) -> &PeerTransport {
        &self.transport
    }

    pub fn handles(&self) -> Option<ProcessHandles> {
        self.lock_handles().clone()
    }

    fn lock_handles(&self) -> MutexGuard<'_, Option<ProcessHandles>> {
        self.handles.lock().expect("no thread panics while it holds the lock")
    }

    pub fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Relaxed)
    }

    /// Whether it is an initial member of the cluster.
    pub fn is_initial(&self) -> bool {
        !self.joins
    }

    pub fn serves(&self) -> bool {
        self.serves.load(Ordering::Relaxed)
    }

    /// Whether it has applied its own removal from the cluster, and cannot join again.
    pub fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    /// Records that an operator removed it. The member itself may not have learned of that yet.
    pub fn record_removal(&self) {
        self.is_removed_by_operator.store(true, Ordering::Relaxed);
    }

    /// Loses the disk and ends the process. The member must not run again under its old id. With a members file, the
    /// process ensures that by itself.
    pub fn wipe(&self) {
        self.kill(false);
        self.disk.wipe(self.seed);
        self.is_wiped.store(!self.has_members_file(), Ordering::Relaxed);
    }

    /// Cuts the power, flips a bit in the header of the last segment, and starts the process. A second call undoes the
    /// damage. Returns false if nothing was flipped, because no watermark would prove whose the files are.
    pub fn flip_header_bit(&self) -> bool {
        const SEGMENT_NUMBER_OFFSET: u64 = 32;
        self.kill(true);

        let mut disk = self.disk.lock();
        let segment = disk.names().filter(|name| name.ends_with(".wal")).max().map(str::to_owned);
        let is_flipped = disk.length(watermark::FILE).is_some()
            && segment.is_some_and(|segment| disk.damage(&segment, SEGMENT_NUMBER_OFFSET, Damage::Bit(0)));
        drop(disk);

        self.start();
        is_flipped
    }

    fn has_members_file(&self) -> bool {
        self.config.cluster.members_file.is_some()
    }

    /// Starts the process, or ends it and keeps it stopped.
    pub fn set_wanted(&self, is_wanted: bool) {
        self.is_wanted.store(is_wanted, Ordering::Relaxed);
        if is_wanted { self.start() } else { self.kill(false) }
    }

    pub fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Relaxed)
    }

    pub fn is_wiped(&self) -> bool {
        self.is_wiped.load(Ordering::Relaxed)
    }

    pub fn is_removed_by_operator(&self) -> bool {
        self.is_removed_by_operator.load(Ordering::Relaxed)
    }

    pub fn is_leader(&self) -> bool {
        self.lock_handles().as_ref().is_some_and(|handles| handles.metrics.raft.is_leader.get() == 1)
    }

    pub fn has_leader(&self) -> bool {
        self.lock_handles().as_ref().is_some_and(|handles| handles.metrics.raft.has_leader.get() == 1)
    }

    /// Kills the process, and cuts the power if `power` is set.
    pub fn kill(&self, power: bool) {
        Handle::current().kill(self.name());
        self.is_up.store(false, Ordering::Relaxed);
        self.serves.store(false, Ordering::Relaxed);
        *self.lock_handles() = None;
        if power {
            self.disk.lock().lose_power();
        }
    }

    /// Starts the process, unless it is running or not wanted.
    pub fn start(&self) {
        if !self.is_up() && self.is_wanted() {
            self.is_up.store(true, Ordering::Relaxed);
            Handle::current().restart(self.name());
        }
    }

    /// Runs the process.
    pub async fn run(self: Arc<SimMember>) {
        let run = self.server.run.fetch_add(1, Ordering::Relaxed);
        if self.disk.lock().names().any(|name| name.starts_with("ckpt/") && !name.ends_with(".tmp")) {
            self.checkpoints_found.fetch_add(1, Ordering::Relaxed);
        }
        let host = Host {
            disk: self.disk.clone(),
            clock: self.clock.clone(),
            peer_listener: PeerListener {
                address: SocketAddr::new(ip(self.number), 2380),
                transport: self.transport.clone(),
            },
            layout: self.layout,
            seed: derive(self.seed, run as u64),
            tokens: None,
            journal: JournalWriter::default(),
            progress: Progress::default(),
        };
        let began = tokio::time::Instant::now();
        let started = self.start_member(host).await;
        let StartedMember { core_handle, metrics, mut core, published, .. } = match started {
            Ok(member) => member,
            // Faults may hide all members that have applied the addition for longer than a joining member waits.
            Err(StartError::Join(_)) if self.joins && began.elapsed() >= JOIN_TIMEOUT => {
                self.has_given_up.store(true, Ordering::Relaxed);
                return self.kill(false);
            }
            Err(StartError::Boot(BootError::BootstrapChanged { .. })) if self.has_members_file() => {
                return self.wipe();
            }
            Err(_) if self.is_wiped() => return self.kill(false),
            Err(why) => return self.end(&format!("failed to start: {why}")),
        };
        *self.lock_handles() = Some(ProcessHandles { core_handle: core_handle.clone(), metrics });
        let served = async {
            if published.await.is_err() {
                return std::future::pending().await;
            }
            self.serves.store(true, Ordering::Relaxed);
            listen_madsim(SocketAddr::new(ip(self.number), 2379), core_handle).await
        };
        tokio::select! {
            biased;
            ended = &mut core.ended => match ended {
                Ok(Err(ExitReason::Removed)) => {
                    self.is_removed.store(!self.has_members_file(), Ordering::Relaxed);
                    self.kill(false);
                }
                Ok(Err(ExitReason::Halted(Halt::BadData(grounds))))
                    if self.is_wiped() && grounds.next_step.remedy == Some(Remedy::Replace) =>
                {
                    self.kill(false);
                }
                ended => self.end(&format!("ended by itself: {ended:?}")),
            },
            served = served => self.fail(format!("closed its client port: {served:?}")),
        }
    }

    /// With a members file, a removed or damaged member starts again without its data, as the program does.
    async fn start_member(&self, host: Host<SharedDisk>) -> Result<StartedMember, StartError> {
        let stored = match boot::read(&self.config, &host, &self.limits, None) {
            Err(StartError::Boot(BootError::Removed { .. })) if self.has_members_file() => None,
            Err(error) if damage::is_damage(&error, &host.disk, &self.limits) => {
                let settings = &self.config.cluster;
                let (Some(file), Some(own)) = (&settings.members_file, damage::proven_owner(&host.disk))
                else {
                    return Err(error);
                };
                damage::wait_for_removal(
                    file,
                    settings,
                    (own, &damage::remains(own, &host.disk)),
                    &host.peer_listener,
                )
                .await
                .map_err(|_| error)?;
                None
            }
            stored => stored?.unless_removed(&self.config.cluster, &self.transport).await,
        };
        if let Some(stored) = stored {
            return start_from(&self.config, self.limits.clone(), host, stored).await;
        }
        self.disk.wipe(host.seed);
        self.data_set_aside.fetch_add(1, Ordering::Relaxed);
        start(&self.config, self.limits.clone(), host).await
    }

    /// Handles a process that ended by itself. This is correct if a flush failed, or if there was no space for the boot
    /// record.
    fn end(&self, why: &str) {
        let DiskCounts { syncs_failed, refused_for_space, .. } = self.disk.lock().counts;
        if self.stopped_by_disk_error.fetch_add(1, Ordering::Relaxed) < syncs_failed + refused_for_space {
            self.kill(false)
        } else {
            self.fail(why.to_owned())
        }
    }

    fn fail(&self, why: String) {
        let why = format!("m{} {why}", self.number);
        self.failed.lock().expect("no thread panics while it holds the lock").get_or_insert(why);
    }
}

pub fn ip(number: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 1, number as u8 + 1))
}

/// The URL at which other members connect to a member.
pub fn peer_url(number: usize) -> String {
    format!("http://{}:2380", ip(number))
}

/// `NAME=PEER_URL` for each of these members.
pub fn named_urls(members: impl IntoIterator<Item = usize>) -> Vec<String> {
    members.into_iter().map(|m| format!("m{m}={}", peer_url(m))).collect()
}

/// The cluster of a member that starts for the first time.
#[derive(Clone, Debug)]
pub enum Start {
    /// This many members create a new cluster.
    New(usize),
    /// The member joins these members.
    Join(Vec<usize>),
    /// The hosts in this file create or change their cluster.
    MembersFile(PathBuf),
}

/// The configuration with which a member is started.
pub fn config(number: usize, start: &Start, own: &[String]) -> ServerConfig {
    let host = ip(number);
    let initial = |members: Vec<usize>| format!("--initial-cluster={}", named_urls(members).join(","));
    let cluster = match start {
        Start::New(count) => initial((0..*count).collect()),
        Start::Join(others) => initial([others.as_slice(), &[number]].concat()),
        Start::MembersFile(file) => format!("--members-file={}", file.display()),
    };
    let mut flags = vec![
        format!("--name=m{number}"),
        format!("--listen-client-urls=http://{host}:2379"),
        format!("--advertise-client-urls=http://{host}:2379"),
        format!("--initial-advertise-peer-urls={}", peer_url(number)),
        format!("--listen-peer-urls={}", peer_url(number)),
        cluster,
    ];
    if matches!(start, Start::Join(_)) {
        flags.push("--initial-cluster-state=existing".to_owned());
    }
    flags.extend_from_slice(own);
    match parse(&flags, &FlagContext::EMPTY).expect("all flags are valid") {
        StartAction::Run(config) => *config,
        StartAction::Print(text) => unreachable!("no flag prints a text: {text}"),
    }
}
