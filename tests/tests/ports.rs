//! Listeners other than a single TCP port: socket files, a separate port for plain HTTP, few streams.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Output};

use futures_util::{FutureExt, StreamExt, stream};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::tls::{Socket, TlsDialer, TlsSettings};
use holdfast_report::skip;
use holdfast_tests::client::Client;
use holdfast_tests::etcd::etcdctl;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Server, Signal, built, clear_settings, free_port, http_get};
use holdfast_tests::proxy_process::ProxyProcess;
use holdfast_tests::wait::{CTL_TIMEOUTS, until, until_logged};
use pb::watch_request::RequestUnion;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

fn run(program: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(program);
    clear_settings(&mut command);
    command.args(CTL_TIMEOUTS).args(arguments).output().expect("it can be started")
}

#[test]
fn clients_connect_to_socket_files_with_and_without_tls() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (plain, secure) = (scratch.path().join("plain.sock"), scratch.path().join("secure.sock"));
    let (plain_url, secure_url) =
        (format!("unix://{}", plain.display()), format!("unixs://{}", secure.display()));
    let mut server = Server::new(Program::holdfast(), &scratch.path().join("data"), "one");
    let urls = format!("{},{plain_url},{secure_url}", server.endpoint());
    server.bootstrap(&["--initial-cluster", &format!("one={}", server.peer_url())]);
    server.set_flags(&["--auto-tls", "--listen-client-urls", &urls, "--advertise-client-urls", &urls]);
    server.spawn();
    server.wait_ready();
    let mut clients = vec![built("holdfastctl")];
    match etcdctl() {
        Ok(real) => clients.push(real),
        Err(why) => skip(why),
    }
    for client in &clients {
        for (url, insecure) in [(&plain_url, ""), (&secure_url, "--insecure-skip-tls-verify")] {
            let insecure = [insecure].into_iter().filter(|flag| !flag.is_empty());
            let arguments: Vec<&str> =
                ["--endpoints", url, "put", "k", "v"].into_iter().chain(insecure).collect();
            let output = run(client, &arguments);
            assert_eq!(output.stdout, b"OK\n", "{url}: {}", String::from_utf8_lossy(&output.stderr));
        }
    }
    let mut health = UnixStream::connect(&plain).expect("it listens");
    health.write_all(b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").expect("it listens");
    let mut response = String::new();
    health.read_to_string(&mut response).expect("a response");
    assert!(response.contains("{\"health\":\"true\",\"reason\":\"\"}"), "{response}");
    // Socket files left by a killed server do not prevent a start. A regular shutdown removes them.
    server.kill();
    assert!(plain.exists());
    server.spawn();
    server.wait_ready();
    assert_eq!(run(&clients[0], &["--endpoints", &plain_url, "put", "k", "v"]).stdout, b"OK\n");
    server.terminate();
    assert!(!plain.exists() && !secure.exists());
}

/// Whether a request over HTTP/2 gets a response of any kind. `name` is the `:authority` that the client sends.
async fn responds(mut stream: impl AsyncRead + AsyncWrite + Unpin, name: &str) -> io::Result<bool> {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    let length = u8::try_from(name.len()).expect("short");
    // `GET`, `http` and `/` by their indexes in the static table, then `:authority`.
    let headers = [&[0x82, 0x86, 0x84, 0x41, length], name.as_bytes()].concat();
    let head = [0, 0, length + 5, HEADERS, 5, 0, 0, 0, 1];
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let request = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &settings[..], &head, &headers].concat();
    stream.write_all(&request).await?;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await?;
        if matches!(head[3], HEADERS | RESET) {
            return Ok(head[3] == HEADERS);
        }
    }
}

