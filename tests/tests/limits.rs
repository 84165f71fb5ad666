//! When a member reaches one of its limits, it informs the operator and keeps running.

use std::net::TcpStream;
use std::path::Path;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::status;
use holdfast_tests::process::{Program, Server};
use holdfast_tests::wait::until;

/// Starts a server with a limit of open files.
fn spawn_with_files(scratch: &Path, files: u32) -> Server {
    let mut server = Server::new(Program::holdfast(), &scratch.join("data"), "default");
    server.bootstrap(&["--initial-cluster", &format!("default={}", server.peer_url())]);
    server.set_launcher(&["/bin/sh", "-ec", &format!("ulimit -n {files}; exec \"$@\""), "sh"]);
    server.spawn();
    server
}

#[tokio::test]
async fn connections_leave_enough_open_files_for_the_log() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = spawn_with_files(scratch.path(), 250);
    server.wait_ready();
    let mut client = Client::new(&server.endpoint());
    client.put("before", "1").await.expect("it serves");
    // All of them connect: the system accepts those that the server leaves waiting.
    let connect = |_| TcpStream::connect(("127.0.0.1", server.client_port)).expect("it listens");
    let idle: Vec<TcpStream> = (0..400).map(connect).collect();
    until("the log contains a warning", async || server.log().contains("the limit of open files")).await;
    // Fills several segments of the log, for which the server opens files.
    for _ in 0..24 {
        client.put("large", vec![b'v'; 1 << 20]).await.expect("an open connection is still served");
    }
    drop(idle);
    Client::new(&server.endpoint()).get("before", 0).await.expect("there is a free connection again");
}

#[test]
fn too_low_limit_of_open_files_prevents_the_start() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = spawn_with_files(scratch.path(), 150);
    assert_eq!(server.wait_end().code(), Some(1));
    let log = server.log();
    assert!(log.contains("file descriptor limit of etcd process is too low; please set higher"), "{log}");
}

/// 0 means no limit of streams, as in etcd.
#[tokio::test]
async fn connection_limits_may_be_0_or_the_maximum() {
    const LONGEST: &str = "2562047h";
    for (streams, time, bytes) in [("0", "0s", "1000"), ("4294967295", LONGEST, "18446744073709551615")] {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let times = ["min-time", "interval", "timeout"].map(|name| format!("--grpc-keepalive-{name}={time}"));
        let [min_time, interval, timeout] = times.each_ref().map(String::as_str);
        let limits = ["--max-concurrent-streams", streams, "--max-request-bytes", bytes];
        let flags = [&limits[..], &[min_time, interval, timeout]].concat();
        let server = Server::start(Program::holdfast(), scratch.path(), &flags);
        Client::new(&server.endpoint()).put("key", "value").await.expect("it serves");
    }
}

#[tokio::test]
async fn status_reports_the_alarm_and_reclaimable_space() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--quota-backend-bytes=5000000"]);
    let mut client = Client::new(&server.endpoint());
    let refusal = loop {
        if let Err(refusal) = client.put("key", vec![b'v'; 1 << 20]).await {
            break refusal;
        }
    };
    assert_eq!(refusal.message(), "etcdserver: mvcc: database space exceeded");
    until("the alarm is logged", async || server.log().contains("\"msg\":\"alarm raised\"")).await;
    let sizes = async || {
        let status = status(&server.endpoint()).await.expect("it serves");
        (status.db_size, status.db_size_in_use)
    };
    // History counts as in use, so defragmentation would free nothing.
    let (size, in_use) = sizes().await;
    assert_eq!(in_use, size);
    let revision = client.get("key", 0).await.expect("reads still succeed").expect("it exists").1;
    let compact = pb::CompactionRequest { revision, physical: true };
    client.kv.compact(compact).await.expect("the compaction succeeds");
    let (size, in_use) = sizes().await;
    assert!(in_use < size / 2, "{in_use} of {size}");
    client.maintenance.defragment(pb::DefragmentRequest {}).await.expect("the request succeeds");
    assert_eq!(sizes().await, (in_use, in_use));
    let status = status(&server.endpoint()).await.expect("it serves");
    let disarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate.into(),
        member_id: status.header.expect("every response has a header").member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    client.maintenance.alarm(disarm).await.expect("the request succeeds");
    client.put("key", "small").await.expect("there is space again");
    until("the end of the alarm is logged", async || server.log().contains("\"msg\":\"alarm disarmed\""))
        .await;
}
