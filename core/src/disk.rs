//! Operations on a data directory. The core plans them; the program around it performs them.
//!
//! The operations of a plan are performed in order, each completely before the next. After a failure, the rest of the
//! plan is dropped. Paths are relative to the member directory and use `/`.

use bytes::Bytes;

/// Size of the blocks in which the log is written. A block that contains an acknowledged byte is never changed. At most
/// it is written again with the same bytes, and a power loss may keep any part of that.
pub const BLOCK_LEN: u64 = 4096;

/// Directory of the checkpoints, in the member directory.
pub const CHECKPOINT_DIR: &str = "ckpt";

/// An operation on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum DiskOp {
    /// Create a file of `len` bytes: `head`, then zeros. When this completes, all of it is on stable storage. Replaces
    /// an existing file.
    Create { file: String, head: Bytes, len: u64 },
    /// Write bytes at an offset. For the log, offset and length are multiples of `BLOCK_LEN`. Durable when the next
    /// `Sync` of the file completes, or earlier.
    Write { file: String, offset: u64, bytes: Bytes },
    /// Make all earlier writes to the file durable. A program may instead flush each write to the log as a part of
    /// `Write`, as the server does. A `Sync` of the log then only flushes what an earlier process wrote.
    Sync { file: String },
    /// Rename a file, replacing an existing one. Durable after `SyncDir`.
    Rename { from: String, to: String },
    /// Flush a directory. When this completes, the names in it are on stable storage.
    SyncDir { dir: &'static str },
    /// Remove a file. It is no error if there is none.
    Remove { file: String },
}

/// Operations that replace a file of the member directory. A power failure leaves the old or the new contents.
pub(crate) fn replace(file: &str, temporary: &str, contents: Bytes) -> Vec<DiskOp> {
    vec![
        DiskOp::Create { file: temporary.to_owned(), len: contents.len() as u64, head: contents },
        DiskOp::Sync { file: temporary.to_owned() },
        DiskOp::Rename { from: temporary.to_owned(), to: file.to_owned() },
        DiskOp::SyncDir { dir: "" },
    ]
}

/// `len`, rounded up to whole blocks.
pub fn round_up(len: u64) -> u64 {
    len.div_ceil(BLOCK_LEN) * BLOCK_LEN
}

/// Whether all bytes are zero. Compares whole blocks, since small appends leave much of the log empty.
pub fn is_zero(bytes: &[u8]) -> bool {
    static ZEROES: [u8; BLOCK_LEN as usize] = [0; BLOCK_LEN as usize];
    bytes.chunks(ZEROES.len()).all(|block| *block == ZEROES[..block.len()])
}