#[tokio::test]
async fn every_port_serves_any_server_name() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let socket = scratch.path().join("plain.sock");
    let authority = Authority::new("ours");
    let ca = authority.write(&scratch.path().join("ca.pem"));
    let pair = authority.issue(&scratch.path().join("server"), "server", &["127.0.0.1"]);
    let mut server = Server::new(Program::holdfast(), &scratch.path().join("data"), "one");
    let (secure, metrics) = (free_port(), free_port());
    let urls = format!("{},https://127.0.0.1:{secure},unix://{}", server.endpoint(), socket.display());
    server.bootstrap(&["--initial-cluster", &format!("one={}", server.peer_url())]);
    let (cert, key) = (pair.cert.display().to_string(), pair.key.display().to_string());
    let metrics_url = format!("http://127.0.0.1:{metrics}");
    let urls = ["--listen-client-urls", &urls, "--advertise-client-urls", &urls];
    let files = ["--cert-file", &cert, "--key-file", &key, "--listen-metrics-urls", &metrics_url];
    server.set_flags(&[&urls[..], &files].concat());
    server.spawn();
    server.wait_ready();
    let endpoint = server.endpoint();
    let proxy = ProxyProcess::start("grpc-proxy", &["--endpoints", &endpoint], None);
    let gateway = ProxyProcess::start("gateway", &["--endpoints", &endpoint], None);
    let peer: u16 = server.peer_url().rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    let trusting = TlsSettings { trusted_ca_file: ca.display().to_string(), ..TlsSettings::default() };
    let tls = TlsDialer::new(trusting).expect("a good file");
    for name in ["#initially=[http://127.0.0.1:2379]", "a:1,b:2", "/run/etcd.sock", "localhost:2379"] {
        let ports = [server.client_port, metrics, peer, proxy.address.port(), gateway.address.port()];
        for port in ports {
            let stream = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
            assert!(
                responds(stream, name).await.expect("the connection stays open"),
                "{name} on {port} of {ports:?}"
            );
        }
        let stream = tokio::net::UnixStream::connect(&socket).await.expect("it listens");
        assert!(responds(stream, name).await.expect("the connection stays open"), "{name} on a socket file");
        let stream = TcpStream::connect(("127.0.0.1", secure)).await.expect("it listens");
        let stream = tls
            .connect("127.0.0.1", &[b"h2"], Socket::Tcp(stream))
            .await
            .expect("the TLS handshake succeeds");
        assert!(responds(stream, name).await.expect("the connection stays open"), "{name} under TLS");
    }
}

/// Proxies tell servers apart by the `:authority` of a request. With `GODEBUG=http2debug=2` the server logs it.
#[test]
fn authority_of_requests_is_logged() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let socket = format!("unix://{}", scratch.path().join("db:1").display());
    let mut server = Server::new(Program::holdfast(), &scratch.path().join("data"), "one");
    let urls = format!("{},{socket}", server.endpoint());
    server.bootstrap(&["--initial-cluster", &format!("one={}", server.peer_url())]);
    server.set_flags(&["--listen-client-urls", &urls, "--advertise-client-urls", &urls]);
    server.set_variable("GODEBUG", "gctrace=0,http2debug=2");
    server.spawn();
    server.wait_ready();
    let port = server.client_port;
    let named = [
        (format!("http://localhost:{port}"), format!("localhost:{port}")),
        (format!("127.0.0.1:{port}"), format!("127.0.0.1:{port}")),
        (socket, "db:1".to_owned()),
    ];
    for client in [Ok(built("holdfastctl")), etcdctl()].into_iter().flatten() {
        for (endpoint, name) in &named {
            let output = run(&client, &["--endpoints", endpoint, "put", "k", "v"]);
            assert_eq!(output.stdout, b"OK\n", "{}", String::from_utf8_lossy(&output.stderr));
            let log = server.log();
            let line = log.lines().rfind(|line| line.contains("field \":authority\" = "));
            let line = line.expect("each request is logged");
            assert!(line.ends_with(&format!(" = {name:?}")), "{} {endpoint}: {line}", client.display());
        }
    }
}

