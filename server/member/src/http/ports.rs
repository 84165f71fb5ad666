//! The sockets of a member. They are bound early, so that an occupied port is reported before anything is changed, and
//! served once the member has joined its cluster, or has waited for that in vain.
//!
//! Connections are distributed to a few single-threaded runtimes, which all accept from the same socket. Calls are
//! served on the thread of their connection, which costs a third less than a work-stealing runtime. The socket is
//! shared without `SO_REUSEPORT`, because with that option a second server could bind the same port instead of being
//! refused.

use std::convert::Infallible;
use std::fs;
use std::future::ready;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_api::go::system::error_text;
use holdfast_api::tls::Acceptor;
use holdfast_net::listen::{
    Bound, Incoming, PlainHttp, PortSecurity, Response, SocketOptions, serve, whole_body,
};
use http::{HeaderName, HeaderValue, header};
use http_body::Body;
use rustix::net::{self, AddressFamily, sockopt};
use tokio::sync::{oneshot, watch};
use tower_service::Service;

use crate::config::Url;
use crate::config::url::Scheme;
use crate::host::system;
use crate::host::worker;
use crate::http::peer_port::{PeerEndpoints, RequestSender};
use crate::http::{Endpoints, HttpResponse, Surface};

/// Limit for connections that wait to be accepted. The system may enforce a lower one.
const BACKLOG: i32 = 4096;

/// Why a port cannot be bound, with the text of Go.
#[derive(Debug, thiserror::Error)]
#[error("listen {network} {address}: {operation}: {why}")]
pub struct PortRefusal {
    network: &'static str,
    address: String,
    operation: &'static str,
    why: String,
}

/// What Go says of a port that another program has. Scripts search for it.
const IN_USE: &str = "address already in use";

impl PortRefusal {
    /// Whether another program listens on the port.
    pub fn is_in_use(&self) -> bool {
        self.network == "tcp" && self.why == IN_USE
    }
}

/// A bound socket that is not served yet.
#[derive(Debug)]
pub struct Port {
    /// The address with its actual port number, or the path of the socket file.
    pub address: String,
    /// Whether connections without TLS are accepted; `is_secure`: with TLS.
    pub is_plain: bool,
    pub is_secure: bool,
    bound: Bound,
    file: Option<SocketFile>,
}

/// A socket file, which is removed when this value is dropped.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The file may have been removed already.
        fs::remove_file(&self.0).ok();
    }
}

impl Port {
    /// Binds a port. `is_shared`: other processes that also set this may bind the same port (`--socket-reuse-port`).
    /// Errors: the address is in use, or does not belong to this machine.
    pub fn bind(url: &Url, is_shared: bool) -> Result<Port, PortRefusal> {
        if url.scheme.is_socket_file() {
            return Port::bind_file(url);
        }
        let host = match url.host.parse::<IpAddr>() {
            Ok(IpAddr::V6(host)) => format!("[{host}]:{}", url.port),
            // Go listens on all addresses if the host is empty.
            _ if url.host.is_empty() => format!("{}:{}", Ipv4Addr::UNSPECIFIED, url.port),
            _ => format!("{}:{}", url.host, url.port),
        };
        let refusal = |operation, error: io::Error| {
            let why = match error.kind() {
                io::ErrorKind::AddrInUse => IN_USE.to_owned(),
                _ => error.to_string(),
            };
            PortRefusal { network: "tcp", address: host.clone(), operation, why }
        };
        let addresses: Vec<SocketAddr> =
            host.to_socket_addrs().map_err(|error| refusal("lookup", error))?.collect();
        // Go listens on only one address of a host name, preferably IPv4.
        let preferred = addresses.iter().find(|address| address.is_ipv4()).or(addresses.first());
        let no_host = || refusal("lookup", io::Error::other("no such host"));
        let listener = listen_dual_stack(preferred.ok_or_else(no_host)?, is_shared)
            .map_err(|error| refusal("bind", error))?;
        let address = listener.local_addr().map_err(|error| refusal("name", error))?;
        let is_secure = matches!(url.scheme, Scheme::Https | Scheme::Unixs);
        let address = address.to_string();
        let bound = Bound::Tcp(listener);
        Ok(Port { address, is_plain: !is_secure, is_secure, bound, file: None })
    }

