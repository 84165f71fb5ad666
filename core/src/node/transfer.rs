//! Sends the state to members whose log ends before the first entry that the leader still has.
//!
//! raft-rs reports such a member and waits. The member then receives a checkpoint file, made from the state at a fixed
//! revision, in numbered chunks. Only a few are in flight at a time, and the last one contains Raft's announcement. An
//! unacknowledged chunk is sent again. If the receiver has no such transfer, or is silent for too long, the transfer
//! ends, and raft-rs starts another one.
//!
//! Chunks and acknowledgements are messages of the core, so that the simulator can lose, repeat and interrupt them.
//!
//! Source: Raft thesis §5.4; etcd 3.7.4 `server/etcdserver/api/rafthttp/snapshot_sender.go`.

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::{Message, MessageType};

use super::{Turn, View};
use crate::base::{LogIndex, MemberId, Term};
use crate::boundary::{CheckpointStep, Effect, Note};
use crate::holdings::Holdings;
use crate::peer::{PeerMessage, SnapshotChunk};
use crate::raft::Consensus;
use crate::sizes::Sizes;
use crate::snapshot::StateEncoder;
use crate::state::State;
use crate::wal::Identity;

/// Ticks without an acknowledgement after which chunks are sent again, and after which the transfer is canceled.
const RESEND_TICKS_MIN: u32 = 5;
const RESEND_TICKS_MAX: u32 = 20;
const CANCEL_TICKS: u32 = 50;
const _: () =
    assert!(2 * RESEND_TICKS_MAX < CANCEL_TICKS, "chunks are repeated before a transfer is given up");

/// Acknowledgement of a receiver that has already applied everything that the snapshot contains.
pub(super) const ALREADY_APPLIED: u64 = u64::MAX;

/// The transfers of a leader.
#[derive(Default)]
pub(super) struct SnapshotSenders {
    by_member: BTreeMap<MemberId, Transfer>,
}

struct Transfer {
    id: u64,
    /// `None` while an entry is partly applied: the snapshot starts after it.
    sender: Option<SnapshotSender>,
    silent_ticks: u32,
    resend: ResendTimer,
}

/// Decides when chunks are sent again. The delay doubles with each repetition, and shrinks slowly: on a slow link,
/// repeated chunks delay the new ones, which would then be repeated too.
struct ResendTimer {
    delay_ticks: u32,
    waited_ticks: u32,
}

impl ResendTimer {
    fn new() -> ResendTimer {
        ResendTimer { delay_ticks: RESEND_TICKS_MIN, waited_ticks: 0 }
    }

    /// Returns true if the chunks are to be sent again.
    fn tick(&mut self) -> bool {
        assert!(
            (RESEND_TICKS_MIN..=RESEND_TICKS_MAX).contains(&self.delay_ticks),
            "the pause has its bounds"
        );
        self.waited_ticks += 1;
        if self.waited_ticks < self.delay_ticks {
            return false;
        }
        *self = ResendTimer { delay_ticks: RESEND_TICKS_MAX.min(2 * self.delay_ticks), waited_ticks: 0 };
        true
    }

    fn on_progress(&mut self) {
        *self = ResendTimer { delay_ticks: RESEND_TICKS_MIN.max(self.delay_ticks - 1), waited_ticks: 0 };
    }
}

struct SnapshotSender {
    snapshot: StateEncoder,
    term: Term,
    conf: raft::eraftpb::ConfState,
    /// Number of the first chunk in `window`.
    acknowledged: u64,
    /// Unacknowledged chunks, oldest first. The last `unsent` ones have to be sent, for the first time or again.
    window: VecDeque<SnapshotChunk>,
    window_max: usize,
    unsent: usize,
}

impl SnapshotSenders {
    pub fn forget(&mut self, member: MemberId) {
        self.by_member.remove(&member);
    }

    /// Whether the state is being sent to a member, so that `cancel_needless` leaves its transfer alone.
    pub fn has_begun(&self, member: MemberId) -> bool {
        self.by_member.get(&member).is_some_and(|transfer| transfer.sender.is_some())
    }

    /// Whether the key history is being copied. Compactions wait meanwhile, see `Checkpointing::reads_state`.
    pub fn reads_state(&self) -> bool {
        let mut senders = self.by_member.values().filter_map(|transfer| transfer.sender.as_ref());
        senders.any(|sender| !sender.snapshot.is_finished())
    }

