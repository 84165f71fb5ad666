//! Serves most unary calls without tonic's buffers: those with one short, uncompressed request.
//!
//! tonic copies each request into a buffer of 8 KiB, allocates another one for the response, and boxes five futures and
//! bodies on the way. Here the message stays in the frame in which it has arrived. Any other request, including one
//! with an invalid frame, is left to tonic, so that errors do not depend on the path.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use super::http_router::Response;
use super::large_response::check_length;

/// Bytes before a gRPC message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// Reads a request whose body is one frame with one uncompressed message of at most `bytes_max`.
/// Errors: it is another request, which is returned with its whole body.
pub(super) async fn read(
    request: http::Request<Body>,
    bytes_max: usize,
) -> Result<tonic::Request<Bytes>, http::Request<Body>> {
    let (head, mut body) = request.into_parts();
    let first = body.frame().await;
    let data = first.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
    let Some(message) = data.and_then(|data| whole_message(data, bytes_max)) else {
        return Err(http::Request::from_parts(head, put_back(first, body)));
    };
    loop {
        match body.frame().await {
            None => {
                let metadata = MetadataMap::from_headers(head.headers);
                return Ok(tonic::Request::from_parts(metadata, head.extensions, message));
            }
            // Some clients end a request with an empty frame.
            Some(Ok(frame)) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
            second => return Err(http::Request::from_parts(head, put_back(first, put_back(second, body)))),
        }
    }
}

/// The message in `data`, if there is exactly one, without compression.
fn whole_message(data: &Bytes, bytes_max: usize) -> Option<Bytes> {
    let ([0, length @ ..], message) = data.split_first_chunk::<PREFIX_BYTES>()? else { return None };
    let is_whole = u32::from_be_bytes(*length) as usize == message.len() && message.len() <= bytes_max;
    is_whole.then(|| data.slice(PREFIX_BYTES..))
}

/// The length of the message that begins with `data`, or 0 if its prefix is incomplete.
pub(super) fn announced_bytes(data: &[u8]) -> u64 {
    data.first_chunk::<PREFIX_BYTES>().map_or(0, |[_, length @ ..]| u32::from_be_bytes(*length).into())
}

/// The body as it was before `frame` was read from it.
fn put_back(frame: Option<Result<Frame<Bytes>, Status>>, rest: Body) -> Body {
    match frame {
        Some(frame) => Body::new(StreamBody::new(stream::iter([frame]).chain(BodyStream::new(rest)))),
        None => Body::empty(),
    }
}

/// A message, after space for its prefix.
pub(super) struct EncodedMessage(Vec<u8>);

impl EncodedMessage {
    pub fn new(message: &impl Message) -> EncodedMessage {
        let mut data = Vec::with_capacity(PREFIX_BYTES + message.encoded_len());
        data.resize(PREFIX_BYTES, 0);
        message.encode_raw(&mut data);
        EncodedMessage(data)
    }

    pub fn without_prefix(self) -> Bytes {
        Bytes::from(self.0).slice(PREFIX_BYTES..)
    }

    /// Errors: the message is longer than gRPC allows.
    fn with_prefix(mut self) -> Result<Bytes, Status> {
        let length = check_length(self.0.len() - PREFIX_BYTES)?;
        self.0[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        Ok(self.0.into())
    }
}

/// Creates the response with the result of a call.
pub(super) fn respond(result: Result<tonic::Response<EncodedMessage>, Status>) -> Response {
    let parts = result.map(tonic::Response::into_parts);
    let framed =
        parts.and_then(|(metadata, message, extensions)| Ok((metadata, message.with_prefix()?, extensions)));
    let (metadata, data, extensions) = match framed {
        Ok(framed) => framed,
        Err(status) => return status.into_http(),
    };
    let mut response = Response::new(Body::new(MessageBody { data: Some(data), has_ended: false }));
    (*response.headers_mut(), *response.extensions_mut()) = (metadata.into_headers(), extensions);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// The body of a successful call: a message, and the status.
struct MessageBody {
    data: Option<Bytes>,
    has_ended: bool,
}

impl http_body::Body for MessageBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match self.data.take() {
            Some(data) => Frame::data(data),
            None if self.has_ended => return Poll::Ready(None),
            None => {
                self.has_ended = true;
                Frame::trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]))
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

#[cfg(test)]
mod tests {
    use holdfast_api::proto::etcdserverpb::PutRequest;

    use super::*;

    /// A put of the key "k".
    const PUT: &[u8] = b"\0\0\0\0\x03\x0a\x01k";

    /// The message of a request with these frames, or the bytes that are left to tonic.
    async fn read_frames(frames: &[&'static [u8]], bytes_max: usize) -> Result<Bytes, Bytes> {
        let frames: Vec<_> =
            frames.iter().map(|data| Ok::<_, Status>(Frame::data(Bytes::from_static(data)))).collect();
        let request = http::Request::new(Body::new(StreamBody::new(stream::iter(frames))));
        match read(request, bytes_max).await {
            Ok(request) => Ok(request.into_inner()),
            Err(request) => Err(request.into_body().collect().await.expect("no frame fails").to_bytes()),
        }
    }

    #[tokio::test]
    async fn one_whole_message_is_read() {
        assert_eq!(read_frames(&[PUT], 3).await, Ok(PUT[PREFIX_BYTES..].into()));
        assert_eq!(read_frames(&[PUT, b""], 3).await, Ok(PUT[PREFIX_BYTES..].into()));
    }

    #[tokio::test]
    async fn other_requests_are_returned_whole() {
        let compressed = b"\x01\0\0\0\x03\x0a\x01k";
        let longer = b"\0\0\0\0\x03\x0a\x01k\0";
        let requests: [&[&[u8]]; 6] =
            [&[], &[&PUT[..6], &PUT[6..]], &[b"", PUT], &[PUT, b"", PUT], &[compressed], &[longer]];
        for frames in requests {
            assert_eq!(read_frames(frames, 100).await, Err(frames.concat().into()));
        }
        assert_eq!(read_frames(&[PUT], 2).await, Err(PUT.into()), "the message is too long");
    }

    #[tokio::test]
    async fn response_has_the_message_and_the_status() {
        let message = PutRequest { key: "k".into(), ..PutRequest::default() };
        let response = respond(Ok(tonic::Response::new(EncodedMessage::new(&message))));
        let body = response.into_body().collect().await.expect("no error");
        assert_eq!(body.trailers().expect("there is a status")["grpc-status"], "0");
        assert_eq!(body.to_bytes(), PUT);
    }
}
