//! SIGKILL under load, repeatedly: no acknowledged write is lost, no revision is used twice, and a watch that resumes
//! after its last event misses none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_report::{Group, rings};
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server};
use holdfast_tests::wait::until;
use pb::watch_request::RequestUnion;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

const WRITERS: u32 = 8;

/// What clients received in all rounds.
#[derive(Default)]
struct AckedWrites {
    /// Key and value by revision.
    puts: BTreeMap<i64, (String, String)>,
    leases: Vec<i64>,
}

/// The highest revision that was acknowledged.
type Latest = Arc<AtomicI64>;

/// Puts keys of this writer until the server is gone; returns the acknowledged puts.
async fn write(endpoint: String, writer: u32, round: u32, latest: Latest) -> Vec<(i64, String, String)> {
    let mut client = Client::new(&endpoint);
    let mut reported = Vec::new();
    for i in 0.. {
        let (key, value) =
            (format!("key-{writer}-{}", i % 20), format!("{round}-{i}-{}", "v".repeat(i % 700)));
        match client.put(key.clone(), value.clone()).await {
            Ok(revision) => {
                latest.fetch_max(revision, Ordering::Relaxed);
                reported.push((revision, key, value));
            }
            Err(_) => return reported,
        }
    }
    reported
}

/// Grants leases until the server is gone; returns their ids.
async fn grant(endpoint: String) -> Vec<i64> {
    let mut client = Client::new(&endpoint);
    let mut reported = Vec::new();
    while let Ok(id) = client.grant(100_000).await {
        reported.push(id);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    reported
}

/// Every put that a watch of all keys received, over all rounds. The first one has revision 2.
#[derive(Default)]
struct WatchedPuts {
    puts: Vec<(String, String)>,
}

impl WatchedPuts {
    fn next_revision(&self) -> i64 {
        2 + self.puts.len() as i64
    }

    /// Resumes the watch until the server is gone or `through` was received. Each put has one revision and grants have
    /// none, so any revision but the next one is a gap or a repetition.
    async fn watch(&mut self, endpoint: &str, through: i64) {
        let all = bytes::Bytes::from_static(b"\0");
        let create = pb::WatchCreateRequest {
            key: all.clone(),
            range_end: all,
            start_revision: self.next_revision(),
            ..Default::default()
        };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = stream::iter([create]).chain(stream::pending());
        let Ok(responses) = Client::new(endpoint).watch.watch(requests).await else { return };
        let mut responses = responses.into_inner();
        while self.next_revision() <= through {
            let Ok(Some(response)) = responses.message().await else { return };
            assert!(!response.canceled, "canceled: {}", response.cancel_reason);
            for event in response.events.iter() {
                assert_eq!(
                    event.kv.mod_revision,
                    self.next_revision(),
                    "the watch misses or repeats a revision"
                );
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                self.puts.push((text(&event.kv.key), text(&event.kv.value)));
            }
        }
    }

    /// Checks that every acknowledged put was received.
    fn check(&self, reported: &AckedWrites) {
        for (revision, put) in &reported.puts {
            assert_eq!(self.puts.get(*revision as usize - 2), Some(put), "the event of revision {revision}");
        }
        rings::count("acked_writes_found", reported.puts.len());
    }
}

/// Checks that everything acknowledged exists.
async fn check(server: &Server, reported: &AckedWrites, round: u32) {
    let mut client = Client::new(&server.endpoint());
    let mut last_of_key = BTreeMap::new();
    for (revision, (key, value)) in &reported.puts {
        last_of_key.insert(key, (*revision, value));
        if revision % 7 == i64::from(round % 7) {
            let found = client.get(key.clone(), *revision).await.expect("served");
            let (found, mod_revision) = found.unwrap_or_else(|| panic!("{key} at {revision} is lost"));
            assert_eq!((found, mod_revision), (value.clone().into(), *revision), "{key}");
        }
    }
    for (key, (revision, value)) in last_of_key {
        let (found, mod_revision) = client.get(key.clone(), 0).await.expect("served").expect("never deleted");
        assert!(mod_revision >= revision, "{key} went back from {revision} to {mod_revision}");
        assert!(mod_revision > revision || found == *value, "{key} at {revision} changed");
    }
    let leases = client.lease.lease_leases(pb::LeaseLeasesRequest {}).await;
    let found: BTreeSet<i64> =
        leases.expect("served").into_inner().leases.iter().map(|lease| lease.id).collect();
    for id in &reported.leases {
        assert!(found.contains(id), "lease {id:x} is lost");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_over_many_kills() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let (mut reported, mut seen) = (AckedWrites::default(), WatchedPuts::default());
    let mut rng = ChaCha8Rng::seed_from_u64(9);
    let latest = Latest::default();
    let rounds = Group::Ring3.sample_or_full(8, 30);
    for round in 0..rounds {
        let goal = latest.load(Ordering::Relaxed) + rng.random_range(10..100);
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| tokio::spawn(write(server.endpoint(), writer, round, Arc::clone(&latest))))
            .collect();
        let granter = tokio::spawn(grant(server.endpoint()));
        let endpoint = server.endpoint();
        let watcher = tokio::spawn(async move {
            seen.watch(&endpoint, i64::MAX).await;
            seen
        });
        until("puts are acknowledged", async || latest.load(Ordering::Relaxed) >= goal).await;
        server.kill();
        for writer in writers {
            for (revision, key, value) in writer.await.expect("writers do not panic") {
                let before = reported.puts.insert(revision, (key.clone(), value));
                assert!(before.is_none(), "revision {revision} was returned twice: {key} and {before:?}");
            }
        }
        reported.leases.extend(granter.await.expect("the granter does not panic"));
        seen = watcher.await.expect("the watch has no gap");
        server.spawn();
        server.wait_ready();
        check(&server, &reported, round).await;
    }
    let last = reported.puts.keys().next_back().copied().unwrap_or_default();
    let live = seen.puts.len();
    seen.watch(&server.endpoint(), last).await;
    seen.check(&reported);
    assert!(live > 0, "the watch only saw history");
    println!(
        "{rounds} kills, {} puts and {} leases acknowledged, all found",
        reported.puts.len(),
        reported.leases.len()
    );
}
