//! Tracks which log frames are durable, and holds back the messages that depend on the others.
//!
//! raft-rs treats everything in `RaftStorage` as persisted. This module records what is on disk. Each `Ready` that must
//! be synced becomes one frame, and a message is sent only when the frames that it depends on are durable.
//!
//! Most messages wait for the *barrier*, the last frame so far that had to be synced: an acknowledgement may cover
//! entries of an earlier `Ready`, even if its own `must_sync` is false. A leader's appends and heartbeats wait only for
//! the last frame that changed term or vote, or that records a committed membership change. So followers write at the
//! same time as the leader.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use raft::eraftpb::{Message, MessageType};

use crate::base::{LogIndex, Lsn, MemberId, Term};
use crate::disk::round_up;
use crate::footprint::list_bytes;
use crate::wal::{EntryFrame, Frame, FrameKind, FrameWriter, seal};

/// The log frames of this run, and the messages that wait for them.
pub struct DurabilityTracker {
    writer: FrameWriter,
    /// Frames of the next append.
    buffer: BytesMut,
    /// Last frame that was returned for an append. There is one append at a time: until it is durable, further frames
    /// are buffered, each with the number of the append that it will belong to.
    returned: Lsn,
    /// Last encoded frame.
    end: Lsn,
    /// Last frame known to be on disk.
    durable: Lsn,
    /// Ticks for which the disk has been busy with the current append.
    append_ticks: u32,
    /// Last frame that had to be synced. Most messages wait for it.
    barrier: Lsn,
    /// Last frame that changed term or vote, or that a leader's messages have to wait for as well.
    vote_barrier: Lsn,
    /// Term and vote as of `vote_barrier`.
    vote: (Term, MemberId),
    /// The boot record of this run.
    boot: Lsn,
    /// `Ready` values that are not yet durable: number in raft-rs, and the barrier at that time.
    readies: VecDeque<(u64, Lsn)>,
    /// Waiting messages, each with the frame that it waits for, ascending. `held` has those that wait for the barrier,
    /// and `held_by_vote` those of a leader that only wait for `vote_barrier`.
    held: VecDeque<(Lsn, Message)>,
    held_by_vote: VecDeque<(Lsn, Message)>,
    /// The hard state has changed without a frame of its own (only its commit index).
    hard_pending: bool,
    /// Last durable frame that contains a hard state. The log must be kept from there on.
    hard_at: Lsn,
    /// Frames with a hard state that are not durable yet.
    hard_in_flight: VecDeque<Lsn>,
    /// Frames with entries, oldest first.
    frames: VecDeque<EntryFrame>,
}

impl DurabilityTracker {
    /// Continues after the frames that replay found. The first new frame is the boot record, with the random number
    /// `boot_nonce`.
    pub fn new(
        writer: FrameWriter,
        frames: VecDeque<EntryFrame>,
        hard_at: Lsn,
        boot_nonce: u64,
    ) -> DurabilityTracker {
        let end = writer.last();
        let mut durability = DurabilityTracker {
            writer,
            buffer: BytesMut::new(),
            returned: end,
            end,
            durable: end,
            append_ticks: 0,
            barrier: end,
            vote_barrier: Lsn(end.0 + 1),
            vote: (Term(0), MemberId(0)),
            boot: Lsn(end.0 + 1),
            readies: VecDeque::new(),
            held: VecDeque::new(),
            held_by_vote: VecDeque::new(),
            hard_pending: true,
            hard_at,
            hard_in_flight: VecDeque::new(),
            frames,
        };
        durability.push(Frame {
            kind: FrameKind::Boot { life: boot_nonce },
            hard: None,
            snapshot: None,
            entries: Vec::new(),
        });
        durability
    }

    /// Encodes a frame into the buffer.
    pub fn push(&mut self, frame: Frame) {
        let before = self.buffer.len();
        let batch = Lsn(self.returned.0 + 1);
        let lsn = self.writer.push(&frame, batch, &mut self.buffer);
        assert_eq!(lsn.0, self.end.0 + 1, "frames are numbered without gaps");
        self.end = lsn;
        self.barrier = lsn;
        if let Some(hard) = frame.hard {
            self.hard_pending = false;
            self.hard_in_flight.push_back(lsn);
            if (hard.term, hard.vote) != self.vote {
                self.vote = (hard.term, hard.vote);
                self.vote_barrier = lsn;
            }
        }
        if let Some(last) = frame.entries.last() {
            let bytes = (self.buffer.len() - before) as u64;
            self.frames.push_back(EntryFrame { lsn, last: last.index, bytes });
        }
    }

    /// From now on, all messages wait for the last frame so far, including a leader's appends and heartbeats.
    pub fn hold_all_messages(&mut self) {
        self.vote_barrier = self.end;
    }

