//! Measures large responses, and the delay of a watch on the same connection.

use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_net::proto::etcdserverpb as pb;

use super::{Figures, SETTLE};
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::process::Server;
use holdfast_tests::watch_stream::WatchStream;

// The same values as in etcd 3.7.4 tests/e2e/watch_test.go (TestWatchDelayForEvent).
const READERS: u32 = 10;
const KEYS: u32 = 100;
const VALUE_BYTES: usize = 50_000;
const PAUSE: Duration = Duration::from_millis(20);

/// Reads 5 MB repeatedly on one connection, and measures the time from a put to its watch event on the same connection,
/// in milliseconds.
pub async fn large(server: &Server, length: Duration) -> Figures {
    let endpoint = server.endpoint();
    let (mut writer, mut reader) = (Client::new(&endpoint), Client::new(&endpoint));
    for index in 0..KEYS {
        writer.put(load::key(index), vec![b'v'; VALUE_BYTES]).await.expect("served");
    }
    let key = Bytes::from_static(b"/other/key");
    let create = pb::WatchCreateRequest { key: key.clone(), ..Default::default() };
    let mut watching = WatchStream::open(&mut reader, create).await.expect("served");
    assert!(watching.next().await.created);

    let all = |mut client: Client, _| async move {
        let (key, range_end) = load::all_keys();
        let response = client.kv.range(pb::RangeRequest { key, range_end, ..Default::default() }).await?;
        assert_eq!(response.into_inner().kvs.len(), KEYS as usize);
        Ok(())
    };
    let (before, started) = (server.cpu_s(), Instant::now());
    let watched = async {
        let mut latencies = Vec::new();
        while started.elapsed() < length {
            let sent = Instant::now();
            writer.put(key.clone(), "v").await.expect("served");
            watching.next().await;
            latencies.push(sent.elapsed());
            tokio::time::sleep(PAUSE).await;
        }
        load::Measured::new(started.elapsed(), latencies)
    };
    let connection = [reader.clone()];
    let (reads, latencies) =
        tokio::join!(load::closed_loops_over(&connection, READERS, length, all), watched);
    vec![
        ("reads of 5 MB/s", reads.per_second()),
        ("server CPU ms/read", (server.cpu_s() - before) * 1e3 / reads.calls as f64),
        ("put to event p50 ms", latencies.quantile_ms(0.5)),
        ("put to event p99 ms", latencies.quantile_ms(0.99)),
        ("server RSS MB", server.rss_mb()),
    ]
}

/// A RangeStream of all keys, and the server's memory meanwhile.
pub async fn stream(server: &Server, keys: u32) -> Figures {
    load::fill(&server.endpoint(), (0..keys).collect(), 0).await;
    tokio::time::sleep(SETTLE).await;
    let (before, started) = (server.rss_mb(), Instant::now());
    let (key, range_end) = load::all_keys();
    let request = pb::RangeRequest { key, range_end, ..Default::default() };
    let mut client = Client::new(&server.endpoint());
    let mut chunks = client.kv.range_stream(request).await.expect("served").into_inner();
    let (mut peak, mut received) = (before, 0);
    while let Some(chunk) = chunks.message().await.expect("served") {
        received += chunk.range_response.map_or(0, |chunk| chunk.kvs.len());
        peak = peak.max(server.rss_mb());
    }
    assert_eq!(received, keys as usize);
    vec![("RSS MB grown by", peak - before), ("wall ms", started.elapsed().as_secs_f64() * 1e3)]
}
