//! Reports to a lab which client holds which lease. A production server has no witness.

use std::task::Poll;

use futures_util::{Stream, StreamExt, stream};
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::base::LeaseId;
use tokio::sync::mpsc;

use crate::core_handle::Origin;

/// Receives the grants and renewals that have succeeded.
pub type LeaseWitness = mpsc::UnboundedSender<LeaseUse>;

/// A client's stream of renewals. The client receives a response for each lease that is sent here, as if it had asked.
/// The channel closes with the stream.
pub type RenewalStream = mpsc::UnboundedSender<LeaseId>;

/// A grant or a renewal.
#[derive(Debug)]
pub struct LeaseUse {
    pub lease: LeaseId,
    pub ttl_s: i64,
    pub origin: Origin,
    /// `None`: the lease was granted.
    pub stream: Option<RenewalStream>,
}

impl LeaseUse {
    pub(crate) fn report(self, witness: &LeaseWitness) {
        if self.ttl_s > 0 {
            // The witness is gone if the port is closing.
            witness.send(self).ok();
        }
    }
}

/// Merges the requests of a client with those of the returned `RenewalStream`, until the former end.
pub(crate) fn with_injected<E>(
    mut requests: impl Stream<Item = Result<pb::LeaseKeepAliveRequest, E>> + Unpin,
) -> (impl Stream<Item = Result<pb::LeaseKeepAliveRequest, E>> + Unpin, RenewalStream) {
    let (sender, mut injected) = mpsc::unbounded_channel();
    let merged = stream::poll_fn(move |cx| match injected.poll_recv(cx) {
        Poll::Ready(Some(LeaseId(id))) => Poll::Ready(Some(Ok(pb::LeaseKeepAliveRequest { id }))),
        _ => requests.poll_next_unpin(cx),
    });
    (merged, sender)
}
