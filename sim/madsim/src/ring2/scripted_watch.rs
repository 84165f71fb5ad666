//! Watch streams of scenarios. Every message is recorded until the stream breaks or the run ends.

use std::sync::Arc;

use holdfast_core::boundary::StreamOp;
use holdfast_net::core_response;
use holdfast_net::listen::PACE;
use holdfast_net::proto::etcdserverpb::{self as pb, watch_client::WatchClient};
use madsim::runtime::NodeHandle;
use tokio::sync::{mpsc, watch};
use tonic::Request;

use super::member::SimMember;
use super::stubs;
use crate::clients::client::Shared;
use crate::clients::history::StreamId;
use holdfast_sim::blackbox::history::StreamMessage;

/// Read interval of a client that does not read: longer than any scenario.
const NEVER_NS: u64 = 3_600_000_000_000;

/// The client's side of a stream.
pub struct ScriptedWatch {
    id: StreamId,
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
}

impl ScriptedWatch {
    pub fn open(
        clients: &NodeHandle,
        shared: &Shared,
        member: &Arc<SimMember>,
        reads: bool,
        mut end_signal: watch::Receiver<bool>,
    ) -> ScriptedWatch {
        let (requests, receiver) = mpsc::unbounded_channel();
        let id = shared.record(|history, _| history.open_stream(None));
        let (shared, channel) = (shared.clone(), member.server().channel());
        clients.spawn(async move {
            let requests = futures_util::stream::unfold(
                receiver,
                |mut receiver: mpsc::UnboundedReceiver<_>| async move {
                    let request = receiver.recv().await?;
                    Some((request, receiver))
                },
            );
            let mut call = Request::new(requests);
            if !reads {
                call.metadata_mut().insert(PACE, NEVER_NS.into());
            }
            let Ok(responses) = WatchClient::new(channel).watch(call).await else { return };
            let mut responses = responses.into_inner();
            loop {
                let received = tokio::select! {
                    biased;
                    received = responses.message() => received,
                    _ = end_signal.wait_for(|has_ended| *has_ended) => return,
                };
                let Ok(Some(received)) = received else { return };
                let response = core_response::watch_response(&received);
                shared.record(|history, now_ns| {
                    history.record_message(id, now_ns, StreamMessage::Received(response))
                });
            }
        });
        ScriptedWatch { id, requests }
    }

    /// Sends an operation on the stream. If the connection is broken, it is lost.
    pub fn send(&self, shared: &Shared, op: &StreamOp) {
        if let Some(request) = stubs::watch_request(op) {
            shared.record(|history, now_ns| {
                history.record_message(self.id, now_ns, StreamMessage::Sent(op.clone()))
            });
            self.requests.send(request).ok();
        }
    }
}
