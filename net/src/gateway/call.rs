//! Calls a gRPC method for a plain HTTP request. The call uses the services of the same port directly.

use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Body as HttpBody;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::{Code, Status};

use super::json::Method;
use super::metadata::metadata;
use super::write::{JsonWriter, PART_BYTES};
use crate::listen::whole_body;
use crate::tls::Remote;

/// Length of the header of a gRPC frame: a flag and the length of the message.
const FRAME_HEADER_BYTES: usize = 5;

/// The sender of an HTTP request, as the services see it.
pub struct Caller {
    metadata: HeaderMap,
    remote: Option<Remote>,
}

impl Caller {
    /// Errors: a header that is no valid metadata.
    pub fn of<B>(request: &http::Request<B>) -> Result<Caller, Status> {
        let remote = request.extensions().get::<Remote>().copied();
        Ok(Caller { metadata: metadata(request.headers())?, remote })
    }
}

/// Calls a method. `frames` contains the requests as gRPC frames.
pub async fn call<S, B>(mut services: S, method: &Method, caller: Caller, frames: Body) -> Replies
where
    S: Service<http::Request<Body>, Response = http::Response<B>, Error = std::convert::Infallible>,
    B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    let mut request = http::Request::new(frames);
    *request.version_mut() = http::Version::HTTP_2;
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = method.path.parse().expect("paths of methods are URIs");
    *request.headers_mut() = caller.metadata;
    if let Some(remote) = caller.remote {
        request.extensions_mut().insert(remote);
    }
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    let Ok(response) = services.call(request).await;
    Replies::new(method.clone(), response)
}

/// A message in JSON, or a part of a long one.
pub struct JsonPart {
    pub json: Vec<u8>,
    pub is_first: bool,
    pub is_last: bool,
}

/// The response of a call: its messages, then its status.
pub struct Replies {
    method: Method,
    /// The long message that is being converted, and whether a part of it has been returned.
    long: Option<(JsonWriter, bool)>,
    body: Pin<Box<Body>>,
    bytes: BytesMut,
    /// The status, once it has been received.
    status: Option<Status>,
}

impl Replies {
    fn new<B>(method: Method, response: http::Response<B>) -> Replies
    where
        B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        // If there are no messages, the headers contain the status.
        let status = Status::from_header_map(response.headers());
        let body = Box::pin(Body::new(response.into_body()));
        Replies { method, long: None, body, bytes: BytesMut::new(), status }
    }

    /// Whether the last part was not the end of its message.
    pub fn is_inside_message(&self) -> bool {
        matches!(self.long, Some((_, true)))
    }

    /// Returns the next part, or `None` after the last one of a successful call.
    /// Errors: the status of a failed call.
    pub async fn next(&mut self) -> Result<Option<JsonPart>, Status> {
        if self.is_inside_message() {
            // A client that reads fast would otherwise keep the thread until the end of the message.
            tokio::task::yield_now().await;
        }
        loop {
            if let Some(part) = self.take_part()? {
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
    fn take_part(&mut self) -> Result<Option<JsonPart>, Status> {
        if self.long.is_none() {
            let [_, a, b, c, d, ..] = *self.bytes else { return Ok(None) };
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            if length < PART_BYTES {
                return self.take_short(length);
            }
            self.bytes.advance(FRAME_HEADER_BYTES);
            self.long = Some((JsonWriter::new(self.method.output.clone(), length), false));
        }
        let (writer, has_begun) = self.long.as_mut().expect("it was set above");
        let Some(json) = writer.write(&mut self.bytes)? else { return Ok(None) };
        let part =
            JsonPart { json, is_first: !std::mem::replace(has_begun, true), is_last: writer.is_complete() };
        self.long.take_if(|_| part.is_last);
        Ok(Some(part))
    }

    fn take_short(&mut self, length: usize) -> Result<Option<JsonPart>, Status> {
        if self.bytes.len() < FRAME_HEADER_BYTES + length {
            return Ok(None);
        }
        self.bytes.advance(FRAME_HEADER_BYTES);
        let json = self.method.response_json(self.bytes.split_to(length).freeze())?;
        Ok(Some(JsonPart { json, is_first: true, is_last: true }))
    }

    /// Returns a body with the only message of a call. Errors: the call has failed.
    pub async fn into_body(mut self) -> Result<Body, Status> {
        let first = self.next().await?.ok_or_else(|| Status::internal("the call ended without a reply"))?;
        if first.is_last {
            // The status follows the reply.
            self.next().await?;
            return Ok(whole_body(first.json.into()));
        }
        let rest = stream::try_unfold(self, |mut replies| async move {
            Ok::<_, Status>(replies.next().await?.map(|part| (part, replies)))
        });
        let frames = stream::iter([Ok(first)]).chain(rest).map_ok(|part| Frame::data(Bytes::from(part.json)));
        Ok(Body::new(StreamBody::new(frames)))
    }
}
