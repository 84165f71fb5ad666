//! The seal at the end of an append, which tells a torn append from one that was written whole and damaged later.
//!
//! Appends are written over zeros. A power failure leaves each sector unwritten, written, or written up to some byte.
//! So all that it can do is to lengthen the runs of zeros at the ends of sectors, and the seal records their sum.
//!
//! Shape (little-endian), in the last bytes of the padding: `through u64 | blocks u32 | zeros u32 | crc u32 | magic 4`.
//! Releases without seals ignore the padding, so both read each other's logs.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::frame::{FrameWriter, HEADER_LEN, LSN_FIELD, RawFrame};
use crate::base::Lsn;
use crate::disk::{BLOCK_LEN, is_zero, round_up};

const MAGIC: &[u8; 4] = b"SEAL";
const LEN: usize = 24;
/// Bytes of a seal before its checksum.
const CHECKED_LEN: usize = 16;

const SECTOR: usize = 512;
const BLOCK: usize = BLOCK_LEN as usize;

/// What follows the last whole frame of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tail {
    /// There is no sign of another frame.
    #[default]
    Clean,
    /// There is a part of an append, as a power failure leaves it.
    Torn,
    /// No power failure explains the bytes, so the append may have been acknowledged.
    Damaged,
}

struct Seal {
    /// The last frame of the append.
    through: Lsn,
    /// The length of the append.
    blocks: u32,
    /// The result of `trailing_zeros` for the append.
    zeros: u32,
}

/// Whether the padding after so many bytes of frames can take a seal, and zeros where another header would be.
pub fn has_room(frames_len: usize) -> bool {
    frames_len.next_multiple_of(BLOCK) - frames_len >= HEADER_LEN + LEN
}

/// Pads the frames of an append to whole blocks, and seals them if there is room.
pub(super) fn pad(frames: &[u8], through: Lsn) -> Bytes {
    let len = frames.len().next_multiple_of(BLOCK);
    let mut append = BytesMut::with_capacity(len);
    append.put_slice(frames);
    append.resize(len, 0);
    if !has_room(frames.len()) {
        return append.freeze();
    }

    // Without this byte, damage that clears the last bytes of the frames would look like a torn sector.
    append[(frames.len() + HEADER_LEN + 1).next_multiple_of(SECTOR) - 1] = u8::MAX;
    append[len - MAGIC.len()..].copy_from_slice(MAGIC);
    let zeros = trailing_zeros(&append);

    let (checked, mut crc) = append[len - LEN..].split_at_mut(CHECKED_LEN);
    let mut fields = &mut *checked;
    fields.put_u64_le(through.0);
    fields.put_u32_le((len / BLOCK) as u32);
    fields.put_u32_le(zeros);
    crc.put_u32_le(crc32c::crc32c(checked));
    append.freeze()
}

/// Whether `padding` ends with an intact seal of the append whose last frame is `through`.
pub fn is_sealed(padding: &[u8], through: Lsn) -> bool {
    Seal::at_end_of(padding).is_some_and(|seal| seal.through == through)
}

/// Like `is_sealed`, but one field of the seal may be damaged.
pub(super) fn seems_sealed(padding: &[u8], through: Lsn) -> bool {
    let seal = padding.last_chunk::<LEN>();
    seal.is_some_and(|seal| seal.ends_with(MAGIC) || seal.starts_with(&through.0.to_le_bytes()))
}

impl Seal {
    fn at_end_of(bytes: &[u8]) -> Option<Seal> {
        let (mut checked, mut crc) = bytes.last_chunk::<LEN>()?.strip_suffix(MAGIC)?.split_at(CHECKED_LEN);
        (crc.get_u32_le() == crc32c::crc32c(checked)).then(|| Seal {
            through: Lsn(checked.get_u64_le()),
            blocks: checked.get_u32_le(),
            zeros: checked.get_u32_le(),
        })
    }
}

/// Judges the end of a log whose writer seals its appends. `bytes` reach from the append with the last whole frame to
/// the last block that is not empty. That frame is the last one of `chain`, and ends at `frames_end`.
pub(super) fn judge(bytes: &[u8], frames_end: usize, chain: FrameWriter) -> Tail {
    let next_block = (round_up(frames_end as u64) as usize).min(bytes.len());
    let is_complete = is_sealed(&bytes[frames_end..next_block], chain.last());
    let missing_at = if is_complete { next_block } else { frames_end };
    if is_zero(&bytes[missing_at..]) && !has_room(missing_at) {
        return Tail::Clean;
    }

    let is_torn_by_seal = |end: usize| {
        let seal = Seal::at_end_of(&bytes[..end]).filter(|seal| seal.through > chain.last())?;
        let start = end.checked_sub(seal.blocks as usize * BLOCK)?;

        // An append begins only when the previous one is durable.
        let has_header = || bytes[missing_at..].iter().take(HEADER_LEN).any(|byte| *byte != 0);
        let is_later = start > next_block || (start > missing_at && has_header());
        Some(!is_later && trailing_zeros(&bytes[start..end]) > seal.zeros)
    };
    let by_seal = (next_block..=bytes.len()).rev().step_by(BLOCK).find_map(is_torn_by_seal);
    if by_seal.unwrap_or_else(|| may_be_torn(bytes, missing_at, chain)) { Tail::Torn } else { Tail::Damaged }
}

/// Whether a power failure explains the frame at `start`, whose seal is missing too.
fn may_be_torn(bytes: &[u8], start: usize, chain: FrameWriter) -> bool {
    let lsn = Lsn(chain.last().0 + 1);
    if !may_be_header(bytes, start, lsn) {
        return false;
    }

    // The length precedes these fields, so it was written if they are in the same sector.
    let is_in_one_sector = start % SECTOR + HEADER_LEN <= SECTOR;
    if !is_in_one_sector || RawFrame::peek(&bytes[start..]) != Some((lsn, chain.crc())) {
        return true;
    }

    let end = start + RawFrame::claimed_len(&bytes[start..]);
    let sectors = bytes.get(start - start % SECTOR..end.next_multiple_of(SECTOR));
    sectors.is_none_or(|sectors| trailing_zeros(sectors) > 0) && may_be_header(bytes, end, Lsn(lsn.0 + 1))
}

/// Whether the bytes at `start` may be padding, or what is left of the header of frame `lsn`.
fn may_be_header(bytes: &[u8], start: usize, lsn: Lsn) -> bool {
    let found = bytes.iter().skip(start + LSN_FIELD);
    found.zip(lsn.0.to_le_bytes()).all(|(found, expected)| *found == 0 || *found == expected)
}

/// The number of zeros at the ends of all sectors.
fn trailing_zeros(sectors: &[u8]) -> u32 {
    let count = |sector: &[u8]| {
        if is_zero(sector) {
            sector.len()
        } else {
            sector.iter().rev().take_while(|byte| **byte == 0).count()
        }
    };
    sectors.chunks(SECTOR).map(count).sum::<usize>() as u32
}
