//! The interface between the services and the core loop: one queue for inputs, and one response channel for each call.
//!
//! Cost of a call: one queue push, one oneshot channel (one allocation), two relaxed atomic additions. Callers with a
//! `CallBatcher` share wake-ups in both directions. The queue needs no limit of its own: each caller has a limited
//! number of calls in it, the transport limits the number of streams and so of callers, and the core refuses proposals
//! above `Limits::proposals_max`.

pub(crate) mod gate;
pub(crate) mod lease_witness;
mod starting;
pub mod usage;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use holdfast_api::proto::holdfast::v1::ClientsResponse;
pub use holdfast_api::server_info::ServerInfo;
use holdfast_core::base::{StreamId, WaiterId};
use holdfast_core::boundary::{StreamOp, WatchResponse};
use holdfast_core::internal::auth::ROOT;
use holdfast_core::internal::clients::MemoryHolder;
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_core::{ClientAddress, Status};
use tokio::sync::{Notify, mpsc, oneshot};

use self::gate::Gate;
use self::lease_witness::LeaseWitness;
use crate::batcher::{CallBatcher, Received};
pub use crate::batcher::{Reply, ReplyBatch};
use crate::connection_memory::ConnectionMemory;
use crate::host_facts::HostFacts;
use crate::readers::{Reader, Readers};
use crate::spans;
use crate::tokens::SignedTokens;

/// What services send to the core loop.
/// Order: the `Call` of a waiter precedes its `Abandon`, and the `OpenStream` of a stream precedes its `Stream`s.
#[derive(Debug)]
pub enum Inbound {
    /// Becomes `Input::Client`.
    Call(Call),
    /// Becomes `Input::Abandon`. It is sent if the waiter has not received its reply, and for a `HeldMemory`.
    Abandon { waiter: WaiterId },
    /// Registers `out`, to which each `Effect::Deliver` of `stream` is sent. The core opens the stream only with the
    /// first `StreamOp`. If a send to `out` fails, the `Close` of the stream is already in the queue.
    OpenStream { stream: StreamId, origin: Origin, out: mpsc::UnboundedSender<WatchResponse> },
    /// Becomes `Input::Stream`. After `StreamOp::Close`, the `out` of the stream may be dropped.
    Stream { stream: StreamId, op: StreamOp },
    /// Not an input: the core loop itself knows the clients.
    Clients { reply: oneshot::Sender<ClientsResponse> },
    /// Not an input: checks that the credentials belong to a user with the role root, or that authentication is
    /// disabled.
    CheckRoot { credentials: Credentials, reply: oneshot::Sender<Result<(), Status>> },
    /// Not an input: a request of `holdfastctl top` or `holdfastctl client` for the account of clients.
    Usage(Box<usage::UsageRequest>),
    /// The inputs of the callers that share a `CallBatcher`, in the order in which they were sent.
    Batch(Vec<Inbound>),
}

/// A request, with the way back for its `Effect::Reply`.
#[derive(Debug)]
pub struct Call {
    pub waiter: WaiterId,
    pub credentials: Credentials,
    pub request: Request,
    pub reply: Reply,
    pub origin: Origin,
}

/// The sender of a call or stream, for the journal and the report about clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Origin {
    /// The member itself.
    #[default]
    Member,
    Tcp(SocketAddr),
    /// A Unix socket of this machine.
    Unix,
}

impl Origin {
    /// The client that shares the node's work with others: a connection, by a hash of its address.
    pub fn client(self) -> u16 {
        let Origin::Tcp(address) = self else { return u16::from(self == Origin::Unix) };
        WaiterId::of_client(BuildHasherDefault::<DefaultHasher>::new().hash_one(address) as u16, 0).client()
    }

    /// `None`: the member itself.
    pub fn address(self) -> Option<ClientAddress> {
        match self {
            Origin::Member => None,
            Origin::Tcp(address) => {
                Some(ClientAddress::Tcp(SocketAddr::new(address.ip().to_canonical(), address.port())))
            }
            Origin::Unix => Some(ClientAddress::Unix),
        }
    }
}

