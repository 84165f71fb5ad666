//! Texts that a body returns in several frames, but that must be sent as one chunk or one websocket frame. Both begin
//! with their length, so the body announces it.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tonic::body::Body;

/// A text that takes several frames of a body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LongText {
    pub bytes: usize,
    /// What follows the text in its last frame: a newline, or nothing.
    pub end: &'static str,
}

/// An extension of a response. Its body announces a long text immediately before it returns the first frame of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LongTexts(Arc<Mutex<Option<LongText>>>);

impl LongTexts {
    pub fn announce(&self, text: LongText) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(text);
    }

    /// The text that begins with the frame that the body has just returned.
    pub fn take(&self) -> Option<LongText> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Writes a text without its end. It begins with `first`, and continues in `body`.
/// Errors: the client has disconnected, or the body has failed inside the text. The connection is then unusable.
pub(crate) async fn copy_text(
    text: LongText,
    first: Frame<Bytes>,
    body: &mut Body,
    stream: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let broken = || io::Error::other("a text does not have its announced length");
    let mut remaining_bytes = text.bytes;
    let mut frame = first;
    loop {
        let part = frame.into_data().map_err(|_| broken())?;
        let (inside, after) = part.split_at(part.len().min(remaining_bytes));
        stream.write_all(inside).await?;
        remaining_bytes -= inside.len();
        if remaining_bytes == 0 {
            return if after == text.end.as_bytes() { Ok(()) } else { Err(broken()) };
        }
        // The body may wait until its last part is freed.
        drop(part);
        frame = body.frame().await.ok_or_else(broken)?.map_err(io::Error::other)?;
    }
}
