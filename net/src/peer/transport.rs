//! The transport to a peer URL: TCP or a Unix socket, with TLS for `https` and `unixs`. Under madsim, the simulated
//! network.

use std::error::Error;
use std::io;

#[cfg(not(madsim))]
pub use real::{PeerTransport, Target};
#[cfg(madsim)]
pub use simulated::{Block, PeerTransport, Target};
use tonic::transport::Channel;

use super::dial::reason;
use super::error::PeerRequestError;

/// Why a connection could not be opened.
#[derive(Debug)]
pub(super) struct ConnectError {
    /// A host has answered that no process listens.
    pub is_port_closed: bool,
    pub why: String,
}

impl ConnectError {
    pub fn of(error: &(dyn Error + 'static)) -> ConnectError {
        let causes = std::iter::successors(Some(error), |&cause| cause.source());
        let mut kinds = causes.filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
        ConnectError {
            is_port_closed: kinds.any(|kind| kind == io::ErrorKind::ConnectionRefused),
            why: reason(error),
        }
    }
}

impl PeerTransport {
    /// A channel to `target`.
    pub async fn connect(&self, target: &Target) -> Result<Channel, PeerRequestError> {
        self.open(target).await.map_err(|error| PeerRequestError::Connect { why: error.why })
    }
}

#[cfg(not(madsim))]
mod real {
    use std::collections::BTreeMap;
    use std::io;
    use std::net::{IpAddr, SocketAddr};
    use std::pin::Pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Context, Poll};
    use std::time::Duration;

    use holdfast_api::dial;
    use holdfast_api::tls::{Socket, Stream, TlsDialer};
    use holdfast_core::internal::url::{Scheme, Url};
    use http::Uri;
    use hyper_util::rt::TokioIo;
    use tokio::net::UnixStream;
    use tonic::codegen::Service;
    use tonic::transport::Endpoint;

    use super::{Channel, ConnectError, PeerRequestError};

    /// Time limit for the addresses of a member to accept a connection. It is shorter than the limit for the whole
    /// attempt (`CONNECT_TIMEOUT`), so that the error names the addresses that did not respond.
    const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

    /// How this member connects to others. Clones share the TLS settings.
    #[derive(Clone, Debug, Default)]
    pub struct PeerTransport {
        /// `None`: only URLs without TLS can be reached.
        tls: Option<Arc<TlsDialer>>,
        /// The local address of connections; `None`: the system chooses one.
        local: Option<IpAddr>,
        /// Proxies in front of other members, by peer URL; `None`: members are reached directly.
        proxies: Option<Arc<BTreeMap<String, SocketAddr>>>,
        /// See `with_closed_ports`.
        closed_ports: BTreeMap<String, Arc<AtomicBool>>,
    }

    /// A peer URL with the addresses of its host.
    #[derive(Clone, Debug)]
    pub struct Target {
        url: Url,
        /// Empty for a socket file.
        addresses: Vec<SocketAddr>,
        /// See `PeerTransport::with_closed_ports`.
        is_port_closed: bool,
    }

    impl Target {
        /// The host without the zone of an IPv6 address, which is meaningful on this machine only.
        fn host(&self) -> &str {
            self.url.host.split('%').next().unwrap_or_default()
        }

        /// Host and port, as in the authority of a request.
        pub(crate) fn authority(&self) -> String {
            match self.url.scheme.is_socket_file() {
                // A path is not a valid authority.
                true => "localhost".to_owned(),
                false if self.host().contains(':') => format!("[{}]:{}", self.host(), self.url.port),
                false => format!("{}:{}", self.host(), self.url.port),
            }
        }
    }

    impl PeerTransport {
        pub fn secure(connector: TlsDialer) -> PeerTransport {
            PeerTransport { tls: Some(Arc::new(connector)), ..PeerTransport::default() }
        }

        /// Opens connections from the address `local`.
        #[must_use]
        pub fn from_address(self, local: Option<IpAddr>) -> PeerTransport {
            PeerTransport { local, ..self }
        }

        /// Connects to the address of a proxy instead of the host of a peer URL, for the URLs in `proxies`.
        #[must_use]
        pub fn through(self, proxies: BTreeMap<String, SocketAddr>) -> PeerTransport {
            PeerTransport { proxies: Some(Arc::new(proxies)), ..self }
        }

        /// Refuses the connections to a peer URL while its flag is set. A proxy would lose its port if it closed it.
        #[must_use]
        pub fn with_closed_ports(self, closed_ports: BTreeMap<String, Arc<AtomicBool>>) -> PeerTransport {
            PeerTransport { closed_ports, ..self }
        }

