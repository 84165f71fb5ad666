//! One connection of a client: who uses it, and what it holds.

use std::io;
use std::sync::atomic::Ordering::{self, Relaxed};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use holdfast_core::memory::MODEST_BYTES;
use holdfast_core::request::Credentials;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Status;

use super::{Account, Traffic, UNREAD, lock};
use crate::core_handle::Origin;
use crate::request_memory::SMALL_BYTES_MAX;

/// What each of these takes. A test with real processes compares them with the resident memory.
const CONNECTION_BYTES: u64 = 32 << 10;
const TLS_BYTES: u64 = 16 << 10;
const STREAM_BYTES: u64 = 14 << 10;
const CALL_BYTES: u64 = 4 << 10;
/// The state that HTTP/2 keeps for a frame that it has not sent, with its stream and headers.
const FRAME_BYTES: u64 = 1 << 10;

/// A request or a response that is too small for the budgets may take this much with all its copies.
const RUNNING_CALL_BYTES: u64 = 6 * SMALL_BYTES_MAX;
/// A request that waits is in a frame, in the buffer of its decoder, and decoded.
const COPIES_PER_REQUEST: u64 = 3;
/// A write becomes an entry, a frame, a buffer for the disk, and a record.
const COPIES_PER_WRITE: u64 = 4;
/// So many calls of a connection never wait for each other.
const RUNNING_CALLS_MIN: u64 = 2;
/// Pings and updates of windows are shorter, and leave nothing behind.
const PENDING_READ_BYTES_MIN: usize = 256;

/// Even the largest client may open this many streams to renew its leases.
const RENEWAL_STREAMS_MIN: u64 = 8;
/// A longer token is not kept, and a longer name is cut.
const TOKEN_BYTES_MAX: usize = 2048;
const USER_BYTES_MAX: usize = 256;

/// The connection of a client. It is an extension of each request.
#[derive(Clone, Debug)]
pub struct Connection(Arc<State>);

#[derive(Debug)]
struct State {
    account: Arc<Account>,
    number: u64,
    origin: Origin,
    login: Mutex<Login>,
    is_closed: AtomicBool,
    closing: AtomicWaker,
    /// When its client last received much data at once.
    busy_at: Mutex<Option<Instant>>,
    /// When it last added to a large `Counts::pending_bytes`.
    received_at: Mutex<Option<Instant>>,
    call_ended: Notify,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Login {
    credentials: Credentials,
    /// Of the last valid credentials.
    user: Arc<str>,
}

#[derive(Debug, Default)]
struct Counts {
    /// Its parts of the sums in `Account`.
    lasting_bytes: AtomicU64,
    buffer_bytes: AtomicU64,
    other_bytes: AtomicU64,
    streams: AtomicU64,
    renewal_streams: AtomicU64,
    watchers: AtomicU64,
    requests: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    /// The `Account::round` in which it has last sent something to its client.
    active_round: AtomicU64,
    /// What it has received since it last completed a call or a response. That may be in buffers which nothing else
    /// counts.
    pending_bytes: AtomicU64,
    running_count: AtomicU64,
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
    RenewalStream,
    Buffer,
}

impl Connection {
    pub(super) fn open(account: Arc<Account>, number: u64, origin: Origin, has_tls: bool) -> Charge {
        let counts = Counts { active_round: account.round.load(Relaxed).into(), ..Counts::default() };
        let connection = Connection(Arc::new(State {
            account,
            number,
            origin,
            login: Mutex::default(),
            is_closed: false.into(),
            closing: AtomicWaker::new(),
            busy_at: Mutex::default(),
            received_at: Mutex::default(),
            call_ended: Notify::new(),
            counts,
        }));
        connection.charge(Kind::Socket, CONNECTION_BYTES + if has_tls { TLS_BYTES } else { 0 })
    }

    pub fn number(&self) -> u64 {
        self.0.number
    }

    pub fn origin(&self) -> Origin {
        self.0.origin
    }

    /// Empty if it has had no valid credentials.
    pub fn user(&self) -> Arc<str> {
        Arc::clone(&lock(&self.0.login).user)
    }

    pub fn held_bytes(&self) -> u64 {
        let Counts { lasting_bytes, buffer_bytes, other_bytes, pending_bytes, .. } = &self.0.counts;
        [lasting_bytes, buffer_bytes, other_bytes, pending_bytes]
            .iter()
            .map(|bytes| bytes.load(Relaxed))
            .sum()
    }

    pub fn stream_count(&self) -> u64 {
        self.0.counts.streams.load(Relaxed)
    }

    pub fn watcher_count(&self) -> u64 {
        self.0.counts.watchers.load(Relaxed)
    }

