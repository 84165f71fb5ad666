//! The JSON gateway: plain HTTP with JSON bodies becomes gRPC calls to the services of the same port, and back.
//!
//! The gateway finds the methods through their descriptors, so that a route is only a row in a table. All requests to a
//! client port that are not gRPC pass through the gateway, which checks their host and their origin.
//!
//! Source: etcd 3.7.4 server/embed/serve.go, and grpc-gateway 2.29 runtime (codes, headers, bodies).

mod access;
mod call;
mod json;
mod metadata;
#[cfg(test)]
mod openapi;
mod path;
mod read;
mod routes;
mod stream;
mod trailers;
mod websocket;
mod write;

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};

pub use access::Access;
use access::host_header_error;
use bytes::{Bytes, BytesMut};
use call::HttpCaller;
use futures_util::StreamExt;
use futures_util::future::{self, TryFutureExt};
use holdfast_core::request::{AuthRequest, AuthResponse, Request, Response as CoreResponse};
use http::header::{
    CONNECTION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use http::{Method as Verb, StatusCode};
use http_body_util::{BodyExt, Either};
use hyper::body::{Body as HttpBody, Incoming};
use json::error_json;
pub use json::{Method, all_methods, first_value_bytes, methods};
use path::{Target, set_path};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::{Code, Status};

use crate::core_handle::CoreHandle;
use crate::listen::{LongTexts, discard_body, is_grpc, redirect, whole_body};
use crate::request_memory::HeldRequest;
use crate::service::OverTls;

/// How many times longer than its message a JSON text may be, because of base64 and escaped characters.
const JSON_BYTES_PER_BYTE: usize = 8;

/// The error for a client whose certificate contains a user name. Source: etcd 3.7.4 server/embed/serve.go
/// (accessController).
const USER_NAME_IGNORED: &str =
    "CommonName of client sending a request against gateway will be ignored and not used as expected";

/// The methods by their routes. A member that receives no JSON never loads their descriptors.
static METHODS: LazyLock<HashMap<&str, Method>> = LazyLock::new(methods);

type Response<B> = http::Response<Either<B, Body>>;
type BoxedResponse<B> = Pin<Box<dyn Future<Output = Result<Response<B>, Infallible>> + Send>>;
type Forwarded<B, F> = future::MapOk<F, fn(http::Response<B>) -> Response<B>>;

/// The services of a port, which can also be called with JSON over HTTP.
#[derive(Clone, Debug)]
pub struct Gateway<S> {
    services: S,
    settings: Arc<Settings>,
}

#[derive(Debug)]
struct Settings {
    /// `--enable-grpc-gateway`.
    is_enabled: bool,
    access: Access,
    /// Used to check whether authentication is enabled.
    core_handle: CoreHandle,
    /// Whether gRPC clients can call the services.
    serves_grpc: bool,
}

impl<S> Gateway<S> {
    /// `core_handle` belongs to the same node as `services`.
    pub fn new(services: S, access: Access, is_enabled: bool, core_handle: &CoreHandle) -> Gateway<S> {
        let settings = Settings { is_enabled, access, core_handle: core_handle.clone(), serves_grpc: true };
        Gateway { services, settings: Arc::new(settings) }
    }

    /// Returns a gateway with the same settings for other services.
    pub fn with_services<T>(&self, services: T) -> Gateway<T> {
        Gateway { services, settings: Arc::clone(&self.settings) }
    }

    /// Creates the gateway of a port for plain HTTP only. The gateway can call the services, but gRPC clients cannot.
    pub fn plain_only(services: S, access: Access, is_enabled: bool, core_handle: &CoreHandle) -> Gateway<S> {
        let mut gateway = Gateway::new(services, access, is_enabled, core_handle);
        Arc::get_mut(&mut gateway.settings).expect("the settings are not shared yet").serves_grpc = false;
        gateway
    }
}

impl<S, B, F> Service<http::Request<Incoming>> for Gateway<S>
where
    S: Service<http::Request<Incoming>, Response = http::Response<B>, Error = Infallible, Future = F>,
    S: Service<http::Request<Body>, Response = http::Response<B>, Error = Infallible, Future: Send>,
    S: Clone + Send + Sync + 'static,
    F: Future<Output = Result<http::Response<B>, Infallible>> + Send,
    B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    type Response = Response<B>;
    type Error = Infallible;
    type Future = future::Either<Forwarded<B, F>, BoxedResponse<B>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Incoming>) -> Self::Future {
        if is_grpc(&request) && self.settings.serves_grpc {
            let into_response: fn(http::Response<B>) -> Response<B> = |response| response.map(Either::Left);
            return future::Either::Left(self.services.call(request).map_ok(into_response));
        }
        let gateway = self.clone();
        future::Either::Right(Box::pin(async move { Ok(gateway.respond(request).await) }))
    }
}

