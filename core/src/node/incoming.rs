//! Receives the state from a leader. It is written to disk as a checkpoint file while it is decoded, and replaces the
//! member's own state once the log records that it starts after it.
//!
//! Order: (1) the whole file is on disk under its final name; (2) Raft accepts the snapshot; (3) the log records this
//! durably; (4) the state is replaced, and Raft's acknowledgement is sent. After a crash at any point, recovery finds
//! either the old data or the received state (`LogStart::OlderThanCheckpoint`).
//!
//! Two states may not fit into memory. So a member with much data only checks the chunks. It drops its own data after
//! (3), and then reads the file. If it dropped the data earlier, a failed transfer would leave it with a log that
//! could elect it, and without a state to lead with.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft::eraftpb::Message;

use super::checkpointing::{Checkpointing, Writing};
use super::decoding::Decoding;
use super::transfer::ALREADY_APPLIED;
use super::{Config, Turn};
use crate::base::{LogIndex, MemberId};
use crate::boundary::{CheckpointStep, Effect, Halt, Note};
use crate::checkpoint::CheckpointHeader;
use crate::conf::conf_state;
use crate::disk::round_up;
use crate::memory::MemoryAccount;
use crate::peer::{PeerMessage, SnapshotChunk};
use crate::raft::Consensus;
use crate::snapshot::StateDecoder;
use crate::state::{STATE_IS_NEWER, State};
use crate::wal::Identity;

/// Chunks that may wait for the disk or for earlier ones. The sender has no more than this in flight.
const WAITING_MAX: u64 = 8;

/// A state being received.
pub(super) struct SnapshotReceiver {
    from: MemberId,
    transfer: u64,
    index: LogIndex,
    /// Number of the next chunk to accept, and the accepted ones that have not been written yet.
    next: u64,
    waiting: VecDeque<Chunk>,
    /// Chunks that have overtaken an earlier one, by number. The sender would repeat them only after a growing pause.
    early: BTreeMap<u64, SnapshotChunk>,
    decoding: Decoding,
    load: Load,
    /// The length of the accepted chunks.
    file_bytes: u64,
    /// From the last chunk, until it is passed to Raft.
    announcement: Option<Box<Message>>,
    /// More chunks have been written that are not acknowledged yet.
    acknowledge: bool,
    /// Whether the last chunk may be written.
    pub is_approved: bool,
    /// The last step of the file has been returned; it has been completed.
    is_ending: bool,
    is_on_disk: bool,
}

struct Chunk {
    bytes: Bytes,
    is_first: bool,
    is_last: bool,
}

/// When the keys and leases of the state are decoded.
enum Load {
    /// While the chunks arrive.
    AtOnce,
    /// From the file, when the log records the snapshot.
    Later,
    /// The file is being read. `chunk`: what the program has passed for `offset`.
    Running { offset: u64, chunk: Option<Bytes> },
    /// The program has been asked for the chunk at this offset.
    Requested { offset: u64 },
}

impl SnapshotReceiver {
    fn begin(from: MemberId, chunk: &SnapshotChunk, version_max: u32) -> SnapshotReceiver {
        SnapshotReceiver {
            from,
            transfer: chunk.transfer,
            index: chunk.index,
            next: 0,
            waiting: VecDeque::new(),
            early: BTreeMap::new(),
            decoding: Decoding::new(StateDecoder::new(version_max)),
            load: Load::AtOnce,
            file_bytes: 0,
            announcement: None,
            acknowledge: false,
            is_approved: false,
            is_ending: false,
            is_on_disk: false,
        }
    }

    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// Whether the chunk with this number is still missing, and may wait.
    fn wants(&self, number: u64) -> bool {
        (self.next..self.passed_to_disk() + WAITING_MAX).contains(&number)
    }

