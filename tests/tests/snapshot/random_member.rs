//! The directory of a member after a random history, with the keys that it had at each revision.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use holdfast_core::base::{ClusterId, LogIndex, Lsn, MemberId, Term};
use holdfast_core::internal::apply::Applier;
use holdfast_core::internal::command::{Action, Command, CommandHeader, RequestId};
use holdfast_core::internal::conf::ConfCommand;
use holdfast_core::internal::snapshot::StateEncoder;
use holdfast_core::internal::state::{STATE_VERSION, State};
use holdfast_core::request::{Member, PutRequest};
use holdfast_core::storage::checkpoint::Checkpoints;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::wal::{
    Entry, EntryKind, Frame, FrameKind, FrameWriter, HardState, Identity, Layout, LayoutConfig, LogResume,
};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

pub const LAYOUT: LayoutConfig =
    LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 128 << 10, spares_max: 2 };
const IDENTITY: Identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(1) };

pub type Keys = BTreeMap<Bytes, Bytes>;

/// A frame in the log.
pub struct Written {
    pub file: PathBuf,
    pub bytes: Range<u64>,
    /// The revision of all entries before the frame that the cluster has not discarded.
    pub revision_before: i64,
}

pub struct RandomMember {
    pub directory: PathBuf,
    /// The keys at revision 1, 2 and so on.
    pub revisions: Vec<Keys>,
    pub frames: Vec<Written>,
    /// The checkpoints that were ever written: the file, the revision, and the last frame before it.
    pub checkpoints: Vec<(PathBuf, i64, Lsn)>,
    rng: ChaCha8Rng,
    /// All entries except for those that the cluster discards.
    state: State,
    term: Term,
    layout: Layout,
    writer: FrameWriter,
    checkpoint_files: Checkpoints,
}

impl RandomMember {
    /// Writes 100 turns of a member. With other voters, leaders replace entries and send snapshots.
    pub fn write(directory: &Path, seed: u64, voters: u64, checkpoint_turns: &[u32]) -> RandomMember {
        for name in ["wal", "ckpt"] {
            fs::create_dir_all(directory.join(name)).expect("scratch is writable");
        }
        let mut member = RandomMember {
            directory: directory.to_path_buf(),
            revisions: vec![Keys::new()],
            frames: Vec::new(),
            checkpoints: Vec::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            state: State::new(),
            term: Term(1),
            layout: Layout::new(IDENTITY, LAYOUT, LogResume::default()),
            writer: FrameWriter::new(Lsn(0), 0),
            checkpoint_files: Checkpoints::default(),
        };
        let added = |id| {
            ConfCommand::bootstrap(Member {
                id: MemberId(id),
                peer_urls: vec![format!("http://m{id}:1")],
                ..Member::default()
            })
            .encode()
        };
        let entry = |id| Entry { index: LogIndex(id), term: Term(1), kind: EntryKind::Conf, data: added(id) };
        let entries: Vec<Entry> = (1..=voters).map(entry).collect();
        entries.iter().for_each(|entry| member.apply(entry));
        member.append(LogIndex(voters), None, entries, 1);
        for turn in 0..100 {
            if voters > 1 && member.rng.random_ratio(1, 8) {
                member.append_discarded();
            }
            member.append_writes();
            if checkpoint_turns.contains(&turn) {
                let is_received = voters > 1 && member.rng.random();
                member.write_checkpoint(is_received);
            }
        }
        member
    }

    pub fn revision(&self) -> i64 {
        self.revisions.len() as i64
    }

    fn entry(&self, index: u64, action: Action) -> Entry {
        let id = RequestId { member: MemberId(1), epoch: 1, counter: index };
        let data = Command { header: CommandHeader { id, ..CommandHeader::default() }, action }.encode();
        Entry { index: LogIndex(index), term: self.term, kind: EntryKind::Normal, data }
    }

    /// Applies the next entry that the cluster commits: a put, or sometimes a compaction.
    fn next_entry(&mut self) -> Entry {
        let action = if self.revision() > 30 && self.rng.random_ratio(1, 50) {
            Action::Compact { revision: self.revision() / 4 }
        } else {
            let key = Bytes::from(format!("k{}", self.rng.random_range(0..20)));
            let value = Bytes::from(format!("{} ", self.revision()).repeat(self.rng.random_range(1..900)));
            let mut keys = self.revisions.last().expect("revision 1 exists").clone();
            keys.insert(key.clone(), value.clone());
            self.revisions.push(keys);
            Action::Put(PutRequest { key, value, ..PutRequest::default() })
        };
        let entry = self.entry(self.state.applied.0 + 1, action);
        self.apply(&entry);
        entry
    }

