//! Scrubbing: a running member reads its checkpoints again, so that damage is found before a start depends on them.

use std::fmt;

use bytes::Bytes;

use super::files::{Checkpoints, checkpoint_file};
use super::{CheckpointDecoder, Fault};
use crate::base::LogIndex;

/// One pass over the checkpoints that are kept, newest first. It must be dropped when a new checkpoint is finished,
/// because that removes or replaces a file.
#[derive(Debug)]
pub struct Scrub {
    /// The checkpoints that are left. The last one is being read.
    files: Vec<File>,
    reader: CheckpointDecoder,
    offset: u64,
}

#[derive(Clone, Copy, Debug)]
struct File {
    index: LogIndex,
    /// `None`: the file does not exist.
    len: Option<u64>,
}

/// A checkpoint from which the member could not start. The program passes its index to `Checkpoints::on_damaged` and to
/// the node as `Input::DamagedCheckpoint`.
#[derive(Debug, PartialEq, Eq)]
pub struct DamagedCheckpoint<E> {
    /// The last entry that the checkpoint contains.
    pub index: LogIndex,
    /// What is wrong with its file.
    pub cause: DamageCause<E>,
}

/// What is wrong with a checkpoint file.
#[derive(Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum DamageCause<E> {
    /// The file does not exist.
    Missing,
    /// The read at `offset` has failed.
    Unreadable { offset: u64, error: E },
    /// The contents of the file are wrong.
    Invalid(Fault),
}

impl Scrub {
    /// `len_of` returns the length of the file with a path, if it exists.
    pub fn new(checkpoints: &Checkpoints, len_of: impl Fn(&str) -> Option<u64>) -> Scrub {
        let files = checkpoints.indexes().map(|index| File { index, len: len_of(&checkpoint_file(index)) });
        Scrub { files: files.collect(), reader: CheckpointDecoder::new(), offset: 0 }
    }

    /// Whether all checkpoints have been checked.
    pub fn is_finished(&self) -> bool {
        self.files.is_empty()
    }

    /// Checks the next chunk of a file. `read(path, offset, len)` returns exactly these bytes. After damage, the next
    /// step continues with the next file.
    pub fn step<E>(
        &mut self,
        chunk_bytes: u64,
        read: impl FnOnce(&str, u64, u64) -> Result<Bytes, E>,
    ) -> Result<(), DamagedCheckpoint<E>> {
        let Some(&file) = self.files.last() else { return Ok(()) };
        let result = self.check_chunk(file, chunk_bytes, read);
        if result.is_err() || file.len == Some(self.offset) {
            self.files.pop();
            (self.reader, self.offset) = (CheckpointDecoder::new(), 0);
        }
        result.map_err(|cause| DamagedCheckpoint { index: file.index, cause })
    }

    fn check_chunk<E>(
        &mut self,
        file: File,
        chunk_bytes: u64,
        read: impl FnOnce(&str, u64, u64) -> Result<Bytes, E>,
    ) -> Result<(), DamageCause<E>> {
        let offset = self.offset;
        let file_len = file.len.ok_or(DamageCause::Missing)?;
        let len = chunk_bytes.min(file_len - offset);
        let bytes = read(&checkpoint_file(file.index), offset, len)
            .map_err(|error| DamageCause::Unreadable { offset, error })?;
        self.offset += len;
        self.reader.feed_at(bytes, &mut |_, _| Ok(())).map_err(DamageCause::Invalid)?;
        if self.offset == file_len {
            std::mem::take(&mut self.reader).finish().map_err(DamageCause::Invalid)?;
        }
        Ok(())
    }
}

impl<E: fmt::Display> fmt::Display for DamagedCheckpoint<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = checkpoint_file(self.index);
        match &self.cause {
            DamageCause::Missing => write!(f, "{path}: the file is missing"),
            DamageCause::Unreadable { offset, error } => {
                write!(f, "{path}: the file cannot be read at offset {offset}: {error}")
            }
            DamageCause::Invalid(fault) => write!(f, "{path}: {fault}"),
        }
    }
}
