//! Reads the data directory, and starts its member or the one that replaces it.

use std::sync::Arc;

use holdfast_api::proto::holdfast::v1::Vacancy;
use holdfast_core::BootError;
use holdfast_core::boundary::Limits;
use holdfast_core::storage::wal::LayoutConfig;
use holdfast_net::host_facts::Expiries;
use holdfast_net::journal::{Journal, JournalOwner};
use holdfast_net::peer::REMOVED;
use holdfast_net::tokens::SignedTokens;
use tracing::{info, warn};

use super::error::ServeError;
use super::repair::{self, Repair};
use super::{Ports, SYSCALL_LOG, fit};
use crate::config::ServerConfig;
use crate::disk::RealDisk;
use crate::disk::data_dir::{DataDir, log_directory};
use crate::disk::durable::FlushMethod;
use crate::disk::syscall_log::SyscallLog;
use crate::host::open_files::ConnectionLimits;
use crate::host::{Progress, resident};
use crate::http::ports::Port;
use crate::journal::{self, JournalWriter};
use crate::logs::announce::announce;
use crate::member::boot::{self, StartError, Stored};
use crate::member::clock::HostClock;
use crate::member::run::{Host, StartedMember, start_from};
use crate::peers::listener::PeerListener;
use crate::tls::ports::Secured;

/// What the start of a member needs.
pub(super) struct Start<'a> {
    pub config: &'a ServerConfig,
    pub ports: &'a Ports,
    pub connection_limits: &'a ConnectionLimits,
    pub tokens: Option<Arc<dyn SignedTokens>>,
    pub progress: Progress,
    /// Whether the memory of the process is measured, as that of the member.
    pub is_whole_process: bool,
}

/// A data directory whose contents have been accepted.
struct Accepted {
    directory: DataDir,
    /// It lacks a peer port and a journal, which need changes in the data directory.
    host: Host<RealDisk>,
    limits: Limits,
    /// `None`: the member was removed from its cluster.
    stored: Option<Stored>,
}

/// A member that runs.
pub(super) struct Started<'d> {
    pub directory: &'d DataDir,
    pub member: StartedMember,
    pub journal: Journal,
    pub expiries: Expiries,
}

impl Start<'_> {
    /// Reads the data directory and starts the member. The data is changed only after it has been accepted, or its
    /// member has been removed. `None`: the member was removed, and no other takes its place.
    ///
    /// `locked` receives the directory before the first worker starts.
    pub async fn run<'d>(
        self,
        secured: &mut Secured,
        peer_ports: Vec<Port>,
        locked: &'d mut Option<DataDir>,
    ) -> Result<Option<Started<'d>>, ServeError> {
        let config = self.config;
        let accepted = match self.inspect().and_then(|directory| self.read(directory)) {
            Ok(Accepted { stored: None, .. }) if config.cluster.members_file.is_none() => return Ok(None),
            Ok(mut accepted) => {
                accepted.directory.prepare()?;
                Ok(accepted)
            }
            Err(refusal) => Err(Repair::plan(config, refusal)?),
        };

        let expiries = secured.complete(&config.security, &config.listen, &config.storage.data_dir)?;
        let peer_listener = new_peer_listener(config, peer_ports, secured);
        let vacancy = match accepted {
            Ok(accepted) if config.cluster.members_file.is_none() => {
                return self.start_member(accepted, peer_listener, expiries, locked).await;
            }
            Ok(_) => Vacancy::NotAdmitted,
            Err(_) => Vacancy::BeingReplaced,
        };

        let start = async {
            let repair = match accepted {
                Ok(accepted) => return self.start_member(accepted, peer_listener, expiries, locked).await,
                Err(repair) => repair,
            };
            let empty = repair.remove_member(&peer_listener).await?;
            // A directory without a log is refused before its start is watched.
            if self.is_whole_process {
                resident::measure();
            }
            self.start_member(self.read(empty)?, peer_listener, expiries, locked).await
        };
        tokio::select! {
            biased;
            started = start => started,
            failed = repair::stand_in(vacancy, self.ports, secured, self.connection_limits) => {
                let Err(error) = failed;
                Err(ServeError::Thread(error))
            }
        }
    }

    fn inspect(&self) -> Result<DataDir, ServeError> {
        let storage = &self.config.storage;
        let directory = DataDir::inspect(&storage.data_dir, storage.wal_dir.as_deref())?;
        if self.is_whole_process {
            fit::watch_start(&self.config.memory, &directory).map_err(ServeError::Thread)?;
        }
        Ok(directory)
    }

    fn read(&self, mut directory: DataDir) -> Result<Accepted, ServeError> {
        let disk = open_disk(self.config, &mut directory)?;
        let (layout, limits) = sizes(&disk);
        let limits = self.config.memory.fit_log(limits);
        let host = Host {
            disk,
            clock: HostClock::system(),
            peer_listener: PeerListener::default(),
            layout,
            seed: rand::random(),
            tokens: self.tokens.clone(),
            journal: JournalWriter::default(),
            progress: self.progress.clone(),
        };

        let stored = read_data(self.config, &directory, &host, &limits)?;
        Ok(Accepted { directory, host, limits, stored })
    }

    async fn start_member<'d>(
        &self,
        mut accepted: Accepted,
        peer_listener: PeerListener,
        expiries: Expiries,
        locked: &'d mut Option<DataDir>,
    ) -> Result<Option<Started<'d>>, ServeError> {
        let config = self.config;
        if let Some(found) = accepted.stored.take() {
            accepted.stored = found.unless_removed(&config.cluster, &peer_listener.transport).await;
        }
        if accepted.stored.is_none() {
            // The host joins again as a new member.
            accepted.directory.set_aside()?;
            accepted = self.read(accepted.directory)?;
        }

        let Accepted { directory, host, limits, stored: Some(stored) } = accepted else {
            return Ok(None);
        };
        let directory = locked.insert(directory);
        let (writer, journal) = open_journal(config, directory)?;
        match start_from(config, limits, Host { peer_listener, journal: writer, ..host }, stored).await {
            // An earlier start has stored nothing but an id that the cluster does not have.
            Err(StartError::Boot(BootError::BootstrapChanged { .. }))
                if config.cluster.members_file.is_some() =>
            {
                directory.set_aside()?;
                Ok(None)
            }
            started => Ok(Some(Started { member: started?, journal, directory, expiries })),
        }
    }
}

