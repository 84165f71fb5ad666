//! The JSON gateway of a real server must respond as etcd 3.7.4 does.
//!
//! The snapshot contains etcd's responses. `INSTA_UPDATE=always cargo test --test processes
//! recorded_responses` writes it. Masked are ids, terms, sizes, hashes and tokens, and the reason why JSON cannot be
//! parsed.

use std::fmt::Write as _;

use holdfast_report::skip;
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::http::{HttpReply, send, send_stream};
use holdfast_tests::json_response::{mask, mask_reason};
use holdfast_tests::process::{Program, Server};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Verb, path, body; sent in this order to a new member. YQ== is `a`, cm9vdA== is `root`.
const SCRIPT: &[(&str, &str, &str)] = &[
    ("POST", "/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#),
    ("POST", "/v3beta/kv/put", r#"{"key":"YQ==","value":"Mg==","prevKv":true}"#),
    ("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#),
    ("POST", "/v3/kv/range", r#"{"key":"AA==","range_end":"AA==","count_only":true,"unknown":{"x":[1]}}"#),
    ("POST", "/v3/kv/range", r#"{"key":"YQ==","revision":"99"}"#),
    ("POST", "/v3/kv/range", "{}"),
    ("POST", "/v3/kv/range", ""),
    ("POST", "/v3/kv/range", "{"),
    ("POST", "/v3/kv/range", "[1]"),
    ("POST", "/v3/kv/range", r#"{"key":"%%"}"#),
    ("POST", "/v3/kv/range", r#"{"key":"YQ==","sort_order":"DOWN"}"#),
    (
        "POST",
        "/v3/kv/txn",
        r#"{"compare":[{"target":"VALUE","key":"YQ==","value":"Mg=="}],
            "success":[{"requestPut":{"key":"Yg==","value":"Mw=="}},{"request_range":{"key":"YQ=="}}],
            "failure":[{"request_delete_range":{"key":"YQ=="}}]}"#,
    ),
    ("POST", "/v3/kv/txn", r#"{"success":[{"requestTxn":{"success":[{"requestRange":{"key":"Yg=="}}]}}]}"#),
    ("POST", "/v3/kv/deleterange", r#"{"key":"Yg==","prev_kv":true}"#),
    ("POST", "/v3/kv/compaction", r#"{"revision":"4"}"#),
    ("POST", "/v3/kv/compaction", r#"{"revision":4}"#),
    ("POST", "/v3/kv/range", r#"{"key":"YQ==","revision":"2"}"#),
    ("GET", "/v3/kv/range", ""),
    ("PUT", "/v3/kv/put", "{}"),
    ("POST", "/v3/kv", "{}"),
    ("POST", "/v3/kv/rangestream", "{}"),
    ("GET", "/v3/nothing", ""),
    ("POST", "/v3", "{}"),
    ("POST", "/v3alpha/kv/range", "{}"),
    ("OPTIONS", "/v3/kv/range", ""),
    ("POST", "/v3/lease/grant", r#"{"TTL":"600","ID":"7"}"#),
    ("POST", "/v3/lease/grant", r#"{"TTL":600,"ID":7}"#),
    ("POST", "/v3/kv/put", r#"{"key":"bA==","lease":"7"}"#),
    ("POST", "/v3/lease/timetolive", r#"{"ID":"7","keys":true}"#),
    ("POST", "/v3/kv/lease/timetolive", r#"{"ID":"8"}"#),
    ("POST", "/v3/lease/keepalive", r#"{"ID":"7"}"#),
    ("POST", "/v3/lease/keepalive", r#"{"ID":"8"}"#),
    ("POST", "/v3/lease/leases", "{}"),
    ("POST", "/v3/kv/lease/leases", ""),
    ("POST", "/v3/lease/revoke", r#"{"ID":"8"}"#),
    ("POST", "/v3/kv/lease/revoke", r#"{"ID":"7"}"#),
    ("POST", "/v3/cluster/member/list", "{}"),
    ("POST", "/v3/cluster/member/promote", r#"{"ID":"1"}"#),
    ("POST", "/v3/cluster/member/remove", r#"{"ID":"1"}"#),
    ("POST", "/v3/maintenance/status", "{}"),
    ("POST", "/v3/maintenance/alarm", r#"{"action":"GET"}"#),
    ("POST", "/v3/maintenance/alarm", r#"{"action":"ACTIVATE","memberID":"7"}"#),
    ("POST", "/v3/maintenance/alarm", r#"{"action":"ACTIVATE","memberID":"7","alarm":"NOSPACE"}"#),
    ("POST", "/v3/maintenance/alarm", r#"{"action":"ACTIVATE","memberID":"7","alarm":"NOSPACE"}"#),
    ("POST", "/v3/maintenance/alarm", "{}"),
    ("POST", "/v3/maintenance/status", "{}"),
    ("POST", "/v3/kv/put", r#"{"key":"cw=="}"#),
    ("POST", "/v3/lease/grant", r#"{"TTL":"600","ID":"9"}"#),
    ("POST", "/v3/kv/txn", r#"{"success":[{"requestPut":{"key":"cw=="}}]}"#),
    ("POST", "/v3/kv/txn", r#"{"success":[{"requestRange":{"key":"cw=="}}]}"#),
    ("POST", "/v3/kv/deleterange", r#"{"key":"cw=="}"#),
    ("POST", "/v3/maintenance/alarm", r#"{"action":"ACTIVATE","memberID":"8","alarm":"CORRUPT"}"#),
    ("POST", "/v3/maintenance/alarm", r#"{"alarm":"CORRUPT"}"#),
    ("POST", "/v3/kv/deleterange", r#"{"key":"cw=="}"#),
    ("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#),
    ("POST", "/v3/kv/compaction", r#"{"revision":"5"}"#),
    ("POST", "/v3/lease/revoke", r#"{"ID":"9"}"#),
    ("GET", "/health", ""),
    ("POST", "/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","memberID":"8","alarm":"NOSPACE"}"#),
    ("POST", "/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","memberID":"8","alarm":"CORRUPT"}"#),
    ("POST", "/v3/kv/put", r#"{"key":"cw=="}"#),
    ("POST", "/v3/maintenance/alarm", r#"{"action":"DEACTIVATE","memberID":"7","alarm":"NOSPACE"}"#),
    ("POST", "/v3/kv/put", r#"{"key":"cw=="}"#),
    ("POST", "/v3/maintenance/hashkv", "{}"),
    ("POST", "/v3/maintenance/defragment", "{}"),
    ("POST", "/v3/maintenance/transfer-leadership", r#"{"targetID":"5"}"#),
    ("POST", "/v3/lease/grant", r#"{"TTL":"600","ID":"255"}"#),
    ("POST", "/v3/lock/lock", r#"{"name":"bG9jaw==","lease":"255"}"#),
    ("POST", "/v3/lock/unlock", r#"{"key":"bG9jay9mZg=="}"#),
    ("POST", "/v3/election/leader", r#"{"name":"ZQ=="}"#),
    ("POST", "/v3/election/campaign", r#"{"name":"ZQ==","lease":"255","value":"bWU="}"#),
    ("POST", "/v3/election/leader", r#"{"name":"ZQ=="}"#),
    ("POST", "/v3/election/proclaim", r#"{"value":"eQ=="}"#),
    ("POST", "/v3/auth/status", "{}"),
    ("POST", "/v3/auth/enable", "{}"),
    ("POST", "/v3/auth/user/add", r#"{"name":"root","password":"secret"}"#),
    ("POST", "/v3/auth/user/add", r#"{"name":"root","password":"secret"}"#),
    ("POST", "/v3/auth/role/add", r#"{"name":"root"}"#),
    ("POST", "/v3/auth/role/grant", r#"{"name":"root","perm":{"permType":"READWRITE","key":"YQ=="}}"#),
    ("POST", "/v3/auth/role/get", r#"{"role":"root"}"#),
    ("POST", "/v3/auth/role/add", r#"{"name":"reader"}"#),
    ("POST", "/v3/auth/role/grant", r#"{"name":"reader","perm":{"key":"YQ==","range_end":"Yg=="}}"#),
    ("POST", "/v3/auth/role/get", r#"{"role":"reader"}"#),
    ("POST", "/v3/auth/role/revoke", r#"{"role":"reader","key":"YQ==","range_end":"Yg=="}"#),
    ("POST", "/v3/auth/role/list", "{}"),
    ("POST", "/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
    ("POST", "/v3/auth/user/get", r#"{"name":"root"}"#),
    ("POST", "/v3/auth/user/list", "{}"),
    ("POST", "/v3/auth/enable", "{}"),
    ("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#),
    ("POST", "/v3/auth/authenticate", r#"{"name":"root","password":"wrong"}"#),
    ("POST", "/v3/auth/authenticate", r#"{"name":"root","password":"secret"}"#),
    // The following requests have the token.
    ("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#),
    ("POST", "/v3/auth/role/delete", r#"{"role":"reader"}"#),
    ("POST", "/v3/auth/disable", "{}"),
];

/// Fields that depend on the cluster or the moment.
const MASKED: &[&str] = &[
    "cluster_id",
    "member_id",
    "raft_term",
    "raftTerm",
    "raftIndex",
    "raftAppliedIndex",
    "dbSize",
    "dbSizeInUse",
    "leader",
    "hash",
    "token",
    "TTL",
    "ID",
    "name",
    "peerURLs",
    "clientURLs",
];

fn masked(line: &str) -> String {
    let Ok(mut value) = serde_json::from_str(line) else { return line.to_owned() };
    mask(&mut value, MASKED);
    mask_reason(&mut value);
    // Depending on the build, Go's protobuf puts one or two spaces between the fields of an alarm. If two alarms are
    // active, a real etcd gives either one as the reason of its bad health.
    value.to_string().replace("  alarm:", " alarm:").replace("ALARM CORRUPT", "ALARM NOSPACE")
}

async fn describe(response: HttpReply, headers: &[&str]) -> String {
    let mut text = format!("    {} {}\n", response.status, response.header("content-type"));
    for name in headers {
        if !response.header(name).is_empty() {
            writeln!(text, "    {name}: {}", response.header(name)).expect("writing to a String cannot fail");
        }
    }
    for line in response.text().await.lines() {
        writeln!(text, "    {}", masked(line)).expect("writing to a String cannot fail");
    }
    text
}

/// The responses of a new member to the script. They cover Q81 (zero values are omitted, 64-bit numbers are strings),
/// Q82 (put events have no type), Q83 (a watch continues after the end of the request body) and Q84 (errors have a code
/// and a message).
async fn responses(program: Program) -> String {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(program, scratch.path(), &[]);
    let mut all = String::new();
    let mut token = String::new();
    for (verb, path, body) in SCRIPT {
        let headers: &[(&str, &str)] = if token.is_empty() { &[] } else { &[("authorization", &token)] };
        let response = send(server.client_port, verb, path, headers, body).await;
        if path.ends_with("/authenticate") && response.status == 200 {
            let text = response.text().await;
            let value: Value = serde_json::from_str(&text).expect("JSON");
            token = value["token"].as_str().expect("a token").to_owned();
            continue;
        }
        // Every response has these headers.
        let cors =
            ["access-control-allow-origin", "access-control-allow-methods", "access-control-allow-headers"];
        let description =
            describe(response, if *verb == "OPTIONS" { &cors } else { &["www-authenticate"] }).await;
        writeln!(all, "{verb} {path} {}\n{description}", body.split_whitespace().collect::<String>())
            .expect("writing to a String cannot fail");
    }
    all + &watched(server.client_port).await
}

/// A watch over HTTP: its creation, events and errors arrive as lines.
async fn watched(port: u16) -> String {
    let body = r#"{"create_request":{"key":"dw==","prev_kv":true,"watch_id":"3"}}
                  {"createRequest":{"key":"dw==","watchId":3}}"#;
    let mut response = send(port, "POST", "/v3/watch", &[], body).await;
    let mut lines = vec![response.line().await, response.line().await];
    for (path, body) in [
        ("/v3/kv/put", r#"{"key":"dw==","value":"MQ=="}"#),
        ("/v3/kv/put", r#"{"key":"dw==","value":"Mg=="}"#),
        ("/v3/kv/deleterange", r#"{"key":"dw=="}"#),
    ] {
        assert_eq!(send(port, "POST", path, &[], body).await.status, 200);
        lines.push(response.line().await);
    }
    let lines = lines.into_iter().map(|line| masked(line.expect("the watch stays open").trim()));
    format!(
        "watch {} {}\n    {}\n",
        response.status,
        response.header("content-type"),
        lines.collect::<Vec<_>>().join("\n    ")
    )
}

fn compare(responses: &str) {
    insta::with_settings!({ omit_expression => true, prepend_module_to_snapshot => false }, {
        insta::assert_snapshot!("gateway", responses);
    });
}

#[tokio::test]
async fn q81_q82_q83_q84_gateway_responses_match_the_recorded_ones() {
    compare(&responses(Program::holdfast()).await);
}

#[tokio::test]
async fn recorded_responses_match_etcd() {
    match real_etcd() {
        Ok(etcd) => compare(&responses(etcd).await),
        Err(why) => skip(why),
    }
}

#[tokio::test]
async fn hosts_and_origins_are_checked_for_all_plain_http() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = ["--host-whitelist", "127.0.0.1,db.example", "--cors", "http://pages.example:80"];
    let server = Server::start(Program::holdfast(), scratch.path(), &flags);
    let get = async |headers: &[(&str, &str)]| send(server.client_port, "GET", "/version", headers, "").await;
    let refused = get(&[("host", "evil.example:2379")]).await;
    assert_eq!(refused.status, 421);
    assert!(refused.text().await.contains("--host-whitelist"));
    assert_eq!(get(&[("host", "db.example")]).await.status, 200);
    let allowed = get(&[("origin", "http://pages.example:80")]).await;
    assert_eq!(allowed.header("access-control-allow-origin"), "http://pages.example:80");
    assert_eq!(get(&[("origin", "http://evil.example")]).await.header("access-control-allow-origin"), "");
}

#[tokio::test]
async fn gateway_can_be_disabled() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--enable-grpc-gateway=false"]);
    let response = send(server.client_port, "POST", "/v3/kv/range", &[], r#"{"key":"YQ=="}"#).await;
    assert_eq!((response.status, response.text().await.as_str()), (404, "404 page not found\n"));
}

#[tokio::test]
async fn stream_requests_are_sent_immediately_and_an_invalid_one_ends_the_stream() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let (sender, body) = tokio::sync::mpsc::channel(1);
    sender.send(r#"{"create_request":{"key":"YQ=="}}{"create_req"#.into()).await.expect("it is open");
    let mut response = send_stream(server.client_port, "/v3/watch", body).await;
    let first = response.line().await.expect("the first watch");
    assert!(first.contains(r#""created":true"#), "{first}");
    sender.send(r#"uest":{"key":"Yg=="}}"#.into()).await.expect("it is read");
    let second = response.line().await.expect("the second watch");
    assert!(second.contains(r#""watch_id":"1""#), "{second}");
    sender.send("}".into()).await.expect("it is read");
    let last = response.line().await.expect("an error");
    assert!(last.starts_with(r#"{"error":{"code":3,"#), "{last}");
    assert_eq!(response.line().await, None, "the call has ended");
}

/// The response to a client that closes its side of the connection after the request, as `nc -N` does.
async fn response_after_half_close(port: u16, request: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("the server listens");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    stream.shutdown().await.expect("the socket can be shut down");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("text");
    response
}

#[tokio::test]
async fn client_gets_its_response_after_half_close() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    for path in ["/health", "/version", "/readyz", "/metrics"] {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        let response = response_after_half_close(server.client_port, &request).await;
        assert!(response.starts_with("HTTP/1.1 200 OK"), "{path}: {response:?}");
    }
    for (path, body, expected) in [
        ("kv/put", r#"{"key":"YQ=="}"#, "\"revision\":\"2\""),
        // The watch is created, and ends when the client closes.
        ("watch", r#"{"create_request":{"key":"YQ=="}}"#, "\"created\":true"),
    ] {
        let length = body.len();
        let request =
            format!("POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}");
        let response = response_after_half_close(server.client_port, &request).await;
        assert!(response.contains(expected), "{path}: {response:?}");
    }
}
