//! Connects the ports to the account of clients (`holdfast_core::internal::clients`): asks it, and does what it
//! answers.
//!
//! All threads that serve connections share the account under one lock. A call takes it about eight times.

mod client;
mod connection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

pub use client::{ConnectedClient, Traffic};
pub use connection::Connection;
pub(crate) use connection::OpenSocket;
#[cfg(not(madsim))]
pub(crate) use connection::unsent_bytes;
use holdfast_core::Node;
use holdfast_core::base::Instant;
use holdfast_core::boundary::UNREAD_NS;
use holdfast_core::internal::clients::{
    Account, AccountAnswer, ConnectionId, Decision, Grant, Holding, InNode, Need, Shortage,
};
use holdfast_core::internal::memory::{ClientShare, MODEST_BYTES};
use holdfast_core::request::Credentials;
use tokio::sync::oneshot;
use tonic::Status;

use crate::core_handle::Origin;

/// How long a client may hold memory that others need without reading.
pub(crate) const UNREAD: Duration = Duration::from_nanos(UNREAD_NS);

const MEASUREMENTS_PER_OVERDRAFT: u64 = 16;

/// The users that are found at a time. Each may have a signed token to verify.
const IDENTIFIED_MAX: usize = 64;

/// Receives the answer to a call that waits for its turn.
type Waiter = oneshot::Sender<Result<Charge, Status>>;

/// The connections of a member's clients. Clones share the account.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMemory(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    account: Mutex<Account<Waiter>>,
    open: Mutex<Open>,
    /// Whether calls are counted. Ports for members and metrics have an account of their own, which nobody reads.
    is_used: AtomicBool,
    process: OnceLock<ProcessLimit>,
    /// The growth of the buffers, and that of the node, since the process was last measured for it. The sums are
    /// separate, because the thread that measures can free only its own empty pages.
    unmeasured_buffer_bytes: AtomicU64,
    unmeasured_node_bytes: AtomicU64,
    /// The growth at which the process is measured again.
    measuring_bytes: AtomicU64,
    refused_count: AtomicU64,
    closed_count: AtomicU64,
}

#[derive(Debug)]
struct ProcessLimit {
    bytes_max: u64,
    exceeds: fn(u64) -> bool,
}

#[derive(Debug, Default)]
struct Open {
    all: BTreeMap<ConnectionId, Connection>,
    /// Those with new credentials.
    unidentified: BTreeSet<ConnectionId>,
}

/// What the account has granted. It counts until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    memory: ConnectionMemory,
    grant: Option<Grant>,
}

impl ConnectionMemory {
    /// Sets the budget for large requests. It has no limit at first.
    pub fn limit_requests(&self, budget_bytes: u64) {
        self.with(|account| account.limit_requests(budget_bytes));
    }

    pub fn set_share(&self, share: ClientShare) {
        self.0.is_used.store(true, Relaxed);
        let measuring_bytes = share.overdraft_bytes.max(MODEST_BYTES) / MEASUREMENTS_PER_OVERDRAFT;
        self.0.measuring_bytes.store(measuring_bytes, Relaxed);
        self.with(|account| account.set_share(share));
    }

    /// See `Account::tick`.
    pub fn tick(&self, now: Instant, node: &Node) {
        self.with(|account| {
            account.set_write_room(node.write_room_bytes());
            account.tick(now, node.request_timeout_ns());
        });
    }

    /// While the process has more than `bytes_max`, disconnects the clients that hold or have sent most. This
    /// bounds what no account sees: headers, and messages that wait in the transport.
    pub fn limit_process(&self, bytes_max: u64, exceeds: fn(u64) -> bool) {
        self.0.process.get_or_init(|| ProcessLimit { bytes_max, exceeds });
    }

    /// What all connections hold outside of the node.
    pub fn total(&self) -> Holding {
        self.with(|account| *account.total())
    }

