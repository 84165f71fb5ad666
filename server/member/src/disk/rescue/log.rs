//! Finds the whole frames of a log, also those after damage.
//!
//! An append starts on a block, and its first frame can be verified alone. Old frames in a reused segment have lower
//! numbers than the frames before them, so they are never taken for later ones.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_core::base::Lsn;
use holdfast_core::storage::disk::{BLOCK_LEN, is_zero, round_up};
use holdfast_core::storage::recover::EarlierRuns;
use holdfast_core::storage::wal::segment::segment_file;
use holdfast_core::storage::wal::{HeaderError, RawFrame, SegmentHeader, seal, watermark};

use super::checkpoint::check_identity;
use super::files::{DamagedFile, Files};
use super::history::History;
use super::{FileFault, RescueDamage, RescueError, StoppedMember};
use crate::journal;

/// Passes all whole frames to `history`. Returns whether the end of the log is known, because no damage follows them.
pub(super) fn read(
    member: &StoppedMember,
    files: &Files,
    history: &mut History,
    damage: &mut Vec<RescueDamage>,
) -> Result<bool, RescueError> {
    let mut reader = LogReader { member, history, damage, next: None, end: None, is_end_known: true };
    let watermark = fs::read(member.directory.join(watermark::FILE)).ok();
    let served_epoch = journal::read_size(&member.directory).map(|size| size.epoch);
    let earlier = EarlierRuns::new(watermark.as_deref(), served_epoch);
    if let Some(path) = find_foreign_segment(files, earlier)? {
        reader.report(path, FileFault::OtherHistory);
        return Ok(false);
    }
    let mut expected_seq = None;
    for (seq, path) in &files.segments {
        if let Some(expected) = expected_seq.filter(|expected| expected < seq) {
            reader.report(&segment_path(member, expected), FileFault::Missing { count: seq - expected });
            reader.end = None;
        }
        reader.read_segment(path)?;
        expected_seq = Some(seq.saturating_add(1));
    }
    let last = reader.next.map_or(Lsn(0), |(next, _)| Lsn(next.0.saturating_sub(1)));
    let reached = earlier.last_known_frame().unwrap_or_default();
    match (expected_seq, reader.end.take()) {
        (None, _) => reader.report(&member.log, FileFault::NoLog),
        (_, Some(end)) if end.is_torn => {
            reader.report(&end.path, FileFault::LastWrite { offset: end.offset })
        }
        _ if reader.is_end_known && last < reached => {
            reader.report(&member.log, FileFault::EndMissing { last, reached })
        }
        // The watermark is written for each new segment, so only a directory without one needs a guess.
        (Some(seq), Some(end)) if earlier.valid_watermark().is_none() && end.had_successor(files) => {
            reader.report(&segment_path(member, seq), FileFault::ProbablyMissing);
        }
        _ => {}
    }
    Ok(reader.is_end_known)
}

/// The segment that proves that the log is not the one that the member has written, if there is one.
fn find_foreign_segment<'a>(
    files: &'a Files,
    earlier: EarlierRuns<'_>,
) -> Result<Option<&'a Path>, RescueError> {
    let Some(watermark) = earlier.valid_watermark() else { return Ok(None) };
    let Some((_, path)) = files.segments.iter().find(|(seq, _)| *seq == watermark.segment()) else {
        return Ok(None);
    };
    let mut file = DamagedFile::open(path)?;
    Ok(watermark.is_contradicted_by(&file.read(0, file.len)?).then_some(path))
}

fn segment_path(member: &StoppedMember, seq: u64) -> PathBuf {
    member.log.join(Path::new(&segment_file(seq)).file_name().expect("a segment has a name"))
}

struct LogReader<'a> {
    member: &'a StoppedMember,
    history: &'a mut History,
    damage: &'a mut Vec<RescueDamage>,
    /// The number of the next frame, and the checksum of the one before it. `None` before the first header or frame.
    next: Option<(Lsn, u32)>,
    /// Where the frames of the previous segment end. `None` if the segments after it were reported as missing.
    end: Option<End>,
    is_end_known: bool,
}

/// The place after the last whole frame of a segment.
struct End {
    path: PathBuf,
    offset: u64,
    segment_bytes: u64,
    /// Whether parts of another frame follow.
    is_torn: bool,
}

impl End {
    /// Whether another segment has probably followed. When half of its last segment is used, a member prepares a spare
    /// file, at most twice as long as its longest segment. That file remains until it becomes the next segment.
    fn had_successor(&self, files: &Files) -> bool {
        let longest = files.segments.iter().filter_map(|(_, path)| length(path)).max().unwrap_or(0);
        let has_spare = files.spares.iter().any(|path| length(path).is_some_and(|len| len <= 2 * longest));
        2 * self.offset > self.segment_bytes && !has_spare
    }
}

fn length(path: &Path) -> Option<u64> {
    Some(path.metadata().ok()?.len())
}

