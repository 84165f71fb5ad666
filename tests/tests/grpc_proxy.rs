//! `holdfast grpc-proxy start`: clients get the same responses as without it, and the cluster has less load.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use futures_util::StreamExt;
use holdfast_net::peer::PeerTransport;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::tls::{Socket, TlsDialer, TlsSettings};
use holdfast_report::Group;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{FailoverClient, ProcessCluster};
use holdfast_tests::http::send_over;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, Server, built, http_get};
use holdfast_tests::proxy_process::{ProxyProcess, free_address};
use holdfast_tests::script::{Request, Script};
use holdfast_tests::send::{MaskedResponse, send_request};
use holdfast_tests::wait::until;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

fn start(endpoints: &[String], flags: &[&str]) -> ProxyProcess {
    ProxyProcess::start("grpc-proxy", &[&["--endpoints", &endpoints.join(",")], flags].concat(), None)
}

/// Value of a metric on a page; 0 if it is missing.
fn metric(port: u16, page: &str, name: &str) -> u64 {
    let text = http_get(port, page).expect("the page exists");
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.map_or(0, |value| value.parse().expect("a number"))
}

fn watch_request(union: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(union) }
}

type Requests = mpsc::UnboundedSender<pb::WatchRequest>;

/// Opens a stream and creates one watch on it.
async fn watch(
    client: &mut Client,
    create: pb::WatchCreateRequest,
) -> Result<(Requests, Streaming<pb::WatchResponse>), Status> {
    let (requests, queue) = mpsc::unbounded_channel();
    requests.send(watch_request(RequestUnion::CreateRequest(create))).expect("the receiver exists");
    let queue = futures_util::stream::unfold(queue, async |mut queue| Some((queue.recv().await?, queue)));
    let mut responses = client.watch.watch(client.request(Box::pin(queue))).await?.into_inner();
    let created = responses.message().await?.expect("a response");
    assert!(created.created && !created.canceled, "{created:?}");
    Ok((requests, responses))
}

fn create(key: &'static str, start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key.into(), start_revision, ..Default::default() }
}

/// Whether two serializable reads differ only in the revision of the header, which may be older on one side.
fn differ_only_in_header_revision(request: &Request, one: &MaskedResponse, other: &MaskedResponse) -> bool {
    let body =
        |response: &MaskedResponse| response.text.split_once("raft_term").map(|(_, body)| body.to_owned());
    let is_serializable = matches!(request, Request::Range(range) if range.serializable);
    is_serializable && one.revision >= other.revision && body(one).is_some() && body(one) == body(other)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_responses_match_the_cluster() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = |name: &str| {
        let directory = scratch.path().join(name);
        std::fs::create_dir(&directory).expect("scratch is writable");
        Server::start(Program::holdfast(), &directory, &["--unsafe-no-fsync"])
    };
    let (proxied, direct) = (server("proxied"), server("direct"));
    let proxy = start(&[proxied.endpoint()], &["--max-send-bytes=10000000"]);
    let mut clients = [Client::new(&direct.endpoint()), Client::new(&proxy.endpoint())];
    let mut script = Script::new(5);
    for index in 0..Group::Ring3.sample_or_full(600, 3_000) {
        let request = script.draw();
        if matches!(request, Request::RangeStream(_)) {
            continue;
        }
        let [first, second] = &mut clients;
        let (one, other) =
            tokio::join!(send_request(first, request.clone()), send_request(second, request.clone()));
        script.revision = script.revision.max(one.revision);
        if let (Request::Compact(compact), false) = (&request, one.text.starts_with("refused")) {
            script.compact_revision = compact.revision;
        }
        if !differ_only_in_header_revision(&request, &one, &other) {
            assert_eq!(one, other, "request {index}: {request:?}\n{}", proxy.log());
        }
    }
    let refused = send_request(&mut clients[1], Request::RangeStream(pb::RangeRequest::default())).await;
    assert_eq!(refused.text, "refused Unimplemented \"RangeStream is not supported by the gRPC proxy\"");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundred_watchers_of_a_key_share_one_watch() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let proxy = start(&[server.endpoint()], &[]);
    let cluster_metric = |name| metric(server.client_port, "/metrics", name);
    let mut client = Client::new(&proxy.endpoint());
    let mut watching = Vec::new();
    for _ in 0..100 {
        watching.push(watch(&mut client, create("k", 0)).await.expect("it watches"));
    }
    assert_eq!(cluster_metric("etcd_debugging_mvcc_watch_stream_total"), 1);
    until("watchers are counted", async || cluster_metric("etcd_debugging_mvcc_watcher_total") == 1).await;
    let proxy_metric = |name| metric(proxy.address.port(), "/proxy/metrics", name);
    assert_eq!(proxy_metric("etcd_grpc_proxy_watchers_coalescing_total"), 99);
    let revision = Client::new(&server.endpoint()).put("k", "v").await.expect("it serves");
    for (_, responses) in &mut watching {
        let response = responses.message().await.expect("the stream stays open").expect("an event");
        assert_eq!((response.events[0].kv.mod_revision, response.events.len()), (revision, 1));
    }
    assert_eq!(proxy_metric("etcd_grpc_proxy_events_coalescing_total"), 99);
    drop(watching);
    until("the cluster has no watcher", async || cluster_metric("etcd_debugging_mvcc_watcher_total") == 0)
        .await;

    // Concurrent serializable ranges are also combined into one request.
    let range = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    for _ in 0..100 {
        client.kv.range(range.clone()).await.expect("it serves");
    }
    assert!(proxy_metric("etcd_grpc_proxy_cache_hits_total") > 0);
    client.put("k", "new").await.expect("it serves");
    let found = client.kv.range(range).await.expect("it serves").into_inner();
    assert_eq!(found.kvs[0].value, "new", "a write through the proxy is visible at once");
    assert_eq!(proxy_metric("etcd_grpc_proxy_cache_keys_total"), 1);
    let compaction = pb::CompactionRequest { revision, ..Default::default() };
    client.kv.compact(compaction).await.expect("it serves");
    assert_eq!(proxy_metric("etcd_grpc_proxy_cache_keys_total"), 0);
}