/// The receiver of the core loop's queue. When it is dropped, callers get `Status::Stopped`.
pub type Inbox = mpsc::UnboundedReceiver<Inbound>;

/// What services need to know about the state of the node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ServiceState {
    pub(crate) leader_known: bool,
    /// Since when the next leader is expected.
    leader_lost_at: Option<tokio::time::Instant>,
    pub(crate) is_learner: bool,
    pub(crate) closing: bool,
    /// Whether the member may not serve its data yet.
    pub(crate) is_starting: bool,
}

/// Sends requests to the core loop; clones share its queue.
#[derive(Clone, Debug)]
pub struct CoreHandle {
    shared: Arc<Shared>,
    /// `None`: callers may run on any runtime, and each call is sent by itself.
    batcher: Option<Arc<CallBatcher>>,
    /// The origin of calls that do not name another one.
    pub(crate) origin: Origin,
    pub(crate) lease_witness: Option<LeaseWitness>,
    pub(crate) session_gate: Option<Arc<Gate>>,
}

#[derive(Debug)]
struct Shared {
    inbound: mpsc::UnboundedSender<Inbound>,
    /// The next id of a waiter or stream. Ids only have to be unique.
    next_id: AtomicU64,
    state: Mutex<ServiceState>,
    /// Wakes the tasks that wait for a change, in the order in which they began to wait. A `watch` channel would wake
    /// them in random order, so that runs of the simulator with the same seed would differ.
    changed: Notify,
    identity: ServerInfo,
    /// `None`: the node creates and verifies its own tokens.
    signed_tokens: Option<Arc<dyn SignedTokens>>,
    connection_memory: ConnectionMemory,
    readers: Readers,
    host_facts: Mutex<HostFacts>,
}

impl CoreHandle {
    /// Creates a handle and the receiver for the core loop. No leader is known at first.
    /// If `signed_tokens` is given, the handle verifies signed tokens (JWT).
    pub fn new(identity: ServerInfo, signed_tokens: Option<Arc<dyn SignedTokens>>) -> (CoreHandle, Inbox) {
        let (inbound, inbox) = mpsc::unbounded_channel();
        let state = Mutex::default();
        let changed = Notify::new();
        let next_id = AtomicU64::new(1);
        let shared = Shared {
            inbound,
            next_id,
            state,
            changed,
            identity,
            signed_tokens,
            connection_memory: ConnectionMemory::default(),
            readers: Readers::default(),
            host_facts: Mutex::default(),
        };
        (
            CoreHandle {
                shared: Arc::new(shared),
                batcher: None,
                origin: Origin::Member,
                lease_witness: None,
                session_gate: None,
            },
            inbox,
        )
    }

    /// Returns a handle for callers that all run on the same single-threaded runtime. Their calls and responses are
    /// passed in batches.
    pub fn with_batcher(&self) -> CoreHandle {
        CoreHandle { batcher: Some(Arc::new(CallBatcher::new())), ..self.clone() }
    }

    /// Returns a handle whose requests all have this origin. It is used for calls that consist of several requests.
    pub fn with_origin(&self, origin: Origin) -> CoreHandle {
        CoreHandle { origin, ..self.clone() }
    }

    /// Returns a handle for services that report the grants and renewals of their clients.
    pub fn with_lease_witness(self, witness: LeaseWitness) -> CoreHandle {
        CoreHandle { lease_witness: Some(witness), ..self }
    }

    /// Returns a handle with which each step of a lock or an election passes `gate`.
    pub fn with_session_gate(self, gate: Arc<Gate>) -> CoreHandle {
        CoreHandle { session_gate: Some(gate), ..self }
    }

    pub fn identity(&self) -> &ServerInfo {
        &self.shared.identity
    }

    /// `None`: the node creates and verifies its own tokens.
    pub fn signed_tokens(&self) -> Option<&dyn SignedTokens> {
        self.shared.signed_tokens.as_deref()
    }

