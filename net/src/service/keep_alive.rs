//! A stream of lease renewals. All that have arrived go to the node at once, so that they share a round with the
//! quorum. Their responses keep the order of the requests.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::{FutureExt, Stream, StreamExt};
use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::Status as Refusal;
use holdfast_core::base::{LeaseId, WaiterId};
use holdfast_core::internal::lease::STREAM_RENEWALS_MAX;
use holdfast_core::request::{Credentials, Request, Response};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tonic::Status;

use super::mismatched;
use super::refusal::{refusal, with_grpc_go_text};
use crate::batcher::Received;
use crate::connection_memory::{Charge, Connection};
use crate::core_handle::{CoreHandle, Origin};

/// Renewals that any stream may have in progress.
const OWN_RENEWALS: usize = 16;

/// Renewals of all streams beyond their own ones. Each takes about 500 bytes until its client has read the response.
pub(super) const SHARED_RENEWALS_MAX: usize = 8 * STREAM_RENEWALS_MAX;

/// Renewals beyond a stream's own ones count for its connection in blocks of this many. Most of a block's size is for
/// the frames that wait behind them in the transport, which nothing else counts.
const BLOCK_RENEWALS: usize = 64;
const BLOCK_BYTES: u64 = 256 << 10;

/// The responses to the `requests` of a client. They end after the last request, or with the first error.
pub(super) struct KeepAliveStream<S> {
    core_handle: CoreHandle,
    origin: Origin,
    credentials: Credentials,
    requests: S,
    /// How the requests have ended, once they have.
    end: Option<Result<(), Status>>,
    /// Oldest first.
    renewals: VecDeque<Renewal>,
    shared: Arc<Semaphore>,
    connection: Option<Connection>,
    blocks: Vec<Charge>,
}

/// A renewal whose response has not been passed on.
struct Renewal {
    waiter: WaiterId,
    response: oneshot::Receiver<Received>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl<S: Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>> + Unpin> KeepAliveStream<S> {
    /// `shared`: a permit for each renewal beyond a stream's own ones.
    pub fn new(
        core_handle: CoreHandle,
        (origin, credentials): (Origin, Credentials),
        requests: S,
        shared: Arc<Semaphore>,
    ) -> KeepAliveStream<S> {
        let renewals = VecDeque::new();
        KeepAliveStream {
            core_handle,
            origin,
            credentials,
            requests,
            end: None,
            renewals,
            shared,
            connection: None,
            blocks: Vec::new(),
        }
    }

    /// Lets the renewals count for this connection.
    pub fn of(mut self, connection: Option<Connection>) -> KeepAliveStream<S> {
        self.connection = connection;
        self
    }

    /// Holds the memory for one more renewal than are in progress. Returns false if there is none.
    fn hold_next(&mut self) -> bool {
        let Some(connection) = &self.connection else { return true };
        let block_count = (self.renewals.len() + 1).saturating_sub(OWN_RENEWALS).div_ceil(BLOCK_RENEWALS);
        self.blocks.truncate(block_count);
        if self.blocks.len() < block_count {
            self.blocks.extend(connection.try_hold_messages(BLOCK_BYTES));
        }
        self.blocks.len() == block_count
    }

    /// Passes requests to the node until none has arrived, or too many are in progress. In that case, the next response
    /// wakes the stream.
    fn send_requests(&mut self, cx: &mut Context<'_>) {
        while self.end.is_none() && self.renewals.len() < STREAM_RENEWALS_MAX && self.hold_next() {
            let needs_permit = self.renewals.len() >= OWN_RENEWALS;
            let permit = needs_permit.then(|| Arc::clone(&self.shared).try_acquire_owned());
            let Ok(permit) = permit.transpose() else { return };
            match self.requests.poll_next_unpin(cx) {
                Poll::Pending => return,
                Poll::Ready(None) => self.end = Some(Ok(())),
                Poll::Ready(Some(Err(status))) => self.end = Some(Err(with_grpc_go_text(status))),
                Poll::Ready(Some(Ok(request))) => {
                    let renew = Request::LeaseKeepAlive { id: LeaseId(request.id) };
                    let (waiter, response) =
                        self.core_handle.begin_call(self.origin, self.credentials.clone(), renew);
                    self.renewals.push_back(Renewal { waiter, response, _permit: permit });
                }
            }
        }
    }
}

impl<S: Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>> + Unpin> Stream for KeepAliveStream<S> {
    type Item = Result<pb::LeaseKeepAliveResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.send_requests(cx);
        let Some(oldest) = self.renewals.front_mut() else {
            let Some(end) = &mut self.end else { return Poll::Pending };
            return Poll::Ready(std::mem::replace(end, Ok(())).err().map(Err));
        };
        let received = ready!(oldest.response.poll_unpin(cx)).unwrap_or(Received::of(Err(Refusal::Stopped)));
        self.renewals.pop_front();
        Poll::Ready(Some(received.convert(refusal).map(|(response, _)| match response {
            Response::LeaseKeepAlive { header, id, ttl } => {
                let header = Some(convert::header(self.core_handle.identity(), header));
                pb::LeaseKeepAliveResponse { header, id: id.0, ttl }
            }
            other => mismatched("LeaseKeepAlive", &other),
        })))
    }
}

