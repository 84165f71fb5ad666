//! Replay: reads the segments of the log in order.
//!
//! The chain of frames ends at the end of the log. After it there may be a torn append, which was being written when
//! the power failed. It acknowledged nothing, and is dropped. But if acknowledged data is damaged, the chain ends too,
//! and the member must not start. It is damage if
//! - there is a later segment, since a segment is only created when everything before it is durable; or
//! - a later frame has a correct checksum and was appended after the missing one, since an append only starts when the
//!   previous one is durable.
//!
//! Old frames cannot cause a false alarm. Those in a segment that an earlier release has reused have lower numbers. An
//! earlier run leaves at most one torn append; its frames contain the number of that append's first frame, and the next
//! run starts with this number or a later one.
//!
//! A damaged last append is dropped too, but `seal` tells it from a torn one, and the node then doubts its log.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;

use super::frame::{self, Entry, FrameKind, FrameWriter, HardState, RawFrame};
use super::layout::{LogResume, Runs, Segment};
use super::scan::{End, Scanned, SegmentScan};
use super::seal::Tail;
use super::segment::{FileKind, HeaderError, Identity, SegmentHeader, file_kind};
use crate::base::{LogIndex, Lsn, Term};
use crate::disk::BLOCK_LEN;

/// Why the log is refused. Nothing on the disk has been changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub file: String,
    pub offset: u64,
    pub why: Why,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    Header(HeaderError),
    /// The number in the file differs from its name, or a segment before it is missing.
    Sequence {
        expected: u64,
        found: u64,
    },
    Identity {
        expected: Identity,
        found: Identity,
    },
    Shortened {
        len: u64,
        expected: u64,
    },
    /// An acknowledged frame is damaged.
    Lost {
        lsn: Lsn,
    },
    /// The segment does not continue the frames of the previous one.
    Chain {
        expected: Lsn,
        found: Lsn,
    },
    /// The checksum is correct, but the contents are invalid.
    Content {
        what: &'static str,
    },
    Gap {
        after: LogIndex,
        found: LogIndex,
    },
    CommitBeyondLog {
        commit: LogIndex,
        last: LogIndex,
    },
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at offset {}: ", self.file, self.offset)?;
        match &self.why {
            Why::Header(error) => error.fmt(f),
            Why::Sequence { expected, found } => {
                write!(f, "found segment {found} instead of segment {expected}")
            }
            Why::Identity { expected, found } => write!(
                f,
                "belongs to member {:x} of cluster {:x}, not to member {:x} of cluster {:x}",
                found.member_id, found.cluster_id, expected.member_id, expected.cluster_id
            ),
            Why::Shortened { len, expected } => write!(f, "the file has {len} bytes instead of {expected}"),
            Why::Lost { lsn } => write!(f, "frame {lsn} was durable, but is damaged or missing"),
            Why::Chain { expected, found } => write!(f, "starts with frame {found} instead of {expected}"),
            Why::Content { what } => write!(f, "a frame with a correct checksum cannot be decoded: {what}"),
            Why::Gap { after, found } => write!(f, "entry {found} follows entry {after}"),
            Why::CommitBeyondLog { commit, last } => {
                write!(f, "commit index {commit} is after the last entry {last}")
            }
        }
    }
}

impl std::error::Error for Damage {}

/// A frame at the end of the log that is not whole, and was dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedFrame {
    pub file: String,
    pub offset: u64,
    pub lsn: Lsn,
}

/// A frame with entries. The log is kept while one of them may be needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryFrame {
    pub lsn: Lsn,
    /// The last entry in the frame.
    pub last: LogIndex,
    /// Bytes on disk: those of the frame, and for the last frame of an append also the padding after it.
    pub bytes: u64,
}

/// The contents of the log.
#[derive(Clone, Debug)]
pub struct Replayed {
    pub identity: Identity,
    pub hard: HardState,
    /// Index of the entry before `entries`; `None` while the log contains neither entries nor a snapshot marker.
    pub base: Option<LogIndex>,
    /// The entries that have neither been reclaimed nor dropped (`Replay::drop_through`), without gaps. Those that a
    /// checkpoint contains have no data.
    pub entries: Vec<Entry>,
    /// Frames with entries, oldest first.
    pub frames: VecDeque<EntryFrame>,
    /// The last frame that contains a hard state.
    pub hard_at: Lsn,
    /// Encodes the next frames.
    pub writer: FrameWriter,
    /// The files of the log, for `Layout::new`.
    pub resume: LogResume,
    pub dropped: Option<DroppedFrame>,
}

