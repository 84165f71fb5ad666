//! Responses for clients that send `TE: trailers`.
//!
//! Source: grpc-gateway 2.29 runtime/handler.go (ForwardResponseMessage), runtime/errors.go (DefaultHTTPErrorHandler).

use futures_util::{StreamExt, stream};
use http::header::{HeaderMap, HeaderName, HeaderValue, TE, TRAILER};
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use tonic::body::Body;

/// Returns whether the client accepts trailers.
pub fn are_accepted(request: &HeaderMap) -> bool {
    let codings = request.get(TE).and_then(|codings| codings.to_str().ok());
    codings.is_some_and(|codings| codings.to_ascii_lowercase().contains("trailers"))
}

/// Makes the response to a unary call chunked. A failed call has only trailers, so its content type is one of them.
pub fn with_trailers(mut response: http::Response<Body>) -> http::Response<Body> {
    let mut trailers = None;
    if !response.status().is_success() {
        response.headers_mut().insert(TRAILER, HeaderValue::from_static("Grpc-Trailer-Content-Type"));
        let name = HeaderName::from_static("grpc-trailer-content-type");
        let fields = HeaderMap::from_iter([(name, HeaderValue::from_static("application/grpc"))]);
        trailers = Some(Ok(Frame::trailers(fields)));
    }
    response.map(|body| Body::new(StreamBody::new(BodyStream::new(body).chain(stream::iter(trailers)))))
}
