//! Clients that request more than a member has memory for, or that do not read their responses.

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::status;
use holdfast_tests::http::send;
use holdfast_tests::process::{Program, Server, http_get};
use holdfast_tests::wait::until;
use holdfast_tests::watch_stream::WatchStream;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tonic::Code;

const MIB: usize = 1 << 20;

/// All keys that start with `k`, in JSON.
const ALL_KEYS: &str = r#"{"key":"aw==","range_end":"bA=="}"#;

async fn fill(server: &Server, count: usize, value_bytes: usize) -> Client {
    let mut client = Client::new(&server.endpoint());
    for n in 0..count {
        client.put(format!("k{n}"), vec![b'v'; value_bytes]).await.expect("there is space");
    }
    client
}

fn list() -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

/// The value of a metric whose name starts with `holdfast_client_memory_`.
fn memory_metric(server: &Server, name: &str) -> f64 {
    let metrics = http_get(server.client_port, "/metrics").expect("the member serves metrics");
    let start = format!("holdfast_client_memory_{name} ");
    let value = metrics.lines().find_map(|line| line.strip_prefix(&start));
    value.expect("the metric exists").parse().expect("it is a number")
}

fn held_bytes(server: &Server) -> f64 {
    memory_metric(server, "bytes")
}

#[tokio::test]
async fn list_receives_the_memory_of_a_client_that_does_not_read() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--client-memory-bytes=8MiB"]);
    // The buffers of a connection take only a part of this.
    let mut client = fill(&server, 40, MIB).await;
    let unread = send(server.client_port, "POST", "/v3/kv/range", &[], ALL_KEYS).await;
    assert_eq!(unread.status, 200, "one list may exceed the budget");
    assert!(held_bytes(&server) >= (40 * MIB) as f64);

    assert!(client.get("k1", 0).await.expect("a shorter response fits").is_some());
    assert_eq!(memory_metric(&server, "unread_ended_total"), 0.0, "no request has waited");

    assert_eq!(client.kv.range(list()).await.expect("it gets the memory").into_inner().kvs.len(), 40);
    assert_eq!(memory_metric(&server, "unread_ended_total"), 1.0);
    until("the memory is free", async || held_bytes(&server) == 0.0).await;
}

#[tokio::test]
async fn watcher_that_does_not_read_loses_only_its_stream() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--client-memory-bytes=4MiB"]);
    let mut client = fill(&server, 200, 100_000).await;
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: true,
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create.clone())),
    };
    let mut frozen =
        client.watch.watch(futures_util::stream::iter([request])).await.expect("it serves").into_inner();
    assert!(frozen.message().await.expect("it is open").is_some_and(|response| response.created));
    let mut reading = WatchStream::open(&mut client, create).await.expect("it shares the connection");
    assert!(reading.next().await.created);

    let all = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    client.kv.delete_range(all).await.expect("it serves");
    assert_eq!(reading.next().await.events.len(), 200);
    let error = frozen.message().await.expect_err("the other watcher has waited for its memory");
    assert_eq!(error.code(), Code::Unavailable, "{error}");
}

#[tokio::test]
async fn large_request_is_refused_while_another_one_holds_the_memory() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--client-memory-bytes=4MiB"]);
    let mut client = fill(&server, 1, 3 * MIB / 2 - 1000).await;
    let mut unfinished = TcpStream::connect(("127.0.0.1", server.client_port)).await.expect("it listens");
    let head = format!("POST /v3/kv/put HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n", 2 * MIB);
    unfinished.write_all(&[head.as_bytes(), &vec![b' '; MIB]].concat()).await.expect("it reads");
    until("the request counts", async || memory_metric(&server, "request_bytes") == MIB as f64).await;

    let refusal =
        client.put("large", vec![b'v'; 100_000]).await.expect_err("a quarter of the budget is used");
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert!(refusal.message().contains("no memory for this request"), "{refusal}");
    client.put("small", vec![b'v'; 10_000]).await.expect("small requests are not counted");

    drop(unfinished);
    until("the memory is free", async || held_bytes(&server) == 0.0).await;
    client.put("large", vec![b'v'; 100_000]).await.expect("there is memory again");
}

#[tokio::test]
async fn watcher_receives_events_while_others_hold_the_memory() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--client-memory-bytes=4MiB"]);
    let create = format!(r#"{{"create_request":{ALL_KEYS}}}"#);
    let mut stuck = Vec::new();
    for _ in 0..4 {
        stuck.push(send(server.client_port, "POST", "/v3/watch", &[], &create).await);
    }
    let mut client = Client::new(&server.endpoint());
    let create = pb::WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let mut watch = WatchStream::open(&mut client, create).await.expect("it serves");
    assert!(watch.next().await.created);
    // The buffers of a connection take only a part of this.
    for _ in 0..60 {
        let revision = client.put("k", vec![b'v'; MIB / 4]).await.expect("there is space");
        assert_eq!(watch.next().await.events[0].kv.mod_revision, revision);
    }
    let unread_mib = memory_metric(&server, "event_bytes") / MIB as f64;
    assert!((0.5..2.1).contains(&unread_mib), "{unread_mib} MiB; the credit of the streams allows 4");
    drop(stuck);
    until("the memory is free", async || held_bytes(&server) == 0.0).await;
}

#[tokio::test]
async fn write_with_too_many_ranges_is_applied_and_the_member_starts_again() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &["--client-memory-bytes=8MiB"]);
    let mut client = fill(&server, 2, MIB).await;
    let op = |request| pb::RequestOp { request: Some(request) };
    let mut success = vec![op(pb::request_op::Request::RequestRange(list())); 127];
    success.push(op(pb::request_op::Request::RequestPut(pb::PutRequest {
        key: "a".into(),
        ..Default::default()
    })));
    let refusal =
        client.kv.txn(pb::TxnRequest { success, ..Default::default() }).await.expect_err("it needs 254 MiB");
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert!(refusal.message().contains("the request was applied"), "{refusal}");
    server.kill();
    server.spawn();
    server.wait_ready();
    assert!(Client::new(&server.endpoint()).get("a", 0).await.expect("it serves").is_some());
}

#[tokio::test]
async fn memory_limit_lowers_the_quota() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--memory-limit-bytes=6MiB"]);
    assert!(server.log().contains("lowered the quota"), "{}", server.log_tail());
    assert_eq!(status(&server.endpoint()).await.expect("it serves").db_size_quota, 4 * MIB as i64);
    let mut client = fill(&server, 3, MIB).await;
    let refusal = client.put("k3", vec![b'v'; MIB]).await.expect_err("the quota is reached");
    assert_eq!(refusal.message(), "etcdserver: mvcc: database space exceeded");
}

#[tokio::test]
async fn long_responses_in_json_are_complete() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    fill(&server, 30, 10_000).await;
    let list = send(server.client_port, "POST", "/v3/kv/range", &[], ALL_KEYS).await.text().await;
    let list: Value = serde_json::from_str(&list).expect("the response is JSON");
    assert_eq!((list["kvs"].as_array().map(Vec::len), &list["count"]), (Some(30), &Value::from("30")));

    let create = r#"{"create_request":{"key":"aw==","range_end":"bA==","start_revision":1}}"#;
    let mut watch = send(server.client_port, "POST", "/v3/watch", &[], create).await;
    assert!(watch.line().await.expect("the watcher is created").contains("created"));
    let events = watch.line().await.expect("there are events");
    let events: Value = serde_json::from_str(&events).expect("the line is JSON");
    assert_eq!(events["result"]["events"].as_array().map(Vec::len), Some(30));
}
