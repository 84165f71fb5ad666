//! Plans the disk operations for appends, for new segments, and for reclaimed ones.
//!
//! An append starts on a new block, is padded to whole blocks, and never spans two segments. For the next segment, a
//! spare file is used if `prepare` has made one in advance. Otherwise the segment is created when it is needed. Either
//! way, an append is written over zeros, on which its `seal` depends.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::frame::{Entry, Frame, FrameKind, FrameWriter, HEADER_LEN, HardState, RawFrame};
use super::scrub::{DamagedSegment, LogScrub};
use super::seal::{self, Tail};
use super::segment::{DIR, Identity, SegmentHeader, segment_file, spare_file};
use super::watermark::{AppendPosition, Watermark};
use crate::base::{LogIndex, Lsn, MemberId, Term};
use crate::disk::{BLOCK_LEN, CHECKPOINT_DIR, DiskOp, round_up};

/// The size from which `Layout::begin_with` starts another frame.
const BEGIN_FRAME_BYTES: usize = 1 << 20;

/// Lengths of segments, and the number of spare files.
#[derive(Clone, Copy, Debug)]
pub struct LayoutConfig {
    /// Length of the first segment. It is short, because the member has to fill it with zeros before it serves clients.
    /// Each further one is a quarter longer than the one before it, up to `segment_bytes`: a file of zeros costs as
    /// much as its log, and a small cluster never fills a long one.
    pub first_segment_bytes: u64,
    /// Length of the longest segments.
    pub segment_bytes: u64,
    /// 0: no segment is created in advance. Otherwise there is one spare file at a time.
    pub spares_max: usize,
}

impl Default for LayoutConfig {
    fn default() -> LayoutConfig {
        LayoutConfig { first_segment_bytes: 4 << 20, segment_bytes: 64 << 20, spares_max: 2 }
    }
}

/// A segment that contains frames.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub seq: u64,
    pub len: u64,
    /// The last frame in the segment.
    pub last: Lsn,
}

/// The log files that replay found, and where appends continue in them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogResume {
    /// Oldest first; the last one is written to.
    pub(super) segments: VecDeque<Segment>,
    /// Where appends continue in the last segment: the block after the last frame.
    pub(super) offset: u64,
    /// The blocks of the last append, with their offset in the last segment.
    pub(super) last_append: Option<(u64, Bytes)>,
    /// Numbers and lengths of spare files.
    pub(super) spares: Vec<(u64, u64)>,
    /// Files that were not completely created.
    pub(super) temporaries: Vec<String>,
    pub(crate) runs: Runs,
    pub(super) tail: Tail,
    /// Whether an earlier segment ends with a damaged append, and no entry has followed.
    pub(super) follows_damage: bool,
    /// Whether the last run has sealed its appends. The spare files of other runs may contain old frames.
    pub(super) is_sealing: bool,
    /// Whether the last segment has anything but zeros after `offset`.
    pub(super) has_remains: bool,
}

impl LogResume {
    /// The number of the last segment, and the offset at which appends continue in it.
    pub(crate) fn end(&self) -> (u64, u64) {
        (self.segments.back().map_or(0, |last| last.seq), self.offset)
    }

    /// The length of a segment, if the log has it.
    pub(crate) fn segment_len(&self, seq: u64) -> Option<u64> {
        self.segments.iter().find(|segment| segment.seq == seq).map(|segment| segment.len)
    }
}

/// The runs of the member whose boot records replay has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Runs {
    /// The first frame that was read.
    pub since: Lsn,
    pub epochs: Vec<u64>,
}

/// A log that an earlier process wrote. The process may have been killed before it flushed its last append and the
/// names of its files, or ended because a flush failed.
#[derive(Debug)]
struct FoundLog {
    last_append: Option<(u64, Bytes)>,
}