impl Replayed {
    /// What follows the last whole frame. Damage counts until entries have been written after it.
    pub fn tail(&self) -> Tail {
        if self.resume.follows_damage { Tail::Damaged } else { self.resume.tail }
    }

    /// Whether the log, of which some segments were skipped, has everything that is needed after a checkpoint at
    /// `index`: the entries that follow it, and a hard state.
    pub fn continues(&self, index: LogIndex) -> bool {
        self.hard_at > Lsn(0) && self.base.is_some_and(|base| base <= index)
    }

    /// The entries after a checkpoint at `index` and `term`. `None`: the log ends before the checkpoint, or has another
    /// entry there. The log is then older than the checkpoint, which came from a leader.
    pub fn after_checkpoint(self, index: LogIndex, term: Term) -> Option<Vec<Entry>> {
        let at = self.entries.iter().find(|entry| entry.index == index);
        let has_other_term = at.is_some_and(|entry| entry.term != term);
        let last = self.base.map(|base| base.0 + self.entries.len() as u64);
        if has_other_term || last.is_some_and(|last| last < index.0) {
            return None;
        }
        Some(self.entries.into_iter().filter(|entry| entry.index > index).collect())
    }
}

/// Bytes at the beginning of a segment that `needless_segments` examines: its header, and the head of its first frame.
pub const SEGMENT_HEAD_LEN: u64 = BLOCK_LEN + frame::HEAD_LEN as u64;

/// The number of segments that need not be read, because a checkpoint contains their entries up to `checkpoint`.
/// `heads`: the first `SEGMENT_HEAD_LEN` bytes of each segment. These are not verified here: afterwards,
/// `Replayed::continues` must be true of the log.
pub fn needless_segments(heads: &[Bytes], checkpoint: LogIndex) -> usize {
    // A later segment can begin with an earlier entry, which replaced others. Only the last version of an entry counts.
    let begins_before = |head: &Bytes| {
        let first = head.get(BLOCK_LEN as usize..).and_then(RawFrame::peek_entry);
        first.is_some_and(|first| first <= checkpoint)
    };
    heads.iter().rposition(begins_before).unwrap_or(0)
}

/// Reads segments one by one, oldest first.
#[derive(Debug, Default)]
pub struct Replay {
    identity: Option<Identity>,
    segments: VecDeque<Segment>,
    /// Number and checksum of the last frame; `None` before the first segment.
    writer: Option<FrameWriter>,
    hard: HardState,
    hard_at: Lsn,
    frames: VecDeque<EntryFrame>,
    /// Length of all frames so far, with their padding.
    read_bytes: u64,
    entries: VecDeque<Entry>,
    /// Index of the entry before `entries`, once known.
    base: Option<LogIndex>,
    /// Entries up to this one are in a checkpoint. Only their index and term are kept.
    checkpoint_index: LogIndex,
    /// The last segment so far.
    scan: Option<SegmentScan>,
    runs: Runs,
    /// Whether an earlier segment ends with a damaged append, and no entry has followed.
    follows_damage: bool,
}

impl Replay {
    /// `checkpoint`: the last entry in the checkpoint, or 0. The data of entries up to there is dropped, since it would
    /// keep every segment in memory.
    pub fn behind(checkpoint: LogIndex) -> Replay {
        Replay { checkpoint_index: checkpoint, ..Replay::default() }
    }

    /// Skips a segment whose entries are not needed. `len`: its length; `head`: its first `SEGMENT_HEAD_LEN` bytes.
    pub fn skip(&mut self, file: &str, len: u64, head: &[u8]) -> Result<(), Damage> {
        assert!(self.writer.is_none(), "only segments at the beginning are skipped");
        let header = self.read_header(file, len, head)?;
        // The header of the next segment shows which frame is really the last one.
        self.segments.push_back(Segment { seq: header.seq, len: header.len, last: header.first_lsn });
        Ok(())
    }

