//! Recovery: directories that are refused, and the results for others.

mod accidents;

use bytes::BytesMut;

use super::*;
use crate::base::{ClusterId, Lsn, MemberId};
use crate::boundary::CheckpointStep;
use crate::command::{Action, Command, CommandHeader, RequestId};
use crate::conf::{ConfChangeKind, ConfCommand};
use crate::disk::{BLOCK_LEN, DiskOp};
use crate::memory_disk::MemoryDisk;
use crate::request::PutRequest;
use crate::snapshot::StateEncoder;
use crate::state::STATE_VERSION;
use crate::wal::{Entry, EntryKind, Frame, FrameKind, FrameWriter, HardState};

const IDENTITY: Identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(2) };
const CONFIG: LayoutConfig =
    LayoutConfig { first_segment_bytes: 16 << 10, segment_bytes: 16 << 10, spares_max: 0 };

/// A directory whose log contains one entry, with this index.
fn directory(index: u64) -> MemoryDisk {
    let data = Bytes::from(vec![7; 100]);
    let entry = Entry { index: LogIndex(index), term: Term(1), kind: EntryKind::Normal, data };
    let frame = Frame { kind: FrameKind::Ready, hard: None, snapshot: None, entries: vec![entry] };
    let mut frames = BytesMut::new();
    FrameWriter::new(Lsn(0), 0).push(&frame, Lsn(1), &mut frames);
    let mut disk = MemoryDisk::default();
    disk.perform(layout(IDENTITY, CONFIG, None).append(&frames.freeze(), Lsn(1)));
    disk
}

fn checkpoint_of(state: &State) -> Vec<u8> {
    let mut encoder = StateEncoder::begin(state, IDENTITY);
    let mut bytes = Vec::new();
    while !encoder.is_finished() {
        match encoder.next_step(&state.kv, 1 << 20) {
            CheckpointStep::Begin { bytes: part, .. }
            | CheckpointStep::Piece { bytes: part }
            | CheckpointStep::End { bytes: part } => bytes.extend_from_slice(&part),
            CheckpointStep::Abort => unreachable!("nothing cancels it"),
        }
    }
    bytes
}

fn refusal(disk: &MemoryDisk) -> String {
    disk.recover().err().expect("the directory is refused").to_string()
}

#[test]
fn errors_contain_the_file_and_the_reason() {
    let mut disk = MemoryDisk::default();
    disk.0.insert("ckpt/000000000000001e.ckpt".to_owned(), vec![0; 99]);
    assert_eq!(refusal(&disk), "ckpt/000000000000001e.ckpt exists, but there is no log");
}

#[test]
fn damaged_checkpoint_is_skipped_if_the_log_is_complete() {
    let checkpoint = "ckpt/000000000000001e.ckpt";
    let with_damage = |index| {
        let mut disk = directory(index);
        disk.0.insert(checkpoint.to_owned(), vec![0; 99]);
        disk
    };
    let Recovered { found, mut checkpoints } = with_damage(1).recover().expect("the log is complete");
    let found = found.expect("there is a log");
    assert!(found.checkpoint.is_none() && !found.is_bare());
    assert_eq!(found.skipped, [(checkpoint.to_owned(), Fault::Foreign)]);
    for (index, removed) in [(40, vec![checkpoint]), (50, vec![])] {
        checkpoints.plan(CheckpointStep::Begin { index: LogIndex(index), bytes: Bytes::new() });
        let end = checkpoints.plan(CheckpointStep::End { bytes: Bytes::new() });
        let files =
            end.iter().filter_map(|op| if let DiskOp::Remove { file } = op { Some(file) } else { None });
        assert_eq!(Vec::from_iter(files), removed, "the damaged one is removed, and does not count as kept");
    }
    assert_eq!(
        refusal(&with_damage(2)),
        format!(
            "{checkpoint}: not a checkpoint of this program (no magic); no other checkpoint is valid, and the log \
             starts after it"
        )
    );
}

#[test]
fn incomplete_write_at_the_end_of_the_log_is_reported() {
    let mut disk = directory(1);
    assert_eq!(disk.recover().expect("whole").found.expect("there is a log").dropped(), None);
    let (file, bytes) = disk.0.iter_mut().next().expect("a segment");
    let file = file.clone();
    let data = bytes.iter().rposition(|byte| *byte == 7).expect("written");
    bytes[data] = 8;
    let found =
        disk.recover().expect("the damaged append was not acknowledged").found.expect("there is a log");
    assert_eq!(found.dropped(), Some(&DroppedFrame { file, offset: 4096, lsn: Lsn(1) }));
    assert!(found.is_bare());
}

#[test]
fn incomplete_files_are_removed() {
    let mut disk = directory(1);
    for file in ["wal/0000000000000002.tmp", "ckpt/0000000000000009.tmp"] {
        disk.0.insert(file.to_owned(), Vec::new());
    }
    let Recovered { found, mut checkpoints } = disk.recover().expect("whole");
    let mut log = layout(IDENTITY, CONFIG, found.as_ref());
    disk.perform([log.clean_up(), checkpoints.clean_up()].concat());
    assert_eq!(disk.0.keys().collect::<Vec<_>>(), ["wal/0000000000000001.wal"]);
}