    /// The account of the ports that have it in their `ConnectionLimit`. It has no limit at first.
    pub fn connection_memory(&self) -> &ConnectionMemory {
        &self.shared.connection_memory
    }

    /// The clients of large responses and of watch streams.
    pub fn readers(&self) -> &Readers {
        &self.shared.readers
    }

    /// What the member reports in addition to the status of the node.
    pub fn host_facts(&self) -> MutexGuard<'_, HostFacts> {
        self.shared.host_facts.lock().expect("no thread panics while it holds the lock")
    }

    /// Replaces a signed token with its user. An invalid token is passed on unchanged, and the node refuses it.
    fn verify_token(&self, credentials: Credentials) -> Credentials {
        match (&credentials, self.signed_tokens()) {
            (Credentials::Token(token), Some(tokens)) => match tokens.read(&token.0) {
                Some((user, auth_revision)) => Credentials::Signed { user, auth_revision },
                None => credentials,
            },
            _ => credentials,
        }
    }

    /// Sends a request to the node and waits for the response. Dropping the future abandons the call.
    /// Errors: the node's refusal; `Status::Stopped` if the core loop is gone.
    pub async fn call(&self, credentials: Credentials, request: Request) -> Result<Response, Status> {
        self.call_from(self.origin, credentials, request).await
    }

    /// Like `call`, for a caller with another origin than that of this handle.
    pub async fn call_from(
        &self,
        origin: Origin,
        credentials: Credentials,
        request: Request,
    ) -> Result<Response, Status> {
        self.call_holding(origin, credentials, request).await.result
    }

    /// Like `call_from`, but also returns the memory that the node counts for a large response.
    pub(crate) async fn call_holding(
        &self,
        origin: Origin,
        credentials: Credentials,
        request: Request,
    ) -> Received {
        let (waiter, response) = self.begin_call(origin, credentials, request);
        let mut abandon = AbandonOnDrop { core_handle: self, waiter, armed: true };
        let result = response.await;
        abandon.armed = false;
        result.unwrap_or(Received::of(Err(Status::Stopped)))
    }

    /// Sends a request. The caller has to wait for the response, or to call `abandon`. If the core loop is gone, the
    /// channel is closed.
    pub(crate) fn begin_call(
        &self,
        origin: Origin,
        credentials: Credentials,
        request: Request,
    ) -> (WaiterId, oneshot::Receiver<Received>) {
        let waiter = WaiterId::of_client(origin.client(), self.next_id());
        let (reply, response) = oneshot::channel();
        let mut reply = Reply::new(reply, self.batcher.clone());
        reply.span = spans::requests::begin(&request);
        let credentials = self.verify_token(credentials);
        self.send(Inbound::Call(Call { waiter, credentials, request, reply, origin })).ok();
        (waiter, response)
    }

    pub(crate) fn abandon(&self, waiter: WaiterId) {
        // If the core loop is gone, there is nothing to abandon.
        self.send(Inbound::Abandon { waiter }).ok();
    }

    /// Creates the value that stands for the memory of the response to `waiter`.
    pub fn hold(&self, waiter: WaiterId) -> HeldMemory {
        HeldMemory { release: Arc::new(Release { shared: Arc::clone(&self.shared), waiter }) }
    }

    /// Sends a request without waiting for its response. If the request fails, the caller does not notice.
    pub fn call_detached(&self, credentials: Credentials, request: Request) {
        // If the core loop is gone, the request is lost.
        self.send(self.detached(credentials, request)).ok();
    }

    /// Like `call_detached`, for any number of requests, which the node receives in the same turn.
    pub fn call_all_detached(&self, credentials: &Credentials, requests: impl Iterator<Item = Request>) {
        let calls = requests.map(|request| self.detached(credentials.clone(), request));
        // If the core loop is gone, the requests are lost.
        self.send(Inbound::Batch(calls.collect())).ok();
    }

    fn detached(&self, credentials: Credentials, request: Request) -> Inbound {
        let reply = Reply::new(oneshot::channel().0, None);
        let credentials = self.verify_token(credentials);
        let waiter = WaiterId(self.next_id());
        Inbound::Call(Call { waiter, credentials, request, reply, origin: self.origin })
    }

    /// Like `call`, for requests of the member itself. They have the permissions of root, even if there is no such
    /// user.
    pub async fn call_as_root(&self, request: Request) -> Result<Response, Status> {
        self.call(Credentials::Certificate(ROOT.to_owned()), request).await
    }

    /// Opens a watch stream. Its watches are authorized with these credentials.
    /// Errors: `Status::Stopped` if the core loop is gone.
    pub fn open_stream(&self, credentials: Credentials) -> Result<WatchHandle, Status> {
        let stream = StreamId(self.next_id());
        let (out, responses) = mpsc::unbounded_channel();
        let open = Inbound::OpenStream { stream, origin: self.origin, out };
        self.send(open).map_err(|LoopEnded| Status::Stopped)?;
        let handle = WatchHandle { core_handle: self.clone(), stream, responses };
        if credentials != Credentials::None {
            handle.send(StreamOp::Open { credentials: self.verify_token(credentials) });
        }
        Ok(handle)
    }

    /// Returns what clients have sent to this member, and the keys that they watch. The header is missing.
    /// Errors: `Status::Stopped` if the core loop has ended.
    pub async fn clients(&self) -> Result<ClientsResponse, Status> {
        let (reply, response) = oneshot::channel();
        self.send(Inbound::Clients { reply }).map_err(|LoopEnded| Status::Stopped)?;
        response.await.map_err(|_| Status::Stopped)
    }

    /// Checks in the state of this member that a caller has the role root. The check needs no quorum. It does not
    /// notice that a simple token has expired since the last tick, so it must follow a call with the same credentials.
    /// Errors: those of UserList.
    pub(crate) async fn check_root(&self, credentials: Credentials) -> Result<(), Status> {
        let (reply, response) = oneshot::channel();
        let credentials = self.verify_token(credentials);
        self.send(Inbound::CheckRoot { credentials, reply }).map_err(|LoopEnded| Status::Stopped)?;
        response.await.unwrap_or(Err(Status::Stopped))
    }

    /// Records whether the node knows a leader. The core loop calls this at each change.
    pub fn set_leader_known(&self, known: bool) {
        self.update_state(|state| (state.leader_known, state.leader_lost_at) = (known, None));
    }

    /// Like `set_leader_known(false)`, but for one election timeout, calls that require a leader wait for the next.
    pub fn expect_next_leader(&self) {
        let now = tokio::time::Instant::now();
        self.update_state(|state| (state.leader_known, state.leader_lost_at) = (false, Some(now)));
    }

    /// Waits at most for `patience` if a leader is expected. Returns whether one is known.
    pub(crate) async fn wait_for_next_leader(&self, patience: Duration) -> bool {
        if let Some(lost_at) = self.state().leader_lost_at {
            let left =
                Duration::from_millis(self.identity().election_timeout_ms).saturating_sub(lost_at.elapsed());
            let elected = self.wait_for(|state| state.leader_known || state.closing);
            tokio::time::timeout(left.min(patience), elected).await.ok();
        }
        self.is_leader_known()
    }

    pub fn is_leader_known(&self) -> bool {
        self.state().leader_known
    }

    /// Records whether the member is a learner. The core loop calls this at each change.
    pub fn set_learner(&self, is_learner: bool) {
        self.update_state(|state| state.is_learner = is_learner);
    }

    pub fn is_learner(&self) -> bool {
        self.state().is_learner
    }

    /// Records that the member is about to stop. Streams that would never end (watches, keep-alives) then end with
    /// `Status::Stopped`, so that their clients connect to another member. Calls are still served.
    pub fn close(&self) {
        self.update_state(|state| state.closing = true);
    }

    pub fn is_closing(&self) -> bool {
        self.state().closing
    }

    fn state(&self) -> ServiceState {
        *self.shared.state.lock().expect("no thread panics while it holds the lock")
    }

    fn update_state(&self, update: impl FnOnce(&mut ServiceState)) {
        update(&mut self.shared.state.lock().expect("no thread panics while it holds the lock"));
        self.shared.changed.notify_waiters();
    }

    /// Waits until the state satisfies a condition.
    pub(crate) async fn wait_for(&self, condition: impl Fn(ServiceState) -> bool) {
        loop {
            let mut changed = std::pin::pin!(self.shared.changed.notified());
            // Changes after this call wake this task, even if they occur before `await`.
            changed.as_mut().enable();
            if condition(self.state()) {
                return;
            }
            changed.await;
        }
    }

    /// Whether the core loop has ended.
    pub fn is_stopped(&self) -> bool {
        self.shared.inbound.is_closed()
    }

    /// Waits until the core loop has ended.
    pub async fn stopped(&self) {
        self.shared.inbound.closed().await;
    }

    fn next_id(&self) -> u64 {
        self.shared.next_id.fetch_add(1, Ordering::Relaxed)
    }

    fn send(&self, inbound: Inbound) -> Result<(), LoopEnded> {
        match &self.batcher {
            Some(_) if self.is_stopped() => Err(LoopEnded),
            Some(batcher) => {
                batcher.queue(inbound, &self.shared.inbound);
                Ok(())
            }
            None => self.shared.inbound.send(inbound).map_err(|_| LoopEnded),
        }
    }
}

