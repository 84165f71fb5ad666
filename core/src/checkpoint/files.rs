//! The names of checkpoint files, and the disk operations that write them.
//!
//! A checkpoint is written to a temporary file, flushed and renamed, and then its directory is flushed. So a file with
//! a final name is complete. The newest two that are not known to be damaged are kept, and the log reaches back to the
//! older one.

use bytes::Bytes;

use crate::base::LogIndex;
pub use crate::disk::CHECKPOINT_DIR as DIR;
use crate::disk::DiskOp;

/// Number of checkpoints that are kept.
const KEPT: usize = 2;

/// Name of the checkpoint at `index`.
pub fn checkpoint_file(index: LogIndex) -> String {
    format!("{DIR}/{:016x}.ckpt", index.0)
}

fn temporary_file(index: LogIndex) -> String {
    format!("{DIR}/{:016x}.tmp", index.0)
}

/// The kind of a file in the directory, by its name (without the directory).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum CheckpointFileKind {
    /// A complete checkpoint of the state at `index`.
    Checkpoint { index: LogIndex },
    /// A checkpoint that is still being written, or was never finished.
    Temporary,
    /// A file of another program.
    Unknown,
}

/// The kind of a file with this name.
pub fn file_kind(name: &str) -> CheckpointFileKind {
    match name.split_once('.') {
        Some((stem, "ckpt")) if stem.len() == 16 => u64::from_str_radix(stem, 16)
            .map_or(CheckpointFileKind::Unknown, |index| CheckpointFileKind::Checkpoint {
                index: LogIndex(index),
            }),
        Some((_, "tmp")) => CheckpointFileKind::Temporary,
        _ => CheckpointFileKind::Unknown,
    }
}

/// One step in writing a checkpoint file.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum CheckpointStep {
    /// Create a temporary file for the state at `index`, and write `bytes`.
    Begin { index: LogIndex, bytes: Bytes },
    /// Append the next chunk of the file, `bytes`.
    Piece { bytes: Bytes },
    /// Append the last `bytes`, flush the file, rename it to its final name, and flush the directory. Then remove all
    /// damaged checkpoints, and all others except for the newest two.
    End { bytes: Bytes },
    /// Cancel the checkpoint and remove its temporary file.
    Abort,
}

/// The checkpoints on disk and the one being written.
#[derive(Debug, Default)]
pub struct Checkpoints {
    /// Oldest first.
    indexes: Vec<LogIndex>,
    /// Those that the next finished checkpoint replaces.
    damaged: Vec<LogIndex>,
    /// Temporary files of an earlier run.
    temporaries: Vec<String>,
    writing: Option<Writing>,
    /// The checkpoint that was finished last. It is dropped if `Abort` follows.
    ended: Option<LogIndex>,
    /// The checkpoints that it was to remove.
    replaced: Vec<LogIndex>,
    /// Those that a failed end may have left on the disk, or that the start has skipped. The next end removes them.
    strays: Vec<LogIndex>,
}

#[derive(Debug)]
struct Writing {
    index: LogIndex,
    temporary: String,
    offset: u64,
}

impl Checkpoints {
    /// `indexes`: valid checkpoints on disk. `temporaries`: temporary files on disk.
    pub fn new(mut indexes: Vec<LogIndex>, temporaries: Vec<String>) -> Checkpoints {
        indexes.sort();
        Checkpoints { indexes, temporaries, ..Checkpoints::default() }
    }

    /// The start could not use the checkpoint at `index`, so that does not count as one of those that are kept.
    pub(crate) fn on_skipped(&mut self, index: LogIndex) {
        self.indexes.retain(|kept| *kept != index);
        self.strays.push(index);
    }

    /// The checkpoints that are kept, oldest first.
    pub fn indexes(&self) -> impl Iterator<Item = LogIndex> {
        self.indexes.iter().copied()
    }

    /// Whether a checkpoint has begun, and has been neither finished nor aborted.
    pub fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// The checkpoint at `index` is damaged. It is only removed when the next one is finished: the report may be wrong,
    /// and without the file, a start could not name what is lost.
    pub fn on_damaged(&mut self, index: LogIndex) {
        self.damaged.push(index);
    }

    /// Operations that remove the temporary files of an earlier run.
    pub fn clean_up(&mut self) -> Vec<DiskOp> {
        self.temporaries.drain(..).map(|file| DiskOp::Remove { file }).collect()
    }

    /// Keeps the checkpoint at `index`, and lists those that it replaces.
    fn replace_by(&mut self, index: LogIndex) {
        let damaged = std::mem::take(&mut self.damaged);
        self.replaced = std::mem::take(&mut self.strays);
        self.replaced.extend(self.indexes.extract_if(.., |kept| damaged.contains(kept)));
        self.replaced.retain(|replaced| *replaced != index);

        self.indexes.retain(|kept| *kept != index);
        self.indexes.push(index);
        self.ended = Some(index);
        self.replaced.extend(self.indexes.drain(..self.indexes.len().saturating_sub(KEPT)));
    }

    /// The operations for one step. The step is complete when the last operation is.
    pub fn plan(&mut self, step: CheckpointStep) -> Vec<DiskOp> {
        match step {
            CheckpointStep::Begin { index, bytes } => {
                let temporary = temporary_file(index);
                let len = bytes.len() as u64;
                let file = temporary.clone();
                self.ended = None;
                self.writing = Some(Writing { index, temporary, offset: len });
                vec![DiskOp::Create { file, head: bytes, len }]
            }
            CheckpointStep::Piece { bytes } => {
                let writing = self.writing.as_mut().expect("`Begin` was the first step");
                let offset = writing.offset;
                writing.offset += bytes.len() as u64;
                vec![DiskOp::Write { file: writing.temporary.clone(), offset, bytes }]
            }
            CheckpointStep::End { bytes } => {
                let Writing { index, temporary, offset } =
                    self.writing.take().expect("`Begin` was the first step");
                let mut ops = vec![
                    DiskOp::Write { file: temporary.clone(), offset, bytes },
                    DiskOp::Sync { file: temporary.clone() },
                    DiskOp::Rename { from: temporary, to: checkpoint_file(index) },
                    DiskOp::SyncDir { dir: DIR },
                ];

                self.replace_by(index);
                ops.extend(
                    self.replaced.iter().map(|index| DiskOp::Remove { file: checkpoint_file(*index) }),
                );
                ops
            }
            CheckpointStep::Abort => {
                // Its last operations may have failed, so it does not count as one of the two that are kept.
                let ended = self.ended.take();
                if let Some(ended) = ended {
                    self.indexes.retain(|kept| *kept != ended);
                    self.strays = std::mem::take(&mut self.replaced);
                    self.strays.push(ended);
                }

                let index = self.writing.take().map(|writing| writing.index).or(ended);
                Vec::from_iter(index.map(|index| DiskOp::Remove { file: temporary_file(index) }))
            }
        }
    }
}