    /// Keeps a chunk that is wanted, and accepts all that follow without a gap. Errors: see `take`.
    fn add(&mut self, chunk: SnapshotChunk, identity: Identity) -> Result<(), &'static str> {
        self.early.insert(chunk.number, chunk);
        assert!((self.waiting.len() + self.early.len()) as u64 <= WAITING_MAX, "few chunks wait");

        while let Some(chunk) = self.early.remove(&self.next) {
            self.take(chunk, identity)?;
        }
        Ok(())
    }

    /// Accepts the next chunk. Errors: it is not part of a checkpoint for this member.
    fn take(&mut self, chunk: SnapshotChunk, identity: Identity) -> Result<(), &'static str> {
        self.decoding.feed(&chunk.bytes)?;
        self.file_bytes += chunk.bytes.len() as u64;
        let is_last = chunk.last.is_some();
        self.waiting.push_back(Chunk { bytes: chunk.bytes, is_first: chunk.number == 0, is_last });
        self.next += 1;
        if let Some(announcement) = chunk.last {
            let header = self.decoding.end_file()?;
            self.check(&header, &announcement, identity)?;
            self.announcement = Some(announcement);
        }
        Ok(())
    }

    fn check(
        &self,
        header: &CheckpointHeader,
        announcement: &Message,
        identity: Identity,
    ) -> Result<(), &'static str> {
        let metadata = announcement.get_snapshot().get_metadata();
        if header.identity != identity || header.index != self.index {
            return Err("a state of another member or of another log index");
        }
        if (metadata.index, metadata.term) != (header.index.0, header.term.0) {
            return Err("the announcement describes another state");
        }
        Ok(())
    }

    /// The number of chunks to acknowledge. The last one is acknowledged only when Raft gets the announcement.
    fn acknowledged(&self) -> u64 {
        let has_all = !self.decoding.is_reading();
        self.passed_to_disk().min(self.next - u64::from(has_all))
    }

    fn passed_to_disk(&self) -> u64 {
        self.next - self.waiting.len() as u64
    }

    /// Whether a step has been returned, so that there may be a temporary file.
    pub fn has_started(&self) -> bool {
        self.passed_to_disk() > 0
    }

    /// Whether the last step of the file has been returned.
    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// The sender and the state, while all chunks have arrived and the last one is not written.
    pub fn unreviewed(&self) -> Option<(MemberId, &State)> {
        let is_due = self.announcement.is_some() && !self.is_ending;
        Some((self.from, self.decoding.state().filter(|_| is_due)?))
    }

    fn has_step(&self) -> bool {
        self.waiting.front().is_some_and(|chunk| !chunk.is_last || self.is_approved)
    }

    /// The next step in writing the file.
    pub fn next_step(&mut self) -> Option<CheckpointStep> {
        if !self.has_step() {
            return None;
        }
        let Chunk { bytes, is_first, is_last } = self.waiting.pop_front()?;
        self.is_ending = is_last;
        Some(match (is_first, is_last) {
            (true, _) => CheckpointStep::Begin { index: self.index, bytes },
            (false, false) => CheckpointStep::Piece { bytes },
            (false, true) => CheckpointStep::End { bytes },
        })
    }

    /// The disk has completed the last step. Returns true if the file is finished.
    pub fn on_written(&mut self) -> bool {
        self.acknowledge = true;
        self.is_on_disk = self.is_ending;
        self.is_on_disk
    }

    /// Whether another turn would make progress without a new input.
    pub fn has_work(&self) -> bool {
        self.has_step()
            || matches!(self.load, Load::Running { .. })
            || matches!(self.decoding, Decoding::Attaching(_))
    }

    /// Whether chunks are missing that may never come, since the member has got as far by other means.
    pub fn is_overtaken(&self, applied: LogIndex) -> bool {
        self.decoding.is_reading() && self.index <= applied
    }

    /// Whether the state is being read from the file.
    pub fn is_loading(&self) -> bool {
        matches!(self.load, Load::Running { .. } | Load::Requested { .. })
    }

    pub fn add_memory(&self, account: &mut MemoryAccount) {
        account.snapshot_bytes += self.decoding.allocated_bytes();
        account.transfer_bytes += self.waiting.iter().map(|chunk| chunk.bytes.len() as u64).sum::<u64>();
        account.transfer_bytes += self.early.values().map(|chunk| chunk.bytes.len() as u64).sum::<u64>();
    }

    /// Begins to read the file, if its data has been left out. Returns whether it does.
    pub fn begin_load(&mut self, version_max: u32) -> bool {
        let is_due = matches!(self.load, Load::Later);
        if is_due {
            self.decoding = Decoding::new(StateDecoder::new(version_max));
            self.load = Load::Running { offset: 0, chunk: None };
        }
        is_due
    }

    /// The program has read the requested chunk of the file.
    pub fn on_read(&mut self, bytes: Bytes) {
        let Load::Requested { offset } = self.load else { unreachable!("a chunk that was not requested") };
        self.load = Load::Running { offset, chunk: Some(bytes) };
    }

    /// Decodes the chunk that was read, and requests the next one. Errors: the file is not what was written.
    pub fn continue_load(&mut self, chunk_bytes_max: usize) -> Result<Option<Effect>, &'static str> {
        let Load::Running { offset, chunk } = &mut self.load else { return Ok(None) };
        if let Some(bytes) = chunk.take() {
            if bytes.is_empty() {
                return Err("the file is too short");
            }
            self.decoding.feed(&bytes)?;
            *offset += bytes.len() as u64;
            if *offset >= self.file_bytes {
                self.decoding.end_file()?;
            }
        }

        let offset = *offset;
        let len = self.file_bytes.saturating_sub(offset).min(round_up(chunk_bytes_max.max(1) as u64));
        if len == 0 {
            return Ok(None);
        }
        self.load = Load::Requested { offset };
        Ok(Some(Effect::ReadCheckpoint { index: self.index, offset, len }))
    }

    /// Whether the file is on disk and the state is decoded, and Raft does not know yet.
    fn is_complete(&self) -> bool {
        self.announcement.is_some() && self.is_on_disk && matches!(self.decoding, Decoding::Complete(_))
    }
}

