//! Writes HTTP/1 responses as Go's server does, where hyper would write other bytes.
//!
//! The specifications allow both. But there are clients that compare header names literally, and clients that parse
//! each chunk of a stream as a message.
//!
//! Source: Go 1.26 net/http/server.go (chunkWriter.writeHeader), gorilla/websocket server.go (Upgrade).

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::try_unfold;
use futures_util::task::AtomicWaker;
use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, EXPECT, HeaderMap, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use http::{Request, StatusCode, Version};
use http_body::Body as HttpBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::ext::ReasonPhrase;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tonic::body::Body;

use super::http_router::Response;
use super::long_text::{LongTexts, copy_text};

/// How much of a body is read if nothing needs it. Source: Go 1.26 net/http/server.go (maxPostHandlerReadBytes).
const DISCARDED_BYTES_MAX: usize = 256 << 10;

/// How long a response waits for a body that nothing needs.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The start of the names in a websocket handshake, as hyper spells it and as etcd does.
const HYPER_SPELLING: &str = "\r\nSec-Websocket-";
const ETCD_SPELLING: &str = "\r\nSec-WebSocket-";

/// The sending half of a connection. Clones write to the same one.
#[derive(Clone)]
pub(super) struct ResponseWriter<W> {
    stream: W,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Whether hyper has yet to write the response to a websocket handshake.
    is_upgrading: AtomicBool,
    /// Whether a body waits until hyper has written all that it has buffered.
    awaits_flush: AtomicBool,
    flushed: AtomicWaker,
}

impl<W: AsyncWrite + Clone + Send + Unpin + 'static> ResponseWriter<W> {
    pub fn new(stream: W) -> ResponseWriter<W> {
        ResponseWriter { stream, shared: Arc::default() }
    }

    /// Prepares the response to an HTTP/1 request of this version.
    pub fn prepare(self, mut response: Response, version: Version) -> Response {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.shared.is_upgrading.store(true, Relaxed);
            return response;
        }
        complete_head(&mut response);
        if version == Version::HTTP_10 && !response.headers().contains_key(CONTENT_LENGTH) {
            // The end of the connection is the end of this body, so hyper must not announce that it stays open.
            *response.version_mut() = version;
        }
        match response.extensions_mut().remove::<LongTexts>() {
            Some(texts) if version == Version::HTTP_11 => response.map(|body| self.join_chunks(body, texts)),
            _ => response,
        }
    }

    /// Sends each long text of a body as one chunk. hyper makes a chunk of each frame, so it would need the whole text
    /// in memory. Therefore the body writes these chunks to the connection itself, and passes on only the other frames.
    fn join_chunks(self, body: Body, texts: LongTexts) -> Body {
        let frames = try_unfold((self, body, texts), |(mut writer, mut body, texts)| async move {
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(io::Error::other)?;
                let Some(text) = texts.take() else { return Ok(Some((frame, (writer, body, texts)))) };
                writer.shared.until_flushed().await;
                let stream = &mut writer.stream;
                stream.write_all(format!("{:x}\r\n", text.bytes + text.end.len()).as_bytes()).await?;
                copy_text(text, frame, &mut body, stream).await?;
                stream.write_all(format!("{}\r\n", text.end).as_bytes()).await?;
            }
            io::Result::Ok(None)
        });
        Body::new(StreamBody::new(frames))
    }
}

impl Shared {
    /// Waits for hyper's next flush. hyper flushes whenever a body is pending, after it has emptied its own buffer.
    async fn until_flushed(&self) {
        self.awaits_flush.store(true, Relaxed);
        std::future::poll_fn(|cx| {
            self.flushed.register(cx.waker());
            if self.awaits_flush.load(Relaxed) { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for ResponseWriter<W> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // The head is in a buffer of its own, and hyper has no public way to set the spelling of a name.
        if self.shared.is_upgrading.load(Relaxed)
            && let Some(Ok(head)) = bufs.first().map(|buf| str::from_utf8(buf))
        {
            let head = head.replace(HYPER_SPELLING, ETCD_SPELLING);
            return Pin::new(&mut self.stream).poll_write(cx, head.as_bytes());
        }
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.shared.is_upgrading.store(false, Relaxed);
        if self.shared.awaits_flush.load(Relaxed) {
            self.shared.awaits_flush.store(false, Relaxed);
            self.shared.flushed.wake();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Puts the headers in Go's order: sorted by name, then the date, the length, and a type that Go would have detected.
fn complete_head(response: &mut Response) {
    let is_text =
        response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "text/plain; charset=utf-8");
    let is_detected =
        is_text && response.status().is_success() && !response.headers().contains_key(X_CONTENT_TYPE_OPTIONS);
    let detected_type = is_detected.then(|| response.headers_mut().remove(CONTENT_TYPE)).flatten();
    let mut sorted: Vec<_> = response.headers().iter().collect();
    sorted.sort_by(|(left, _), (right, _)| left.as_str().cmp(right.as_str()));
    let mut headers: HeaderMap =
        sorted.into_iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    let date = chrono::Utc::now().format("%a, %d %b %Y %H:%M:%S GMT").to_string();
    headers.insert(DATE, HeaderValue::try_from(date).expect("a date is valid in a header"));
    // hyper adds a length of 0 itself, to the responses that may have one.
    if let Some(bytes @ 1..) = response.body().size_hint().exact() {
        headers.insert(CONTENT_LENGTH, bytes.into());
    }
    headers.extend(detected_type.map(|kind| (CONTENT_TYPE, kind)));
    *response.headers_mut() = headers;
    if response.status().canonical_reason().is_none() {
        let reason = ReasonPhrase::try_from(format!("status code {}", response.status().as_u16()));
        response.extensions_mut().insert(reason.expect("letters and digits are a valid reason"));
    }
}

/// The response to an HTTP/1 request that expects anything but `100-continue`.
pub(super) fn refuse_expectation<B>(request: &Request<B>) -> Option<Response> {
    let expected = request.headers().get(EXPECT).filter(|expected| !expected.is_empty())?;
    let mut tokens = expected.as_bytes().split(|byte| b" \t,".contains(byte));
    if tokens.any(|token| token.eq_ignore_ascii_case(b"100-continue")) {
        return None;
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::EXPECTATION_FAILED;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Some(response)
}

/// Reads the body of an HTTP/1 request whose response does not depend on it. hyper would otherwise close the connection
/// without notice if the body arrives after the headers, and the client's next request would fail.
pub(crate) async fn discard_body<B: HttpBody<Data = Bytes> + Unpin>(request: &mut Request<B>) {
    // A client that waits for `100 Continue` need not send its body at all.
    if request.version() >= Version::HTTP_2 || request.headers().contains_key(EXPECT) {
        return;
    }
    let discard = async {
        let mut bytes = 0;
        while bytes <= DISCARDED_BYTES_MAX
            && let Some(frame) = request.body_mut().frame().await.and_then(Result::ok)
        {
            bytes += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    // After a timeout, hyper closes the connection when it has sent the response.
    tokio::time::timeout(DISCARD_TIMEOUT, discard).await.ok();
}
