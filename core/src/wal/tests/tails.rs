//! Tells torn appends from damaged ones, and scrubs a log.

use super::*;
use crate::wal::seal::Tail;
use crate::wal::segment::{segment_file, spare_file};

/// Where the second append of a log begins.
const START: usize = 2 * BLOCK_LEN as usize;
const SECTOR: usize = 512;

/// A log whose last append has frames with values of these lengths and of `fill`. Returns the end of its frames too.
fn log_with(lens: &[usize], fill: u8) -> (Log, usize) {
    let mut log = Log::new();
    log.append(&[10]);

    let mut frames = BytesMut::new();
    for (index, len) in (2..).zip(lens) {
        let entry = Entry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Normal,
            data: vec![fill; *len].into(),
        };
        let frame = Frame { kind: FrameKind::Ready, hard: None, snapshot: None, entries: vec![entry] };
        log.writer.push(&frame, Lsn(2), &mut frames);
    }
    let end = START + frames.len();
    log.files.perform(log.layout.append(&frames.freeze(), log.writer.last()));
    (log, end)
}

fn changed(log: &Log, change: impl FnOnce(&mut Vec<u8>)) -> MemoryDisk {
    let mut files = log.files.clone();
    change(files.0.get_mut(&segment_file(1)).expect("the file exists"));
    files
}

fn tail_after(log: &Log, change: impl FnOnce(&mut Vec<u8>)) -> Tail {
    changed(log, change).replay().expect("only the last append is changed").expect("not empty").tail()
}

#[test]
fn every_flipped_bit_of_a_last_append_is_damage() {
    for (lens, fill) in [(&[20, 30][..], 1), (&[20], 0), (&[1100], 0)] {
        let (log, end) = log_with(lens, fill);
        assert_eq!(tail_after(&log, |_| {}), Tail::Clean);
        for bit in 8 * START..8 * end {
            let mut looks_torn = false;
            let tail = tail_after(&log, |file| {
                file[bit / 8] ^= 1 << (bit % 8);
                looks_torn = crate::disk::is_zero(&file[bit / 8..(bit / 8 + 1).next_multiple_of(SECTOR)]);
            });
            assert!(!looks_torn || end - START > SECTOR, "a short append has no such bit");
            assert_eq!(tail, if looks_torn { Tail::Torn } else { Tail::Damaged }, "{lens:?}, bit {bit}");
        }
    }
}

#[test]
fn noise_over_any_block_of_a_last_append_is_damage() {
    let (log, end) = log_with(&[100, 6000], 0);
    for at in (START..end).step_by(BLOCK_LEN as usize) {
        assert_eq!(
            tail_after(&log, |file| file[at..][..BLOCK_LEN as usize].fill(0x5a)),
            Tail::Damaged,
            "{at}"
        );
    }
}

#[test]
fn no_power_failure_looks_like_damage() {
    // The header of the second frame lies in two sectors.
    let (log, _) = log_with(&[440, 4000, 20], 7);
    for at in START..2 * START {
        let sector_end = (at + 1).next_multiple_of(SECTOR);
        let tails = [
            tail_after(&log, |file| file[at..].fill(0)),
            tail_after(&log, |file| file[at..sector_end].fill(0)),
            tail_after(&log, |file| file[START..sector_end].fill(0)),
            tail_after(&log, |file| {
                file[at..sector_end].fill(0);
                file[2 * START - SECTOR..].fill(0);
            }),
        ];
        assert!(!tails.contains(&Tail::Damaged), "{at}: {tails:?}");
    }
}

#[test]
fn log_without_seals_may_end_with_old_frames() {
    let (log, end) = log_with(&[100], 7);
    let mut files = changed(&log, |file| {
        file[START / 2 + 100..START].fill(0);
        file[end - 50..].fill(0x5a);
    });
    files.0.insert(spare_file(1), vec![0x5a; CONFIG.segment_bytes as usize]);
    assert_eq!(files.replay().expect("no damage").expect("not empty").tail(), Tail::Torn);

    // Neither file is written to, since a seal relies on zeros.
    let mut log = Log { files, ..log }.reopen();
    log.files.perform(log.layout.clean_up());
    log.append(&[10]);
    assert_eq!(Vec::from_iter(log.files.0.keys().cloned()), [segment_file(1), segment_file(2)]);
    assert_eq!(log.files.replay().expect("no damage").expect("not empty").tail(), Tail::Clean);
}

#[test]
fn scrub_names_the_damage_that_a_start_would_meet() {
    let (log, end) = log_with(&[100], 7);
    let scrub = |files: MemoryDisk| {
        let read = |path: &str, offset: u64, len: u64| {
            files.0[path]
                .get(offset as usize..(offset + len) as usize)
                .map(Bytes::copy_from_slice)
                .ok_or("too short")
        };
        let mut pass = log.layout.scrub();
        let mut steps = std::iter::from_fn(|| (!pass.is_finished()).then(|| pass.step(BLOCK_LEN, read)));
        steps.find_map(Result::err).map_or("intact".to_owned(), |damaged| damaged.to_string())
    };

    assert_eq!(scrub(changed(&log, |file| file[end + 5000] ^= 1)), "intact");
    assert!(scrub(changed(&log, |file| file[20] ^= 1)).ends_with("its header is damaged"));
    assert!(scrub(changed(&log, |file| file[end - 1] ^= 1)).ends_with("frame 2 is damaged or missing"));
    assert!(scrub(changed(&log, |file| file.truncate(end + 5000))).ends_with("too short"));
}