/// Q85: the proxy answers serializable reads from its cache.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn q85_serializable_reads_of_the_proxy_see_direct_writes_later() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let proxy = start(&[server.endpoint()], &[]);
    let (mut direct, through_proxy) = (Client::new(&server.endpoint()), Client::new(&proxy.endpoint()));
    let read = async |serializable| {
        let range = pb::RangeRequest { key: "a".into(), serializable, ..Default::default() };
        through_proxy.clone().kv.range(range).await.expect("it serves").into_inner().kvs[0].value.clone()
    };
    let mut is_old = false;
    // On a slow machine the cached value may expire before it is read.
    for round in 0..100 {
        let (old, new) = (format!("{round} old"), format!("{round} new"));
        direct.put("a", old.clone()).await.expect("it serves");
        until("the cached response has expired", async || read(true).await == old).await;
        direct.put("a", new.clone()).await.expect("it serves");
        is_old = read(true).await == old;
        assert_eq!(read(false).await, new, "linearizable reads are not cached");
        until("the new value is seen", async || read(true).await == new).await;
        if is_old {
            break;
        }
    }
    assert!(is_old, "no response was cached");
}

/// Reads from a watch until the event with `value`, whatever happens meanwhile. Returns all revisions.
async fn read_until(responses: &mut Streaming<pb::WatchResponse>, value: &str) -> Vec<i64> {
    let mut revisions = Vec::new();
    while let Some(response) = responses.next().await {
        for event in response.expect("the proxy's stream outlives the cluster's").events.iter() {
            revisions.push(event.kv.mod_revision);
            if event.kv.value == value {
                return revisions;
            }
        }
    }
    panic!("the stream ended after {revisions:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_miss_nothing_when_the_leader_is_killed() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let proxy = start(&cluster.endpoints(), &[]);
    let mut client = Client::new(&proxy.endpoint());
    let (_first, mut now) = watch(&mut client, create("k", 0)).await.expect("it watches");
    let mut writer = FailoverClient::new(&cluster.endpoints(), 0);
    let mut acknowledged = Vec::new();
    for round in 0..3 {
        for n in 0..20 {
            acknowledged.extend(writer.put("k".into(), format!("{round} {n}")).await.ok());
        }
        let leader = cluster.leader().await;
        cluster.members[leader].kill();
        // These writes may fail until there is a new leader.
        let goal = acknowledged.len() + 20;
        until("writes are acknowledged", async || {
            acknowledged.extend(writer.put("k".into(), format!("{round} later")).await.ok());
            acknowledged.len() == goal
        })
        .await;
        cluster.leader().await;
        client.put("other", "x").await.expect("the proxy finds a running member");
        cluster.members[leader].spawn();
        cluster.members[leader].wait_ready();
    }
    client.put("k", "last").await.expect("served");
    let (_second, mut past) = watch(&mut client, create("k", 1)).await.expect("it watches");
    let received = read_until(&mut now, "last").await;
    assert!(received.is_sorted_by(|a, b| a < b), "{received:?}");
    let missed: Vec<_> = acknowledged.iter().filter(|revision| !received.contains(revision)).collect();
    assert!(missed.is_empty(), "{missed:?} of {received:?}");
    assert_eq!(read_until(&mut past, "last").await, received);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_finds_new_members_and_survives_a_stopped_one() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 1, &[]);
    let proxy = start(&cluster.endpoints(), &["--endpoints-auto-sync-interval=200ms"]);
    proxy.run_ctl(&["put", "k", "v"]);
    let mut joining = cluster.new_member();
    let peer_urls = format!("--peer-urls={}", joining.peer_url());
    cluster.ctl_text(&["member", "add", joining.name(), &peer_urls]);
    let all = format!("{},{}={}", cluster.initial_cluster(), joining.name(), joining.peer_url());
    joining.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
    joining.spawn();
    joining.wait_ready();
    let endpoint = joining.endpoint();
    cluster.members.push(joining);
    until("the new member is known", async || proxy.log().contains(&endpoint)).await;
    cluster.members[0].kill();
    assert_eq!(proxy.run_ctl(&["get", "k", "--consistency=s", "--print-value-only"]), "v\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_forwarded_and_permissions_apply_to_cached_reads() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let proxy = start(&[server.endpoint()], &[]);
    for line in [
        "user add root:r",
        "user grant-role root root",
        "user add ann:a",
        "role add reader",
        "role grant-permission reader read k",
        "user grant-role ann reader",
        "put k v",
        "auth enable",
    ] {
        proxy.run_ctl(&line.split(' ').collect::<Vec<_>>());
    }
    let login = async |name: &str, password: &str| {
        let mut client = Client::new(&proxy.endpoint());
        let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        client.token = Some(client.auth.authenticate(request).await.expect("known").into_inner().token);
        client
    };
    let (mut root, mut ann) = (login("root", "r").await, login("ann", "a").await);
    let range = pb::RangeRequest { key: "secret".into(), serializable: true, ..Default::default() };
    root.kv.range(root.request(range.clone())).await.expect("root may read");
    let refused = ann
        .kv
        .range(ann.request(range))
        .await
        .expect_err("ann may not read a response that was cached for root");
    assert_eq!(refused.code(), Code::PermissionDenied);
    let (_requests, mut responses) = watch(&mut ann, create("k", 0)).await.expect("ann may watch it");
    let put = pb::PutRequest { key: "k".into(), value: "w".into(), ..Default::default() };
    assert_eq!(
        ann.kv.put(ann.request(put.clone())).await.expect_err("no right").code(),
        Code::PermissionDenied
    );
    root.kv.put(root.request(put)).await.expect("root may write");
    assert_eq!(responses.message().await.expect("the stream stays open").expect("an event").events.len(), 1);
    let secret = send_request(&mut ann, Request::Watch(create("secret", 1))).await;
    assert!(secret.text.contains("etcdserver: permission denied"), "{}", secret.text);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_see_only_their_namespace() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let (one, other) = (free_address(), free_address());
    let start = |address: std::net::SocketAddr| {
        let (endpoint, own) = (server.endpoint(), address.to_string());
        let flags = ["--endpoints", &endpoint, "--namespace=app/", "--advertise-client-url", &own];
        let resolver = ["--resolver-prefix=proxies", "--resolver-ttl=5"];
        ProxyProcess::start_at(address, "grpc-proxy", &[&flags[..], &resolver].concat(), None)
    };
    let (proxy, _other) = (start(one), start(other));
    let mut client = Client::new(&proxy.endpoint());
    let (_requests, mut watch_events) = watch(&mut client, create("k", 0)).await.expect("it watches");
    let lease = client.grant(10_000).await.expect("it serves");
    proxy.run_ctl(&["put", "k", "v", &format!("--lease={lease:x}")]);
    let mut direct = Client::new(&server.endpoint());
    direct.put("elsewhere", "x").await.expect("it serves");
    assert_eq!(direct.get("app/k", 0).await.expect("it serves").expect("it exists").0, "v");
    let event =
        watch_events.message().await.expect("the stream stays open").expect("an event").events[0].clone();
    assert_eq!(&event.kv.key[..], b"k");
    assert_eq!(proxy.run_ctl(&["get", "", "--from-key", "--keys-only", "--limit=1"]), "k\n\n");
    assert!(
        proxy
            .run_ctl(&["lease", "timetolive", "--keys", &format!("{lease:x}")])
            .contains("attached keys([k])")
    );
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) };
    let txn = pb::TxnRequest { success: vec![op], ..Default::default() };
    let response = client.kv.txn(txn).await.expect("it serves").into_inner().responses.swap_remove(0);
    let Some(pb::response_op::Response::ResponseRange(found)) = response.response else {
        panic!("{response:?}")
    };
    assert_eq!(&found.kvs[0].key[..], b"k");
    // Proxies register under the namespace.
    let both = async || {
        let members = client.clone().cluster.member_list(pb::MemberListRequest::default()).await;
        members.expect("it serves").into_inner().members.len() == 2
    };
    until("both proxies are members", both).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_on_both_sides() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let authority = Authority::new("ours");
    let ca = authority.write(&scratch.path().join("ca.pem"));
    let pair = |name: &str, common_name: &str| {
        authority.issue(&scratch.path().join(name), common_name, &["127.0.0.1", "localhost"])
    };
    let (server_pair, anonymous, named) =
        (pair("server", "server"), pair("anonymous", ""), pair("named", "ann"));
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let flags = |names: [&str; 3], pair: &holdfast_tests::pki::Pair| {
        let files = [text(&pair.cert), text(&pair.key), text(&ca)];
        names.iter().zip(files).map(|(name, file)| format!("--{name}={file}")).collect::<Vec<_>>()
    };
    let server_flags = flags(["cert-file", "key-file", "trusted-ca-file"], &server_pair);
    let server_flags: Vec<&str> =
        server_flags.iter().map(String::as_str).chain(["--client-cert-auth"]).collect();
    let schemes = Schemes { client: "https", peer: "http" };
    let server = Server::start_as(Program::holdfast(), schemes, scratch.path(), &server_flags);

    let mut args = vec!["grpc-proxy".into(), "start".into(), format!("--endpoints={}", server.endpoint())];
    args.extend(flags(["cert", "key", "cacert"], &named));
    let refused = Command::new(built("holdfast")).args(&args).output().expect("the program was built");
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && stderr.contains("cert has non empty Common Name (ann)"), "{stderr}");

    let address = free_address();
    let mut args = vec![format!("--endpoints={}", server.endpoint())];
    args.push(format!("--advertise-client-url={address}"));
    args.extend(flags(["cert", "key", "cacert"], &anonymous));
    args.extend(flags(["cert-file", "key-file", "trusted-ca-file"], &server_pair));
    args.extend(["--tls-min-version=TLS1.2".to_owned(), "--tls-max-version=TLS1.3".to_owned()]);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let _proxy = ProxyProcess::start_at(address, "grpc-proxy", &args, None);
    let settings = TlsSettings {
        trusted_ca_file: text(&ca),
        cert_file: text(&named.cert),
        key_file: text(&named.key),
        ..TlsSettings::default()
    };
    let transport = PeerTransport::secure(TlsDialer::new(settings.clone()).expect("good files"));
    let channel = transport.channel(&format!("https://{address}")).await.expect("it serves");
    assert!(Client::over(channel).put("k", "v").await.is_ok());
    let connector = TlsDialer::new(settings).expect("good files");
    let healthy = async || {
        let socket = tokio::net::TcpStream::connect(address).await.expect("it listens");
        let stream = connector.connect("127.0.0.1", &[b"http/1.1"], Socket::Tcp(socket)).await;
        let page =
            send_over(stream.expect("it is trusted"), "GET", "/proxy/health", &[("host", "proxy")], "");
        page.await.text().await.contains("\"health\":\"true\"")
    };
    until("the proxy reports that it is healthy", healthy).await;
}

