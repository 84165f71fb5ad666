//! Combines the small writes of a connection into one.
//!
//! h2 writes to its socket whenever a frame with 256 bytes of data or more is followed by another one, so that a
//! response to a get takes one and a half system calls on average. A corked stream buffers small writes while its
//! connection is being polled, and then writes them together.
//!
//! It also lets each poll read only a little, so that other connections get their turn (`turns`).
//!
//! This module also ends a connection whose client has stopped reading. The pings of HTTP/2 cannot detect that, since
//! they are sent only after the data before them.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::connection_limit::Admission;

/// Size of the buffer. A write that does not fit is passed on directly, after the buffered bytes.
const BUFFERED_BYTES_MAX: usize = 16 << 10;
/// What one poll of the connection reads at most. It is about twenty small calls, which h2 decodes without a pause.
const READ_BYTES_MAX: usize = 8 << 10;
/// What one read returns at most. HTTP/1 would otherwise enlarge its buffer to a megabyte, and keep that.
const READ_BUFFER_BYTES_MAX: usize = 32 << 10;

/// The stream that the connection reads and writes.
pub struct Corked<S>(Arc<Mutex<BufferedStream<S>>>);

/// Polls the connection, and writes the buffered bytes after each poll.
pub struct Cork<S>(Arc<Mutex<BufferedStream<S>>>);

impl<S> Clone for Corked<S> {
    fn clone(&self) -> Corked<S> {
        Corked(Arc::clone(&self.0))
    }
}

struct BufferedStream<S> {
    socket: S,
    buffered: BytesMut,
    /// Whether the connection is being polled, so that more writes may follow.
    is_corked: bool,
    /// What it has read in this poll.
    read_bytes: usize,
    /// The connection ends if the client reads nothing for this long.
    write_timeout: Duration,
    /// The timeout that runs while a write is blocked.
    blocked: Option<Pin<Box<Sleep>>>,
    /// Released when the socket is closed. That may be later than the end of the HTTP connection, for instance after an
    /// upgrade to a websocket.
    admission: Option<Admission>,
}

impl<S: AsyncWrite + Unpin> Cork<S> {
    /// `write_timeout`: the connection ends if the client reads nothing for this long.
    pub fn new(socket: S, write_timeout: Duration, admission: Option<Admission>) -> (Cork<S>, Corked<S>) {
        let buffered = BytesMut::new();
        let stream = BufferedStream {
            socket,
            buffered,
            is_corked: false,
            read_bytes: 0,
            write_timeout,
            blocked: None,
            admission,
        };
        let stream = Arc::new(Mutex::new(stream));
        (Cork(Arc::clone(&stream)), Corked(stream))
    }

    /// Polls the connection that uses the stream, until it ends or a write fails or times out.
    pub async fn run<F: Future>(&self, mut connection: Pin<&mut F>) {
        let mut has_ended = false;
        std::future::poll_fn(|cx| {
            if !has_ended {
                lock(&self.0).is_corked = true;
                has_ended = connection.as_mut().poll(cx).is_ready();
            }
            let mut stream = lock(&self.0);
            stream.is_corked = false;
            stream.read_bytes = 0;
            match stream.poll_write_buffered(cx) {
                Poll::Ready(Err(_)) => Poll::Ready(()),
                Poll::Ready(Ok(())) if has_ended => Poll::Ready(()),
                _ => stream.poll_timeout(cx),
            }
        })
        .await;
    }
}

impl<S: AsyncWrite + Unpin> BufferedStream<S> {
    /// Writes the buffered bytes.
    fn poll_write_buffered(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffered.is_empty() {
            let buffered = std::mem::take(&mut self.buffered);
            let written = self.poll_write_directly(cx, &[IoSlice::new(&buffered)]);
            self.buffered = buffered;
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.buffered.advance(written),
            }
        }
        // Most connections are idle, so they keep no buffer.
        self.buffered = BytesMut::new();
        let flushed = Pin::new(&mut self.socket).poll_flush(cx);
        self.unless_closed(cx, flushed)
    }

    /// Writes a part of `bufs`, and starts the timeout if that is blocked.
    fn poll_write_directly(&mut self, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, bufs);
        match written {
            Poll::Ready(_) => self.blocked = None,
            Poll::Pending => {
                self.blocked.get_or_insert_with(|| Box::pin(sleep(self.write_timeout)));
            }
        }
        if let (Poll::Ready(Ok(len)), Some(admission)) = (&written, &self.admission) {
            admission.memory.connection.on_written(*len);
        }
        self.unless_closed(cx, written)
    }

    /// Ready when the client has read nothing for too long.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.blocked.as_mut().map_or(Poll::Pending, |blocked| blocked.as_mut().poll(cx))
    }
}

