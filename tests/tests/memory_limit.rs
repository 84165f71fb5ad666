//! Members with a real memory limit are filled in each way, and brought back by the steps of the manual.

mod churn;
mod floods;
mod leaks;

use futures_util::{StreamExt, TryStreamExt, stream};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::etcdserverpb::watch_request::RequestUnion;
use holdfast_report::{Group, or_skip};
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::memory_group::{MemoryGroup, anonymous_bytes};
use holdfast_tests::process::{Program, Schemes, Server, built, http_get, run_ctl};
use holdfast_tests::wait::{until, until_logged};
use holdfast_tests::watch_stream::WatchStream;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

const MIB: u64 = 1 << 20;
/// Each way fills a member with fewer calls.
const CALLS_MAX: u64 = 200_000;
/// This many large values take most of the space of a member with 256 MiB.
const BALLAST_VALUES: u64 = 300;
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

fn part_bytes(server: &Server, part: &str) -> f64 {
    let metrics = http_get(server.client_port, "/metrics").expect("the member serves metrics");
    let start = format!("holdfast_memory_bytes{{part=\"{part}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).expect("the part exists")
}

/// Makes numbered calls, `width` at a time, until one is refused.
async fn until_refused<F: Future<Output = Result<(), Status>>>(
    width: usize,
    call: impl Fn(u64) -> F,
) -> Status {
    // Calls that are dropped could still take effect later, so each round is awaited.
    for first in (0..CALLS_MAX).step_by(width) {
        let results: Vec<_> = stream::iter(first..).take(width).map(&call).buffered(width).collect().await;
        if let Some(refusal) = results.into_iter().find_map(Result::err) {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            return refusal;
        }
    }
    panic!("no call was refused")
}

async fn put_small_keys(mut client: Client, number: u64, lease: i64) -> Result<(), Status> {
    let put =
        |n| pb::PutRequest { key: format!("leak/{number:090}/{n}").into(), lease, ..Default::default() };
    let op = |n| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put(n))) };
    client
        .kv
        .txn(pb::TxnRequest { success: (0..128).map(op).collect(), ..Default::default() })
        .await
        .map(drop)
}

async fn put_large_value(mut client: Client, key: String) -> Result<(), Status> {
    client.put(key, vec![b'v'; MIB as usize / 2]).await.map(drop)
}

async fn put_ballast(client: &Client, prefix: &str, count: u64) {
    let puts = stream::iter(0..count).map(|n| put_large_value(client.clone(), format!("{prefix}/{n:03}")));
    puts.buffered(2).try_collect::<()>().await.expect("there is space");
}

/// During NOSPACE, `/health` fails, as that of etcd does.
async fn until_serving(cluster: &ProcessCluster) {
    for endpoint in cluster.endpoints() {
        until("the member serves reads", async || Client::new(&endpoint).get("any", 0).await.is_ok()).await;
    }
}

/// The steps of the manual after NOSPACE.
async fn free_space(cluster: &ProcessCluster, prefix: &str) {
    cluster.ctl_text(&["del", "--prefix", prefix]);
    let endpoint = cluster.members[cluster.leader().await].endpoint();
    Client::new(&endpoint).get("any", 0).await.expect("it serves reads");
    let revision = status(&endpoint).await.expect("it responds").header.expect("it has a header").revision;
    cluster.ctl_text(&["compact", "--physical", &revision.to_string()]);
    for endpoint in cluster.endpoints() {
        Client::new(&endpoint).get("any", 0).await.expect("it has applied the compaction");
    }
    cluster.ctl_text(&["defrag"]);
    cluster.ctl_text(&["alarm", "disarm"]);
    cluster.ctl_text(&["put", "in service", "yes"]);
}

