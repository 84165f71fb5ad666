//! One client takes too much. The others go on, and an operator sees and stops it.

use std::fs;

use futures_util::future::join_all;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server, built, http_get, run_ctl};
use holdfast_tests::wait::{until, until_logged};
use holdfast_tests::watch_stream::WatchStream;
use tonic::Code;

use super::{
    assert_survives, fill_with_leases, leak_watchers_and_streams, put_ballast, put_small_keys, until_refused,
};

fn ctl(server: &Server, line: &str) -> String {
    run_ctl(&built("holdfastctl"), server, &line.split(' ').collect::<Vec<_>>()).1
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(part), "{text}");
}

fn largest_connection(server: &Server) -> serde_json::Value {
    let top: serde_json::Value =
        serde_json::from_str(&ctl(server, "top nothing -w json")).expect("it is JSON");
    top["connections"][0].clone()
}

#[tokio::test]
async fn others_watch_write_and_list_beside_leaked_watchers() {
    assert_survives(async |server| {
        let mut polite = Client::new(&server.endpoint());
        // Their list takes about 9 MB. One of 3 MB sometimes fits beside the watchers.
        for number in 0..360 {
            put_small_keys(polite.clone(), number, 0).await.expect("there is room");
        }
        let _leaked = leak_watchers_and_streams(server).await;
        assert!(largest_connection(server)["watchers"].as_u64() > Some(1000));
        assert_has(&ctl(server, "cluster"), "of its memory for clients");

        let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
        let mut watch = WatchStream::open(&mut polite, create).await.expect("it holds little");
        assert!(!watch.next().await.canceled);

        let all = pb::RangeRequest { key: "leak/".into(), range_end: "leak0".into(), ..Default::default() };
        polite.kv.range(all).await.expect("the largest client gives way");
        until_logged(server, &["disconnecting the client that holds most"]).await;
        polite.put("k", "v").await.expect("there is room");
        assert_eq!(watch.next().await.events.len(), 1);
    })
    .await;
}

#[tokio::test]
async fn leaked_leases_raise_no_alarm() {
    assert_survives(async |server| {
        let mut polite = Client::new(&server.endpoint());
        put_ballast(&polite, "ballast", 80).await;
        let leaker = Client::new(&server.endpoint());
        fill_with_leases(&leaker).await;

        assert!(largest_connection(server)["leases"].as_u64() > Some(1000));
        polite.grant(60).await.expect("it holds none");
        polite.put("k", "v").await.expect("there is no alarm");
    })
    .await;
}

#[tokio::test]
async fn member_survives_a_burst_of_small_reads_and_writes() {
    assert_survives(async |server| {
        let value = bytes::Bytes::from(vec![b'v'; 15_000]);
        let clients: Vec<Client> = (0..10).map(|_| Client::new(&server.endpoint())).collect();
        clients[0].clone().put("k", value.clone()).await.expect("there is room");

        let burst = || clients.iter().cycle().take(5000).cloned();
        let reads = join_all(burst().map(async |mut client| client.get("k", 0).await.is_ok())).await;
        let writes =
            join_all(burst().map(async |mut client| client.put("k", value.clone()).await.is_ok())).await;
        assert!(reads.contains(&true) && writes.contains(&true));
    })
    .await;
}

#[tokio::test]
async fn member_survives_a_put_on_each_of_many_new_connections() {
    assert_survives(async |server| {
        let value = bytes::Bytes::from(vec![b'v'; 15_000]);
        let put = async |_| Client::new(&server.endpoint()).put("k", value.clone()).await.is_ok();
        assert!(join_all((0..800).map(put)).await.contains(&true));
    })
    .await;
}

#[tokio::test]
async fn blocked_client_is_refused_until_the_block_ends() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = &Server::start(Program::holdfast(), scratch.path(), &[]);
    for line in [
        "user add root:r",
        "user grant-role root root",
        "user add app:a",
        "user grant-role app root",
        "auth enable",
    ] {
        ctl(server, line);
    }

    assert_has(&ctl(server, "--user root:r client block user:app --for 1h"), "blocks the client for 1h0m0s");
    assert_has(&ctl(server, "--user app:a put k v"), "an operator has blocked the client user:app");
    assert_has(&ctl(server, "--user root:r top"), "blocks user:app for another");
    assert_has(&ctl(server, "--user root:r client block 127.0.0.1:1"), "another port");

    assert_has(&ctl(server, "--user root:r client block 127.0.0.1"), "your own requests");
    assert_has(&ctl(server, "--user root:r client unblock 127.0.0.1"), "ended the block");
    ctl(server, "--user root:r client block user:app --for 1s");
    until("the block ends", async || ctl(server, "--user app:a put k v").trim() == "OK").await;
}

#[tokio::test]
async fn leak_fills_only_its_prefix_and_a_bad_file_changes_nothing() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let file = scratch.path().join("quotas");
    let write = |rules: &str| fs::write(&file, rules).expect("it is writable");
    write("\u{feff}*/ 100kB\r\n");
    let mut server =
        Server::start(Program::holdfast(), scratch.path(), &[&format!("--quotas-file={}", file.display())]);

    let mut client = Client::new(&server.endpoint());
    assert_has(
        until_refused(4, |n| put_small_keys(client.clone(), n, 0)).await.message(),
        "the prefix \"leak/\" has no room",
    );
    client.put("other/k", "v").await.expect("it has a quota of its own");
    assert_has(&ctl(&server, "top"), "GROUP SIZE HISTORY QUOTA USED leak/ 77 kB 0 B 100 kB 7");

    write("*/ 1GB\nother/ much");
    until_logged(&server, &["quotas:2:"]).await;
    until("`cluster` reports it", async || ctl(&server, "cluster").contains("cannot use its --quotas-file"))
        .await;
    assert_eq!(
        put_small_keys(client.clone(), 9, 0).await.map_err(|status| status.code()),
        Err(Code::ResourceExhausted)
    );
    let metrics = http_get(server.client_port, "/metrics").expect("it serves them");
    assert!(
        metrics.contains("holdfast_prefix_quota_used_ratio{rule=\"1\"} 0.7") && !metrics.contains("leak/")
    );

    write("*/ 1GB");
    until("the new rules apply", async || put_small_keys(client.clone(), 9, 0).await.is_ok()).await;

    server.terminate();
    write("leak/");
    server.spawn();
    assert_eq!(server.wait_end().code(), Some(1));
    assert_has(&server.log_tail(), "quotas:1: a rule is");
}
