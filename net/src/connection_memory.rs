//! The memory of clients' connections, of their calls and streams, and of the responses that wait to be sent.
//!
//! Nobody is refused while the clients' share has room. Beyond it, the largest client is refused, and the others draw
//! on an overdraft. When that is used up too, the largest client is disconnected. Without a limit, only connections and
//! streams are counted, which saves each call two allocations.

mod census;
mod connection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

#[doc(hidden)]
pub use census::{Client, Traffic};
pub(crate) use connection::Charge;
#[doc(hidden)]
pub use connection::Connection;
use holdfast_core::boundary::UNREAD_NS;
use holdfast_core::memory::MODEST_BYTES;
use holdfast_core::request::Credentials;

use crate::core_handle::Origin;

/// How long a client may hold memory that others need without reading.
pub(crate) const UNREAD: Duration = Duration::from_nanos(UNREAD_NS);

const MEASUREMENTS_PER_OVERDRAFT: u64 = 16;

/// The users that are found at a time. Each may have a signed token to verify.
const IDENTIFIED_MAX: usize = 64;

/// The connections of a member's clients. Clones share the account.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMemory(Arc<Account>);

#[derive(Debug, Default)]
struct Account {
    is_limited: AtomicBool,
    /// The clients' share, and the overdraft beyond it.
    bytes_max: AtomicU64,
    overdraft_bytes: AtomicU64,
    /// The use at which connections are closed next.
    closing_bytes: AtomicU64,
    /// Connections and streams.
    lasting_bytes: AtomicU64,
    /// Unary calls and unsent responses.
    buffer_bytes: AtomicU64,
    /// What clients hold elsewhere in the member.
    other_bytes: AtomicU64,
    largest_client_bytes: AtomicU64,
    /// What was received or queued since the process was last measured.
    unmeasured_bytes: AtomicU64,
    /// The calls that the node is working on.
    running_count: AtomicU64,
    /// What the small writes among them will take on their way to the disk and the store.
    writing_bytes: AtomicU64,
    /// What the largest of the disconnected clients may still hold. It fades with each round.
    leaving_bytes: AtomicU64,
    /// Rises with each call of `share`. It is the clock by which connections are idle.
    round: AtomicU64,
    refused_count: AtomicU64,
    closed_count: AtomicU64,
    open: Mutex<Open>,
    process: OnceLock<ProcessLimit>,
}

#[derive(Debug)]
struct ProcessLimit {
    bytes_max: u64,
    exceeds: fn(u64) -> bool,
}

/// The connections, by their numbers.
#[derive(Debug, Default)]
struct Open {
    last_number: u64,
    all: BTreeMap<u64, Connection>,
    /// Those with new credentials.
    unidentified: BTreeSet<u64>,
}

impl ConnectionMemory {
    /// Sets the memory for connections and streams, and that for calls and unsent responses. Each may use what the
    /// other leaves.
    pub fn limit(&self, connection_bytes_max: u64, buffer_bytes_max: u64) {
        let overdraft_bytes = buffer_bytes_max / 2;
        self.share(connection_bytes_max.saturating_add(overdraft_bytes), overdraft_bytes, 0);
    }

    /// Sets the clients' share, of which they hold `other_bytes` outside of this account.
    #[doc(hidden)]
    pub fn share(&self, bytes_max: u64, overdraft_bytes: u64, other_bytes: u64) {
        let account = &self.0;
        account.bytes_max.store(bytes_max, Relaxed);
        account.overdraft_bytes.store(overdraft_bytes, Relaxed);
        account.closing_bytes.store(bytes_max.saturating_add(overdraft_bytes), Relaxed);
        account.other_bytes.store(other_bytes, Relaxed);
        account.largest_client_bytes.fetch_min(account.used_bytes(), Relaxed);

        account.leaving_bytes.store(account.leaving_bytes.load(Relaxed) / 4 * 3, Relaxed);
        account.round.fetch_add(1, Relaxed);
        account.is_limited.store(true, Relaxed);
    }

    /// While the process has more than `bytes_max`, disconnects the clients that hold or have sent most. This
    /// bounds what no account sees: headers, and messages that wait in the transport.
    pub fn limit_process(&self, bytes_max: u64, exceeds: fn(u64) -> bool) {
        self.0.process.get_or_init(|| ProcessLimit { bytes_max, exceeds });
    }

