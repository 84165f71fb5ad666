//! Runs a member on this machine: opens its directory, serves its ports, and shuts it down.

mod error;
mod fit;
mod from_etcd;
mod majority;
mod repair;
mod replacement;
mod setup;
mod start;
mod supervisor;
mod traces;
mod waiting;

use std::io::{self, Write};
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::proto::holdfast::v1::Vacancy;
use holdfast_api::tls::Acceptor;
use holdfast_core::request::Request;
use holdfast_net::backup::Snapshots;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::gateway::{Access, Gateway};
use holdfast_net::journal::Journal;
use holdfast_net::listen::{HttpRouter, PlainHttp, SocketOptions};
use tokio::sync::oneshot::error::RecvError;
use tokio::sync::{oneshot, watch};
use tower_layer::Layer;
use tracing::{error, info, warn};

pub(crate) use self::error::ServeError;
use self::setup::Ports;
pub(crate) use self::setup::Setup;
use self::start::{Start, Started};
use self::supervisor::Process;
pub(crate) use self::supervisor::Supervisor;
use self::traces::Traces;
use crate::config::{ClientSettings, ServerConfig};
use crate::disk::data_dir::DataDir;
use crate::event::WorkerEvent;
use crate::host::Progress;
use crate::host::memory;
use crate::host::open_files::ConnectionLimits;
use crate::host::supervisor::{Ending, warn_of_passed_sockets};
use crate::http::grpc_count::CountCalls;
use crate::http::header_trace::Traced;
use crate::http::ports::{Port, PortOptions, SocketFile, no_plain_http, plain_http, serve_all, thread_count};
use crate::http::{Endpoints, ReportedVersions, Surface};
use crate::logs;
use crate::logs::announce;
use crate::member::core_loop::ExitReason;
use crate::member::run::StartedMember;
use crate::tls::ports::Secured;

/// Limit for the time that calls in flight have to complete after a signal. Then the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Environment variable with the path of a file to which all system calls on the data directory are recorded, for tests
/// of power loss.
const SYSCALL_LOG: &str = "HOLDFAST_DISK_TAPE";

/// Timeout for writing the last watermark at a shutdown.
const WATERMARK_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the member until it receives a signal or fails. After a signal, the process ends here.
pub fn run(mut config: ServerConfig) -> ExitCode {
    if let Err(why) = logs::init(&config.logs) {
        // If standard error is closed, the process must still exit with its code instead of a panic.
        writeln!(io::stderr(), "{why}").ok();
        return ExitCode::FAILURE;
    }
    announce::remarks(&config.remarks);
    memory::apply_limit(&mut config.memory);
    warn_of_passed_sockets();
    if config.machine.is_memory_locked
        && let Err(why) = memory::lock()
    {
        error!(target: logs::FATAL, "{why}");
        return ExitCode::FAILURE;
    }
    let mut locked = None;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = match runtime {
        Ok(runtime) => {
            // This thread reads the data.
            memory::pass_empty_pages(&runtime);
            runtime.block_on(serve_as_process(&config, &mut locked))
        }
        Err(error) => Err(ServeError::Runtime(error)),
    };
    logs::report_suppressed();
    match served {
        Ok(ending) => ending.exit(),
        Err(why) => {
            error!(target: logs::FATAL, error = %why, "the server cannot continue");
            ExitCode::FAILURE
        }
    }
}

/// Returns the signal that ended the member.
async fn serve_as_process(config: &ServerConfig, locked: &mut Option<DataDir>) -> Result<Ending, ServeError> {
    let progress = Progress::default();
    let mut process = Process::new(&progress)?;
    serve(config, Setup::new(config)?, progress, &mut process, locked).await
}

