//! Members, with and without a quorum.

use std::time::{Duration, Instant};

use futures_util::stream;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::etcd::all_programs;
use holdfast_tests::transcript::{get, grant, put, put_leased, txn};
use holdfast_tests::wait::until;
use tonic::{Code, Request, Status};

async fn for_each_program<F: Future<Output = ()>>(test: impl Fn(ProcessCluster) -> F) {
    for program in all_programs() {
        println!("server: {}", program.name());
        test(ProcessCluster::start(program, 3, &["--unsafe-no-fsync"])).await;
    }
}

fn describe<T: std::fmt::Debug>(response: Result<T, Status>) -> (Code, String) {
    let status = response.expect_err("a refusal");
    (status.code(), status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn q30_hashes_are_equal_and_q50_new_leader_resets_the_ttl_of_leases() {
    for_each_program(async |cluster| {
        let leader = cluster.leader().await;
        let mut client = Client::new(&cluster.members[leader].endpoint());
        for i in 0..20 {
            client.put("a", i.to_string()).await.expect("served");
        }
        client.kv.compact(pb::CompactionRequest { revision: 10, physical: true }).await.expect("served");
        client.lease.lease_grant(grant(7, 1000)).await.expect("served");
        // Q51: a follower also renews leases, with its own member id in the header. Q52: each member lists leases
        // without a quorum.
        let follower = (leader + 1) % 3;
        let mut other = Client::new(&cluster.members[follower].endpoint());
        let id = status(&cluster.members[follower].endpoint())
            .await
            .expect("served")
            .header
            .expect("one")
            .member_id;
        let kept = stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]);
        let mut kept = other.lease.lease_keep_alive(kept).await.expect("served").into_inner();
        let kept = kept.message().await.expect("served").expect("a response");
        assert_eq!((kept.ttl, kept.header.expect("a header").member_id), (1000, id), "Q51");
        let mut hashes = Vec::new();
        for member in &cluster.members {
            let mut client = Client::new(&member.endpoint());
            client.get("a", 21).await.expect("a linearizable read waits for the revision");
            let hash = pb::HashKvRequest { revision: 21 };
            let hash = client.maintenance.hash_kv(hash).await.expect("served").into_inner();
            hashes.push((hash.hash, hash.compact_revision));
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
        let moved = pb::MoveLeaderRequest { target_id: id };
        let time_to_live = pb::LeaseTimeToLiveRequest { id: 7, keys: false };
        let mut ttl =
            async || other.lease.lease_time_to_live(time_to_live).await.expect("served").into_inner().ttl;
        until("the lease has aged", async || ttl().await < 998).await;
        let began = Instant::now();
        client.maintenance.move_leader(moved).await.expect("it leads");
        let left = ttl().await;
        assert!(left >= 999 - began.elapsed().as_secs() as i64, "the TTL is not reset: {left}");
        // Q75: only the leader can transfer leadership.
        let refused = client.maintenance.move_leader(moved).await;
        assert_eq!(describe(refused), (Code::FailedPrecondition, "etcdserver: not leader".to_owned()), "Q75");
    })
    .await;
}

/// Q54: without a leader, requests that etcd proposes time out with DeadlineExceeded, even those that only read.
async fn check_timed_out(endpoint: &str) {
    let mut clients = [(); 6].map(|()| Client::new(endpoint));
    let [first, second, third, fourth, fifth, sixth] = &mut clients;
    let alarms = pb::AlarmRequest::default();
    let (put, alarms, status, users, roles, user) = tokio::join!(
        first.kv.put(put("b", "")),
        second.maintenance.alarm(alarms),
        third.auth.auth_status(pb::AuthStatusRequest {}),
        fourth.auth.user_list(pb::AuthUserListRequest {}),
        fifth.auth.role_list(pb::AuthRoleListRequest {}),
        sixth.auth.user_get(pb::AuthUserGetRequest { name: "ann".to_owned() }),
    );
    for refused in
        [describe(put), describe(alarms), describe(status), describe(users), describe(roles), describe(user)]
    {
        assert_eq!(refused, (Code::DeadlineExceeded, "context deadline exceeded".to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn some_requests_succeed_without_a_quorum() {
    for_each_program(async |mut cluster| {
        let mut client = Client::new(&cluster.members[0].endpoint());
        client.lease.lease_grant(grant(7, 1000)).await.expect("served");
        client.kv.put(put_leased("a", 7)).await.expect("served");
        until("the first member has the key", async || {
            let serializable_get = pb::RangeRequest { serializable: true, ..get("a") };
            client.kv.range(serializable_get).await.is_ok_and(|found| found.into_inner().count == 1)
        })
        .await;
        cluster.members[1].kill();
        cluster.members[2].kill();
        until("the first member has no leader", async || {
            status(&cluster.members[0].endpoint()).await.is_ok_and(|status| status.leader == 0)
        })
        .await;
        // Q07: a transaction without operations is answered without a quorum. Q08: a nested transaction makes it a
        // write, even if it only reads.
        client.kv.txn(txn([], [], [])).await.expect("Q07: no quorum is needed");
        let serializable_get = || pb::RangeRequest { serializable: true, ..get("a") };
        client.kv.txn(txn([], [serializable_get().into()], [])).await.expect("no quorum is needed");
        let within = |request: pb::TxnRequest| {
            let mut request = Request::new(request);
            request.set_timeout(Duration::from_secs(1));
            request
        };
        let nested = txn([], [txn([], [serializable_get().into()], []).into()], []);
        let (code, _) = describe(client.kv.txn(within(nested)).await);
        assert!(matches!(code, Code::DeadlineExceeded | Code::Cancelled), "Q08: {code:?}");
        // Q52: leases are listed without a quorum.
        let leases = client
            .lease
            .lease_leases(pb::LeaseLeasesRequest {})
            .await
            .expect("no quorum is needed")
            .into_inner();
        assert_eq!(leases.leases.len(), 1, "Q52");
        // Q54: a write that requires a leader fails at once.
        let mut request = Request::new(put("b", ""));
        request.metadata_mut().insert("hasleader", "true".parse().expect("ASCII text"));
        let refused = describe(client.kv.put(request).await);
        assert_eq!(refused, (Code::Unavailable, "etcdserver: no leader".to_owned()), "Q54");
        check_timed_out(&cluster.members[0].endpoint()).await;
        // Q76: a member that starts without a quorum does not serve clients.
        cluster.members[0].kill();
        cluster.members[0].spawn();
        let endpoint = cluster.members[0].endpoint();
        let port = cluster.members[0].peer_port;
        until("it serves its peer port", async || {
            holdfast_tests::process::http_get(port, "/version").is_some()
        })
        .await;
        let mut client = Client::new(&endpoint);
        let refused = tokio::time::timeout(Duration::from_secs(1), client.kv.range(serializable_get())).await;
        assert!(!matches!(refused, Ok(Ok(_))), "Q76: {refused:?}");
    })
    .await;
}