    pub fn traffic(&self) -> Traffic {
        let Counts { requests, received_bytes, sent_bytes, .. } = &self.0.counts;
        Traffic {
            requests: requests.load(Relaxed),
            received_bytes: received_bytes.load(Relaxed),
            sent_bytes: sent_bytes.load(Relaxed),
        }
    }

    /// Sets what it holds in the node.
    pub fn set_holdings(&self, watcher_count: u64, bytes: u64) {
        self.0.counts.watchers.store(watcher_count, Relaxed);
        self.0.counts.other_bytes.store(bytes, Relaxed);
    }

    pub(super) fn renews_leases(&self) -> bool {
        self.0.counts.renewal_streams.load(Relaxed) > 0
    }

    pub(super) fn active_round(&self) -> u64 {
        self.0.counts.active_round.load(Relaxed)
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.0.account.is_limited.load(Relaxed)
    }

    /// Counts a call of the gRPC method with this path. Errors: the memory is used up, and this client has most of it.
    pub(crate) fn admit(&self, path: &str) -> Result<Option<Charge>, Status> {
        let State { account, counts, .. } = &*self.0;
        let request_count = counts.requests.fetch_add(1, Relaxed) + 1;
        // Its message has not been read yet, so it is taken to be like the earlier ones.
        let mean_bytes = || counts.received_bytes.load(Relaxed) / request_count;
        let (kind, bytes) = match path.rsplit('/').next().unwrap_or_default() {
            "LeaseKeepAlive" => (Kind::RenewalStream, STREAM_BYTES),
            "Watch" | "Observe" | "Lock" | "Campaign" => (Kind::Stream, STREAM_BYTES),
            _ if self.is_limited() => {
                (Kind::Buffer, CALL_BYTES + COPIES_PER_REQUEST * mean_bytes().min(SMALL_BYTES_MAX))
            }
            _ => return Ok(None),
        };

        let held_bytes = match kind {
            Kind::Buffer => counts.buffer_bytes.load(Relaxed),
            Kind::RenewalStream if counts.renewal_streams.load(Relaxed) < RENEWAL_STREAMS_MIN => 0,
            _ => self.held_bytes(),
        };
        let is_largest = held_bytes > MODEST_BYTES
            && 2 * held_bytes > account.largest_client_bytes.fetch_max(held_bytes, Relaxed);
        if is_largest && self.is_limited() && (account.free_bytes() < bytes || self.is_closed()) {
            account.refused_count.fetch_add(1, Relaxed);
            let excess = if kind == Kind::Buffer { "calls" } else { "streams" };
            return Err(Status::resource_exhausted(format!(
                "holdfast: the member has no memory for more {excess} (--memory-limit-bytes), and this connection \
                 holds most; end some, or use another member"
            )));
        }

        self.before_growth(bytes);
        Ok(Some(self.charge(kind, bytes)))
    }

    /// Waits until the node may begin a call. Nobody knows yet how long its response is, so while the memory would not
    /// suffice for all, each connection has only a few calls at a time.
    /// That also holds while small writes would fill the overdraft, since clients may take the rest before the node
    /// runs.
    pub(crate) async fn begin_call(&self, written_bytes: u64) -> RunningCall<'_> {
        // Its request has just been decoded, and may be larger than `admit` has guessed.
        self.before_growth(SMALL_BYTES_MAX);

        let State { account, counts, call_ended, .. } = &*self.0;
        let must_wait = || {
            let lacks_room = account.running_count.load(Relaxed) * RUNNING_CALL_BYTES > account.free_bytes();
            let has_many_writes = written_bytes > 0
                && account.writing_bytes.load(Relaxed) > account.overdraft_bytes.load(Relaxed);
            counts.running_count.load(Relaxed) >= RUNNING_CALLS_MIN && (lacks_room || has_many_writes)
        };
        while must_wait() {
            // The box keeps the future of each call small.
            Box::pin(call_ended.notified()).await;
        }

        let writing_bytes = COPIES_PER_WRITE * written_bytes.min(SMALL_BYTES_MAX);
        account.writing_bytes.fetch_add(writing_bytes, Relaxed);
        account.running_count.fetch_add(1, Relaxed);
        counts.running_count.fetch_add(1, Relaxed);
        if !must_wait() {
            call_ended.notify_one();
        }
        RunningCall { state: &self.0, writing_bytes }
    }

    pub(crate) fn on_credentials(&self, credentials: &Credentials) {
        let is_too_long = matches!(credentials, Credentials::Token(token) if token.0.len() > TOKEN_BYTES_MAX);
        let mut login = lock(&self.0.login);
        if is_too_long || login.credentials == *credentials {
            return;
        }
        login.credentials = credentials.clone();
        drop(login);

        let mut open = lock(&self.0.account.open);
        if open.all.contains_key(&self.0.number) {
            open.unidentified.insert(self.0.number);
        }
    }

