//! A table of gRPC methods by their paths. `build.rs` generates the functions that add all methods of a service.
//!
//! The servers that tonic generates are not used, because they compile its code for calls once for each method. Here,
//! only the decoding and the encoding of a unary method depend on its messages.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, poll_immediate};
use futures_util::{FutureExt, Stream, TryFutureExt, TryStreamExt};
use holdfast_api::encoded::EncodedCodec;
use holdfast_core::Status as Refusal;
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use tonic::body::Body;
use tonic::codec::{Codec, CompressionEncoding};
use tonic::codegen::Service;
use tonic::server::{Grpc, UnaryService};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use super::large_response::with_large_body;
use super::small_call::{self, EncodedMessage};
use crate::connection_memory::ConnectionMemory;
use crate::headers;
use crate::request_memory::{HeldRequest, SMALL_BYTES_MAX};
use crate::service::{refusal, timeout_of, with_grpc_go_text};

include!(concat!(env!("OUT_DIR"), "/add_services.rs"));

/// A request that is being served.
pub type Call = Calling<'static>;

type Calling<'a> = BoxFuture<'a, Result<http::Response<Body>, Infallible>>;

/// The gRPC services of a port.
pub struct GrpcServices {
    limits: CallLimits,
    memory: ConnectionMemory,
    methods: HashMap<&'static str, Method>,
}

/// Which requests a port accepts.
#[derive(Clone, Copy)]
pub struct CallLimits {
    /// Longer messages are refused unread.
    pub message_bytes_max: usize,
    pub accepts_gzip: bool,
}

enum Method {
    Unary(Arc<dyn UnaryMethod>),
    /// A method with a stream of responses.
    Streaming(Box<dyn Fn(http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>),
}

impl GrpcServices {
    pub fn new(limits: CallLimits) -> GrpcServices {
        GrpcServices::with_memory(limits, ConnectionMemory::default())
    }

    /// Like `new`, but the requests of unary methods count against a budget.
    pub fn with_memory(limits: CallLimits, memory: ConnectionMemory) -> GrpcServices {
        GrpcServices { limits, memory, methods: HashMap::new() }
    }

    /// Begins to serve a call.
    pub fn call(&self, mut request: http::Request<Body>) -> Call {
        let is_compressed = settle_compression(request.headers_mut());
        let limits = self.limits;
        let timeout = timeout_of(request.headers());
        match self.methods.get(request.uri().path()) {
            Some(Method::Unary(method)) if is_compressed => {
                within(timeout, call_buffered(Arc::clone(method), limits, request))
            }
            Some(Method::Unary(method)) => call_unary(Arc::clone(method), limits, request, timeout),
            Some(Method::Streaming(method)) => within(timeout, with_grpc_go_status(method(request))),
            None => Box::pin(ready(Ok(self.unknown(request.uri().path()).into_http()))),
        }
    }

    /// The error for a path that is not in the table. Source: grpc-go server.go (handleStream).
    fn unknown(&self, path: &str) -> Status {
        let (service, method) = match split_path(path) {
            Ok(target) => target,
            Err(status) => return status,
        };
        let is_of_service = |path: &&str| split_path(path).is_ok_and(|(known, _)| known == service);
        Status::unimplemented(if self.methods.keys().any(is_of_service) {
            format!("unknown method {method} for service {service}")
        } else {
            format!("unknown service {service}")
        })
    }

    fn add_unary<T, In, Out>(&mut self, path: &'static str, service: &Arc<T>, function: Function<T, In, Out>)
    where
        T: Send + Sync + 'static,
        In: Message + Default + 'static,
        Out: Message + 'static,
    {
        let method = Unary { method: BoundMethod::new(service, function), memory: self.memory.clone() };
        self.methods.insert(path, Method::Unary(Arc::new(method)));
    }

    fn add_server_streaming<T, In, Out, Responses>(
        &mut self,
        path: &'static str,
        service: &Arc<T>,
        function: Function<T, In, Responses>,
    ) where
        T: Send + Sync + 'static,
        In: Message + Default + 'static,
        Out: Message + 'static,
        Responses: Stream<Item = Result<Out, Status>> + Send + 'static,
    {
        let limits = self.limits;
        let service = Arc::clone(service);
        let call = move |request| -> BoxFuture<'static, _> {
            let method = BoundMethod::new(&service, function);
            let request = without_trailers(request);
            Box::pin(async move { limits.grpc(ProstCodec::new()).server_streaming(method, request).await })
        };
        self.methods.insert(path, Method::Streaming(Box::new(call)));
    }

