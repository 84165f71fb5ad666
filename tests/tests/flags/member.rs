//! Flags for the identity, the limits and the storage of a single member.

use std::fs;
use std::path::Path;
use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Schemes, Server, free_port, http_get};
use holdfast_tests::wait::until;
use holdfast_tests::wait::until_logged;
use holdfast_tests::watch_stream::WatchStream;

use super::holdfast;
use super::setup::Site;

/// Whether a file in `directory` contains these bytes.
fn has_stored(directory: &Path, bytes: &[u8]) -> bool {
    let paths =
        fs::read_dir(directory).expect("the server created it").map(|entry| entry.expect("ours").path());
    // Spare segments may be renamed meanwhile, but they contain no data.
    let mut contents = paths.filter_map(|path| fs::read(path).ok());
    contents.any(|content| content.windows(bytes.len()).take(1 << 16).any(|window| window == bytes))
}

#[tokio::test]
async fn member_has_the_name_urls_and_directories_of_its_flags() {
    let site = Site::new();
    let [client, peer, metrics] = [(); 3].map(|()| free_port());
    let url = |port| format!("http://127.0.0.1:{port}");
    let public_client = url(free_port());
    let public_peer = url(free_port());
    let data = site.path("other-data");
    let wal = site.path("other-wal");
    let flags = [
        "--name=chosen",
        &format!("--data-dir={}", data.display()),
        &format!("--wal-dir={}", wal.display()),
        &format!("--listen-client-urls={}", url(client)),
        &format!("--listen-peer-urls={}", url(peer)),
        &format!("--listen-metrics-urls={}", url(metrics)),
        &format!("--advertise-client-urls={public_client}"),
        &format!("--initial-advertise-peer-urls={public_peer}"),
    ];
    let server = site.spawn("one", Schemes::PLAIN, &flags);
    until_logged(&server, &["ready to serve client requests"]).await;
    let mut client = Client::new(&url(client));
    let listed = client.cluster.member_list(pb::MemberListRequest::default()).await.expect("it serves");
    let member = listed.into_inner().members.remove(0);
    assert_eq!(member.name, "chosen");
    assert_eq!((member.client_ur_ls, member.peer_ur_ls), (vec![public_client], vec![public_peer]));
    assert!(http_get(peer, "/version").is_some() && http_get(metrics, "/metrics").is_some());
    client.put("key", "a value in the log").await.expect("it serves");
    assert!(data.join("member").is_dir() && has_stored(&wal, b"a value in the log"));
}

#[tokio::test]
async fn cluster_id_depends_on_the_token() {
    let site = Site::new();
    let mut server = Server::new(Program::holdfast(), &site.path("one"), "one");
    let mut ids = Vec::new();
    for token in ["--initial-cluster-token=a", "--initial-cluster-token=b", "--initial-cluster-token=a"] {
        server.set_flags(&[token]);
        server.spawn();
        server.wait_ready();
        let mut client = Client::new(&server.endpoint());
        let status = client.maintenance.status(pb::StatusRequest {}).await.expect("it serves");
        ids.push(status.into_inner().header.expect("every response has a header").cluster_id);
        server.kill();
        fs::remove_dir_all(server.directory()).expect("scratch is writable");
    }
    assert!(ids[0] != ids[1] && ids[0] == ids[2], "{ids:?}");
}

#[tokio::test]
async fn requests_above_the_limits_are_refused() {
    let site = Site::new();
    let server = site.start("one", &["--max-txn-ops=2", "--max-request-bytes=1000", "--max-learners=0"]);
    let mut client = Client::new(&server.endpoint());
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    let operation = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) };
    let txn = |count| pb::TxnRequest { success: vec![operation.clone(); count], ..Default::default() };
    client.kv.txn(txn(2)).await.expect("it is within the limit");
    let refused = client.kv.txn(txn(3)).await.expect_err("it has too many operations");
    assert_eq!(refused.message(), "etcdserver: too many operations in txn request");

    client.put("k", vec![0; 900]).await.expect("it is within the limit");
    let refused = client.put("k", vec![0; 1100]).await.expect_err("it is too large");
    assert_eq!(refused.message(), "etcdserver: request is too large");

    let peer_ur_ls = vec![format!("http://127.0.0.1:{}", free_port())];
    let refused = client.cluster.member_add(pb::MemberAddRequest { peer_ur_ls, is_learner: true }).await;
    assert_eq!(
        refused.expect_err("no learner is allowed").message(),
        "etcdserver: too many learner members in cluster"
    );
}

