//! Measures small requests under other loads than 64 clients on ten connections, and those that are neither puts nor
//! gets.

use std::time::{Duration, Instant};

use holdfast_net::proto::etcdserverpb as pb;
use tokio::task::JoinSet;

use super::{Figures, kubernetes};
use crate::load::{self, Measured};
use holdfast_tests::client::{self, Client};
use holdfast_tests::process::Server;

const CLIENTS: u32 = 64;
const MANY_CLIENTS: u32 = 1000;
const MANY_CONNECTIONS: usize = 100;
const KEYS: u32 = 10_000;
const LEASE_TTL_S: i64 = 600;

/// Puts by one client, then by a thousand on a hundred connections.
pub async fn puts(server: &Server, length: Duration) -> Figures {
    let put = |mut client: Client, index| async move {
        client.put(load::key(index), load::value(index)).await.map(|_| ())
    };
    let clients: Vec<_> = (0..MANY_CONNECTIONS).map(|_| Client::new(&server.endpoint())).collect();
    let alone = load::closed_loops_over(&clients[..1], 1, length, put).await;
    let before = server.cpu_s();
    let together = load::closed_loops_over(&clients, MANY_CLIENTS, length, put).await;
    vec![
        ("1 client: p50 ms", alone.quantile_ms(0.5)),
        ("1,000 clients: puts/s", together.per_second()),
        ("1,000 clients: CPU us/put", us_a_call(server, before, together.calls)),
    ]
}

/// Puts by one client, with the bytes that the server writes for each.
pub async fn lone_puts(server: &Server, length: Duration) -> Figures {
    let put = |mut client: Client, index| async move {
        client.put(load::key(index), load::value(index)).await.map(drop)
    };
    let before_mb = server.written_mb();
    let puts = load::closed_loops(&server.endpoint(), 1, length, put).await;
    let written_kb = (server.written_mb() - before_mb) * 1e3;
    vec![("p99 ms", puts.quantile_ms(0.99)), ("kB written/put", written_kb / puts.calls as f64)]
}

/// Linearizable gets of single keys by 64 clients on one connection.
pub async fn gets_over_one_connection(server: &Server, length: Duration) -> Figures {
    load::fill(&server.endpoint(), (0..KEYS).collect(), 0).await;
    let get = |mut client: Client, index: u32| async move {
        client.get(load::key(index % KEYS), 0).await.map(|_| ())
    };
    let before = server.cpu_s();
    let gets = load::closed_loops_over(&[Client::new(&server.endpoint())], CLIENTS, length, get).await;
    vec![("gets/s", gets.per_second()), ("CPU us/get", us_a_call(server, before, gets.calls))]
}

/// Transactions that create a key, new leases, and renewals of leases, each by 64 clients on ten connections.
pub async fn others(server: &Server, length: Duration) -> Figures {
    let endpoint = server.endpoint();
    let create = |mut client: Client, index| async move {
        kubernetes::update(&mut client, &load::key(index), load::VALUE_BYTES, 0).await;
        Ok(())
    };
    let grant = |mut client: Client, _| async move { client.grant(LEASE_TTL_S).await.map(|_| ()) };
    let mut before = server.cpu_s();
    let mut us_since = |calls| {
        let us = us_a_call(server, before, calls);
        before = server.cpu_s();
        us
    };
    let Measured { calls, .. } = load::closed_loops(&endpoint, CLIENTS, length, create).await;
    let txn = us_since(calls);
    let Measured { calls, .. } = load::closed_loops(&endpoint, CLIENTS, length, grant).await;
    let granted = us_since(calls);
    let renewed = us_since(renewals(&endpoint, length).await);
    vec![("CPU us/txn", txn), ("CPU us/lease grant", granted), ("CPU us/keep-alive", renewed)]
}

/// Renews one lease on each of 64 streams, and returns the number of renewals.
async fn renewals(endpoint: &str, length: Duration) -> u64 {
    let clients = load::connections(endpoint);
    let until = Instant::now() + length;
    let mut streams = JoinSet::new();
    for stream in 0..CLIENTS as usize {
        streams.spawn(renew(clients[stream % clients.len()].clone(), until));
    }
    streams.join_all().await.into_iter().sum()
}

/// Renews a lease in a closed loop.
async fn renew(mut client: Client, until: Instant) -> u64 {
    let request = pb::LeaseKeepAliveRequest { id: client.grant(LEASE_TTL_S).await.expect("served") };
    let (sender, requests) = client::requests(1);
    sender.send(request).await.expect("the channel has space");
    let responses = client.lease.lease_keep_alive(requests).await;
    let (mut responses, mut count) = (responses.expect("served").into_inner(), 0);
    while Instant::now() < until {
        responses.message().await.expect("served").expect("the stream stays open");
        sender.send(request).await.expect("the stream stays open");
        count += 1;
    }
    count
}

/// CPU time of the server per call, in microseconds, since it had used `before` seconds.
fn us_a_call(server: &Server, before: f64, calls: u64) -> f64 {
    (server.cpu_s() - before) * 1e6 / calls as f64
}
