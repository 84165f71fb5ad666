//! Sends the same bytes of HTTP/1 to each port of a real etcd and of Holdfast, and compares the bytes of the responses:
//! the status line, the headers in their order and spelling, chunks, trailers, websocket frames, and whether the
//! connection stays open.
//!
//! Dates and lengths are masked. So are the chunks in which etcd sends only the newline after a long message.

mod connection;

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_report::or_skip;
use holdfast_tests::client::Client;
use holdfast_tests::etcd::{all_programs, real_etcd};
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, Server, free_port};
use holdfast_tests::proxy_process::{ProxyProcess, free_address};
use serde_json::{Value, json};

use connection::{Connection, post, request};

const HANDSHAKE: &str =
    "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const VERSION_13: &str = "Sec-WebSocket-Version: 13\r\n";
const KEEP_ALIVE: &str = "Connection: keep-alive\r\n";
const KEY: &str = r#"{"key":"aw=="}"#;

/// Requests for the pages of any port.
fn page_requests() -> Vec<String> {
    let mut requests = Vec::new();
    for path in ["/health", "/version", "/members", "/readyz", "/nonesuch", "//health"] {
        requests
            .extend(["GET", "HEAD", "POST"].map(|verb| request(&format!("{verb} {path} HTTP/1.1"), "", "")));
        requests.push(request(&format!("GET {path} HTTP/1.1"), "Connection: close\r\n", ""));
        requests
            .extend(["", KEEP_ALIVE].map(|headers| request(&format!("GET {path} HTTP/1.0"), headers, "")));
        // No page needs this body, which takes several reads.
        requests.push(post(path, "", &" ".repeat(200_000)));
    }
    requests.push(request("GET /health HTTP/1.1", "Expect: nothing\r\n", ""));
    requests
}

