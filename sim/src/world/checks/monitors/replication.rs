//! A leader logs what followers forward, and acts on what they have acknowledged.

use std::collections::BTreeMap;

use holdfast_core::base::{MemberId, WaiterId};
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::peer::{PeerMessage, Proposal};
use holdfast_core::request::Request;
use holdfast_core::status::Status;
use raft::eraftpb::MessageType;

use super::{After, Before, Monitor, Verdict, require};
use crate::world::faults::forgeries::FORGED;

#[derive(Debug, Default)]
pub struct Replication {
    /// The last entry that each follower has acknowledged in this term.
    acknowledged: BTreeMap<MemberId, u64>,
    /// The number of entries that the forwarded proposals of this turn must become.
    forwarded_count: u64,
    /// The last promotion of this turn, with what its learner had acknowledged.
    promotion: Option<(WaiterId, u64)>,
}

impl Monitor for Replication {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let gauges = before.gauges;
        if !gauges.is_leader || !before.is_booted {
            return;
        }
        match input {
            Input::Peer { from, message: PeerMessage::Raft(message) } => {
                let is_valid = message.term == gauges.term
                    && message.priority != FORGED
                    && message.to == before.node.id().0;
                if message.get_msg_type() == MessageType::MsgAppendResponse && is_valid && !message.reject {
                    let index = self.acknowledged.entry(*from).or_default();
                    *index = message.index.max(*index);
                }
            }
            Input::Peer { from, message: PeerMessage::Forward { commands } }
                if !before.node.state().members.is_removed(*from) =>
            {
                let count = commands.iter().filter(|command| matches!(command, Proposal::Command(_))).count();
                // A leader has only one membership change at a time.
                let may_change = before.is_first && gauges.applied == gauges.last_index;
                self.forwarded_count += count as u64 + u64::from(count < commands.len() && may_change);
            }
            Input::Client { waiter, request: Request::MemberPromote { id }, .. } => {
                self.promotion = self.acknowledged.get(id).map(|index| (*waiter, *index));
            }
            _ => {}
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        if let Effect::Reply { waiter, result: Err(Status::LearnerNotReady) } = effect
            && let Some((_, index)) = self.promotion.filter(|(asker, _)| asker == waiter)
        {
            let last = after.turn.gauges.last_index;
            require!(
                10 * index < 9 * last,
                "learner",
                "does not promote a learner with {index} of {last} entries"
            );
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let forwarded_count = std::mem::take(&mut self.forwarded_count);
        self.promotion = None;
        if !after.has_led() {
            self.acknowledged.clear();
        } else if !after.may_drop {
            let count = turn.gauges.last_index - after.before.last_index;
            require!(
                count >= forwarded_count,
                "retry",
                "logs {count} of {forwarded_count} forwarded proposals"
            );
        }
        if turn.gauges.applied == after.before.applied || after.has_changed_members(after.before.applied) {
            return Ok(());
        }
        let lags = |id| id != turn.node.id() && self.acknowledged.get(&id) < Some(&turn.gauges.applied);
        if !turn.gauges.is_leader || !turn.node.state().members.iter().any(|member| lags(member.id)) {
            let bytes = turn.node.queues().tail_bytes;
            require!(
                bytes <= after.plan.limits.log_tail_bytes_max,
                "memory",
                "keeps {bytes} bytes of log for no follower"
            );
        }
        Ok(())
    }
}