    /// Starts a transfer to a member. `started_count`: the transfers that this member has started in this run. Returns
    /// false if the member has to wait for other transfers.
    pub fn start(
        &mut self,
        turn: &Turn<'_>,
        member: MemberId,
        consensus: &Consensus,
        started_count: &mut u64,
    ) -> bool {
        // raft-rs asks again only after delayed entries have overtaken the earlier snapshot, which is then too old.
        self.forget(member);
        if self.by_member.len() >= turn.sizes.transfers_max as usize || !consensus.is_leader() {
            return false;
        }
        // A term has only one leader, so the id is unique among all transfers to this member.
        *started_count += 1;
        let id = transfer_id(consensus.term(), *started_count);
        self.by_member
            .insert(member, Transfer { id, sender: None, silent_ticks: 0, resend: ResendTimer::new() });
        assert!(
            self.by_member.len() <= turn.sizes.transfers_max as usize,
            "only a few snapshots are sent at once"
        );
        true
    }

    /// Cancels the transfers that have not begun if their members have caught up with the log, or with the snapshot
    /// that raft-rs has asked for. It decides after each message, and the acknowledgement may be the next one.
    pub fn cancel_needless(&mut self, consensus: &mut Consensus) {
        if self.by_member.is_empty() {
            return;
        }

        self.by_member.retain(|member, transfer| {
            let is_wanted = consensus.awaits_snapshot(*member) && !consensus.has_entries_for(*member);
            let is_needless = transfer.sender.is_none() && !is_wanted;
            if is_needless {
                consensus.report_snapshot(*member, false);
            }
            !is_needless
        });
    }

    /// Whether a transfer has not begun yet.
    pub fn has_waiting(&self) -> bool {
        self.by_member.values().any(|transfer| transfer.sender.is_none())
    }

    /// Sends the chunks that the windows of the transfers allow.
    pub fn send(&mut self, turn: &mut Turn<'_>, view: &View<'_>, may_begin: bool) {
        let View { config, state, consensus, .. } = view;
        // Other members may act on these messages, so the term that they contain has to be durable first.
        if !consensus.is_vote_durable() {
            return;
        }
        for (&member, transfer) in &mut self.by_member {
            if may_begin && transfer.sender.is_none() && view.is_state_whole() && state.applied > LogIndex(0)
            {
                assert!(
                    !consensus.has_entries_for(member),
                    "a snapshot begins only if the log does not suffice"
                );
                let identity = Identity { member_id: member, ..config.identity };
                let conf = consensus.conf().clone();
                transfer.sender = Some(SnapshotSender::begin(state, identity, conf, &turn.sizes));
                turn.note(Note::SnapshotSending { to: member, index: state.applied });
            }
            let Some(sender) = &mut transfer.sender else { continue };
            let from = config.identity.member_id;
            let announcement = Announcement { from, to: member, term: consensus.term() };
            sender.fill(transfer.id, &state.kv, config.limits.checkpoint_piece_bytes_max, announcement);
            sender.send(turn, member);

            let in_flight_count = sender.window.len();
            assert!(in_flight_count <= sender.window_max, "a transfer stays within its window");
            assert!(
                in_flight_count == sender.window_max || sender.snapshot.is_finished(),
                "the window is full"
            );
        }
    }

    /// The receiver `from` has all chunks before number `next`. If this ends the transfer, Raft learns the result.
    pub fn on_ack(&mut self, consensus: &mut Consensus, from: MemberId, id: u64, next: u64) {
        let Some(transfer) = self.by_member.get_mut(&from).filter(|transfer| transfer.id == id) else {
            return;
        };
        let Some(sender) = &mut transfer.sender else { return };
        let is_complete = if next == ALREADY_APPLIED {
            // The receiver already has the data; its earlier acknowledgement was lost. raft-rs continues after the
            // snapshot, and learns from the next response how far the member is.
            true
        } else if next == 0 && sender.acknowledged > 0 {
            // The receiver has been restarted and has lost the transfer.
            false
        } else {
            if next > sender.acknowledged {
                transfer.silent_ticks = 0;
                transfer.resend.on_progress();
            }
            if !sender.acknowledge(next) {
                return;
            }
            true
        };
        self.by_member.remove(&from);
        consensus.report_snapshot(from, is_complete);
    }

    /// On each tick: repeats chunks that were not acknowledged. Cancels transfers to silent members.
    pub fn tick(&mut self, consensus: &mut Consensus) {
        for transfer in self.by_member.values_mut() {
            transfer.silent_ticks += 1;
            if let Some(sender) = &mut transfer.sender
                && transfer.resend.tick()
            {
                sender.unsent = sender.window.len();
            }
        }
        let canceled = self.by_member.extract_if(.., |_, transfer| transfer.silent_ticks >= CANCEL_TICKS);
        canceled.for_each(|(member, _)| consensus.report_snapshot(member, false));
    }

    /// The memory of the chunks that have not been acknowledged.
    pub fn allocated_bytes(&self) -> u64 {
        let senders = self.by_member.values().filter_map(|transfer| transfer.sender.as_ref());
        senders.flat_map(|sender| &sender.window).map(|chunk| chunk.bytes.len() as u64).sum()
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let SnapshotSenders { by_member } = self;
        held.count("transfers of snapshots", by_member.len());
    }
}

