//! The call that sends a batch to a collector.
//!
//! It reads the response itself, because tonic's client panics on details that are not base64, forgets the code if the
//! message is not UTF-8, and takes the error page of a proxy for a malformed message.
//!
//! Source: gRPC's `PROTOCOL-HTTP2.md` and `http-grpc-status-mapping.md`.

use std::error::Error;
use std::future::poll_fn;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use percent_encoding::percent_decode;
use prost::Message as _;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::otlp::{ExportResponse, PartialSuccess};
use crate::peer::reason;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const TIMEOUT: Duration = Duration::from_secs(10);

/// A flag for compression and a length precede each message of gRPC.
pub const PREFIX_BYTES: usize = 5;

/// The rest of a longer response is ignored.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub struct Collector {
    endpoint: Endpoint,
    /// `None`: the next batch opens a connection.
    channel: Option<Channel>,
}

impl Collector {
    pub fn new(endpoint: Endpoint) -> Collector {
        Collector { endpoint, channel: None }
    }

    /// Errors: the status of the collector, or one that stands for a failure of the connection.
    pub async fn export(&mut self, batch: &[u8]) -> Result<PartialSuccess, Status> {
        let mut channel = self.channel.take().unwrap_or_else(|| self.endpoint.connect_lazy());
        let call = async {
            poll_fn(|context| channel.poll_ready(context)).await.map_err(unavailable)?;
            read(channel.call(request(batch)).await.map_err(unavailable)?).await
        };

        let result = tokio::time::timeout(TIMEOUT, call).await;
        let message = result.map_err(|_| Status::deadline_exceeded("the collector does not respond"))??;
        self.channel = Some(channel);

        // The status says that the batch has arrived, whatever the message contains.
        let message = message.get(PREFIX_BYTES..).unwrap_or_default();
        Ok(ExportResponse::decode(message).unwrap_or_default().partial_success)
    }
}

fn request(batch: &[u8]) -> Request<Body> {
    let length = u32::try_from(batch.len()).expect("a batch has a few megabytes at most");
    let body = [&[0], &length.to_be_bytes()[..], batch].concat();

    let request =
        Request::post(EXPORT).header(header::CONTENT_TYPE, "application/grpc").header(header::TE, "trailers");
    request.body(Body::new(Full::<Bytes>::from(body))).expect("the path and the headers are valid")
}

/// Returns the body of a response whose status is OK.
async fn read(response: Response<Body>) -> Result<Vec<u8>, Status> {
    let (head, mut body) = response.into_parts();
    let mut status = status_in(&head.headers);
    if status.is_none() && head.status != StatusCode::OK {
        return Err(status_of_proxy(head.status));
    }

    let mut message = Vec::new();
    while status.is_none() {
        let frame =
            body.frame().await.ok_or_else(|| Status::internal("the response has no status of gRPC"))?;
        let frame = frame.map_err(unavailable)?;
        status = frame.trailers_ref().and_then(status_in);

        if let Some(part) = frame.data_ref().filter(|_| message.len() < RESPONSE_BYTES_MAX) {
            message.extend_from_slice(part);
        }
    }
    status.filter(|status| status.code() != Code::Ok).map_or(Ok(message), Err)
}

fn status_in(headers: &HeaderMap) -> Option<Status> {
    let field = |name| headers.get(name).map(|value| value.as_bytes());
    let code = Code::from_bytes(field("grpc-status")?);
    let message = percent_decode(field("grpc-message").unwrap_or_default()).decode_utf8_lossy();

    let details = String::from_utf8_lossy(field("grpc-status-details-bin").unwrap_or_default());
    let details = STANDARD_NO_PAD.decode(details.trim_end_matches('=')).unwrap_or_default();
    Some(Status::with_details(code, message, details.into()))
}

fn status_of_proxy(http_status: StatusCode) -> Status {
    let code = match http_status {
        StatusCode::TOO_MANY_REQUESTS
        | StatusCode::BAD_GATEWAY
        | StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::GATEWAY_TIMEOUT => Code::Unavailable,
        _ => Code::Unknown,
    };
    Status::new(code, format!("the response has the HTTP status {http_status}"))
}

fn unavailable(error: impl Error) -> Status {
    Status::unavailable(reason(&error))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    async fn failure(http_status: u16, headers: &[(&'static str, &'static str)]) -> (Code, String) {
        let mut response = Response::new(Body::new(Full::<Bytes>::from("<html>an error page</html>")));
        *response.status_mut() = StatusCode::from_u16(http_status).expect("a valid status");
        for (name, value) in headers {
            response.headers_mut().insert(*name, HeaderValue::from_static(value));
        }

        let status = read(response).await.expect_err("it is no success");
        (status.code(), status.message().to_owned())
    }

    #[tokio::test]
    async fn error_page_of_a_proxy_has_the_code_that_grpc_gives_it() {
        for http_status in [429, 502, 503, 504] {
            assert_eq!(failure(http_status, &[]).await.0, Code::Unavailable);
        }
        assert_eq!(failure(404, &[]).await.0, Code::Unknown);
        assert_eq!(failure(200, &[]).await.0, Code::Internal);
    }

    #[tokio::test]
    async fn code_counts_even_if_the_message_and_the_details_are_malformed() {
        let headers =
            [("grpc-status", "14"), ("grpc-message", "a%20caf%E9"), ("grpc-status-details-bin", "!!!")];
        assert_eq!(failure(200, &headers).await, (Code::Unavailable, "a caf\u{fffd}".to_owned()));
    }
}
