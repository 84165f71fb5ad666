//! A follower that hears its leader neither asks for a pre-vote nor grants one. An election needs the pre-votes of a
//! majority, so a leader that a majority hears is never replaced.
//!
//! With ordered elections, a follower also gives up its leader as soon as it may.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::peer::PeerMessage;
use raft::eraftpb::MessageType;

use super::{After, Before, Monitor, Verdict, require};

#[derive(Debug, Default)]
pub struct Loyalty {
    /// The members of whose end the next turn has evidence.
    pub ended: Vec<MemberId>,
    orders_elections: bool,
    /// A member that installs a snapshot cannot campaign.
    has_received_snapshot: bool,
    /// The member that it followed after the last turn.
    leader: Option<MemberId>,
    /// Ticks since the last heartbeat, which is never dropped, and since any message of Raft.
    ticks_without_heartbeat: u32,
    ticks_without_message: u32,
    /// Whether something in this turn allows it to give up its leader.
    pub has_reason: bool,
    /// Whether messages of a time without a leader may still wait for the disk.
    has_earlier_messages: bool,
}

impl Loyalty {
    pub fn new(orders_elections: bool) -> Loyalty {
        Loyalty { orders_elections, ..Loyalty::default() }
    }

    /// Whether nothing can have kept the member from an ordered election.
    fn has_to_act(&self, after: &After<'_>) -> bool {
        let node = after.turn.node;
        let voters = || node.state().members.voters();
        self.orders_elections
            && !self.has_received_snapshot
            && !after.env.plan.settings.begins_with_etcd
            && voters().count() > 1
            && voters().any(|voter| voter.id == node.id())
            && !after.has_changed_members(after.before.applied)
    }

    fn is_bound(&self, after: &After<'_>) -> bool {
        let members = &after.turn.node.state().members;
        self.leader.is_some_and(|leader| !self.ended.contains(&leader) && !members.is_removed(leader))
            && !self.has_reason
            && after.before.term == after.turn.gauges.term
            && !after.has_changed_members(after.before.applied)
    }
}

impl Monitor for Loyalty {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        match input {
            Input::Tick => {
                self.ticks_without_heartbeat += 1;
                self.ticks_without_message += 1;
            }
            Input::Peer { from, message: PeerMessage::Raft(message) } if self.leader == Some(*from) => {
                self.ticks_without_message = 0;
                let kind = message.get_msg_type();
                self.has_reason |=
                    kind == MessageType::MsgRequestPreVote && message.term > before.gauges.term;
                let is_valid = message.to == before.node.id().0 && before.env.plan.network.hostile == 0.0;
                if kind == MessageType::MsgHeartbeat && message.term == before.gauges.term && is_valid {
                    self.ticks_without_heartbeat = 0;
                }
            }
            Input::Peer { message: PeerMessage::SnapshotChunk(_), .. } => self.has_received_snapshot = true,
            _ => {}
        }
        self.has_reason |= self.ticks_without_heartbeat >= before.election_ticks;
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        if let Effect::Send { message: PeerMessage::Raft(message), .. } = effect
            && matches!(
                message.get_msg_type(),
                MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse
            )
            && !message.reject
            && message.term > after.turn.gauges.term
        {
            require!(
                "election",
                self.has_earlier_messages || !self.is_bound(after),
                "supports an election while it hears its leader"
            );
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let node = after.turn.node;
        let leader = node.election_status().leader.filter(|leader| *leader != node.id());
        let is_bound = self.is_bound(after);
        require!("election", leader == self.leader || !is_bound, "gives up a leader that it hears");
        if leader != self.leader || after.before.term != after.turn.gauges.term {
            self.ticks_without_heartbeat = u32::from(after.turn.has_tick);
            self.ticks_without_message = 0;
        }
        if after.turn.gauges.applied != after.before.applied {
            self.ticks_without_message = 0;
        }
        let is_overdue = self.ticks_without_message > after.election_ticks;
        if leader.is_some_and(|leader| is_overdue || self.ended.contains(&leader)) {
            require!("no_progress", !self.has_to_act(after), "keeps a leader that has ended or is silent");
        }
        self.has_earlier_messages = (self.has_earlier_messages || !is_bound) && node.queues().messages > 0;
        self.leader = leader;
        self.has_reason = false;
        self.ended.clear();
        Ok(())
    }
}
