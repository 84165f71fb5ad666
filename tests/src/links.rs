//! The network between members: a TCP proxy in front of each peer port. Its links can be cut, delayed or left half
//! open.
//!
//! Members connect to each other at the advertised URL, which is the proxy's. Each sends its messages on connections
//! that it opened itself, or on those of the other member while it cannot open one. So a fault in one direction delays
//! messages until the member notices, and a fault in both directions stops them. Which member opened a connection is
//! found by its end of the connection among the open files of the members' processes.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use holdfast_lab_server::relay::{Flow, relay};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

use crate::process::{Server, free_port};

/// The state of an open connection in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";

/// The state of the connections that one member has opened to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    Open,
    /// Nothing is transferred, and the connections stay open, as with an unplugged cable. Data that was sent arrives
    /// when the link is open again.
    Silent,
    /// Requests arrive, but responses do not.
    HalfOpen,
    /// Existing and new connections are closed.
    Refused,
    /// All data is delayed by this time.
    Delayed(Duration),
}

impl LinkState {
    fn requests(&self) -> Flow {
        match self {
            LinkState::Silent => Flow::Held,
            LinkState::Delayed(delay) => Flow::Delayed(*delay),
            LinkState::Open | LinkState::HalfOpen | LinkState::Refused => Flow::Open,
        }
    }

    fn responses(&self) -> Flow {
        if *self == LinkState::HalfOpen { Flow::Held } else { self.requests() }
    }
}

/// The links between all members, by the index of the member that connects, then that of its target.
pub struct Links {
    states: Arc<Vec<Vec<watch::Sender<LinkState>>>>,
}

impl Links {
    /// Places proxies in front of members that have not been started. The proxies end with the runtime.
    pub async fn between(members: &mut [Server]) -> Links {
        let pids = members.iter().map(Server::shared_pid).collect();
        let row = || members.iter().map(|_| watch::Sender::new(LinkState::Open)).collect();
        let states: Arc<Vec<Vec<_>>> = Arc::new(members.iter().map(|_| row()).collect());
        let (sender, accepted) = mpsc::unbounded_channel();
        for (to, member) in members.iter_mut().enumerate() {
            let port = free_port();
            let listener = TcpListener::bind(("127.0.0.1", port)).await.expect("the port was free");
            member.set_proxy_port(port);
            let sender = sender.clone();
            let peer_port = member.peer_port;
            tokio::spawn(async move {
                while let Ok((stream, address)) = listener.accept().await {
                    // This fails only when the runtime ends.
                    sender.send(Accepted { stream, ports: (address.port(), port), to, peer_port }).ok();
                }
            });
        }
        tokio::spawn(assign(accepted, pids, Arc::clone(&states)));
        Links { states }
    }

    /// Sets the state of the link from one member to another.
    pub fn set(&self, from: usize, to: usize, state: LinkState) {
        self.states[from][to].send_replace(state);
    }

    /// Sets the state of the links between a member and all others, in both directions.
    pub fn set_around(&self, member: usize, state: LinkState) {
        for other in (0..self.states.len()).filter(|other| *other != member) {
            self.set(member, other, state);
            self.set(other, member, state);
        }
    }

    pub fn set_all(&self, state: LinkState) {
        self.states.iter().flatten().for_each(|link| {
            link.send_replace(state);
        });
    }
}

/// A connection to a proxy.
struct Accepted {
    stream: TcpStream,
    /// The ports of the dialer and of the proxy.
    ports: (u16, u16),
    /// The index of the member behind the proxy, and its real port.
    to: usize,
    peer_port: u16,
}

/// Assigns connections to their links. The table of all sockets takes long to read, so one reading serves all waiting
/// connections. Otherwise, on a busy machine, members would time out and dial again faster than they are served.
async fn assign(
    mut accepted: mpsc::UnboundedReceiver<Accepted>,
    pids: Vec<Arc<AtomicU32>>,
    states: Arc<Vec<Vec<watch::Sender<LinkState>>>>,
) {
    let mut batch = Vec::new();
    while accepted.recv_many(&mut batch, usize::MAX).await > 0 {
        let pids: Vec<u32> = pids.iter().map(|pid| pid.load(Ordering::Relaxed)).collect();
        let Ok(dialers) = tokio::task::spawn_blocking(move || dialers(&pids)).await else { return };
        for Accepted { stream, ports, to, peer_port } in batch.drain(..) {
            // Connections that do not come from a member are closed. Members handle broken connections themselves.
            if let Some(from) = dialers.get(&ports) {
                tokio::spawn(forward(stream, peer_port, states[*from][to].subscribe()));
            }
        }
    }
}

async fn forward(dialed: TcpStream, port: u16, mut state: watch::Receiver<LinkState>) -> io::Result<()> {
    if *state.borrow() == LinkState::Refused {
        return Ok(());
    }
    let reached = TcpStream::connect(("127.0.0.1", port)).await?;
    let relayed = relay(dialed, reached, state.clone(), LinkState::requests, LinkState::responses);
    tokio::select! {
        biased;
        _ = state.wait_for(|state| *state == LinkState::Refused) => Ok(()),
        ended = relayed => ended,
    }
}

/// The index of the member that owns each connection, by its local and its remote port.
fn dialers(pids: &[u32]) -> BTreeMap<(u16, u16), usize> {
    let mut owners = BTreeMap::new();
    for (member, pid) in pids.iter().enumerate() {
        for file in std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            let target = std::fs::read_link(file.path()).unwrap_or_default();
            let inode = target.to_str().and_then(|target| target.strip_prefix("socket:[")?.strip_suffix(']'));
            owners.extend(inode.map(|inode| (inode.to_owned(), member)));
        }
    }
    let connection = |line: &str| {
        let port = |address: &str| u16::from_str_radix(address.split_once(':')?.1, 16).ok();
        let mut fields = line.split_ascii_whitespace().skip(1);
        let local = fields.next()?;
        let remote = fields.next()?;
        // Most lines are those of closed connections, and the rest of them is not worth parsing.
        fields.next().filter(|state| *state == ESTABLISHED)?;
        Some(((port(local)?, port(remote)?), *owners.get(fields.nth(5)?)?))
    };
    let table = std::fs::read_to_string("/proc/net/tcp").expect("this is Linux");
    table.lines().filter_map(connection).collect()
}