/// Runs a member until its supervisor stops it, or it ends by itself.
///
/// `locked` receives the data directory. Workers may still write there after this has returned, or failed, so the
/// caller keeps it until they have ended.
pub(crate) async fn serve<S: Supervisor>(
    config: &ServerConfig,
    setup: Setup,
    progress: Progress,
    supervisor: &mut S,
    locked: &mut Option<DataDir>,
) -> Result<Ending, ServeError> {
    let Setup { ports, mut peer_ports, connection_limits, mut secured, tokens } = setup;
    let _peer_files: Vec<SocketFile> = peer_ports.iter_mut().filter_map(Port::take_file).collect();

    supervisor.on_reading();
    DataDir::finish_setting_aside(&config.storage.data_dir)?;
    from_etcd::convert(config, &progress).await?;
    let config = &*replacement::prepare(config)?;
    let start = Start {
        config,
        ports: &ports,
        connection_limits: &connection_limits,
        tokens,
        progress,
        is_whole_process: S::IS_WHOLE_PROCESS,
    };
    let started = tokio::select! {
        biased;
        ending = supervisor.next_stop() => return Ok(ending),
        started = start.run(&mut secured, peer_ports, locked) => started?,
    };
    let Some(Started { mut member, journal, directory, expiries }) = started else {
        return Ok(Ending::Removed);
    };

    member.core_handle.host_facts().expiries = expiries;
    member.metrics.register_replacements(directory.repair_count());
    let snapshots = Snapshots::new(directory.member.clone());
    supervisor.on_started(&member);

    let traces = Traces::start(config).map_err(ServeError::Thread)?;
    let context = ServeContext {
        config,
        connection_limits,
        snapshots,
        journal,
        traces,
        stop: watch::Sender::new(false),
    };
    let serving = match context.open_ports(&mut member, &ports, &secured, supervisor).await? {
        ControlFlow::Continue(serving) => serving,
        ControlFlow::Break(ending) => return Ok(ending),
    };

    log_served(&ports.clients, &ports.http);
    supervisor.on_ready(config, &member);
    let ending = tokio::select! {
        biased;
        ending = supervisor.next_stop() => ending,
        ended = &mut member.core.ended => return exit_result(ended),
    };

    supervisor.on_stopping();
    info!(name = config.cluster.name, "closing etcd server");
    hand_over(&member, config.raft.election_timeout).await;
    // While any handle of a port is open, the kernel accepts connections, which would wait until the member ends.
    drop(ports);
    shut_down(&mut member, &context.stop, serving).await;
    if let Some(traces) = context.traces {
        traces.flush().await;
    }
    info!(name = config.cluster.name, "closed etcd server");
    Ok(ending)
}

/// Logs what each port serves.
fn log_served(client_ports: &[Port], http_ports: &[Port]) {
    let traffic = if http_ports.is_empty() { "grpc+http" } else { "grpc" };
    let each = client_ports.iter().map(|port| (port, traffic));
    for (port, traffic) in each.chain(http_ports.iter().map(|port| (port, "http"))) {
        let address = port.address.clone();
        info!(address, "ready to serve client requests");
        if port.is_plain {
            info!(traffic, address, "serving client traffic insecurely; this is strongly discouraged!");
        }
        if port.is_secure {
            info!(traffic, address, "serving client traffic securely");
        }
    }
}

/// Transfers the leadership if this member is the leader, so that writes continue without an election. Clients are
/// served meanwhile. Raft abandons a transfer after an election timeout, and a second voter then gets as much time.
async fn hand_over(member: &StartedMember, election_timeout: Duration) {
    let timeout = 2 * election_timeout;
    let call = member.core_handle.call_as_root(Request::HandOver);
    let (error, detail) = match tokio::time::timeout(timeout, call).await {
        // A follower or the only member of a cluster has nothing to transfer, and returns this too.
        Ok(Ok(_)) => return,
        Ok(Err(status)) => (status.to_string(), "leadership was not handed over"),
        Err(elapsed) => (elapsed.to_string(), "leadership was not handed over in time"),
    };
    warn!(error, detail, "leadership transfer failed");
}

