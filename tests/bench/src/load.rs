//! Generates load on a server: many concurrent clients, large numbers of keys, and probes of latency.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use holdfast_net::proto::etcdserverpb as pb;
use pb::request_op::Request as Op;
use pb::watch_request::RequestUnion;
use tonic::Status;

use holdfast_tests::client::{self, Client};

/// Number of connections.
pub const CONNECTIONS: usize = 10;
/// Size of each value.
pub const VALUE_BYTES: usize = 256;
/// Number of keys in the response to a range.
pub const RANGE_LIMIT: u32 = 1000;
/// Number of puts in each transaction of `fill`.
const FILL_TXN_PUTS: u32 = 100;
/// Number of concurrent transactions of `fill`.
const FILL_TASKS: u32 = 16;
/// Number of streams for the watchers.
const WATCH_STREAMS: u32 = 100;

/// The results of a closed loop.
pub struct Measured {
    pub calls: u64,
    pub took: Duration,
    /// Sorted in ascending order.
    pub latencies: Vec<Duration>,
}

impl Measured {
    pub fn new(took: Duration, mut latencies: Vec<Duration>) -> Measured {
        latencies.sort_unstable();
        Measured { calls: latencies.len() as u64, took, latencies }
    }

    pub fn per_second(&self) -> f64 {
        self.calls as f64 / self.took.as_secs_f64()
    }

    /// A quantile of the latencies in milliseconds; `share` is below 1.
    pub fn quantile_ms(&self, share: f64) -> f64 {
        let index = (self.latencies.len() as f64 * share) as usize;
        self.latencies.get(index).map_or(f64::NAN, |latency| latency.as_secs_f64() * 1e3)
    }
}

pub fn connections(endpoint: &str) -> Vec<Client> {
    (0..CONNECTIONS).map(|_| Client::new(endpoint)).collect()
}

/// The key with this index. It has 35 bytes.
pub fn key(index: u32) -> Bytes {
    Bytes::from(format!("/registry/pods/default/name-{index:08}"))
}

/// The range of all keys that [`key`] returns.
pub fn all_keys() -> (Bytes, Bytes) {
    (Bytes::from_static(b"/registry/pods/"), Bytes::from_static(b"/registry/pods0"))
}

/// A value that cannot be compressed much.
pub fn value(index: u32) -> Bytes {
    let mut state = index.wrapping_mul(0x9e37_79b9) | 1;
    let byte = |_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    (0..VALUE_BYTES).map(byte).collect()
}

/// Runs `call` in `tasks` closed loops over ten connections for `length`. Each call receives a client and a unique
/// number.
pub async fn closed_loops<C, F>(endpoint: &str, tasks: u32, length: Duration, call: C) -> Measured
where
    C: Fn(Client, u32) -> F + Copy + Send + 'static,
    F: Future<Output = Result<(), Status>> + Send,
{
    closed_loops_over(&connections(endpoint), tasks, length, call).await
}

/// Runs `call` in `tasks` closed loops over existing connections for `length`. Each call receives a client and a unique
/// number.
pub async fn closed_loops_over<C, F>(clients: &[Client], tasks: u32, length: Duration, call: C) -> Measured
where
    C: Fn(Client, u32) -> F + Copy + Send + 'static,
    F: Future<Output = Result<(), Status>> + Send,
{
    let next = Arc::new(AtomicU32::new(0));
    let started = Instant::now();
    let loops: Vec<_> = (0..tasks as usize)
        .map(|task| {
            let (client, next) = (clients[task % clients.len()].clone(), Arc::clone(&next));
            tokio::spawn(async move {
                let mut latencies = Vec::new();
                while started.elapsed() < length {
                    let sent = Instant::now();
                    let response = call(client.clone(), next.fetch_add(1, Ordering::Relaxed)).await;
                    response.expect("a server under load responds");
                    latencies.push(sent.elapsed());
                }
                latencies
            })
        })
        .collect();
    let mut latencies = Vec::new();
    for task in loops {
        latencies.extend(task.await.expect("loops do not panic"));
    }
    Measured::new(started.elapsed(), latencies)
}