#[tokio::test]
async fn passwords_have_the_configured_cost_and_unused_tokens_expire() {
    let site = Site::new();
    let server = site.start("one", &["--bcrypt-cost=5", "--auth-token-ttl=1"]);
    let mut client = Client::new(&server.endpoint());
    let name = "root".to_owned();
    let password = "secret".to_owned();
    let user =
        pb::AuthUserAddRequest { name: name.clone(), password: password.clone(), ..Default::default() };
    client.auth.user_add(user).await.expect("there is no such user");
    // A bcrypt hash begins with its version and its cost.
    assert!(has_stored(&server.directory().join("member/wal"), b"$05$"));
    let role = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    client.auth.user_grant_role(role).await.expect("the user exists");
    client.auth.auth_enable(pb::AuthEnableRequest {}).await.expect("there is a user root");
    let login = client.auth.authenticate(pb::AuthenticateRequest { name, password }).await;
    client.token = Some(login.expect("it is the password").into_inner().token);
    // A request would renew the token, so the test cannot poll.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    let request = client.request(pb::AuthUserListRequest {});
    let expired = client.auth.user_list(request).await.expect_err("the token has expired");
    assert_eq!(expired.message(), "etcdserver: invalid auth token");
}

#[tokio::test]
async fn idle_watcher_receives_progress_notifications() {
    let site = Site::new();
    let server = site.start("one", &["--watch-progress-notify-interval=100ms"]);
    let create = pb::WatchCreateRequest { key: "k".into(), progress_notify: true, ..Default::default() };
    let mut watch = WatchStream::open(&mut Client::new(&server.endpoint()), create).await.expect("it serves");
    assert!(watch.next().await.created);
    let progress = watch.next().await;
    assert!(progress.events.is_empty() && !progress.created && !progress.canceled, "{progress:?}");
}

#[tokio::test]
async fn only_extensive_metrics_have_the_latency_of_calls() {
    let site = Site::new();
    for (name, flag, has_latency) in [("one", "--metrics=basic", false), ("two", "--metrics=extensive", true)]
    {
        let server = site.start(name, &[flag]);
        Client::new(&server.endpoint()).put("k", "v").await.expect("it serves");
        let page = || http_get(server.client_port, "/metrics").expect("it serves");
        until("the call is counted", async || {
            page().lines().any(|line| {
                line.starts_with("grpc_server_handled_total")
                    && line.contains("\"Put\"")
                    && line.ends_with(" 1")
            })
        })
        .await;
        assert_eq!(page().contains("grpc_server_handling_seconds_bucket"), has_latency, "{flag}");
    }
}

#[test]
fn two_servers_share_a_port_only_with_reuse_port() {
    let site = Site::new();
    let shared = format!("--listen-metrics-urls=http://127.0.0.1:{}", free_port());
    let _first = site.start("first", &[&shared, "--socket-reuse-port"]);
    let _second = site.start("second", &[&shared, "--socket-reuse-port"]);
    let mut third = site.spawn("third", Schemes::PLAIN, &[&shared]);
    assert_eq!(third.wait_end().code(), Some(1));
    assert!(third.log().contains("address already in use"), "{}", third.log_tail());
}

/// The number of system calls in a record that make a write to the log durable.
/// Shape: see server/member/src/disk/syscall_log.rs.
fn durable_log_writes(mut record: &[u8]) -> usize {
    const WRITTEN: u8 = 4;
    const FLUSHED: u8 = 6;
    let mut count = 0;
    while let Some((kind, rest)) = record.split_first() {
        record = &rest[8..];
        let [path, _bytes] = [(); 2].map(|()| {
            let (length, rest) = record.split_first_chunk().expect("each record is complete");
            let (text, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
            record = rest;
            text
        });
        count += usize::from([WRITTEN, FLUSHED].contains(kind) && path.starts_with(b"wal/"));
    }
    count
}

#[tokio::test]
async fn log_is_not_flushed_with_unsafe_no_fsync() {
    let site = Site::new();
    for (name, flag, is_flushed) in
        [("safe", "--unsafe-no-fsync=false", true), ("unsafe", "--unsafe-no-fsync", false)]
    {
        let record = site.path(&format!("{name}.calls"));
        let mut server = Server::new(Program::holdfast(), &site.path(name), name);
        server.set_variable("HOLDFAST_DISK_TAPE", &record.display().to_string());
        server.set_flags(&[flag]);
        server.spawn();
        server.wait_ready();
        Client::new(&server.endpoint()).put("k", "v").await.expect("it serves");
        server.terminate();
        let count = durable_log_writes(&fs::read(record).expect("the server wrote it"));
        assert_eq!(count > 0, is_flushed, "{flag}: {count}");
    }
}

#[test]
fn version_is_printed_instead_of_a_start() {
    let site = Site::new();
    // If the flag were ignored, the invalid timeout would prevent a start on the default ports.
    let (code, out, _) = holdfast(&site.path(""), &["--version", "--election-timeout=0"]);
    assert_eq!((code, out.lines().next()), (Some(0), Some("etcd Version: 3.7.4")));
}