    /// If the memory is used up, closes the connections that hold most, such as those whose clients do not read.
    /// Returns how many were closed since the last call.
    pub fn close_unread(&self) -> u64 {
        self.with(Account::review);
        self.0.closed_count.swap(0, Relaxed)
    }

    /// How many calls were refused since the last call.
    pub fn take_refused_count(&self) -> u64 {
        self.0.refused_count.swap(0, Relaxed)
    }

    /// The connections that are not being closed.
    pub fn connections(&self) -> Vec<Connection> {
        lock(&self.0.open).all.values().filter(|connection| !connection.is_closed()).cloned().collect()
    }

    /// The clients, beginning with the one that holds most.
    pub fn clients(&self) -> Vec<ConnectedClient> {
        let clients = self.with(Account::clients);
        let open = lock(&self.0.open);
        clients.into_iter().filter_map(|client| ConnectedClient::find(client, &open.all)).collect()
    }

    /// Reports what each connection holds in the node. Returns `Account::reclaimable_bytes`.
    pub fn set_in_node(&self, in_node: &BTreeMap<ConnectionId, InNode>) -> u64 {
        self.with(|account| {
            account.set_in_node(in_node);
            account.reclaimable_bytes()
        })
    }

    /// See `Account::make_room`.
    pub fn make_room(&self, wanted_bytes: u64) {
        self.with(|account| account.make_room(wanted_bytes));
    }

    /// The node has grown. The writes that it has applied no longer count for their clients, but the allocator can
    /// return their pages only when the requests beside them have ended too.
    pub fn on_node_growth(&self, bytes: u64) {
        self.watch_process(&self.0.unmeasured_node_bytes, bytes, None);
    }

    /// Finds the users of connections with new credentials.
    pub(crate) fn identify(&self, user_of: impl Fn(Credentials) -> String) {
        let take_next = || {
            let mut open = lock(&self.0.open);
            open.unidentified.pop_first().map(|id| open.all[&id].clone())
        };
        std::iter::from_fn(take_next)
            .take(IDENTIFIED_MAX)
            .for_each(|connection| connection.identify(&user_of));
    }

    /// Counts a connection that has been accepted.
    pub(crate) fn open(&self, origin: Origin, has_tls: bool) -> OpenSocket {
        let socket = Connection::open(self.clone(), origin, has_tls);
        lock(&self.0.open).all.insert(socket.connection.id(), socket.connection.clone());
        socket
    }

    pub(crate) fn is_same(&self, other: &ConnectionMemory) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Asks for anything but a turn. Errors: the answer for the client.
    pub(crate) fn ask(&self, id: ConnectionId, need: Need) -> Result<Charge, Status> {
        self.charge(self.with(|account| account.ask(id, need)))
    }

    fn charge(&self, answer: AccountAnswer) -> Result<Charge, Status> {
        match answer {
            AccountAnswer::Admit(grant) => Ok(Charge { memory: self.clone(), grant: Some(grant) }),
            AccountAnswer::Refuse(shortage) => Err(self.refusal(shortage)),
            AccountAnswer::Disconnect => Err(closed()),
            AccountAnswer::Wait => unreachable!("only turns wait, and `Connection::take_turn` handles that"),
        }
    }

    fn refusal(&self, shortage: Shortage) -> Status {
        self.0.refused_count.fetch_add(1, Relaxed);
        let excess = match shortage {
            Shortage::Streams => "streams",
            Shortage::Calls => "calls",
            Shortage::LargeRequests => {
                return Status::resource_exhausted(
                    "holdfast: the member has no memory for this request (--client-memory-bytes); send fewer large \
                     requests at once, or try again later",
                );
            }
        };
        Status::resource_exhausted(format!(
            "holdfast: the member has no memory for more {excess} (--memory-limit-bytes), and this connection holds \
             most; end some, or use another member"
        ))
    }

    /// Calls the account, and then does what it has decided meanwhile.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&mut Account<Waiter>) -> T) -> T {
        let mut account = lock(&self.0.account);
        let result = call(&mut account);
        let mut decisions = account.take_decisions();
        drop(account);

