//! Creates a snapshot for one client: reads the state from the node, writes it to an unnamed file, and sends the file.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::Status as Refusal;
use holdfast_core::internal::backup::{Backup, HistoryRequest};
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::mvcc::Record;
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_etcd_files::backup::write;
use sha2::{Digest, Sha256};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tonic::Status;

use crate::background;
use crate::core_handle::CoreHandle;
use crate::service::{mismatched, refusal};

/// Limit of the snapshots that are written or sent at the same time. Each needs disk space for all data.
const SNAPSHOTS_MAX: usize = 4;

/// How often a snapshot is attempted before the client gets an error. A compaction during an attempt makes it fail.
const ATTEMPTS_MAX: u32 = 5;

/// Length of the part of the file that a message contains.
/// Source: etcd 3.7.4 maintenance.go (snapshotSendBufferSize).
const MESSAGE_BYTES: usize = 32 * 1024;

/// A snapshot is cancelled if its client reads nothing for this long, because it needs disk space and counts towards
/// `SNAPSHOTS_MAX`.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// Limit of the messages that wait for a client.
const QUEUED_MAX: usize = 4;

/// Creates snapshots. Clones share the limit of `SNAPSHOTS_MAX`.
#[derive(Clone, Debug)]
pub struct Snapshots {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// Where the unnamed files are created.
    directory: PathBuf,
    permits: Arc<Semaphore>,
}

/// A complete snapshot without its hash, to be read from the start.
struct SnapshotFile {
    file: File,
    bytes: u64,
    version: ClusterVersion,
}

type Message = Result<pb::SnapshotResponse, Status>;

/// The messages of a snapshot: the file in chunks, then its hash.
pub type SnapshotStream = Pin<Box<dyn Stream<Item = Message> + Send>>;

impl Snapshots {
    /// Creates the files in `directory`, whose disk needs enough free space for them.
    pub fn new(directory: PathBuf) -> Snapshots {
        let permits = Arc::new(Semaphore::new(SNAPSHOTS_MAX));
        Snapshots { shared: Arc::new(Shared { directory, permits }) }
    }

    /// Writes a snapshot, which is sent as the stream is read.
    /// Errors: the node refuses, too many snapshots are in progress, or the disk cannot store the file.
    pub async fn begin(
        &self,
        core_handle: &CoreHandle,
        credentials: Credentials,
    ) -> Result<SnapshotStream, Status> {
        let permit = self.shared.permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| refusal(Refusal::TooManyRequests))?;
        let mut attempts = 1;
        let created = loop {
            match self.create(core_handle, &credentials).await {
                Err(SnapshotError::Refused(Refusal::Compacted)) if attempts < ATTEMPTS_MAX => attempts += 1,
                Err(SnapshotError::Refused(status)) => return Err(refusal(status)),
                Err(SnapshotError::Disk(error)) => {
                    tracing::warn!(%error, "failed to write a snapshot");
                    return Err(Status::internal(format!("cannot write the snapshot: {error}")));
                }
                Ok(created) => break created,
            }
        };
        tracing::info!(
            "total-bytes" = created.bytes,
            "storage-version" = created.version.with_patch(),
            "sending database snapshot to client"
        );
        let (from_disk, chunks) = mpsc::channel(QUEUED_MAX);
        tokio::spawn(background::run("snapshot", move || send(created, &from_disk, permit)));
        Ok(with_read_timeout(chunks))
    }

    /// Writes the file.
    async fn create(
        &self,
        core_handle: &CoreHandle,
        credentials: &Credentials,
    ) -> Result<SnapshotFile, SnapshotError> {
        let backup = match core_handle.call(credentials.clone(), Request::Backup).await? {
            Response::Backup { backup, .. } => backup,
            other => mismatched("Snapshot", &other),
        };
        let version = match core_handle.call(credentials.clone(), Request::Status).await? {
            Response::Status(status) => status.cluster_version,
            other => mismatched("Snapshot", &other),
        };
        // A chunk has megabytes, so only one waits for the disk.
        let (to_disk, chunks) = mpsc::channel(1);
        let directory = self.shared.directory.clone();
        let mut request = HistoryRequest::first(&backup);
        let work = move || write_file(directory, &backup, version, chunks);
        let writing = tokio::spawn(background::run("snapshot", work));
        loop {
            let chunk = match core_handle.call(credentials.clone(), Request::BackupHistory(request)).await? {
                Response::BackupHistory(chunk) => chunk,
                other => mismatched("Snapshot", &other),
            };
            // If the disk is full, the writer receives no more chunks, and its error is returned at the end.
            let is_writing = to_disk.send(chunk.records).await.is_ok();
            match chunk.next.filter(|_| is_writing) {
                Some(next) => request.from = next,
                None => break,
            }
        }
        drop(to_disk);
        let written = writing.await.map_err(io::Error::other)?;
        Ok(written.ok_or_else(|| io::Error::other("cannot start a thread for the snapshot"))??)
    }
}

