use bytes::{Bytes, BytesMut};

use super::files::{Checkpoints, checkpoint_file};
use super::format::{
    CheckpointDecoder, CheckpointEncoder, CheckpointHeader, CheckpointRecord, Fault, RECORD_HEADER_LEN,
};
use super::scrub::Scrub;
use crate::base::{ClusterId, LogIndex, MemberId, Term};
use crate::boundary::CheckpointStep;
use crate::disk::DiskOp;
use crate::wal::Identity;

const HEADER: CheckpointHeader = CheckpointHeader {
    identity: Identity { cluster_id: ClusterId(1), member_id: MemberId(2) },
    index: LogIndex(30),
    term: Term(4),
};

fn file() -> BytesMut {
    let mut out = BytesMut::new();
    let mut writer = CheckpointEncoder::begin(&HEADER, &mut out);
    writer.record(1, b"meta", &mut out);
    writer.record(4, b"", &mut out);
    writer.record(4, &[9; 300], &mut out);
    writer.finish(&mut out);
    out
}

/// The records of a file that is read in chunks of `chunk_len` bytes.
fn read(bytes: &[u8], chunk_len: usize) -> Result<(CheckpointHeader, Vec<CheckpointRecord>), Fault> {
    let mut reader = CheckpointDecoder::new();
    let mut records = Vec::new();
    for chunk in bytes.chunks(chunk_len) {
        reader.feed(chunk, &mut |record| {
            records.push(record);
            Ok(())
        })?;
    }
    reader.finish().map(|header| (header, records))
}

#[test]
fn file_can_be_decoded_in_chunks_of_any_length() {
    for chunk_len in [1, 7, 64, 4096] {
        let (header, records) = read(&file(), chunk_len).expect("whole");
        assert_eq!(header, HEADER);
        assert_eq!(
            records.iter().map(|r| (r.kind, r.bytes.len())).collect::<Vec<_>>(),
            [(1, 4), (4, 0), (4, 300)]
        );
    }
}

#[test]
fn every_flipped_bit_truncation_and_extension_is_detected() {
    let whole = file();
    for bit in 0..whole.len() * 8 {
        let mut flipped = whole.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(read(&flipped, 64).is_err(), "bit {bit}");
    }
    for len in 0..whole.len() {
        assert!(matches!(read(&whole[..len], 64), Err(Fault::Shortened { .. })), "truncated to {len} bytes");
    }
    let mut longer = whole.clone();
    longer.extend_from_slice(&[0]);
    assert!(matches!(read(&longer, 64), Err(Fault::TooLong { .. })));
}

#[test]
fn footer_reveals_a_missing_record() {
    let mut out = BytesMut::new();
    let mut writer = CheckpointEncoder::begin(&HEADER, &mut out);
    writer.record(1, b"meta", &mut out);
    let mark = out.len();
    writer.record(4, b"lost", &mut out);
    let end = out.len();
    writer.finish(&mut out);
    let without = [&out[..mark], &out[end..]].concat();
    assert!(matches!(read(&without, 64), Err(Fault::FooterDamaged { .. })));
}

#[test]
fn failed_checkpoint_does_not_count_as_kept() {
    let step = |index| {
        [
            CheckpointStep::Begin { index: LogIndex(index), bytes: Bytes::new() },
            CheckpointStep::End { bytes: Bytes::new() },
        ]
    };
    let mut checkpoints = Checkpoints::new(vec![LogIndex(1), LogIndex(2)], Vec::new());
    for write in step(3) {
        checkpoints.plan(write);
    }
    let file = "ckpt/0000000000000003.tmp".to_owned();
    assert_eq!(checkpoints.plan(CheckpointStep::Abort), [DiskOp::Remove { file }]);
    let [_, end] = step(4).map(|step| checkpoints.plan(step));
    let removals = [1, 3].map(|index| DiskOp::Remove { file: checkpoint_file(LogIndex(index)) });
    assert!(end.ends_with(&removals), "2 and 4 are kept, and the others may still exist: {end:?}");
    let [_, end] = step(5).map(|step| checkpoints.plan(step));
    assert_eq!(end.last(), Some(&DiskOp::Remove { file: checkpoint_file(LogIndex(2)) }));
}

#[test]
fn error_contains_the_offset_of_a_damaged_record() {
    for content in [&b"meta"[..], &[9; 300]] {
        let mut bytes = file();
        let body = bytes.windows(content.len()).position(|window| window == content).expect("a record");
        bytes[body] ^= 1;
        let offset = (body - RECORD_HEADER_LEN) as u64;
        assert_eq!(read(&bytes, 64), Err(Fault::RecordDamaged { offset }));
    }
}

/// The damage that a scrub reports in two checkpoints, of which the older one is intact. `None`: the newer one is
/// missing.
fn scrub(newer: Option<&[u8]>, chunk_bytes: u64) -> Vec<String> {
    let older = file();
    let newer_path = checkpoint_file(HEADER.index);
    let contents = |path: &str| if path == newer_path { newer } else { Some(&older[..]) };
    let checkpoints = Checkpoints::new(vec![LogIndex(20), HEADER.index], Vec::new());
    let mut scrub = Scrub::new(&checkpoints, |path| contents(path).map(|bytes| bytes.len() as u64));
    let mut reports = Vec::new();
    let mut older_bytes = 0;
    while !scrub.is_finished() {
        let result = scrub.step(chunk_bytes, |path, offset, len| {
            older_bytes += if path == newer_path { 0 } else { len };
            let bytes = &contents(path).expect("the file exists")[offset as usize..][..len as usize];
            Ok::<_, &str>(Bytes::copy_from_slice(bytes))
        });
        reports.extend(result.err().map(|damaged| damaged.to_string()));
    }
    assert_eq!(older_bytes, older.len() as u64, "the older checkpoint is read completely");
    reports
}

#[test]
fn scrub_reports_every_changed_byte_and_every_wrong_length_once() {
    for chunk_bytes in [7, 4096] {
        assert_eq!(scrub(Some(&file()), chunk_bytes), [""; 0]);
        for at in 0..file().len() {
            let mut flipped = file();
            flipped[at] ^= 4;
            for damaged in [&flipped[..], &file()[..at], &[&file()[..], &file()[..=at]].concat()] {
                let reports = scrub(Some(damaged), chunk_bytes);
                assert_eq!(reports.len(), 1, "{at}: {reports:?}");
                assert!(reports[0].starts_with("ckpt/000000000000001e.ckpt: "), "{reports:?}");
            }
        }
    }
}

#[test]
fn scrub_reports_missing_and_unreadable_files() {
    assert_eq!(scrub(None, 100), ["ckpt/000000000000001e.ckpt: the file is missing"]);
    let mut scrub = Scrub::new(&Checkpoints::new(vec![HEADER.index], Vec::new()), |_| Some(1000));
    let damaged = scrub.step(100, |_, _, _| Err("I/O error")).expect_err("the read fails");
    assert_eq!(
        damaged.to_string(),
        "ckpt/000000000000001e.ckpt: the file cannot be read at offset 0: I/O error"
    );
    assert!(scrub.is_finished());
}