/// Plans disk operations; performs none.
#[derive(Debug)]
pub struct Layout {
    identity: Identity,
    config: LayoutConfig,
    segments: VecDeque<Segment>,
    offset: u64,
    /// Whether the next append begins a new segment, even if the last one has space.
    is_closed: bool,
    /// Numbers and lengths of spare files.
    spares: VecDeque<(u64, u64)>,
    spare_counter: u64,
    /// The spare file that is being created.
    preparing: Option<(u64, u64)>,
    temporaries: Vec<String>,
    /// The log of an earlier process, parts of which may only be in the page cache. Made durable before the first
    /// append.
    found: Option<FoundLog>,
    /// The append that was planned last.
    planned: Option<AppendPosition>,
}

impl Layout {
    /// Continues after `resume`. An empty one starts a new log.
    pub fn new(identity: Identity, config: LayoutConfig, resume: LogResume) -> Layout {
        let LogResume { segments, offset, last_append, mut spares, mut temporaries, .. } = resume;
        let spare_counter = spares.iter().map(|(number, _)| *number).max().unwrap_or(0);
        if !resume.is_sealing {
            temporaries.extend(spares.drain(..).map(|(number, _)| spare_file(number)));
        }
        let spares = spares.into();
        let found = (!segments.is_empty()).then_some(FoundLog { last_append });
        Layout {
            identity,
            config,
            segments,
            offset,
            is_closed: resume.has_remains || resume.tail != Tail::Clean,
            spares,
            spare_counter,
            preparing: None,
            temporaries,
            found,
            planned: None,
        }
    }

    /// Operations that remove the incomplete files of an earlier run.
    pub fn clean_up(&mut self) -> Vec<DiskOp> {
        self.temporaries.drain(..).map(|file| DiskOp::Remove { file }).collect()
    }

    /// Operations that append frames. They are durable when the last operation is complete. `frames` has to be exactly
    /// one append of the node, because each frame contains the number of the append's first frame.
    pub fn append(&mut self, frames: &Bytes, through: Lsn) -> Vec<DiskOp> {
        assert!(frames.len() >= HEADER_LEN, "an append has at least one frame");
        let padded = round_up(frames.len() as u64);
        let mut ops = Vec::with_capacity(8);
        if let Some(found) = self.found.take() {
            self.flush_found(found, &mut ops);
        }
        let has_space = self.segments.back().is_some_and(|last| self.offset + padded <= last.len);
        if std::mem::take(&mut self.is_closed) || !has_space {
            let (first_lsn, chain) = RawFrame::peek(frames).expect("an append has at least one frame");
            self.open_segment(first_lsn, chain, padded, &mut ops);
        }
        let segment = self.segments.back_mut().expect("opened above");
        assert!(through > segment.last, "appends come in order");
        segment.last = through;
        let frame_crc = RawFrame::claimed_crc(frames);
        self.planned = Some(AppendPosition { segment: segment.seq, offset: self.offset, frame_crc, through });
        let file = segment_file(segment.seq);
        ops.push(DiskOp::Write {
            file: file.clone(),
            offset: self.offset,
            bytes: seal::pad(frames, through),
        });
        ops.push(DiskOp::Sync { file });
        self.offset += padded;
        ops
    }

    /// The watermark of the last append, which may be written when the operations of that append are complete.
    /// `epochs`: the values that `EarlierRuns::served_epoch` can have after this run: its own epoch, and the value at
    /// its start.
    pub fn watermark(&self, epochs: [u64; 2]) -> Option<Watermark> {
        self.planned.map(|append| Watermark { identity: self.identity, append, epochs })
    }

    /// Operations that create the log and the watermark for a checkpoint that was made without them. The log records
    /// that `index` is committed, so a start without the checkpoint is refused. `boot_nonce`: a random number.
    pub fn begin_after(&mut self, index: LogIndex, term: Term, boot_nonce: u64) -> Vec<DiskOp> {
        self.begin_with(HardState { term, vote: MemberId(0), commit: index }, Vec::new(), boot_nonce)
    }