    /// The frames of the next append, if there are any and the previous append is durable.
    pub fn take_frames(&mut self) -> Option<(Bytes, Lsn)> {
        if self.buffer.is_empty() || self.durable < self.returned {
            return None;
        }
        // One or two empty frames reach into the next block.
        while !seal::has_room(self.buffer.len()) {
            self.push(Frame { kind: FrameKind::Ready, hard: None, snapshot: None, entries: Vec::new() });
        }
        // An append fills whole blocks on disk. Small appends take up to twenty times their own size.
        if let Some(frame) = self.frames.back_mut() {
            let bytes = self.buffer.len() as u64;
            frame.bytes += round_up(bytes) - bytes;
        }
        self.returned = self.end;
        self.append_ticks = 0;
        Some((self.buffer.split().freeze(), self.end))
    }

    /// Frames up to and including `through` are on disk.
    pub fn on_persisted(&mut self, through: Lsn) {
        assert!(through <= self.returned, "only returned frames can become durable");
        self.durable = self.durable.max(through);
        while let Some(lsn) = self.hard_in_flight.pop_front_if(|lsn| *lsn <= self.durable) {
            self.hard_at = lsn;
        }
    }

    /// One heartbeat interval has passed.
    pub fn tick(&mut self) {
        if self.durable < self.returned {
            self.append_ticks += 1;
        }
    }

    /// Ticks for which the disk has been busy with the current append; 0 if it has nothing to write.
    pub fn stalled_ticks(&self) -> u32 {
        if self.durable < self.returned { self.append_ticks } else { 0 }
    }

    /// Records a `Ready`, which is reported to raft-rs as persisted once everything up to the current barrier is
    /// durable.
    pub fn record_ready(&mut self, number: u64) {
        self.readies.push_back((number, self.barrier));
    }

    /// The last `Ready` that has become durable, returned once.
    pub fn take_persisted_ready(&mut self) -> Option<u64> {
        let mut last = None;
        while let Some((number, _)) = self.readies.pop_front_if(|(_, barrier)| *barrier <= self.durable) {
            last = Some(number);
        }
        last
    }

    /// Holds a message back until the frames that it depends on are durable. `by_leader`: raft-rs allows sending the
    /// message before the sender's own entries are on disk.
    pub fn hold(&mut self, message: Message, by_leader: bool) {
        if by_leader && !is_binding(message.get_msg_type()) {
            self.held_by_vote.push_back((self.vote_barrier, message));
        } else if !self.is_surplus(&message) {
            self.held.push_back((self.barrier, message));
        }
    }

    /// Whether the queue is long, and already has this response to an append. A leader sends all later entries again
    /// after each rejection, so such copies can pile up.
    fn is_surplus(&self, message: &Message) -> bool {
        const LONG_QUEUE_COUNT: usize = 1024;
        let gist = |m: &Message| (m.get_msg_type(), m.to, m.term, m.index, m.reject);

        self.held.len() >= LONG_QUEUE_COUNT
            && message.get_msg_type() == MessageType::MsgAppendResponse
            && self.held.iter().rev().take(LONG_QUEUE_COUNT).any(|(_, held)| gist(held) == gist(message))
    }

    /// Takes the next message that may be sent.
    pub fn next_message(&mut self) -> Option<Message> {
        let mut queues = [&mut self.held_by_vote, &mut self.held].into_iter();
        queues.find_map(|held| held.pop_front_if(|(lsn, _)| *lsn <= self.durable)).map(|(_, message)| message)
    }

    /// Whether a message to this member may not be sent yet.
    pub fn has_held_message(&self, to: MemberId) -> bool {
        self.held_by_vote.iter().chain(&self.held).any(|(_, message)| message.to == to.0)
    }

    /// Number of messages that may not be sent yet.
    pub fn held_messages(&self) -> usize {
        self.held.len() + self.held_by_vote.len()
    }

    /// Whether the boot record of this run is durable, and with it everything that replay found.
    pub fn is_booted(&self) -> bool {
        self.durable >= self.boot
    }

    /// Whether everything that had to be synced is durable.
    pub fn is_settled(&self) -> bool {
        self.durable >= self.barrier
    }

    /// Whether term and vote are durable, which a leader's appends and heartbeats depend on.
    pub fn is_vote_durable(&self) -> bool {
        self.durable >= self.vote_barrier
    }

    pub fn is_hard_pending(&self) -> bool {
        self.hard_pending
    }

    /// Includes the hard state in the next frame.
    pub fn request_hard_state(&mut self) {
        self.hard_pending = true;
    }

    /// Releases the frames that a checkpoint at `index` makes unnecessary, and returns the last of them.
    pub fn reclaim(&mut self, index: LogIndex) -> Lsn {
        let mut needed = self.hard_at;
        if let Some(frame) = self.frames.iter().find(|frame| frame.last > index) {
            needed = needed.min(frame.lsn);
        }
        while self.frames.front().is_some_and(|frame| frame.lsn < needed) {
            self.frames.pop_front();
        }
        self.frames.shrink_to(2 * self.frames.len());
        Lsn(needed.0.saturating_sub(1))
    }