/// Requests for the JSON gateway, after `large` has been put.
fn call_requests() -> Vec<String> {
    let large = json!({ "key": STANDARD.encode("large") }).to_string();
    let mut requests = Vec::new();
    for (path, body) in [
        ("/v3/kv/range", KEY),
        ("/v3/kv/range", &large),
        ("/v3/kv/range", "{}"),
        ("/v3/lease/keepalive", r#"{"ID":1} {"ID":2} {"ID":3}"#),
        ("/v3/lease/keepalive", ""),
    ] {
        let headers = ["", "TE: trailers\r\n", "Connection: close\r\n", "Expect: 100-continue\r\n"];
        requests.extend(headers.map(|headers| post(path, headers, body)));
        requests
            .extend(["", KEEP_ALIVE].map(|headers| request(&format!("POST {path} HTTP/1.0"), headers, body)));
    }
    requests.extend([
        post("/v3/kv/range", "", "{"),
        post("/v3/kv/range", "Authorization: nonesuch\r\n", KEY),
        post("/v3/nonesuch", "", &" ".repeat(200_000)),
        request("HEAD /v3/kv/range HTTP/1.1", "", ""),
        request("GET /v3/watch HTTP/1.1", "", ""),
        request("OPTIONS /v3/watch HTTP/1.1", "", ""),
        request("GET /v3/watch HTTP/1.1", &format!("{HANDSHAKE}{VERSION_13}"), ""),
        request(
            "GET /v3/watch HTTP/1.1",
            &format!("{HANDSHAKE}{VERSION_13}Sec-WebSocket-Protocol: Bearer, t\r\n"),
            "",
        ),
        request("GET /v3/watch HTTP/1.1", HANDSHAKE, ""),
        request("POST /v3/watch HTTP/1.1", &format!("{HANDSHAKE}{VERSION_13}"), ""),
    ]);
    requests
}

/// The responses of all ports, each after its request. With `ca`, the ports use TLS.
async fn responses(program: Program, scratch: &Path, ca: Option<&Path>, tls_flags: &[&str]) -> Vec<String> {
    let schemes = if ca.is_some() { Schemes::SECURE } else { Schemes::PLAIN };
    let metrics_port = free_port();
    let metrics = format!("--listen-metrics-urls={}://127.0.0.1:{metrics_port}", schemes.client);
    let peer_flags: Vec<String> = tls_flags.iter().map(|flag| flag.replacen("--", "--peer-", 1)).collect();
    let peer_flags: Vec<&str> = peer_flags.iter().map(String::as_str).collect();
    let flags = [&[&*metrics, "--unsafe-no-fsync"], tls_flags, &peer_flags].concat();
    let server = Server::start_as(program.clone(), schemes, &scratch.join(program.name()), &flags);
    let put = json!({ "key": STANDARD.encode("large"), "value": STANDARD.encode(vec![0; 300_000]) });
    Connection::open(server.client_port, ca).await.exchange(&post("/v3/kv/put", "", &put.to_string())).await;
    let skip_verify = format!("--insecure-skip-tls-verify={}", ca.is_some());
    let flags = ["--endpoints", &server.endpoint(), "--advertise-client-url=", &skip_verify];
    let flags = [&flags, tls_flags].concat();
    let proxy = ProxyProcess::start_program(program.path(), free_address(), "grpc-proxy", &flags, None);
    let mut responses = Vec::new();
    for (name, port, mut requests) in [
        ("client", server.client_port, [page_requests(), call_requests()].concat()),
        ("metrics", metrics_port, page_requests()),
        ("peer", server.peer_port, page_requests()),
        ("proxy", proxy.address.port(), page_requests()),
    ] {
        // With TLS, etcd passes on other headers and trailers of its internal gRPC call.
        requests.retain(|request| ca.is_none() || !request.contains("TE: trailers"));
        for request in requests {
            let response = Connection::open(port, ca).await.exchange(&request).await;
            let lines = response.lines().filter(|line| ca.is_none() || !line.starts_with("Grpc-Metadata-"));
            let response = lines.collect::<Vec<_>>().join("\n");
            responses.push(format!("{name} port, {:?}:\n{response}", request.trim_end()));
        }
    }
    responses
}

async fn compare(scratch: &Path, ca: Option<&Path>, tls_flags: &[&str]) {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    for name in ["etcd", "holdfast"] {
        std::fs::create_dir(scratch.join(name)).expect("scratch is writable");
    }
    let expected = responses(etcd, scratch, ca, tls_flags).await;
    let found = responses(Program::holdfast(), scratch, ca, tls_flags).await;
    let different = expected.iter().zip(&found).filter(|(expected, found)| expected != found);
    let different: Vec<String> =
        different.map(|(etcd, ours)| format!("etcd's {etcd}\nour {ours}\n")).collect();
    assert!(different.is_empty(), "{}", different.join("\n"));
}

#[tokio::test]
async fn responses_have_the_bytes_of_etcd() {
    compare(tempfile::tempdir().expect("a scratch directory").path(), None, &[]).await;
}

#[tokio::test]
async fn responses_over_tls_have_the_bytes_of_etcd() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let authority = Authority::new("ours");
    let ca = authority.write(&scratch.path().join("ca.pem"));
    let pair = authority.issue(&scratch.path().join("server"), "server", &["127.0.0.1", "localhost"]);
    let flags = ["--cert-file", &pair.cert.to_string_lossy(), "--key-file", &pair.key.to_string_lossy()];
    compare(scratch.path(), Some(&ca), &flags).await;
}

/// Opens a stream, as chunks or over a websocket.
async fn open_stream(server: &Server, path: &str, body: &Value, is_websocket: bool) -> Connection {
    let mut connection = Connection::open(server.client_port, None).await;
    if is_websocket {
        connection
            .send(&request(&format!("GET {path} HTTP/1.1"), &format!("{HANDSHAKE}{VERSION_13}"), ""))
            .await;
    } else {
        connection.send(&post(path, "", &body.to_string())).await;
    }
    connection.head().await;
    if is_websocket {
        connection.send_frame(&body.to_string()).await;
    }
    connection
}

