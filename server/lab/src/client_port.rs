//! The client port of one member, on a thread of its own: its connections can be closed, and it can be paused.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::tls::Remote;
use holdfast_member::config::ServerConfig;
use holdfast_member::http::grpc_count::CountCalls;
use holdfast_member::http::ports::{Port, plain_http};
use holdfast_member::http::{Endpoints, ReportedVersions, Surface};
use holdfast_member::metrics::Metrics;
use holdfast_net::backup::Snapshots;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::gateway::{Access, Gateway};
use holdfast_net::journal::Journal;
use holdfast_net::listen::{Bound, HttpRouter, PlainHttp, PortSecurity, SocketOptions, serve, whole_body};
use holdfast_net::service::LeaseUse;
use http::{HeaderValue, header};
use tokio::sync::{mpsc, oneshot};
use tower_layer::Layer;

use super::NOTICE;
use super::clock::Pause;
use super::holders::{Connections, LeaseHolders};
use super::requests::{Observed, Requests};

/// The end of a connection passes through a few tasks, and each round lets all of them run.
const SETTLE_ROUNDS: usize = 10;

/// What a port does besides serving.
#[derive(Debug)]
pub enum PortCommand {
    /// Closes all connections without a message. Clients can connect again at once.
    CloseConnections,
    /// Blocks the thread, and with it all connections, until this pause has ended.
    Pause(Arc<Pause>),
    /// Drops the sender when the port has read what clients have sent so far.
    Settle(oneshot::Sender<()>),
    /// Closes the port and all connections.
    Close,
}

/// Everything that the port serves.
pub struct Served {
    pub config: ServerConfig,
    pub core_handle: CoreHandle,
    pub metrics: Metrics,
    pub journal: Journal,
    pub requests: Arc<Requests>,
    pub holders: Arc<LeaseHolders>,
    /// The index of the member.
    pub member: usize,
    /// Resolves when the member can serve clients.
    pub published: oneshot::Receiver<()>,
}

/// An open client port.
pub struct ClientPort {
    pub commands: mpsc::UnboundedSender<PortCommand>,
    /// Resolves when the port serves clients.
    pub ready: Option<oneshot::Receiver<()>>,
    ended: oneshot::Receiver<()>,
}

impl ClientPort {
    /// Serves `port` as soon as the member has published itself.
    /// Errors: the system cannot start a thread.
    pub fn open(port: Port, served: Served) -> io::Result<ClientPort> {
        let (commands, received) = mpsc::unbounded_channel();
        let ((ready_sender, ready), (end, ended)) = (oneshot::channel(), oneshot::channel());
        let own_commands = commands.clone();
        std::thread::Builder::new().name("clients".to_owned()).spawn(move || {
            let (bound, _) = port.into_bound(None);
            if let Err(error) = run(&bound, served, &own_commands, received, ready_sender) {
                tracing::error!(%error, "cannot serve clients");
            }
            drop(bound);
            // The receiver is gone if no caller waits.
            end.send(()).ok();
        })?;
        Ok(ClientPort { commands, ready: Some(ready), ended })
    }

    /// Closes the port and all connections, without a message to the clients.
    pub async fn close(self) {
        // An error means that the thread has ended already.
        self.commands.send(PortCommand::Close).ok();
        self.ended.await.ok();
    }
}

