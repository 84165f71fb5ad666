//! Distributed tracing, with the receiver of the OpenTelemetry Collector.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::{Group, or_skip};
use holdfast_tests::client::Client;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::etcd::all_programs;
use holdfast_tests::foreign::build_go;
use holdfast_tests::process::{Program, Server, free_port};
use holdfast_tests::wait::{until, until_logged};
use serde_json::{Value, json};

const CALLER_SPAN: &str = "00f067aa0ba902b7";
const WAITS: [&str; 5] = ["wait_queue", "wait_leader", "wait_disk", "wait_majority", "apply"];

struct Collector {
    process: Child,
    output: PathBuf,
}

impl Collector {
    async fn start(scratch: &Path, address: &str) -> Option<Collector> {
        or_skip(Group::Clients.check_selected())?;
        let programs = or_skip(build_go(&Path::new(env!("CARGO_MANIFEST_DIR")).join("collector"), scratch))?;

        let output = scratch.join("spans");
        let mut command = Command::new(programs.join("collector"));
        command
            .arg(address)
            .stdin(Stdio::piped())
            .stdout(File::create(&output).expect("scratch is writable"));

        let collector = Collector { process: command.spawn().expect("it is built"), output };
        until("the collector listens", async || !collector.spans().is_empty()).await;
        Some(collector)
    }

    fn spans(&self) -> Vec<Value> {
        let text = fs::read_to_string(&self.output).expect("it exists");
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Waits for the span with this name and parent.
    async fn child(&self, parent: &Value, name: &str) -> Value {
        let is_child = |span: &Value| span["trace"] == parent["trace"] && span["parent"] == parent["id"];
        let find = || self.spans().into_iter().find(|span| is_child(span) && span["name"] == name);

        until(name, async || find().is_some()).await;
        find().expect("it has arrived")
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.process.wait().expect("it ends with its input");
    }
}

fn in_trace<T>(trace: &str, flags: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let header = format!("00-{trace}-{CALLER_SPAN}-{flags}").parse().expect("it is ASCII");
    request.metadata_mut().insert("traceparent", header);
    request
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), ..Default::default() }
}

/// Returns the methods, each with the name of its inner span.
async fn call_each_method(client: &mut Client, trace: &str) -> [(&'static str, &'static str); 7] {
    let range = pb::RangeRequest { key: "a".into(), range_end: "z".into(), limit: 3, ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: "k".into(), ..Default::default() };
    let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put("t"))) }];

    client.kv.put(in_trace(trace, "01", put("k"))).await.expect("served");
    client.kv.range(in_trace(trace, "01", range)).await.expect("served");
    client.kv.delete_range(in_trace(trace, "01", delete)).await.expect("served");
    client
        .kv
        .txn(in_trace(trace, "01", pb::TxnRequest { success, ..Default::default() }))
        .await
        .expect("served");
    client
        .kv
        .compact(in_trace(trace, "01", pb::CompactionRequest { revision: 2, physical: false }))
        .await
        .expect("served");
    client
        .lease
        .lease_grant(in_trace(trace, "01", pb::LeaseGrantRequest { id: 7, ttl: 60 }))
        .await
        .expect("served");
    client
        .lease
        .lease_revoke(in_trace(trace, "01", pb::LeaseRevokeRequest { id: 8 }))
        .await
        .expect_err("unknown");

    [
        ("KV/Put", "put"),
        ("KV/Range", "range"),
        ("KV/DeleteRange", "delete_range"),
        ("KV/Txn", "txn"),
        ("KV/Compact", "compact"),
        ("Lease/LeaseGrant", "lease_grant"),
        ("Lease/LeaseRevoke", "lease_revoke"),
    ]
}

async fn check_waits(collector: &Collector, write: &Value) {
    for name in WAITS {
        let wait = collector.child(write, name).await;
        let times = [&write["start"], &wait["start"], &wait["end"], &write["end"]].map(Value::as_u64);
        assert!(times.is_sorted(), "{wait} is not inside {write}");
        assert!(name != "wait_disk" || wait["start"] != wait["end"], "a flush needs a later turn");
    }
}