impl<S> BufferedStream<S> {
    /// Turns a wait for the socket into an error, if the member has closed the connection to free memory.
    fn unless_closed<T>(&self, cx: &Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match (&polled, &self.admission) {
            (Poll::Pending, Some(admission)) => admission.memory.connection.poll_closed(cx).map(Err),
            _ => polled,
        }
    }
}

fn lock<T>(stream: &Mutex<T>) -> MutexGuard<'_, T> {
    stream.lock().expect("no thread panics while it holds the lock")
}

impl<S: AsyncRead + Unpin> AsyncRead for Corked<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut stream = lock(&self.0);
        if stream.is_corked && stream.read_bytes >= READ_BYTES_MAX {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let filled = buf.filled().len();
        let read = if buf.remaining() <= READ_BUFFER_BYTES_MAX {
            Pin::new(&mut stream.socket).poll_read(cx, buf)
        } else {
            let mut part = ReadBuf::new(buf.initialize_unfilled_to(READ_BUFFER_BYTES_MAX));
            let read = Pin::new(&mut stream.socket).poll_read(cx, &mut part);
            let len = part.filled().len();
            buf.advance(len);
            read
        };

        let len = buf.filled().len() - filled;
        stream.read_bytes += len;
        if let (Poll::Ready(_), Some(admission)) = (&read, &stream.admission) {
            admission.memory.connection.on_read(len)?;
        }
        stream.unless_closed(cx, read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut stream = lock(&self.0);
        let bytes = bufs.iter().map(|buf| buf.len()).sum();
        if stream.is_corked && stream.buffered.len() + bytes <= BUFFERED_BYTES_MAX {
            if stream.buffered.is_empty() {
                stream.buffered.reserve(BUFFERED_BYTES_MAX);
            }
            bufs.iter().for_each(|buf| stream.buffered.extend_from_slice(buf));
            return Poll::Ready(Ok(bytes));
        }
        ready!(stream.poll_write_buffered(cx))?;
        stream.poll_write_directly(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        lock(&self.0).socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut stream = lock(&self.0);
        if stream.is_corked { Poll::Ready(Ok(())) } else { stream.poll_write_buffered(cx) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut stream = lock(&self.0);
        ready!(stream.poll_write_buffered(cx))?;
        Pin::new(&mut stream.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Records the length of each write, and all bytes.
    #[derive(Default)]
    struct RecordedWrites(Vec<usize>, Vec<u8>);

    impl AsyncWrite for RecordedWrites {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            self.0.push(buf.len());
            self.1.extend_from_slice(buf);
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn small_writes_during_a_poll_are_combined_in_order() {
        let (cork, mut corked) = Cork::new(RecordedWrites::default(), Duration::MAX, None);
        let large = vec![3; BUFFERED_BYTES_MAX];
        let connection = std::pin::pin!(async {
            for small in [[1; 10], [2; 10]] {
                corked.write_all(&small).await.expect("recording cannot fail");
                corked.flush().await.expect("recording cannot fail");
            }
            tokio::task::yield_now().await;
            corked.write_all(&[2; 10]).await.expect("recording cannot fail");
            corked.write_all(&large).await.expect("recording cannot fail");
        });
        cork.run(connection).await;
        let RecordedWrites(writes, bytes) = &lock(&cork.0).socket;
        assert_eq!(writes, &[20, 10, BUFFERED_BYTES_MAX]);
        assert_eq!(bytes, &[&[1; 10][..], &[2; 20], &large].concat());
    }

    #[tokio::test]
    async fn writes_outside_of_a_poll_are_not_buffered() {
        let (cork, mut corked) = Cork::new(RecordedWrites::default(), Duration::MAX, None);
        corked.write_all(&[1; 10]).await.expect("recording cannot fail");
        assert_eq!(lock(&cork.0).socket.0, [10]);
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_reads_nothing_times_out_and_slow_one_does_not() {
        let write_timeout = Duration::from_secs(20);
        let (server_end, mut client_end) = tokio::io::duplex(64 << 10);
        let (cork, mut corked) = Cork::new(server_end, write_timeout, None);
        let connection = async { corked.write_all(&vec![1; 1 << 20]).await.expect("the client reads") };
        let slow = async {
            let mut received = vec![0; 100 << 10];
            for _ in 0..5 {
                sleep(write_timeout * 9 / 10).await;
                client_end.read_exact(&mut received).await.expect("the server sends more data");
            }
            tokio::time::Instant::now()
        };
        let (timed_out, last_received) = tokio::join!(
            async {
                cork.run(std::pin::pin!(connection)).await;
                tokio::time::Instant::now()
            },
            slow
        );
        assert_eq!((timed_out - last_received).as_secs(), write_timeout.as_secs());
    }
}