    /// Reads the segment with the path `file` and the contents `bytes`.
    /// Errors: it is damaged, or not the next segment of this log.
    pub fn feed(&mut self, file: &str, bytes: Bytes) -> Result<(), Damage> {
        self.begin(file, bytes.len() as u64, &bytes)?;
        self.feed_chunk(bytes)
    }

    /// Begins to read a segment, whose bytes must all be passed to `feed_chunk`. `len`: its length; `head`: its first
    /// `SEGMENT_HEAD_LEN` bytes. Errors: its header is damaged, or it is not the next segment of this log.
    pub fn begin(&mut self, file: &str, len: u64, head: &[u8]) -> Result<(), Damage> {
        let header = self.read_header(file, len, head)?;
        if self.writer.is_none() {
            self.runs.since = header.first_lsn;
        }
        let writer = self.writer.get_or_insert(FrameWriter::new(Lsn(header.first_lsn.0 - 1), header.chain));
        let expected = Lsn(writer.last().0 + 1);
        if header.first_lsn != expected || header.chain != writer.crc() {
            // Frames before this segment are missing, although they were durable when it was created.
            return Err(match self.scan.take() {
                Some(scan) if header.first_lsn > expected => {
                    Damage { offset: scan.end().offset, file: scan.file, why: Why::Lost { lsn: expected } }
                }
                _ => {
                    let why = Why::Chain { expected, found: header.first_lsn };
                    Damage { file: file.to_owned(), offset: 0, why }
                }
            });
        }
        self.segments.push_back(Segment { seq: header.seq, len: header.len, last: writer.last() });
        let mut scan = SegmentScan::new(file, len);
        if let Some(previous) = &self.scan {
            scan.is_sealing = previous.is_sealing;
            self.follows_damage |= previous.tail(*writer) == Tail::Damaged;
        }
        self.scan = Some(scan);
        Ok(())
    }

    /// Reads the next bytes of the segment. Errors: a frame has a correct checksum, but invalid contents.
    pub fn feed_chunk(&mut self, chunk: Bytes) -> Result<(), Damage> {
        let mut scan = self.scan.take().expect("`begin` was called");
        scan.push(chunk);
        while let Some(scanned) = scan.next(self.writer.expect("`begin` was called")) {
            match scanned {
                Scanned::Frame { frame, offset } => {
                    self.take(&frame).map_err(|why| Damage { file: scan.file.clone(), offset, why })?;
                    self.writer = Some(FrameWriter::new(frame.lsn, frame.crc));
                    self.segments.back_mut().expect("`begin` was called").last = frame.lsn;
                    self.read_bytes += frame.encoded_len() as u64;
                }
                Scanned::Padding { bytes } => {
                    if let Some(frame) = self.frames.back_mut() {
                        frame.bytes += bytes;
                    }
                    self.read_bytes += bytes;
                }
            }
        }
        self.scan = Some(scan);
        Ok(())
    }

    /// The member whose log this is; `None` before the first segment.
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// The length of the frames so far, and the commit index that they contain.
    pub fn progress(&self) -> (u64, LogIndex) {
        (self.read_bytes, self.hard.commit)
    }

