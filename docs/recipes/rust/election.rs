//! Elects a leader, and a new one when its leadership ends.
//!
//! Candidates form a queue of keys, each attached to the candidate's lease. The first one leads. A leader whose session
//! has ended must stop, because the next candidate may already lead.

use holdfast_ctl::client::lease::Session;
use holdfast_ctl::client::queue::QueueEntry;
use holdfast_ctl::client::{CallError, Client, Config};

const ELECTION: &[u8] = b"recipes/election/";

/// A leadership, which ends with its session: wait for `session.ended()`.
struct Leadership {
    client: Client,
    /// Keeps the candidate's key alive.
    #[expect(dead_code, reason = "a real leader would wait for its end")]
    session: Session,
    queue_entry: QueueEntry,
}

impl Leadership {
    /// Returns when the candidate is elected.
    async fn campaign(client: Client, proposal: &'static str) -> Result<Leadership, CallError> {
        let session = Session::new(&client, 60).await?;
        let queue_entry = client.join_queue(ELECTION, session.lease, proposal.as_bytes()).await?;
        client.wait_turn(ELECTION, queue_entry.create_revision).await?;
        Ok(Leadership { client, session, queue_entry })
    }

    async fn resign(self) -> Result<(), CallError> {
        self.client.leave(&self.queue_entry).await
    }
}

async fn leader(client: &Client) -> Result<String, CallError> {
    let found = client.first_in_queue(ELECTION).await?;
    Ok(found.kvs.first().map_or(String::new(), |kv| String::from_utf8_lossy(&kv.value).into_owned()))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("ETCDCTL_ENDPOINTS")?;
    let client = Client::connect(Config::new(endpoints.split(',').map(str::to_owned).collect())).await?;
    let first = Leadership::campaign(client.clone(), "first").await?;
    println!("elected: {}", leader(&client).await?);
    let second = tokio::spawn(Leadership::campaign(client.clone(), "second"));
    first.resign().await?;
    let second = second.await??;
    println!("then: {}", leader(&client).await?);
    second.resign().await?;
    Ok(())
}