    /// Binds a socket file. An existing socket is replaced, as in etcd, but other files are not.
    /// Source: etcd 3.7.4 client/pkg/transport/unix_listener.go.
    fn bind_file(url: &Url) -> Result<Port, PortRefusal> {
        let path = PathBuf::from(&url.host);
        let is_socket = fs::symlink_metadata(&path).is_ok_and(|found| found.file_type().is_socket());
        let removed = if is_socket { fs::remove_file(&path) } else { Ok(()) };
        let bound = removed.and_then(|()| UnixListener::bind(&path)).and_then(|listener| {
            listener.set_nonblocking(true)?;
            Ok(Bound::Unix(listener))
        });
        let bound = bound.map_err(|error| {
            let why = error_text(&error);
            PortRefusal { network: "unix", address: url.host.clone(), operation: "bind", why }
        })?;
        let is_secure = url.scheme == Scheme::Unixs;
        let address = url.host.clone();
        // A program that embeds the member may change its working directory.
        let file = Some(SocketFile(std::path::absolute(&path).unwrap_or(path)));
        Ok(Port { address, is_plain: !is_secure, is_secure, bound, file })
    }

    /// Binds all URLs. Those that differ only by their scheme share a port, which accepts connections with and without
    /// TLS.
    pub fn bind_all(urls: &[Url], is_shared: bool) -> Result<Vec<Port>, PortRefusal> {
        let mut ports: Vec<(&Url, Port)> = Vec::new();
        for url in urls {
            let is_same = |other: &Url| {
                let is_file = url.scheme.is_socket_file();
                let is_one = is_file || url.port > 0;
                is_one
                    && is_file == other.scheme.is_socket_file()
                    && (&other.host, other.port) == (&url.host, url.port)
            };
            match ports.iter_mut().find(|(other, _)| is_same(other)) {
                Some((_, port)) => (port.is_plain, port.is_secure) = (true, true),
                None => ports.push((url, Port::bind(url, is_shared)?)),
            }
        }
        Ok(ports.into_iter().map(|(_, port)| port).collect())
    }

    /// Takes the socket file out of the port. The server of a peer port consumes the port, but the file must exist
    /// until the process ends.
    pub fn take_file(&mut self) -> Option<SocketFile> {
        self.file.take()
    }

    /// Returns the bound socket, and whether it uses TLS.
    pub fn into_bound(self, acceptor: Option<&Arc<Acceptor>>) -> (Bound, PortSecurity) {
        let security = self.security(acceptor);
        (self.bound, security)
    }

    /// `acceptor`: accepts TLS connections on ports of this kind.
    fn security(&self, acceptor: Option<&Arc<Acceptor>>) -> PortSecurity {
        if !self.is_secure {
            return PortSecurity::Plain;
        }
        let acceptor = acceptor.expect("the configuration requires a certificate for ports with TLS");
        let security = if self.is_plain { PortSecurity::Both } else { PortSecurity::Tls };
        security(Arc::clone(acceptor))
    }

    /// Returns another handle to the same socket.
    fn try_clone(&self, acceptor: Option<&Arc<Acceptor>>) -> io::Result<(Bound, PortSecurity)> {
        Ok((self.bound.try_clone()?, self.security(acceptor)))
    }
}

/// Binds an address. 0.0.0.0 includes all IPv6 addresses, as in Go, if the system supports IPv6.
fn listen_dual_stack(address: &SocketAddr, is_shared: bool) -> io::Result<TcpListener> {
    if address.ip() != IpAddr::V4(Ipv4Addr::UNSPECIFIED) {
        return listen(address, is_shared);
    }
    let any_address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
    match listen(&any_address, is_shared) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => listen(address, is_shared),
        result => result,
    }
}

