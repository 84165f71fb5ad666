//! The network between the members of a lab: a TCP proxy for each pair, which can hold everything back.
//!
//! A member connects to others through its own proxies, so it is known which member sends. A link carries the data from
//! one member to another, on the connections of both. Data on a cut link arrives when the link is whole again, as with an
//! unplugged cable.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::member::worker;

/// Limit for the bytes that are read from a connection at once.
const CHUNK_BYTES: usize = 64 << 10;

/// How long a connection waits for the member that opens it to have started. Before that, a new member only asks the
/// others whether it was started earlier, and in a new cluster none of them can respond.
const SOURCE_TIMEOUT: Duration = Duration::from_millis(5);

/// How long a connection waits for its target. Members that start together thus find each other with their first attempt.
const TARGET_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The address of a member's peer port; `None`: the member is not running.
type Target = watch::Receiver<Option<SocketAddr>>;

/// The links between all members.
pub struct Links {
    /// By the index of the member that connects, then that of its target.
    proxies: Vec<Vec<SocketAddr>>,
    /// By the index of the member that sends, then that of the one that receives.
    are_open: Vec<Vec<watch::Sender<bool>>>,
    targets: Vec<watch::Sender<Option<SocketAddr>>>,
    faults: Mutex<LinkFaults>,
    /// The proxies end when this is dropped.
    _running: oneshot::Sender<()>,
}

/// Why links hold data back.
struct LinkFaults {
    /// Sender and receiver.
    cut: BTreeSet<(usize, usize)>,
    is_paused: Vec<bool>,
}

impl Links {
    /// Opens the proxies.
    pub fn open(member_count: usize) -> io::Result<Links> {
        let targets: Vec<_> = (0..member_count).map(|_| watch::Sender::new(None)).collect();
        let states = || (0..member_count).map(|_| watch::Sender::new(true)).collect();
        let are_open: Vec<Vec<watch::Sender<bool>>> = (0..member_count).map(|_| states()).collect();
        let (mut proxies, mut served) = (Vec::new(), Vec::new());
        for (from, source) in targets.iter().enumerate() {
            let mut addresses = Vec::new();
            for (to, target) in targets.iter().enumerate() {
                let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
                listener.set_nonblocking(true)?;
                addresses.push(listener.local_addr()?);
                let proxy = Proxy {
                    source: source.subscribe(),
                    target: target.subscribe(),
                    is_open: are_open[from][to].subscribe(),
                    is_open_back: are_open[to][from].subscribe(),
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
        let faults = LinkFaults { cut: BTreeSet::new(), is_paused: vec![false; member_count] };
        Ok(Links { proxies, are_open, targets, faults: Mutex::new(faults), _running: running })
    }

    /// The proxies through which a member reaches all others, by the index of the target.
    pub fn proxies(&self, from: usize) -> &[SocketAddr] {
        &self.proxies[from]
    }

    /// Sets where a member listens. Connections to its previous address are closed.
    pub fn set_target(&self, member: usize, address: Option<SocketAddr>) {
        self.targets[member].send_replace(address);
    }

    /// Cuts the links from one member to another.
    pub fn cut(&self, links: impl IntoIterator<Item = (usize, usize)>) {
        self.change(|faults| faults.cut.extend(links));
    }

    /// Repairs these links.
    pub fn repair(&self, links: &[(usize, usize)]) {
        self.change(|faults| faults.cut.retain(|link| !links.contains(link)));
    }

    pub fn heal(&self) {
        self.change(|faults| faults.cut.clear());
    }

    /// Whether the links between a member and all others are cut.
    pub fn is_isolated(&self, member: usize) -> bool {
        let faults = self.faults.lock().expect("no thread panics while it holds the lock");
        let mut others = (0..self.targets.len()).filter(|other| *other != member).peekable();
        others.peek().is_some() && others.all(|other| faults.cut.contains(&(member, other)))
    }

    /// Whether the links between two members are whole in both directions.
    pub fn connects(&self, one: usize, other: usize) -> bool {
        *self.are_open[one][other].borrow() && *self.are_open[other][one].borrow()
    }

    /// Holds back everything that a paused member would send or receive.
    pub fn set_paused(&self, member: usize, is_paused: bool) {
        self.change(|faults| faults.is_paused[member] = is_paused);
    }

    fn change(&self, change: impl FnOnce(&mut LinkFaults)) {
        let mut faults = self.faults.lock().expect("no thread panics while it holds the lock");
        change(&mut faults);
        for (from, links) in self.are_open.iter().enumerate() {
            for (to, is_open) in links.iter().enumerate() {
                is_open.send_replace(
                    !faults.cut.contains(&(from, to)) && !faults.is_paused[from] && !faults.is_paused[to],
                );
            }
        }
    }
}

/// The proxy of one member for its connections to another.
#[derive(Clone)]
struct Proxy {
    source: Target,
    target: Target,
    /// Whether data reaches the target, and whether data comes back.
    is_open: watch::Receiver<bool>,
    is_open_back: watch::Receiver<bool>,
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
    async fn forward(mut self, from: TcpStream) -> io::Result<()> {
        if address_within(SOURCE_TIMEOUT, self.source).await.is_none() {
            return Ok(());
        }
        let Some(address) = address_within(TARGET_TIMEOUT, self.target.clone()).await else { return Ok(()) };
        let to = TcpStream::connect(address).await?;
        from.set_nodelay(true)?;
        to.set_nodelay(true)?;
        let ((from_reads, from_writes), (to_reads, to_writes)) = (from.into_split(), to.into_split());
        let requests = pass(from_reads, to_writes, self.is_open);
        let responses = pass(to_reads, from_writes, self.is_open_back);
        tokio::select! {
            biased;
            _ = self.target.wait_for(|current| *current != Some(address)) => Ok(()),
            ended = async { tokio::try_join!(requests, responses) } => ended.map(|_| ()),
        }
    }
}

/// The address of a member; `None`: it does not start in time.
async fn address_within(time_limit: Duration, mut member: Target) -> Option<SocketAddr> {
    let started = timeout(time_limit, member.wait_for(Option::is_some)).await;
    *started.ok()?.ok()?
}

async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut is_open: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let length = from.read(&mut chunk).await?;
        is_open.wait_for(|is_open| *is_open).await.map_err(io::Error::other)?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&chunk[..length]).await?;
    }
}