#[tokio::test]
async fn no_member_is_killed_however_it_is_filled() {
    // This is declared first, so that it is dropped after the members.
    let mut groups = Vec::new();
    let mut cluster =
        ProcessCluster::prepare(&std::env::temp_dir(), Program::holdfast(), Schemes::PLAIN, 3, STEADY);
    groups.extend(cluster.members.iter_mut().map(|member| MemoryGroup::around(member, 256 * MIB)));
    cluster.start_all();
    let leader = cluster.leader().await;
    let mut client = Client::new(&cluster.members[leader].endpoint());
    let report = |way: &str| {
        let peaks: Vec<u64> = groups.iter().map(|group| group.take_peak_bytes() / MIB).collect();
        println!("{way}: peaks of {peaks:?} MiB; control groups: {}", groups[0].is_control_group());
    };

    // The sample fills most of the memory with large values, which is much quicker.
    put_ballast(&client, "leak/ballast", Group::Ring3.sample_or_full(BALLAST_VALUES, 0)).await;
    let refusal = until_refused(8, |n| put_small_keys(client.clone(), n, 0)).await;
    assert_eq!(refusal.message(), NO_SPACE);
    let overview = String::from_utf8_lossy(&cluster.ctl(&["cluster"]).stdout).into_owned();
    assert!(overview.contains("reserve") && overview.contains("--auto-free-space"), "{overview}");
    free_space(&cluster, "leak/").await;
    report("small keys");
    let Some(()) = or_skip(Group::Ring3.check_selected()) else { return };

    until_refused(2, |_| put_large_value(client.clone(), "leak/history".to_owned())).await;
    free_space(&cluster, "leak/").await;
    report("history");

    // The next ways begin with most of the memory in use, which makes them short.
    put_ballast(&client, "ballast", BALLAST_VALUES).await;
    let lease = client.grant(3600).await.expect("there is space");
    until_refused(8, |n| put_small_keys(client.clone(), n, lease)).await;
    client.lease.lease_revoke(pb::LeaseRevokeRequest { id: lease }).await.expect("it needs no space");
    free_space(&cluster, "leak/").await;
    report("keys of a lease");

    let follower = (leader + 1) % 3;
    cluster.members[follower].kill();
    fill_with_roles_and_leases(&client).await;
    fill_with_clients(&cluster, leader).await;
    report("roles, leases, watchers, streams and connections");

    cluster.members[follower].spawn();
    until_serving(&cluster).await;
    let backup = cluster.scratch().join("backup.db").display().to_string();
    // On a busy machine, the thread that hashes these 170 MB gets a tenth of the time of another one.
    let save = ["snapshot", "save", &backup, "--command-timeout=10m"];
    let (is_saved, output) = run_ctl(&built("holdfastctl"), &cluster.members[leader], &save);
    assert!(is_saved, "{output}");
    until_logged(&cluster.members[follower], &["applied snapshot"]).await;
    report("a snapshot and a backup");

    assert!(!cluster.members.iter_mut().any(Server::has_ended), "{}", cluster.logs());
    cluster.members.iter_mut().for_each(Server::kill);
    cluster.members.iter_mut().for_each(Server::spawn);
    until_serving(&cluster).await;
    free_space(&cluster, "ballast/").await;
    report("a restart");
    assert!(!cluster.members.iter_mut().any(Server::has_ended), "{}", cluster.logs());
}

async fn fill_with_leases(client: &Client) {
    let grant = |_| {
        let mut client = client.clone();
        async move { client.grant(3600).await.map(drop) }
    };
    let refusal = until_refused(256, grant).await;
    assert!(refusal.message().contains("no memory for more leases"), "{refusal}");
}

async fn fill_with_roles_and_leases(client: &Client) {
    let add_role = |n: u64| {
        let mut auth = client.auth.clone();
        async move { auth.role_add(pb::AuthRoleAddRequest { name: format!("{n:060000}") }).await.map(drop) }
    };
    fill_with_leases(client).await;
    until_refused(1, |n| put_large_value(client.clone(), format!("ballast/more/{n}"))).await;
    assert!(until_refused(1, add_role).await.message().contains("users, roles"));
    // These need no space, but push what the stopped follower lacks out of the log.
    for _ in 0..20 {
        let nothing = pb::DeleteRangeRequest { key: vec![b'x'; MIB as usize].into(), ..Default::default() };
        client.kv.clone().delete_range(nothing).await.expect("it is served during NOSPACE");
    }
}

fn large_watcher(number: u64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: format!("{number:010000}").into(), ..Default::default() }
}

/// Adds watchers to a stream until one is refused. All earlier responses must have been read.
async fn leak_watchers(stream: &mut WatchStream) {
    for number in 1..CALLS_MAX {
        stream.create(large_watcher(number)).await;
        let response = stream.next().await;
        if response.canceled {
            assert!(response.cancel_reason.contains("no memory for more watchers"), "{response:?}");
            return;
        }
    }
    panic!("no watcher was refused");
}

/// Leaks watchers and streams until each is refused.
async fn leak_watchers_and_streams(member: &Server) -> Vec<WatchStream> {
    let mut client = Client::new(&member.endpoint());
    let mut watchers = WatchStream::open(&mut client, large_watcher(0)).await.expect("it is the first");
    assert!(!watchers.next().await.canceled);
    leak_watchers(&mut watchers).await;

    let mut streams = vec![watchers];
    let refusal = loop {
        assert!(streams.len() < CALLS_MAX as usize, "no stream was refused");
        match WatchStream::open(&mut client, large_watcher(0)).await {
            Ok(stream) => streams.push(stream),
            Err(refusal) => break refusal,
        }
    };
    assert!(refusal.message().contains("no memory for more streams"), "{refusal}");
    streams
}

/// Health checks and operators still get through.
async fn fill_with_clients(cluster: &ProcessCluster, m: usize) {
    let member = &cluster.members[m];
    let _streams = leak_watchers_and_streams(member).await;
    let mut connections: Vec<Client> = (0..400).map(|_| Client::new(&member.endpoint())).collect();
    for connection in &mut connections {
        connection.get("k", 0).await.expect("the largest client gives way");
    }
    assert!(http_get(member.client_port, "/livez").is_some());
    assert!(cluster.ctl_text(&["alarm", "list"]).contains("NOSPACE"));
}