impl LogReader<'_> {
    fn report(&mut self, path: &Path, cause: FileFault) {
        self.damage.push(RescueDamage::new(path, cause));
        self.is_end_known = false;
    }

    fn read_segment(&mut self, path: &Path) -> Result<(), RescueError> {
        let mut file = DamagedFile::open(path)?;
        let bytes = file.read(0, file.len)?;
        let stated_len = match SegmentHeader::decode(&bytes) {
            Ok(header) if self.begin_segment(path, &header)? => header.len,
            Ok(_) => return Ok(()),
            Err(HeaderError::Foreign | HeaderError::Damaged) => {
                self.report(path, FileFault::Header);
                file.len
            }
            Err(error) => {
                return Err(RescueError::Unsupported { path: path.to_path_buf(), why: error.to_string() });
            }
        };
        self.read_frames(path, &bytes, stated_len)?;
        if file.len < stated_len {
            self.report(path, FileFault::Shortened { len: file.len, expected: stated_len });
        }
        if let Some(RescueDamage { cause, .. }) = file.bad_sector() {
            self.report(path, cause);
        }
        Ok(())
    }

    /// Continues the chain of frames with a header. Returns false if the segment belongs to another log.
    fn begin_segment(&mut self, path: &Path, header: &SegmentHeader) -> Result<bool, RescueError> {
        check_identity(&mut self.history.identity, header.identity, path)?;
        let first = (header.first_lsn, header.chain);
        match self.next {
            Some((lsn, _)) if lsn < header.first_lsn => {
                if let Some(End { path, offset, .. }) = self.end.take() {
                    self.report(&path, FileFault::Frame { offset });
                }
                self.history.on_gap()?;
            }
            Some(next) if next != first => {
                self.report(path, FileFault::OtherLog);
                return Ok(false);
            }
            _ => {}
        }
        self.next = Some(first);
        Ok(true)
    }

    fn read_frames(&mut self, path: &Path, bytes: &Bytes, segment_bytes: u64) -> Result<(), RescueError> {
        let mut offset = BLOCK_LEN;
        while let Some((at, raw)) = self.find_frame(bytes, offset) {
            if self.next != Some((raw.lsn, raw.prev_crc)) {
                if self.next.is_some() {
                    self.report(path, FileFault::Frame { offset: self.skip_padding(bytes, offset) });
                }
                self.history.on_gap()?;
            }
            let frame = raw.decode().map_err(|error| RescueError::Unsupported {
                path: path.to_path_buf(),
                why: format!("the record at offset {at} cannot be decoded: {}", error.0),
            })?;
            self.history.on_frame(frame, path, at)?;
            self.next = Some((Lsn(raw.lsn.0.saturating_add(1)), raw.crc));
            self.is_end_known = true;
            offset = at + raw.encoded_len() as u64;
        }
        let offset = self.skip_padding(bytes, offset);
        let is_torn = self.is_torn(&rest(bytes, offset), offset, segment_bytes);
        self.end = Some(End { path: path.to_path_buf(), offset, segment_bytes, is_torn });
        Ok(())
    }

    /// The next frame at `offset`, or else the first frame of the next append that is whole.
    fn find_frame(&self, bytes: &Bytes, offset: u64) -> Option<(u64, RawFrame)> {
        let next_lsn = self.next.map_or(Lsn(0), |(lsn, _)| lsn);
        let blocks = (round_up(offset)..bytes.len() as u64).step_by(BLOCK_LEN as usize);
        std::iter::once(offset).chain(blocks).find_map(|at| {
            let rest = rest(bytes, at);
            let is_next = RawFrame::peek(&rest) == self.next;
            let may_be_later = at.is_multiple_of(BLOCK_LEN) && RawFrame::claims_batch_behind(&rest, next_lsn);
            if is_next || may_be_later { Some((at, RawFrame::read(&rest)?)) } else { None }
        })
    }

    /// The next block if only padding follows `offset` in its block, and otherwise `offset`.
    fn skip_padding(&self, bytes: &Bytes, offset: u64) -> u64 {
        let mut padding = rest(bytes, offset);
        padding.truncate((round_up(offset) - offset) as usize);
        let is_sealed =
            self.next.is_some_and(|(next, _)| seal::is_sealed(&padding, Lsn(next.0.saturating_sub(1))));
        if is_sealed || is_zero(&padding) { round_up(offset) } else { offset }
    }

    /// Whether `rest`, which follows the last whole frame and its padding at `offset`, is a part of another frame.
    fn is_torn(&self, rest: &[u8], offset: u64, segment_bytes: u64) -> bool {
        if is_zero(rest) {
            return false;
        }
        let may_be_reused = segment_bytes == self.member.layout.segment_bytes;
        let resembles_next = RawFrame::peek(rest).zip(self.next).is_some_and(|(found, next)| {
            let is_blank = found == (Lsn(0), 0);
            !is_blank && (found.0 == next.0 || found.1 == next.1)
        });
        !may_be_reused || !offset.is_multiple_of(BLOCK_LEN) || resembles_next
    }
}

/// The bytes from `offset` on; none if the file is shorter.
fn rest(bytes: &Bytes, offset: u64) -> Bytes {
    bytes.slice((offset as usize).min(bytes.len())..)
}
