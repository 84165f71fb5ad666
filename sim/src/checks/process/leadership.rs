//! A leader steps down, hands over and sends a snapshot only for a cause. With `loyalty`, each election has one.

use std::collections::BTreeMap;

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::memory::Shares;
use holdfast_core::peer::PeerMessage;
use raft::eraftpb::MessageType::{MsgAppendResponse, MsgHeartbeatResponse, MsgRequestPreVote, MsgTimeoutNow};

use super::{After, Before, Monitor, Verdict, require};
use crate::world::faults::forgeries::FORGED;

/// What an entry counts in memory, besides its data.
const ENTRY_BYTES: u64 = 96;
/// A longer log is kept only beside a large state.
const SHORT_TAIL_BYTES: u64 = 8 << 20;

#[derive(Debug, Default)]
pub struct Leadership {
    /// Those that have answered in this term.
    followers: BTreeMap<MemberId, Follower>,
    /// Whether this turn brings a higher term, or a doubt about its own log.
    pub has_reason: bool,
    /// The log in memory may begin after this entry, whatever its size.
    base: u64,
}

#[derive(Debug, Default)]
struct Follower {
    silent_ticks: u32,
    acknowledged: u64,
    /// Whether it has had all applied entries, and has since answered regularly and needed no snapshot.
    is_steady: bool,
}

impl Leadership {
    pub fn forget(&mut self, follower: MemberId) {
        self.followers.remove(&follower);
    }

    fn check_snapshot(&self, after: &After<'_>, to: MemberId) -> Verdict {
        let Some(follower) = self.followers.get(&to).filter(|follower| follower.acknowledged > self.base)
        else {
            return Ok(());
        };

        let limits = &after.plan.limits;
        let lag_bytes_max = if follower.is_steady { limits.log_lag_bytes_max } else { 0 };
        let shares = Shares::of(after.plan.memory_limit_bytes.unwrap_or(u64::MAX));
        let kept_bytes =
            limits.log_tail_bytes_max.min(SHORT_TAIL_BYTES).max(lag_bytes_max).min(shares.queue_bytes);

        // The size of an entry that still waits for its append is unknown.
        let missing = follower.acknowledged + 1..=after.turn.gauges.last_index;
        let sizes = missing.map(|index| Some(ENTRY_BYTES + after.log.at(index)?.data.len() as u64));
        let bytes = sizes.sum::<Option<u64>>().unwrap_or(u64::MAX);
        require!(
            "busy",
            bytes > kept_bytes,
            "sends a snapshot to {to:x}, which lacks only {bytes} bytes of its log"
        );
        Ok(())
    }

    fn hears_quorum(&self, after: &After<'_>) -> bool {
        let node = after.turn.node;
        let is_heard = |id| {
            id == node.id()
                || self.followers.get(&id).is_some_and(|it| it.silent_ticks < after.election_ticks)
        };

        let voters = || node.state().members.voters();
        2 * voters().filter(|voter| is_heard(voter.id)).count() > voters().count()
    }
}

impl Monitor for Leadership {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let gauges = before.gauges;
        match input {
            _ if !gauges.is_leader => {}
            Input::Tick => {
                for follower in self.followers.values_mut() {
                    follower.silent_ticks += 1;
                    follower.is_steady &= follower.silent_ticks <= before.election_ticks / 2;
                }
            }
            Input::Peer { message: PeerMessage::SnapshotChunk(_), .. } => self.has_reason = true,
            Input::Peer { from, message: PeerMessage::Raft(message) } => {
                let kind = message.get_msg_type();
                self.has_reason |= message.term > gauges.term && kind != MsgRequestPreVote;

                let is_valid = message.term == gauges.term
                    && message.priority != FORGED
                    && message.to == before.node.id().0;
                if is_valid && !message.reject && matches!(kind, MsgAppendResponse | MsgHeartbeatResponse) {
                    let follower = self.followers.entry(*from).or_default();
                    follower.silent_ticks = 0;
                    if kind == MsgAppendResponse {
                        follower.acknowledged = follower.acknowledged.max(message.index);
                        follower.is_steady |= message.index >= gauges.applied;
                    }
                }
            }
            _ => {}
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        match effect {
            Effect::Note(Note::SnapshotSending { to, .. }) => {
                self.check_snapshot(after, *to)?;

                // The leader no longer keeps the entries that the snapshot contains, even if its transfer fails.
                self.followers.entry(*to).and_modify(|follower| follower.is_steady = false);
            }
            Effect::Send { message: PeerMessage::Raft(message), .. }
                if message.get_msg_type() == MsgTimeoutNow =>
            {
                require!("election", after.may_have_dropped(), "hands over without a request or a bad disk");
            }
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let has_reason = std::mem::take(&mut self.has_reason);
        if after.before.is_leader && !after.has_led() {
            let has_cause = has_reason
                || after.before.is_stalled
                || after.has_changed_members(after.before.applied)
                || !self.hears_quorum(after);
            require!("election", has_cause, "steps down although it hears a quorum");
            self.followers.clear();
        }

        // A follower may have dropped entries for later ones that were then overwritten.
        if !after.turn.gauges.is_leader || self.followers.is_empty() {
            self.base = after.turn.gauges.applied;
        }
        Ok(())
    }
}
