//! Flags for keepalive pings, on connections whose other end never responds to them.
//!
//! A test of a timeout opens a connection with a timeout of an hour, and after it one with a short timeout. If the flag
//! had no effect, the first connection would be closed first.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_tests::client::Client;
use holdfast_tests::process::Schemes;
use holdfast_tests::proxy_process::ProxyProcess;
use holdfast_tests::wait::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::setup::{Site, accept, listen};

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// A SETTINGS frame without settings, and the acknowledgement of the other end's frame.
const SETTINGS: [u8; 18] = [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0];
const HEADERS: u8 = 1;
const PING: u8 = 6;

/// What has happened on an HTTP/2 connection that sends nothing after its handshake.
#[derive(Default)]
struct SilentConnection {
    has_call: AtomicBool,
    is_pinged: AtomicBool,
    is_closed: AtomicBool,
}

impl SilentConnection {
    async fn connect(port: u16) -> Arc<SilentConnection> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
        stream.write_all(PREFACE).await.expect("the connection is open");
        SilentConnection::start(stream).await
    }

    /// Accepts a connection, and waits for its first call.
    async fn accept(listener: TcpListener) -> Arc<SilentConnection> {
        let mut stream = accept(&listener).await;
        stream.read_exact(&mut [0; PREFACE.len()]).await.expect("the client uses HTTP/2");
        let connection = SilentConnection::start(stream).await;
        until_set("a call arrives", &connection.has_call).await;
        connection
    }

    async fn start(mut stream: TcpStream) -> Arc<SilentConnection> {
        stream.write_all(&SETTINGS).await.expect("the connection is open");
        let connection = Arc::new(SilentConnection::default());
        let observed = Arc::clone(&connection);
        tokio::spawn(async move {
            while observed.read_frame(&mut stream).await.is_ok() {}
            observed.is_closed.store(true, Ordering::Relaxed);
        });
        connection
    }

    async fn read_frame(&self, stream: &mut TcpStream) -> io::Result<()> {
        let mut header = [0; 9];
        stream.read_exact(&mut header).await?;
        let length = u32::from_be_bytes([0, header[0], header[1], header[2]]);
        stream.read_exact(&mut vec![0; length as usize]).await?;
        self.has_call.fetch_or(header[3] == HEADERS, Ordering::Relaxed);
        self.is_pinged.fetch_or(header[3] == PING, Ordering::Relaxed);
        Ok(())
    }
}

async fn until_set(what: &str, event: &AtomicBool) {
    until(what, async || event.load(Ordering::Relaxed)).await;
}

/// Checks connections that were opened in this order: with a long interval, with a short interval and a long timeout,
/// and with both short.
async fn check_pings(connections: &[Arc<SilentConnection>]) {
    let [unpinged, open, closed] = connections else { panic!("there are three connections") };
    until_set("the second connection is pinged", &open.is_pinged).await;
    until_set("the third connection is closed", &closed.is_closed).await;
    assert!(closed.is_pinged.load(Ordering::Relaxed));
    assert!(!open.is_closed.load(Ordering::Relaxed));
    assert!(!unpinged.is_pinged.load(Ordering::Relaxed) && !unpinged.is_closed.load(Ordering::Relaxed));
}

#[tokio::test]
async fn member_and_proxy_ping_silent_clients_and_disconnect_them() {
    let site = Site::new();
    let (mut processes, mut to_members, mut to_proxies) = (Vec::new(), Vec::new(), Vec::new());
    for (name, interval, timeout) in [("a", "1h", "1s"), ("b", "200ms", "1h"), ("c", "200ms", "200ms")] {
        let flags = ["--grpc-keepalive-interval", interval, "--grpc-keepalive-timeout", timeout];
        let server = site.start(name, &flags);
        let endpoints = format!("--endpoints={}", server.endpoint());
        let proxy = ProxyProcess::start("grpc-proxy", &[&flags[..], &[&endpoints]].concat(), None);
        to_members.push(SilentConnection::connect(server.client_port).await);
        to_proxies.push(SilentConnection::connect(proxy.address.port()).await);
        processes.push((server, proxy));
    }
    check_pings(&to_members).await;
    check_pings(&to_proxies).await;
}

#[tokio::test]
async fn proxy_uses_the_default_only_for_the_keepalive_flag_that_is_0() {
    let site = Site::new();
    let server = site.start("one", &[]);
    let endpoints = format!("--endpoints={}", server.endpoint());
    let (mut proxies, mut connections) = (Vec::new(), Vec::new());
    for (interval, timeout) in [("0", "1s"), ("1s", "0"), ("1ns", "200ms")] {
        let flags = ["--grpc-keepalive-interval", interval, "--grpc-keepalive-timeout", timeout, &endpoints];
        proxies.push(ProxyProcess::start("grpc-proxy", &flags, None));
    }
    for proxy in &proxies {
        connections.push(SilentConnection::connect(proxy.address.port()).await);
    }
    check_pings(&connections).await;
}

/// All programs share this client.
#[tokio::test]
async fn client_with_a_keepalive_timeout_of_0_waits_for_the_response_to_a_ping() {
    let began = Instant::now();
    let (mut proxies, mut connections) = (Vec::new(), Vec::new());
    for timeout in ["0", "200ms"] {
        let (listener, address) = listen().await;
        let flags =
            ["--endpoints", &address, "--dial-keepalive-time=10s", "--dial-keepalive-timeout", timeout];
        let proxy = ProxyProcess::start("grpc-proxy", &flags, None);
        let mut client = Client::new(&proxy.endpoint());
        tokio::spawn(async move { client.put("k", "v").await });
        connections.push(SilentConnection::accept(listener).await);
        proxies.push(proxy);
    }
    until_set("the first connection is pinged", &connections[0].is_pinged).await;
    until_set("the second connection is closed", &connections[1].is_closed).await;
    assert!(
        !connections[0].is_closed.load(Ordering::Relaxed) || began.elapsed() >= Duration::from_secs(10 + 20)
    );
}

/// One test covers both clients, because each waits for at least ten seconds before its first ping.
#[tokio::test]
async fn discovery_and_proxy_ping_a_silent_server_and_disconnect() {
    let site = Site::new();
    let (mut processes, mut from_members, mut from_proxies) = (Vec::new(), Vec::new(), Vec::new());
    for (name, time, timeout) in [("a", "1h", "1s"), ("b", "10s", "1h"), ("c", "10s", "200ms")] {
        let (listener, address) = listen().await;
        let service = ["--discovery-endpoints", &address, "--discovery-token=t"];
        let timeouts = ["--discovery-dial-timeout=1h", "--discovery-request-timeout=1h"];
        let pings = ["--discovery-keepalive-time", time, "--discovery-keepalive-timeout", timeout];
        let member = site.spawn(name, Schemes::PLAIN, &[&service[..], &timeouts, &pings].concat());
        from_members.push(SilentConnection::accept(listener).await);

        let (listener, address) = listen().await;
        let flags =
            ["--endpoints", &address, "--dial-keepalive-time", time, "--dial-keepalive-timeout", timeout];
        let proxy = ProxyProcess::start("grpc-proxy", &flags, None);
        let mut client = Client::new(&proxy.endpoint());
        tokio::spawn(async move { client.put("k", "v").await });
        from_proxies.push(SilentConnection::accept(listener).await);
        processes.push((member, proxy));
    }
    check_pings(&from_members).await;
    check_pings(&from_proxies).await;
}