/// Runs clients against one member with 80 MiB, which has to serve afterwards.
async fn assert_survives(clients: impl AsyncFnOnce(&Server)) {
    let mut groups = Vec::new();
    let mut cluster =
        ProcessCluster::prepare(&std::env::temp_dir(), Program::holdfast(), Schemes::PLAIN, 1, STEADY);
    groups.push(MemoryGroup::around(&mut cluster.members[0], 80 * MIB));
    cluster.start_all();
    clients(&cluster.members[0]).await;
    cluster.ctl_text(&["get", "any"]);
    println!("a peak of {} MiB", groups[0].take_peak_bytes() / MIB);
}

#[tokio::test]
async fn member_survives_a_leak_of_only_leases() {
    let Some(()) = or_skip(Group::Ring3.check_selected()) else { return };
    assert_survives(async |server| fill_with_leases(&Client::new(&server.endpoint())).await).await;
}

#[tokio::test]
async fn member_survives_many_watchers_that_do_not_read() {
    assert_survives(async |server| {
        let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
        let mut frozen = Vec::new();
        for _ in 0..150 {
            let request =
                pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create.clone())) };
            let endpoint = Endpoint::from_shared(server.endpoint()).expect("the URL is valid");
            let mut client = Client::over(endpoint.initial_stream_window_size(300_000).connect_lazy());
            frozen.push(client.watch.watch(stream::iter([request])).await.expect("there is memory"));
        }
        let mut client = Client::new(&server.endpoint());
        let mut reading = WatchStream::open(&mut client, create).await.expect("there is memory");
        assert!(reading.next().await.created);
        for _ in 0..20 {
            client.put("k", vec![b'v'; 200_000]).await.expect("there is space");
            assert_eq!(reading.next().await.events.len(), 1);
        }
    })
    .await;
}

#[tokio::test]
async fn member_survives_many_unfinished_headers() {
    assert_survives(async |server| {
        let head = format!("GET /health HTTP/1.1\r\nlong: {}", "x".repeat(900_000));
        let mut sockets = Vec::new();
        for _ in 0..150 {
            let mut socket = TcpStream::connect(("127.0.0.1", server.client_port)).await.expect("it listens");
            // The member closes some.
            socket.write_all(head.as_bytes()).await.ok();
            sockets.push(socket);
        }
        until_logged(server, &["disconnecting the client that holds most"]).await;
    })
    .await;
}

#[tokio::test]
async fn start_with_too_little_memory_names_a_limit_that_is_enough() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let client = Client::new(&server.endpoint());
    for n in 0..120 {
        put_large_value(client.clone(), format!("k{n}")).await.expect("there is space");
    }
    server.terminate();
    server.set_flags(&["--memory-limit-bytes=40MiB"]);
    server.spawn();
    assert_eq!(server.wait_end().code(), Some(1));
    let log = server.log_tail();
    assert!(log.contains("the data does not fit into the memory limit of 40 MiB"), "{log}");

    let needed =
        log.split("to at least ").nth(1).and_then(|rest| rest.split(' ').next()).expect("it names a limit");
    server.set_flags(&[&format!("--memory-limit-bytes={needed}MiB")]);
    server.spawn();
    server.wait_ready();
    assert!(Client::new(&server.endpoint()).get("k119", 0).await.expect("it serves").is_some());
}

#[tokio::test]
async fn connections_and_streams_take_no_more_than_they_count() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &["--memory-limit-bytes=1GiB"]);
    let resident = || anonymous_bytes(server.pid()).unwrap_or(0) as f64;
    let counted = || part_bytes(&server, "connections") + part_bytes(&server, "watchers");
    let mut clients: Vec<Client> = (0..300).map(|_| Client::new(&server.endpoint())).collect();
    let mut streams = Vec::new();
    for streams_each in [0, 5] {
        let unexplained = resident() - counted();
        for client in &mut clients {
            client.get("k", 0).await.expect("it serves");
            for _ in 0..streams_each {
                let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
                streams.push(WatchStream::open(client, create).await.expect("there is memory"));
            }
        }

        until("the account explains the growth", async || resident() - counted() < unexplained + 2e6).await;
    }
}

#[tokio::test]
async fn member_that_frees_space_disarms_its_alarm() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = ["--auto-free-space", "--quota-backend-bytes=2MiB"];
    let server = Server::start(Program::holdfast(), scratch.path(), &flags);
    let mut client = Client::new(&server.endpoint());
    let refusal = until_refused(1, |n| put_large_value(client.clone(), format!("k{n}"))).await;
    assert_eq!(refusal.message(), NO_SPACE);
    until("a quarter of the quota is enough", async || client.put("small", "v").await.is_ok()).await;
}
