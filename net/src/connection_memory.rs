//! The memory of clients' connections, of their calls and streams, and of the responses that wait to be sent.
//!
//! A connection beyond the limit is a *guest*: it may only read and free memory, so that health checks and operators
//! get through. There are few guests, and each new one closes the oldest. Without a limit, calls and responses are not
//! counted, which saves each of them two allocations.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use holdfast_core::boundary::UNREAD_NS;
use tokio::time::Instant;
use tonic::Status;

/// What each of these takes. A test with real processes compares them with the resident memory.
const CONNECTION_BYTES: u64 = 32 << 10;
const TLS_BYTES: u64 = 16 << 10;
const STREAM_BYTES: u64 = 14 << 10;
const CALL_BYTES: u64 = 4 << 10;
/// The state that HTTP/2 keeps for a frame that it has not sent, with its stream and headers.
const FRAME_BYTES: u64 = 1 << 10;

const GUESTS_MAX: usize = 64;
/// A connection whose calls and responses take less is never refused a call for the memory of others.
const MODEST_BYTES: u64 = 64 << 10;
/// How long a client may hold memory that others need without reading.
pub(crate) const UNREAD: Duration = Duration::from_nanos(UNREAD_NS);

/// The connections of a member's clients. Clones share the account.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMemory(Arc<Account>);

#[derive(Debug, Default)]
struct Account {
    is_limited: AtomicBool,
    /// Connections and streams.
    lasting: Share,
    /// Unary calls and unsent responses.
    buffers: Share,
    open: Mutex<Open>,
    process: OnceLock<ProcessLimit>,
}

#[derive(Debug)]
struct ProcessLimit {
    bytes_max: u64,
    exceeds: fn(u64) -> bool,
}

#[derive(Debug, Default)]
struct Share {
    bytes: AtomicU64,
    bytes_max: AtomicU64,
}

/// The connections, by their numbers.
#[derive(Debug, Default)]
struct Open {
    last_number: u64,
    all: BTreeMap<u64, Connection>,
    guests: BTreeSet<u64>,
}

/// The connection of a client. It is an extension of each request.
#[derive(Clone, Debug)]
pub(crate) struct Connection(Arc<ConnectionState>);

#[derive(Debug)]
struct ConnectionState {
    account: Arc<Account>,
    number: u64,
    is_guest: AtomicBool,
    is_closed: AtomicBool,
    closing: AtomicWaker,
    /// Its part of `Account::buffers`, and the responses in that part.
    buffer_bytes: AtomicU64,
    unsent_bytes: AtomicU64,
    /// What its client has sent since the last response, or since the process was last measured for it.
    unanswered_bytes: AtomicU64,
    /// Whether a response was sent since `close_unread` last looked, and since when that has found none.
    has_sent: AtomicBool,
    stalled_since: Mutex<Option<Instant>>,
    /// When its client last received much data at once.
    busy_at: Mutex<Option<Instant>>,
}

/// Memory of a connection. It counts until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    pub connection: Connection,
    kind: Kind,
    bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Socket,
    Stream,
    Call,
    Unsent,
}

impl ConnectionMemory {
    /// Sets the memory for connections and streams, and that for calls and unsent responses.
    pub fn limit(&self, connection_bytes_max: u64, buffer_bytes_max: u64) {
        self.0.lasting.bytes_max.store(connection_bytes_max, Relaxed);
        self.0.buffers.bytes_max.store(buffer_bytes_max, Relaxed);
        self.0.is_limited.store(true, Relaxed);
    }

    /// While the process has more than `bytes_max`, ends the connections that send much without a response. This
    /// bounds what no account sees: headers, and messages that wait in the transport.
    pub fn limit_process(&self, bytes_max: u64, exceeds: fn(u64) -> bool) {
        self.0.process.get_or_init(|| ProcessLimit { bytes_max, exceeds });
    }

    pub fn connection_bytes(&self) -> u64 {
        self.0.lasting.bytes.load(Relaxed)
    }

    pub fn buffer_bytes(&self) -> u64 {
        self.0.buffers.bytes.load(Relaxed)
    }

    /// While the buffers take half of their memory, closes the connections whose clients do not read. Returns their
    /// number. It has to be called several times a second.
    pub fn close_unread(&self) -> u64 {
        if !self.0.buffers.is_half_used() {
            return 0;
        }
        let open = lock(&self.0.open);
        open.all.values().filter(|connection| connection.is_unread() && connection.close()).count() as u64
    }

