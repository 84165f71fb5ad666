//! A member without a leader responds to a candidate with the newest log, unless it has supported another one.
//! Each request that it ignored would prolong the outage.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::peer::PeerMessage;
use raft::eraftpb::MessageType::{MsgRequestPreVote, MsgRequestPreVoteResponse};

use super::{After, Before, Monitor, Verdict, require};

/// The last entry of a log. The greater one is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    pub term: u64,
    pub index: u64,
}

#[derive(Debug, Default)]
pub struct PreVotes {
    /// The request of this turn that has no response yet.
    open: Option<(MemberId, LogEnd)>,
    /// Whether it may have supported a candidate, which may be itself, since it last followed a leader.
    may_have_supported: bool,
    /// Whether this turn may have made it support one.
    has_candidate: bool,
}

impl Monitor for PreVotes {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let Input::Peer { from, message: PeerMessage::Raft(message) } = input else { return };
        if message.get_msg_type() != MsgRequestPreVote {
            return;
        }

        let is_free = !before.gauges.has_leader && !self.may_have_supported;
        let is_valid = message.term == before.gauges.term + 1
            && message.to == before.node.id().0
            && before.env.plan.network.hostile == 0.0
            && before.node.state().members.voters().any(|voter| voter.id == *from);
        if before.is_first && before.is_booted && is_free && is_valid {
            self.open = Some((*from, LogEnd { term: message.log_term, index: message.index }));
        }
    }

    fn on_effect(&mut self, _: &After<'_>, effect: &Effect) -> Verdict {
        let Effect::Send { to, message: PeerMessage::Raft(message) } = effect else { return Ok(()) };

        let kind = message.get_msg_type();
        self.has_candidate |= matches!(kind, MsgRequestPreVote | MsgRequestPreVoteResponse);
        self.open.take_if(|(candidate, _)| candidate == to && kind == MsgRequestPreVoteResponse);
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let gauges = &after.turn.gauges;
        let has_candidate = std::mem::take(&mut self.has_candidate);
        let open = self.open.take();
        if gauges.has_leader {
            self.may_have_supported = false;
            return Ok(());
        }

        let has_held_messages = after.turn.node.queues().messages > 0;
        // guarantees.md: when a whole cluster starts, its members wait a while for a voter that is late.
        let waits_for_voter =
            after.env.plan.settings.cautious_starts && after.turn.node.verdict().grounds().is_some();
        let may_abstain = after.has_doubted || waits_for_voter || after.env.plan.settings.begins_with_etcd;
        if let Some((candidate, log_end)) = open.filter(|_| !has_held_messages && !may_abstain) {
            require!("no_progress", log_end < after.newest_log, "ignores the candidate {candidate:x}");
        }

        // A deposed leader waits for its rival, and a campaign is refused while a change of members is unapplied.
        let may_be_silent_candidate = after.before.is_leader || after.before.applied < gauges.committed;
        self.may_have_supported |= has_candidate || has_held_messages || may_be_silent_candidate;
        Ok(())
    }
}