    pub fn connection_bytes(&self) -> u64 {
        self.0.lasting_bytes.load(Relaxed)
    }

    pub fn buffer_bytes(&self) -> u64 {
        self.0.buffer_bytes.load(Relaxed)
    }

    /// If the memory is used up, closes the connections that hold most, such as those whose clients do not read.
    /// Returns how many were closed since the last call.
    pub fn close_unread(&self) -> u64 {
        self.0.relieve();
        self.0.closed_count.swap(0, Relaxed)
    }

    /// Closes the connections that have stopped in the middle of large requests.
    #[doc(hidden)]
    pub fn close_stalled(&self) {
        for connection in self.connections().iter().filter(|connection| connection.is_stalled()) {
            self.0.closed_count.fetch_add(connection.close().into(), Relaxed);
        }
    }

    /// How many calls were refused since the last call.
    #[doc(hidden)]
    pub fn take_refused_count(&self) -> u64 {
        self.0.refused_count.swap(0, Relaxed)
    }

    /// The connections that are not being closed.
    #[doc(hidden)]
    pub fn connections(&self) -> Vec<Connection> {
        self.0.connections()
    }

    /// Finds the users of connections with new credentials.
    pub(crate) fn identify(&self, user_of: impl Fn(Credentials) -> String) {
        let take_next = || {
            let mut open = lock(&self.0.open);
            open.unidentified.pop_first().map(|number| open.all[&number].clone())
        };
        std::iter::from_fn(take_next)
            .take(IDENTIFIED_MAX)
            .for_each(|connection| connection.identify(&user_of));
    }

    /// Counts a connection that has been accepted.
    pub(crate) fn open(&self, origin: Origin, has_tls: bool) -> Charge {
        self.0.relieve();

        let mut open = lock(&self.0.open);
        open.last_number += 1;
        let number = open.last_number;
        let socket = Connection::open(Arc::clone(&self.0), number, origin, has_tls);
        open.all.insert(number, socket.connection.clone());
        socket
    }
}

impl Account {
    fn used_bytes(&self) -> u64 {
        self.lasting_bytes.load(Relaxed) + self.buffer_bytes.load(Relaxed) + self.other_bytes.load(Relaxed)
    }

    fn free_bytes(&self) -> u64 {
        self.bytes_max.load(Relaxed).saturating_sub(self.used_bytes())
    }

    fn connections(&self) -> Vec<Connection> {
        lock(&self.open).all.values().filter(|connection| !connection.is_closed()).cloned().collect()
    }

    /// Measures the process whenever buffers may have grown by much. At its limit, the largest clients give way.
    /// Returns whether it has kept growing beyond that.
    fn on_growth(&self, bytes: u64) -> bool {
        let Some(process) = self.process.get() else { return false };
        let overdraft_bytes = self.overdraft_bytes.load(Relaxed).max(MODEST_BYTES);
        let step_bytes = overdraft_bytes / MEASUREMENTS_PER_OVERDRAFT;
        if self.unmeasured_bytes.fetch_add(bytes, Relaxed) + bytes < step_bytes {
            return false;
        }

        self.unmeasured_bytes.store(0, Relaxed);
        if !(process.exceeds)(process.bytes_max) {
            return false;
        }

        // A small client does not pay for the memory that a large one is about to free.
        let spared_bytes = MODEST_BYTES.max(self.leaving_bytes.load(Relaxed) / 4);
        self.disconnect(self.clients(), overdraft_bytes, spared_bytes);

        let is_overrun = (process.exceeds)(process.bytes_max + overdraft_bytes / 4);
        if is_overrun {
            // So the next growth is measured too.
            self.unmeasured_bytes.store(step_bytes, Relaxed);
        }
        is_overrun
    }

    /// Disconnects the largest clients if the overdraft is used up.
    fn relieve(&self) {
        let used_bytes = self.used_bytes();
        if self.is_limited.load(Relaxed) && used_bytes > self.closing_bytes.load(Relaxed) {
            // Their memory is not freed at once.
            self.closing_bytes.store(used_bytes + self.overdraft_bytes.load(Relaxed) / 2, Relaxed);
            self.make_room(0);
        }
    }
}

/// Each change under these locks is complete or not made, so a panic elsewhere does not matter.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(all(test, not(madsim)))]
mod tests;
