//! Receives a snapshot from a member.

use std::io;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use holdfast_api::go::duration;
use holdfast_api::go::system::error_text;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Client, Config};
use tokio::time::Instant;

use super::{interrupted, not_written};
use crate::exit::{Exit, ExitKind};
use crate::go::humanize;
use crate::{log, terminal};

/// A snapshot ends with the SHA-256 of the bytes before it, whose length is a multiple of `BLOCK_BYTES`.
const SHA256_BYTES: u64 = 32;
const BLOCK_BYTES: u64 = 512;

/// A client of the member that sends the snapshot.
pub struct Download {
    client: Client,
    endpoint: String,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Received {
    /// Storage version of the server; empty before etcd 3.6.
    pub version: String,
    pub size: u64,
}

impl Download {
    /// `config`: with a single endpoint.
    pub async fn connect(config: Config, deadline: Option<Instant>) -> Result<Download, Exit> {
        let client =
            Client::connect(config).await.map_err(|error| Exit::new(ExitKind::Interrupted, error))?;
        let client = match deadline {
            Some(deadline) => client.until(deadline),
            None => client,
        };
        Ok(Download::of(client))
    }

    pub fn of(client: Client) -> Download {
        Download { endpoint: client.config().endpoints[0].clone(), client }
    }

    /// Passes the chunks of a new snapshot to `write`.
    ///
    /// Errors: the stream breaks, `write` fails, or the snapshot is incomplete.
    pub async fn receive(&self, write: impl AsyncFnMut(&[u8]) -> io::Result<()>) -> Result<Received, Exit> {
        let began = Instant::now();
        let mut stream = self.client.snapshot().await.map_err(interrupted)?;
        let chunks = stream::poll_fn(|context| stream.poll_next_unpin(context)).map_err(CallError::from);
        let received = self.client.bounded(receive(chunks, write)).await.map_err(not_written)??;
        let took = duration::format(began.elapsed());
        let size = humanize::bytes(received.size);
        log::info("fetched snapshot", &[("endpoint", &self.endpoint), ("size", &size), ("took", &took)]);
        Ok(received)
    }
}

async fn receive(
    chunks: impl Stream<Item = Result<pb::SnapshotResponse, CallError>>,
    mut write: impl AsyncFnMut(&[u8]) -> io::Result<()>,
) -> Result<Received, Exit> {
    let mut version = String::new();
    let mut size = 0;
    let show = terminal::shows_progress();
    let mut chunks = std::pin::pin!(chunks);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(not_written)?;
        if size == 0 {
            version = chunk.version;
        }
        write(&chunk.blob).await.map_err(|error| not_written(error_text(&error)))?;
        size += chunk.blob.len() as u64;
        if show {
            terminal::progress(size, size + chunk.remaining_bytes);
        }
    }
    if size % BLOCK_BYTES != SHA256_BYTES {
        return Err(interrupted(format!("sha256 checksum not found [bytes: {size}]")));
    }
    Ok(Received { version, size })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(bytes: usize) -> Result<pb::SnapshotResponse, CallError> {
        let blob = vec![7; bytes].into();
        let version = "3.7.0".to_owned();
        Ok(pb::SnapshotResponse { blob, version, ..pb::SnapshotResponse::default() })
    }

    #[tokio::test]
    async fn what_is_no_whole_snapshot_is_refused() {
        let lost = || Err(CallError::Own("lost".to_owned()));
        for (chunks, text) in [
            (vec![chunk(512), chunk(31)], "sha256 checksum not found [bytes: 543]"),
            (vec![], "sha256 checksum not found [bytes: 0]"),
            (vec![chunk(512), lost()], "could not write snapshot: lost"),
        ] {
            let received = receive(stream::iter(chunks), async |_| Ok(())).await;
            let refused = received.expect_err("refused");
            assert_eq!((refused.code, refused.text.as_deref()), (5, Some(text)));
        }
        let full = async |_: &[u8]| Err(io::ErrorKind::StorageFull.into());
        let refused = receive(stream::iter([chunk(512)]), full).await.expect_err("refused");
        assert_eq!(refused.text.as_deref(), Some("could not write snapshot: no storage space"));
    }

    #[tokio::test]
    async fn a_whole_snapshot_is_written() {
        let mut written = Vec::new();
        let write = async |bytes: &[u8]| {
            written.extend_from_slice(bytes);
            Ok(())
        };
        let received = receive(stream::iter([chunk(1024), chunk(32)]), write).await.expect("whole");
        assert_eq!(received, Received { version: "3.7.0".to_owned(), size: 1056 });
        assert_eq!(written, vec![7; 1056]);
    }
}
