//! Finds the member that has written a file, even if the rest of its data directory is damaged.

use holdfast_core::storage::checkpoint::{self, Fault};
use holdfast_core::storage::disk::BLOCK_LEN;
use holdfast_core::storage::recover::EarlierRuns;
use holdfast_core::storage::wal::{HeaderError, Identity, SegmentHeader};

/// How many bytes at the beginning of a file `FileOwner::of` needs.
pub const HEAD_LEN: u64 = BLOCK_LEN;

/// What a header with a correct checksum proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileOwner {
    Member(Identity),
    /// A later release has written the file.
    NewerRelease,
}

impl FileOwner {
    /// Reads the beginning of a segment, a checkpoint or a watermark. `None`: it is damaged, or of another kind.
    pub fn of(head: &[u8]) -> Option<FileOwner> {
        of_segment(head).or_else(|| of_checkpoint(head)).or_else(|| of_watermark(head))
    }
}

fn of_segment(head: &[u8]) -> Option<FileOwner> {
    match SegmentHeader::decode(head) {
        Ok(header) => Some(FileOwner::Member(header.identity)),
        Err(HeaderError::NewerFormat { .. } | HeaderError::UnknownFeatures { .. }) => {
            Some(FileOwner::NewerRelease)
        }
        Err(HeaderError::Foreign | HeaderError::Damaged) => None,
    }
}

fn of_checkpoint(head: &[u8]) -> Option<FileOwner> {
    let mut reader = checkpoint::CheckpointDecoder::new();
    match reader.feed(head, &mut |_| Ok(())) {
        Err(Fault::NewerVersion { .. } | Fault::UnknownFeatures { .. }) => Some(FileOwner::NewerRelease),
        _ => reader.header().map(|header| FileOwner::Member(header.identity)),
    }
}

fn of_watermark(head: &[u8]) -> Option<FileOwner> {
    let watermark = EarlierRuns::new(Some(head), None).valid_watermark()?;
    Some(FileOwner::Member(watermark.identity()))
}