/// Serves until `PortCommand::Close`. Each runtime is dropped with all of its connections.
fn run(
    bound: &Bound,
    mut served: Served,
    own_commands: &mpsc::UnboundedSender<PortCommand>,
    mut commands: mpsc::UnboundedReceiver<PortCommand>,
    ready: oneshot::Sender<()>,
) -> io::Result<()> {
    let plain = plain(&served);
    let counts =
        CountCalls::new(&served.metrics.grpc, served.config.monitoring.warning_unary_request_duration);
    let access = Access {
        origins: served.config.clients.cors.clone(),
        hosts: served.config.clients.host_whitelist.clone(),
    };
    let gateway = Gateway::new((), access, served.config.clients.enable_grpc_gateway, &served.core_handle);
    // Snapshots are written to files without a name, which disappear with the process.
    let snapshots = Snapshots::new(std::env::temp_dir());
    let mut ready = Some(ready);
    loop {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let command: io::Result<PortCommand> = runtime.block_on(async {
            if ready.is_some() {
                tokio::select! {
                    biased;
                    published = &mut served.published => if published.is_err() { return Ok(PortCommand::Close) },
                    command = next(&mut commands) => return Ok(command),
                }
            }
            let connections = Arc::new(Connections::new(served.member));
            let (witness, uses) = mpsc::unbounded_channel();
            let (disconnections, left) = mpsc::unbounded_channel();
            tokio::spawn(follow_holders(Arc::clone(&served.holders), Arc::clone(&connections), uses, left));
            let gate = Arc::clone(&served.requests.gate);
            let router = HttpRouter::new(
                &served.core_handle.with_batcher().with_lease_witness(witness).with_session_gate(gate),
                &snapshots,
                &served.journal,
                Arc::clone(&plain),
            );
            let services = Observed {
                services: gateway.with_services(counts.layer(router)),
                requests: Arc::clone(&served.requests),
                connections,
                port: own_commands.clone(),
            };
            let streams_max = served.config.clients.max_concurrent_streams;
            let options =
                SocketOptions { streams_max, disconnections: Some(disconnections), ..SocketOptions::default() };
            let listener = bound.try_clone()?.open()?;
            if let Some(ready) = ready.take() {
                // The receiver is gone if no caller waits.
                ready.send(()).ok();
            }
            tokio::select! {
                biased;
                command = next(&mut commands) => Ok(command),
                () = serve(listener, PortSecurity::Plain, services, options, std::future::pending()) => {
                    Ok(PortCommand::Close)
                }
            }
        });
        if let PortCommand::Close = command? {
            return Ok(());
        }
    }
}

/// Records which clients use leases, and which disconnect.
async fn follow_holders(
    holders: Arc<LeaseHolders>,
    connections: Arc<Connections>,
    mut uses: mpsc::UnboundedReceiver<LeaseUse>,
    mut left: mpsc::UnboundedReceiver<Remote>,
) {
    loop {
        tokio::select! {
            biased;
            Some(lease_use) = uses.recv() => holders.record(lease_use, &connections),
            Some(Remote::Tcp(address)) = left.recv() => connections.remove(address),
            else => return,
        }
    }
}

/// Waits for a command that ends the connections.
async fn next(commands: &mut mpsc::UnboundedReceiver<PortCommand>) -> PortCommand {
    loop {
        match commands.recv().await {
            Some(PortCommand::Pause(pause)) => pause.wait_for_end(),
            Some(PortCommand::Settle(done)) => {
                for _ in 0..SETTLE_ROUNDS {
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
                drop(done);
            }
            Some(command) => return command,
            None => return PortCommand::Close,
        }
    }
}

/// The HTTP endpoints of a server, of which `/version` also says that this is a lab.
fn plain(served: &Served) -> PlainHttp {
    let Served { config, core_handle, metrics, .. } = served;
    let endpoints = Endpoints::new(
        core_handle.clone(),
        metrics.clone(),
        ReportedVersions::of_cluster(),
        config.raft.request_timeout(),
    );
    let versions = endpoints.clone();
    let others = plain_http(endpoints, Surface::Client);
    Arc::new(move |request| {
        if request.uri().path() != "/version" || request.method() != http::Method::GET {
            return others(request);
        }
        let endpoints = versions.clone();
        Box::pin(async move {
            let version = endpoints.respond(Surface::Client, "GET", "/version", "").await;
            let mut fields: serde_json::Value =
                serde_json::from_slice(&version.body).expect("the endpoint returns JSON");
            fields["lab"] = NOTICE.into();
            let mut response = http::Response::new(whole_body(fields.to_string().into()));
            let json = HeaderValue::from_static(version.content_type);
            response.headers_mut().insert(header::CONTENT_TYPE, json);
            response
        })
    })
}