/// An older checkpoint must not replace the state of a later release, even if the end of its file is damaged.
#[test]
fn checkpoint_of_a_later_release_is_refused_even_if_damage_follows() {
    let state = State { version: STATE_VERSION + 1, ..State::new() };
    let mut bytes = checkpoint_of(&state);
    *bytes.last_mut().expect("not empty") ^= 1;
    let mut disk = directory(1);
    let checkpoint = "ckpt/0000000000000001.ckpt";
    disk.0.insert(checkpoint.to_owned(), bytes);
    assert_eq!(refusal(&disk), format!("{checkpoint}: {STATE_IS_NEWER}"));
}

/// The entry of a put with a key of its own.
fn put(index: u64) -> (EntryKind, Bytes) {
    let id = RequestId { member: IDENTITY.member_id, epoch: 1, counter: index };
    let action = Action::Put(PutRequest { key: format!("key {index}").into(), ..PutRequest::default() });
    (EntryKind::Normal, Command { header: CommandHeader { id, ..CommandHeader::default() }, action }.encode())
}

/// A directory with 20 entries in a block each, of which at most `commit_max` are committed.
fn long_log(commit_max: u64, entry_at: impl Fn(u64) -> (EntryKind, Bytes)) -> MemoryDisk {
    let mut disk = MemoryDisk::default();
    let mut layout = layout(IDENTITY, CONFIG, None);
    let mut writer = FrameWriter::new(Lsn(0), 0);
    for index in 1..=20 {
        let (kind, data) = entry_at(index);
        let entries = vec![Entry { index: LogIndex(index), term: Term(1), kind, data }];
        let commit = LogIndex(commit_max.min(index - 1));
        let hard = Some(HardState { term: Term(1), vote: MemberId(0), commit });
        let mut frames = BytesMut::new();
        writer.push(
            &Frame { kind: FrameKind::Ready, hard, snapshot: None, entries },
            Lsn(index),
            &mut frames,
        );
        disk.perform(layout.append(&frames.freeze(), Lsn(index)));
    }
    disk
}

/// Limits with which files are read block by block.
fn with_tail(blocks: u64) -> Limits {
    Limits { log_tail_bytes_max: blocks * BLOCK_LEN, checkpoint_piece_bytes_max: 1, ..Limits::default() }
}

/// The last entry that recovery applies, and the first one that it keeps, with a tail of `tail_blocks`.
fn applied_and_kept(disk: &MemoryDisk, tail_blocks: u64) -> (u64, u64) {
    let mut source = ReadWith(|path: &str, offset, len| disk.read(path, offset, len));
    let recovered =
        Recovered::read_and_apply(&disk.list(), STATE_VERSION, &with_tail(tail_blocks), &mut source);
    let found = recovered.expect("whole").found.expect("there is a log");
    assert_eq!(found.checkpoint_index(), LogIndex(0), "the state is not on the disk");
    let state = found.checkpoint.map_or_else(State::new, |(state, ..)| state);
    assert_eq!(state.kv.live_keys(), state.applied.0);
    let first = found.log.entries[0].index.0;
    assert!(found.log.entries.iter().map(|entry| entry.index.0).eq(first..=20));
    (state.applied.0, first)
}

#[test]
fn committed_entries_of_a_long_log_are_applied_and_its_tail_is_kept() {
    assert_eq!(applied_and_kept(&long_log(20, put), 5), (19, 15));
    assert_eq!(applied_and_kept(&long_log(9, put), 5), (9, 10));
    assert_eq!(applied_and_kept(&long_log(20, put), 20), (0, 1));
}

#[test]
fn unknown_command_and_own_removal_are_left_to_the_node() {
    let change = ConfChangeKind::Remove(IDENTITY.member_id);
    let removal = ConfCommand { header: CommandHeader::default(), change }.encode();
    for entry in [(EntryKind::Normal, Bytes::from_static(&[255; 100])), (EntryKind::Conf, removal)] {
        let disk = long_log(20, |index| if index == 7 { entry.clone() } else { put(index) });
        assert_eq!(applied_and_kept(&disk, 5), (6, 7));
    }
}

/// If the log after the checkpoint cannot be read, recovery tries the whole log. The state may have advanced by then.
#[test]
fn applied_entries_keep_their_data_when_the_log_is_read_again() {
    let mut disk = long_log(20, put);
    let state = State { applied: LogIndex(5), applied_term: Term(1), ..State::new() };
    disk.0.insert("ckpt/0000000000000005.ckpt".to_owned(), checkpoint_of(&state));
    let mut has_failed = false;
    let mut source = ReadWith(|path: &str, offset, len| {
        let is_last_entry = path == "wal/0000000000000007.wal" && offset == 2 * BLOCK_LEN;
        if is_last_entry && !std::mem::replace(&mut has_failed, true) {
            return Err("a single read fails".to_owned());
        }
        disk.read(path, offset, len)
    });
    let recovered = Recovered::read_and_apply(&disk.list(), STATE_VERSION, &with_tail(5), &mut source);
    let found = recovered.expect("the second attempt succeeds").found.expect("there is a log");
    let (state, index, _) = found.checkpoint.expect("there is a checkpoint");
    assert_eq!(
        (has_failed, index, state.applied, state.kv.live_keys()),
        (true, LogIndex(5), LogIndex(19), 14)
    );
    assert!(found.log.entries.into_iter().map(|entry| entry.data).eq((15..=20).map(|index| put(index).1)));
}
