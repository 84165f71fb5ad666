//! Locks and elections over gRPC. The tests run on Holdfast and, if one is installed, on a real etcd.

use std::time::Duration;

use bytes::Bytes;
use holdfast_net::proto::{authpb, etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use holdfast_tests::client::Client;
use holdfast_tests::etcd::all_programs;
use holdfast_tests::process::Server;
use holdfast_tests::wait::WITHIN;
use tokio::task::JoinHandle;
use tonic::{Code, Request, Status};

/// Runs a test on each server that is available.
async fn for_each_program<F: Future<Output = ()>>(test: impl Fn(Client) -> F) {
    for program in all_programs() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        println!("server: {}", program.name());
        let server = Server::start(program, scratch.path(), &["--bcrypt-cost=4"]);
        test(Client::new(&server.endpoint())).await;
    }
}

async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WITHIN, future).await.unwrap_or_else(|_| panic!("timeout: {what}"))
}

/// Waits until there are `wanted` keys under a prefix.
async fn wait_for_keys(client: &mut Client, prefix: &str, wanted: i64) {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("a prefix has a last byte") += 1;
    let range = pb::RangeRequest {
        key: prefix.to_owned().into(),
        range_end: end.into(),
        count_only: true,
        ..Default::default()
    };
    within("keys under a prefix", async {
        while client.kv.range(range.clone()).await.expect("a count").into_inner().count != wanted {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

async fn lease(client: &mut Client, id: i64) -> i64 {
    client.lease.lease_grant(pb::LeaseGrantRequest { id, ttl: 600 }).await.expect("a lease");
    id
}

fn assert_unknown<T: std::fmt::Debug>(response: Result<T, Status>, text: &str) {
    let status = response.expect_err(text);
    assert_eq!((status.code(), status.message()), (Code::Unknown, text));
}

fn start_lock(client: &Client, name: &str, lease: i64) -> JoinHandle<Result<lock::LockResponse, Status>> {
    let (mut client, name) = (client.clone(), Bytes::from(name.to_owned()));
    tokio::spawn(async move {
        client.lock.lock(lock::LockRequest { name, lease }).await.map(tonic::Response::into_inner)
    })
}

async fn locked(waiting: JoinHandle<Result<lock::LockResponse, Status>>) -> Result<Bytes, Status> {
    within("the lock", waiting).await.expect("no panic").map(|response| response.key)
}

async fn unlock(client: &mut Client, key: &str) -> Result<i64, Status> {
    let unlocked = client.lock.unlock(lock::UnlockRequest { key: key.to_owned().into() }).await?;
    Ok(unlocked.into_inner().header.expect("a header").revision)
}

/// Q80: a lock can be released by any client that names its key, not only by its holder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_is_granted_in_the_order_of_requests_and_q80_any_client_releases_it() {
    for_each_program(async |mut client| {
        for id in [10, 11, 12] {
            lease(&mut client, id).await;
        }
        assert_eq!(locked(start_lock(&client, "l", 10)).await.expect("free"), "l/a");
        assert_eq!(
            locked(start_lock(&client, "l", 10)).await.expect("the lease holds this lock already"),
            "l/a"
        );
        let second = start_lock(&client, "l", 11);
        wait_for_keys(&mut client, "l/", 2).await;
        let third = start_lock(&client, "l", 12);
        wait_for_keys(&mut client, "l/", 3).await;
        // A client that cancels while it waits leaves no key.
        third.abort();
        wait_for_keys(&mut client, "l/", 2).await;
        assert!(!second.is_finished());
        assert_eq!(locked(start_lock(&client, "m", 12)).await.expect("another lock"), "m/c");
        unlock(&mut client, "l/a").await.expect("unlocked");
        assert_eq!(locked(second).await.expect("it is the next one"), "l/b");
        let before = unlock(&mut client, "l/b").await.expect("unlocked");
        assert_eq!(unlock(&mut client, "l/b").await.expect("unlocking again succeeds"), before);
    })
    .await;
}

/// Q79: a lock without a lease gets one of 60 seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn q79_lock_ends_with_its_lease() {
    for_each_program(async |mut client| {
        lease(&mut client, 10).await;
        lease(&mut client, 11).await;
        // The key contains the id of the lease that the server granted.
        let key = locked(start_lock(&client, "own", 0)).await.expect("free");
        let id = std::str::from_utf8(&key).expect("ASCII text").strip_prefix("own/").expect("its name");
        let id = i64::from_str_radix(id, 16).expect("an id");
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let remaining = client.lease.lease_time_to_live(request).await.expect("it exists").into_inner();
        assert_eq!((remaining.granted_ttl, &remaining.keys[..]), (60, &[key][..]));
        // If a lease ends while its owner waits for a lock, the waiting call fails when the lock becomes free.
        locked(start_lock(&client, "l", 10)).await.expect("free");
        let waiting = start_lock(&client, "l", 11);
        wait_for_keys(&mut client, "l/", 2).await;
        client.lease.lease_revoke(pb::LeaseRevokeRequest { id: 11 }).await.expect("revoked");
        client.lease.lease_revoke(pb::LeaseRevokeRequest { id: 10 }).await.expect("revoked");
        assert_unknown(locked(waiting).await, "mutex: session is expired");
        assert_unknown(locked(start_lock(&client, "l", 10)).await, "etcdserver: requested lease not found");
        assert_unknown(unlock(&mut client, "").await, "etcdserver: key is not provided");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_needs_permission_for_its_keys() {
    for_each_program(async |mut client| {
        let user = |name: &str| pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: "p".to_owned(),
            ..Default::default()
        };
        let login = |name: &str| pb::AuthenticateRequest { name: name.to_owned(), password: "p".to_owned() };
        lease(&mut client, 10).await;
        for name in ["root", "ann"] {
            client.auth.user_add(user(name)).await.expect("added");
        }
        client.auth.role_add(pb::AuthRoleAddRequest { name: "r".to_owned() }).await.expect("added");
        let perm = Some(authpb::Permission { perm_type: 2, key: "ann/".into(), range_end: "ann0".into() });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "r".to_owned(), perm };
        client.auth.role_grant_permission(grant).await.expect("granted");
        for (user, role) in [("root", "root"), ("ann", "r")] {
            let grant = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
            client.auth.user_grant_role(grant).await.expect("granted");
        }
        client.auth.auth_enable(pb::AuthEnableRequest {}).await.expect("enabled");
        assert_unknown(locked(start_lock(&client, "ann", 10)).await, "etcdserver: user name is empty");
        client.token =
            Some(client.auth.authenticate(login("ann")).await.expect("a token").into_inner().token);
        let lock_request = |name: &'static str| lock::LockRequest { name: name.into(), lease: 10 };
        let request: Request<_> = client.request(lock_request("bob"));
        assert_unknown(client.lock.lock(request).await, "etcdserver: permission denied");
        let request = client.request(lock_request("ann"));
        client.lock.lock(request).await.expect("ann may write this key");
    })
    .await;
}

fn start_campaign(
    client: &Client,
    lease: i64,
    value: &str,
) -> JoinHandle<Result<election::CampaignResponse, Status>> {
    let (mut client, value) = (client.clone(), Bytes::from(value.to_owned()));
    let request = election::CampaignRequest { name: "e".into(), lease, value };
    tokio::spawn(async move { client.election.campaign(request).await.map(tonic::Response::into_inner) })
}

async fn elected(
    waiting: JoinHandle<Result<election::CampaignResponse, Status>>,
) -> Result<election::LeaderKey, Status> {
    let response = within("the election", waiting).await.expect("no panic")?;
    Ok(response.leader.expect("a leader has a key"))
}

async fn proclaim(client: &mut Client, leader: &election::LeaderKey, value: &str) -> Result<(), Status> {
    let request = election::ProclaimRequest { leader: Some(leader.clone()), value: value.to_owned().into() };
    client.election.proclaim(request).await.map(|_| ())
}

async fn leader(client: &mut Client) -> Result<(Bytes, Bytes), Status> {
    let response = client.election.leader(election::LeaderRequest { name: "e".into() }).await?;
    let kv = response.into_inner().kv.expect("a leader has a key");
    Ok((Bytes::copy_from_slice(&kv.key), kv.value.clone()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observers_receive_every_leader_in_order() {
    for_each_program(async |mut client| {
        assert_unknown(leader(&mut client).await, "election: no leader");
        // etcd responds to `Observe` only when there is a leader to report.
        let mut observer = client.clone();
        let observing = tokio::spawn(async move {
            observer.election.observe(election::LeaderRequest { name: "e".into() }).await
        });
        for id in [10, 11, 12] {
            lease(&mut client, id).await;
        }
        let first = elected(start_campaign(&client, 10, "one")).await.expect("there is no other candidate");
        assert_eq!((&first.name[..], &first.key[..], first.lease), (&b"e"[..], &b"e/a"[..], 10));
        let observed = within("an observation", observing).await.expect("no panic");
        let mut observed = observed.expect("a stream").into_inner();
        let mut next_observed = async || {
            let response =
                within("an observation", observed.message()).await.expect("open").expect("a leader");
            let kv = response.kv.expect("a leader has a key");
            (Bytes::copy_from_slice(&kv.key), kv.value.clone())
        };
        assert_eq!(next_observed().await, ("e/a".into(), "one".into()));
        let second = start_campaign(&client, 11, "two");
        wait_for_keys(&mut client, "e/", 2).await;
        let third = start_campaign(&client, 12, "three");
        wait_for_keys(&mut client, "e/", 3).await;
        third.abort();
        wait_for_keys(&mut client, "e/", 2).await;
        proclaim(&mut client, &first, "one more").await.expect("it leads");
        assert_eq!(next_observed().await, ("e/a".into(), "one more".into()));
        // Campaigning again as the leader changes the value.
        let again = elected(start_campaign(&client, 10, "again")).await.expect("it leads");
        assert_eq!(again.rev, first.rev);
        assert_eq!(next_observed().await, ("e/a".into(), "again".into()));
        assert_eq!(leader(&mut client).await.expect("there is one"), ("e/a".into(), "again".into()));
        assert!(!second.is_finished());
        let resign = |leader: &election::LeaderKey| election::ResignRequest { leader: Some(leader.clone()) };
        client.election.resign(resign(&first)).await.expect("resigned");
        let second = elected(second).await.expect("it is the next one");
        assert_eq!(next_observed().await, ("e/b".into(), "two".into()));
        assert_unknown(proclaim(&mut client, &first, "still").await, "election: not leader");
        client.election.resign(resign(&first)).await.expect("nothing to resign");
        assert_eq!(leader(&mut client).await.expect("there is one"), ("e/b".into(), "two".into()));
        client.lease.lease_revoke(pb::LeaseRevokeRequest { id: second.lease }).await.expect("revoked");
        assert_unknown(leader(&mut client).await, "election: no leader");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn election_calls_need_a_leader_key() {
    for_each_program(async |mut client| {
        let text = "\"leader\" field must be provided";
        assert_unknown(client.election.proclaim(election::ProclaimRequest::default()).await, text);
        assert_unknown(client.election.resign(election::ResignRequest::default()).await, text);
        let campaign = start_campaign(&client, 404, "x");
        assert_unknown(elected(campaign).await, "etcdserver: requested lease not found");
    })
    .await;
}
