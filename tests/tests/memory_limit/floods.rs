//! One client sends all that it can, and reads its responses. It keeps its connection, and the others get no error.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Server, built, http_get};
use holdfast_tests::wait::until;
use holdfast_tests::watch_stream::WatchStream;
use tonic::{Code, Status};

use super::{assert_survives, part_bytes, put_ballast};

fn disconnection_count(server: &Server) -> u64 {
    let metrics = http_get(server.client_port, "/metrics").expect("the member serves metrics");
    let value = |line: &str| line.strip_prefix("holdfast_client_memory_disconnected_total ")?.parse().ok();
    metrics.lines().find_map(value).expect("the metric exists")
}

fn list(prefix: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        ..Default::default()
    }
}

/// It passes through the log like a put of this value, but adds no data.
fn futile_put(value: Bytes) -> pb::TxnRequest {
    let put = pb::PutRequest { key: "never".into(), value, ..Default::default() };
    let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
    pb::TxnRequest { failure: vec![op], ..Default::default() }
}

/// Runs a flood, whose calls may be refused, beside a client whose calls may not. Returns how many were served.
async fn beside_modest_client(
    server: &Server,
    flood: impl Future<Output = Vec<Result<(), Status>>>,
) -> usize {
    let has_ended = AtomicBool::new(false);
    let flood = async {
        let results = flood.await;
        has_ended.store(true, Relaxed);
        results
    };
    let modest = async {
        let mut client = Client::new(&server.endpoint());
        while !has_ended.load(Relaxed) {
            client.put("modest", "v").await.expect("its client is modest");
            client.kv.txn(futile_put(vec![b'v'; 50_000].into())).await.expect("its client is modest");
            client.get("modest", 0).await.expect("its client is modest");
        }
    };

    let (results, ()) = join(flood, modest).await;
    for refusal in results.iter().filter_map(|result| result.as_ref().err()) {
        assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    }
    assert_eq!(disconnection_count(server), 0, "{}", server.log_tail());
    results.iter().flatten().count()
}

#[tokio::test]
async fn connection_with_a_hundred_lists_gets_all_of_them_and_keeps_its_watch() {
    assert_survives(async |server| {
        let mut client = Client::new(&server.endpoint());
        put_ballast(&client, "ballast", 50).await;
        put_ballast(&client, "pods", 3).await;
        let create = pb::WatchCreateRequest { key: "modest".into(), ..Default::default() };
        let mut watch = WatchStream::open(&mut client, create).await.expect("there is memory");
        assert!(watch.next().await.created);

        let lists = (0..100).map(async |_| client.kv.clone().range(list("pods")).await.map(drop));
        assert_eq!(beside_modest_client(server, join_all(lists)).await, 100);
        assert!(!watch.next().await.events.is_empty());
    })
    .await;
}

#[tokio::test]
async fn streamed_lists_wait_for_each_other() {
    assert_survives(async |server| {
        let client = Client::new(&server.endpoint());
        put_ballast(&client, "pods", 4).await;

        let stream = async |_| {
            let mut chunks = client.kv.clone().range_stream(list("pods")).await?.into_inner();
            while chunks.message().await?.is_some() {}
            Ok(())
        };
        assert_eq!(beside_modest_client(server, join_all((0..50).map(stream))).await, 50);
    })
    .await;
}

#[tokio::test]
async fn flood_of_large_writes_is_refused_only_to_its_own_clients() {
    assert_survives(async |server| {
        let value = Bytes::from(vec![b'v'; 500_000]);
        let clients: Vec<Client> = (0..4).map(|_| Client::new(&server.endpoint())).collect();
        let writers = clients.iter().cycle().take(100).cloned();
        let writes = writers.map(async |mut client| client.kv.txn(futile_put(value.clone())).await.map(drop));
        assert!(beside_modest_client(server, join_all(writes)).await > 0);
    })
    .await;
}

#[tokio::test]
async fn top_names_the_client_that_makes_requests_wait() {
    assert_survives(async |server| {
        let client = Client::new(&server.endpoint());
        put_ballast(&client, "pods", 2).await;
        let list_for_ever = async |_| while client.kv.clone().range(list("pods")).await.is_ok() {};

        let top = async || {
            let endpoint = format!("--endpoints={}", server.endpoint());
            let run = move || {
                std::process::Command::new(built("holdfastctl")).args([&endpoint, "top", "none"]).output()
            };
            let output =
                tokio::task::spawn_blocking(run).await.expect("it does not panic").expect("it is built");
            let text = String::from_utf8_lossy(&output.stdout);
            text.contains("TAKING TURNS") && text.contains("Requests wait at")
        };
        tokio::select! {
            _ = join_all((0..30).map(list_for_ever)) => panic!("a list has failed"),
            () = until("`top` shows who waits", top) => {}
        }
    })
    .await;
}

#[tokio::test]
async fn bursts_and_backups_raise_no_alarm() {
    assert_survives(async |server| {
        put_ballast(&Client::new(&server.endpoint()), "ballast", 70).await;

        let mut idle = Vec::new();
        for _ in 0..30 {
            let client = Client::new(&server.endpoint());
            join_all((0..400).map(async |_| client.clone().get("absent", 0).await)).await;
            idle.push(client);
        }
        let backup = async |_| {
            let mut client = Client::new(&server.endpoint());
            let mut chunks =
                client.maintenance.snapshot(pb::SnapshotRequest {}).await.expect("it serves").into_inner();
            while chunks.message().await.expect("its client reads").is_some() {}
        };
        join_all((0..2).map(backup)).await;

        until("the memory is free", async || part_bytes(server, "buffers") < 1e6).await;
        Client::new(&server.endpoint()).put("k", "v").await.expect("there is no alarm");
    })
    .await;
}
