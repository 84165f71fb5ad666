//! The network between the members of a lab: a TCP proxy for each pair, which can hold everything back.
//!
//! A member connects to others through its own proxies, so it is known which member sends. A link carries the data from
//! one member to another, on the connections of both. Data on a cut link arrives when the link is whole again, as with
//! an unplugged cable.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_member::host::worker;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::relay::{Flow, relay};

/// How long a connection waits for the member that opens it to have started. Before that, a new member only asks the
/// others whether it was started earlier, and in a new cluster none of them can respond.
const SOURCE_TIMEOUT: Duration = Duration::from_millis(5);

/// How long a connection waits for its target. Members that start together thus find each other with their first
/// attempt.
const TARGET_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The address of a member's peer port; `None`: the member is not running.
type Target = watch::Receiver<Option<SocketAddr>>;

/// The links between all members.
pub struct Links {
    /// By the index of the member that connects, then that of its target.
    proxies: Vec<Vec<SocketAddr>>,
    /// In the same order: whether connections are refused.
    closed_ports: Vec<Vec<Arc<AtomicBool>>>,
    targets: Vec<watch::Sender<Option<SocketAddr>>>,
    faults: watch::Sender<LinkFaults>,
    /// The proxies end when this is dropped.
    _running: oneshot::Sender<()>,
}

/// Why links hold data back.
struct LinkFaults {
    /// Sender and receiver.
    cut: BTreeSet<(usize, usize)>,
    is_paused: Vec<bool>,
    without_power: BTreeSet<usize>,
}

impl LinkFaults {
    fn flow(&self, from: usize, to: usize) -> Flow {
        let is_silent = |member: usize| self.is_paused[member] || self.without_power.contains(&member);
        let is_held = self.cut.contains(&(from, to)) || is_silent(from) || is_silent(to);
        if is_held { Flow::Held } else { Flow::Open }
    }
}

impl Links {
    /// Opens the proxies.
    pub fn open(member_count: usize) -> io::Result<Links> {
        let targets: Vec<_> = (0..member_count).map(|_| watch::Sender::new(None)).collect();
        let faults = watch::Sender::new(LinkFaults {
            cut: BTreeSet::new(),
            is_paused: vec![false; member_count],
            without_power: BTreeSet::new(),
        });
        let mut proxies = Vec::new();
        let mut served = Vec::new();
        for (from, source) in targets.iter().enumerate() {
            let mut addresses = Vec::new();
            for (to, target) in targets.iter().enumerate() {
                let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
                listener.set_nonblocking(true)?;
                addresses.push(listener.local_addr()?);
                let proxy = Proxy {
                    source: source.subscribe(),
                    target: target.subscribe(),
                    from,
                    to,
                    faults: faults.subscribe(),
                };
                served.push((listener, proxy));
            }
            proxies.push(addresses);
        }
        let (running, ended) = oneshot::channel();
        worker::start_with_sockets("links", move || async move {
            for (listener, proxy) in served {
                tokio::spawn(serve(listener, proxy));
            }
            // Nothing is sent: the sender is dropped.
            ended.await.ok();
        })?;
        let closed_ports = proxies.iter().map(|row| row.iter().map(|_| Arc::default()).collect()).collect();
        Ok(Links { proxies, closed_ports, targets, faults, _running: running })
    }

    /// The proxies through which a member reaches all others, by the index of the target.
    pub fn proxies(&self, from: usize) -> &[SocketAddr] {
        &self.proxies[from]
    }

    pub fn closed_ports(&self, from: usize) -> &[Arc<AtomicBool>] {
        &self.closed_ports[from]
    }

    /// Refuses new connections to a member until it starts again, as its host would. No refusal passes a cut link.
    pub fn close_port(&self, member: usize) {
        let cut = &self.faults.borrow().cut;
        for (other, row) in self.closed_ports.iter().enumerate() {
            let is_cut = cut.contains(&(other, member)) || cut.contains(&(member, other));
            row[member].store(!is_cut, Ordering::Relaxed);
        }
    }