/// Listens on an address like the standard library, which has no option for `SO_REUSEPORT`.
fn listen(address: &SocketAddr, is_shared: bool) -> io::Result<TcpListener> {
    let socket = bind_socket(address, is_shared)?;
    net::listen(&socket, BACKLOG)?;
    Ok(TcpListener::from(socket))
}

/// Whether a server could listen on this port of the loopback interface.
///
/// The check itself must not listen. If another thread starts a program meanwhile, the new process has a copy of the
/// socket for a moment, and a copy that listens would occupy the port after this function has returned.
pub fn is_free(port: u16) -> bool {
    bind_socket(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)), false).is_ok()
}

/// Returns a socket that is bound, but does not listen yet. Until it does, Linux lets others bind the same address.
fn bind_socket(address: &SocketAddr, is_shared: bool) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = system::tcp_socket(family)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, is_shared)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, !address.ip().is_unspecified())?;
    }
    net::bind(&socket, address)?;
    Ok(socket)
}

/// Settings of all ports of one kind.
#[derive(Clone, Debug)]
pub struct PortOptions {
    pub options: SocketOptions,
    /// `None` if none of the ports uses TLS.
    pub acceptor: Option<Arc<Acceptor>>,
    pub threads: usize,
}

/// Serves `ports` on `PortOptions::threads` threads, each with its own instance of the services, until `closed` is true
/// and the calls in flight have ended. Each of the returned receivers resolves when its thread has ended.
/// Errors: the system has no more threads or file descriptors.
pub fn serve_all<S, B>(
    ports: &[Port],
    router: impl Fn() -> S,
    port_options: &PortOptions,
    closed: &watch::Receiver<bool>,
) -> io::Result<Vec<oneshot::Receiver<()>>>
where
    S: Service<http::Request<Incoming>, Response = http::Response<B>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut ends = Vec::new();
    let PortOptions { options, acceptor, threads } = port_options;
    let acceptor = acceptor.as_ref();
    for number in 0..*threads {
        let listeners: Vec<(Bound, PortSecurity)> =
            ports.iter().map(|port| port.try_clone(acceptor)).collect::<io::Result<_>>()?;
        let router = router();
        let closed = closed.clone();
        let options = options.clone();
        let worker = worker::start_with_sockets(&format!("grpc-{number}"), move || async move {
            let mut serving = tokio::task::JoinSet::new();
            for (bound, security) in listeners {
                let listener = bound.open().expect("the socket is in non-blocking mode");
                let closing = until_true(closed.clone());
                serving.spawn(serve(listener, security, router.clone(), options.clone(), closing));
            }
            while serving.join_next().await.is_some() {}
        })?;
        ends.push(worker.ended);
    }
    Ok(ends)
}

async fn until_true(mut closed: watch::Receiver<bool>) {
    // If the sender is dropped, the ports are closed too.
    closed.wait_for(|closed| *closed).await.ok();
}

/// Returns the number of threads that serve connections: half of the processors, because the core, the log and local
/// clients need the others.
pub fn thread_count() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    (processors / 2).clamp(1, 8)
}

/// Creates the plain HTTP endpoints of a client or metrics port.
pub fn plain_http(endpoints: Endpoints, surface: Surface) -> PlainHttp {
    let endpoints = Arc::new(endpoints);
    Arc::new(move |request| {
        let endpoints = Arc::clone(&endpoints);
        Box::pin(async move {
            let method = request.method().as_str();
            let uri = request.uri();
            let query = uri.query().unwrap_or_default();
            let http_response = endpoints.respond(surface, method, uri.path(), query).await;
            response(http_response.encoded_for(request.headers()))
        })
    })
}

/// Responds to plain HTTP on ports that serve only gRPC, with the response of grpc-go.
pub fn no_plain_http() -> PlainHttp {
    Arc::new(|_| Box::pin(ready(response(HttpResponse::error(415, "invalid gRPC request content-type")))))
}

/// Creates the plain HTTP endpoints of a peer port.
pub fn plain_peer_http(endpoints: PeerEndpoints) -> PlainHttp {
    let endpoints = Arc::new(endpoints);
    Arc::new(move |request| {
        let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
        let sender = RequestSender {
            member: header("x-server-from").unwrap_or_default(),
            version: header("x-server-version").unwrap_or_default(),
        };
        let http_response = endpoints.respond(request.method().as_str(), request.uri().path(), sender);
        Box::pin(ready(response(http_response)))
    })
}

