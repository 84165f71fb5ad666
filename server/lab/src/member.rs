//! A member of a lab, which can be killed and started again in the same process.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_core::base::MemberId;
use holdfast_core::boundary::Limits;
use holdfast_core::storage::wal::LayoutConfig;
use holdfast_member::config::{ServerConfig, Url};
use holdfast_member::disk::RealDisk;
use holdfast_member::disk::data_dir::DataDir;
use holdfast_member::disk::durable::FlushMethod;
use holdfast_member::event::WorkerEvent;
use holdfast_member::host::Progress;
use holdfast_member::http::ports::Port;
use holdfast_member::member::run::{Host, StartedMember, start};
use holdfast_member::metrics::Metrics;
use holdfast_member::peers::listener::PeerListener;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::peer::PeerTransport;

use super::client_port::{ClientPort, PortCommand, Served};
use super::clock::{LabClock, LabTime, Pause, PendingJump};
use super::disk::{DiskFaults, LabDisk, MemoryFiles, Storage};
use super::error::OpenError;
use super::holders::LeaseHolders;
use super::journal::LabJournal;
use super::links::Links;
use super::requests::Requests;

/// Sizes of log segments. They are small, because the files may be in memory.
const LAYOUT: LayoutConfig =
    LayoutConfig { first_segment_bytes: 1 << 20, segment_bytes: 4 << 20, spares_max: 1 };

/// A checkpoint is written when the log is longer than this.
const CHECKPOINT_LOG_BYTES_MIN: u64 = 16 << 20;

/// What all members of a lab share.
pub struct Surroundings {
    pub time: LabTime,
    pub links: Links,
    pub requests: Arc<Requests>,
    pub holders: Arc<LeaseHolders>,
    /// The peer URLs of all members. Nothing listens there: `links` has a proxy for each.
    pub peer_urls: Vec<String>,
}

/// A member that is running or can be started.
pub struct LabMember {
    pub index: usize,
    /// Known from the first start on.
    pub id: MemberId,
    pub config: ServerConfig,
    pub disk_faults: Arc<DiskFaults>,
    pub pause: Arc<Pause>,
    pub jump: Arc<PendingJump>,
    /// The member is cut off from its clients, whose connections stay open.
    client_cut: Arc<Pause>,
    storage: Storage,
    pub journal: LabJournal,
    /// Holds the lock on the data directory.
    _directory: Option<DataDir>,
    /// `None`: the member was killed.
    run: Option<Run>,
}

/// One run of a member, from its start until it is killed.
struct Run {
    member: StartedMember,
    client_port: ClientPort,
    is_killed: Arc<AtomicBool>,
}

impl LabMember {
    /// `directory`: where the data is; `None`: in memory.
    pub fn new(
        index: usize,
        config: ServerConfig,
        directory: Option<&Path>,
        journal: LabJournal,
    ) -> Result<LabMember, OpenError> {
        let (storage, directory) = match directory {
            None => (Storage::Memory(MemoryFiles::default()), None),
            Some(path) => {
                let directory = DataDir::open(path, None)?;
                (Storage::Directory(RealDisk::new(&directory.member, FlushMethod::Never)), Some(directory))
            }
        };
        Ok(LabMember {
            index,
            id: MemberId(0),
            config,
            disk_faults: Arc::default(),
            pause: Arc::default(),
            jump: Arc::default(),
            client_cut: Arc::default(),
            storage,
            journal,
            _directory: directory,
            run: None,
        })
    }

    pub fn name(&self) -> &str {
        &self.config.cluster.name
    }

    /// The URL for clients.
    pub fn endpoint(&self) -> String {
        self.config.cluster.advertise_client_urls[0].to_string()
    }

