//! Measures the memory that a server needs besides its data: for a snapshot, for connections, and over time.

use std::path::Path;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use holdfast_net::proto::etcdserverpb as pb;
use tokio::time::{Instant, MissedTickBehavior};

use super::{Figures, SETTLE};
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::memory_group::anonymous_bytes;
use holdfast_tests::process::{Program, Server};
use holdfast_tests::watch_stream::WatchStream;

const MINUTE: Duration = Duration::from_secs(60);

/// A follower restarts after it has missed more of the log than either server keeps.
pub async fn returning(program: &Program, parent: &Path, keys: u32) -> Figures {
    let flags = [STEADY, &["--snapshot-count=1000", "--snapshot-catchup-entries=100"]].concat();
    let mut cluster = ProcessCluster::start_in(parent, program.clone(), 3, &flags);
    let leader = cluster.leader().await;
    let endpoint = cluster.members[leader].endpoint();
    load::fill(&endpoint, (0..keys).collect(), 0).await;
    tokio::time::sleep(SETTLE).await;
    let follower = &mut cluster.members[(leader + 1) % 3];
    follower.terminate();
    // The leader keeps more of its log until it notices that the follower has gone.
    tokio::time::sleep(2 * SETTLE).await;
    load::fill(&endpoint, (keys..keys + 300_000).collect(), 0).await;
    follower.spawn();
    follower.wait_ready();
    tokio::time::sleep(SETTLE).await;
    assert!(follower.log().contains("applied snapshot"), "{}", follower.log_tail());
    let data_mb = status(&follower.endpoint()).await.expect("served").db_size_in_use as f64 / 1e6;
    vec![("peak RSS MB", follower.peak_rss_mb()), ("peak against the data", follower.peak_rss_mb() / data_mb)]
}

/// Connections that have each made one call.
pub async fn idle_connections(server: &Server) -> Figures {
    const COUNT: usize = 900;
    Client::new(&server.endpoint()).get("key", 0).await.expect("served");
    tokio::time::sleep(SETTLE).await;
    let before_mb = server.rss_mb();
    let mut clients: Vec<Client> = (0..COUNT).map(|_| Client::new(&server.endpoint())).collect();
    for client in &mut clients {
        client.get("key", 0).await.expect("served");
    }
    tokio::time::sleep(SETTLE).await;
    vec![("KB a connection", (server.rss_mb() - before_mb) * 1e3 / COUNT as f64)]
}

/// Updates that reach the default quota after about seven minutes, and that no client compacts.
pub async fn churn(program: &Program, parent: &Path) -> Figures {
    const ROUNDS: u32 = 120;
    let scratch = tempfile::tempdir_in(parent).expect("a scratch directory");
    let flags: &[&str] = if matches!(program, Program::Holdfast(_)) { &["--auto-free-space"] } else { &[] };
    let server = Server::start(program.clone(), scratch.path(), flags);
    let client = Client::new(&server.endpoint());
    let mut interval = tokio::time::interval(Duration::from_secs(5));
    let mut served = 0;
    while served < ROUNDS {
        interval.tick().await;
        let put = async |index| client.clone().put(load::key(index), vec![b'v'; 24_000]).await.map(drop);
        if stream::iter(0..1000).map(put).buffer_unordered(16).try_collect::<()>().await.is_err() {
            break;
        }
        served += 1;
    }
    vec![("rounds of 120 served", served.into())]
}

/// Three members with 5 MB of data serve puts, gets, leases and a watch through a follower, and compact each minute.
pub async fn steady(program: &Program, parent: &Path) -> Figures {
    const KEYS: u32 = 15_000;
    let flags = [STEADY, &["--auto-compaction-retention=1m"]].concat();
    let cluster = ProcessCluster::start_in(parent, program.clone(), 3, &flags);
    let endpoint = cluster.members[(cluster.leader().await + 1) % 3].endpoint();
    load::fill(&endpoint, (0..KEYS).collect(), 0).await;
    let mut client = Client::new(&endpoint);
    let (key, range_end) = load::all_keys();
    let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
    let mut watch = WatchStream::open(&mut client, create).await.expect("served");

    let started = Instant::now();
    let mut interval = tokio::time::interval(Duration::from_millis(50));
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut indexes = (0..KEYS).cycle();
    let mut samples_mb = Vec::new();
    for minute in 1..=120 {
        while started.elapsed() < minute * MINUTE {
            interval.tick().await;
            // An election on a busy machine must not end the measurement.
            if mixed_round(&mut client, indexes.next().expect("they repeat")).await.is_ok() {
                watch.next().await;
            }
        }
        let bytes: u64 = cluster.members.iter().filter_map(|member| anonymous_bytes(member.pid())).sum();
        samples_mb.push(bytes as f64 / 3e6);
    }
    let [first_mb, second_mb] = [60, 120].map(|end| samples_mb[end - 10..end].iter().sum::<f64>() / 10.0);
    vec![("MB after an hour", first_mb), ("% grown in the second hour", 100.0 * (second_mb / first_mb - 1.0))]
}

async fn mixed_round(client: &mut Client, index: u32) -> Result<(), tonic::Status> {
    if index.is_multiple_of(20) {
        let renewal = pb::LeaseKeepAliveRequest { id: client.grant(10).await? };
        let renewed = client.lease.lease_keep_alive(stream::iter([renewal; 50])).await?;
        renewed.into_inner().map_ok(drop).try_collect::<()>().await?;
    }
    client.get(load::key(index), 0).await?;
    client.put(load::key(index), load::value(index)).await.map(drop)
}
