//! The watermark: a small file outside of the log, which records a position that the log has reached.
//!
//! A log cannot show that its end is missing, or that it was replaced by an older copy or by the log of an earlier
//! cluster with the same ids. A start finds that out by comparing the log with the watermark
//! (`recover::check_not_older`).
//!
//! The file is replaced as a whole, and only after the position is durable. So it is never ahead of an intact log,
//! whenever the power fails, and it may be written late or not at all.
//!
//! Shape (little-endian): `magic 8 | cluster u64 | member u64 | segment u64 | offset u64 | frame_crc u32 | through u64
//! | epoch u64 | epoch u64 | crc u32`.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::frame::RawFrame;
use super::segment::{Identity, SegmentHeader};
use crate::base::{ClusterId, Lsn, MemberId};
use crate::disk::{self, DiskOp};

const MAGIC: &[u8; 8] = b"HFASTMRK";

/// Path of the file in the member directory.
pub const FILE: &str = "watermark";
/// Its path while it is written.
pub const TEMPORARY: &str = "watermark.tmp";
/// Length of the file.
pub const LEN: u64 = 72;

/// A durable append of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermark {
    pub(crate) identity: Identity,
    pub(crate) append: AppendPosition,
    /// See `Layout::watermark`.
    pub(crate) epochs: [u64; 2],
}

/// Where an append is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppendPosition {
    pub segment: u64,
    pub offset: u64,
    /// The checksum of its first frame. It depends on all earlier frames, and so on a random number of each run.
    pub frame_crc: u32,
    /// Its last frame.
    pub through: Lsn,
}

impl Watermark {
    /// Whether this watermark is written at once: it is the first of a run or of a segment. `earlier`: the one of the
    /// previous append of this run.
    pub fn is_due_after(&self, earlier: Option<&Watermark>) -> bool {
        earlier.is_none_or(|earlier| earlier.append.segment != self.append.segment)
    }

    /// The member that has written it.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The number of the segment that contains the append.
    pub fn segment(&self) -> u64 {
        self.append.segment
    }

    /// Whether the contents of that segment prove that it belongs to another log with the same ids: it has a whole
    /// frame at the position of the append, but another one. Damage proves nothing, and neither do old frames in a
    /// reused file.
    pub fn is_contradicted_by(&self, segment: &Bytes) -> bool {
        let Ok(header) = SegmentHeader::decode(segment) else { return false };
        let frame = RawFrame::read(&segment.slice(segment.len().min(self.append.offset as usize)..));
        header.identity == self.identity
            && frame.is_some_and(|frame| frame.lsn >= header.first_lsn && frame.crc != self.append.frame_crc)
    }

    /// Operations that replace the file.
    pub fn plan(&self) -> Vec<DiskOp> {
        disk::replace(FILE, TEMPORARY, self.encode().into())
    }

    /// The contents of the file.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = BytesMut::with_capacity(LEN as usize);
        out.put_slice(MAGIC);
        out.put_u64_le(self.identity.cluster_id.0);
        out.put_u64_le(self.identity.member_id.0);
        out.put_u64_le(self.append.segment);
        out.put_u64_le(self.append.offset);
        out.put_u32_le(self.append.frame_crc);
        out.put_u64_le(self.append.through.0);
        self.epochs.iter().for_each(|epoch| out.put_u64_le(*epoch));
        let crc = crc32c::crc32c(&out);
        out.put_u32_le(crc);
        assert_eq!(out.len() as u64, LEN);
        out.into()
    }

    /// Reads the contents of the file; `None` if they are damaged.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Watermark> {
        let (checked, crc) = bytes.get(..LEN as usize)?.split_last_chunk()?;
        if crc32c::crc32c(checked) != u32::from_le_bytes(*crc) {
            return None;
        }
        let mut fields = checked.strip_prefix(MAGIC)?;
        let cluster_id = ClusterId(fields.get_u64_le());
        let identity = Identity { cluster_id, member_id: MemberId(fields.get_u64_le()) };
        let append = AppendPosition {
            segment: fields.get_u64_le(),
            offset: fields.get_u64_le(),
            frame_crc: fields.get_u32_le(),
            through: Lsn(fields.get_u64_le()),
        };
        Some(Watermark { identity, append, epochs: [fields.get_u64_le(), fields.get_u64_le()] })
    }
}