    /// Like `begin_after`, for a log that continues after the checkpoint with these entries.
    pub fn begin_with(&mut self, hard: HardState, entries: Vec<Entry>, boot_nonce: u64) -> Vec<DiskOp> {
        assert!(self.segments.is_empty(), "there is no log yet");
        // A frame must not record a commit index beyond its entries.
        let commit = entries.first().map_or(hard.commit, |first| LogIndex(first.index.0 - 1));
        let boot = Frame {
            kind: FrameKind::Boot { life: boot_nonce },
            hard: Some(HardState { commit, ..hard }),
            snapshot: None,
            entries: Vec::new(),
        };
        let mut entries = entries.into_iter().peekable();
        let readies = std::iter::from_fn(|| {
            entries.peek()?;
            let mut bytes = 0;
            let mut has_space = |entry: &Entry| {
                let before = bytes;
                bytes += HEADER_LEN + entry.data.len();
                before < BEGIN_FRAME_BYTES
            };
            let taken: Vec<Entry> = std::iter::from_fn(|| entries.next_if(&mut has_space)).collect();
            let hard = entries.peek().is_none().then_some(hard);
            Some(Frame { kind: FrameKind::Ready, hard, snapshot: None, entries: taken })
        });
        let mut writer = FrameWriter::new(Lsn(0), 0);
        let mut ops = Vec::new();
        for frame in std::iter::once(boot).chain(readies) {
            let mut bytes = BytesMut::new();
            let through = writer.push(&frame, Lsn(writer.last().0 + 1), &mut bytes);
            ops.extend(self.append(&bytes.freeze(), through));
        }
        ops.extend(self.watermark([0; 2]).expect("an append was planned").plan());
        ops
    }

    /// Operations that create an empty log, for a checkpoint that was made without one.
    pub fn begin(&mut self) -> Vec<DiskOp> {
        assert!(self.segments.is_empty(), "there is no log yet");
        let mut ops = Vec::new();
        self.open_segment(Lsn(1), 0, 0, &mut ops);
        ops
    }

    /// Makes the log of an earlier process durable before the first write after it, because a frame proves that all
    /// frames before it are durable, even if the power fails between two appends.
    ///
    /// The last append is written again. If its flush failed, Linux marked its pages as clean: they can be read, but
    /// the disk does not have them, and no later flush writes them. Earlier appends were durable before the last one
    /// began. Names of checkpoints are flushed too, because the first frame may state that the log begins after a
    /// checkpoint whose name is still in the page cache.
    fn flush_found(&self, found: FoundLog, ops: &mut Vec<DiskOp>) {
        let last = self.segments.back().expect("the log has a segment");
        let file = segment_file(last.seq);
        ops.push(DiskOp::SyncDir { dir: CHECKPOINT_DIR });
        ops.push(DiskOp::SyncDir { dir: DIR });
        // A process with `--unsafe-no-fsync` leaves more than its last append unflushed.
        ops.push(DiskOp::Sync { file: file.clone() });
        if let Some((offset, bytes)) = found.last_append {
            ops.push(DiskOp::Write { file: file.clone(), offset, bytes });
            ops.push(DiskOp::Sync { file });
        }
    }