        while !decisions.is_empty() {
            let unwanted: Vec<Grant> = decisions.into_iter().filter_map(|it| self.perform(it)).collect();
            if unwanted.is_empty() {
                break;
            }

            let mut account = lock(&self.0.account);
            unwanted.into_iter().for_each(|grant| account.release(grant));
            decisions = account.take_decisions();
        }
        result
    }

    /// Returns the grant of a caller that has left. If its `Charge` released it, thousands of such callers would
    /// overflow the stack.
    fn perform(&self, decision: Decision<Waiter>) -> Option<Grant> {
        match decision {
            Decision::Admit(waiter, grant) => {
                let charge = Charge { memory: self.clone(), grant: Some(grant) };
                return waiter.send(Ok(charge)).err()?.ok()?.grant.take();
            }
            Decision::Refuse(waiter, shortage) => drop(waiter.send(Err(self.refusal(shortage)))),
            Decision::Disconnect { connections, held_bytes } => self.disconnect(&connections, held_bytes),
            Decision::Renew(id) => self.find(&[id]).iter().for_each(Connection::renew),
        }
        None
    }

    fn disconnect(&self, ids: &[ConnectionId], held_bytes: u64) {
        let connections = self.find(ids);
        let closed_count = connections.iter().filter(|connection| connection.shut()).count();
        self.0.closed_count.fetch_add(closed_count as u64, Relaxed);

        if closed_count > 0 {
            let client = client::name_of(&connections);
            tracing::warn!(
                client,
                "held-bytes" = held_bytes,
                "disconnecting the client that holds most, because others need its memory"
            );
        }
    }

    fn find(&self, ids: &[ConnectionId]) -> Vec<Connection> {
        let open = lock(&self.0.open);
        ids.iter().filter_map(|id| open.all.get(id).cloned()).collect()
    }

    /// The buffers of a connection may have grown.
    fn on_growth(&self, id: ConnectionId, bytes: u64) {
        self.watch_process(&self.0.unmeasured_buffer_bytes, bytes, Some(id));
    }

    /// Adds growth to a sum. Whenever that is large, measures the process, and reports if it is at its limit.
    fn watch_process(&self, unmeasured_bytes: &AtomicU64, bytes: u64, growing: Option<ConnectionId>) {
        let Shared { process, measuring_bytes, .. } = &*self.0;
        let Some(process) = process.get() else { return };
        let step_bytes = measuring_bytes.load(Relaxed);
        if unmeasured_bytes.fetch_add(bytes, Relaxed) + bytes < step_bytes {
            return;
        }

        unmeasured_bytes.store(0, Relaxed);
        if !(process.exceeds)(process.bytes_max) {
            return;
        }

        // Closed connections free their memory when their tasks next run, and many others may read first.
        let is_overrun = (process.exceeds)(process.bytes_max + step_bytes * MEASUREMENTS_PER_OVERDRAFT / 4);
        if is_overrun {
            unmeasured_bytes.store(step_bytes, Relaxed);
        }
        self.with(|account| account.on_process_full(growing.filter(|_| is_overrun)));
    }
}

impl Charge {
    /// Ends the turn of a call that has succeeded after this time.
    pub fn on_served(mut self, took: Duration) {
        if let Some(grant) = self.grant.take() {
            self.memory.with(|account| account.release_served(grant, took.as_nanos() as u64));
        }
    }

    /// Makes one charge of two parts of a request.
    pub fn join(&mut self, mut part: Charge) {
        if let (Some(grant), Some(part)) = (&mut self.grant, part.grant.take()) {
            grant.join(part);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some(grant) = self.grant.take() {
            self.memory.with(|account| account.release(grant));
        }
    }
}

fn closed() -> Status {
    Status::unavailable("holdfast: the connection was closed")
}

/// Each change under these locks is complete or not made, so a panic elsewhere does not matter.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(all(test, not(madsim)))]
mod tests;
