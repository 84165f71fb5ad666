//! Fuzz targets for files: the log, checkpoints, and snapshots from elsewhere.
//!
//! Checksums would reject nearly all mutated files. Therefore an input for the log or for a checkpoint consists of
//! contents, for which the target computes valid checksums. The last bytes of an input then damage the finished file at
//! some positions.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_core::base::{LogIndex, Lsn, Term};
use holdfast_core::boundary::CheckpointStep;
use holdfast_core::internal::backup::{Restore, RestoreError};
use holdfast_core::internal::snapshot::{StateDecoder, StateEncoder};
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::request::Request;
use holdfast_core::storage::checkpoint::{CheckpointDecoder, CheckpointEncoder, CheckpointHeader};
use holdfast_core::storage::disk::BLOCK_LEN;
use holdfast_core::storage::wal::{
    Entry, EntryKind, Frame, FrameKind, FrameWriter, HardState, RawFrame, Replay, SegmentHeader,
};
use holdfast_net::backup::{Snapshot, SnapshotReadError};
use holdfast_net::convert;

use super::requests::{Member, bootstrap, identity};
use super::without_numbers;
use crate::transcript::{delete, grant, put, put_leased};

/// Bytes of a damage, at the end of an input: three of its position, and one that is combined with the file by XOR.
const DAMAGE_BYTES: usize = 4;

/// Splits an input into parts of `kind u8 | length u16, little-endian | bytes`. Also returns the remaining bytes.
fn parts(mut input: &[u8]) -> (Vec<(u8, &[u8])>, &[u8]) {
    let mut parts = Vec::new();
    while let [kind, low, high, rest @ ..] = input
        && let Some((bytes, rest)) = rest.split_at_checked(usize::from(u16::from_le_bytes([*low, *high])))
    {
        parts.push((*kind, bytes));
        input = rest;
    }
    (parts, input)
}

fn join(parts: impl IntoIterator<Item = (u8, Bytes)>) -> Vec<u8> {
    let mut input = Vec::new();
    for (kind, bytes) in parts {
        input.push(kind);
        input.extend(u16::try_from(bytes.len()).expect("short parts").to_le_bytes());
        input.extend(bytes);
    }
    input
}

fn damage(file: &mut [u8], hits: &[u8]) {
    for hit in hits.chunks_exact(DAMAGE_BYTES) {
        let position = u32::from_le_bytes([hit[0], hit[1], hit[2], 0]) as usize;
        if !file.is_empty() {
            file[position % file.len()] ^= hit[3];
        }
    }
}

/// Size of the log segment that is built from an input.
const SEGMENT_BYTES: usize = 256 << 10;

/// Builds a log of one segment from the input, and replays it. The lowest bit of a part's kind is that of the frame;
/// the next one begins a new append.
pub fn wal(input: &[u8]) -> String {
    let (parts, hits) = parts(input);
    let (first_lsn, chain) = (Lsn(1), 7);
    let identity = identity(&bootstrap());
    let len = SEGMENT_BYTES as u64;
    let header = SegmentHeader { identity, seq: 1, first_lsn, len, chain }.encode();
    let mut file = BytesMut::from(&header[..]);
    file.resize(BLOCK_LEN as usize, 0);
    let (mut previous, mut batch) = (chain, first_lsn.0);
    for (number, (kind, body)) in parts.iter().enumerate() {
        let lsn = first_lsn.0 + number as u64;
        if kind & 2 != 0 {
            batch = lsn;
            file.resize(file.len().next_multiple_of(BLOCK_LEN as usize), 0);
        }
        previous = seal(&mut file, (kind & 1) + 1, (lsn, batch), previous, body);
    }
    file.resize(SEGMENT_BYTES.max(file.len()), 0);
    damage(&mut file, hits);
    let mut replay = Replay::behind(LogIndex(0));
    if let Err(why) = replay.feed("wal/0000000000000001.wal", file.freeze()) {
        return without_numbers(why);
    }
    match replay.finish(Vec::new(), Vec::new()) {
        Err(why) => without_numbers(why),
        Ok(None) => "no log".to_owned(),
        Ok(Some(log)) => {
            let entries = log.after_checkpoint(LogIndex(0), Term(0)).map(|entries| entries.len().min(3));
            format!("{entries:?} of {}", parts.len().min(5))
        }
    }
}

/// Adds a frame with any body and a valid checksum. Returns the checksum.
/// Source: the format in core/src/wal/frame.rs.
fn seal(file: &mut BytesMut, kind: u8, (lsn, batch): (u64, u64), previous: u32, body: &[u8]) -> u32 {
    let start = file.len();
    file.put_u32_le(u32::try_from(body.len()).expect("short bodies"));
    file.put_u32_le(0);
    file.put_u32_le(previous);
    file.put_u32_le(u32::from(kind));
    file.put_u64_le(lsn);
    file.put_u64_le(batch);
    file.put_slice(body);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&file[start..start + 4]), &file[start + 8..]);
    file[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
    crc
}