    pub(super) fn identify(&self, user_of: impl Fn(Credentials) -> String) {
        let credentials = lock(&self.0.login).credentials.clone();
        let user = user_of(credentials);
        if !user.is_empty() {
            lock(&self.0.login).user = user[..user.floor_char_boundary(USER_BYTES_MAX)].into();
        }
    }

    /// Errors: the connection was closed.
    pub(crate) fn on_read(&self, len: usize) -> io::Result<()> {
        let State { account, counts, received_at, .. } = &*self.0;
        counts.received_bytes.fetch_add(len as u64, Relaxed);
        if account.process.get().is_some() && len >= PENDING_READ_BYTES_MIN {
            if counts.pending_bytes.fetch_add(len as u64, Relaxed) + len as u64 > MODEST_BYTES {
                *lock(received_at) = Some(Instant::now());
            }

            // Closed connections free their memory when their tasks next run, and many others may read first.
            if account.on_growth(len as u64) && self.held_bytes() > MODEST_BYTES {
                account.closed_count.fetch_add(self.close().into(), Relaxed);
            }
        }

        if self.is_closed() { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
    }

    /// Whether it has sent much, and then nothing more, although it waits for no response.
    pub(super) fn is_stalled(&self) -> bool {
        self.0.counts.pending_bytes.load(Relaxed) > MODEST_BYTES
            && self.0.counts.running_count.load(Relaxed) == 0
            && lock(&self.0.received_at).is_some_and(|at| at.elapsed() >= UNREAD)
    }

    pub(crate) fn on_written(&self, len: usize) {
        self.0.counts.sent_bytes.fetch_add(len as u64, Relaxed);

        self.0.counts.active_round.store(self.0.account.round.load(Relaxed), Relaxed);
    }

    /// Whether the unsent responses of all connections take more memory than is free.
    pub(crate) fn are_buffers_short(&self) -> bool {
        self.0.account.buffer_bytes.load(Relaxed) > self.0.account.free_bytes()
    }

    /// Counts a part of a response until it is sent.
    pub(crate) fn hold_unsent(&self, len: usize) -> Charge {
        self.0.counts.pending_bytes.store(0, Relaxed);
        self.before_growth(len as u64);
        self.charge(Kind::Buffer, FRAME_BYTES + len as u64)
    }

    fn before_growth(&self, bytes: u64) {
        let account = &self.0.account;
        account.relieve();
        if account.buffer_bytes.load(Relaxed) > account.overdraft_bytes.load(Relaxed) {
            account.on_growth(bytes);
        }
    }

    /// Makes the socket fail when it next reads or waits. Returns false if that was done before.
    pub fn close(&self) -> bool {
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

    pub(crate) fn on_long_write(&self) {
        *lock(&self.0.busy_at) = Some(Instant::now());
    }

    /// Whether its client receives much data, so that one of its responses may only wait behind the others.
    pub(crate) fn is_busy(&self) -> bool {
        lock(&self.0.busy_at).is_some_and(|at| at.elapsed() < UNREAD)
    }

    fn charge(&self, kind: Kind, bytes: u64) -> Charge {
        let charge = Charge { connection: self.clone(), kind, bytes };
        charge.count(AtomicU64::fetch_add);
        charge
    }
}

pub(crate) struct RunningCall<'a> {
    state: &'a State,
    writing_bytes: u64,
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let State { account, counts, call_ended, .. } = self.state;
        account.writing_bytes.fetch_sub(self.writing_bytes, Relaxed);
        account.running_count.fetch_sub(1, Relaxed);
        counts.running_count.fetch_sub(1, Relaxed);
        counts.pending_bytes.store(0, Relaxed);
        call_ended.notify_one();
    }
}

impl Charge {
    /// Adds it to all sums that it belongs to, or subtracts it.
    fn count(&self, change: impl Fn(&AtomicU64, u64, Ordering) -> u64) {
        let State { account, counts, .. } = &*self.connection.0;
        let sums = match self.kind {
            Kind::Buffer => [&account.buffer_bytes, &counts.buffer_bytes],
            _ => [&account.lasting_bytes, &counts.lasting_bytes],
        };
        for sum in sums {
            change(sum, self.bytes, Relaxed);
        }

        if matches!(self.kind, Kind::Stream | Kind::RenewalStream) {
            change(&counts.streams, 1, Relaxed);
            change(&counts.renewal_streams, (self.kind == Kind::RenewalStream).into(), Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.count(AtomicU64::fetch_sub);
        if self.kind == Kind::Socket {
            let State { account, number, .. } = &*self.connection.0;
            let mut open = lock(&account.open);
            open.all.remove(number);
            open.unidentified.remove(number);
        }
    }
}