/// The core loop has ended.
struct LoopEnded;

struct AbandonOnDrop<'a> {
    core_handle: &'a CoreHandle,
    waiter: WaiterId,
    armed: bool,
}

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        if self.armed {
            self.core_handle.abandon(self.waiter);
        }
    }
}

/// The memory of a large response. It counts against the node's budget until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct HeldMemory {
    release: Arc<Release>,
}

impl HeldMemory {
    /// Names the client that loses the response if it does not read.
    pub(crate) fn read_by(&self, reader: &Reader) {
        self.release.shared.readers.add(MemoryHolder::Response(self.release.waiter), reader);
    }

    #[cfg(not(madsim))]
    pub(crate) fn reader(&self) -> Option<Reader> {
        self.release.shared.readers.get(MemoryHolder::Response(self.release.waiter))
    }
}

#[derive(Debug)]
struct Release {
    shared: Arc<Shared>,
    waiter: WaiterId,
}

impl Drop for Release {
    fn drop(&mut self) {
        self.shared.readers.remove(MemoryHolder::Response(self.waiter));
        // If the core loop is gone, so is its budget.
        self.shared.inbound.send(Inbound::Abandon { waiter: self.waiter }).ok();
    }
}

/// The service's end of a watch stream; dropping it closes the stream.
#[derive(Debug)]
pub struct WatchHandle {
    core_handle: CoreHandle,
    stream: StreamId,
    responses: mpsc::UnboundedReceiver<WatchResponse>,
}

impl WatchHandle {
    /// Sends an operation to the core. If the core loop is gone, `recv` returns `None`.
    pub fn send(&self, op: StreamOp) {
        if let StreamOp::Create(create) = &op {
            spans::requests::record_watch(create);
        }
        self.core_handle.send(Inbound::Stream { stream: self.stream, op }).ok();
    }

    /// Names the client that loses the stream if it does not read.
    pub(crate) fn read_by(&self, reader: &Reader) {
        self.core_handle.readers().add(MemoryHolder::Stream(self.stream), reader);
    }

    /// Returns the next response, or `None` when the core loop is gone.
    pub async fn recv(&mut self) -> Option<WatchResponse> {
        self.responses.recv().await
    }

    /// Like `recv`, for a stream that also waits for other events.
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchResponse>> {
        self.responses.poll_recv(cx)
    }
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        self.core_handle.readers().remove(MemoryHolder::Stream(self.stream));
        self.send(StreamOp::Close);
    }
}

#[cfg(test)]
mod tests;