impl Checkpointing {
    /// Handles a chunk of a snapshot.
    pub fn on_chunk(
        &mut self,
        turn: &mut Turn<'_>,
        from: MemberId,
        chunk: SnapshotChunk,
        config: &Config,
        state: &State,
    ) {
        let ack = |next| Effect::Send {
            to: from,
            message: PeerMessage::SnapshotAck { transfer: chunk.transfer, next },
        };
        let newest = self.incoming().map_or(0, |incoming| incoming.transfer);
        if chunk.number == 0 && chunk.transfer > newest {
            if chunk.index <= state.applied {
                return turn.effects.push(ack(ALREADY_APPLIED));
            }
            // A checkpoint that is about to finish is not aborted. The sender repeats the chunk.
            if self.is_ending() {
                return;
            }
            turn.note(Note::SnapshotReceiving { from, index: chunk.index });
            self.begin_incoming(SnapshotReceiver::begin(from, &chunk, config.state_version_max));
            self.avoid_two_states(config, state);
        }
        let identity = config.identity;
        let is_current =
            |incoming: &&mut SnapshotReceiver| incoming.transfer == chunk.transfer && incoming.from == from;
        let Some(incoming) = self.incoming().filter(is_current) else {
            return turn.effects.push(ack(0));
        };
        if !incoming.wants(chunk.number) {
            return turn.effects.push(ack(incoming.acknowledged()));
        }
        if let Err(what) = incoming.add(chunk, identity) {
            self.drop_incoming();
            if what == STATE_IS_NEWER {
                return turn.halt(Halt::NewerState);
            }
            turn.note(Note::PeerRefused { from, what });
        }
    }

