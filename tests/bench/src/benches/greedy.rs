//! Measures many clients that all request much at the same time: long lists, or the history for their watchers.

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::join_all;
use holdfast_net::listen::whole_body;
use holdfast_net::proto::etcdserverpb as pb;
use http_body_util::BodyExt;
use prost::Message;
use tokio::task::JoinSet;
use tonic::codegen::Service;
use tonic::transport::Endpoint;

use super::{Figures, SETTLE};
use crate::load::{self, Measured};
use holdfast_tests::client::{self, Client};
use holdfast_tests::process::Server;
use holdfast_tests::watch_stream::WatchStream;

const LISTS: usize = 200;
/// With their values, these keys make a list of 100 MB.
const LIST_KEYS: u32 = 330_000;
/// The measurement ends when a server has added so much memory, before the machine runs out of it.
const ADDED_MB_MAX: f64 = 8_000.0;
const PAUSE: Duration = Duration::from_millis(10);

const CHANGES: u32 = 200_000;
const WATCHERS: u32 = 4_000;

/// Lists all keys on a new connection, and drops the response as it arrives. Returns whether it was served.
async fn list(endpoint: String) -> bool {
    let (key, range_end) = load::all_keys();
    let message = pb::RangeRequest { key, range_end, ..Default::default() }.encode_to_vec();
    let frame = [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat();
    let request = http::Request::post("/etcdserverpb.KV/Range").header("content-type", "application/grpc");
    let request = request.header("te", "trailers").body(whole_body(frame.into())).expect("a valid request");
    let mut channel =
        Endpoint::from_shared(endpoint).expect("a valid URL").connect().await.expect("it listens");
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.expect("it is connected");
    let Ok(response) = channel.call(request).await else { return false };
    let mut body = response.into_body();
    let mut is_served = false;
    while let Some(Ok(frame)) = body.frame().await {
        is_served = frame.trailers_ref().is_some_and(|trailers| trailers["grpc-status"] == "0");
    }
    is_served
}

/// 200 lists of 100 MB at once, and the latencies of a client that puts a key and renews a lease meanwhile.
pub async fn lists(server: &Server) -> Figures {
    let endpoint = server.endpoint();
    let mut client = Client::new(&server.endpoint());
    load::fill(&endpoint, (0..LIST_KEYS).collect(), 0).await;
    let renewal = pb::LeaseKeepAliveRequest { id: client.grant(600).await.expect("served") };
    let (sender, queue) = client::requests(1);
    sender.send(renewal).await.expect("the channel has space");
    let mut renewed = client.lease.lease_keep_alive(queue).await.expect("served").into_inner();
    renewed.next().await;
    tokio::time::sleep(SETTLE).await;

    let before_mb = server.rss_mb();
    let started = Instant::now();
    let mut added_mb = 0.0_f64;
    let mut lists: JoinSet<bool> = (0..LISTS).map(|_| list(endpoint.clone())).collect();
    let mut served = 0;
    let mut puts = Vec::new();
    let mut renewals = Vec::new();
    let probe = async {
        loop {
            let sent = Instant::now();
            // A put that fails counts with its latency.
            client.put("/other/key", "v").await.ok();
            puts.push(sent.elapsed());
            let sent = Instant::now();
            sender.send(renewal).await.expect("the stream stays open");
            renewed.next().await;
            renewals.push(sent.elapsed());
            tokio::time::sleep(PAUSE).await;
        }
    };
    let observe = async {
        while !lists.is_empty() && added_mb < ADDED_MB_MAX {
            tokio::time::sleep(PAUSE).await;
            added_mb = added_mb.max(server.rss_mb() - before_mb);
            served +=
                std::iter::from_fn(|| lists.try_join_next()).flatten().filter(|is_served| *is_served).count();
        }
    };
    tokio::select! {
        () = observe => {}
        never = probe => never,
    }
    let p99_ms = |latencies| Measured::new(started.elapsed(), latencies).quantile_ms(0.99);
    vec![
        ("lists served", served as f64),
        ("RSS MB grown by", added_mb),
        ("put p99 ms", p99_ms(puts)),
        ("renewal p99 ms", p99_ms(renewals)),
    ]
}

/// Watchers of one key each start at the first revision. Each waits for the only event of its key, near the end.
pub async fn resumed(server: &Server) -> Figures {
    let endpoint = server.endpoint();
    load::fill(&endpoint, (0..CHANGES).collect(), 0).await;
    tokio::time::sleep(SETTLE).await;
    let clients = load::connections(&endpoint);
    let each = WATCHERS / clients.len() as u32;
    let create = |watcher: u32| {
        let key = load::key(CHANGES - 1 - watcher);
        pb::WatchCreateRequest { key, start_revision: 1, ..Default::default() }
    };
    let resume = async |(first, mut client): (u32, Client)| {
        let mut stream = WatchStream::open(&mut client, create(first)).await.expect("served");
        for watcher in first + 1..first + each {
            stream.create(create(watcher)).await;
        }
        let mut events = 0;
        while events < each as usize {
            events += stream.next().await.events.len();
        }
    };
    let before = server.cpu_s();
    let started = Instant::now();
    join_all((0..).step_by(each as usize).zip(clients).map(resume)).await;
    vec![("server CPU s", server.cpu_s() - before), ("wall ms", started.elapsed().as_secs_f64() * 1e3)]
}