impl<S, B> Gateway<S>
where
    S: Service<http::Request<Incoming>, Response = http::Response<B>, Error = Infallible>,
    S: Service<http::Request<Body>, Response = http::Response<B>, Error = Infallible, Future: Send>,
    S: Clone + Send + Sync + 'static,
    <S as Service<http::Request<Incoming>>>::Future: Send,
    B: HttpBody<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    async fn respond(mut self, mut request: http::Request<Incoming>) -> Response<B> {
        let target = Target::of(request.uri().path(), self.settings.is_enabled);
        let path_error = (target == Target::Invalid).then_some("400 Bad Request");
        if let Some(text) = path_error.or_else(|| host_header_error(&request)) {
            return bad_request(text).map(Either::Right);
        }
        let checked = self.check_caller(&request, &target).await;
        let is_call = matches!(&target, Target::Call(path) if METHODS.contains_key(&**path));
        if checked.is_err() || !is_call || request.method() != Verb::POST {
            discard_body(&mut request).await;
        }
        if let Err(refusal) = checked {
            return refusal.map(Either::Right);
        }
        let cors = self.settings.access.cors_headers(request.headers());
        let mut response = if request.method() == Verb::OPTIONS {
            http::Response::new(Either::Right(Body::empty()))
        } else if is_grpc(&request) {
            plain_error(StatusCode::NOT_FOUND, "404 page not found").map(Either::Right)
        } else {
            match target {
                Target::Page(path) => {
                    set_path(request.uri_mut(), &path);
                    let Ok(response) = self.services.call(request).await;
                    response.map(Either::Left)
                }
                Target::Call(path) if websocket::is_upgrade_request(request.headers()) => {
                    self.respond_over_websocket(path, request).map(Either::Right)
                }
                Target::Call(path) => {
                    self.respond_in_json(&path, request.map(Body::new)).await.map(Either::Right)
                }
                Target::Redirect(path) => {
                    redirect(request.method(), &path, request.uri().query()).map(Either::Right)
                }
                Target::Server | Target::Invalid => bad_request("").map(Either::Right),
            }
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().extend(cors.into_iter().flatten());
        }
        response
    }

    /// Without TLS, the host in the request must be known. With TLS, a call is refused if authentication is enabled and
    /// the client certificate contains a user name: the call would not be authorized as that user, but only by its
    /// token.
    async fn check_caller(
        &self,
        request: &http::Request<Incoming>,
        target: &Target,
    ) -> Result<(), http::Response<Body>> {
        let Some(over_tls) = request.extensions().get::<OverTls>() else {
            let checked = self.settings.access.check_host(request);
            return checked.map_err(|error| plain_error(StatusCode::MISDIRECTED_REQUEST, &error.to_string()));
        };
        let has_user = over_tls.user.as_ref().is_some_and(|name| !name.is_empty());
        if has_user && matches!(target, Target::Call(_)) && self.is_auth_enabled().await {
            return Err(plain_error(StatusCode::BAD_REQUEST, USER_NAME_IGNORED));
        }
        Ok(())
    }

    /// Returns false if the node does not respond. In that case the call itself fails as well.
    async fn is_auth_enabled(&self) -> bool {
        let response = self.settings.core_handle.call_as_root(Request::Auth(AuthRequest::Status)).await;
        matches!(
            response,
            Ok(CoreResponse::Auth { answer: AuthResponse::Status { is_enabled: true, .. }, .. })
        )
    }

    /// Accepts a websocket, and then calls the method. The call is always treated as a POST request.
    fn respond_over_websocket(
        self,
        path: String,
        mut request: http::Request<Incoming>,
    ) -> http::Response<Body> {
        let response = websocket::handshake_response(&request);
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return response;
        }
        tokio::spawn(async move {
            // The client may have disconnected before it received the response.
            let Ok(socket) = hyper::upgrade::on(&mut request).await else { return };
            let is_client_streaming = METHODS.get(&*path).is_some_and(|method| method.is_client_streaming);
            let bytes_max = self.bytes_max();
            let respond = |body| async move {
                let mut call = http::Request::new(body);
                *call.method_mut() = Verb::POST;
                *call.headers_mut() = websocket::call_headers(request.headers());
                *call.extensions_mut() = call::passed_extensions(&request);
                self.respond_in_json(&path, call).await
            };
            websocket::serve(socket, bytes_max, is_client_streaming, respond).await;
        });
        response
    }

    async fn respond_in_json(&self, path: &str, request: http::Request<Body>) -> http::Response<Body> {
        let Some(method) = METHODS.get(path) else {
            return error_response(&Status::not_found("Not Found"));
        };
        if request.method() != Verb::POST {
            return error_response(&Status::unimplemented("Method Not Allowed"));
        }
        let response = match (method.is_client_streaming, method.is_server_streaming) {
            (false, false) => self.respond_once(method, request).await,
            _ => self.respond_with_stream(method, request).await,
        };
        response.unwrap_or_else(|status| error_response(&status))
    }

    async fn respond_once(
        &self,
        method: &Method,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, Status> {
        let caller = HttpCaller::of(&request)?;
        let accepts_trailers = trailers::are_accepted(request.headers());
        let frame = self.read_request(method, &caller, request.into_body()).await?;
        let replies = call::call(self.services.clone(), method, caller, whole_body(frame)).await;
        let texts = LongTexts::default();
        let mut response = match replies.into_body(&texts).await {
            Ok(body) => reply_response(StatusCode::OK, body),
            Err(status) => error_response(&status),
        };
        response.extensions_mut().insert(texts);
        Ok(if accepts_trailers { trailers::with_trailers(response) } else { response })
    }

    async fn respond_with_stream(
        &self,
        method: &Method,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, Status> {
        let caller = HttpCaller::of(&request)?;
        let (frames, request_error) = if method.is_client_streaming {
            stream::requests(method.clone(), request.into_body(), self.bytes_max())
        } else {
            let frame = self.read_request(method, &caller, request.into_body()).await?;
            (whole_body(frame), stream::no_request_error())
        };
        let replies = call::call(self.services.clone(), method, caller, frames).await;
        let texts = LongTexts::default();
        let mut lines = stream::JsonLines::new(replies, request_error, texts.clone());
        // The first reply or error determines the status code of the response.
        let (code, first) = lines.first().await;
        let is_empty = first.is_none();
        let body = lines.into_body(first);
        let mut response = match code {
            _ if is_empty => http::Response::new(body),
            StatusCode::OK => reply_response(code, body),
            _ => json_response(code, body),
        };
        response.extensions_mut().insert(texts);
        Ok(response)
    }

    fn bytes_max(&self) -> usize {
        (self.settings.core_handle.identity().request_bytes_max as usize).saturating_mul(JSON_BYTES_PER_BYTE)
    }

    /// Reads the only request of a call, and converts it to a gRPC frame.
    async fn read_request(&self, method: &Method, caller: &HttpCaller, body: Body) -> Result<Bytes, Status> {
        let bytes_max = self.bytes_max();
        let announced_bytes = body.size_hint().lower();
        let held = HeldRequest::begin(self.settings.core_handle.connection_memory(), caller.connection());
        held.announce(announced_bytes);
        let mut json = BytesMut::new();
        let mut length = 0;
        let mut parts = body.into_data_stream();
        while let Some(part) = parts.next().await {
            let part = part.map_err(|error| Status::invalid_argument(error.to_string()))?;
            length += part.len();
            if length > bytes_max {
                return Err(too_long(bytes_max));
            }
            // A body that will be too long is not kept. It is read all the same, or else its client might miss the
            // error.
            if announced_bytes <= bytes_max as u64 {
                held.grow(part.len())?;
                json.extend_from_slice(&part);
            }
        }
        method.read_request(json.freeze()).await
    }
}

fn too_long(bytes_max: usize) -> Status {
    Status::resource_exhausted(format!("holdfast: the body of the request is longer than {bytes_max} bytes"))
}

fn json_response(code: StatusCode, body: Body) -> http::Response<Body> {
    let mut response = http::Response::new(body);
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// A response to a successful call. grpc-gateway also returns the headers of the call with the prefix `Grpc-Metadata-`.
fn reply_response(code: StatusCode, body: Body) -> http::Response<Body> {
    let mut response = json_response(code, body);
    let content_type = HeaderName::from_static("grpc-metadata-content-type");
    response.headers_mut().insert(content_type, HeaderValue::from_static("application/grpc"));
    response
}

fn error_response(status: &Status) -> http::Response<Body> {
    let body = whole_body(Bytes::from(error_json(status).to_string()));
    let mut response = json_response(http_code(status.code()), body);
    if status.code() == Code::Unauthenticated
        && let Ok(message) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, message);
    }
    response
}

/// A response to a request that Go's server does not pass to any handler. It closes the connection.
fn bad_request(text: &'static str) -> http::Response<Body> {
    let mut response = http::Response::new(whole_body(Bytes::from_static(text.as_bytes())));
    *response.status_mut() = StatusCode::BAD_REQUEST;
    if !text.is_empty() {
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    }
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// An error as written by Go's `http.Error`.
fn plain_error(code: StatusCode, text: &str) -> http::Response<Body> {
    let mut response = http::Response::new(whole_body(Bytes::from(format!("{text}\n"))));
    *response.status_mut() = code;
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    let headers = [(CONTENT_TYPE, text), (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"))];
    *response.headers_mut() = HeaderMap::from_iter(headers);
    response
}

/// Source: grpc-gateway v2 runtime/errors.go (HTTPStatusFromCode).
fn http_code(code: Code) -> StatusCode {
    let number = match code {
        Code::Ok => 200,
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(number).expect("a code of HTTP")
}