    fn add_bidirectional<T, In, Out, Responses>(
        &mut self,
        path: &'static str,
        service: &Arc<T>,
        function: Function<T, Streaming<In>, Responses>,
    ) where
        T: Send + Sync + 'static,
        In: Message + Default + 'static,
        Out: Message + 'static,
        Responses: Stream<Item = Result<Out, Status>> + Send + 'static,
    {
        let limits = self.limits;
        let service = Arc::clone(service);
        let call = move |request| -> BoxFuture<'static, _> {
            let method = BoundMethod::new(&service, function);
            Box::pin(async move { limits.grpc(ProstCodec::new()).streaming(method, request).await })
        };
        self.methods.insert(path, Method::Streaming(Box::new(call)));
    }
}

impl CallLimits {
    fn grpc<C: Codec>(self, codec: C) -> Grpc<C> {
        let grpc = Grpc::new(codec).max_decoding_message_size(self.message_bytes_max);
        if self.accepts_gzip {
            grpc.accept_compressed(CompressionEncoding::Gzip).send_compressed(CompressionEncoding::Gzip)
        } else {
            grpc
        }
    }
}

/// Splits a path into service and method. Source: grpc-go server.go (handleStream).
pub fn split_path(path: &str) -> Result<(&str, &str), Status> {
    let name = path.strip_prefix('/').unwrap_or(path);
    name.rsplit_once('/').ok_or_else(|| Status::unimplemented(format!("malformed method name: {path:?}")))
}

/// Returns whether a request is compressed. If it is not, removes the headers about compression, so that the response
/// is not compressed either, as in etcd. Any Go client that links gzip accepts compressed responses, but compressing
/// them costs more time than it saves.
/// Source: grpc-go server.go (processUnaryRPC).
fn settle_compression(headers: &mut HeaderMap) -> bool {
    match headers::find(headers, "grpc-encoding").map(HeaderValue::as_bytes) {
        None => {}
        Some(b"" | b"identity") => drop(headers.remove("grpc-encoding")),
        Some(_) => return true,
    }
    if headers::find(headers, "grpc-accept-encoding").is_some() {
        headers.remove("grpc-accept-encoding");
    }
    false
}

/// Ends a call that has not begun to respond after `timeout`, for instance because its request never arrives.
pub fn within<'a>(timeout: Option<Duration>, call: Calling<'a>) -> Calling<'a> {
    let Some(timeout) = timeout else { return call };
    let exceeded = |_| Ok(refusal(Refusal::ContextDeadlineExceeded).into_http());
    Box::pin(tokio::time::timeout(timeout, call).map(move |response| response.unwrap_or_else(exceeded)))
}

/// Serves a unary call, through tonic only if its request is not small.
fn call_unary(
    method: Arc<dyn UnaryMethod>,
    limits: CallLimits,
    request: http::Request<Body>,
    timeout: Option<Duration>,
) -> Call {
    Box::pin(async move {
        let bytes_max = limits.message_bytes_max.min(SMALL_BYTES_MAX as usize);
        let mut reading = pin!(small_call::read(request, bytes_max));
        let read = match poll_immediate(reading.as_mut()).await {
            // The service applies the deadline, so a request that has arrived needs no second timer.
            Some(Ok(request)) => return Ok(call_small(&*method, request).await),
            Some(other) => Either::Left(ready(other)),
            None => Either::Right(reading),
        };
        let call = async move {
            match read.await {
                Ok(request) => Ok(call_small(&*method, request).await),
                Err(request) => call_buffered(method, limits, request).await,
            }
        };
        within(timeout, Box::pin(call)).await
    })
}

async fn call_small(method: &dyn UnaryMethod, request: Request<Bytes>) -> http::Response<Body> {
    with_large_body(small_call::respond(method.call(request).await.map_err(with_grpc_go_text)))
}

