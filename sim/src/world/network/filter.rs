//! Message filters of scripts: they hold, copy or drop the messages that match them.

use holdfast_core::peer::PeerMessage;
use holdfast_scenarios::FilterAction;
use raft::eraftpb::MessageType;

use super::Network;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// Members at one end of a link; `None`: any.
pub type Side = Option<Vec<usize>>;

/// A filter, and the messages that it has held or copied.
#[derive(Debug)]
pub struct ActiveFilter {
    action: FilterAction,
    kind: Option<&'static str>,
    /// Senders and receivers.
    link: (Side, Side),
    /// How many more messages it may match.
    matches_left: u64,
    messages: Vec<FilteredMessage>,
}

#[derive(Clone, Debug)]
pub struct FilteredMessage {
    pub from: usize,
    pub to: usize,
    pub from_run: usize,
    pub message: PeerMessage,
}

impl Network {
    /// Adds a filter; returns its number.
    pub fn add_filter(
        &mut self,
        action: FilterAction,
        kind: Option<&'static str>,
        link: (Side, Side),
        count: u64,
    ) -> usize {
        self.filters.push(ActiveFilter { action, kind, link, matches_left: count, messages: Vec::new() });
        self.filters.len() - 1
    }

    /// Number of messages that a filter has held or copied, and that were not released.
    pub fn held_messages(&self, number: usize) -> usize {
        self.filters[number].messages.len()
    }

    /// Ends a filter. The messages that it holds can still be released.
    pub fn end_filter(&mut self, number: usize) {
        self.filters[number].matches_left = 0;
    }

    pub fn end_filters(&mut self) {
        self.filters.iter_mut().for_each(|filter| filter.matches_left = 0);
    }

    /// Applies the filters to a message. `None`: it is delivered as usual.
    pub fn apply_filters(&mut self, sent: &FilteredMessage) -> Option<FilterAction> {
        let mut action = None;
        for filter in &mut self.filters {
            let matches = filter.matches_left > 0
                && filter.link.0.as_ref().is_none_or(|from| from.contains(&sent.from))
                && filter.link.1.as_ref().is_none_or(|to| to.contains(&sent.to))
                && filter.kind.is_none_or(|wanted| wanted == kind_of(&sent.message));
            if !matches {
                continue;
            }
            filter.matches_left -= 1;
            if filter.action != FilterAction::Drop {
                filter.messages.push(sent.clone());
            }
            if filter.action != FilterAction::Copy {
                return Some(filter.action);
            }
            action = Some(FilterAction::Copy);
        }
        action
    }

    pub fn has_filters(&self) -> bool {
        !self.filters.is_empty()
    }

    /// Sends the first `count` messages that a filter holds, in their original order, `times` times.
    pub fn release_messages(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        number: usize,
        count: u64,
        times: u64,
    ) {
        let held = &mut self.filters[number].messages;
        let count = usize::try_from(count).unwrap_or(usize::MAX).min(held.len());
        let released: Vec<FilteredMessage> = held.drain(..count).collect();
        for _ in 0..times {
            for message in &released {
                self.dispatch(env, machines, message.clone(), 0);
            }
        }
    }
}

/// The kind of a message, one of `MESSAGE_KINDS`.
pub fn kind_of(message: &PeerMessage) -> &'static str {
    match message {
        PeerMessage::Raft(message) => match message.get_msg_type() {
            MessageType::MsgAppend => "append",
            MessageType::MsgAppendResponse => "append_response",
            MessageType::MsgRequestVote => "vote",
            MessageType::MsgRequestVoteResponse => "vote_response",
            MessageType::MsgRequestPreVote => "pre_vote",
            MessageType::MsgRequestPreVoteResponse => "pre_vote_response",
            MessageType::MsgHeartbeat => "heartbeat",
            MessageType::MsgHeartbeatResponse => "heartbeat_response",
            MessageType::MsgSnapshot => "snapshot",
            MessageType::MsgTimeoutNow => "timeout_now",
            _ => "raft",
        },
        PeerMessage::Forward { .. } => "forward",
        PeerMessage::Request { .. } => "request",
        PeerMessage::Response { .. } => "response",
        PeerMessage::SnapshotChunk(_) => "snapshot_chunk",
        PeerMessage::SnapshotAck { .. } => "snapshot_ack",
        PeerMessage::Ping => "ping",
        PeerMessage::StateVersion { .. } | PeerMessage::Release { .. } => "version",
    }
}