/// `None`: the data shows that the member was removed from its cluster.
fn read_data(
    config: &ServerConfig,
    directory: &DataDir,
    host: &Host<RealDisk>,
    limits: &Limits,
) -> Result<Option<Stored>, ServeError> {
    let storage = &config.storage;
    let past_size = journal::read_size(&directory.member);
    match boot::read(config, host, limits, past_size) {
        Ok(stored) => {
            // The threads that start next would settle in what the reading has freed.
            crate::host::memory::collect(true);
            Ok(Some(stored))
        }
        Err(StartError::Boot(removed @ BootError::Removed { .. })) => {
            warn!(error = REMOVED, detail = %removed, "server error");
            Ok(None)
        }
        Err(error) => Err(ServeError::Data {
            error: Box::new(error),
            data_dir: storage.data_dir.clone(),
            log: storage.wal_dir.clone().unwrap_or_else(|| log_directory(&storage.data_dir)),
        }),
    }
}

fn log_peers_served(ports: &[Port]) {
    for port in ports {
        info!(address = port.address.clone(), "serving peer traffic");
    }
}

fn new_peer_listener(config: &ServerConfig, ports: Vec<Port>, secured: &Secured) -> PeerListener {
    log_peers_served(&ports);
    let listeners = ports.into_iter().map(|port| port.into_bound(secured.peers.as_ref())).collect();
    let transport = secured.transport.clone().from_address(config.machine.local_address);
    PeerListener { listeners, transport }
}

/// Opens the files that the member writes in addition to its data: the journal, unless it is disabled, and the size of
/// the database. The member can run without them.
fn open_journal(config: &ServerConfig, directory: &DataDir) -> Result<(JournalWriter, Journal), ServeError> {
    if !config.storage.local_journal {
        let writer =
            JournalWriter::default().with_size_writer(&directory.member).map_err(ServeError::Thread)?;
        return Ok((writer, Journal::default()));
    }
    let client_urls = config.cluster.advertise_client_urls.iter().map(ToString::to_string).collect();
    let owner = JournalOwner { name: config.cluster.name.clone(), client_urls };
    let started = journal::start(&directory.member, config.monitoring.warning_unary_request_duration, owner);
    let (writer, journal) = started.map_err(ServeError::Thread)?;
    Ok((writer.with_size_writer(&directory.member).map_err(ServeError::Thread)?, journal))
}

/// Opens the disk. A directory without a log is created, and one with a log is not changed.
fn open_disk(config: &ServerConfig, directory: &mut DataDir) -> Result<RealDisk, ServeError> {
    let is_initialized = directory.newest_segment.is_some();
    if !is_initialized {
        directory.prepare()?;
    }
    let flush_method = match &directory.newest_segment {
        _ if config.storage.unsafe_no_fsync => FlushMethod::Never,
        Some(segment) => FlushMethod::probe_segment(segment),
        None => FlushMethod::probe(&directory.wal)
            .map_err(|error| ServeError::NotWritable { directory: directory.wal.clone(), error })?,
    };
    let disk = RealDisk::new(&directory.member, flush_method).with_log(&directory.wal);
    announce(config, is_initialized, &format!("{flush_method:?}"));
    match std::env::var_os(SYSCALL_LOG) {
        Some(path) => {
            warn!(?path, "every byte that is written to the data directory is also recorded in this file");
            let syscall_log = SyscallLog::open(path.as_ref())
                .map_err(|error| ServeError::SyscallLog { path: path.into(), error })?;
            Ok(disk.with_syscall_log(syscall_log))
        }
        None => Ok(disk),
    }
}

/// Sizes of log segments, and limits. If system calls are recorded, the sizes are small, so that a short test covers
/// new segments, reclaimed ones and checkpoints.
fn sizes(disk: &RealDisk) -> (LayoutConfig, Limits) {
    if !disk.has_syscall_log() {
        return (LayoutConfig::default(), Limits::default());
    }
    let layout = LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, spares_max: 1 };
    (layout, Limits { checkpoint_log_bytes_min: 512 << 10, ..Limits::default() })
}