#[test]
fn invalid_settings_are_reported_with_exit_code_1() {
    for (flags, text) in [
        ("--resolver-prefix=p", "invalid resolver-ttl 0"),
        ("--resolver-ttl=5", "invalid resolver-prefix \"\""),
        (
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "min version (TLS1.3) is greater than max version",
        ),
        (
            "--tls-min-version=TLS1.3 --listen-cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        ("--auto-tls --listen-cipher-suites=TLS_X", "unexpected TLS cipher suite \"TLS_X\""),
        ("--nosuch", "unknown flag: --nosuch"),
        ("--cert=/nonexistent --key=/nonexistent", "open /nonexistent: no such file or directory"),
    ] {
        let mut command = Command::new(built("holdfast"));
        command.args(["grpc-proxy", "start", &format!("--listen-addr={}", free_address())]);
        command.args(flags.split(' ')).stdin(Stdio::null());
        let Output { status, stderr, .. } = command.output().expect("the program was built");
        let error = String::from_utf8_lossy(&stderr).into_owned();
        assert_eq!(status.code(), Some(1), "{flags}: {error}");
        assert!(error.contains(text), "{flags}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_exists_while_any_client_renews_it() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let proxy = start(&[server.endpoint()], &[]);
    let mut client = Client::new(&proxy.endpoint());
    let lease = client.grant(3).await.expect("it serves");
    let renewals = (0..50).map(|_| {
        let mut client = client.clone();
        tokio::spawn(async move {
            let requests = futures_util::stream::repeat(pb::LeaseKeepAliveRequest { id: lease }).take(20);
            let mut responses =
                client.lease.lease_keep_alive(requests).await.expect("it serves").into_inner();
            let mut count = 0;
            while let Some(response) = responses.message().await.expect("it serves") {
                assert_eq!((response.id, response.ttl), (lease, 3));
                count += 1;
            }
            count
        })
    });
    for renewal in renewals.collect::<Vec<_>>() {
        assert_eq!(renewal.await.expect("the task does not panic"), 20, "one response for each request");
    }
    let renewed = metric(server.client_port, "/metrics", "etcd_debugging_lease_renewed_total");
    assert!((1..1000).contains(&renewed), "{renewed} of 1000 reached the cluster");
    let unknown =
        send_request(&mut client, Request::KeepAlive(pb::LeaseKeepAliveRequest { id: 12345 })).await;
    assert!(unknown.text.contains("ttl: 0"), "{}", unknown.text);
    let remaining_ttl = async || {
        let request = pb::LeaseTimeToLiveRequest { id: lease, keys: false };
        client.clone().lease.lease_time_to_live(request).await.expect("it serves").into_inner().ttl
    };
    until("the lease has ended", async || remaining_ttl().await == -1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serializable_reads_never_go_back() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = |name: &str| {
        let directory = scratch.path().join(name);
        std::fs::create_dir(&directory).expect("scratch is writable");
        Server::start(Program::holdfast(), &directory, &[])
    };
    // Two separate clusters. The second one stands for a member that is cut off from its cluster.
    let (mut ahead, stale) = (server("ahead"), server("stale"));
    let mut revision = 0;
    for _ in 0..5 {
        revision = Client::new(&ahead.endpoint()).put("k", "v").await.expect("it serves");
    }
    let endpoints = [ahead.endpoint(), stale.endpoint()];
    let range = async |proxy: &ProxyProcess, n: usize| {
        let key = format!("not cached {n}").into();
        let range = pb::RangeRequest { key, serializable: true, ..Default::default() };
        let found = Client::new(&proxy.endpoint()).kv.range(range).await?.into_inner();
        Ok::<_, Status>(found.header.expect("every response has a header").revision)
    };
    let (plain, ordered) =
        (start(&endpoints, &[]), start(&endpoints, &["--experimental-serializable-ordering"]));
    let mut n = 0;
    until("the plain proxy returns an older revision", async || {
        n += 1;
        range(&plain, n).await.expect("it serves") < revision
    })
    .await;
    until("the other proxy has seen the newer revision", async || {
        n += 1;
        range(&ordered, n).await.expect("it serves") == revision
    })
    .await;
    for _ in 0..20 {
        n += 1;
        assert_eq!(range(&ordered, n).await.expect("one cluster has this revision"), revision);
    }
    ahead.kill();
    until("no cluster has the newer revision", async || {
        n += 1;
        let refused = range(&ordered, n).await.expect_err("the response would be older than an earlier one");
        refused.message().starts_with("etcdclient: no cluster members have a revision higher than")
    })
    .await;
}

/// Reads a key until one of the proxies responds without a request to the cluster.
async fn lease_key(server: &Server, proxies: &[ProxyProcess], key: &'static str) {
    let request_count = || {
        let text = http_get(server.client_port, "/metrics").expect("the page exists");
        let calls = text.lines().filter(|line| line.starts_with("grpc_server_started_total{"));
        let calls = calls.filter(|line| line.contains("\"Range\"") || line.contains("\"Txn\""));
        calls
            .map(|line| line.rsplit(' ').next().expect("a value").parse::<u64>().expect("a number"))
            .sum::<u64>()
    };
    until("a proxy owns the key", async || {
        for proxy in proxies {
            let (before, mut client) = (request_count(), Client::new(&proxy.endpoint()));
            for _ in 0..10 {
                client.get(key, 0).await.expect("it serves");
            }
            if request_count() == before {
                return true;
            }
        }
        false
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leased_keys_are_read_from_memory_and_never_stale() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let proxies = [(); 2].map(|()| start(&[server.endpoint()], &["--experimental-leasing-prefix=leasing/"]));
    let mut clients = proxies.each_ref().map(|proxy| Client::new(&proxy.endpoint()));
    let mut direct = Client::new(&server.endpoint());
    clients[0].put("k", "first").await.expect("it serves");
    lease_key(&server, &proxies, "k").await;
    assert!(
        direct.get("leasing/k", 0).await.expect("it serves").is_some(),
        "the owner is stored in the cluster"
    );

    // Any kind of write through either proxy is visible through both before it is acknowledged.
    for round in 0..12 {
        let value = format!("value {round}");
        let [writer, reader] = if round % 2 == 0 { [0, 1] } else { [1, 0] };
        let put = pb::PutRequest {
            key: "k".into(),
            value: value.clone().into(),
            prev_kv: true,
            ..Default::default()
        };
        if round % 3 == 0 {
            let delete = pb::DeleteRangeRequest { key: "j".into(), range_end: "l".into(), prev_kv: true };
            let gone = clients[writer].kv.delete_range(delete).await.expect("it serves").into_inner();
            assert!(gone.deleted >= 1 && gone.header.is_some(), "{gone:?}");
            assert_eq!(clients[reader].get("k", 0).await.expect("it serves"), None);
        }
        if round % 3 == 1 {
            let request = Some(pb::request_op::Request::RequestPut(put));
            let txn = pb::TxnRequest { success: vec![pb::RequestOp { request }], ..Default::default() };
            let done = clients[writer].kv.txn(txn).await.expect("it serves").into_inner();
            assert!(done.succeeded && done.header.is_some() && done.responses.len() == 1, "{done:?}");
        } else {
            let done = clients[writer].kv.put(put).await.expect("it serves").into_inner();
            assert!(done.header.is_some_and(|header| header.revision > 1), "{done:?}");
        }
        for client in &mut clients {
            assert_eq!(client.get("k", 0).await.expect("it serves").expect("it exists").0, value);
        }
        if round % 4 == 0 {
            lease_key(&server, &proxies, "k").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_logged_if_the_flag_is_set() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let proxy = start(&[server.endpoint()], &["--experimental-enable-grpc-logging"]);
    proxy.run_ctl(&["put", "known", "secret"]);
    let is_logged = |log: &str| log.contains("/etcdserverpb.KV/Put") && log.contains("known");
    until("the call is in the log", async || is_logged(&proxy.log())).await;
    assert!(!proxy.log().contains("secret"), "{}", proxy.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversize_message_is_refused_with_the_error_of_grpc_go() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let proxy = start(&[server.endpoint()], &[]);
    let mut client = Client::new(&proxy.endpoint());
    let put = pb::PutRequest { key: "a".into(), value: vec![0; 4 << 20].into(), ..Default::default() };
    let status = client.kv.put(client.request(put)).await.expect_err("it is longer than 4 MiB");
    let text = "grpc: received message larger than max (4194312 vs. 4194304)";
    assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, text));
}
