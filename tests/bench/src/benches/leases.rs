//! Measures clients that keep many leases alive on one stream.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use holdfast_net::proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Streaming;

use super::{Figures, distance};
use crate::load;
use holdfast_tests::client::{self, Client};
use holdfast_tests::process::{Program, Server};

const DELAY: Duration = Duration::from_millis(80);
const DISTANT_LEASES: i64 = 20_000;
const TTL: Duration = Duration::from_secs(10);
/// Concurrent requests for new leases. Each takes a round trip, and all must be granted well within their TTL.
const GRANTS_AT_ONCE: usize = 2_500;
/// Leases on each stream of `renewals`.
const STREAM_LEASES: i64 = 1_000;

/// A stream that renews the leases with the ids from `first` on.
pub(super) struct Renewals {
    requests: mpsc::Sender<pb::LeaseKeepAliveRequest>,
    responses: Streaming<pb::LeaseKeepAliveResponse>,
    first: i64,
    count: i64,
}

impl Renewals {
    /// Grants the leases, and opens the stream.
    pub(super) async fn open(mut client: Client, first: i64, count: i64) -> Renewals {
        let grant = |id| {
            let mut lease = client.lease.clone();
            let ttl = TTL.as_secs() as i64;
            async move { lease.lease_grant(pb::LeaseGrantRequest { id, ttl }).await.expect("served") }
        };
        stream::iter(first..first + count).map(grant).buffer_unordered(GRANTS_AT_ONCE).count().await;
        let (requests, queue) = client::requests(count as usize);
        // etcd sends no headers before its first response.
        requests.send(pb::LeaseKeepAliveRequest { id: first }).await.expect("the channel has space");
        let mut responses = client.lease.lease_keep_alive(queue).await.expect("served").into_inner();
        responses.message().await.expect("served");
        Renewals { requests, responses, first, count }
    }

    /// Renews all leases at once, as etcd's client does. Stops to wait for their responses after `timeout`.
    pub(super) async fn renew_all(&mut self, timeout: Duration) {
        let send = async {
            for id in self.first..self.first + self.count {
                self.requests.send(pb::LeaseKeepAliveRequest { id }).await.expect("the stream stays open");
            }
        };
        let receive = self.responses.by_ref().take(self.count as usize).count();
        tokio::time::timeout(timeout, async { tokio::join!(send, receive) }).await.ok();
    }
}

/// The leases that one stream keeps alive for two of their TTLs, through the leader and through a follower.
pub async fn distant(program: &Program, parent: &Path) -> Figures {
    let mut figures = Figures::new();
    for (name, offset) in [("alive, through the leader", 0), ("alive, through a follower", 1)] {
        let (cluster, _links) = distance::start(program, parent, DELAY).await;
        let member = &cluster.members[(cluster.leader().await + offset) % cluster.members.len()];
        let mut renewals = Renewals::open(Client::new(&member.endpoint()), 1, DISTANT_LEASES).await;
        for _ in 0..6 {
            tokio::join!(renewals.renew_all(TTL / 3), tokio::time::sleep(TTL / 3));
        }
        // etcd lists expired leases until it has revoked them, which takes long here. So a sample is asked for its TTL.
        let client = Client::new(&member.endpoint());
        let remaining = |id| {
            let mut lease = client.lease.clone();
            async move { lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await }
        };
        let sample = stream::iter((1..=DISTANT_LEASES).step_by(100)).map(remaining).buffer_unordered(200);
        let alive =
            sample.filter(|ttl| std::future::ready(ttl.as_ref().is_ok_and(|ttl| ttl.get_ref().ttl > 0)));
        figures.push((name, 100.0 * alive.count().await as f64));
    }
    figures
}

/// Renewals on ten streams with a thousand leases each.
pub async fn renewals(server: &Server, length: Duration) -> Figures {
    let mut streams = Vec::new();
    for (index, client) in (0..).zip(load::connections(&server.endpoint())) {
        streams.push(Renewals::open(client, 1 + index * STREAM_LEASES, STREAM_LEASES).await);
    }
    let before = server.cpu_s();
    let started = Instant::now();
    let mut loops = JoinSet::new();
    for mut renewals in streams {
        loops.spawn(async move {
            let mut count = 0;
            while started.elapsed() < length {
                renewals.renew_all(TTL).await;
                count += STREAM_LEASES;
            }
            count
        });
    }
    let count = loops.join_all().await.into_iter().sum::<i64>() as f64;
    let cpu_us = (server.cpu_s() - before) * 1e6;
    vec![("renewals/s", count / started.elapsed().as_secs_f64()), ("CPU us/renewal", cpu_us / count)]
}
