//! Writes logs to a small disk in memory, and replays them.

mod tails;

use bytes::{Bytes, BytesMut};

use super::*;
use crate::base::{ClusterId, LogIndex, Lsn, MemberId, Term};
use crate::disk::{BLOCK_LEN, DiskOp};
use crate::memory_disk::MemoryDisk;

const IDENTITY: Identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(2) };
const CONFIG: LayoutConfig =
    LayoutConfig { first_segment_bytes: 16 << 10, segment_bytes: 16 << 10, spares_max: 1 };

impl MemoryDisk {
    fn replay(&self) -> Result<Option<Replayed>, Damage> {
        self.replay_after(LogIndex(0))
    }

    /// Also checks that the result does not depend on the chunks in which the files arrive.
    fn replay_after(&self, checkpoint: LogIndex) -> Result<Option<Replayed>, Damage> {
        let [whole, blocks, uneven] =
            [usize::MAX, 4096, 997].map(|len| self.replay_in_chunks(checkpoint, len));
        let summary = |result: &Result<Option<Replayed>, Damage>| {
            let log = result.clone()?;
            Ok::<_, Damage>(log.map(|log| (log.entries, log.frames, log.writer, log.resume, log.dropped)))
        };
        assert!(summary(&whole) == summary(&blocks) && summary(&whole) == summary(&uneven));
        whole
    }

    fn replay_in_chunks(&self, checkpoint: LogIndex, len: usize) -> Result<Option<Replayed>, Damage> {
        let mut replay = Replay::behind(checkpoint);
        let mut spares = Vec::new();
        for (file, bytes) in &self.0 {
            match file_kind(file.strip_prefix("wal/").expect("all in one directory")) {
                FileKind::Segment { .. } => {
                    replay.begin(file, bytes.len() as u64, bytes)?;
                    bytes
                        .chunks(len)
                        .try_for_each(|chunk| replay.feed_chunk(Bytes::copy_from_slice(chunk)))?;
                }
                FileKind::Spare { number } => spares.push((number, bytes.len() as u64)),
                kind => panic!("{file} is {kind:?}"),
            }
        }
        replay.finish(spares, Vec::new())
    }
}

/// A log being written. Each append has one frame, with one entry of `len` bytes.
struct Log {
    files: MemoryDisk,
    layout: Layout,
    writer: FrameWriter,
    index: u64,
    /// Contained in each frame.
    hard: Option<HardState>,
}

impl Log {
    fn new() -> Log {
        let layout = Layout::new(IDENTITY, CONFIG, LogResume::default());
        Log {
            files: MemoryDisk::default(),
            layout,
            writer: FrameWriter::new(Lsn(0), 0),
            index: 0,
            hard: None,
        }
    }

    fn frames(&mut self, lens: &[usize]) -> Bytes {
        let batch = Lsn(self.writer.last().0 + 1);
        let mut out = BytesMut::new();
        for len in lens {
            self.index += 1;
            let entry = Entry {
                index: LogIndex(self.index),
                term: Term(1),
                kind: EntryKind::Normal,
                data: vec![self.index as u8; *len].into(),
            };
            let hard = self.hard;
            let entries = vec![entry];
            let frame = Frame { kind: FrameKind::Ready, hard, snapshot: None, entries };
            self.writer.push(&frame, batch, &mut out);
        }
        out.freeze()
    }

    fn append(&mut self, lens: &[usize]) {
        let frames = self.frames(lens);
        let ops = self.layout.append(&frames, self.writer.last());
        self.files.perform(ops);
    }

    fn reopen(self) -> Log {
        let replayed = self.files.replay().expect("undamaged").expect("not empty");
        let index = replayed.entries.last().map_or(self.index, |entry| entry.index.0);
        let layout = Layout::new(IDENTITY, CONFIG, replayed.resume);
        Log { files: self.files, layout, writer: replayed.writer, index, hard: None }
    }
}

#[test]
fn entries_are_replayed_over_several_segments_and_restarts() {
    let mut log = Log::new();
    for len in [10, 3000, 5000, 9000, 1, 20_000, 4064, 4096 - 32] {
        log.append(&[len, 7]);
        log = log.reopen();
    }
    let replayed = log.files.replay().expect("undamaged").expect("not empty");
    assert_eq!(replayed.entries.len(), 16);
    assert_eq!(replayed.entries[10].data.len(), 20_000);
    assert_eq!(replayed.writer, log.writer);
    assert!(log.files.0.len() > 3, "the log has several segments");
}

#[test]
fn torn_last_append_is_dropped() {
    let mut log = Log::new();
    log.append(&[100]);
    let before = log.files.clone();
    log.append(&[100, 6000]);
    let file = log.layout.files().last().expect("a segment");
    let mut torn = log.files.clone();
    torn.0.get_mut(&file).expect("the file exists")[8192 + 5000..].fill(0);
    let replayed = torn.replay().expect("a torn append is not damage").expect("not empty");
    assert_eq!(replayed.entries.len(), 2, "the first frame of the append is whole");
    let dropped = replayed.dropped.expect("the second frame is torn");
    assert_eq!((dropped.lsn, dropped.file), (Lsn(3), file));
    assert!(before.replay().expect("undamaged").expect("not empty").dropped.is_none());
}