pub fn wal_seeds() -> Vec<Vec<u8>> {
    let entry = |index, term, data: &'static [u8]| Entry {
        index: LogIndex(index),
        term: Term(term),
        kind: EntryKind::Normal,
        data: Bytes::from_static(data),
    };
    let hard =
        |term, commit| Some(HardState { term: Term(term), commit: LogIndex(commit), ..HardState::default() });
    let boot =
        Frame { kind: FrameKind::Boot { life: 5 }, hard: hard(1, 0), snapshot: None, entries: Vec::new() };
    let ready = |hard, snapshot, entries| Frame { kind: FrameKind::Ready, hard, snapshot, entries };
    let logs = [
        vec![boot.clone(), ready(hard(1, 1), None, vec![entry(1, 1, b"a"), entry(2, 1, b"")])],
        vec![
            boot.clone(),
            ready(None, None, vec![entry(1, 1, b"a"), entry(2, 1, b"b"), entry(3, 1, b"c")]),
            ready(hard(2, 2), None, vec![entry(3, 2, b"d")]),
        ],
        vec![
            boot,
            ready(hard(2, 9), Some((LogIndex(9), Term(2))), Vec::new()),
            ready(None, None, vec![entry(10, 2, b"e")]),
        ],
    ];
    logs.iter()
        .map(|frames| {
            let mut writer = FrameWriter::new(Lsn(0), 0);
            join(frames.iter().map(|frame| {
                let mut bytes = BytesMut::new();
                let lsn = Lsn(writer.last().0 + 1);
                writer.push(frame, lsn, &mut bytes);
                let raw = RawFrame::read(&bytes.freeze()).expect("our own frame");
                (raw.kind - 1 + 2, raw.body)
            }))
        })
        .collect()
}

/// Builds a checkpoint from the input, and restores the state.
pub fn checkpoint(input: &[u8]) -> String {
    let (parts, hits) = parts(input);
    let header = CheckpointHeader { identity: identity(&bootstrap()), index: LogIndex(9), term: Term(2) };
    let mut file = BytesMut::new();
    let mut writer = CheckpointEncoder::begin(&header, &mut file);
    for (kind, bytes) in parts {
        writer.record(kind % 32, bytes, &mut file);
    }
    writer.finish(&mut file);
    damage(&mut file, hits);
    let (mut reader, mut restorer) = (CheckpointDecoder::new(), StateDecoder::new(STATE_VERSION));
    let read = reader.feed(&file, &mut |record| restorer.record(record.kind, record.bytes).map_err(|e| e.0));
    match read.and_then(|()| reader.finish()) {
        Err(fault) => without_numbers(fault),
        Ok(footer) => match restorer.finish(&footer) {
            Err(error) => error.0.to_owned(),
            Ok(state) => {
                state.hash();
                format!("a state, {} users", state.auth.is_enabled())
            }
        },
    }
}

pub fn checkpoint_seeds() -> Vec<Vec<u8>> {
    let mut member = Member::new();
    let seed = |member: &Member| {
        let state = member.driver.node.state();
        let mut run = StateEncoder::begin(state, identity(&bootstrap()));
        let (mut reader, mut records) = (CheckpointDecoder::new(), Vec::new());
        while !run.is_finished() {
            let (CheckpointStep::Begin { bytes, .. }
            | CheckpointStep::Piece { bytes }
            | CheckpointStep::End { bytes }) = run.next_step(&state.kv, 1000)
            else {
                unreachable!("no checkpoint is cancelled");
            };
            let fed = reader.feed(&bytes, &mut |record| {
                records.push((record.kind, record.bytes));
                Ok(())
            });
            fed.expect("our own file");
        }
        join(records)
    };
    let mut seeds = vec![seed(&member)];
    let requests = [
        Request::Put(convert::put_request(put("a", "1"))),
        Request::Put(convert::put_request(put("b", "2"))),
        Request::LeaseGrant(holdfast_core::request::LeaseGrantRequest {
            id: holdfast_core::base::LeaseId(grant(7, 60).id),
            ttl: 60,
        }),
        Request::Put(convert::put_request(put_leased("a", 7))),
        Request::DeleteRange(convert::delete_range_request(delete("b", ""))),
    ];
    for request in requests {
        member.call(request).expect("a response").expect("the request succeeds");
    }
    seeds.push(seed(&member));
    seeds
}

/// Restores the state from the input as a snapshot.
pub fn snapshot(input: &[u8]) -> String {
    enum Stop {
        Read(SnapshotReadError),
        Restore(RestoreError),
    }
    impl From<SnapshotReadError> for Stop {
        fn from(error: SnapshotReadError) -> Stop {
            Stop::Read(error)
        }
    }
    let restored = || {
        let snapshot = Snapshot::read(input)?;
        let mut restore =
            Restore::begin(snapshot.backup().clone(), bootstrap().members()).map_err(Stop::Restore)?;
        snapshot.for_each_record::<Stop>(&mut |record| restore.record(record).map_err(Stop::Restore))?;
        Ok(restore.finish())
    };
    match restored() {
        Ok(state) => {
            state.hash();
            format!("a state of {} revisions", state.kv.revision().clamp(1, 9))
        }
        Err(Stop::Read(error)) => without_numbers(error),
        Err(Stop::Restore(error)) => error.0.to_owned(),
    }
}

/// A snapshot that was written by etcd 3.7.1.
pub fn snapshot_seeds() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../../net/etcd/src/backup/testdata/etcd-3.7.1.db").to_vec()]
}
