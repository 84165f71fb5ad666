//! The end of a run: without faults, all members must make progress and agree.

use std::time::Duration;

use holdfast_net::proto::etcdserverpb::{self as pb, maintenance_client::MaintenanceClient};
use tokio::time::sleep;

use super::client::{Client, Server, Shared};
use super::history::Keys;

/// Attempts of a request that must succeed once there are no faults.
const ATTEMPTS: usize = 20;

/// Checks that every server acknowledges a put, and that all have the same hash at the last revision. Returns that
/// revision.
pub async fn settle(seed: u64, servers: Vec<Server>, shared: Shared) -> Result<i64, String> {
    let mut last = 0;
    for (server, number) in servers.iter().zip(1000..) {
        let client = Client::new(number, seed, shared.clone(), std::slice::from_ref(server));
        last = acknowledged(client.without_early_cancellation()).await.ok_or_else(|| {
            format!("liveness/progress  {} acknowledges no write in the recovery phase", server.url)
        })?;
    }
    let mut hashes = Vec::new();
    for server in &servers {
        let hash = hash_of(server, last).await;
        hashes.push(hash.ok_or("liveness/progress  a member has no hash of the last revision")?);
    }
    if hashes.windows(2).all(|pair| pair[0] == pair[1]) {
        Ok(last)
    } else {
        Err(format!("safety/hash_kv  members do not have the same history: {hashes:x?} at {last}"))
    }
}

async fn acknowledged(mut client: Client) -> Option<i64> {
    for _ in 0..ATTEMPTS {
        if let Some((revision, ())) = client.put_random().await {
            return Some(revision);
        }
        sleep(Duration::from_secs(1)).await;
    }
    None
}

async fn hash_of(server: &Server, revision: i64) -> Option<u32> {
    let mut client = MaintenanceClient::new(server.channel());
    for _ in 0..ATTEMPTS {
        if let Ok(response) = client.hash_kv(pb::HashKvRequest { revision }).await {
            return Some(response.into_inner().hash);
        }
        sleep(Duration::from_millis(500)).await;
    }
    None
}

/// Reads the live keys at each revision, from 1 to the last. Errors: a revision cannot be read.
pub async fn read_all(mut reader: Client) -> Result<Vec<Keys>, String> {
    let full_range = || ("a".to_owned(), "z".to_owned());
    let mut last = None;
    for _ in 0..ATTEMPTS {
        let (from, to) = full_range();
        last = reader.range(from, to, 0, false).await;
        if last.is_some() {
            break;
        }
        sleep(Duration::from_secs(1)).await;
    }
    let (revision, _) = last.ok_or("no progress: no read succeeds in the recovery phase")?;
    let mut revisions = Vec::new();
    for past_revision in 1..=revision {
        let (from, to) = full_range();
        let (_, keys) =
            reader.range(from, to, past_revision, false).await.ok_or("a past revision cannot be read")?;
        revisions.push(keys);
    }
    Ok(revisions)
}