/// Closes the ports, waits for calls in flight, and stops the member.
async fn shut_down(
    member: &mut StartedMember,
    stop: &watch::Sender<bool>,
    serving: Vec<oneshot::Receiver<()>>,
) {
    stop.send_replace(true);
    // Watches and keep-alives would otherwise continue until the timeout, and their clients would not switch to another
    // member.
    member.core_handle.close();
    let mut drained = std::pin::pin!(futures_util::future::join_all(serving));
    let in_time = tokio::time::timeout(DRAIN_TIMEOUT, &mut drained).await.is_ok();
    // An error means that the core loop has ended already.
    member.events.send(WorkerEvent::Stop).ok();
    (&mut member.core.ended).await.ok();
    // If the disk hangs, the earlier watermark stays.
    tokio::time::timeout(WATERMARK_TIMEOUT, &mut member.watermark.ended).await.ok();
    if !in_time {
        drained.await;
    }
}

/// Converts the result of the core loop. Removal from the cluster counts as a normal end (etcd exits with 0),
/// everything else as a failure.
fn exit_result(ended: Result<Result<(), ExitReason>, RecvError>) -> Result<Ending, ServeError> {
    match ended {
        Ok(Ok(())) => Err(ServeError::Stopped),
        Ok(Err(removed @ ExitReason::Removed)) => {
            warn!(error = %removed, "server error");
            Ok(Ending::Removed)
        }
        Ok(Err(reason)) => Err(ServeError::Failed(reason)),
        Err(_) => Err(ServeError::Panicked),
    }
}

/// Creates the JSON gateway, which handles plain HTTP before the services. All threads share it, but each has its own
/// services.
fn gateway(
    clients: &ClientSettings,
    core_handle: &CoreHandle,
    new_gateway: fn((), Access, bool, &CoreHandle) -> Gateway<()>,
) -> Gateway<()> {
    let access = Access { origins: clients.cors.clone(), hosts: clients.host_whitelist.clone() };
    new_gateway((), access, clients.enable_grpc_gateway, core_handle)
}

/// Everything that the ports of a member need in addition to the member itself.
struct ServeContext<'a> {
    config: &'a ServerConfig,
    connection_limits: ConnectionLimits,
    snapshots: Snapshots,
    journal: Journal,
    traces: Option<Traces>,
    stop: watch::Sender<bool>,
}

