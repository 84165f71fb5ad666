//! Filters, which act on single messages between members.

use crate::members::MemberGroup;

/// What happens to messages that match a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterAction {
    /// The message waits until it is released.
    Hold,
    /// The message is delivered, and a copy waits until it is released.
    Copy,
    Drop,
}

/// Which messages match. `None`: any.
#[derive(Clone, Debug, PartialEq)]
pub struct MessageFilter {
    /// A kind of message, one of `MESSAGE_KINDS`.
    pub kind: Option<&'static str>,
    pub from: Option<MemberGroup>,
    pub to: Option<MemberGroup>,
    /// Largest number of messages that match.
    pub count: u64,
}

/// Kinds of messages between members.
pub const MESSAGE_KINDS: [&str; 18] = [
    "append",
    "append_response",
    "vote",
    "vote_response",
    "pre_vote",
    "pre_vote_response",
    "heartbeat",
    "heartbeat_response",
    "snapshot",
    "timeout_now",
    "raft",
    "forward",
    "request",
    "response",
    "snapshot_chunk",
    "snapshot_ack",
    "ping",
    "version",
];