    /// Hides the end of a member's connections from the others until it starts again.
    pub fn cut_power(&self, member: usize) {
        self.faults.send_if_modified(|faults| faults.without_power.insert(member));
    }

    pub fn open_port(&self, member: usize) {
        self.faults.send_if_modified(|faults| faults.without_power.remove(&member));
        self.closed_ports.iter().for_each(|row| row[member].store(false, Ordering::Relaxed));
    }

    /// Sets where a member listens. Connections to its previous address are closed.
    pub fn set_target(&self, member: usize, address: Option<SocketAddr>) {
        self.targets[member].send_replace(address);
    }

    /// Cuts the links from one member to another.
    pub fn cut(&self, links: impl IntoIterator<Item = (usize, usize)>) {
        self.faults.send_modify(|faults| faults.cut.extend(links));
    }

    /// Repairs these links.
    pub fn repair(&self, links: &[(usize, usize)]) {
        self.faults.send_modify(|faults| faults.cut.retain(|link| !links.contains(link)));
    }

    pub fn heal(&self) {
        self.faults.send_modify(|faults| faults.cut.clear());
    }

    /// Whether the links between a member and all others are cut.
    pub fn is_isolated(&self, member: usize) -> bool {
        let faults = self.faults.borrow();
        let mut others = (0..self.targets.len()).filter(|other| *other != member).peekable();
        others.peek().is_some() && others.all(|other| faults.cut.contains(&(member, other)))
    }

    /// Whether the links between two members are whole in both directions.
    pub fn connects(&self, one: usize, other: usize) -> bool {
        let faults = self.faults.borrow();
        faults.flow(one, other) == Flow::Open && faults.flow(other, one) == Flow::Open
    }

    /// Holds back everything that a paused member would send or receive.
    pub fn set_paused(&self, member: usize, is_paused: bool) {
        self.faults.send_modify(|faults| faults.is_paused[member] = is_paused);
    }
}

/// The proxy of one member for its connections to another.
#[derive(Clone)]
struct Proxy {
    /// The indexes of the two members.
    from: usize,
    to: usize,
    source: Target,
    target: Target,
    faults: watch::Receiver<LinkFaults>,
}

async fn serve(listener: std::net::TcpListener, proxy: Proxy) {
    let listener = TcpListener::from_std(listener).expect("the socket is in non-blocking mode");
    loop {
        match listener.accept().await {
            Ok((connection, _)) => {
                let proxy = proxy.clone();
                // Members handle broken connections themselves.
                tokio::spawn(async move { proxy.forward(connection).await.ok() });
            }
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

impl Proxy {
    /// Forwards a connection until one side closes it or the target ends.
    async fn forward(mut self, dialed: TcpStream) -> io::Result<()> {
        if address_within(SOURCE_TIMEOUT, self.source).await.is_none() {
            return Ok(());
        }
        let Some(address) = address_within(TARGET_TIMEOUT, self.target.clone()).await else { return Ok(()) };
        let reached = TcpStream::connect(address).await?;
        let Proxy { from, to, .. } = self;
        let relayed = relay(
            dialed,
            reached,
            self.faults.clone(),
            |faults| faults.flow(from, to),
            |faults| faults.flow(to, from),
        );
        let end_of_target = async {
            self.target.wait_for(|current| *current != Some(address)).await.ok();
            self.faults.wait_for(|faults| faults.flow(to, from) == Flow::Open).await.ok();
        };
        tokio::select! {
            biased;
            () = end_of_target => Ok(()),
            ended = relayed => ended,
        }
    }
}

/// The address of a member; `None`: it does not start in time.
async fn address_within(time_limit: Duration, mut member: Target) -> Option<SocketAddr> {
    let started = timeout(time_limit, member.wait_for(Option::is_some)).await;
    *started.ok()?.ok()?
}
