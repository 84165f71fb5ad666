//! Configuration that is read at the start, and again whenever it changes.
//!
//! A reader reads all settings at one revision, and watches from the next one. Settings that belong together are
//! changed in one transaction, so that no reader sees one change without the other.

use holdfast_ctl::client::keys::prefix_end;
use holdfast_ctl::client::queue::op;
use holdfast_ctl::client::watch::Watcher;
use holdfast_ctl::client::{CallError, Client, Config};
use holdfast_net::proto::etcdserverpb as pb;
use pb::request_op::Request as Op;

const PREFIX: &str = "recipes/config/";

async fn write(client: &Client, settings: [(&str, &'static str); 2]) -> Result<(), CallError> {
    let put = |(name, value): (&str, &'static str)| {
        let key = format!("{PREFIX}{name}").into();
        op(Op::RequestPut(pb::PutRequest { key, value: value.into(), ..Default::default() }))
    };
    let success = settings.map(put).to_vec();
    client.txn(pb::TxnRequest { success, ..Default::default() }).await.map(drop)
}

/// All settings, and the revision at which they were read.
async fn read(client: &Client) -> Result<(String, i64), CallError> {
    let range_end = prefix_end(PREFIX.as_bytes()).into();
    let found =
        client.range(pb::RangeRequest { key: PREFIX.into(), range_end, ..Default::default() }).await?;
    let settings = found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
    Ok((settings.collect::<Vec<_>>().join(" "), found.header.unwrap_or_default().revision))
}

/// Waits until a setting has changed since a revision. All settings are read again then, so it does not matter which
/// one it was, or whether the revision is compacted.
async fn changed_since(client: &Client, revision: i64) {
    let create = pb::WatchCreateRequest {
        key: PREFIX.into(),
        range_end: prefix_end(PREFIX.as_bytes()).into(),
        start_revision: revision + 1,
        ..Default::default()
    };
    Watcher::new(client, create).next().await;
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("ETCDCTL_ENDPOINTS")?;
    let client = Client::connect(Config::new(endpoints.split(',').map(str::to_owned).collect())).await?;
    write(&client, [("host", "one"), ("port", "1")]).await?;
    let (settings, revision) = read(&client).await?;
    println!("read: {settings}");
    write(&client, [("host", "two"), ("port", "2")]).await?;
    changed_since(&client, revision).await;
    println!("read again: {}", read(&client).await?.0);
    Ok(())
}
