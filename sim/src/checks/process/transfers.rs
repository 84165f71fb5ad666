//! A leader keeps the window of each snapshot full, repeats its chunks after a pause, and gives up on a silent member.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::peer::{PeerMessage, SnapshotChunk};
use holdfast_core::wal::EntryKind;
use raft::eraftpb::MessageType::MsgAppendResponse;

use super::{After, Before, Monitor, Verdict, require};

/// The shortest and the longest pause before chunks are repeated.
const RESEND_TICKS_MIN: u64 = 5;
const RESEND_TICKS_MAX: u64 = 20;
/// A transfer without progress ends after so many ticks.
const CANCEL_TICKS: u64 = 50;

#[derive(Debug, Default)]
pub struct Transfers {
    by_member: BTreeMap<MemberId, Transfer>,
    /// The last id that each member has received.
    ids: BTreeMap<MemberId, u64>,
    /// The receivers of transfers during which the members have changed. Chunks then wait for the leader's disk, so
    /// their times show nothing.
    held: BTreeSet<MemberId>,
    /// The transfers that have become held in the last turn.
    pub newly_held_count: usize,
}

#[derive(Debug, Default)]
struct Transfer {
    sent_count: u64,
    acknowledged_count: u64,
    is_sent_whole: bool,
    /// Whether the receiver has acknowledged entries meanwhile. The leader may then give up this transfer for a later
    /// one, which need not begin at once.
    is_overtaken: bool,
    /// Ticks since the last progress, and since the last progress or repetition.
    silent_ticks: u64,
    waited_ticks: u64,
    /// The pause before the last repetition, if there was no progress since.
    pause_ticks: u64,
}

impl Transfer {
    /// Returns true if the acknowledgement ends the transfer.
    fn on_acknowledged(&mut self, next: u64) -> bool {
        let is_forgotten = next == 0 && self.acknowledged_count > 0;
        if next > self.acknowledged_count {
            *self = Transfer {
                acknowledged_count: next,
                silent_ticks: 0,
                waited_ticks: 0,
                pause_ticks: 0,
                ..*self
            };
        }
        is_forgotten || next == u64::MAX || (self.is_sent_whole && next >= self.sent_count)
    }
}

impl Transfers {
    fn on_chunk(&mut self, to: MemberId, chunk: &SnapshotChunk) -> Verdict {
        let Some(transfer) = self.by_member.get_mut(&to) else {
            return Err(("busy", format!("sends a chunk to {to:x} after the end of the transfer")));
        };
        if transfer.sent_count == 0 {
            let earlier = self.ids.insert(to, chunk.transfer);
            require!(
                "send",
                earlier < Some(chunk.transfer),
                "gives a transfer no higher id than the previous one"
            );
        }
        require!("busy", chunk.number >= transfer.acknowledged_count, "repeats an acknowledged chunk");
        if chunk.number >= transfer.sent_count {
            transfer.sent_count = chunk.number + 1;
            transfer.is_sent_whole = chunk.last.is_some();
        } else if chunk.number == transfer.acknowledged_count {
            let ticks = std::mem::take(&mut transfer.waited_ticks);
            let ticks_min = (2 * transfer.pause_ticks).clamp(RESEND_TICKS_MIN, RESEND_TICKS_MAX);
            require!(
                "busy",
                ticks >= ticks_min,
                "repeats a chunk after {ticks} ticks instead of {ticks_min}"
            );
            transfer.pause_ticks = ticks;
        }
        Ok(())
    }
}

impl Monitor for Transfers {
    fn on_input(&mut self, _: &Before<'_>, input: &Input) {
        match input {
            Input::Peer { from, message: PeerMessage::SnapshotAck { transfer, next } }
                if self.ids.get(from) == Some(transfer) =>
            {
                self.by_member.retain(|member, transfer| member != from || !transfer.on_acknowledged(*next));
            }
            Input::Peer { from, message: PeerMessage::Raft(message) }
                if message.get_msg_type() == MsgAppendResponse && !message.reject =>
            {
                self.by_member.entry(*from).and_modify(|transfer| transfer.is_overtaken = true);
            }
            Input::Tick => self.by_member.retain(|_, transfer| {
                transfer.silent_ticks += 1;
                transfer.waited_ticks += 1;
                transfer.silent_ticks < CANCEL_TICKS
            }),
            _ => {}
        }
    }

    fn on_effect(&mut self, _: &After<'_>, effect: &Effect) -> Verdict {
        match effect {
            Effect::Note(Note::LostLeader { .. }) => *self = Transfers::default(),
            Effect::Note(Note::SnapshotSending { to, .. }) => {
                self.held.remove(to);
                self.by_member.insert(*to, Transfer::default());
            }
            Effect::Send { to, .. } if self.held.contains(to) => {}
            Effect::Send { to, message: PeerMessage::SnapshotChunk(chunk) } => self.on_chunk(*to, chunk)?,
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let gauges = &after.turn.gauges;
        // Followers can commit an entry while it still waits for the leader's next append.
        let of_followers =
            |index| after.logs.iter().filter_map(|log| log.at(index)).find(|entry| entry.term == gauges.term);
        let entry_at = |index| after.log.at(index).or_else(|| of_followers(index));
        let is_change = |index| entry_at(index).is_some_and(|entry| entry.kind == EntryKind::Conf);
        self.newly_held_count = 0;
        if gauges.is_leader && (after.before.applied + 1..=gauges.committed).any(is_change) {
            self.newly_held_count = self.by_member.len();
            self.held.extend(std::mem::take(&mut self.by_member).into_keys());
        }

        let sizes = &after.plan.sizes;
        // Without any progress, a transfer may end earlier: the time for which it has waited to begin counts too.
        let is_running = |transfer: &&Transfer| transfer.acknowledged_count > 0 && !transfer.is_overtaken;
        let running = self.by_member.values().filter(is_running);
        for (number, transfer) in running.enumerate() {
            require!("busy", number < sizes.transfers_max as usize, "sends too many snapshots at once");
            require!("retry", transfer.waited_ticks < RESEND_TICKS_MAX, "does not repeat a chunk");
            let window = transfer.sent_count - transfer.acknowledged_count;
            let window_max = sizes.transfer_chunks_max.into();
            let is_full = window == window_max || (window < window_max && transfer.is_sent_whole);
            require!("work", is_full, "has {window} chunks in flight instead of {window_max}");
        }
        Ok(())
    }
}
