//! Takes a response or a watch stream from a client that holds memory without reading, while others wait for it.
//!
//! The node names such holders. Only the transport knows whether a client is in the middle of a long message, and it
//! does not poll a body whose client reads nothing. So the body is shared with the core loop, which can drop it.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use holdfast_core::internal::clients::MemoryHolder;
use http_body::Frame;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Extensions, Status};

use crate::connection_memory::{Connection, UNREAD, lock};

/// A longer frame is passed on in copies of `PIECE_BYTES`. Once the transport has a frame, nothing can free it.
const FRAME_BYTES_MAX: usize = 256 << 10;
const PIECE_BYTES: usize = 64 << 10;

/// The readers of all holders. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Readers(Arc<Mutex<BTreeMap<MemoryHolder, Reader>>>);

/// The client of one call. As an extension of the response, it receives the body.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    connection: Option<Connection>,
    is_only_call: bool,
    reading: Arc<Mutex<Reading>>,
}

/// An extension of a request over HTTP/1, whose connection is of no use without the rest of its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OnlyCall;

#[derive(Debug)]
struct Reading {
    body: Body,
    /// The rest of a long frame.
    rest: Bytes,
    /// When the transport last took a frame. `None`: it has asked for the next one.
    taken_at: Option<Instant>,
    /// The holder for which the body was dropped.
    lost: Option<MemoryHolder>,
}

impl Readers {
    /// Ends the call of a holder, unless its client is reading. Returns whether it has. If the holder is named again,
    /// the transport still has its memory, and so its connection is closed.
    pub fn end_if_unread(&self, holder: MemoryHolder) -> bool {
        let Some(reader) = self.get(holder) else { return false };
        // A watcher can resume, so it is not spared for what else its connection receives.
        let is_response = matches!(holder, MemoryHolder::Response(_));
        let is_queued = is_response && reader.connection.as_ref().is_some_and(Connection::is_busy);
        let is_unread = lock(&reader.reading).is_unread();
        is_unread && !is_queued && self.end(holder)
    }

    /// Ends the call of a holder, even if its client is reading. Returns whether it has. The connection is closed only
    /// if the transport keeps the rest, because the client has stopped.
    pub fn end(&self, holder: MemoryHolder) -> bool {
        let Some(reader) = self.get(holder) else { return false };
        let mut reading = lock(&reader.reading);
        if reading.lost.is_none() {
            reader.lose(&mut reading, holder);
            return true;
        }

        if reading.is_unread() {
            reader.connection.as_ref().map(Connection::close);
        }
        false
    }

    pub fn connection(&self, holder: MemoryHolder) -> Option<Connection> {
        lock(&self.0).get(&holder)?.connection.clone()
    }

    pub(crate) fn add(&self, holder: MemoryHolder, reader: &Reader) {
        lock(&self.0).insert(holder, reader.clone());
    }

    pub(crate) fn get(&self, holder: MemoryHolder) -> Option<Reader> {
        lock(&self.0).get(&holder).cloned()
    }

    pub(crate) fn remove(&self, holder: MemoryHolder) {
        lock(&self.0).remove(&holder);
    }
}

impl Reader {
    /// The client of the request with these extensions.
    pub fn of(extensions: &Extensions) -> Reader {
        let connection = extensions.get().cloned();
        let reading = Reading { body: Body::empty(), rest: Bytes::new(), taken_at: None, lost: None };
        let is_only_call = extensions.get::<OnlyCall>().is_some();
        Reader { connection, is_only_call, reading: Arc::new(Mutex::new(reading)) }
    }

    fn lose(&self, reading: &mut Reading, holder: MemoryHolder) {
        reading.lost = Some(holder);
        reading.drop_body();
        self.connection.as_ref().filter(|_| self.is_only_call).map(Connection::close);
    }

    /// Takes the body of the response, and returns the one for the transport.
    pub fn share(self, body: Body) -> Body {
        let mut reading = lock(&self.reading);
        reading.body = body;
        reading.taken_at = Some(Instant::now());
        drop(reading);
        Body::new(SharedBody(self))
    }
}

impl Reading {
    fn is_unread(&self) -> bool {
        self.taken_at.is_some_and(|at| at.elapsed() >= UNREAD)
    }

    fn drop_body(&mut self) {
        self.body = Body::empty();
        self.rest = Bytes::new();
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(holder) = self.lost {
            return Poll::Ready(Some(Err(lost(holder))));
        }
        if self.rest.is_empty() {
            match ready!(http_body::Body::poll_frame(Pin::new(&mut self.body), cx)) {
                Some(Ok(frame)) if frame.data_ref().is_some_and(|data| data.len() > FRAME_BYTES_MAX) => {
                    self.rest = frame.into_data().unwrap_or_default();
                }
                other => return Poll::Ready(other),
            }
        }
        let piece = Bytes::copy_from_slice(&self.rest[..self.rest.len().min(PIECE_BYTES)]);
        self.rest.advance(piece.len());
        if self.rest.is_empty() {
            // An empty slice would keep its allocation.
            self.rest = Bytes::new();
        }
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }
}

/// The error that resets a stream of HTTP/2. A status could not follow half a message.
fn lost(holder: MemoryHolder) -> Status {
    let mut status =
        Status::unavailable("holdfast: the response was not read, and others have waited for its memory");
    // gRPC clients report this reason as Unavailable. They may also repeat the call, which is safe only for a watch.
    if matches!(holder, MemoryHolder::Stream(_)) {
        status.set_source(Arc::new(h2::Error::from(h2::Reason::REFUSED_STREAM)));
    }
    status
}

struct SharedBody(Reader);

impl http_body::Body for SharedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut reading = lock(&self.0.reading);
        let frame = reading.poll_frame(cx);
        reading.taken_at = frame.is_ready().then(Instant::now);
        frame
    }
}

/// The body owns the holder, whose reader owns the body.
impl Drop for SharedBody {
    fn drop(&mut self) {
        lock(&self.0.reading).drop_body();
    }
}
