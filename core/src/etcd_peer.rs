//! The messages that pass between a member of Holdfast and one of etcd, while a cluster moves from etcd.
//!
//! Holdfast follows etcd, but never leads it: it sends etcd no entries, snapshots or requests for votes. So it wins an
//! election only if its members are a majority. To Raft, this is a network that loses some messages.

use raft::eraftpb::{Message, MessageType};

use crate::peer::{PeerMessage, PeerRequest};

/// Whether a connection to etcd may send this message.
pub fn may_reach_etcd(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Raft(message) => is_response(message) || only_names_the_leader(message),
        PeerMessage::Forward { .. } | PeerMessage::SnapshotAck { .. } => true,
        PeerMessage::Request { request, .. } => matches!(
            request,
            PeerRequest::ReadIndex | PeerRequest::KeepAlive { .. } | PeerRequest::TimeToLive { .. }
        ),
        _ => false,
    }
}

/// Whether a connection to etcd may pass this message to the node.
pub fn may_come_from_etcd(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Raft(message) => !is_response(message),
        PeerMessage::Response { .. } | PeerMessage::SnapshotChunk(_) => true,
        _ => false,
    }
}

fn is_response(message: &Message) -> bool {
    matches!(
        message.get_msg_type(),
        MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse
    )
}

/// An etcd that has handed over its leadership would otherwise wait seven seconds before it stops.
fn only_names_the_leader(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgHeartbeat && message.commit == 0 && message.context.is_empty()
}
