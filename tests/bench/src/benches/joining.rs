//! Measures how a new member joins a cluster that has much data and is in use.

use std::path::Path;
use std::time::{Duration, Instant};

use super::Figures;
use crate::load;
use holdfast_tests::client::Client;
use holdfast_tests::cluster::{ProcessCluster, status};
use holdfast_tests::process::{Program, Server};

/// Number of concurrent clients that send puts.
const CLIENTS: u32 = 64;
/// Duration of a closed loop. Loops are repeated until the new member has caught up.
const ROUND: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for the new member to catch up.
const WITHIN: Duration = Duration::from_secs(300);

/// Waits until `joining` has applied everything that `endpoint` had applied after `joining` was started.
async fn caught_up(joining: &Server, endpoint: &str) {
    let started = Instant::now();
    loop {
        let target = status(endpoint).await.map_or(u64::MAX, |status| status.raft_applied_index);
        tokio::time::sleep(POLL_INTERVAL).await;
        if status(&joining.endpoint()).await.is_ok_and(|status| status.raft_applied_index >= target) {
            return;
        }
        assert!(started.elapsed() < WITHIN, "the new member does not catch up:\n{}", joining.log_tail());
    }
}

/// Time from the start of a fourth member's process until it has caught up, and the rate of puts before and during that
/// time.
pub async fn joined(program: &Program, parent: &Path, keys: u32, flags: &[&str]) -> Figures {
    let mut cluster = ProcessCluster::start_in(parent, program.clone(), 3, flags);
    let endpoint = cluster.members[cluster.leader().await].endpoint();
    load::fill(&endpoint, (0..keys).collect(), 0).await;
    let put = move |mut client: Client, index: u32| async move {
        client.put(load::key(index % keys), load::value(index)).await.map(|_| ())
    };
    let alone = load::closed_loops(&endpoint, CLIENTS, 5 * ROUND, put).await;

    let mut joining = cluster.new_member();
    cluster.add(&joining, false).await;
    let all = format!("{},{}={}", cluster.initial_cluster(), joining.name(), joining.peer_url());
    joining.bootstrap(&["--initial-cluster", &all, "--initial-cluster-state", "existing"]);
    let started = Instant::now();
    joining.spawn();
    let (mut calls, mut took) = (0, Duration::ZERO);
    let mut catching_up = std::pin::pin!(async {
        caught_up(&joining, &endpoint).await;
        started.elapsed()
    });
    let caught_up_after = loop {
        let mut round = std::pin::pin!(load::closed_loops(&endpoint, CLIENTS, ROUND, put));
        let ended = tokio::select! {
            biased;
            after = &mut catching_up => Some(after),
            measured = &mut round => {
                (calls, took) = (calls + measured.calls, took + measured.took);
                None
            }
        };
        if let Some(after) = ended {
            // The last round is counted too, because there may be only one.
            let measured = round.await;
            (calls, took) = (calls + measured.calls, took + measured.took);
            break after;
        }
    };
    let meanwhile = calls as f64 / took.as_secs_f64();
    vec![
        ("s to catch up", caught_up_after.as_secs_f64()),
        ("puts/s, alone", alone.per_second()),
        ("puts/s, meanwhile", meanwhile),
        ("share of the rate alone", meanwhile / alone.per_second()),
    ]
}
