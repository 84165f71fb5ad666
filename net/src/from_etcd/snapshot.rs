//! Receives the database of etcd's leader, and passes it to the node as a leader of Holdfast would send its state.
//!
//! The database and its translation are stored in files without a name, so a crash leaves nothing behind. The state in
//! between is dropped before the node builds its own, so this takes no more memory than any snapshot.
//!
//! Shape: one frame with Raft's announcement, and then the database.
//! Source: etcd 3.7.4 server/etcdserver/snapshot_merge.go, api/rafthttp/http.go (snapshotHandler).

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::base::{LogIndex, MemberId, Term};
use holdfast_core::boundary::CheckpointStep;
use holdfast_core::internal::snapshot::StateEncoder;
use holdfast_core::internal::state::State;
use holdfast_core::internal::transfer_id;
use holdfast_core::peer::{PeerMessage, SnapshotChunk};
use holdfast_core::storage::wal::Identity;
use holdfast_etcd_files::directory::messages::{RaftMessage, SnapshotMetadata};
use holdfast_etcd_files::directory::{Unusable, read_received};
use raft::eraftpb::{Message, MessageType};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::timeout;

use super::frames::FrameReader;
use super::{EtcdPeers, RequestError};
use crate::background;

const CHUNK_BYTES: usize = 1 << 20;

/// How long the node may take to acknowledge a chunk before it is repeated, and how often that is done.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
const REPEATS_MAX: u32 = 60;

#[derive(Debug)]
pub struct EtcdSnapshots {
    directory: PathBuf,
    /// The number of snapshots so far. It is locked while one is received.
    count: Arc<Mutex<u64>>,
    /// The last acknowledgement of the node: its transfer, and the chunk that it needs next.
    acknowledged: watch::Sender<(u64, u64)>,
}

/// A part of the translation, and whether it is the last one.
type Part = (Bytes, bool);

impl EtcdSnapshots {
    pub fn new(directory: PathBuf) -> EtcdSnapshots {
        EtcdSnapshots { directory, count: Arc::default(), acknowledged: watch::Sender::default() }
    }

    pub fn on_ack(&self, transfer: u64, next: u64) {
        self.acknowledged.send_replace((transfer, next));
    }
}

impl EtcdPeers {
    /// Returns when the node has the whole state on its disk.
    pub(super) async fn receive_snapshot(
        &self,
        from: MemberId,
        mut body: FrameReader,
    ) -> Result<(), RequestError> {
        let mut count = Arc::clone(&self.snapshots.count).lock_owned().await;
        *count += 1;
        let mut message = body.message().await?;
        let transfer = transfer_id(Term(message.term), *count);
        let snapshot = message.snapshot.take().unwrap_or_default();
        let metadata = snapshot.metadata.ok_or(RequestError::Invalid)?;
        let announcement = announcement(&message, &metadata);
        let identity = Identity {
            cluster_id: self.shared.identity.cluster_id,
            member_id: self.shared.identity.member_id,
        };
        let directory = self.snapshots.directory.clone();
        let (arriving, arrived) = mpsc::channel(16);
        let (translated, parts) = mpsc::channel(1);
        let download = async move {
            while let Some(bytes) = body.rest().await?
                && arriving.send(bytes).await.is_ok()
            {}
            Ok(())
        };
        let translate = move || {
            let _locked = count;
            let database = store(&directory, arrived)?;
            let state = read_received(&database, &metadata, &snapshot.data).map_err(io::Error::other)?;
            drop(database);
            encode(&directory, state, identity, &translated)
        };
        let translate = async {
            let result = background::run("from-etcd", translate).await.ok_or(RequestError::Ended)?;
            let unusable =
                result.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref::<Unusable>());
            // Another attempt would end in the same way.
            if let Some(why @ (Unusable::V2Keys | Unusable::Version(_) | Unusable::OtherMembers)) = unusable {
                self.give_up(from, why);
            }
            Ok(result?)
        };
        tokio::try_join!(download, translate, self.pass_chunks(from, transfer, announcement, parts)).map(drop)
    }

    async fn pass_chunks(
        &self,
        from: MemberId,
        transfer: u64,
        announcement: Message,
        mut parts: mpsc::Receiver<Part>,
    ) -> Result<(), RequestError> {
        let index = LogIndex(announcement.get_snapshot().get_metadata().index);
        let mut acknowledged = self.snapshots.acknowledged.subscribe();
        for number in 0.. {
            let Some((bytes, is_last)) = parts.recv().await else { break };
            let chunk = SnapshotChunk {
                transfer,
                number,
                index,
                bytes,
                last: is_last.then(|| Box::new(announcement.clone())),
            };
            let is_stored = |(id, next): &(u64, u64)| *id == transfer && *next > number;
            let mut repeats = 0..REPEATS_MAX;
            while !is_stored(&acknowledged.borrow()) {
                repeats.next().ok_or_else(|| io::Error::other("this member has not stored it"))?;
                self.deliver(from, PeerMessage::SnapshotChunk(chunk.clone())).await;
                timeout(REPEAT_AFTER, acknowledged.wait_for(is_stored)).await.ok();
            }
        }
        Ok(())
    }
}

fn announcement(message: &RaftMessage, of_etcd: &SnapshotMetadata) -> Message {
    let RaftMessage { from, to, term, .. } = *message;
    let mut announcement =
        Message { msg_type: MessageType::MsgSnapshot, from, to, term, ..Message::default() };
    let conf = of_etcd.conf.clone().unwrap_or_default();
    let metadata = announcement.mut_snapshot().mut_metadata();
    metadata.index = of_etcd.index;
    metadata.term = of_etcd.term;
    metadata.set_conf_state((conf.voters, conf.learners).into());
    announcement
}

fn store(directory: &Path, mut arrived: mpsc::Receiver<Bytes>) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(directory)?;
    while let Some(bytes) = arrived.blocking_recv() {
        file.write_all(&bytes)?;
    }
    Ok(file)
}

/// Sends the state as the parts of a checkpoint, after it has been dropped.
fn encode(directory: &Path, state: State, identity: Identity, parts: &mpsc::Sender<Part>) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut lengths = Vec::new();
    let mut encoder = StateEncoder::begin(&state, identity);
    while !encoder.is_finished() {
        let bytes = match encoder.next_step(&state.kv, CHUNK_BYTES) {
            CheckpointStep::Begin { bytes, .. }
            | CheckpointStep::Piece { bytes }
            | CheckpointStep::End { bytes } => bytes,
            CheckpointStep::Abort => unreachable!("an encoder never aborts"),
        };
        file.write_all(&bytes)?;
        lengths.push(bytes.len());
    }
    drop(state);
    file.rewind()?;
    for (count, len) in (1..).zip(&lengths) {
        let mut bytes = vec![0; *len];
        file.read_exact(&mut bytes)?;
        parts.blocking_send((bytes.into(), count == lengths.len())).map_err(io::Error::other)?;
    }
    Ok(())
}