    /// Counts a connection that has been accepted.
    pub(crate) fn open(&self, has_tls: bool) -> Charge {
        let bytes = CONNECTION_BYTES + if has_tls { TLS_BYTES } else { 0 };
        let is_guest = self.0.is_limited.load(Relaxed) && !self.0.lasting.has_room(bytes);
        let mut open = lock(&self.0.open);
        open.last_number += 1;
        let number = open.last_number;
        let connection = Connection(Arc::new(ConnectionState {
            account: Arc::clone(&self.0),
            number,
            is_guest: is_guest.into(),
            is_closed: false.into(),
            closing: AtomicWaker::new(),
            buffer_bytes: 0.into(),
            unsent_bytes: 0.into(),
            unanswered_bytes: 0.into(),
            has_sent: false.into(),
            stalled_since: Mutex::default(),
            busy_at: Mutex::default(),
        }));
        open.all.insert(number, connection.clone());
        if is_guest {
            open.make_room_for_guest();
            open.guests.insert(number);
        }
        connection.charge(Kind::Socket, bytes)
    }
}

impl Share {
    fn is_half_used(&self) -> bool {
        self.bytes.load(Relaxed) > self.bytes_max.load(Relaxed) / 2
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.bytes.load(Relaxed) + bytes <= self.bytes_max.load(Relaxed)
    }
}

impl Open {
    /// Closes the oldest guest if there are too many, and preferably one without a call.
    fn make_room_for_guest(&mut self) {
        let is_idle = |number: &&u64| self.all[number].0.buffer_bytes.load(Relaxed) == 0;
        if self.guests.len() >= GUESTS_MAX
            && let Some(&oldest) = self.guests.iter().find(is_idle).or(self.guests.first())
        {
            self.guests.remove(&oldest);
            self.all[&oldest].close();
        }
    }
}

impl Connection {
    pub fn is_limited(&self) -> bool {
        self.0.account.is_limited.load(Relaxed)
    }

    /// Counts a call of the gRPC method with this path. Errors: the member has no memory for it.
    pub fn admit(&self, path: &str) -> Result<Charge, Status> {
        let Account { lasting, buffers, open, .. } = &*self.0.account;
        if self.0.is_guest.load(Relaxed) && lasting.has_room(0) {
            self.0.is_guest.store(false, Relaxed);
            lock(open).guests.remove(&self.0.number);
        }
        let method = path.rsplit('/').next().unwrap_or_default();
        let is_stream = matches!(method, "Watch" | "LeaseKeepAlive" | "Observe" | "Lock" | "Campaign");
        let is_write = matches!(method, "Put" | "Txn" | "LeaseGrant" | "Proclaim");
        let excess = if self.0.is_guest.load(Relaxed) && (is_stream || is_write) {
            "connections"
        } else if is_stream && !lasting.has_room(STREAM_BYTES) {
            "streams"
        } else if !buffers.has_room(CALL_BYTES) && self.0.buffer_bytes.load(Relaxed) > MODEST_BYTES {
            "calls"
        } else if is_stream {
            return Ok(self.charge(Kind::Stream, STREAM_BYTES));
        } else {
            return Ok(self.charge(Kind::Call, CALL_BYTES));
        };
        Err(Status::resource_exhausted(format!(
            "holdfast: the member has no memory for more {excess} (--memory-limit-bytes); end some, or use another \
             member"
        )))
    }