    /// Creates the next segment, with space for `padded` bytes of frames, and makes its header and name durable.
    fn open_segment(&mut self, first_lsn: Lsn, chain: u32, padded: u64, ops: &mut Vec<DiskOp>) {
        let seq = self.segments.back().map_or(1, |last| last.seq + 1);
        let needed = BLOCK_LEN + padded;
        let file = segment_file(seq);
        let header = |len| SegmentHeader { identity: self.identity, seq, first_lsn, len, chain }.encode();
        let spare = self.spares.iter().position(|(_, len)| *len >= needed);
        let (from, len) = match spare.and_then(|position| self.spares.remove(position)) {
            Some((number, len)) => {
                let spare = spare_file(number);
                ops.push(DiskOp::Write { file: spare.clone(), offset: 0, bytes: header(len) });
                ops.push(DiskOp::Sync { file: spare.clone() });
                (spare, len)
            }
            None => {
                let default_len = match seq {
                    1 => self.config.first_segment_bytes,
                    // A segment that is created when it is needed is short, since an append waits until it is filled
                    // with zeros.
                    _ => self.config.first_segment_bytes.min(self.config.segment_bytes),
                };
                let len = round_up(default_len.max(needed));
                let temporary = format!("{DIR}/{seq:016x}.tmp");
                ops.push(DiskOp::Create { file: temporary.clone(), head: header(len), len });
                (temporary, len)
            }
        };
        ops.push(DiskOp::Rename { from, to: file });
        ops.push(DiskOp::SyncDir { dir: DIR });
        let last = Lsn(first_lsn.0 - 1);
        self.segments.push_back(Segment { seq, len, last });
        self.offset = BLOCK_LEN;
    }

    /// Operations that create a spare file in advance, while appends continue. `None` while half of the last segment is
    /// free, while there is a spare file, or while one is being created. Report the result with `prepared`.
    pub fn prepare(&mut self) -> Option<Vec<DiskOp>> {
        let last = self.segments.back()?;
        let is_half_free = 2 * self.offset <= last.len;
        let has_spare = self.preparing.is_some() || !self.spares.is_empty();
        if is_half_free || has_spare || self.config.spares_max == 0 {
            return None;
        }
        let len = round_up(last.len + last.len / 4).min(self.config.segment_bytes);
        self.spare_counter += 1;
        let number = self.spare_counter;
        self.preparing = Some((number, len));
        let temporary = format!("{DIR}/spare-{number:016x}.tmp");
        Some(vec![
            DiskOp::Create { file: temporary.clone(), head: Bytes::new(), len },
            DiskOp::Rename { from: temporary, to: spare_file(number) },
            DiskOp::SyncDir { dir: DIR },
        ])
    }

    /// The operations of `prepare` are complete, or have failed (for instance because the disk is full; then the next
    /// segment is created when it is needed).
    pub fn prepared(&mut self, ok: bool) {
        let spare = self.preparing.take().expect("prepare was called before");
        if ok {
            self.spares.push_back(spare);
        }
    }

    /// Operations that reclaim segments whose frames are all at or before `through`.
    pub fn reclaim(&mut self, through: Lsn) -> Vec<DiskOp> {
        let mut ops = Vec::new();
        while self.segments.len() > 1 && self.segments[0].last <= through {
            let segment = self.segments.pop_front().expect("more than one");
            ops.push(DiskOp::Remove { file: segment_file(segment.seq) });
            // Each directory change is flushed separately. In another order, a power loss could restore an older
            // segment without the one after it, and the log would have a gap.
            ops.push(DiskOp::SyncDir { dir: DIR });
        }
        ops
    }

    /// Begins a pass over the log. All planned appends must be durable.
    pub fn scrub(&self) -> LogScrub {
        LogScrub::new(self.identity, self.segments.clone())
    }

    /// Gives up all segments because of a damaged one, so that the next append begins a new one. Returns their last
    /// frame, for `Input::DamagedLog`. `None`: the segment was reclaimed while it was being read.
    pub fn on_damaged(&mut self, damaged: &DamagedSegment) -> Option<Lsn> {
        self.segments.iter().find(|segment| segment.seq == damaged.seq)?;
        self.is_closed = true;
        self.segments.back().map(|segment| segment.last)
    }

    /// Bytes of the log's files, including spares.
    pub fn bytes(&self) -> u64 {
        let spares = self.spares.iter().map(|(_, len)| len);
        self.segments.iter().map(|segment| &segment.len).chain(spares).sum()
    }

    /// Paths of the segments, oldest first.
    pub fn files(&self) -> impl Iterator<Item = String> + '_ {
        self.segments.iter().map(|segment| segment_file(segment.seq))
    }
}
