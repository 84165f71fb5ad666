//! Measures a cluster whose members are far from each other, so that all messages between them are delayed.

use std::path::Path;
use std::time::Duration;

use super::Figures;
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::links::{LinkState, Links};
use holdfast_tests::process::{Program, Schemes};

/// Number of concurrent clients, whose puts can share round trips.
const CLIENTS: u32 = 64;
/// Time for connections and elections before the measurement.
const SETTLE: Duration = Duration::from_secs(5);

/// Starts three members whose messages are delayed by `delay` in each direction.
pub(super) async fn start(program: &Program, parent: &Path, delay: Duration) -> (ProcessCluster, Links) {
    let mut cluster = ProcessCluster::prepare(parent, program.clone(), Schemes::PLAIN, 3, &[]);
    let links = Links::between(&mut cluster.members).await;
    cluster.start_all();
    links.set_all(LinkState::Delayed(delay));
    tokio::time::sleep(SETTLE).await;
    (cluster, links)
}

/// Sends puts to the leader while messages are delayed by `delay` in each direction: first of one client, then of many,
/// each for `length`. Returns the median of each minus a round trip, and the number of elections in the meantime.
async fn puts(program: &Program, parent: &Path, delay: Duration, length: Duration) -> [f64; 3] {
    let (cluster, _links) = start(program, parent, delay).await;
    let endpoint = cluster.members[cluster.leader().await].endpoint();
    let before = status(&endpoint).await.expect("served").raft_term;
    let put = |mut client: Client, index| async move {
        client.put(load::key(index), load::value(index)).await.map(|_| ())
    };
    let alone = load::closed_loops(&endpoint, 1, length, put).await;
    let together = load::closed_loops(&endpoint, CLIENTS, length, put).await;
    let after = status(&endpoint).await.expect("served").raft_term;
    let round_trip_ms = 2e3 * delay.as_secs_f64();
    let extra_ms = |measured: &load::Measured| measured.quantile_ms(0.5) - round_trip_ms;
    [extra_ms(&alone), extra_ms(&together), (after - before) as f64]
}

/// Latency of a put minus one round trip, and the number of elections, at two distances.
pub async fn far(program: &Program, parent: &Path, length: Duration) -> Figures {
    const NAMES: [(u64, [&str; 3]); 2] = [
        (20, ["20 ms: put p50 less 40 ms", "20 ms: same, 64 clients", "20 ms: elections"]),
        (80, ["80 ms: put p50 less 160 ms", "80 ms: same, 64 clients", "80 ms: elections"]),
    ];
    let mut figures = Figures::new();
    for (delay_ms, names) in NAMES {
        let values = puts(program, parent, Duration::from_millis(delay_ms), length).await;
        figures.extend(names.into_iter().zip(values));
    }
    figures
}
