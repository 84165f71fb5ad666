//! One connection of a client: who uses it, and what it asks the account for.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use holdfast_core::internal::clients::{AccountAnswer, ConnectionId, HoldingKind, Need};
use holdfast_core::request::{Credentials, Request};
use tokio::sync::{Notify, oneshot};
use tonic::Status;

use super::{Charge, ConnectionMemory, Traffic, closed, lock};
use crate::core_handle::Origin;
use crate::request_memory::SMALL_BYTES_MAX;

/// What each of these takes, beside its place in the tables of HTTP/2. A test with real processes compares them with
/// the resident memory.
const CONNECTION_BYTES: u64 = 32 << 10;
const TLS_BYTES: u64 = 16 << 10;
const STREAM_BYTES: u64 = 13 << 10;
const CALL_BYTES: u64 = 3 << 10;
/// The chunks of history on their way to the file, and the pages that are being written.
const BACKUP_BYTES: u64 = 4 << 20;
/// The state of a stream and the headers that a frame keeps alive.
const FRAME_BYTES: u64 = 1 << 10;

/// A request that waits is in a frame, in the buffer of its decoder, and decoded.
const COPIES_PER_REQUEST: u64 = 3;
/// Pings and updates of windows are shorter, and leave nothing behind.
const PENDING_READ_BYTES_MIN: usize = 256;
/// A write of this length shows that the client reads responses, and not only answers to its pings.
const LONG_WRITE_BYTES: usize = 4 << 10;

/// A longer token is not kept, and a longer name is cut.
const TOKEN_BYTES_MAX: usize = 2048;
const USER_BYTES_MAX: usize = 256;

/// The connection of a client. It is an extension of each request.
#[derive(Clone, Debug)]
pub struct Connection(Arc<State>);

#[derive(Debug)]
struct State {
    memory: ConnectionMemory,
    id: ConnectionId,
    origin: Origin,
    login: Mutex<Login>,
    is_closed: AtomicBool,
    closing: AtomicWaker,
    renewal: Notify,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Login {
    credentials: Credentials,
    /// Of the last valid credentials.
    user: Arc<str>,
}

/// The fields of `Traffic`.
#[derive(Debug, Default)]
struct Counts {
    requests: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    served_ns: AtomicU64,
    delayed_ns: AtomicU64,
}

/// Keeps a connection in the account until its socket is closed.
#[derive(Debug)]
pub(crate) struct OpenSocket {
    pub connection: Connection,
}

impl Connection {
    pub(super) fn open(memory: ConnectionMemory, origin: Origin, has_tls: bool) -> OpenSocket {
        let bytes = CONNECTION_BYTES + if has_tls { TLS_BYTES } else { 0 };
        let id = memory.with(|account| account.open(program_of(origin, ""), bytes));
        let state = State {
            memory,
            id,
            origin,
            login: Mutex::default(),
            is_closed: false.into(),
            closing: AtomicWaker::new(),
            renewal: Notify::new(),
            counts: Counts::default(),
        };
        OpenSocket { connection: Connection(Arc::new(state)) }
    }

    pub fn id(&self) -> ConnectionId {
        self.0.id
    }

    pub fn number(&self) -> u64 {
        self.0.id.0
    }

    pub fn origin(&self) -> Origin {
        self.0.origin
    }

    /// Empty if it has had no valid credentials.
    pub fn user(&self) -> Arc<str> {
        Arc::clone(&lock(&self.0.login).user)
    }

    pub fn traffic(&self) -> Traffic {
        let Counts { requests, received_bytes, sent_bytes, served_ns, delayed_ns } = &self.0.counts;
        Traffic {
            requests: requests.load(Relaxed),
            received_bytes: received_bytes.load(Relaxed),
            sent_bytes: sent_bytes.load(Relaxed),
            served_ns: served_ns.load(Relaxed),
            delayed_ns: delayed_ns.load(Relaxed),
        }
    }

