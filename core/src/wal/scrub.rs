//! Scrubbing: a running member reads its log again, so that damage is found while its memory still has the data.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;

use super::frame::FrameWriter;
use super::layout::Segment;
use super::scan::{Scanned, SegmentScan};
use super::segment::{Identity, SegmentHeader, segment_file};
use crate::base::Lsn;
use crate::disk::{BLOCK_LEN, round_up};

/// One pass over the frames that were durable when it began. Appends may continue meanwhile.
#[derive(Debug)]
pub struct LogScrub {
    identity: Identity,
    /// The segments that are left. The first one is being read.
    segments: VecDeque<Segment>,
    reading: Option<Reading>,
}

#[derive(Debug)]
struct Reading {
    scan: SegmentScan,
    /// The last frame that was found.
    chain: FrameWriter,
    offset: u64,
}

/// A segment with which the member might not start. The program passes it to `Layout::on_damaged`.
#[derive(Debug)]
pub struct DamagedSegment {
    pub(super) seq: u64,
    cause: Cause,
}

#[derive(Debug)]
enum Cause {
    Unreadable { offset: u64, error: String },
    Header,
    Frame(Lsn),
}

impl LogScrub {
    pub(super) fn new(identity: Identity, segments: VecDeque<Segment>) -> LogScrub {
        LogScrub { identity, segments, reading: None }
    }

    /// Whether all segments have been checked.
    pub fn is_finished(&self) -> bool {
        self.segments.is_empty()
    }

    /// Checks the next chunk of a segment. `read(path, offset, len)` returns exactly these bytes. After damage, the
    /// next step continues with the next segment.
    pub fn step<E: fmt::Display>(
        &mut self,
        chunk_bytes: u64,
        read: impl FnOnce(&str, u64, u64) -> Result<Bytes, E>,
    ) -> Result<(), DamagedSegment> {
        let Some(segment) = self.segments.pop_front() else { return Ok(()) };
        let damaged = |cause| DamagedSegment { seq: segment.seq, cause };
        let reading = self.reading.take();

        let offset = reading.as_ref().map_or(0, |reading| reading.offset);
        let len = round_up(chunk_bytes.clamp(1, segment.len - offset));
        let chunk = read(&segment_file(segment.seq), offset, len)
            .map_err(|error| damaged(Cause::Unreadable { offset, error: error.to_string() }))?;

        let mut reading = reading.or_else(|| self.begin(&segment, &chunk)).ok_or(damaged(Cause::Header))?;
        reading.take(chunk, &segment);
        if reading.offset < segment.len {
            self.reading = Some(reading);
            self.segments.push_front(segment);
        } else if reading.chain.last() < segment.last {
            return Err(damaged(Cause::Frame(Lsn(reading.chain.last().0 + 1))));
        }
        Ok(())
    }

    /// `None`: `head` does not begin with the header of this segment.
    fn begin(&self, segment: &Segment, head: &[u8]) -> Option<Reading> {
        let header = SegmentHeader::decode(head).ok()?;
        let chain = FrameWriter::new(Lsn(header.first_lsn.0.checked_sub(1)?), header.chain);
        let scan = SegmentScan::new(&segment_file(segment.seq), segment.len);

        let is_own =
            header.identity == self.identity && header.seq == segment.seq && header.len == segment.len;
        is_own.then_some(Reading { scan, chain, offset: 0 })
    }
}

impl Reading {
    fn take(&mut self, chunk: Bytes, segment: &Segment) {
        self.offset += chunk.len() as u64;
        self.scan.push(chunk);

        while self.chain.last() < segment.last {
            match self.scan.next(self.chain) {
                Some(Scanned::Frame { frame, .. }) => self.chain = FrameWriter::new(frame.lsn, frame.crc),
                Some(Scanned::Padding { .. }) => {}
                None => return,
            }
        }
        // Of the rest, only the length matters, and the last block shows it.
        self.offset = self.offset.max(segment.len - BLOCK_LEN);
    }
}

impl fmt::Display for DamagedSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", segment_file(self.seq))?;
        match &self.cause {
            Cause::Unreadable { offset, error } => {
                write!(f, "the file cannot be read at offset {offset}: {error}")
            }
            Cause::Header => write!(f, "its header is damaged"),
            Cause::Frame(lsn) => write!(f, "frame {lsn} is damaged or missing"),
        }
    }
}