/// Parses the next chunk or frame on its own.
async fn next_result(connection: &mut Connection, is_websocket: bool) -> Value {
    let bytes = if is_websocket { connection.frame().await } else { connection.chunk().await };
    serde_json::from_slice::<Value>(&bytes).expect("it is exactly one message")["result"].take()
}

#[tokio::test]
async fn each_streamed_message_is_one_chunk_or_frame() {
    for program in all_programs() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let server = Server::start(program, scratch.path(), &["--unsafe-no-fsync"]);
        let mut client = Client::new(&server.endpoint());
        let key = "election/leader";
        let watch = json!({ "create_request": { "key": STANDARD.encode(key), "prev_kv": true } });
        let mut watches = Vec::new();
        for is_websocket in [false, true] {
            let mut connection = open_stream(&server, "/v3/watch", &watch, is_websocket).await;
            assert_eq!(next_result(&mut connection, is_websocket).await["created"], true);
            watches.push((connection, is_websocket));
        }
        client.put(key, "first").await.expect("it serves");
        let election = json!({ "name": STANDARD.encode("election") });
        let mut observer = open_stream(&server, "/v3/election/observe", &election, false).await;
        next_result(&mut observer, false).await;
        for (connection, is_websocket) in &mut watches {
            next_result(connection, *is_websocket).await;
        }
        for bytes in [1, 1_400, 3_000, 62_000, 65_536, 2, 300_000, 1_400_000, 1_400_000, 3, 4] {
            let value = vec![0xfb; bytes];
            client.put(key, value.clone()).await.expect("it serves");
            let expected = Value::from(STANDARD.encode(value));
            for (connection, is_websocket) in &mut watches {
                let result = next_result(connection, *is_websocket).await;
                assert!(result["events"][0]["kv"]["value"] == expected, "{bytes} bytes");
            }
            assert!(next_result(&mut observer, false).await["kv"]["value"] == expected, "{bytes} bytes");
        }
        let mut snapshot = open_stream(&server, "/v3/maintenance/snapshot", &json!({}), false).await;
        while next_result(&mut snapshot, false).await["remaining_bytes"].is_string() {}
    }
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn long_messages_are_not_kept_for_clients_that_do_not_read() {
    const VALUE_COUNT: usize = 120;
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--unsafe-no-fsync"]);
    let mut client = Client::new(&server.endpoint());
    for index in 0..VALUE_COUNT {
        client.put(format!("k{index}"), vec![1; 50_000]).await.expect("it serves");
    }
    let range = json!({ "key": STANDARD.encode("k"), "range_end": STANDARD.encode("l") });
    let mut watch = json!({ "create_request": range });
    watch["create_request"]["prev_kv"] = true.into();
    let mut streams = Vec::new();
    for is_websocket in [false, true].repeat(4) {
        let mut connection = open_stream(&server, "/v3/watch", &watch, is_websocket).await;
        next_result(&mut connection, is_websocket).await;
        streams.push((connection, is_websocket));
    }
    let before_mb = server.rss_mb();
    let mut ranges = Vec::new();
    for _ in 0..2 {
        ranges.push(open_stream(&server, "/v3/kv/range", &range, false).await);
    }
    Connection::open(server.client_port, None)
        .await
        .exchange(&post("/v3/kv/deleterange", "", &range.to_string()))
        .await;
    for (connection, _) in &mut streams {
        connection.until_readable().await;
    }
    // As texts, the ten messages would take 80 MB.
    let grown_mb = server.rss_mb() - before_mb;
    assert!(grown_mb < 35.0, "{grown_mb} MB");
    for (connection, is_websocket) in &mut streams[..2] {
        let result = next_result(connection, *is_websocket).await;
        assert_eq!(result["events"].as_array().map(Vec::len), Some(VALUE_COUNT));
    }
    let response: Value = serde_json::from_slice(&ranges[0].chunk().await).expect("it is the whole message");
    assert_eq!(response["kvs"].as_array().map(Vec::len), Some(VALUE_COUNT));
}
