//! A lock that one process holds at a time, and writes that succeed only while it is held.
//!
//! The lock is a key that is attached to the holder's lease. A process that loses the lease, because of a pause or a
//! partition, also loses the lock, perhaps without noticing. So each write is a transaction that fails if the key is
//! gone.

use holdfast_ctl::client::lease::Session;
use holdfast_ctl::client::queue::{QueueEntry, compare_created, op};
use holdfast_ctl::client::{CallError, Client, Config};
use holdfast_net::proto::etcdserverpb as pb;
use pb::request_op::Request as Op;

/// A lock, which is held until its session ends: wait for `session.ended()`.
pub struct Lock {
    client: Client,
    session: Session,
    queue_entry: QueueEntry,
}

impl Lock {
    /// Waits until the lock is free.
    pub async fn acquire(client: &Client, name: &[u8]) -> Result<Lock, CallError> {
        let session = Session::new(client, 60).await?;
        let queue_entry = client.join_queue(name, session.lease, b"").await?;
        client.wait_turn(name, queue_entry.create_revision).await?;
        Ok(Lock { client: client.clone(), session, queue_entry })
    }

    /// Writes a key if the lock is still held. Returns whether it was.
    pub async fn put(&self, key: &str, value: String) -> Result<bool, CallError> {
        let put = pb::PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() };
        let txn = pb::TxnRequest {
            compare: vec![compare_created(&self.queue_entry.key, self.queue_entry.create_revision)],
            success: vec![op(Op::RequestPut(put))],
            failure: Vec::new(),
        };
        Ok(self.client.txn(txn).await?.succeeded)
    }

    async fn release(&self) -> Result<(), CallError> {
        self.client.lease_revoke(pb::LeaseRevokeRequest { id: self.session.lease }).await.map(drop)
    }
}

async fn get(client: &Client, key: &str) -> Result<String, CallError> {
    let found = client.get(key.as_bytes()).await?;
    Ok(found.kvs.first().map_or(String::new(), |kv| String::from_utf8_lossy(&kv.value).into_owned()))
}

async fn count(client: Client) -> Result<(), CallError> {
    let lock = Lock::acquire(&client, b"recipes/lock/name/").await?;
    let count: u32 = get(&client, "recipes/lock/counter").await?.parse().unwrap_or(0);
    lock.put("recipes/lock/counter", (count + 1).to_string()).await?;
    lock.release().await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("ETCDCTL_ENDPOINTS")?;
    let client = Client::connect(Config::new(endpoints.split(',').map(str::to_owned).collect())).await?;
    let counting: Vec<_> = (0..5).map(|_| tokio::spawn(count(client.clone()))).collect();
    for counted in counting {
        counted.await??;
    }
    println!("five at once, one at a time: {}", get(&client, "recipes/lock/counter").await?);

    // The earlier holder loses its lease, as after a long pause, and continues when another process holds the lock.
    let earlier = Lock::acquire(&client, b"recipes/lock/name/").await?;
    earlier.release().await?;
    let later = Lock::acquire(&client, b"recipes/lock/name/").await?;
    let result = |written| if written { "SUCCESS" } else { "FAILURE" };
    println!("the later holder: {}", result(later.put("recipes/lock/data", "new".into()).await?));
    println!("the earlier holder: {}", result(earlier.put("recipes/lock/data", "old".into()).await?));
    println!("value: {}", get(&client, "recipes/lock/data").await?);
    later.release().await?;
    Ok(())
}