    /// Stops decoding a snapshot if this member has much data. It can still receive entries during a transfer, so this
    /// is decided in every turn.
    pub fn avoid_two_states(&mut self, config: &Config, state: &State) {
        if self.may_read
            && let Some(incoming) = self.incoming()
            && matches!(incoming.load, Load::AtOnce)
            && state.memory().used_bytes() > config.limits.checkpoint_piece_bytes_max as u64
        {
            incoming.decoding.drop_data();
            incoming.load = Load::Later;
        }
    }

    /// Continues to receive a state: attaches keys to leases, acknowledges chunks, and passes the finished snapshot to
    /// Raft.
    pub fn receive(&mut self, turn: &mut Turn<'_>, consensus: &mut Consensus, work: &mut u32) {
        let Writing::Incoming(incoming) = &mut self.writing else { return };
        incoming.decoding.step(work);
        if incoming.is_complete() {
            return self.announce(turn, consensus);
        }
        if incoming.acknowledge && !incoming.is_on_disk {
            incoming.acknowledge = false;
            let next = incoming.acknowledged();
            let message = PeerMessage::SnapshotAck { transfer: incoming.transfer, next };
            turn.send(incoming.from, message);
        }
    }

    /// The file and the state are complete. Raft decides whether they replace the log.
    fn announce(&mut self, turn: &mut Turn<'_>, consensus: &mut Consensus) {
        let Writing::Incoming(mut incoming) = std::mem::replace(&mut self.writing, Writing::Nothing) else {
            unreachable!("called only while a snapshot is received")
        };
        let announcement = incoming.announcement.take().expect("the last chunk contained it");
        let message = PeerMessage::SnapshotAck { transfer: incoming.transfer, next: incoming.next };
        turn.send(incoming.from, message);
        let Decoding::Complete(state) = &incoming.decoding else {
            unreachable!("the caller has checked the stage")
        };
        // If the log has caught up meanwhile, or the message is invalid, the file stays as an additional checkpoint.
        match consensus.step_snapshot(
            incoming.from,
            *announcement,
            &conf_state(&state.members),
            &state.lineage,
        ) {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => return turn.note(Note::PeerRefused { from: incoming.from, what: error.what() }),
        }
        self.writing = Writing::Incoming(incoming);
    }

    /// Takes the received state, once the log durably records that it starts after it.
    pub fn take_installed(&mut self, consensus: &mut Consensus) -> Option<Box<State>> {
        self.incoming().filter(|incoming| matches!(incoming.decoding, Decoding::Complete(_)))?;
        let (index, term) = consensus.take_installed()?;
        let Writing::Incoming(incoming) = std::mem::replace(&mut self.writing, Writing::Nothing) else {
            unreachable!("Raft only accepts snapshots that are complete here")
        };
        let Decoding::Complete(state) = incoming.decoding else { unreachable!("checked above") };
        assert_eq!((state.applied, state.applied_term), (index, term), "the announced state");
        Some(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ClusterId;
    use crate::state::STATE_VERSION;

    #[test]
    fn chunk_is_acknowledged_when_it_was_passed_to_the_disk() {
        let identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(2) };
        let chunk = |number| SnapshotChunk {
            transfer: 1,
            number,
            index: LogIndex(9),
            bytes: Bytes::new(),
            last: None,
        };
        let mut incoming = SnapshotReceiver::begin(MemberId(3), &chunk(0), STATE_VERSION);
        for number in 0..2 {
            incoming.take(chunk(number), identity).expect("the chunk is valid");
        }
        assert_eq!((incoming.has_started(), incoming.acknowledged()), (false, 0));
        assert!(matches!(incoming.next_step(), Some(CheckpointStep::Begin { index: LogIndex(9), .. })));
        assert_eq!((incoming.has_started(), incoming.acknowledged()), (true, 1));
        assert!(!incoming.on_written(), "the file is not finished");
        assert!(matches!(incoming.next_step(), Some(CheckpointStep::Piece { .. })));
        assert_eq!((incoming.has_work(), incoming.acknowledged()), (false, 2));
    }
}