#[test]
fn members_connect_over_socket_files() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let socket = |name: &str| scratch.path().join(name).with_extension("sock");
    let names = ["a", "b", "c"];
    let all = names.map(|name| format!("{name}=unix://{}", socket(name).display())).join(",");
    let mut members = names.map(|name| {
        let mut member = Server::new(Program::holdfast(), &scratch.path().join(name), name);
        let url = format!("unix://{}", socket(name).display());
        member.set_flags(&["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url]);
        member.bootstrap(&["--initial-cluster", &all]);
        member.spawn();
        member
    });
    members.iter_mut().for_each(Server::wait_ready);
    let put = run(&built("holdfastctl"), &["--endpoints", &members[0].endpoint(), "put", "k", "v"]);
    assert_eq!(put.stdout, b"OK\n", "{}", String::from_utf8_lossy(&put.stderr));
    for member in &mut members {
        member.terminate();
    }
    assert!(names.iter().all(|name| !socket(name).exists()), "a socket file was left behind");
}

#[tokio::test]
async fn plain_http_can_have_separate_ports() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let socket = scratch.path().join("http.sock");
    let url = format!("unix://{}", socket.display());
    let mut server = Server::new(Program::holdfast(), &scratch.path().join("data"), "one");
    server.bootstrap(&["--initial-cluster", &format!("one={}", server.peer_url())]);
    let metrics = Server::new(Program::holdfast(), scratch.path(), "a port").client_port;
    let urls = format!("http://127.0.0.1:{metrics},{url}");
    server.set_flags(&["--listen-client-http-urls", &urls]);
    server.spawn();
    let mut client = Client::new(&server.endpoint());
    until("it serves", async || http_get(metrics, "/health").is_some()).await;
    client.put("k", "v").await.expect("served");
    for path in ["/health", "/version", "/metrics"] {
        assert!(http_get(metrics, path).is_some(), "{path} on the HTTP port");
        assert_eq!(http_get(server.client_port, path), None, "{path} on the gRPC port");
    }
    let range = holdfast_tests::http::send(metrics, "POST", "/v3/kv/range", &[], r#"{"key":"aw=="}"#).await;
    assert_eq!(range.status, 200, "the gateway is on the HTTP port");
    let refused = Client::new(&format!("http://127.0.0.1:{metrics}")).put("k", "v").await;
    assert!(refused.is_err(), "gRPC on the HTTP port");
    until_logged(&server, &[r#""traffic":"grpc","#]).await;
    until_logged(&server, &[r#""traffic":"http","#]).await;
}

#[tokio::test]
async fn stream_limit_applies_to_each_connection() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--max-concurrent-streams", "1"]);
    let mut client = Client::new(&server.endpoint());
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (requests_sender, mut queue) = tokio::sync::mpsc::channel(1);
    requests_sender.send(create).await.expect("the channel has space");
    let requests = stream::poll_fn(move |cx| queue.poll_recv(cx));
    let mut watch = client.watch.watch(requests).await.expect("the first stream").into_inner();
    assert!(watch.message().await.expect("served").expect("a response").created);
    let mut second = client.clone();
    let mut put = Box::pin(second.put("mine", "v"));
    let mut others = Client::new(&server.endpoint());
    for _ in 0..50 {
        others.put("other", "v").await.expect("other connections are not affected");
        assert!((&mut put).now_or_never().is_none(), "a second stream exceeds the limit");
    }
    drop((requests_sender, watch));
    put.await.expect("the first stream has ended");
}

#[tokio::test]
async fn keep_alive_stream_reports_that_the_member_stops() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let mut client = Client::new(&server.endpoint());
    let id = client.grant(60).await.expect("it serves");
    let requests = stream::iter([pb::LeaseKeepAliveRequest { id }]).chain(stream::pending());
    let mut responses = client.lease.lease_keep_alive(requests).await.expect("it serves").into_inner();
    responses.message().await.expect("it is ours").expect("one response for each request");
    server.signal(Signal::TERM);
    let ended = responses.message().await.expect_err("it ends with the member");
    assert_eq!(ended.message(), "etcdserver: server stopped");
    server.wait_end();
}
