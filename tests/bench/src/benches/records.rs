//! Measures what the journal with its timeline, and an exact recording, add to the CPU time of a member.
//!
//! The differences are smaller than the noise between two runs. So three servers receive the same requests in turns of
//! a few milliseconds.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use holdfast_net::proto::etcdserverpb as pb;

use super::Figures;
use super::leases::Renewals;
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server, built, run_ctl};

/// Concurrent requests, and those in a turn.
const CLIENTS: usize = 64;
const TURN_PUTS: u32 = 256;
const TURN_RENEWALS: i64 = 1000;

const EXPIRING_LEASES: i64 = 100_000;
const EXPIRING_TTL_S: i64 = 20;
/// A leader revokes a thousand leases per second.
const EXPIRING: Duration = Duration::from_secs(EXPIRING_LEASES.unsigned_abs() / 1000);

/// Runs `turn` for each server in turn, for `length`. Returns the CPU time of the second server relative to the first,
/// and that of the third relative to the second.
async fn ratios(servers: &[Server; 3], length: Duration, mut turn: impl AsyncFnMut(usize, u32)) -> [f64; 2] {
    let before = servers.each_ref().map(Server::cpu_s);
    let started = Instant::now();
    for round in (0..).take_while(|_| started.elapsed() < length) {
        for position in 0..servers.len() {
            turn((round as usize + position) % servers.len(), round).await;
        }
    }
    let [off, on, recorded] = [0, 1, 2].map(|server| servers[server].cpu_s() - before[server]);
    [on / off, recorded / on]
}

pub async fn costs(program: &Program, parent: &Path, length: Duration) -> Figures {
    let scratch = [(); 3].map(|()| tempfile::tempdir_in(parent).expect("a scratch directory"));
    let recordings = format!("--recording-dir={}", scratch[2].path().join("recordings").display());
    let flags = [&["--local-journal=false"][..], &[], &[&recordings, "--recording-bytes=100GB"]];
    let servers = [0, 1, 2].map(|it| Server::start(program.clone(), scratch[it].path(), flags[it]));
    let clients = servers.each_ref().map(|server| load::connections(&server.endpoint()));
    let client = |server: usize, number: usize| clients[server][number % clients[server].len()].clone();
    let put_turn = async |server: usize, round: u32| {
        let put = |index: u32| {
            let mut client: Client = client(server, index as usize);
            async move { client.put(load::key(index), load::value(index)).await.expect("served") }
        };
        stream::iter(round * TURN_PUTS..(round + 1) * TURN_PUTS)
            .map(put)
            .buffer_unordered(CLIENTS)
            .count()
            .await;
    };
    let puts = ratios(&servers, 3 * length, put_turn).await;

    let mut streams = Vec::new();
    for server in 0..servers.len() {
        streams.push(Renewals::open(client(server, 0), 1, TURN_RENEWALS).await);
    }
    let renewals =
        ratios(&servers, 2 * length, async |server, _| streams[server].renew_all(length).await).await;

    let grant = |number: i64| {
        let mut lease = client(number as usize % servers.len(), 0).lease;
        let id = TURN_RENEWALS + 1 + number / servers.len() as i64;
        async move { lease.lease_grant(pb::LeaseGrantRequest { id, ttl: EXPIRING_TTL_S }).await.expect("served") }
    };
    let started = Instant::now();
    stream::iter(0..3 * EXPIRING_LEASES).map(grant).buffer_unordered(2000).count().await;
    tokio::time::sleep(Duration::from_secs(EXPIRING_TTL_S.unsigned_abs()).saturating_sub(started.elapsed()))
        .await;
    let expiries = ratios(&servers, EXPIRING + length, put_turn).await;

    let ctl = built("holdfastctl");
    let started = Instant::now();
    let (is_done, answer) =
        run_ctl(&ctl, &servers[1], &["why", "lease", &format!("{:x}", EXPIRING_LEASES / 2)]);
    assert!(is_done && answer.contains("expired at"), "{answer}");
    vec![
        ("CPU/put, journal on/off", puts[0]),
        ("CPU/renewal, journal on/off", renewals[0]),
        ("CPU/put in expiries, journal on/off", expiries[0]),
        ("CPU/put, recording on/off", puts[1]),
        ("CPU/renewal, recording on/off", renewals[1]),
        ("why lease s", started.elapsed().as_secs_f64()),
    ]
}
