//! A registry of services, which lists the running instances.
//!
//! An instance puts its address with a lease that it keeps alive. Clients list the prefix, and then watch from the next
//! revision on, so that they miss no change in between.

use holdfast_core::boundary::EventKind;
use holdfast_ctl::client::keys::prefix_end;
use holdfast_ctl::client::lease::Session;
use holdfast_ctl::client::watch::Watcher;
use holdfast_ctl::client::{CallError, Client, Config};
use holdfast_net::proto::etcdserverpb as pb;

const PREFIX: &str = "recipes/registry/web/";

/// Registers an instance. When the session has ended, the instance must register again.
async fn register(client: &Client, instance: &str, address: &'static str) -> Result<Session, CallError> {
    let session = Session::new(client, 60).await?;
    let key = format!("{PREFIX}{instance}").into();
    let put = pb::PutRequest { key, value: address.into(), lease: session.lease, ..Default::default() };
    client.put(put).await?;
    Ok(session)
}

/// All addresses, and the revision at which they were read.
async fn list(client: &Client) -> Result<(String, i64), CallError> {
    let range_end = prefix_end(PREFIX.as_bytes()).into();
    let found =
        client.range(pb::RangeRequest { key: PREFIX.into(), range_end, ..Default::default() }).await?;
    let addresses = found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
    Ok((addresses.collect::<Vec<_>>().join(" "), found.header.unwrap_or_default().revision))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("ETCDCTL_ENDPOINTS")?;
    let client = Client::connect(Config::new(endpoints.split(',').map(str::to_owned).collect())).await?;
    let first = register(&client, "a", "10.0.0.1:80").await?;
    let second = register(&client, "b", "10.0.0.2:80").await?;
    let (registered, revision) = list(&client).await?;
    println!("registered: {registered}");
    // If the instance had crashed, its lease would have expired.
    client.lease_revoke(pb::LeaseRevokeRequest { id: second.lease }).await?;
    let create = pb::WatchCreateRequest {
        key: PREFIX.into(),
        range_end: prefix_end(PREFIX.as_bytes()).into(),
        start_revision: revision + 1,
        ..Default::default()
    };
    // The watcher reconnects by itself. An error means that missed events are compacted, and the list must be read
    // again.
    let response = Watcher::new(&client, create).next().await.ok_or("the watch ended without a reason")?;
    let event = response.events.first().ok_or_else(|| response.error().unwrap_or_default())?;
    println!("alive: {}", list(&client).await?.0);
    let kind = if event.kind == EventKind::Delete { "DELETE" } else { "PUT" };
    println!("watched: {kind} {}", String::from_utf8_lossy(&event.kv.key));
    client.lease_revoke(pb::LeaseRevokeRequest { id: first.lease }).await?;
    Ok(())
}
