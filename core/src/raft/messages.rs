//! Messages to other members, which wait until everything that they promise is durable.

use raft::eraftpb::{Message, MessageType};

use super::Consensus;
use crate::base::MemberId;

impl Consensus {
    /// Queues messages until they may be sent. The announcement of a snapshot is sent with its last chunk instead.
    pub(super) fn queue_messages(&mut self, messages: Vec<Message>, by_leader: bool) {
        for message in messages {
            match message.get_msg_type() {
                MessageType::MsgSnapshot => self.output.needing_snapshot.push(MemberId(message.to)),
                // A leader that was deposed in this turn would keep these until its new term is durable.
                MessageType::MsgAppend if message.term < self.raw.raft.term => {}
                _ => self.send(message, by_leader),
            }
        }
    }

    pub(super) fn send(&mut self, mut message: Message, by_leader: bool) {
        self.name_leadership(&mut message);
        self.durability.hold(message, by_leader);
    }

    /// Whether `step` would accept this message.
    pub fn is_valid(&self, from: MemberId, message: &Message) -> bool {
        super::check(message, from.0, self.receiver()).is_ok()
    }

    /// Decides whether elections begin with a pre-vote even if the configuration has none.
    pub fn require_pre_vote(&mut self, is_required: bool) {
        self.may_lose = is_required;
        self.raw.raft.pre_vote = self.config.pre_vote || is_required;
    }

    /// Takes the next message that may be sent now.
    pub fn next_message(&mut self) -> Option<Message> {
        self.durability.next_message()
    }

    /// Whether a message to this member may not be sent yet.
    pub fn has_held_message(&self, to: MemberId) -> bool {
        self.durability.has_held_message(to)
    }
}