    fn apply(&mut self, entry: &Entry) {
        let mut next = VecDeque::from([entry.clone().into()]);
        let applied = Applier::new(STATE_VERSION).step(&mut self.state, &mut next, &mut 1_000);
        assert!(matches!(applied, Ok(Some(_))), "{applied:?}");
    }

    /// Appends up to two entries. Like a real frame, this one records only the commit of earlier entries.
    fn append_writes(&mut self) {
        let (commit, revision) = (self.state.applied, self.revision());
        let count = self.rng.random_range(0..=2);
        self.term.0 += u64::from(count == 0);
        let entries = (0..count).map(|_| self.next_entry()).collect();
        self.append(commit, None, entries, revision);
    }

    /// Appends entries that the next leader replaces.
    fn append_discarded(&mut self) {
        let commit = self.state.applied;
        let put = Action::Put(PutRequest { key: "discarded".into(), ..PutRequest::default() });
        let entries =
            (1..=self.rng.random_range(1..4)).map(|n| self.entry(commit.0 + n, put.clone())).collect();
        self.append(commit, None, entries, self.revision());
        self.term.0 += 1;
        let revision = self.revision();
        let entries = vec![self.next_entry()];
        self.append(commit, None, entries, revision);
    }

    fn append(
        &mut self,
        commit: LogIndex,
        snapshot: Option<(LogIndex, Term)>,
        entries: Vec<Entry>,
        revision_before: i64,
    ) {
        let hard = Some(HardState { term: self.term, vote: MemberId(0), commit });
        let (mut bytes, batch) = (BytesMut::new(), Lsn(self.writer.last().0 + 1));
        self.writer.push(&Frame { kind: FrameKind::Ready, hard, snapshot, entries }, batch, &mut bytes);
        let len = bytes.len() as u64;
        let ops = self.layout.append(&bytes.freeze(), batch);
        let [.., DiskOp::Write { file, offset, .. }, _] = &ops[..] else {
            panic!("an append ends with a write and a flush")
        };
        self.frames.push(Written {
            file: self.directory.join(file),
            bytes: *offset..offset + len,
            revision_before,
        });
        self.perform(ops);
        if let Some(ops) = self.layout.prepare() {
            self.perform(ops);
            self.layout.prepared(true);
        }
    }

    /// `is_received`: the checkpoint comes from a leader, and has entries that are not in the log.
    fn write_checkpoint(&mut self, is_received: bool) {
        let revision_before = self.revision();
        for _ in 0..if is_received { 5 } else { 0 } {
            self.next_entry();
        }
        let mut encoder = StateEncoder::begin(&self.state, IDENTITY);
        while !encoder.is_finished() {
            let ops = self.checkpoint_files.plan(encoder.next_step(&self.state.kv, 1 << 20));
            self.perform(ops);
        }
        let marker = (self.state.applied, self.state.applied_term);
        self.append(marker.0, is_received.then_some(marker), Vec::new(), revision_before);
        if let Some((.., through)) = self.checkpoints.last() {
            let ops = self.layout.reclaim(*through);
            self.perform(ops);
        }
        let file = self.directory.join(holdfast_core::storage::checkpoint::files::checkpoint_file(marker.0));
        self.checkpoints.push((file, self.revision(), self.writer.last()));
    }

    fn perform(&self, ops: Vec<DiskOp>) {
        let path = |file: String| self.directory.join(file);
        for op in ops {
            let result = match op {
                DiskOp::Create { file, head, len } => {
                    fs::write(path(file), [&head[..], &vec![0; len as usize - head.len()]].concat())
                }
                DiskOp::Write { file, offset, bytes } => fs::File::options()
                    .write(true)
                    .open(path(file))
                    .and_then(|file| file.write_all_at(&bytes, offset)),
                DiskOp::Rename { from, to } => fs::rename(path(from), path(to)),
                DiskOp::Remove { file } => fs::remove_file(path(file)),
                DiskOp::Sync { .. } | DiskOp::SyncDir { .. } => Ok(()),
            };
            result.expect("scratch is writable");
        }
    }
}