#[test]
fn rest_of_a_dropped_append_does_not_hide_later_ones() {
    let mut log = Log::new();
    log.append(&[100, 100]);
    let file = log.layout.files().last().expect("a segment");
    let second = log.files.0[&file].windows(100).rposition(|w| w == [2; 100]).expect("written");
    log.files.0.get_mut(&file).expect("the file exists")[second] ^= 1;
    let mut log = log.reopen();
    assert_eq!(log.writer.last(), Lsn(1));
    log.append(&[7]);
    let replayed = log.files.replay().expect("no damage").expect("not empty");
    assert_eq!((replayed.writer, replayed.dropped), (log.writer, None));
}

#[test]
fn damage_before_a_later_append_is_reported_with_its_position() {
    let mut log = Log::new();
    for _ in 0..3 {
        log.append(&[100]);
    }
    let file = log.layout.files().last().expect("a segment");
    let mut flipped = log.files.clone();
    flipped.0.get_mut(&file).expect("the file exists")[8192 + 50] ^= 1;
    let damage = flipped.replay().expect_err("frame 2 was on disk when frame 3 was written");
    assert_eq!(damage, Damage { file, offset: 8192, why: Why::Lost { lsn: Lsn(2) } });
}

#[test]
fn damage_before_a_later_segment_is_detected() {
    let mut log = Log::new();
    log.append(&[9000]);
    log.append(&[9000]);
    let first = log.layout.files().next().expect("two");
    let mut flipped = log.files.clone();
    flipped.0.get_mut(&first).expect("the file exists")[5000] ^= 1;
    assert_eq!(flipped.replay().expect_err("damage").why, Why::Lost { lsn: Lsn(1) });
    let mut missing = log.files.clone();
    missing.0.remove(&first);
    let replayed = missing.replay().expect("the loss is not detected here").expect("not empty");
    assert_eq!(replayed.entries[0].index, LogIndex(2), "the node refuses a log that starts too late");
}

#[test]
fn shortened_file_is_damage() {
    let mut log = Log::new();
    log.append(&[100]);
    let file = log.layout.files().last().expect("a segment");
    log.files.0.get_mut(&file).expect("the file exists").truncate(9000);
    let damage = log.files.replay().expect_err("it was created at its full length");
    assert_eq!(damage.why, Why::Shortened { len: 9000, expected: 16 << 10 });
}

#[test]
fn old_frames_of_earlier_runs_are_ignored() {
    let mut log = Log::new();
    log.append(&[10]);
    // A torn append whose later frames are intact, partly overwritten by a shorter one.
    let stale = log.frames(&[3900, 3900, 10, 10]);
    let mut torn = stale.to_vec();
    torn[..100].fill(0xff);
    let ops = log.layout.append(&stale, log.writer.last());
    let file = log.layout.files().last().expect("some");
    log.files.perform(ops);
    let at = log.files.0[&file].windows(100).position(|w| w == &stale[..100]).expect("written");
    log.files.0.get_mut(&file).expect("the file exists")[at..at + 100].fill(0xff);
    let mut log = log.reopen();
    log.append(&[10]);
    let replayed = log.files.replay().expect("undamaged").expect("not empty");
    assert_eq!(replayed.writer, log.writer);
}

#[test]
fn entries_in_a_checkpoint_are_replayed_without_their_data() {
    let mut log = Log::new();
    log.append(&[10, 20, 30]);
    let whole = log.files.replay().expect("undamaged").expect("not empty");
    let without_data = log.files.replay_after(LogIndex(2)).expect("undamaged").expect("not empty");
    let lens = |replayed: &Replayed| replayed.entries.iter().map(|e| e.data.len()).collect::<Vec<_>>();
    assert_eq!((lens(&whole), lens(&without_data)), (vec![10, 20, 30], vec![0, 0, 30]));
    let after = |replayed: Replayed| replayed.after_checkpoint(LogIndex(2), Term(1));
    assert_eq!(after(without_data), after(whole), "the entries after the checkpoint are equal");
}

#[test]
fn error_for_a_foreign_file_contains_its_name() {
    let mut replay = Replay::behind(LogIndex(0));
    let damage = replay.feed("wal/x.wal", Bytes::from_static(&[7; 8192])).expect_err("no magic");
    assert_eq!(damage.why, Why::Header(HeaderError::Foreign));
    assert_eq!(damage.to_string(), "wal/x.wal at offset 0: not a file of this program (no magic)");
}

#[test]
fn reclaimed_segments_are_removed() {
    let mut log = Log::new();
    for _ in 0..12 {
        log.append(&[3000]);
    }
    let ops = log.layout.reclaim(log.writer.last());
    log.files.perform(ops);
    assert_eq!(log.files.0.len(), 1);
    assert_eq!(log.layout.bytes(), CONFIG.segment_bytes);
}

