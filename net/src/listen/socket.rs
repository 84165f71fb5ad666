//! Serves connections: one task for each, HTTP/1.1 and HTTP/2 on the same port, with or without TLS, and a graceful
//! shutdown.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use holdfast_api::tls::{Acceptor, Remote, Socket, Stream};
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::codegen::Service;

use super::authority::AuthorityReader;
use super::connection_limit::{Admission, ConnectionLimit, ConnectionPermit};
use super::cork::{Cork, Corked};
use super::counted_body::{CountedByNode, with_unsent_limit};
use super::delayed_end::{DelayedEnd, PendingCalls};
use super::handshakes;
use super::http_router::Response;
use super::http1::{ResponseWriter, refuse_expectation};
use super::listener::Listener;
use super::services::Call;
use super::status_text::with_plain_text;
use super::turns::{Calls, Turns};
use crate::connection_memory::Connection;
use crate::service::{OverTls, origin_of};

/// Receive window of one HTTP/2 stream.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// Receive window of all streams of a connection. h2 ends a connection, and with it all watches, if too many small
/// frames are unread: each counts as 256 bytes minus its length, and the limit is half of this window. A client that
/// keeps tens of thousands of leases alive sends as many frames of 15 bytes at once. The window is large enough for a
/// stream window that is full of such frames.
const CONNECTION_WINDOW_BYTES: u32 = 40 << 20;
const _: () = assert!(STREAM_WINDOW_BYTES / 15 * (256 - 15) <= CONNECTION_WINDOW_BYTES / 2);

/// Maximum size of the headers of an HTTP/2 request.
/// Source: grpc-go 1.83.2 internal/transport/defaults.go (defaultServerMaxHeaderListSize).
const HEADER_LIST_BYTES_MAX: u32 = 16 << 20;

/// Maximum size of the headers of an HTTP/1.1 request, including its first line, and their maximum number.
/// Source: Go net/http server.go (DefaultMaxHeaderBytes, initialReadLimitSize); Go does not limit the number.
const HTTP1_HEADER_BYTES_MAX: usize = (1 << 20) + 4096;
const HTTP1_HEADERS_MAX: usize = 1000;

/// Source: etcd 3.7.4 server/embed/etcd.go (ReadHeaderTimeout).
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(300);

/// Pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Limit of the calls that a client cancels before they are accepted, and of those that end before their request was
/// read completely. h2 ends a connection above these limits, and with it all watches. Its defaults (20 and 1,024) are
/// too low for clients with many calls. A cancelled call costs no more than any other, and those are not limited
/// either.
const RESETS_MAX: usize = 1 << 20;

