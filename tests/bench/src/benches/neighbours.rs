//! Measures what a flood costs a modest client.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::Program;

use super::Figures;
use crate::load::{self, Measured};

const KEYS: u32 = 100_000;
const LARGE_VALUE: &[u8] = &[b'v'; 500_000];

/// The flood begins so much earlier than the modest client, and ends so much later.
const LEAD: Duration = Duration::from_millis(500);

struct Flood {
    /// The p99 of the modest puts, that of the modest gets, and the rate of the flood.
    figures: [&'static str; 3],
    tasks: u32,
    connections: usize,
    call: Call,
}

#[derive(Clone, Copy)]
enum Call {
    Put,
    LargePut,
    List { keys: u32 },
}

const FLOODS: [Flood; 5] = [
    Flood {
        figures: ["puts: put p99 ms", "puts: get p99 ms", "puts: calls/s"],
        tasks: 2000,
        connections: 1,
        call: Call::Put,
    },
    Flood {
        figures: ["spread puts: put p99 ms", "spread puts: get p99 ms", "spread puts: calls/s"],
        tasks: 2000,
        connections: 20,
        call: Call::Put,
    },
    Flood {
        figures: ["large puts: put p99 ms", "large puts: get p99 ms", "large puts: calls/s"],
        tasks: 32,
        connections: 1,
        call: Call::LargePut,
    },
    Flood {
        figures: ["pages: put p99 ms", "pages: get p99 ms", "pages: calls/s"],
        tasks: 100,
        connections: 1,
        call: Call::List { keys: 1000 },
    },
    Flood {
        figures: ["lists: put p99 ms", "lists: get p99 ms", "lists: calls/s"],
        tasks: 8,
        connections: 1,
        call: Call::List { keys: 20_000 },
    },
];

/// Each flood goes to the leader of a new cluster. The modest client uses a follower, if there is one.
pub async fn beside_floods(
    program: &Program,
    parent: &Path,
    size: usize,
    length: Duration,
    flags: &[&str],
) -> Figures {
    let mut figures = Vec::new();
    for flood in &FLOODS {
        let cluster = ProcessCluster::start_in(parent, program.clone(), size, flags);
        let leader = cluster.leader().await;
        let flooded = cluster.members[leader].endpoint();
        load::fill(&flooded, (0..KEYS).collect(), 0).await;

        // On the runtime of the flood, the modest client would wait for that one's tasks.
        let endpoint = cluster.members[(leader + 1) % size].endpoint();
        let modest = std::thread::spawn(move || be_modest(&endpoint, length));
        let rate = flood.run(&flooded, length + 2 * LEAD).await.per_second();

        let [puts, gets] = modest.join().expect("the modest client is served");
        figures.extend(flood.figures.into_iter().zip([puts.quantile_ms(0.99), gets.quantile_ms(0.99), rate]));
    }
    figures
}

impl Flood {
    async fn run(&self, endpoint: &str, length: Duration) -> Measured {
        let kind = self.call;
        let call = move |mut client: Client, index: u32| async move {
            match kind {
                Call::Put => client.put(load::key(index % KEYS), load::value(index)).await.map(drop),
                Call::LargePut => client
                    .put(format!("/large/{}", index % 10), Bytes::from_static(LARGE_VALUE))
                    .await
                    .map(drop),
                Call::List { keys } => {
                    let first = index.wrapping_mul(7919) % (KEYS - keys);
                    let (key, range_end) = (load::key(first), load::key(first + keys));
                    client.kv.range(pb::RangeRequest { key, range_end, ..Default::default() }).await.map(drop)
                }
            }
        };

        let clients: Vec<Client> = (0..self.connections).map(|_| Client::new(endpoint)).collect();
        load::closed_loops_over(&clients, self.tasks, length, call).await
    }
}

/// One connection puts and one gets, each one request at a time.
#[tokio::main(flavor = "current_thread")]
async fn be_modest(endpoint: &str, length: Duration) -> [Measured; 2] {
    let put =
        |mut client: Client, index| async move { client.put("/modest", load::value(index)).await.map(drop) };
    let get = |mut client: Client, index: u32| async move {
        client.get(load::key(index % 1000), 0).await.map(drop)
    };

    tokio::time::sleep(LEAD).await;
    tokio::join!(load::closed_loops(endpoint, 1, length, put), load::closed_loops(endpoint, 1, length, get))
        .into()
}
