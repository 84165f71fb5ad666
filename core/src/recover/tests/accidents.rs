//! Directories whose files were removed, renamed, replaced or added.

use super::*;
use crate::members::Bootstrap;
use crate::wal::frame::epoch_of;
use crate::wal::segment::segment_file;
use crate::wal::watermark;

/// Appends a boot record and `entry_count` entries, in a block each, and writes the watermark. Returns the epoch.
fn run(disk: &mut MemoryDisk, boot_nonce: u64, entry_count: u64) -> u64 {
    let found = disk.recover().expect("whole").found;
    let mut writer = found.as_ref().map_or(FrameWriter::new(Lsn(0), 0), |found| found.log.writer);
    let last = found.as_ref().map_or(0, |found| found.log.entries.len() as u64);
    let mut layout = layout(IDENTITY, CONFIG, found.as_ref());
    let epoch = epoch_of(Lsn(writer.last().0 + 1), boot_nonce);
    let entry = |index| {
        let (kind, data) = put(index);
        (FrameKind::Ready, vec![Entry { index: LogIndex(index), term: Term(1), kind, data }])
    };
    let boot = (FrameKind::Boot { life: boot_nonce }, Vec::new());
    for (kind, entries) in [boot].into_iter().chain((last + 1..=last + entry_count).map(entry)) {
        let mut frames = BytesMut::new();
        let batch = Lsn(writer.last().0 + 1);
        writer.push(&Frame { kind, hard: None, snapshot: None, entries }, batch, &mut frames);
        disk.perform(layout.append(&frames.freeze(), batch));
    }
    disk.perform(layout.watermark([epoch, 0]).expect("there is an append").plan());
    epoch
}

/// A directory after one run, and the epoch of that run.
fn after_run(boot_nonce: u64, entry_count: u64) -> (MemoryDisk, u64) {
    let mut disk = MemoryDisk::default();
    let epoch = run(&mut disk, boot_nonce, entry_count);
    (disk, epoch)
}

/// Checks the log of `disk` against the watermark of `marked`.
fn check(disk: &MemoryDisk, marked: &MemoryDisk, served_epoch: Option<u64>) -> Result<(), Loss> {
    let found = disk.recover().expect("the log is intact").found;
    let earlier = EarlierRuns::new(marked.0.get(watermark::FILE).map(Vec::as_slice), served_epoch);
    let mut source = ReadWith(|path: &str, offset, len| disk.read(path, offset, len));
    check_not_older(found.as_ref(), earlier, &mut source)
}

#[test]
fn log_must_reach_the_watermark_with_the_same_frames() {
    let (older, _) = after_run(1, 1);
    let mut newer = older.clone();
    run(&mut newer, 2, 4);
    assert_eq!(check(&newer, &newer, None), Ok(()));
    assert_eq!(check(&newer, &older, None), Ok(()), "a watermark may be late");
    let file = Some(segment_file(3));
    assert_eq!(check(&older, &newer, None), Err(Loss::OlderLog { last: Lsn(2), reached: Lsn(7), file }));
    assert_eq!(check(&MemoryDisk::default(), &older, None), Err(Loss::NoLog));
    assert_eq!(check(&after_run(3, 9).0, &older, None), Err(Loss::OtherHistory));
    newer.0.remove(&segment_file(1));
    assert_eq!(check(&newer, &older, None), Ok(()), "the segment of the watermark was reclaimed");
}

#[test]
fn damaged_watermark_only_requires_a_log() {
    let (older, _) = after_run(1, 1);
    let (newer, _) = after_run(1, 2);
    for position in 0..watermark::LEN as usize {
        let mut flipped = newer.clone();
        let mut truncated = newer.clone();
        flipped.0.get_mut(watermark::FILE).expect("written")[position] ^= 1;
        truncated.0.get_mut(watermark::FILE).expect("written").truncate(position);
        for damaged in [flipped, truncated] {
            assert_eq!(check(&older, &damaged, None), Ok(()));
            assert_eq!(check(&MemoryDisk::default(), &damaged, None), Err(Loss::NoLog));
        }
    }
}