    pub(crate) fn memory(&self) -> &ConnectionMemory {
        &self.0.memory
    }

    pub(crate) fn is_counted(&self) -> bool {
        self.0.memory.0.is_used.load(Relaxed)
    }

    /// Counts a call of the gRPC method with this path. Errors: the memory is used up, and this client has most of it.
    pub(crate) fn admit(&self, path: &str) -> Result<Option<Charge>, Status> {
        let State { memory, id, counts, .. } = &*self.0;
        let request_count = counts.requests.fetch_add(1, Relaxed) + 1;
        let need = match path.rsplit('/').next().unwrap_or_default() {
            "LeaseKeepAlive" => Need { kind: HoldingKind::RenewalStream, bytes: STREAM_BYTES },
            "Watch" | "Observe" | "Lock" | "Campaign" => {
                Need { kind: HoldingKind::Stream, bytes: STREAM_BYTES }
            }
            _ if !self.is_counted() => return Ok(None),
            _ => {
                // Its message has not been read yet, so it is taken to be like the earlier ones.
                let mean_bytes = counts.received_bytes.load(Relaxed) / request_count;
                let small_bytes = if mean_bytes <= SMALL_BYTES_MAX { mean_bytes } else { 0 };
                Need { kind: HoldingKind::Call, bytes: CALL_BYTES + COPIES_PER_REQUEST * small_bytes }
            }
        };
        memory.ask(*id, need).map(Some)
    }

    /// Counts a backup while its file is written. Errors: the connection was closed.
    pub(crate) fn hold_backup(&self) -> Result<Charge, Status> {
        self.0.memory.ask(self.0.id, Need { kind: HoldingKind::Backup, bytes: BACKUP_BYTES })
    }

    /// Waits until a request may go to the node. Errors: the connection has had no turn for long, or was closed.
    pub(crate) async fn take_turn(&self, request: &Request) -> Result<Charge, Status> {
        let State { memory, id, .. } = &*self.0;
        let mut later = None;
        let answer = memory.with(|account| {
            let need = account.turn_of(request);
            let answer = account.ask(*id, need);
            if answer == AccountAnswer::Wait {
                let (waiter, decision) = oneshot::channel();
                account.wait(*id, need, waiter);
                later = Some(decision);
            }
            answer
        });

        match later {
            Some(decision) => decision.await.unwrap_or_else(|_| Err(closed())),
            None => memory.charge(answer),
        }
    }

    /// Counts a part of a response until it is sent. Errors: the connection was closed.
    pub(crate) fn hold_unsent(&self, len: usize) -> Result<Charge, Status> {
        let State { memory, id, .. } = &*self.0;
        memory.ask(*id, Need { kind: HoldingKind::Unsent, bytes: unsent_bytes(len) })
    }

    /// A part of a response has been encoded.
    pub(crate) fn on_encoded(&self, len: usize) {
        self.0.memory.on_growth(self.0.id, unsent_bytes(len));
    }

    /// Counts more of the requests that are in progress on a stream. `None`: they have to wait for earlier ones.
    pub(crate) fn try_hold_messages(&self, bytes: u64) -> Option<Charge> {
        let State { memory, id, .. } = &*self.0;
        let answer = memory.with(|account| account.ask(*id, Need { kind: HoldingKind::Call, bytes }));
        if matches!(answer, AccountAnswer::Admit(_)) { memory.charge(answer).ok() } else { None }
    }

    pub(crate) fn on_credentials(&self, credentials: &Credentials) {
        let is_too_long = matches!(credentials, Credentials::Token(token) if token.0.len() > TOKEN_BYTES_MAX);
        let mut login = lock(&self.0.login);
        if is_too_long || login.credentials == *credentials {
            return;
        }
        login.credentials = credentials.clone();
        drop(login);

        let mut open = lock(&self.0.memory.0.open);
        if open.all.contains_key(&self.0.id) {
            open.unidentified.insert(self.0.id);
        }
    }

