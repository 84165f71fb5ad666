//! Translates between the messages of etcd's Raft and those of the node.
//!
//! Source: etcd's raft 3.7.0 raft.go; etcd 3.7.4 pkg/idutil/id.go.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_core::base::{LogIndex, MemberId};
use holdfast_core::internal::command::Command;
use holdfast_core::internal::raft::to_raft_entry;
use holdfast_core::peer::{PeerMessage, PeerResponse, Proposal};
use holdfast_etcd_files::directory::messages::{Entry, RaftMessage};
use holdfast_etcd_files::directory::{Rules, Unusable, entry, proposal};
use raft::eraftpb::{Message, MessageType};

/// The kinds of messages that mean the same in both libraries, which also number them alike.
const COMMON_KINDS: [MessageType; 9] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

/// etcd's id of a request has two bytes of the member's id before these bits.
const ID_COUNTER_BITS: u32 = 48;

#[derive(Debug)]
pub struct Translation {
    local: MemberId,
    rules: Rules,
    /// etcd's counters begin at the time in milliseconds times 256, far above this one.
    next_id: AtomicU64,
}

impl Translation {
    pub fn new(local: MemberId, rules: Rules) -> Translation {
        Translation { local, rules, next_id: AtomicU64::new((local.0 << ID_COUNTER_BITS) + 1) }
    }

    /// `None`: the node has no use for the message. Errors: it has an entry that this release cannot apply.
    pub fn incoming(&self, message: RaftMessage) -> Result<Option<PeerMessage>, Unusable> {
        // The heartbeats of a stream have no receiver.
        if message.to != self.local.0 {
            return Ok(None);
        }
        if message.kind == MessageType::MsgReadIndexResp as i32 {
            return Ok(self.read_index_response(&message));
        }
        let RaftMessage { kind, to, from, term, log_term, index, commit, reject, reject_hint, .. } = message;
        let Some(msg_type) = COMMON_KINDS.into_iter().find(|known| *known as i32 == kind) else {
            return Ok(None);
        };
        let entries =
            message.entries.into_iter().map(|it| entry::translate_or_name(it, self.rules).map(to_raft_entry));
        Ok(Some(PeerMessage::Raft(Box::new(Message {
            msg_type,
            to,
            from,
            term,
            log_term,
            index,
            commit,
            reject,
            reject_hint,
            entries: entries.collect::<Result<_, _>>()?,
            context: message.context,
            ..Message::default()
        }))))
    }

    /// Translates a message without entries.
    pub fn outgoing(message: Message) -> RaftMessage {
        let Message {
            msg_type, to, from, term, log_term, index, commit, reject, reject_hint, context, ..
        } = message;
        let kind = msg_type as i32;
        RaftMessage {
            kind,
            to,
            from,
            term,
            log_term,
            index,
            commit,
            reject,
            reject_hint,
            context,
            ..RaftMessage::default()
        }
    }

    /// `None`: none of the proposals is for etcd. It would panic at a message without entries.
    pub fn proposals(&self, to: MemberId, proposals: Vec<Proposal>) -> Option<RaftMessage> {
        let translate = |proposal| {
            let Proposal::Command(bytes) = proposal else { return None };
            let command = Command::decode(bytes).expect("this member has encoded it");
            proposal::translate(command, self.next_id.fetch_add(1, Ordering::Relaxed))
        };
        let message = self.request(MessageType::MsgPropose, to, proposals.into_iter().filter_map(translate));
        (!message.entries.is_empty()).then_some(message)
    }

    /// The context must be unique among all members and their runs. It has 16 bytes, the most that a heartbeat may
    /// repeat.
    pub fn read_index_request(&self, to: MemberId, epoch: u64, number: u64) -> RaftMessage {
        let context = [epoch ^ self.local.0, number].map(u64::to_be_bytes).concat();
        self.request(MessageType::MsgReadIndex, to, [context.into()])
    }

    fn read_index_response(&self, message: &RaftMessage) -> Option<PeerMessage> {
        let ([run, number], []) = message.entries.first()?.data.as_chunks() else { return None };
        Some(PeerMessage::Response {
            epoch: u64::from_be_bytes(*run) ^ self.local.0,
            number: u64::from_be_bytes(*number),
            response: PeerResponse::ReadIndex(LogIndex(message.index)),
        })
    }

    /// A request must have no term. A follower of etcd would panic when it forwards one.
    fn request(
        &self,
        kind: MessageType,
        to: MemberId,
        contents: impl IntoIterator<Item = Bytes>,
    ) -> RaftMessage {
        let entries = contents.into_iter().map(|data| Entry { data, ..Entry::default() }).collect();
        RaftMessage { kind: kind as i32, to: to.0, from: self.local.0, entries, ..RaftMessage::default() }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::internal::command::{Action, CommandHeader, RequestId};

    use super::*;

    const LOCAL: MemberId = MemberId(7);
    const LEADER: MemberId = MemberId(9);

    /// What the node receives if the leader returns the entries of a request in a message of this kind.
    fn echo(kind: MessageType, request: RaftMessage) -> Result<Option<PeerMessage>, Unusable> {
        translation().incoming(RaftMessage { kind: kind as i32, to: LOCAL.0, index: 5, ..request })
    }

    fn translation() -> Translation {
        Translation::new(LOCAL, Rules::new(2, 1))
    }

    #[test]
    fn proposal_returns_with_its_id_and_user() {
        let id = RequestId { member: LOCAL, epoch: 3, counter: 4 };
        let header = CommandHeader { id, user: "ann".to_owned(), auth_revision: 6 };
        let command = Command { header, action: Action::Compact { revision: 8 } };
        let request =
            translation().proposals(LEADER, vec![Proposal::Command(command.encode())]).expect("etcd has it");
        let Ok(Some(PeerMessage::Raft(append))) = echo(MessageType::MsgAppend, request) else {
            panic!("no append")
        };
        assert_eq!(append.entries[0].data, command.encode_from_etcd());
    }

    #[test]
    fn no_message_is_sent_for_commands_that_etcd_lacks() {
        let command =
            Command { header: CommandHeader::default(), action: Action::StateVersionSet { version: 9 } };
        let proposals = vec![Proposal::Command(command.encode()), Proposal::Conf(Bytes::new())];
        assert_eq!(translation().proposals(LEADER, proposals), None);
    }

    #[test]
    fn read_index_finds_its_request_and_no_request_of_etcd() {
        let response = PeerResponse::ReadIndex(LogIndex(5));
        let found = echo(MessageType::MsgReadIndexResp, translation().read_index_request(LEADER, 3, 4));
        assert_eq!(
            found.expect("it has no entry"),
            Some(PeerMessage::Response { epoch: 3, number: 4, response })
        );
        let of_etcd = translation().request(MessageType::MsgReadIndex, LEADER, [vec![1; 8].into()]);
        assert_eq!(echo(MessageType::MsgReadIndexResp, of_etcd).expect("it has no entry"), None);
    }

    #[test]
    fn unknown_entry_is_an_error() {
        let unknown =
            translation().request(MessageType::MsgPropose, LEADER, [Bytes::from_static(b"\xfa\x7f\0")]);
        assert!(matches!(echo(MessageType::MsgAppend, unknown), Err(Unusable::Entry { .. })));
    }
}
