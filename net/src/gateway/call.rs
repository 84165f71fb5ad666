//! Calls a gRPC method for a plain HTTP request. The call uses the services of the same port directly.

use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use holdfast_api::tls::Remote;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Body as HttpBody;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::{Code, Status};

use super::json::Method;
use super::metadata::metadata;
use super::write::{JsonWriter, PART_BYTES, json_bytes};
use crate::connection_memory::Connection;
use crate::listen::{LongText, LongTexts, Previews, whole_body};
use crate::readers::OnlyCall;

/// Length of the header of a gRPC frame: a flag and the length of the message.
const FRAME_HEADER_BYTES: usize = 5;

/// The sender of an HTTP request, as the services see it.
pub struct HttpCaller {
    metadata: HeaderMap,
    extensions: http::Extensions,
    /// Whether a long message is sent as one chunk or websocket frame, which begins with its length.
    needs_lengths: bool,
}

impl HttpCaller {
    /// Errors: a header that is no valid metadata.
    pub fn of<B>(request: &http::Request<B>) -> Result<HttpCaller, Status> {
        let extensions = passed_extensions(request);
        let needs_lengths = request.version() == http::Version::HTTP_11;
        Ok(HttpCaller { metadata: metadata(request.headers())?, extensions, needs_lengths })
    }

    pub fn connection(&self) -> Option<&Connection> {
        self.extensions.get()
    }
}

/// The extensions that the services receive. The user of a certificate is not among them.
pub fn passed_extensions<B>(request: &http::Request<B>) -> http::Extensions {
    let mut extensions = http::Extensions::new();
    if let Some(remote) = request.extensions().get::<Remote>() {
        extensions.insert(*remote);
    }
    if let Some(connection) = request.extensions().get::<Connection>() {
        extensions.insert(connection.clone());
    }
    if request.version() < http::Version::HTTP_2 {
        extensions.insert(OnlyCall);
    }
    extensions
}

/// Calls a method. `frames` contains the requests as gRPC frames.
pub async fn call<S, B>(mut services: S, method: &Method, caller: HttpCaller, frames: Body) -> Replies
where
    S: Service<http::Request<Body>, Response = http::Response<B>, Error = std::convert::Infallible>,
    B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    let mut request = http::Request::new(frames);
    *request.version_mut() = http::Version::HTTP_2;
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = method.path.parse().expect("paths of methods are URIs");
    *request.headers_mut() = caller.metadata;
    *request.extensions_mut() = caller.extensions;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    let Ok(response) = services.call(request).await;
    Replies::new(method.clone(), response, caller.needs_lengths)
}

/// A message in JSON, or a part of a long one.
pub struct JsonPart {
    pub json: Vec<u8>,
    pub is_first: bool,
    pub is_last: bool,
    /// In the first part of a long message, the length of all its parts, if the caller needs it.
    pub message_bytes: Option<usize>,
}

/// A long message that is being converted.
struct LongMessage {
    writer: JsonWriter,
    /// Whether a part of it has been returned.
    has_begun: bool,
    json_bytes: Option<usize>,
}

/// The response of a call: its messages, then its status.
pub struct Replies {
    method: Method,
    long: Option<LongMessage>,
    /// `None`: the caller does not need the lengths of long messages.
    previews: Option<Previews>,
    body: Pin<Box<Body>>,
    bytes: BytesMut,
    /// The status, once it has been received.
    status: Option<Status>,
}