/// Source: grpc-go internal/transport/defaults.go.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2 * 3600);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Settings of a client port, with the flags that set them.
#[derive(Clone, Debug)]
pub struct SocketOptions {
    /// The limit of open connections.
    pub connection_limit: ConnectionLimit,
    /// `--max-concurrent-streams`: limit of the calls in flight on a connection; 0 means no limit, as in etcd.
    pub streams_max: u32,
    /// `--grpc-keepalive-interval`.
    pub keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`. If the interval or the timeout is zero, both have grpc-go's defaults, as in etcd.
    pub keepalive_timeout: Duration,
    /// How long calls in progress may continue after the port was closed.
    pub grace: Duration,
    /// Receives the address of each connection that ends while the port is open.
    pub disconnections: Option<mpsc::UnboundedSender<Remote>>,
}

impl SocketOptions {
    /// The interval and the timeout to use.
    fn keepalive(&self) -> (Duration, Duration) {
        match (self.keepalive_interval, self.keepalive_timeout) {
            (Duration::ZERO, _) | (_, Duration::ZERO) => (KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT),
            settings => settings,
        }
    }
}

impl Default for SocketOptions {
    fn default() -> SocketOptions {
        SocketOptions {
            connection_limit: ConnectionLimit::default(),
            streams_max: u32::MAX,
            keepalive_interval: KEEPALIVE_INTERVAL,
            keepalive_timeout: KEEPALIVE_TIMEOUT,
            grace: Duration::from_secs(5),
            disconnections: None,
        }
    }
}

/// Whether a port uses TLS.
#[derive(Clone, Debug)]
pub enum PortSecurity {
    Plain,
    Tls(Arc<Acceptor>),
    /// The first byte of each connection determines whether it uses TLS.
    Both(Arc<Acceptor>),
}

impl PortSecurity {
    async fn open_unless_closed(
        self,
        socket: Socket,
        remote: Remote,
        admission: Admission,
    ) -> Option<(OpenConnection, Admission)> {
        let opened = tokio::select! {
            biased;
            opened = self.open(socket, remote) => opened?,
            _ = std::future::poll_fn(|cx| admission.memory.connection.poll_closed(cx)) => return None,
        };
        Some((opened, admission))
    }

    /// Performs the TLS handshake, if the connection uses TLS. `None`: the connection was refused or closed.
    async fn open(self, socket: Socket, remote: Remote) -> Option<OpenConnection> {
        let plain = |socket| Some(OpenConnection { stream: Stream::Plain(socket), remote, over_tls: None });
        let acceptor = match self {
            PortSecurity::Plain => return plain(socket),
            PortSecurity::Both(acceptor) => {
                if Acceptor::is_tls(&socket).await.ok()? {
                    acceptor
                } else {
                    return plain(socket);
                }
            }
            PortSecurity::Tls(acceptor) => acceptor,
        };
        let own = Arc::clone(&acceptor);
        let stream = handshakes::run(remote, async move { own.accept(socket, remote).await }).await??;
        let over_tls = Some(OverTls { user: acceptor.user(&stream).map(Into::into) });
        Some(OpenConnection { stream: Stream::Tls(Box::new(stream.into())), remote, over_tls })
    }
}

/// A connection that is ready to be served.
struct OpenConnection {
    stream: Stream,
    /// Also an extension of each request.
    remote: Remote,
    over_tls: Option<OverTls>,
}

/// The services of a port. All ports have this type, so that the code that serves a connection is compiled once.
type Router = Arc<dyn Fn(http::Request<Incoming>) -> Call + Send + Sync>;

/// What the connections of a port share on one thread.
struct Port {
    router: Router,
    options: SocketOptions,
    turns: Turns,
}

/// Serves a port until `closed` completes. After that it accepts no connections or calls, waits for the calls in
/// progress, and closes the remaining connections after `SocketOptions::grace`.
pub async fn serve<S, B>(
    listener: Listener,
    security: PortSecurity,
    router: S,
    options: SocketOptions,
    closed: impl Future<Output = ()> + Send,
) where
    S: Service<http::Request<Incoming>, Response = http::Response<B>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let router: Router = Arc::new(move |request| {
        let response = router.clone().call(request);
        Box::pin(response.map_ok(|response| with_plain_text(response).map(tonic::body::Body::new)))
    });
    serve_boxed(listener, security, router, options, Box::pin(closed)).await;
}

/// A future is compiled in the crate that polls it, unless it is boxed. The box keeps HTTP out of the server's crate,
/// which is compiled last and takes longest.
fn serve_boxed(
    listener: Listener,
    security: PortSecurity,
    router: Router,
    options: SocketOptions,
    closed: BoxFuture<'_, ()>,
) -> BoxFuture<'_, ()> {
    Box::pin(serve_router(listener, security, router, options, closed))
}

async fn serve_router(
    listener: Listener,
    security: PortSecurity,
    router: Router,
    options: SocketOptions,
    mut closed: BoxFuture<'_, ()>,
) {
    let port = Arc::new(Port { router, options, turns: Turns::default() });
    let options = &port.options;
    let draining = watch::Sender::new(false);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = &mut closed => break,
            Some(ended) = connections.join_next() => {
                if let (Ok(remote), Some(disconnections)) = (ended, &options.disconnections) {
                    // The receiver is gone if the port is closing.
                    disconnections.send(remote).ok();
                }
            }
            (accepted, permit) = accept_with_permit(&listener, &options.connection_limit) => match accepted {
                Ok((socket, remote)) => {
                    let has_tls = !matches!(security, PortSecurity::Plain);
                    let memory = options.connection_limit.memory.open(origin_of(remote), has_tls);
                    let admission = Admission { _permit: permit, memory };
                    // Without the box, the task would keep the memory of a handshake as long as the connection.
                    let opening = Box::pin(security.clone().open_unless_closed(socket, remote, admission));
                    let serving = serve_connection(opening, Arc::clone(&port), draining.subscribe());
                    connections.spawn(serving.map(move |()| remote));
                }
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }
    drop(listener);
    draining.send_replace(true);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if timeout(options.grace, all_ended).await.is_err() {
        connections.shutdown().await;
    }
}

/// Waits for a permit, then accepts a connection.
async fn accept_with_permit(
    listener: &Listener,
    connection_limit: &ConnectionLimit,
) -> (io::Result<(Socket, Remote)>, ConnectionPermit) {
    let permit = connection_limit.take().await;
    (listener.accept().await, permit)
}

fn builder(options: &SocketOptions, calls: Calls) -> Builder<Calls> {
    let keepalive = options.keepalive();
    let mut builder = Builder::new(calls);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .max_buf_size(HTTP1_HEADER_BYTES_MAX)
        .max_headers(HTTP1_HEADERS_MAX)
        .title_case_headers(true);
    // Without a limit, h2 remembers at most 8,192 streams that it has reset. Otherwise, it remembers twice the limit.
    let streams_max = Some(options.streams_max).filter(|count| (1..u32::MAX).contains(count));
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(streams_max)
        .keep_alive_interval(keepalive.0)
        .keep_alive_timeout(keepalive.1)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        // gRPC clients do not read the date.
        .auto_date_header(false);
    builder
}

async fn serve_connection(
    opening: impl Future<Output = Option<(OpenConnection, Admission)>>,
    port: Arc<Port>,
    mut draining: watch::Receiver<bool>,
) {
    let opened = tokio::select! {
        biased;
        _ = draining.wait_for(|draining| *draining) => return,
        opened = opening => opened,
    };
    let Some((OpenConnection { stream, remote, over_tls }, admission)) = opened else { return };
    let client = admission.memory.connection.clone();
    let (interval, ping_timeout) = port.options.keepalive();
    let (cork, corked) = Cork::new(stream, interval.saturating_add(ping_timeout), Some(admission));
    let writer = ResponseWriter::new(corked.clone());
    let pending_calls = PendingCalls::default();

    let sender = Sender {
        client: client.clone(),
        remote,
        over_tls,
        writer: writer.clone(),
        pending_calls: pending_calls.clone(),
    };
    let router = Arc::clone(&port.router);
    let service = service_fn(move |request| sender.call(&router, request));
    let requests = DelayedEnd::new(corked, pending_calls);
    let requests = AuthorityReader::new(requests, HEADER_LIST_BYTES_MAX as usize);
    let stream = TokioIo::new(tokio::io::join(requests, writer));

    let calls = Calls::default();
    let builder = builder(&port.options, calls.clone());
    let mut connection = pin!(builder.serve_connection_with_upgrades(stream, service));
    let serving = pin!(async {
        tokio::select! {
            biased;
            // An error at the end of a connection is not logged, because it concerns only the client.
            () = cork.run(connection.as_mut()) => return,
            _ = draining.wait_for(|draining| *draining) => {}
            () = client.until_renewal() => {}
        }
        connection.as_mut().graceful_shutdown();
        timeout(port.options.grace, cork.run(connection)).await.ok();
    });
    port.turns.serve(&client, serving, &calls).await;
}

/// What the requests of a connection have in common.
struct Sender {
    client: Connection,
    remote: Remote,
    over_tls: Option<OverTls>,
    writer: ResponseWriter<Corked<Stream>>,
    pending_calls: PendingCalls,
}

impl Sender {
    fn call(
        &self,
        router: &Router,
        mut request: http::Request<Incoming>,
    ) -> impl Future<Output = Result<Response, Infallible>> + use<> {
        let version = request.version();
        let call = self.pending_calls.begin(version);
        request.extensions_mut().insert(self.remote);
        request.extensions_mut().insert(self.client.clone());
        if let Some(over_tls) = &self.over_tls {
            request.extensions_mut().insert(over_tls.clone());
        }

        let http1_writer = (version < http::Version::HTTP_2).then(|| self.writer.clone());
        if http1_writer.is_some() {
            let header_lens = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
            let target_len = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
            self.client.on_http1_headers(target_len + header_lens.sum::<usize>());
        }
        let response: Call = match http1_writer.as_ref().and_then(|_| refuse_expectation(&request)) {
            Some(refusal) => Box::pin(std::future::ready(Ok(refusal))),
            None => router(request),
        };

        let counted = self.client.is_counted().then(|| self.client.clone());
        response.map_ok(move |mut response| {
            drop(call);
            if let Some(client) = counted {
                let is_counted_by_node = response.extensions().get::<CountedByNode>().is_some();
                response = response.map(|body| with_unsent_limit(body, client, is_counted_by_node));
            }
            match http1_writer {
                Some(writer) => writer.prepare(response, version),
                None => response,
            }
        })
    }
}