/// Sender, receiver and term of the announcement.
struct Announcement {
    from: MemberId,
    to: MemberId,
    term: Term,
}

impl SnapshotSender {
    fn begin(
        state: &State,
        identity: Identity,
        conf: raft::eraftpb::ConfState,
        sizes: &Sizes,
    ) -> SnapshotSender {
        let snapshot = StateEncoder::with_sizes(state, identity, sizes);
        let window_max = sizes.transfer_chunks_max as usize;
        let term = state.applied_term;
        SnapshotSender {
            snapshot,
            term,
            conf,
            acknowledged: 0,
            window: VecDeque::new(),
            window_max,
            unsent: 0,
        }
    }

    /// Creates chunks until the window is full.
    fn fill(&mut self, transfer: u64, kv: &crate::mvcc::Mvcc, bytes_max: usize, announcement: Announcement) {
        while self.window.len() < self.window_max && !self.snapshot.is_finished() {
            let number = self.acknowledged + self.window.len() as u64;
            let index = self.snapshot.index();
            let (bytes, is_last) = match self.snapshot.next_step(kv, bytes_max) {
                CheckpointStep::Begin { bytes, .. } | CheckpointStep::Piece { bytes } => (bytes, false),
                CheckpointStep::End { bytes } => (bytes, true),
                CheckpointStep::Abort => unreachable!("an encoder never aborts"),
            };
            let last = is_last.then(|| Box::new(self.announce(&announcement)));
            self.window.push_back(SnapshotChunk { transfer, number, index, bytes, last });
            self.unsent += 1;
        }
    }

    fn announce(&self, announcement: &Announcement) -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgSnapshot);
        message.from = announcement.from.0;
        message.to = announcement.to.0;
        message.term = announcement.term.0;
        let metadata = message.mut_snapshot().mut_metadata();
        metadata.index = self.snapshot.index().0;
        metadata.term = self.term.0;
        *metadata.mut_conf_state() = self.conf.clone();
        message
    }

    /// The receiver has all chunks before number `next`. Returns true if that is the whole snapshot.
    fn acknowledge(&mut self, next: u64) -> bool {
        while self.acknowledged < next
            && let Some(chunk) = self.window.pop_front()
        {
            self.acknowledged = chunk.number + 1;
            if chunk.last.is_some() {
                return true;
            }
        }
        // Chunks that were to be repeated may have been acknowledged.
        self.unsent = self.unsent.min(self.window.len());
        false
    }

    fn send(&mut self, turn: &mut Turn<'_>, to: MemberId) {
        let first = self.window.len() - self.unsent;
        turn.effects.extend(
            self.window
                .range(first..)
                .map(|chunk| Effect::Send { to, message: PeerMessage::SnapshotChunk(chunk.clone()) }),
        );
        self.unsent = 0;
    }
}

/// The id of a transfer: the term in the high bits, and the number of the transfer in the low ones. So the transfers of
/// a later leader have higher ids.
pub fn transfer_id(term: Term, number: u64) -> u64 {
    const NUMBER_BITS: u32 = 24;
    (term.0 << NUMBER_BITS) | (number % (1 << NUMBER_BITS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Instant;

    #[test]
    fn chunks_that_take_a_second_are_seldom_repeated() {
        let mut timer = ResendTimer::new();
        let mut repeated = 0;
        for _ in 0..100 {
            repeated += (0..10).filter(|_| timer.tick()).count();
            timer.on_progress();
        }
        assert!(repeated <= 12, "{repeated} times");
    }

    #[test]
    fn chunk_can_be_acknowledged_before_it_is_sent_again() {
        let identity = Identity { cluster_id: crate::base::ClusterId(1), member_id: MemberId(2) };
        let mut sender =
            SnapshotSender::begin(&State::new(), identity, Default::default(), &Sizes::default());
        let chunk = |number| SnapshotChunk {
            transfer: 1,
            number,
            index: LogIndex(1),
            bytes: Default::default(),
            last: None,
        };
        sender.window = (0..2).map(chunk).collect();
        sender.unsent = 2;
        assert!(!sender.acknowledge(1));
        let mut effects = Vec::new();
        sender.send(&mut Turn::new(Instant(0), 0, &mut effects), MemberId(2));
        let sent: Vec<u64> = effects
            .iter()
            .map(|effect| match effect {
                Effect::Send { message: PeerMessage::SnapshotChunk(chunk), .. } => chunk.number,
                other => panic!("expected a chunk: {other:?}"),
            })
            .collect();
        assert_eq!(sent, [1]);
    }
}