    /// The entry at `index`, if the frames so far contain it.
    pub fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.entries.get(index.0.checked_sub(self.base?.0)?.checked_sub(1)? as usize)
    }

    /// Drops the entries up to `index`, because they are applied.
    pub fn drop_through(&mut self, index: LogIndex) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= index) {
            self.base = Some(entry.index);
        }
    }

    /// Reads the header of the next segment, whose file has `len` bytes and begins with `head`.
    fn read_header(&mut self, file: &str, len: u64, head: &[u8]) -> Result<SegmentHeader, Damage> {
        let damage = |offset, why| Damage { file: file.to_owned(), offset, why };
        let header = SegmentHeader::decode(head).map_err(|e| damage(0, Why::Header(e)))?;
        self.check_header(file, &header).map_err(|why| damage(0, why))?;
        if len < header.len {
            return Err(damage(len, Why::Shortened { len, expected: header.len }));
        }
        if self.writer.is_none()
            && let Some(skipped) = self.segments.back_mut()
        {
            skipped.last = Lsn(header.first_lsn.0 - 1);
        }
        Ok(header)
    }

    fn check_header(&mut self, file: &str, header: &SegmentHeader) -> Result<(), Why> {
        let name = file.rsplit('/').next().unwrap_or(file);
        if let FileKind::Segment { seq } = file_kind(name)
            && seq != header.seq
        {
            return Err(Why::Sequence { expected: seq, found: header.seq });
        }
        if let Some(before) = self.segments.back()
            && before.seq + 1 != header.seq
        {
            return Err(Why::Sequence { expected: before.seq + 1, found: header.seq });
        }
        let expected = *self.identity.get_or_insert(header.identity);
        if expected != header.identity {
            return Err(Why::Identity { expected, found: header.identity });
        }
        if header.first_lsn == Lsn(0) {
            return Err(Why::Content { what: "frames are numbered from 1" });
        }
        Ok(())
    }

    /// Adds the contents of a frame.
    fn take(&mut self, raw: &RawFrame) -> Result<(), Why> {
        let frame = raw.decode().map_err(|error| Why::Content { what: error.0 })?;
        if let FrameKind::Boot { life: boot_nonce } = frame.kind {
            self.runs.epochs.push(frame::epoch_of(raw.lsn, boot_nonce));
        }
        if let Some(hard) = frame.hard {
            self.hard = hard;
            self.hard_at = raw.lsn;
        }
        if let Some(last) = frame.entries.last() {
            self.follows_damage = false;
            let lsn = raw.lsn;
            let last = last.index;
            let bytes = raw.encoded_len() as u64;
            self.frames.push_back(EntryFrame { lsn, last, bytes });
        }
        if let Some((index, _)) = frame.snapshot {
            self.entries.clear();
            self.base = Some(index);
        }
        for mut entry in frame.entries {
            if entry.index == LogIndex(0) {
                return Err(Why::Content { what: "entries are numbered from 1" });
            }
            if entry.index <= self.checkpoint_index {
                entry.data = Bytes::new();
            }
            let base = *self.base.get_or_insert(LogIndex(entry.index.0 - 1));
            let last = LogIndex(base.0 + self.entries.len() as u64);
            if entry.index.0.saturating_sub(last.0) > 1 {
                return Err(Why::Gap { after: last, found: entry.index });
            }
            if entry.index <= base {
                // A later leader replaced entries from before the reclaimed part on, so nothing earlier counts.
                self.entries.clear();
                self.base = Some(LogIndex(entry.index.0 - 1));
            } else {
                self.entries.truncate((entry.index.0 - base.0 - 1) as usize);
            }
            self.entries.push_back(entry);
        }
        Ok(())
    }

    /// The contents of the whole log; `None` if there is no segment. `spares` (number and length) and `temporaries`:
    /// the other files in the directory. Errors: acknowledged data is lost.
    pub fn finish(
        mut self,
        spares: Vec<(u64, u64)>,
        temporaries: Vec<String>,
    ) -> Result<Option<Replayed>, Damage> {
        let (Some(scan), Some(writer), Some(identity)) = (self.scan.take(), self.writer, self.identity)
        else {
            return Ok(None);
        };
        let (End { offset, resume, is_torn, is_proved_durable }, last_append) =
            (scan.end(), scan.last_append());
        let tail = scan.tail(writer);
        let SegmentScan { file, is_sealing, has_remains, .. } = scan;
        let lost = Lsn(writer.last().0 + 1);
        if is_proved_durable {
            return Err(Damage { file, offset, why: Why::Lost { lsn: lost } });
        }
        let last = LogIndex(self.base.unwrap_or_default().0 + self.entries.len() as u64);
        if self.base.is_some() && self.hard.commit > last {
            let why = Why::CommitBeyondLog { commit: self.hard.commit, last };
            return Err(Damage { file, offset, why });
        }
        let dropped = (is_torn || tail == Tail::Damaged).then_some(DroppedFrame { file, offset, lsn: lost });
        let Replay { segments, hard, hard_at, frames, entries, base, runs, follows_damage, .. } = self;
        let resume = LogResume {
            segments,
            offset: resume,
            last_append,
            spares,
            temporaries,
            runs,
            tail,
            follows_damage,
            is_sealing,
            has_remains,
        };
        let entries = entries.into();
        Ok(Some(Replayed { identity, hard, base, entries, frames, hard_at, writer, resume, dropped }))
    }
}