    /// Errors: the process has no memory for more of this client's data, so the connection must end.
    pub fn on_read(&self, len: usize) -> io::Result<()> {
        let Some(process) = self.0.account.process.get() else { return Ok(()) };
        if self.0.unanswered_bytes.fetch_add(len as u64, Relaxed) + len as u64 <= MODEST_BYTES {
            return Ok(());
        }
        self.0.unanswered_bytes.store(0, Relaxed);
        if (process.exceeds)(process.bytes_max) {
            tracing::warn!(
                "closed a connection that sends much data, because the process is at its memory limit"
            );
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }

    /// Whether the unsent responses of all connections take much of their memory.
    pub fn are_buffers_short(&self) -> bool {
        self.0.account.buffers.is_half_used()
    }

    /// Counts a part of a response until it is sent.
    pub fn hold_unsent(&self, len: usize) -> Charge {
        self.0.unanswered_bytes.store(0, Relaxed);
        self.charge(Kind::Unsent, FRAME_BYTES + len as u64)
    }

    /// Makes the socket fail when it would next wait. Returns false if that was done before.
    pub fn close(&self) -> bool {
        let was_closed = self.0.is_closed.swap(true, Relaxed);
        self.0.closing.wake();
        !was_closed
    }

    /// Ready after `close`. Only the task that serves the socket may poll this.
    pub fn poll_closed(&self, cx: &Context<'_>) -> Poll<io::Error> {
        self.0.closing.register(cx.waker());
        if self.0.is_closed.load(Relaxed) {
            Poll::Ready(io::ErrorKind::OutOfMemory.into())
        } else {
            Poll::Pending
        }
    }

    pub fn on_long_write(&self) {
        *lock(&self.0.busy_at) = Some(Instant::now());
    }

    /// Whether its client receives much data, so that one of its responses may only wait behind the others.
    pub fn is_busy(&self) -> bool {
        lock(&self.0.busy_at).is_some_and(|at| at.elapsed() < UNREAD)
    }

    fn is_unread(&self) -> bool {
        let mut since = lock(&self.0.stalled_since);
        if self.0.has_sent.swap(false, Relaxed) || self.0.unsent_bytes.load(Relaxed) == 0 || self.is_busy() {
            *since = None;
            return false;
        }
        since.get_or_insert_with(Instant::now).elapsed() >= UNREAD
    }

    fn charge(&self, kind: Kind, bytes: u64) -> Charge {
        let charge = Charge { connection: self.clone(), kind, bytes };
        charge.count(AtomicU64::fetch_add);
        charge
    }
}

impl Charge {
    /// Adds it to all sums that it belongs to, or subtracts it.
    fn count(&self, change: impl Fn(&AtomicU64, u64, std::sync::atomic::Ordering) -> u64) {
        let ConnectionState { account, buffer_bytes, unsent_bytes, .. } = &*self.connection.0;
        let sums: &[&AtomicU64] = match self.kind {
            Kind::Socket | Kind::Stream => &[&account.lasting.bytes],
            Kind::Call => &[&account.buffers.bytes, buffer_bytes],
            Kind::Unsent => &[&account.buffers.bytes, buffer_bytes, unsent_bytes],
        };
        for sum in sums {
            change(sum, self.bytes, Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.count(AtomicU64::fetch_sub);
        let connection = &self.connection.0;
        match self.kind {
            Kind::Socket => {
                let mut open = lock(&connection.account.open);
                open.all.remove(&connection.number);
                open.guests.remove(&connection.number);
            }
            Kind::Unsent => connection.has_sent.store(true, Relaxed),
            Kind::Stream | Kind::Call => {}
        }
    }
}

/// Each change under these locks is complete or not made, so a panic elsewhere does not matter.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const PUT: &str = "/etcdserverpb.KV/Put";

    fn is_closed(socket: &Charge) -> bool {
        socket.connection.0.is_closed.load(Relaxed)
    }

    #[test]
    fn guest_may_only_free_memory_until_there_is_room() {
        let memory = ConnectionMemory::default();
        memory.limit(CONNECTION_BYTES, 1 << 20);
        let first = memory.open(false);
        let guest = memory.open(false);
        assert!(first.connection.admit(PUT).is_ok());
        assert!(first.connection.admit("/etcdserverpb.Watch/Watch").is_err());
        assert!(guest.connection.admit(PUT).is_err());
        assert!(guest.connection.admit("/etcdserverpb.KV/DeleteRange").is_ok());
        drop(first);
        assert!(guest.connection.admit(PUT).is_ok());
        drop(guest);
        assert_eq!((memory.connection_bytes(), memory.buffer_bytes()), (0, 0));
    }

    #[test]
    fn new_guest_closes_the_oldest_one_without_a_call() {
        let memory = ConnectionMemory::default();
        memory.limit(0, 1 << 20);
        let operator = memory.open(false);
        let _backup = operator.connection.admit("/etcdserverpb.Maintenance/Snapshot").expect("it is served");
        let others: Vec<Charge> = (0..GUESTS_MAX).map(|_| memory.open(false)).collect();
        assert_eq!([&operator, &others[0], &others[1]].map(is_closed), [false, true, false]);
    }

    #[test]
    fn process_at_its_limit_reads_only_from_clients_that_receive_responses() {
        let memory = ConnectionMemory::default();
        memory.limit_process(100, |bytes_max| 101 > bytes_max);
        let connection = &memory.open(false).connection;
        for _ in 0..100 {
            assert!(connection.on_read(16 << 10).is_ok());
            connection.hold_unsent(10);
        }
        assert_eq!((0..100).position(|_| connection.on_read(16 << 10).is_err()), Some(4));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_client_that_does_not_read_is_refused_and_closed() {
        let memory = ConnectionMemory::default();
        memory.limit(1 << 20, 1 << 20);
        let [frozen, reading, idle] = [(); 3].map(|()| memory.open(false));
        let _unsent = [frozen.connection.hold_unsent(1 << 20), reading.connection.hold_unsent(100)];
        assert!(frozen.connection.admit(PUT).is_err());
        assert!(reading.connection.admit(PUT).is_ok());
        assert_eq!(memory.close_unread(), 0);
        tokio::time::advance(UNREAD).await;
        drop(reading.connection.hold_unsent(100));
        assert_eq!(memory.close_unread(), 1);
        assert_eq!([&frozen, &reading, &idle].map(is_closed), [true, false, false]);
    }
}