    /// Starts the member. It serves clients when it has found a leader: see `wait_ready`.
    pub async fn start(&mut self, surroundings: &Surroundings) -> Result<(), OpenError> {
        let client_port = Port::bind(&self.config.listen.client_urls[0], false)?;
        let any = Url::parse("http://127.0.0.1:0").expect("the URL is valid");
        let peer_port = Port::bind(&any, false)?;
        let peer_address: SocketAddr = peer_port.address.parse().expect("the address of a bound port");
        assert_eq!(peer_address.ip(), Ipv4Addr::LOCALHOST);
        let proxies = surroundings.links.proxies(self.index).iter().copied();
        let proxies = surroundings.peer_urls.iter().cloned().zip(proxies).collect();
        let closed_ports = surroundings.links.closed_ports(self.index).iter().cloned();
        let closed_ports = surroundings.peer_urls.iter().cloned().zip(closed_ports).collect();
        surroundings.links.open_port(self.index);
        let is_killed = Arc::new(AtomicBool::new(false));
        let host = Host {
            disk: LabDisk {
                storage: self.storage.clone(),
                faults: Arc::clone(&self.disk_faults),
                pause: Arc::clone(&self.pause),
                is_killed: Arc::clone(&is_killed),
            },
            clock: LabClock::new(surroundings.time.clone(), Arc::clone(&self.pause), Arc::clone(&self.jump)),
            peer_listener: PeerListener {
                listeners: vec![peer_port.into_bound(None)],
                transport: PeerTransport::default().through(proxies).with_closed_ports(closed_ports),
            },
            layout: LAYOUT,
            seed: rand::random(),
            tokens: None,
            journal: self.journal.writer(Arc::clone(&is_killed)),
            progress: Progress::default(),
        };
        let limits = Limits { checkpoint_log_bytes_min: CHECKPOINT_LOG_BYTES_MIN, ..Limits::default() };
        let mut member = start(&self.config, limits, host).await.map_err(Box::new)?;
        self.id = member.identity.member_id;
        surroundings.links.set_target(self.index, Some(peer_address));
        let served = Served {
            config: self.config.clone(),
            core_handle: member.core_handle.clone(),
            metrics: member.metrics.clone(),
            journal: self.journal.reader.clone(),
            requests: Arc::clone(&surroundings.requests),
            holders: Arc::clone(&surroundings.holders),
            member: self.index,
            published: std::mem::replace(&mut member.published, tokio::sync::oneshot::channel().1),
        };
        let client_port = ClientPort::open(client_port, served).map_err(OpenError::Thread)?;
        self.run = Some(Run { member, client_port, is_killed });
        Ok(())
    }

    /// Waits until the member serves clients. Returns false if it has ended instead.
    pub async fn wait_ready(&mut self) -> bool {
        match self.run.as_mut().and_then(|run| run.client_port.ready.take()) {
            Some(ready) => ready.await.is_ok(),
            None => self.is_running(),
        }
    }

    /// Ends the member without giving it time for anything.
    pub async fn kill(&mut self, surroundings: &Surroundings) {
        let Some(run) = self.run.take() else { return };
        run.is_killed.store(true, Ordering::Relaxed);
        surroundings.links.set_target(self.index, None);
        self.resume(surroundings);
        self.reconnect_clients();
        run.client_port.close().await;
        // An error means that the core loop has ended already.
        run.member.events.send(WorkerEvent::Stop).ok();
        run.member.core.ended.await.ok();
    }

    /// Stops all threads of the member that do something. Returns the number of the pause.
    pub fn pause(&self, surroundings: &Surroundings) -> u64 {
        let number = self.pause.begin();
        surroundings.links.set_paused(self.index, true);
        self.command_port(PortCommand::Pause(Arc::clone(&self.pause)));
        number
    }

    pub fn resume(&self, surroundings: &Surroundings) {
        surroundings.links.set_paused(self.index, false);
        self.pause.end();
    }

    /// Cuts the member off from its clients, until `reconnect_clients`.
    pub fn cut_clients(&self) {
        self.client_cut.begin();
        self.command_port(PortCommand::Pause(Arc::clone(&self.client_cut)));
    }

    pub fn reconnect_clients(&self) {
        self.client_cut.end();
    }

    pub fn command_port(&self, command: PortCommand) {
        if let Some(run) = &self.run {
            // If the port is closed, there is nothing to do.
            run.client_port.commands.send(command).ok();
        }
    }

    /// Waits until the port has noticed which clients have left.
    pub async fn settle_port(&self) {
        if self.serves_clients() {
            let (done, settled) = tokio::sync::oneshot::channel();
            self.command_port(PortCommand::Settle(done));
            settled.await.ok();
        }
    }

    pub fn serves_clients(&self) -> bool {
        self.is_running() && !self.pause.is_on() && !self.client_cut.is_on()
    }

    pub fn is_running(&self) -> bool {
        self.core_handle().is_some()
    }

    /// `None`: the member is not running.
    pub fn core_handle(&self) -> Option<&CoreHandle> {
        self.run.as_ref().map(|run| &run.member.core_handle).filter(|core_handle| !core_handle.is_stopped())
    }

    /// `None`: the member was killed.
    pub fn metrics(&self) -> Option<&Metrics> {
        self.run.as_ref().map(|run| &run.member.metrics)
    }

    /// Whether the member believes that it leads.
    pub fn leads(&self) -> bool {
        self.is_running() && self.metrics().is_some_and(|metrics| metrics.raft.is_leader.get() == 1)
    }
}