        /// Looks up the host of `url`, without a time limit of its own: the resolver has one.
        pub async fn look_up(&self, url: &str) -> Result<Target, PeerRequestError> {
            let is_port_closed =
                self.closed_ports.get(url).is_some_and(|is_closed| is_closed.load(Ordering::Relaxed));
            let proxy = self.proxies.as_ref().and_then(|proxies| proxies.get(url));
            let url = Url::parse(url).map_err(PeerRequestError::InvalidUrl)?;
            if let Some(proxy) = proxy {
                return Ok(Target { url, addresses: vec![*proxy], is_port_closed });
            }
            let addresses = if url.scheme.is_socket_file() {
                Vec::new()
            } else {
                let found = dial::look_up(&url.host, &url.port.to_string()).await;
                found.map_err(PeerRequestError::LookUp)?
            };
            Ok(Target { url, addresses, is_port_closed })
        }

        pub(in crate::peer) async fn open(&self, target: &Target) -> Result<Channel, ConnectError> {
            // tonic accepts an https URL only with its own TLS built in. Here the connection itself does TLS.
            let endpoint = Endpoint::from_shared(format!("http://{}", target.authority()));
            let endpoint = endpoint.map_err(|error| ConnectError::of(&error))?;
            let dialer = Dialer { transport: self.clone(), target: target.clone() };
            endpoint.connect_with_connector(dialer).await.map_err(|error| ConnectError::of(&error))
        }

        /// A channel to `url`, whose host is looked up first.
        pub async fn channel(&self, url: &str) -> Result<Channel, PeerRequestError> {
            self.connect(&self.look_up(url).await?).await
        }

        /// Returns when an idle connection to `url` has ended, or cannot be opened.
        pub(crate) async fn hold_connection(&self, url: &str) {
            if let Ok(target) = self.look_up(url).await
                && let Ok(mut stream) = self.stream(&target, &[b"h2"]).await
            {
                tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.ok();
            }
        }

        #[cfg(test)]
        async fn connect_http1(&self, url: &str) -> io::Result<Stream> {
            self.stream(&self.look_up(url).await.map_err(io::Error::other)?, &[]).await
        }

        /// `protocols`: the protocols to offer in the TLS handshake (ALPN).
        pub(crate) async fn stream(&self, target: &Target, protocols: &[&[u8]]) -> io::Result<Stream> {
            let Target { url, addresses, is_port_closed } = target;
            if *is_port_closed {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }

            let is_tls = matches!(url.scheme, Scheme::Https | Scheme::Unixs);
            let connector = match (is_tls, &self.tls) {
                (true, None) => return Err(io::Error::other("TLS is not set up")),
                (true, connector) => connector.as_ref(),
                (false, _) => None,
            };
            let (socket, host) = if url.scheme.is_socket_file() {
                // As in etcd, a file named `localhost:1` needs a certificate for localhost.
                let host = url.host.split(':').next().unwrap_or_default();
                (Socket::Unix(UnixStream::connect(&url.host).await?), host)
            } else {
                let stream = dial::connect(addresses, self.local, DIAL_TIMEOUT).await?;
                // Certificates have no dot at the end of a name.
                (Socket::Tcp(stream), target.host().trim_end_matches('.'))
            };
            let Some(connector) = connector else { return Ok(Stream::Plain(socket)) };
            let stream = connector.connect(host, protocols, socket).await?;
            Ok(Stream::Tls(Box::new(stream.into())))
        }
    }

    /// Connects to one member and ignores the URL of the request.
    struct Dialer {
        transport: PeerTransport,
        target: Target,
    }

    impl Service<Uri> for Dialer {
        type Response = TokioIo<Stream>;
        type Error = io::Error;
        type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

        fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _uri: Uri) -> Self::Future {
            let transport = self.transport.clone();
            let target = self.target.clone();
            Box::pin(async move { transport.stream(&target, &[b"h2"]).await.map(TokioIo::new) })
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[tokio::test]
        async fn connections_use_the_given_local_address() {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
            let url = format!("http://{}", listener.local_addr().expect("the listener is bound"));
            for local in [None, Some(IpAddr::from([127, 0, 0, 9]))] {
                let transport = PeerTransport::default().from_address(local);
                let _connection = transport.connect_http1(&url).await.expect("the port is open");
                let (_, from) = listener.accept().await.expect("a connection arrives");
                assert_eq!(from.ip(), local.unwrap_or(IpAddr::from([127, 0, 0, 1])));
            }
            let transport =
                PeerTransport::default().from_address(Some(IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1])));
            let error = transport
                .connect_http1(&url)
                .await
                .map(drop)
                .expect_err("an IPv6 address cannot connect to an IPv4 one");
            assert_eq!(error.to_string(), "dial tcp: no suitable address found");
        }

        #[tokio::test]
        async fn member_with_a_proxy_is_reached_through_it() {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
            let proxy = listener.local_addr().expect("the listener is bound");
            let transport =
                PeerTransport::default().through([("http://127.0.0.1:1".to_owned(), proxy)].into());
            transport.connect_http1("http://127.0.0.1:1").await.expect("the proxy is open");
            listener.accept().await.expect("a connection arrives");
        }

        #[tokio::test]
        async fn held_connection_ends_when_the_other_side_closes_it() {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
            let url = format!("http://{}", listener.local_addr().expect("the listener is bound"));
            let transport = PeerTransport::default();
            let mut held = std::pin::pin!(transport.hold_connection(&url));

            tokio::select! {
                biased;
                () = &mut held => panic!("the connection is still open"),
                accepted = listener.accept() => drop(accepted),
            }
            held.await;
        }

        #[tokio::test]
        async fn authority_omits_the_zone_of_an_ipv6_address() {
            for (url, authority) in [
                ("http://[fe80::1%25lo]:1", "[fe80::1]:1"),
                ("https://127.0.0.1:1", "127.0.0.1:1"),
                ("unix:///a", "localhost"),
            ] {
                let target = PeerTransport::default().look_up(url).await.expect("the host is an address");
                assert_eq!(target.authority(), authority);
            }
        }
    }
}

#[cfg(madsim)]
mod simulated {
    use std::collections::BTreeMap;
    use std::future::pending;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::{Arc, Mutex, MutexGuard};

    use tokio::sync::oneshot;
    use tonic::transport::Endpoint;

    use super::{Channel, ConnectError, PeerRequestError};

    /// How a member connects to others. Clones share their firewall.
    #[derive(Clone, Debug, Default)]
    pub struct PeerTransport {
        /// Peer URLs to which no connection can be opened. Open ones stay open.
        firewall: Arc<Mutex<BTreeMap<String, Block>>>,
        is_interrupted: Arc<AtomicBool>,
        /// Each ends an accepted connection when it is dropped.
        accepted: Arc<Mutex<Vec<oneshot::Sender<()>>>>,
    }

    /// How the firewall treats an attempt to connect.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Block {
        /// The attempt fails at once.
        Reject,
        /// The attempt never ends.
        Drop,
    }

    /// A peer URL. The simulated network resolves all hosts.
    pub struct Target(String);

    impl PeerTransport {
        /// Sets how attempts to connect to `url` fail from now on; `None`: they succeed.
        pub fn block(&self, url: &str, block: Option<Block>) {
            match block {
                Some(block) => self.firewall().insert(url.to_owned(), block),
                None => self.firewall().remove(url),
            };
        }

        /// Ends all connections that this member has accepted. Until `resume`, it cannot open any.
        pub fn interrupt(&self) {
            self.is_interrupted.store(true, Ordering::Relaxed);
            self.accepted.lock().expect("no thread panics while it holds the lock").clear();
        }

        pub fn resume(&self) {
            self.is_interrupted.store(false, Ordering::Relaxed);
        }

        /// Completes at the next call of `interrupt`.
        pub(crate) fn interruption(&self) -> oneshot::Receiver<()> {
            let (sender, receiver) = oneshot::channel();
            self.accepted.lock().expect("no thread panics while it holds the lock").push(sender);
            receiver
        }

        /// The simulated network has no idle connections whose end could be noticed.
        pub(crate) async fn hold_connection(&self, _url: &str) {
            pending().await
        }

        fn firewall(&self) -> MutexGuard<'_, BTreeMap<String, Block>> {
            self.firewall.lock().expect("no thread panics while it holds the lock")
        }

        pub async fn look_up(&self, url: &str) -> Result<Target, PeerRequestError> {
            Ok(Target(url.to_owned()))
        }

        pub(in crate::peer) async fn open(&self, target: &Target) -> Result<Channel, ConnectError> {
            let block = self.firewall().get(&target.0).copied();
            match self.is_interrupted.load(Ordering::Relaxed).then_some(Block::Reject).or(block) {
                Some(Block::Reject) => {
                    return Err(ConnectError { is_port_closed: true, why: "connection refused".to_owned() });
                }
                Some(Block::Drop) => return pending().await,
                None => {}
            }
            let endpoint =
                Endpoint::from_shared(target.0.clone()).map_err(|error| ConnectError::of(&error))?;
            endpoint.connect().await.map_err(|error| ConnectError::of(&error))
        }
    }
}