#[test]
fn each_new_segment_is_a_quarter_longer_up_to_the_limit() {
    let mut log = Log::new();
    log.layout =
        Layout::new(IDENTITY, LayoutConfig { segment_bytes: 64 << 10, ..CONFIG }, LogResume::default());
    let mut lens = Vec::new();
    for _ in 0..60 {
        log.append(&[3000]);
        if let Some(ops) = log.layout.prepare() {
            let DiskOp::Create { len, .. } = &ops[0] else { panic!("{ops:?}") };
            lens.push(*len >> 10);
            log.files.perform(ops);
            log.layout.prepared(true);
        }
    }
    assert_eq!(lens, [20, 28, 36, 48, 60, 64, 64]);
}

#[test]
fn torn_frame_that_starts_with_a_zero_is_not_padding() {
    // The lowest byte of the second frame's length is 0.
    let begins_with_zero = |len: &usize| {
        let mut log = Log::new();
        let first = Log::new().frames(&[100]).len();
        log.frames(&[100, *len])[first] == 0
    };
    let len = (100..400).find(begins_with_zero).expect("one length in 256 gives such a frame");
    let mut log = Log::new();
    log.append(&[100, len]);
    let file = log.layout.files().last().expect("a segment");
    let second = log.files.0[&file].windows(100).rposition(|w| w == [2; 100]).expect("written");
    log.files.0.get_mut(&file).expect("the file exists")[second] ^= 1;
    let dropped = log.files.replay().expect("no damage").expect("not empty").dropped;
    assert_eq!(dropped.map(|dropped| dropped.lsn), Some(Lsn(2)));
}

#[test]
fn incomplete_files_are_removed_once() {
    let temporaries = vec!["wal/0000000000000001.tmp".to_owned()];
    let mut layout = Layout::new(IDENTITY, CONFIG, LogResume { temporaries, ..LogResume::default() });
    assert_eq!(layout.clean_up(), [DiskOp::Remove { file: "wal/0000000000000001.tmp".to_owned() }]);
    assert_eq!(layout.clean_up(), []);
}

#[test]
fn frame_of_an_earlier_run_is_ignored_even_if_its_number_matches() {
    let mut log = Log::new();
    log.append(&[7]);
    // The entry is so long that the next frame starts on a new block.
    let fills_a_block = |len: &usize| Log::new().frames(&[*len]).len() == BLOCK_LEN as usize;
    let len = (3_900..4_096).find(fills_a_block).expect("one length fills a block");
    log.append(&[len, 7]);
    let file = log.layout.files().last().expect("a segment");
    let torn = log.files.0[&file].windows(100).position(|w| w == [2; 100]).expect("written");
    log.files.0.get_mut(&file).expect("the file exists")[torn] ^= 1;
    let mut log = log.reopen();
    assert_eq!(log.writer.last(), Lsn(1));
    log.append(&[8]);
    let replayed = log.files.replay().expect("no damage").expect("not empty");
    assert_eq!((replayed.writer, replayed.entries.len()), (log.writer, 2));
}

#[test]
fn segments_before_a_checkpoint_are_skipped() {
    let mut log = Log::new();
    // Three appends fill a segment. The last hard state is in the fifth segment.
    for index in 1..=20 {
        log.hard = (index <= 14).then_some(HardState { commit: LogIndex(index), ..HardState::default() });
        log.append(&[3000]);
    }
    let whole = log.files.replay().expect("undamaged").expect("not empty");
    let segments: Vec<(&String, Bytes)> =
        log.files.0.iter().map(|(file, bytes)| (file, Bytes::from(bytes.clone()))).collect();
    let heads: Vec<Bytes> =
        segments.iter().map(|(_, bytes)| bytes.slice(..SEGMENT_HEAD_LEN as usize)).collect();
    for checkpoint in 1..=20 {
        let needless = needless_segments(&heads, LogIndex(checkpoint));
        assert_eq!(needless as u64, (checkpoint - 1) / 3);
        let mut replay = Replay::behind(LogIndex(checkpoint));
        for (at, (file, bytes)) in segments.iter().enumerate() {
            let read = if at < needless {
                replay.skip(file, bytes.len() as u64, &heads[at])
            } else {
                replay.feed(file, bytes.clone())
            };
            read.expect("undamaged");
        }
        let log = replay.finish(Vec::new(), Vec::new()).expect("undamaged").expect("not empty");
        assert_eq!(log.continues(LogIndex(checkpoint)), checkpoint <= 15, "checkpoint {checkpoint}");
        let resume = LogResume { runs: whole.resume.runs.clone(), ..log.resume.clone() };
        assert_eq!((&resume, log.writer), (&whole.resume, whole.writer));
        let after = |log: Replayed| log.after_checkpoint(LogIndex(checkpoint), Term(1));
        assert_eq!(after(log), after(whole.clone()));
    }
}