#[test]
fn log_must_contain_the_last_run_that_served() {
    let unmarked = MemoryDisk::default();
    let (older, first) = after_run(1, 1);
    let mut newer = older.clone();
    let second = run(&mut newer, 2, 4);
    assert_eq!(check(&unmarked, &unmarked, None), Ok(()));
    assert_eq!(check(&unmarked, &unmarked, Some(first)), Err(Loss::NoLog));
    assert_eq!(check(&newer, &unmarked, Some(first)), Ok(()));
    let loss = Loss::OlderLog { last: Lsn(2), reached: Lsn(3), file: None };
    assert_eq!(check(&older, &unmarked, Some(second)), Err(loss));
    assert_eq!(check(&after_run(3, 9).0, &unmarked, Some(first)), Err(Loss::OtherHistory));
    newer.0.remove(&segment_file(1));
    assert_eq!(check(&newer, &unmarked, Some(first)), Ok(()), "the boot record was reclaimed");
}

/// An upgrade is rolled back: the old files are copied back, the watermark stays, and the old release continues.
#[test]
fn watermark_is_ignored_after_a_run_that_did_not_write_it() {
    let (mut rolled_back, _) = after_run(1, 1);
    let mut upgraded = rolled_back.clone();
    let upgraded_epoch = run(&mut upgraded, 2, 4);
    let epoch = run(&mut rolled_back, 3, 1);
    assert_eq!(check(&rolled_back, &upgraded, Some(epoch)), Ok(()));
    assert!(check(&rolled_back, &upgraded, Some(upgraded_epoch)).is_err());
}

#[test]
fn log_may_end_before_a_checkpoint_only_if_another_member_can_have_sent_it() {
    let (mut disk, _) = after_run(1, 2);
    let members = vec![("m".to_owned(), vec!["http://m:2380".to_owned()])];
    let member = Bootstrap { token: String::new(), members, name: "m".to_owned() }.members().remove(0);
    let mut state = State { applied: LogIndex(5), applied_term: Term(1), ..State::new() };
    let loss = Loss::NewerCheckpoint { last: LogIndex(2), checkpoint: LogIndex(5) };
    for (id, expected) in [(IDENTITY.member_id, Err(loss)), (MemberId(3), Ok(()))] {
        state.members.insert(crate::request::Member { id, ..member.clone() });
        disk.0.insert("ckpt/0000000000000005.ckpt".to_owned(), checkpoint_of(&state));
        assert_eq!(check(&disk, &disk, None), expected);
    }
}

#[test]
fn log_without_entries_does_not_replace_a_damaged_checkpoint() {
    let mut disk = MemoryDisk::default();
    disk.perform(layout(IDENTITY, CONFIG, None).begin());
    disk.0.insert("ckpt/0000000000000005.ckpt".to_owned(), vec![0; 99]);
    assert!(matches!(disk.recover(), Err(RecoverError::Checkpoint { .. })));
}

#[test]
fn stray_files_are_ignored_and_kept() {
    let (mut disk, _) = after_run(1, 4);
    for name in ["wal/notes.tmp", "wal/x.wal.bak", "wal/+000000000000003.wal", "ckpt/a.tmp", "notes.txt"] {
        disk.0.insert(name.to_owned(), vec![1; 5000]);
    }
    for seq in [1, 2] {
        disk.0.insert(format!("wal/copy-{seq}"), disk.0[&segment_file(seq)].clone());
    }
    let Recovered { found, mut checkpoints } = disk.recover().expect("whole");
    assert_eq!(found.as_ref().expect("there is a log").log.entries.len(), 4);
    assert_eq!([layout(IDENTITY, CONFIG, found.as_ref()).clean_up(), checkpoints.clean_up()].concat(), []);
}

#[test]
fn stray_file_with_the_end_of_the_log_is_refused() {
    let segment = |entry_count, seq| after_run(1, entry_count).0.0[&segment_file(seq)].clone();
    let cases = [
        (MemoryDisk::default(), "wal/saved", segment(1, 1)),
        (after_run(1, 2).0, "wal/saved", segment(3, 2)),
        (after_run(1, 1).0, "wal/0000000000000001.wal.bak", segment(2, 1)),
        (after_run(1, 2).0, "wal/0000000000000002.wal.gz", b"compressed".to_vec()),
    ];
    for (mut disk, name, bytes) in cases {
        disk.0.insert(name.to_owned(), bytes);
        assert_eq!(refusal(&disk), format!("{name} seems to be a renamed segment with the end of the log"));
    }
}
