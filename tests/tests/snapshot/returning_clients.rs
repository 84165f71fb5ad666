//! Clients of a lost cluster return with their tokens, watches and leases.

use std::fs;
use std::path::Path;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::v3lockpb::LockRequest;
use holdfast_tests::client::{self, Client};
use holdfast_tests::cluster::{ProcessCluster, STEADY};
use holdfast_tests::http;
use holdfast_tests::process::{Program, Server, built};
use holdfast_tests::watch_stream::WatchStream;
use tonic::Status;

use super::run_ok;

/// With this election timeout, a request times out later than a test stops waiting for it.
const PATIENT: &str = "--election-timeout=50000";

const INVALID_TOKEN: &str = "etcdserver: invalid auth token";

/// What a client has from the time after the backup.
struct Remains {
    token: String,
    lease: i64,
    revision: i64,
}

/// Logs in with the old token in the request, as etcd's client does.
async fn log_in(client: &mut Client) -> String {
    let login = client.request(pb::AuthenticateRequest { name: "root".into(), password: "pw".into() });
    let token = client.auth.authenticate(login).await.expect("the password is correct").into_inner().token;
    client.token = Some(token.clone());
    token
}

async fn put(client: &mut Client, lease: i64) -> Result<i64, Status> {
    let put = client.request(pb::PutRequest { key: "k".into(), lease, ..Default::default() });
    Ok(client.kv.put(put).await?.into_inner().header.expect("every response has a header").revision)
}

async fn renew(client: &mut Client, id: i64) -> Result<i64, Status> {
    let (requests, queue) = client::requests(1);
    requests.try_send(pb::LeaseKeepAliveRequest { id }).expect("the channel has space");
    let mut responses = client.lease.lease_keep_alive(client.request(queue)).await?.into_inner();
    Ok(responses.message().await?.expect("the stream stays open").ttl)
}

async fn watch_from(client: &mut Client, start_revision: i64) -> WatchStream {
    let create = pb::WatchCreateRequest { key: "k".into(), start_revision, ..Default::default() };
    WatchStream::open(client, create).await.expect("the stream opens")
}

/// Saves a backup, continues the cluster, and restores the backup with these flags.
async fn restored(size: usize, flags: &[&str], restore_flags: &[&str]) -> (ProcessCluster, Remains) {
    let flags = [STEADY, &["--bcrypt-cost=4"], flags].concat();
    let mut cluster = ProcessCluster::start(Program::holdfast(), size, &flags);
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        cluster.ctl_text(&line.split(' ').collect::<Vec<_>>());
    }
    let backup = cluster.scratch().join("backup.db").display().to_string();
    let endpoint = format!("--endpoints={}", cluster.members[0].endpoint());
    let save = [&endpoint, "--user=root:pw", "--dial-timeout=60s", "snapshot", "save", &backup];
    run_ok(&built("holdfastctl"), cluster.scratch(), &save);

    // The restored cluster must not reach the entry of the token, or the revision, during the test.
    let mut client = Client::new(&cluster.members[0].endpoint());
    log_in(&mut client).await;
    let grant = client.request(pb::LeaseGrantRequest { ttl: 600, id: 0 });
    let lease = client.lease.lease_grant(grant).await.expect("served").into_inner().id;
    let mut revision = 0;
    for _ in 0..100 {
        revision = put(&mut client, lease).await.expect("served");
    }
    let role = client.request(pb::AuthRoleAddRequest { name: "later".into() });
    client.auth.role_add(role).await.expect("served");
    let token = log_in(&mut client).await;

    cluster.members.iter_mut().for_each(Server::kill);
    let all = format!("--initial-cluster={}", cluster.initial_cluster());
    for member in &cluster.members {
        fs::remove_dir_all(member.directory()).expect("scratch is writable");
        let name = format!("--name={}", member.name());
        let url = format!("--initial-advertise-peer-urls={}", member.peer_url());
        let data_dir = format!("--data-dir={}", member.directory().display());
        let restore = ["snapshot", "restore", &backup, &all, &name, &url, &data_dir];
        run_ok(&built("holdfastutl"), Path::new("/"), &[&restore, restore_flags].concat());
    }
    (cluster, Remains { token, lease, revision })
}