/// Passes the messages on to the client. If it reads none for `READ_TIMEOUT`, the stream ends with an error and the
/// file is closed.
fn with_read_timeout(chunks: mpsc::Receiver<Message>) -> SnapshotStream {
    let (to_client, messages) = mpsc::channel(1);
    let forwarding = tokio::spawn(forward(chunks, to_client));
    let messages =
        stream::unfold(messages, |mut messages| async { Some((messages.recv().await?, messages)) });
    let end = stream::once(forwarding).filter_map(|ended| async { ended.ok()?.err().map(Err) });
    Box::pin(messages.chain(end))
}

async fn forward(mut chunks: mpsc::Receiver<Message>, client: mpsc::Sender<Message>) -> Result<(), Status> {
    while let Some(chunk) = chunks.recv().await {
        match timeout(READ_TIMEOUT, client.send(chunk)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => break,
            Err(_) => {
                tracing::warn!(after = ?READ_TIMEOUT, "cancelled a snapshot whose client has stopped reading");
                return Err(Status::deadline_exceeded("the snapshot was not read for too long"));
            }
        }
    }
    Ok(())
}

/// Why a snapshot could not be created.
enum SnapshotError {
    Refused(Refusal),
    Disk(io::Error),
}

impl From<Refusal> for SnapshotError {
    fn from(status: Refusal) -> SnapshotError {
        SnapshotError::Refused(status)
    }
}

impl From<io::Error> for SnapshotError {
    fn from(error: io::Error) -> SnapshotError {
        SnapshotError::Disk(error)
    }
}

/// Writes a snapshot to an unnamed file, which no other process can open.
fn write_file(
    directory: PathBuf,
    backup: &Backup,
    version: ClusterVersion,
    mut chunks: mpsc::Receiver<Vec<Record>>,
) -> io::Result<SnapshotFile> {
    let file = BufWriter::with_capacity(256 * 1024, tempfile::tempfile_in(directory)?);
    let history = std::iter::from_fn(|| chunks.blocking_recv());
    let (file, bytes) = write(backup, version, history, file)?;
    let mut file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(SnapshotFile { file, bytes, version })
}

/// Sends a file to a client. Stops early if the client has disconnected.
fn send(snapshot: SnapshotFile, client: &mpsc::Sender<Message>, _permit: OwnedSemaphorePermit) {
    let SnapshotFile { mut file, bytes, version } = snapshot;
    let message = |blob: Bytes, remaining_bytes| pb::SnapshotResponse {
        header: None,
        remaining_bytes,
        blob,
        version: version.with_patch(),
    };
    let mut remaining = bytes;
    let mut hash = Sha256::new();
    while remaining > 0 {
        let mut blob = vec![0; remaining.min(MESSAGE_BYTES as u64) as usize];
        if let Err(error) = file.read_exact(&mut blob) {
            tracing::warn!(%error, "failed to read a snapshot that was just written");
            client.blocking_send(Err(Status::internal(format!("cannot read the snapshot: {error}")))).ok();
            return;
        }
        remaining -= blob.len() as u64;
        hash.update(&blob);
        if client.blocking_send(Ok(message(blob.into(), remaining))).is_err() {
            tracing::info!("the client has disconnected before it received its whole snapshot");
            return;
        }
    }
    let hash = Bytes::copy_from_slice(&hash.finalize());
    if client.blocking_send(Ok(message(hash, 0))).is_ok() {
        tracing::info!("total-bytes" = bytes, "successfully sent database snapshot to client");
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn snapshot_is_cancelled_if_its_client_stops_reading() {
        let (from_disk, chunks) = mpsc::channel(1);
        let mut snapshot = with_read_timeout(chunks);
        let disk = async {
            let mut sent = 0;
            while from_disk.send(Ok(pb::SnapshotResponse::default())).await.is_ok() {
                sent += 1;
            }
            sent
        };
        let client = async {
            // The client reads slowly, but each message is read in time.
            for _ in 0..3 {
                tokio::time::sleep(READ_TIMEOUT * 9 / 10).await;
                assert!(matches!(snapshot.next().await, Some(Ok(_))));
            }
        };
        let (sent, ()) = tokio::join!(disk, client);
        assert!(sent > 3);
        let rest: Vec<_> = snapshot.collect().await;
        let (last, before) = rest.split_last().expect("the stream ends with an error");
        assert!(before.iter().all(Result::is_ok));
        assert_eq!(
            last.as_ref().expect_err("the snapshot is incomplete").code(),
            tonic::Code::DeadlineExceeded
        );
    }
}