/// Serves a unary call through tonic, which collects and decompresses the request.
fn call_buffered(method: Arc<dyn UnaryMethod>, limits: CallLimits, request: http::Request<Body>) -> Call {
    let held = Arc::new(HeldRequest::begin(method.memory(), request.extensions().get()));
    let method = BufferedMethod { method, held: Arc::clone(&held) };
    let count = move |data: Bytes| {
        if held.is_empty() {
            held.announce(small_call::announced_bytes(&data).min(limits.message_bytes_max as u64));
        }
        ready(held.grow(data.len()).map(|()| Frame::data(data)))
    };
    // Like `without_trailers`, this passes on only the data.
    let request = request.map(|body| Body::new(StreamBody::new(body.into_data_stream().and_then(count))));
    with_grpc_go_status(Box::pin(async move { limits.grpc(EncodedCodec).unary(method, request).await }))
}

/// Drops the trailers of a request, which gRPC does not define. tonic would add them to the metadata, after a proxy or
/// this port has checked the headers.
fn without_trailers(request: http::Request<Body>) -> http::Request<Body> {
    request.map(|body| Body::new(StreamBody::new(body.into_data_stream().map_ok(Frame::data))))
}

/// Replaces the errors of tonic in a call that it serves by those of grpc-go.
fn with_grpc_go_status(call: BoxFuture<'static, http::Response<Body>>) -> Call {
    Box::pin(async move {
        let response = call.await;
        Ok(grpc_go_status(response.headers()).map_or_else(|| with_large_body(response), Status::into_http))
    })
}

/// The status that grpc-go would have returned where tonic refused a call itself; `None` for all other responses. Only
/// responses without messages have a status in their headers. Others have it in their trailers.
fn grpc_go_status(headers: &HeaderMap) -> Option<Status> {
    match Code::from_bytes(headers::find(headers, "grpc-status")?.as_bytes()) {
        Code::OutOfRange | Code::Internal => Status::from_header_map(headers).map(with_grpc_go_text),
        _ => None,
    }
}

type Reply<'a, Out> = BoxFuture<'a, Result<Response<Out>, Status>>;

/// A method in the trait of a service.
type Function<T, In, Out> = for<'a> fn(&'a T, Request<In>) -> Reply<'a, Out>;

/// A method together with its service.
struct BoundMethod<T, In, Out> {
    service: Arc<T>,
    function: Function<T, In, Out>,
}

impl<T, In, Out> BoundMethod<T, In, Out> {
    fn new(service: &Arc<T>, function: Function<T, In, Out>) -> Self {
        BoundMethod { service: Arc::clone(service), function }
    }
}

impl<T, In, Out> Service<Request<In>> for BoundMethod<T, In, Out>
where
    T: Send + Sync + 'static,
    In: Send + 'static,
    Out: 'static,
{
    type Response = Response<Out>;
    type Error = Status;
    type Future = Reply<'static, Out>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let service = Arc::clone(&self.service);
        let function = self.function;
        Box::pin(async move { function(&service, request).await })
    }
}

/// A unary method whose messages are encoded.
trait UnaryMethod: Send + Sync {
    fn call(&self, request: Request<Bytes>) -> Reply<'_, EncodedMessage>;

    /// The budget for its requests.
    fn memory(&self) -> &ConnectionMemory;
}

struct Unary<T, In, Out> {
    method: BoundMethod<T, In, Out>,
    memory: ConnectionMemory,
}

impl<T: Send + Sync, In: Message + Default, Out: Message> UnaryMethod for Unary<T, In, Out> {
    fn memory(&self) -> &ConnectionMemory {
        &self.memory
    }

    fn call(&self, mut request: Request<Bytes>) -> Reply<'_, EncodedMessage> {
        match In::decode(std::mem::take(request.get_mut())) {
            Ok(message) => {
                let reply = (self.method.function)(&self.method.service, request.map(|_| message));
                Box::pin(reply.map_ok(|response| response.map(|message| EncodedMessage::new(&message))))
            }
            Err(error) => Box::pin(ready(Err(Status::internal(error.to_string())))),
        }
    }
}

/// A unary method as tonic calls it.
struct BufferedMethod {
    method: Arc<dyn UnaryMethod>,
    held: Arc<HeldRequest>,
}

impl UnaryService<Bytes> for BufferedMethod {
    type Response = Bytes;
    type Future = Reply<'static, Bytes>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let method = Arc::clone(&self.method);
        let held = Arc::clone(&self.held);
        Box::pin(async move {
            held.grow_to(request.get_ref().len())?;
            Ok(method.call(request).await?.map(EncodedMessage::without_prefix))
        })
    }
}