async fn assert_token_is_refused(member: &Server, remains: &Remains) {
    let mut client = Client { token: Some(remains.token.clone()), ..Client::new(&member.endpoint()) };
    let range = |serializable| pb::RangeRequest { key: "k".into(), serializable, ..Default::default() };
    let lock = client.request(LockRequest { name: "lock".into(), lease: remains.lease });
    let refusals = [
        put(&mut client, 0).await.err(),
        client.kv.range(client.request(range(false))).await.err(),
        client.kv.range(client.request(range(true))).await.err(),
        client.maintenance.status(client.request(pb::StatusRequest {})).await.err(),
        client.lock.lock(lock).await.err(),
        renew(&mut client, remains.lease).await.err(),
    ];
    for refusal in &refusals {
        assert_eq!(refusal.as_ref().map(Status::message), Some(INVALID_TOKEN), "{refusals:?}");
    }

    let response = watch_from(&mut client, remains.revision).await.next().await;
    assert!(response.canceled && response.cancel_reason.ends_with(INVALID_TOKEN), "{response:?}");
    let headers = [("Authorization", remains.token.as_str())];
    let reply = http::send(member.client_port, "POST", "/v3/kv/put", &headers, r#"{"key":"aw=="}"#).await;
    assert!(reply.text().await.contains(INVALID_TOKEN));
}

async fn assert_lease_is_gone(client: &mut Client, lease: i64) {
    assert_eq!(renew(client, lease).await.expect("served"), 0);
    let refusal = put(client, lease).await.expect_err("the backup lacks the lease");
    assert_eq!(refusal.message(), "etcdserver: requested lease not found");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_begins_again_on_each_member_after_a_plain_restore() {
    assert_client_begins_again(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_begins_again_on_each_member_after_a_restore_with_a_raised_revision() {
    assert_client_begins_again(&["--bump-revision=1000", "--mark-compacted"]).await;
}

async fn assert_client_begins_again(restore_flags: &[&str]) {
    let (mut cluster, remains) = restored(3, &[], restore_flags).await;
    cluster.start_all();
    for member in &cluster.members {
        assert_token_is_refused(member, &remains).await;

        let mut client = Client { token: Some(remains.token.clone()), ..Client::new(&member.endpoint()) };
        log_in(&mut client).await;
        assert_lease_is_gone(&mut client, remains.lease).await;
        let mut watch = watch_from(&mut client, remains.revision).await;
        assert!(watch.next().await.created);
        let end = watch.next().await;
        assert!(end.canceled && end.compact_revision > remains.revision, "{end:?}");
        assert!(put(&mut client, 0).await.expect("served") > remains.revision);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_of_the_lost_cluster_is_refused_before_a_request_times_out() {
    let (mut cluster, remains) = restored(1, &[], &[]).await;
    cluster.members[0].set_flags(&[PATIENT]);
    cluster.start_all();
    let refused = assert_token_is_refused(&cluster.members[0], &remains);
    tokio::time::timeout(holdfast_tests::wait::WITHIN, refused)
        .await
        .expect("no request waits for its timeout");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signed_token_and_watch_continue_after_a_restore_that_keeps_the_revision() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let secret = scratch.path().join("secret");
    fs::write(&secret, "shared secret").expect("scratch is writable");
    let signed = format!("--auth-token=jwt,priv-key={},sign-method=HS256,ttl=1h", secret.display());
    let (mut cluster, remains) = restored(1, &[&signed], &["--keep-revisions"]).await;
    cluster.start_all();

    let mut client = Client { token: Some(remains.token), ..Client::new(&cluster.members[0].endpoint()) };
    assert_lease_is_gone(&mut client, remains.lease).await;

    // As in etcd, a watch may begin in the future. So it misses the changes until then.
    let mut watch = watch_from(&mut client, remains.revision).await;
    assert!(watch.next().await.created);
    while put(&mut client, 0).await.expect("served") < remains.revision {}
    let response = watch.next().await;
    let revisions = response.events.iter().map(|event| event.kv.mod_revision);
    assert_eq!(revisions.collect::<Vec<_>>(), [remains.revision]);
}