/// Puts the keys of `indexes` in this order: a hundred in each transaction, with sixteen concurrent transactions.
pub async fn fill(endpoint: &str, indexes: Vec<u32>, lease: i64) {
    let clients = connections(endpoint);
    let indexes = Arc::new(indexes);
    let next = Arc::new(AtomicU32::new(0));
    let tasks: Vec<_> = (0..FILL_TASKS as usize)
        .map(|task| {
            let mut client = clients[task % CONNECTIONS].clone();
            let (indexes, next) = (Arc::clone(&indexes), Arc::clone(&next));
            tokio::spawn(async move {
                loop {
                    let start = next.fetch_add(FILL_TXN_PUTS, Ordering::Relaxed) as usize;
                    let Some(rest) = indexes.get(start..).filter(|rest| !rest.is_empty()) else { return };
                    let chunk = &rest[..rest.len().min(FILL_TXN_PUTS as usize)];
                    let put = |&index: &u32| pb::PutRequest {
                        key: key(index),
                        value: value(index),
                        lease,
                        ..Default::default()
                    };
                    let op = |put| pb::RequestOp { request: Some(Op::RequestPut(put)) };
                    let success = chunk.iter().map(put).map(op).collect();
                    let txn = pb::TxnRequest { success, ..Default::default() };
                    client.kv.txn(txn).await.expect("the server accepts every put");
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("the tasks do not panic");
    }
}

/// Number of existing keys in the range of [`key`].
pub async fn count(client: &mut Client) -> Result<i64, Status> {
    let (key, range_end) = all_keys();
    let request = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    Ok(client.kv.range(request).await?.into_inner().count)
}

/// The highest latencies of gets and of puts of another key. Each kind is sent one request at a time.
pub struct Worst {
    pub get: Duration,
    pub put: Duration,
}

/// Measures the latency of a server until `end` is called.
pub struct Probe {
    end: Arc<AtomicBool>,
    get: tokio::task::JoinHandle<Duration>,
    put: tokio::task::JoinHandle<Duration>,
}

impl Probe {
    pub fn start(endpoint: &str) -> Probe {
        let end = Arc::new(AtomicBool::new(false));
        let (get_client, put_client) = (Client::new(endpoint), Client::new(endpoint));
        let get = tokio::spawn(worst(get_client, Arc::clone(&end), async |client| {
            client.get("/other/key", 0).await.map(|_| ())
        }));
        let put = tokio::spawn(worst(put_client, Arc::clone(&end), async |client| {
            client.put("/other/key", value(0)).await.map(|_| ())
        }));
        Probe { end, get, put }
    }

    pub async fn end(self) -> Worst {
        self.end.store(true, Ordering::Relaxed);
        let (get, put) = tokio::join!(self.get, self.put);
        Worst { get: get.expect("probes do not panic"), put: put.expect("probes do not panic") }
    }
}

/// The highest latency of repeated calls. Failed calls count too.
async fn worst<C>(mut client: Client, end: Arc<AtomicBool>, call: C) -> Duration
where
    C: AsyncFn(&mut Client) -> Result<(), Status>,
{
    let mut worst = Duration::ZERO;
    while !end.load(Ordering::Relaxed) {
        let sent = Instant::now();
        if let Err(status) = call(&mut client).await {
            eprintln!("a probe failed: {status}");
        }
        worst = worst.max(sent.elapsed());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    worst
}

/// Watchers on keys that do not change. They end when this value is dropped.
pub struct Watchers {
    _requests: Vec<tokio::sync::mpsc::Sender<pb::WatchRequest>>,
    _responses: Vec<tonic::Streaming<holdfast_net::wire::WatchResponse>>,
}

impl Watchers {
    /// Creates `count` watchers, each with its own key, on a hundred streams of ten connections.
    pub async fn start(endpoint: &str, count: u32) -> Watchers {
        let clients = connections(endpoint);
        let mut watchers = Watchers { _requests: Vec::new(), _responses: Vec::new() };
        let each = count / WATCH_STREAMS;
        for stream in 0..WATCH_STREAMS {
            let (sender, requests) = client::requests(each as usize + 1);
            for index in 0..each {
                let key = Bytes::from(format!("/watched/{stream}/{index}"));
                let create = pb::WatchCreateRequest { key, ..Default::default() };
                let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
                sender.send(request).await.expect("the channel has space for all requests");
            }
            let mut client = clients[stream as usize % CONNECTIONS].clone();
            let responses = client.watch.watch(requests).await.expect("served");
            let mut responses = responses.into_inner();
            for _ in 0..each {
                let response = responses.next().await.expect("one response for each watch").expect("served");
                assert!(response.created && !response.canceled, "a watch was not created");
            }
            watchers._requests.push(sender);
            watchers._responses.push(responses);
        }
        watchers
    }
}