impl Replies {
    fn new<B>(method: Method, mut response: http::Response<B>, needs_lengths: bool) -> Replies
    where
        B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        // If there are no messages, the headers contain the status.
        let status = Status::from_header_map(response.headers());
        let previews: Option<Previews> =
            needs_lengths.then(|| response.extensions_mut().remove().unwrap_or_default());
        previews.iter().for_each(Previews::subscribe);
        let body = Box::pin(Body::new(response.into_body()));
        Replies { method, long: None, previews, body, bytes: BytesMut::new(), status }
    }

    /// Whether the last part was not the end of its message.
    pub fn is_inside_message(&self) -> bool {
        self.long.as_ref().is_some_and(|long| long.has_begun)
    }

    /// Returns the next part, or `None` after the last one of a successful call.
    /// Errors: the status of a failed call.
    pub async fn next(&mut self) -> Result<Option<JsonPart>, Status> {
        if self.is_inside_message() {
            // A client that reads fast would otherwise keep the thread until the end of the message.
            tokio::task::yield_now().await;
        }
        loop {
            if let Some(part) = self.take_part().await? {
                return Ok(Some(part));
            }
            if let Some(status) = &self.status {
                return match status.code() {
                    Code::Ok => Ok(None),
                    _ => Err(status.clone()),
                };
            }
            match self.body.frame().await {
                None => self.status = Some(Status::unknown("the call ended without a status")),
                Some(Err(status)) => self.status = Some(status),
                Some(Ok(frame)) => self.take_frame(frame),
            }
        }
    }

    fn take_frame(&mut self, frame: Frame<Bytes>) {
        match frame.into_data() {
            Ok(data) => self.bytes.extend_from_slice(&data),
            Err(frame) => {
                let trailers = frame.into_trailers().unwrap_or_default();
                let status = Status::from_header_map(&trailers);
                self.status =
                    Some(status.unwrap_or_else(|| Status::unknown("the call ended without a status")));
            }
        }
    }

    /// Converts the next part of the bytes that have arrived, if they are enough.
    async fn take_part(&mut self) -> Result<Option<JsonPart>, Status> {
        if self.long.is_none() {
            let [_, a, b, c, d, ..] = *self.bytes else { return Ok(None) };
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            if length < PART_BYTES {
                return self.take_short(length);
            }
            self.long = self.begin_long(length).await?;
        }
        let Some(long) = &mut self.long else { return Ok(None) };
        let Some(json) = long.writer.write(&mut self.bytes)? else { return Ok(None) };
        let part = JsonPart {
            json,
            is_first: !std::mem::replace(&mut long.has_begun, true),
            is_last: long.writer.is_complete(),
            message_bytes: long.json_bytes.take(),
        };
        self.long.take_if(|_| part.is_last);
        Ok(Some(part))
    }

    /// Begins the message whose header has arrived. `None`: more bytes are needed to compute the length of its JSON.
    async fn begin_long(&mut self, length: usize) -> Result<Option<LongMessage>, Status> {
        let output = self.method.output.clone();
        let preview = self.previews.as_ref().map(|previews| previews.take(length));
        let json_bytes = match (preview, self.bytes[FRAME_HEADER_BYTES..].get(..length)) {
            (None, _) => None,
            (Some(Some(preview)), _) => Some(json_bytes(output.clone(), length, preview).await?),
            (Some(None), Some(whole)) => {
                Some(json_bytes(output.clone(), length, whole.chunks(PART_BYTES)).await?)
            }
            (Some(None), None) => return Ok(None),
        };
        self.bytes.advance(FRAME_HEADER_BYTES);
        Ok(Some(LongMessage { writer: JsonWriter::new(output, length), has_begun: false, json_bytes }))
    }

    fn take_short(&mut self, length: usize) -> Result<Option<JsonPart>, Status> {
        if self.bytes.len() < FRAME_HEADER_BYTES + length {
            return Ok(None);
        }
        self.bytes.advance(FRAME_HEADER_BYTES);
        let json = self.method.response_json(self.bytes.split_to(length).freeze())?;
        Ok(Some(JsonPart { json, is_first: true, is_last: true, message_bytes: None }))
    }

    /// Returns a body with the only message of a call, which it announces to `texts` if it is long.
    /// Errors: the call has failed.
    pub async fn into_body(mut self, texts: &LongTexts) -> Result<Body, Status> {
        let first = self.next().await?.ok_or_else(|| Status::internal("the call ended without a reply"))?;
        if first.is_last {
            // The status follows the reply.
            self.next().await?;
            return Ok(whole_body(first.json.into()));
        }
        if let Some(bytes) = first.message_bytes {
            texts.announce(LongText { bytes, end: "" });
        }
        let rest = stream::try_unfold(self, |mut replies| async move {
            Ok::<_, Status>(replies.next().await?.map(|part| (part, replies)))
        });
        let frames = stream::iter([Ok(first)]).chain(rest).map_ok(|part| Frame::data(Bytes::from(part.json)));
        Ok(Body::new(StreamBody::new(frames)))
    }
}
