//! Calls with a stream of requests or responses. The requests are JSON values, one after the other. Each response is a
//! line.

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::future::{Fuse, FutureExt};
use futures_util::stream::{self, Stream};
use http::StatusCode;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tonic::body::Body;

use super::call::{JsonPart, Replies};
use super::json::{Method, error_json, first_value_bytes};
use super::{http_code, too_long};
use crate::listen::{LongText, LongTexts};

/// Limit of the requests that wait until the service reads them.
const QUEUED_REQUESTS_MAX: usize = 16;

/// What a line has before its message.
const RESULT_START: &str = r#"{"result":"#;

/// Receives the error if a request is invalid. The sender is dropped when all requests have been read. A `Fuse` may
/// still be polled after that.
pub type RequestError = Fuse<oneshot::Receiver<Status>>;

/// A receiver for calls whose only request has been read already.
pub fn no_request_error() -> RequestError {
    oneshot::channel().1.fuse()
}

/// Converts a body to requests while it arrives. The end of the body ends the requests, but not the call.
pub fn requests(method: Method, body: Body, bytes_max: usize) -> (Body, RequestError) {
    let (frames, received) = mpsc::channel(QUEUED_REQUESTS_MAX);
    let (error_sender, request_error) = oneshot::channel();
    tokio::spawn(async move {
        if let Err(status) = read(&method, body, bytes_max, &frames).await {
            // The receiver is gone if the call has ended.
            error_sender.send(status).ok();
            // The request stream must stay open. Otherwise the service would respond to its end, and the client would
            // receive that response instead of this error.
            frames.closed().await;
        }
    });
    let received = stream::unfold(received, |mut received| async move {
        let frame: Bytes = received.recv().await?;
        Some((Ok::<_, Status>(Frame::data(frame)), received))
    });
    (Body::new(StreamBody::new(received)), request_error.fuse())
}

async fn read(
    method: &Method,
    mut body: Body,
    bytes_max: usize,
    frames: &mpsc::Sender<Bytes>,
) -> Result<(), Status> {
    let mut bytes = BytesMut::new();
    let mut scanner = ValueScanner::default();
    loop {
        while scanner.may_end(&bytes) {
            let Some(length) = first_value_bytes(&bytes)? else { continue };
            let frame = method.read_request(bytes.split_to(length).freeze()).await?;
            scanner = ValueScanner::default();
            if frames.send(frame).await.is_err() {
                return Ok(());
            }
        }
        if bytes.len() > bytes_max {
            return Err(too_long(bytes_max));
        }
        match body.frame().await {
            Some(Ok(frame)) => bytes.extend(frame.into_data().unwrap_or_default()),
            // The client has disconnected, which ends the call as well.
            Some(Err(_)) => return Ok(()),
            None if bytes.iter().all(u8::is_ascii_whitespace) => return Ok(()),
            None => return Err(Status::invalid_argument("unexpected EOF")),
        }
    }
}

/// Finds the bytes at which a JSON value may end. Each byte is read once, so that a value that arrives in many small
/// parts is not parsed again with each part.
#[derive(Default)]
struct ValueScanner {
    bytes_read: usize,
    /// The number of objects and lists that are not closed yet.
    open: usize,
    in_string: bool,
    is_escaped: bool,
}

impl ValueScanner {
    /// Continues after the next byte at which the value may end or be invalid. Returns false if `bytes` has no such
    /// byte.
    fn may_end(&mut self, bytes: &[u8]) -> bool {
        while let Some(byte) = bytes.get(self.bytes_read) {
            self.bytes_read += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_string => self.is_escaped = true,
                b'"' => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' | b'[' => self.open += 1,
                b'}' | b']' => self.open = self.open.saturating_sub(1),
                _ => {}
            }
            if self.open == 0 && !self.in_string && !byte.is_ascii_whitespace() {
                return true;
            }
        }
        false
    }
}

/// Responses as lines `{"result":...}`, possibly followed by one line `{"error":...}`.
pub struct JsonLines {
    replies: Replies,
    request_error: RequestError,
    texts: LongTexts,
    has_ended: bool,
}

impl JsonLines {
    /// Long lines are announced to `texts`.
    pub fn new(replies: Replies, request_error: RequestError, texts: LongTexts) -> JsonLines {
        JsonLines { replies, request_error, texts, has_ended: false }
    }

    /// Returns the first line or its first part, if there is any, and the status code of the HTTP response.
    pub async fn first(&mut self) -> (StatusCode, Option<Bytes>) {
        match self.next().await {
            None => (StatusCode::OK, None),
            Some(Ok(line)) => (StatusCode::OK, Some(line)),
            Some(Err(status)) => (http_code(status.code()), Some(error_line(&status))),
        }
    }

    /// Returns a body that consists of `first` and all further lines.
    pub fn into_body(self, first: Option<Bytes>) -> Body {
        let frames = stream::iter(first).chain(self.rest()).map(|line| Ok::<_, Status>(Frame::data(line)));
        Body::new(StreamBody::new(frames))
    }

    fn rest(self) -> impl Stream<Item = Bytes> {
        stream::unfold(self, |mut lines| async move {
            let line = lines.next().await?.unwrap_or_else(|status| error_line(&status));
            Some((line, lines))
        })
    }

    async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        if self.has_ended {
            return None;
        }
        let reply = tokio::select! {
            biased;
            Ok(status) = &mut self.request_error, if !self.replies.is_inside_message() => Err(status),
            reply = self.replies.next() => reply,
        };
        self.has_ended = !matches!(reply, Ok(Some(_)));
        if let Ok(Some(JsonPart { message_bytes: Some(bytes), .. })) = reply {
            self.texts.announce(LongText { bytes: RESULT_START.len() + bytes + "}".len(), end: "\n" });
        }
        reply.map(|part| part.map(|part| result_line(&part))).transpose()
    }
}

/// The line with a message, or a part of that line.
fn result_line(part: &JsonPart) -> Bytes {
    let start = if part.is_first { RESULT_START } else { "" };
    let end = if part.is_last { "}\n" } else { "" };
    [start.as_bytes(), &part.json, end.as_bytes()].concat().into()
}

fn error_line(status: &Status) -> Bytes {
    format!("{}\n", serde_json::json!({ "error": error_json(status) })).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_parsed_only_at_its_possible_ends() {
        let text = br#" {"a":"}\"]","b":[{}]} 7"#;
        let mut scanner = ValueScanner::default();
        let ends: Vec<_> = (0..=text.len()).filter(|end| scanner.may_end(&text[..*end])).collect();
        assert_eq!(ends, [text.len() - 2, text.len()]);
        assert!(ValueScanner::default().may_end(b"}"), "an invalid value is detected at once");
    }
}
