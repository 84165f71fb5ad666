//! Finds the frames in one segment while its bytes arrive in chunks, and examines what follows the last one.

use bytes::{Buf, Bytes};

use super::frame::{FrameWriter, HEADER_LEN, RawFrame};
use super::seal::{self, Tail};
use crate::base::Lsn;
use crate::byte_queue::ByteQueue;
use crate::disk::{BLOCK_LEN, is_zero, round_up};

/// A segment that is being read.
#[derive(Debug)]
pub(super) struct SegmentScan {
    pub file: String,
    len: u64,
    /// Number of bytes that have arrived.
    received: u64,
    /// The bytes from `offset` on.
    unread: ByteQueue,
    offset: u64,
    last_append: Option<Append>,
    /// Set if the last frame is followed by something other than padding in its block.
    torn: Option<End>,
    end: Option<End>,
    /// Whether the run that wrote the last frame seals its appends.
    pub is_sealing: bool,
    /// The offset after the last frame.
    frames_end: u64,
    /// Whether a block after the last frame is not empty.
    pub has_remains: bool,
    /// These blocks with their offsets, if `is_sealing`.
    remains: Vec<(u64, Bytes)>,
}

/// The bytes of an append that have been read so far.
#[derive(Debug)]
struct Append {
    /// Its first frame.
    batch: Lsn,
    offset: u64,
    parts: Vec<Bytes>,
}

/// Where the chain of frames ends in a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    /// Offset at which the next frame is missing.
    pub offset: u64,
    /// Offset of the block at which appends continue.
    pub resume: u64,
    /// Whether the header of the missing frame is there.
    pub is_torn: bool,
    /// Whether a later append proves that the missing frame was durable.
    pub is_proved_durable: bool,
}

/// The next part of a segment.
pub(super) enum Scanned {
    Frame {
        frame: RawFrame,
        offset: u64,
    },
    /// The rest of the block after the last frame of an append.
    Padding {
        bytes: u64,
    },
}

impl SegmentScan {
    /// Begins after the header of a file with `len` bytes.
    pub fn new(file: &str, len: u64) -> SegmentScan {
        SegmentScan {
            file: file.to_owned(),
            len,
            received: 0,
            unread: ByteQueue::default(),
            offset: BLOCK_LEN,
            last_append: None,
            torn: None,
            end: None,
            is_sealing: false,
            frames_end: BLOCK_LEN,
            has_remains: false,
            remains: Vec::new(),
        }
    }

    /// Adds the next bytes of the file.
    pub fn push(&mut self, mut chunk: Bytes) {
        let skipped = self.offset.saturating_sub(self.received).min(chunk.len() as u64);
        self.received += chunk.len() as u64;
        chunk.advance(skipped as usize);
        self.unread.push(chunk);
    }

    /// The frame whose number and checksum continue `chain`, or the padding before it. `None`: more bytes are needed,
    /// or the chain has ended.
    pub fn next(&mut self, chain: FrameWriter) -> Option<Scanned> {
        let lsn = Lsn(chain.last().0 + 1);
        if self.end.is_none() {
            let offset = self.offset;
            let header = self.peek(HEADER_LEN)?;
            let has_header = RawFrame::peek(&header) == Some((lsn, chain.crc()));
            if has_header {
                let bytes = self.peek(RawFrame::claimed_len(&header))?;
                if let Some(frame) = RawFrame::read(&bytes) {
                    self.is_sealing &= !frame.is_boot_record();
                    self.take_frame(frame.batch, bytes);
                    return Some(Scanned::Frame { frame, offset });
                }
            }
            let end = End { offset, resume: round_up(offset), is_torn: has_header, is_proved_durable: false };
            if end.resume > offset {
                return self.take_padding(end, chain.last());
            }
            self.end = Some(self.torn.unwrap_or(end));
        }
        self.search_proof(lsn);
        None
    }

    /// Where the chain ends. All bytes of the file must have been scanned.
    pub fn end(&self) -> End {
        assert_eq!(self.received, self.len, "the whole segment was read");
        self.end.expect("the chain ends with the file at the latest")
    }

    /// What follows the last frame of `chain`. All bytes of the file must have been scanned.
    pub fn tail(&self, chain: FrameWriter) -> Tail {
        if !self.is_sealing {
            return if self.end().is_torn { Tail::Torn } else { Tail::Clean };
        }

        let (start, last_append) = self.last_append().unwrap_or((BLOCK_LEN, Bytes::new()));
        let mut bytes = Vec::from(last_append);
        for (offset, block) in &self.remains {
            bytes.resize((offset - start) as usize, 0);
            bytes.extend_from_slice(block);
        }
        seal::judge(&bytes, (self.frames_end - start) as usize, chain)
    }

    /// The offset and a copy of the blocks of the last append; `None` if the segment has no frames.
    pub fn last_append(&self) -> Option<(u64, Bytes)> {
        self.last_append.as_ref().map(|append| (append.offset, append.parts.concat().into()))
    }

    fn take_frame(&mut self, batch: Lsn, bytes: Bytes) {
        if self.last_append.as_ref().is_none_or(|append| append.batch != batch) {
            self.last_append = Some(Append { batch, offset: self.offset, parts: Vec::new() });
        }
        self.torn = None;
        self.take_part(bytes.len() as u64, bytes);
        self.frames_end = self.offset;
    }

    /// The last frame of an append is followed by padding, or by the torn rest of an append that a later run dropped.
    /// In both cases, the next append starts on the next block.
    fn take_padding(&mut self, end: End, last: Lsn) -> Option<Scanned> {
        let bytes = end.resume - end.offset;
        let rest = self.peek(bytes as usize)?;
        let is_sealed = seal::seems_sealed(&rest, last);
        self.is_sealing |= is_sealed;
        self.torn = (end.is_torn || !(is_sealed || is_zero(&rest))).then_some(end);
        self.take_part(bytes, rest);
        Some(Scanned::Padding { bytes })
    }

    fn take_part(&mut self, len: u64, part: Bytes) {
        self.last_append.as_mut().expect("an append begins with a frame").parts.push(part);
        self.skip(len);
    }

    /// Continues to search for an append that started after frame `lsn`. Appends start on blocks.
    fn search_proof(&mut self, lsn: Lsn) {
        while self.offset < self.len
            && let Some(block) = self.peek(BLOCK_LEN as usize)
        {
            if RawFrame::claims_batch_behind(&block, lsn) {
                let Some(bytes) = self.peek(RawFrame::claimed_len(&block)) else { return };
                let end = self.end.as_mut().expect("the search begins where the chain ends");
                end.is_proved_durable |= RawFrame::read(&bytes).is_some();
            }
            if !is_zero(&block) {
                self.has_remains = true;
                let is_needed = self.is_sealing && self.end.is_some_and(|end| !end.is_proved_durable);
                self.remains.extend(is_needed.then_some((self.offset, block)));
            }
            self.skip(BLOCK_LEN);
        }
    }

    /// The next `len` bytes, or the rest of the file if that is shorter; `None` until they have arrived.
    fn peek(&mut self, len: usize) -> Option<Bytes> {
        self.unread.peek(self.len.saturating_sub(self.offset).min(len as u64) as usize)
    }

    fn skip(&mut self, len: u64) {
        self.unread.skip(len as usize);
        self.offset += len;
    }
}
