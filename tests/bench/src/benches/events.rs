//! Measures what a watch event costs the server: with many watchers of one key, and with one watcher for each of many
//! prefixes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_net::proto::etcdserverpb as pb;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::Figures;
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::process::Server;
use holdfast_tests::watch_stream::WatchStream;

const WATCHERS: u32 = 1000;
/// Number of concurrent clients that put keys of different prefixes.
const CLIENTS: u32 = 64;
/// Interval at which the number of events is checked in any case.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A thousand watchers on ten connections, which end when this value is dropped.
struct Watchers {
    received: Arc<AtomicU64>,
    has_received: Arc<Notify>,
    _streams: JoinSet<()>,
}

impl Watchers {
    /// `range`: the key and the range end of each watcher.
    async fn start(endpoint: &str, range: impl Fn(u32) -> (Bytes, Bytes)) -> Watchers {
        let clients = load::connections(endpoint);
        let (received, has_received) = (Arc::<AtomicU64>::default(), Arc::<Notify>::default());
        let (mut streams, each) = (JoinSet::new(), WATCHERS / clients.len() as u32);
        for (first, mut client) in (0..).step_by(each as usize).zip(clients) {
            let create = |watcher| {
                let (key, range_end) = range(watcher);
                pb::WatchCreateRequest { key, range_end, ..Default::default() }
            };
            let mut stream = WatchStream::open(&mut client, create(first)).await.expect("served");
            assert!(stream.next().await.created);
            for watcher in first + 1..first + each {
                stream.create(create(watcher)).await;
                assert!(stream.next().await.created);
            }
            let (received, has_received) = (Arc::clone(&received), Arc::clone(&has_received));
            streams.spawn(async move {
                loop {
                    received.fetch_add(stream.next().await.events.len() as u64, Ordering::Relaxed);
                    has_received.notify_one();
                }
            });
        }
        Watchers { received, has_received, _streams: streams }
    }

    async fn wait_for(&self, events: u64) {
        while self.received.load(Ordering::Relaxed) < events {
            tokio::time::timeout(POLL_INTERVAL, self.has_received.notified()).await.ok();
        }
    }
}

/// CPU time per event, which includes that of the puts.
pub async fn events(server: &Server, length: Duration) -> Figures {
    let endpoint = server.endpoint();
    let one_key = Bytes::from_static(b"/watched/key");
    let watchers = Watchers::start(&endpoint, |_| (one_key.clone(), Bytes::new())).await;
    let (mut client, mut events) = (Client::new(&endpoint), 0);
    let (before, started) = (server.cpu_s(), Instant::now());
    while started.elapsed() < length {
        client.put(one_key.clone(), load::value(0)).await.expect("served");
        events += u64::from(WATCHERS);
        watchers.wait_for(events).await;
    }
    let of_one_key = (server.cpu_s() - before) * 1e6 / events as f64;
    drop(watchers);

    let prefix = |index: u32, end: char| Bytes::from(format!("/watched/{:04}{end}", index % WATCHERS));
    let watchers = Watchers::start(&endpoint, |index| (prefix(index, '/'), prefix(index, '0'))).await;
    let put = move |mut client: Client, index| async move {
        let key = [&prefix(index, '/')[..], b"key"].concat();
        client.put(key, load::value(index)).await.map(|_| ())
    };
    let before = server.cpu_s();
    let puts = load::closed_loops(&endpoint, CLIENTS, length, put).await;
    watchers.wait_for(puts.calls).await;
    let of_prefixes = (server.cpu_s() - before) * 1e6 / puts.calls as f64;
    vec![("CPU us/event, one key", of_one_key), ("CPU us/event, 1,000 prefixes", of_prefixes)]
}