    /// Releases all frames up to `through`. A checkpoint must have those of their entries that were not overwritten.
    pub fn abandon(&mut self, through: Lsn) {
        assert!(through < self.hard_at, "a later frame has the hard state");
        self.frames.retain(|frame| frame.lsn > through);
    }

    /// The memory of the list of frames, which grows with the log on disk.
    pub fn allocated_bytes(&self) -> u64 {
        list_bytes::<EntryFrame>(self.frames.capacity())
    }

    /// The last frame that is known to be on disk.
    pub fn durable(&self) -> Lsn {
        self.durable
    }

    /// The last encoded frame.
    pub fn end(&self) -> Lsn {
        self.end
    }

    /// Bytes on disk of frames with entries after `index`: what a replay from there would read.
    pub fn bytes_after(&self, index: LogIndex) -> u64 {
        let later = self.frames.iter().rev().take_while(|frame| frame.last > index);
        later.map(|frame| frame.bytes).sum()
    }

    pub fn assert_invariants(&self) {
        assert!(self.durable <= self.returned, "only returned frames can be durable");
        assert!(self.returned <= self.end, "only encoded frames are returned");
        assert_eq!(self.buffer.is_empty(), self.returned == self.end, "the buffer has the other frames");
        assert!(self.vote_barrier <= self.barrier, "a leader's messages wait no longer than others");
        assert!(self.barrier <= self.end, "messages wait for frames that exist");
        assert!(self.hard_at <= self.durable, "the log is kept from a durable hard state on");
        let is_open = |lsn: Lsn| lsn > self.durable;
        assert!(self.hard_in_flight.front().is_none_or(|lsn| is_open(*lsn)), "these are not durable yet");
        for held in [&self.held, &self.held_by_vote] {
            assert!(held.front().is_none_or(|(lsn, _)| is_open(*lsn)), "no message waits without a reason");
        }
    }
}

/// Whether a message binds its sender even after a restart, as a vote or an acknowledgement does. Such messages always
/// wait for the barrier, even if raft-rs returns them as a leader's: the member may have become leader in this turn.
fn is_binding(message_type: MessageType) -> bool {
    !matches!(message_type, MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgTimeoutNow)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::HardState;

    fn durability() -> DurabilityTracker {
        let mut durability = DurabilityTracker::new(FrameWriter::new(Lsn(0), 0), VecDeque::new(), Lsn(0), 7);
        let (_, through) = durability.take_frames().expect("the boot record");
        durability.on_persisted(through);
        durability
    }

    fn frame(term: u64) -> Frame {
        let hard = HardState { term: Term(term), vote: MemberId(1), commit: LogIndex(0) };
        Frame { kind: FrameKind::Ready, hard: Some(hard), snapshot: None, entries: Vec::new() }
    }

    fn message(message_type: MessageType) -> Message {
        let mut message = Message::default();
        message.set_msg_type(message_type);
        message
    }

    fn messages(durability: &mut DurabilityTracker) -> Vec<MessageType> {
        std::iter::from_fn(|| durability.next_message()).map(|message| message.get_msg_type()).collect()
    }

    #[test]
    fn acknowledgement_waits_for_all_earlier_frames() {
        let mut durability = durability();
        durability.push(frame(1));
        durability.hold(message(MessageType::MsgAppendResponse), false);
        assert!(messages(&mut durability).is_empty());
        let (_, through) = durability.take_frames().expect("a frame");
        durability.on_persisted(through);
        assert_eq!(messages(&mut durability), [MessageType::MsgAppendResponse]);
    }

    #[test]
    fn stall_is_measured_from_the_current_append() {
        let mut durability = durability();
        durability.tick();
        assert_eq!(durability.stalled_ticks(), 0, "the disk has nothing to write");
        durability.push(frame(1));
        let (_, first) = durability.take_frames().expect("a frame");
        durability.tick();
        durability.push(frame(2));
        durability.tick();
        assert_eq!(durability.stalled_ticks(), 2, "buffered frames do not restart the count");
        durability.on_persisted(first);
        assert_eq!(durability.stalled_ticks(), 0);
        durability.take_frames().expect("the second frame");
        durability.tick();
        assert_eq!(durability.stalled_ticks(), 1);
    }

    #[test]
    fn append_of_a_leader_waits_only_for_its_term() {
        let mut durability = durability();
        durability.push(frame(1));
        durability.hold(message(MessageType::MsgAppend), true);
        assert!(messages(&mut durability).is_empty(), "the term is not on disk");
        let (_, through) = durability.take_frames().expect("a frame");
        durability.on_persisted(through);
        durability.push(frame(1));
        durability.hold(message(MessageType::MsgAppend), true);
        durability.hold(message(MessageType::MsgAppendResponse), true);
        let released = messages(&mut durability);
        assert_eq!(released, [MessageType::MsgAppend, MessageType::MsgAppend]);
    }
}