impl ServeContext<'_> {
    /// Serves all ports, and waits until the member has published its name and client URLs through the log. Clients
    /// reach its data only after that. Returns the ends of the ports' threads, or why the member ends first.
    async fn open_ports(
        &self,
        member: &mut StartedMember,
        ports: &Ports,
        secured: &Secured,
        supervisor: &mut impl Supervisor,
    ) -> Result<ControlFlow<Ending, Vec<oneshot::Receiver<()>>>, ServeError> {
        member.core_handle.set_starting(true);
        let mut serving = self.serve(member, &ports.metrics, Surface::Metrics, secured.metrics.clone())?;
        announce::serving(self.config, member.identity.member_id);

        let mut are_open = false;
        while member.core_handle.is_starting() {
            tokio::select! {
                biased;
                ending = supervisor.next_stop() => return Ok(ControlFlow::Break(ending)),
                ended = &mut member.core.ended => return exit_result(ended).map(ControlFlow::Break),
                // If the sender is dropped, the core loop is ending and its result contains the reason.
                Ok(()) = &mut member.published, if !member.published.is_terminated() => {
                    replacement::complete(self.config);
                    member.core_handle.set_starting(false);
                }
                () = member.core_handle.stopped(), if self.config.cluster.members_file.is_some() => {
                    return self.await_removal(member, ports, secured, supervisor).await.map(ControlFlow::Break);
                }
                () = waiting::until_overdue(&member.metrics, self.config.raft.election_timeout), if !are_open => {
                    if member.core_handle.is_stopped() {
                        continue;
                    }
                    warn!("this member has found no leader; it reports its status, but serves no keys yet");
                }
            }

            if !std::mem::replace(&mut are_open, true) {
                for (ports, surface) in
                    [(&ports.clients, Surface::Client), (&ports.http, Surface::ClientHttp)]
                {
                    serving.extend(self.serve(member, ports, surface, secured.clients.clone())?);
                }
            }
        }
        Ok(ControlFlow::Continue(serving))
    }

    /// Responds in place of a node that has stopped with outdated data, until the cluster has removed its member.
    async fn await_removal(
        &self,
        member: &mut StartedMember,
        ports: &Ports,
        secured: &Secured,
        supervisor: &mut impl Supervisor,
    ) -> Result<Ending, ServeError> {
        self.stop.send_replace(true);
        tokio::select! {
            biased;
            ending = supervisor.next_stop() => Ok(ending),
            ended = &mut member.core.ended => exit_result(ended),
            failed = repair::stand_in(Vacancy::NotAdmitted, ports, secured, &self.connection_limits) => {
                let Err(error) = failed;
                Err(ServeError::Thread(error))
            }
        }
    }

    /// Starts to serve ports of the same kind.
    fn serve(
        &self,
        member: &StartedMember,
        ports: &[Port],
        surface: Surface,
        acceptor: Option<Arc<Acceptor>>,
    ) -> Result<Vec<oneshot::Receiver<()>>, ServeError> {
        let config = self.config;
        let core_handle = member.core_handle.clone();
        let metrics = member.metrics.clone();
        let endpoints = Endpoints::new(
            core_handle,
            metrics,
            ReportedVersions::of_cluster(),
            config.raft.request_timeout(),
        );
        let plain = plain_http(endpoints, surface);
        let connection_limit = if surface == Surface::Metrics {
            self.connection_limits.metrics.clone()
        } else {
            self.connection_limits.clients.with_memory(member.core_handle.connection_memory())
        };
        let options = SocketOptions {
            connection_limit,
            streams_max: config.clients.max_concurrent_streams,
            keepalive_interval: config.clients.grpc_keepalive_interval,
            keepalive_timeout: config.clients.grpc_keepalive_timeout,
            ..SocketOptions::default()
        };
        let has_http_ports = !config.listen.client_http_urls.is_empty();
        let threads = match surface {
            _ if ports.is_empty() => 0,
            Surface::Client => thread_count(),
            Surface::ClientHttp | Surface::Metrics => 1,
        };
        let port_options = PortOptions { options, acceptor, threads };
        let closed = self.stop.subscribe();
        let counts = CountCalls::new(&member.metrics.grpc, config.monitoring.warning_unary_request_duration);
        // Requests that arrive on the same thread are passed to the node together.
        let services = |plain: &PlainHttp| {
            let core_handle = member.core_handle.with_batcher();
            let router = HttpRouter::new(&core_handle, &self.snapshots, &self.journal, Arc::clone(plain));
            counts.layer(router.with_tracer(self.traces.as_ref().map(|traces| traces.tracer.clone())))
        };
        let served = match surface {
            Surface::Client if has_http_ports => {
                serve_all(ports, || Traced::new(services(&no_plain_http())), &port_options, &closed)
            }
            Surface::Client => {
                let gateway = gateway(&config.clients, &member.core_handle, Gateway::new);
                serve_all(
                    ports,
                    || Traced::new(gateway.with_services(services(&plain))),
                    &port_options,
                    &closed,
                )
            }
            Surface::ClientHttp => {
                let gateway = gateway(&config.clients, &member.core_handle, Gateway::plain_only);
                serve_all(ports, || gateway.with_services(services(&plain)), &port_options, &closed)
            }
            Surface::Metrics => {
                let router = counts.layer(HttpRouter::plain_only(plain));
                serve_all(ports, || router.clone(), &port_options, &closed)
            }
        };
        served.map_err(ServeError::Thread)
    }
}