#[tokio::test]
async fn collector_gets_the_spans_of_etcd_and_the_waits_of_a_write() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let address = format!("127.0.0.1:{}", free_port());
    let Some(collector) = Collector::start(scratch.path(), &address).await else { return };
    let flags = [
        "--enable-distributed-tracing",
        &format!("--distributed-tracing-address={address}"),
        "--distributed-tracing-service-name=store",
        "--distributed-tracing-instance-id=one",
        "--distributed-tracing-sampling-rate=1000000",
    ];

    let mut of_programs = Vec::new();
    for (number, program) in (1..).zip(all_programs()) {
        let is_holdfast = number == 1;
        let cluster = ProcessCluster::start(program, 3, &flags);
        let mut client = Client::new(&cluster.endpoints()[(cluster.leader().await + 1) % 3]);
        let trace = format!("{number:032x}");
        client.kv.put(in_trace(&trace, "00", put("unsampled"))).await.expect("served");
        client.put(trace.clone(), "without a caller").await.expect("served");

        let mut found = Vec::new();
        for (method, name) in call_each_method(&mut client, &trace).await {
            let caller = json!({ "trace": trace, "id": CALLER_SPAN });
            let mut call = collector.child(&caller, &format!("etcdserverpb.{method}")).await;
            let request = collector.child(&call, name).await;
            if is_holdfast && name != "range" {
                check_waits(&collector, &request).await;
            }

            call["attributes"].as_object_mut().expect("a map").retain(|key, _| key.starts_with("rpc."));
            found.push(json!([call["kind"], call["attributes"], request["kind"], request["attributes"]]));
            assert_eq!(call["resource"], json!({ "service.name": "store", "service.instance.id": "one" }));
        }

        let has_put = |key: &str| collector.spans().iter().any(|span| span["attributes"]["key"] == key);
        assert!(has_put(&trace) && !has_put("unsampled"));
        of_programs.push(found);
    }
    assert_eq!(of_programs.first(), of_programs.last());
}

#[tokio::test]
async fn spans_arrive_after_a_restart_of_the_collector() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let address = format!("127.0.0.1:{}", free_port());
    let Some(collector) = Collector::start(scratch.path(), &address).await else { return };
    let flags = ["--enable-distributed-tracing", &format!("--distributed-tracing-address={address}")];
    let server = Server::start(Program::holdfast(), scratch.path(), &flags);

    let trace = format!("{:032x}", 1);
    let caller = json!({ "trace": trace, "id": CALLER_SPAN });
    let mut client = Client::new(&server.endpoint());
    client.kv.put(in_trace(&trace, "01", put("k"))).await.expect("served");
    collector.child(&caller, "etcdserverpb.KV/Put").await;

    drop(collector);
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    client.kv.range(in_trace(&trace, "01", range)).await.expect("served");
    until_logged(&server, &["cannot export traces"]).await;

    let second_scratch = tempfile::tempdir().expect("a scratch directory");
    let collector = Collector::start(second_scratch.path(), &address).await.expect("it has started before");
    let call = collector.child(&caller, "etcdserverpb.KV/Range").await;
    collector.child(&call, "range").await;
    until_logged(&server, &["traces are exported again"]).await;
}

#[tokio::test]
async fn member_serves_and_stops_while_its_collector_is_silent() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = format!("--distributed-tracing-address={}", silent.local_addr().expect("it is bound"));
    let flags = ["--enable-distributed-tracing", &address, "--distributed-tracing-sampling-rate=1000000"];
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &flags);

    // Their spans overflow the queue.
    let mut client = Client::new(&server.endpoint());
    for _ in 0..700 {
        client.put("k", "v").await.expect("served");
    }

    until_logged(&server, &["cannot export traces"]).await;
    until_logged(&server, &["spans of traces are lost", "the queue is full"]).await;
    server.terminate();
    assert!(server.log().contains("closed etcd server"), "{}", server.log_tail());
}

#[tokio::test]
async fn collector_may_listen_on_a_socket_file() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let path = scratch.path().join("otel.sock");
    let collector = tokio::net::UnixListener::bind(&path).expect("scratch is writable");
    let address = format!("--distributed-tracing-address=unix://{}", path.display());
    let flags = ["--enable-distributed-tracing", &address, "--distributed-tracing-sampling-rate=1000000"];
    let server = Server::start(Program::holdfast(), scratch.path(), &flags);

    Client::new(&server.endpoint()).put("k", "v").await.expect("served");

    let accepted = tokio::time::timeout(std::time::Duration::from_secs(60), collector.accept()).await;
    assert!(accepted.is_ok(), "the member does not connect: {}", server.log_tail());
}
