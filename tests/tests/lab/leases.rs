//! `elapse` and `expire lease`, with each way in which clients renew.

use std::time::Duration;

use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::v3lockpb::{LockRequest, UnlockRequest};
use holdfast_tests::client::{Client, requests};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::{Config, EVENT_TIMEOUT, Lab, STABLE_LEADER, exists, in_time, member_in, put_with_lease};

/// A stream that has renewed leases, and stays open.
type Renewals = (mpsc::Sender<pb::LeaseKeepAliveRequest>, Streaming<pb::LeaseKeepAliveResponse>);

async fn renew(client: &mut Client, leases: &[i64]) -> Renewals {
    let (sender, stream) = requests(leases.len());
    for id in leases.iter().copied() {
        sender.try_send(pb::LeaseKeepAliveRequest { id }).expect("the queue has room");
    }
    let mut responses = client.lease.lease_keep_alive(stream).await.expect("there is a leader").into_inner();
    for _ in leases {
        assert!(responses.message().await.expect("there is a leader").expect("a response").ttl > 0);
    }
    (sender, responses)
}

async fn register(client: &mut Client, key: &str, ttl: i64) -> i64 {
    let lease = client.grant(ttl).await.expect("there is a leader");
    put_with_lease(client, key, lease).await;
    lease
}

/// Renews a lease as holdfastctl does.
async fn keep_alive(lab: &Lab, lease: i64) -> mpsc::Receiver<pb::LeaseKeepAliveResponse> {
    let config = Config::new(lab.endpoints.clone());
    let config = Config { dial_timeout: EVENT_TIMEOUT, connect_timeout: EVENT_TIMEOUT, ..config };
    holdfast_ctl::client::Client::connect(config).await.expect("the lab runs").keep_alive(lease).0
}

#[tokio::test(flavor = "multi_thread")]
async fn only_leases_that_can_be_renewed_survive_a_month() {
    let lab = Lab::start(&[&STABLE_LEADER[..], &["--auto-compaction-retention=1h"]].concat());
    let leader = member_in(&lab.act("move leader"));
    let [mut client, mut dead, mut cut_off] = [1, 1, 2].map(|offset| lab.client((leader + offset) % 3));
    let mut leases = vec![register(&mut client, "living", 100).await];
    // These are more than a turn usually takes.
    for _ in 0..50 {
        let grants = (0..100).map(|_| async { client.clone().grant(100).await.expect("there is a leader") });
        leases.extend(futures_util::future::join_all(grants).await);
    }
    let _living = renew(&mut client, &leases).await;
    register(&mut client, "never renewed", 100).await;
    let lease = register(&mut dead, "dead", 100).await;
    drop((renew(&mut dead, &[lease]).await, dead));
    let lease = register(&mut cut_off, "cut off", 100).await;
    let _cut_off = renew(&mut cut_off, &[lease]).await;
    lab.act(&format!("isolate n{}", (leader + 2) % 3 + 1));

    assert_eq!(lab.act("elapse 30d"), "720h0m0s has passed; leases that clients have kept: 5001\n");
    for key in ["living", "never renewed", "dead", "cut off"] {
        assert_eq!(exists(&mut client, key).await, key == "living", "{key}");
    }
    renew(&mut client, &leases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_with_a_connection_for_each_renewal_lives_while_it_renews() {
    let lab = Lab::start(&["--members=1"]);
    let mut client = lab.client(0);
    let lease = register(&mut client, "service", 3600).await;
    let endpoint = lab.endpoints[0].clone();
    let (renewed, mut count) = tokio::sync::watch::channel(0);
    let renewing = tokio::spawn(async move {
        loop {
            renew(&mut Client::new(&endpoint), &[lease]).await;
            renewed.send_modify(|count| *count += 1);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    count.wait_for(|count| *count >= 3).await.expect("the lease is renewed");
    lab.act("elapse 2h");
    assert!(exists(&mut client, "service").await);
    renewing.abort();
    renewing.await.expect_err("the task was aborted");
    lab.act("elapse 2h");
    assert!(!exists(&mut client, "service").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_time_passes_if_the_lab_cannot_tell_whether_a_holder_lives() {
    let lab = Lab::start(&["--members=1"]);
    let mut client = lab.client(0);
    let lease = register(&mut client, "service", 3600).await;
    let _renewals = renew(&mut client, &[lease]).await;
    lab.act("close connections");
    lab.act("elapse 1m");
    let refusal = String::from_utf8(lab.run("elapse 2h").stderr).expect("it is text");
    assert!(refusal.contains(&format!("whether lease {lease:x} is still renewed")), "{refusal}");
    assert!(exists(&mut lab.client(0), "service").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_notices_an_expired_lease_long_before_its_next_renewal() {
    let lab = Lab::start(&STABLE_LEADER);
    let lease = register(&mut lab.client(0), "lock", 3600).await;
    let mut renewals = keep_alive(&lab, lease).await;
    assert!(renewals.recv().await.is_some());
    lab.act("elapse 1d");
    let done = lab.act(&format!("expire lease {lease:x}"));
    assert_eq!(done, format!("lease {lease:x} has ended; its holder notices at once\n"));
    assert_eq!(in_time(renewals.recv()).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_needs_only_one_stream_and_replaces_a_broken_one() {
    let lab = Lab::start(&["--members=1", "--", "--max-concurrent-streams=1"]);
    let lease = register(&mut lab.client(0), "lock", 15).await;
    let mut renewals = keep_alive(&lab, lease).await;
    for _ in 0..2 {
        assert!(renewals.recv().await.is_some());
    }
    lab.act("close connections");
    assert!(renewals.recv().await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_do_not_time_out_while_time_passes() {
    let lab = Lab::start(&STABLE_LEADER);
    let compete = async |mut client: Client| {
        let lease = client.grant(1_000_000).await.expect("there is a leader");
        loop {
            let locked = client.lock.lock(LockRequest { name: "job".into(), lease }).await;
            let key = locked.expect("the others unlock it").into_inner().key;
            client.lock.unlock(UnlockRequest { key }).await.expect("there is a leader");
        }
    };
    let clients = [0, 1, 2].map(|member| tokio::spawn(compete(lab.client(member))));
    for _ in 0..30 {
        lab.act("advance 1h");
    }
    for client in clients {
        client.abort();
        assert!(client.await.is_err_and(|end| end.is_cancelled()));
    }
}

#[test]
fn jump_beyond_the_end_of_the_clock_is_refused() {
    let lab = Lab::start(&["--members=1"]);
    lab.act("elapse 200000d");
    for words in ["elapse 20000d", "advance 20000d"] {
        assert!(String::from_utf8_lossy(&lab.run(words).stderr).contains("ends after 580 years"), "{words}");
    }
    lab.act("elapse 1d");
}