/// Converts a response of the endpoints to the type of the HTTP server.
pub fn response(from: HttpResponse) -> Response {
    let mut response = http::Response::new(whole_body(from.body));
    *response.status_mut() =
        http::StatusCode::from_u16(from.status).expect("the endpoints use valid status codes");
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(from.content_type));
    if from.allow_get {
        headers.insert(header::ALLOW, HeaderValue::from_static("GET"));
    }
    if from.nosniff {
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    for (name, value) in from.headers {
        let value = HeaderValue::from_str(&value).expect("the endpoints use valid header values");
        headers.insert(HeaderName::from_static(name), value);
    }
    response
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn used_port_is_refused_with_the_error_of_go() {
        let first = Port::bind(&Url::parse("http://127.0.0.1:0").expect("the URL is valid"), false)
            .expect("a port is free");
        let url = format!("http://{}", first.address);
        let refusal =
            Port::bind(&Url::parse(&url).expect("the URL is valid"), false).expect_err("the port is in use");
        let expected = format!("listen tcp {}: bind: address already in use", first.address);
        assert_eq!(refusal.to_string(), expected);
        assert!(refusal.is_in_use());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn copy_of_the_socket_that_checked_a_port_does_not_occupy_it() {
        let copy = bind_socket(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), false).expect("a port is free");
        let copy = TcpListener::from(copy);
        let address = copy.local_addr().expect("the socket is bound");
        assert!(is_free(address.port()));
        let _server = listen(&address, false).expect("the copy does not listen");
        assert!(!is_free(address.port()));
    }

    #[test]
    fn port_is_shared_only_with_the_flag() {
        let any = Url::parse("http://127.0.0.1:0").expect("the URL is valid");
        let first = Port::bind(&any, true).expect("a port is free");
        let same = Url::parse(&format!("http://{}", first.address)).expect("the URL is valid");
        assert!(Port::bind(&same, false).is_err());
        assert_eq!(Port::bind(&same, true).expect("both ports have the flag").address, first.address);
    }

    #[test]
    fn socket_file_exists_as_long_as_its_port() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("socket");
        let url = Url::parse(&format!("unix://{}", path.display())).expect("the URL is valid");
        drop(UnixListener::bind(&path).expect("the directory is writable"));
        let port = Port::bind(&url, false).expect("the old socket file is replaced");
        assert!(port.is_plain && path.exists());
        drop(port);
        assert!(!path.exists());
        fs::write(&path, "data").expect("the directory is writable");
        let refusal = Port::bind(&url, false).expect_err("the file is not a socket");
        assert_eq!(
            refusal.to_string(),
            format!("listen unix {}: bind: address already in use", path.display())
        );
        assert_eq!(fs::read(&path).expect("the file exists"), b"data");
    }

    #[test]
    fn unspecified_ipv4_address_includes_ipv6() {
        let port = Port::bind(&Url::parse("http://0.0.0.0:0").expect("the URL is valid"), false)
            .expect("a port is free");
        let Bound::Tcp(listener) = &port.bound else { panic!("the port uses TCP") };
        let number = listener.local_addr().expect("the listener is bound").port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, number)).expect("the port accepts IPv4 connections");
        match TcpListener::bind((Ipv6Addr::LOCALHOST, 0)) {
            Ok(_) => drop(
                TcpStream::connect((Ipv6Addr::LOCALHOST, number)).expect("the port accepts IPv6 connections"),
            ),
            Err(why) => {
                holdfast_report::skip(format!("this machine has no IPv6 address for loopback: {why}"))
            }
        }
    }

    #[test]
    fn ipv4_address_of_a_host_name_is_preferred() {
        let port = Port::bind(&Url::parse("http://localhost:0").expect("the URL is valid"), false)
            .expect("a port is free");
        assert!(port.address.starts_with("127.0.0.1:"), "{}", port.address);
    }
}