    pub(super) fn identify(&self, user_of: impl Fn(Credentials) -> String) {
        let credentials = lock(&self.0.login).credentials.clone();
        let user = user_of(credentials);
        if user.is_empty() {
            return;
        }

        let user = &user[..user.floor_char_boundary(USER_BYTES_MAX)];
        lock(&self.0.login).user = user.into();
        self.0.memory.with(|account| account.set_program(self.0.id, program_of(self.0.origin, user)));
    }

    /// Errors: the connection was closed.
    pub(crate) fn on_read(&self, len: usize) -> io::Result<()> {
        let State { memory, id, counts, .. } = &*self.0;
        counts.received_bytes.fetch_add(len as u64, Relaxed);
        if len >= PENDING_READ_BYTES_MIN && self.is_counted() {
            memory.with(|account| account.on_received(*id, len as u64));
            memory.on_growth(*id, len as u64);
        }

        if self.is_closed() { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
    }

    pub(crate) fn on_written(&self, len: usize) {
        self.0.counts.sent_bytes.fetch_add(len as u64, Relaxed);
        if len >= LONG_WRITE_BYTES && self.is_counted() {
            self.0.memory.with(|account| account.on_sent(self.0.id));
        }
    }

    /// HTTP/1 keeps the buffer into which it has read the headers of a request, which grows by doubling.
    pub(crate) fn on_http1_headers(&self, len: usize) {
        if len as u64 > SMALL_BYTES_MAX {
            self.0.memory.with(|account| account.on_buffer_kept(self.0.id, 2 * len as u64));
        }
    }

    /// Its thread has worked for it, after it had waited for that.
    pub(crate) fn on_served(&self, delay: Duration, work: Duration) {
        self.0.counts.delayed_ns.fetch_add(delay.as_nanos() as u64, Relaxed);
        self.0.counts.served_ns.fetch_add(work.as_nanos() as u64, Relaxed);
    }

    /// Whether its client receives much data, so that one of its responses may only wait behind the others.
    pub(crate) fn is_busy(&self) -> bool {
        self.0.memory.with(|account| account.is_receiving(self.0.id))
    }

    /// Makes the socket fail when it next reads or waits. Returns false if that was done before.
    pub fn close(&self) -> bool {
        self.0.memory.with(|account| account.on_closing(self.0.id));
        self.shut()
    }

    /// Like `close`, if the account has decided that.
    pub(super) fn shut(&self) -> bool {
        let was_closed = self.0.is_closed.swap(true, Relaxed);
        self.0.closing.wake();
        !was_closed
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.is_closed.load(Relaxed)
    }

    /// Ready after `close`. Only the task that serves the socket may poll this.
    pub(crate) fn poll_closed(&self, cx: &Context<'_>) -> Poll<io::Error> {
        self.0.closing.register(cx.waker());
        if self.is_closed() { Poll::Ready(io::ErrorKind::OutOfMemory.into()) } else { Poll::Pending }
    }

    pub(super) fn renew(&self) {
        self.0.renewal.notify_one();
    }

    /// Waits until the account wants the client to open a new connection.
    pub(crate) async fn until_renewal(&self) {
        self.0.renewal.notified().await;
    }
}

impl Drop for OpenSocket {
    fn drop(&mut self) {
        let State { memory, id, .. } = &*self.connection.0;
        memory.with(|account| account.close(*id));

        let mut open = lock(&memory.0.open);
        open.all.remove(id);
        open.unidentified.remove(id);
    }
}

/// The memory of a part of a response that has this length.
pub(crate) fn unsent_bytes(len: usize) -> u64 {
    FRAME_BYTES + len as u64
}

/// Stands for an address without its port, and a user.
fn program_of(origin: Origin, user: &str) -> u64 {
    let address = if let Origin::Tcp(address) = origin { Some(address.ip()) } else { None };
    BuildHasherDefault::<DefaultHasher>::new().hash_one((address, user))
}
