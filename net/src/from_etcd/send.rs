//! The streams that an etcd has opened, on which this member sends.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::base::MemberId;
use holdfast_core::internal::etcd_peer::may_reach_etcd;
use holdfast_core::peer::{PeerMessage, PeerRequest, PeerResponse};
use holdfast_etcd_files::directory::messages::RaftMessage;
use raft::eraftpb::MessageType;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{interval, timeout};

use super::leases::LeaseRequests;
use super::{EtcdPeers, Translation, frames};
use crate::peer::{FRAME_BYTES_MAX, PeerEvent};

/// etcd closes a stream that is silent for five seconds.
const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);

/// The body of the response to a member's request for a stream.
pub struct SendingStream {
    pub peers: Arc<EtcdPeers>,
    pub to: MemberId,
    pub body: mpsc::Sender<Bytes>,
}

impl SendingStream {
    /// Sends the messages for the member until the stream ends. `peer_urls` are those that it has named.
    pub async fn send_messages(self, peer_urls: Vec<String>) {
        let shared = &self.peers.shared;
        let (sender, outboxes) = oneshot::channel();
        shared.report(PeerEvent::Hello { from: self.to, peer_urls, outboxes: sender });
        let Ok(outbox) = outboxes.await.map(|outboxes| outboxes.messages) else { return };
        let (connection, _) = outbox.attach();
        let sent_bytes = shared.metrics.sent_bytes.with_label_values(&[&format!("{:x}", self.to)]);
        let mut leases = LeaseRequests::new(Arc::clone(&self.peers), self.to);
        let mut heartbeats = interval(HEARTBEAT_EVERY);
        let mut questions = self.peers.comparisons.questions();
        while !outbox.is_closed() {
            let mut messages = Vec::new();
            tokio::select! {
                biased;
                () = self.body.closed() => break,
                _ = heartbeats.tick() => {
                    messages.push(RaftMessage { kind: MessageType::MsgHeartbeat as i32, ..RaftMessage::default() });
                }
                Ok(()) = questions.changed() => {
                    messages.extend(questions.borrow_and_update().message(&self.peers.translation, self.to));
                }
                response = leases.next_response() => self.peers.deliver(self.to, response).await,
                () = outbox.filled_for_accepted(connection) => {
                    for message in outbox.take_for_accepted(connection, FRAME_BYTES_MAX) {
                        messages.extend(self.route(message, &mut leases).await);
                    }
                }
            }
            let bytes = frames::encode(messages);
            sent_bytes.inc_by(bytes.len() as u64);
            if !bytes.is_empty() && !self.write(bytes).await {
                break;
            }
        }
        if outbox.detach(connection) {
            shared.report(PeerEvent::Unreachable { member: self.to });
        }
    }

    /// Keeps the stream for entries open, although it never has any. Otherwise etcd would count this member as
    /// inactive.
    pub async fn send_no_entries(self) {
        while self.write(Bytes::from_static(&[frames::kind::HEARTBEAT])).await {
            tokio::time::sleep(HEARTBEAT_EVERY).await;
        }
    }

    /// Returns false if the stream must end.
    async fn write(&self, bytes: Bytes) -> bool {
        !self.peers.dismisses(self.to)
            && matches!(timeout(self.peers.shared.timeouts.write, self.body.send(bytes)).await, Ok(Ok(())))
    }

    /// Returns a message for the stream, or passes it on in another way.
    async fn route(&self, message: PeerMessage, leases: &mut LeaseRequests) -> Option<RaftMessage> {
        let translation = &self.peers.translation;
        let is_allowed = may_reach_etcd(&message);
        match message {
            // Without a response, the check of the data at a start would wait for its timeout.
            PeerMessage::Request { epoch, number, .. } if !is_allowed => {
                let response = PeerResponse::NotLeader;
                self.peers.deliver(self.to, PeerMessage::Response { epoch, number, response }).await;
            }
            _ if !is_allowed => {}
            PeerMessage::Raft(message) => return Some(Translation::outgoing(*message)),
            PeerMessage::Forward { commands } => return translation.proposals(self.to, commands),
            PeerMessage::Request { epoch, number, request: PeerRequest::ReadIndex } => {
                return Some(translation.read_index_request(self.to, epoch, number));
            }
            PeerMessage::Request { epoch, number, request } => leases.add(epoch, number, request),
            PeerMessage::SnapshotAck { transfer, next } => self.peers.snapshots.on_ack(transfer, next),
            other => unreachable!("{other:?} needs a translation"),
        }
        None
    }
}
