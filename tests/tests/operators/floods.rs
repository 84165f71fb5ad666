//! The lines that a client can cause are limited in rate and in length, and the suppressed ones are counted.

use std::time::Instant;

use holdfast_tests::http;
use holdfast_tests::process::{Program, Schemes, Server};
use holdfast_tests::wait::{until, until_logged};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::observed::json_lines;

/// How often each line is caused. Of these, at most `LINES_MAX` are written in each window.
const REQUESTS: u64 = 220;
const LINES_MAX: u64 = 100;
const WINDOW_S: u64 = 10;
const LINE_BYTES_MAX: usize = 3000;

/// Calls `cause` with each number, and checks the lines with these messages.
async fn flood(server: &Server, messages: &[&str], cause: impl AsyncFn(u64)) {
    let count = |message: &str| {
        let (mut written, mut suppressed) = (0, 0);
        for line in json_lines(&server.log()) {
            written += u64::from(line["msg"] == message);
            if line["msg"] == "suppressed repeated log lines" && line["line"] == message {
                suppressed += line["count"].as_u64().expect("a number");
            }
        }
        (written, suppressed)
    };
    let started = Instant::now();
    for number in 0..REQUESTS {
        cause(number).await;
    }
    for message in messages {
        let is_complete =
            async || matches!(count(message), (written, suppressed) if written + suppressed >= REQUESTS);
        until(&format!("each line {message:?} is written or counted"), is_complete).await;
        let windows = started.elapsed().as_secs() / WINDOW_S + 2;
        assert!(count(message).0 <= windows * LINES_MAX, "{message}: {:?}", count(message));
    }
    let log = server.log();
    assert_eq!(log.lines().find(|line| line.len() > LINE_BYTES_MAX), None);
}

async fn post(server: &Server, path: &str, headers: &[(&str, &str)], body: &str) -> u16 {
    http::send(server.client_port, "POST", &format!("/v3/{path}"), headers, body).await.status
}

#[tokio::test]
async fn lines_about_refused_and_slow_requests_are_limited() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = [
        "--unsafe-no-fsync",
        "--bcrypt-cost=4",
        "--warning-unary-request-duration=1ns",
        "--host-whitelist=127.0.0.1",
    ];
    let server = &Server::start(Program::holdfast(), scratch.path(), &flags);
    let long = "AAAA".repeat(2000);
    let refused = async |path: &str, headers: &[(&str, &str)], body: &str| {
        assert_ne!(post(server, path, headers, body).await, 200, "{path}");
    };
    let put = format!(r#"{{"key":"{long}","lease":9}}"#);
    flood(server, &["failed to apply request", "request stats"], async |_| {
        refused("kv/put", &[], &put).await
    })
    .await;
    let rebinding = "rejecting HTTP request to prevent DNS rebinding attacks";
    flood(server, &[rebinding], async |_| refused("kv/put", &[("host", &long)], "{}").await).await;
    let removal = async |_| {
        refused("cluster/member/update", &[], r#"{"ID":"7","peerURLs":["http://127.0.0.1:1"]}"#).await
    };
    flood(server, &["Validation on configuration change failed"], removal).await;
    let defragment = async |_| assert_eq!(post(server, "maintenance/defragment", &[], "{}").await, 200);
    flood(server, &["starting defragment", "finished defragment"], defragment).await;
    for (path, body) in [
        ("maintenance/alarm", r#"{"action":"ACTIVATE","memberID":"7","alarm":"NOSPACE"}"#),
        ("auth/user/add", r#"{"name":"root","password":"right"}"#),
        ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("auth/enable", "{}"),
    ] {
        assert_eq!(post(server, path, &[], body).await, 200, "{path}");
    }
    let health =
        async |_| assert_eq!(http::send(server.client_port, "GET", "/health", &[], "").await.status, 503);
    flood(server, &["/health error"], health).await;
    let token = [("authorization", "invented.1")];
    flood(server, &["invalid auth token"], async |_| refused("kv/range", &token, &put).await).await;
    let guess =
        async |number| refused("auth/authenticate", &[], &format!(r#"{{"name":"{number}{long}"}}"#)).await;
    flood(server, &["invalid authentication was requested"], guess).await;
}

#[tokio::test]
async fn failed_logins_of_one_user_do_not_hide_those_of_another() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = &Server::start(Program::holdfast(), scratch.path(), &["--bcrypt-cost=4"]);
    post(server, "auth/user/add", &[], r#"{"name":"root","password":"right"}"#).await;
    post(server, "auth/user/grant", &[], r#"{"user":"root","role":"root"}"#).await;
    post(server, "auth/enable", &[], "{}").await;
    for user in std::iter::repeat_n("outdated", 150).chain(["root"]) {
        let body = format!(r#"{{"name":"{user}","password":"wrong"}}"#);
        assert_eq!(post(server, "auth/authenticate", &[], &body).await, 400);
    }
    until_logged(server, &["invalid authentication was requested", r#""user":"root""#, r#""remote":"127."#])
        .await;
}

#[tokio::test]
async fn lines_about_failed_handshakes_are_limited() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = ["--auto-tls", "--peer-auto-tls"];
    let server = Server::start_as(Program::holdfast(), Schemes::SECURE, scratch.path(), &flags);
    for (port, kind) in [(server.client_port, "client"), (server.peer_port, "peer")] {
        let handshake = async |_| {
            let mut socket = TcpStream::connect(("127.0.0.1", port)).await.expect("the server listens");
            // A record of a handshake with a message of an unknown type.
            socket.write_all(b"\x16\x03\x01\x00\x04\xff\x00\x00\x00").await.expect("the connection is open");
            socket.read_to_end(&mut Vec::new()).await.ok();
        };
        flood(&server, &[&format!("rejected connection on {kind} endpoint")], handshake).await;
    }
}