impl<S> Drop for KeepAliveStream<S> {
    fn drop(&mut self) {
        self.renewals.iter().for_each(|renewal| self.core_handle.abandon(renewal.waiter));
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use crate::core_handle::Call;
    use futures_util::stream;
    use holdfast_api::clock::WallClock;
    use holdfast_core::base::{ClusterId, MemberId};

    use super::*;
    use crate::core_handle::{Inbound, Inbox, Reply, ServerInfo};

    /// A stream whose client has sent renewals of the leases 0 to `count - 1`, and the queue of its node.
    fn stream_of(count: i64, permits: usize) -> (impl Stream<Item = Result<i64, Status>> + Unpin, Inbox) {
        let (core_handle, inbox) = CoreHandle::new(
            ServerInfo {
                cluster_id: ClusterId(1),
                member_id: MemberId(2),
                request_bytes_max: 1 << 20,
                election_timeout_ms: 1_000,
                wall: WallClock::TRUE,
            },
            None,
        );
        let requests = stream::iter((0..count).map(|id| Ok(pb::LeaseKeepAliveRequest { id })));
        let caller = (Origin::Member, Credentials::None);
        let responses =
            KeepAliveStream::new(core_handle, caller, requests, Arc::new(Semaphore::new(permits)));
        (responses.map(|response| Ok(response?.id)), inbox)
    }

    fn take_calls(inbox: &mut Inbox) -> Vec<(LeaseId, Reply)> {
        let call = |inbound| match inbound {
            Inbound::Call(Call { request: Request::LeaseKeepAlive { id }, reply, .. }) => (id, reply),
            other => panic!("{other:?}"),
        };
        std::iter::from_fn(|| inbox.try_recv().ok()).map(call).collect()
    }

    #[tokio::test]
    async fn renewals_are_sent_together_and_their_responses_keep_the_order() {
        let (mut responses, mut inbox) = stream_of(100, 100);
        assert!(responses.next().now_or_never().is_none());
        let calls = take_calls(&mut inbox);
        assert_eq!(calls.len(), 100);
        for (id, reply) in calls.into_iter().rev() {
            let response = Response::LeaseKeepAlive { header: Default::default(), id, ttl: 10 };
            reply.send(Ok(response)).expect("the stream waits");
        }
        let ids: Vec<i64> = responses.map(|id| id.expect("the lease is renewed")).collect().await;
        assert_eq!(ids, (0..100).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn renewals_in_progress_are_limited() {
        for (permits, expected) in [(0, OWN_RENEWALS), (5, OWN_RENEWALS + 5), (10_000, STREAM_RENEWALS_MAX)] {
            let (mut responses, mut inbox) = stream_of(10_000, permits);
            assert!(responses.next().now_or_never().is_none());
            assert_eq!(take_calls(&mut inbox).len(), expected);
        }
    }
}
