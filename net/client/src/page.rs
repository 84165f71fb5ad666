//! Reads pages that servers have besides gRPC, such as `/metrics`.

use std::io;

use bytes::Bytes;
use chrono::Utc;
use holdfast_api::http_client;
use holdfast_api::tls::rustls::pki_types::CertificateDer;
use http::{Request, Response, StatusCode, Version, header};

use super::connect::Connector;
use super::{Endpoint, tls};

/// Longer pages are refused.
const PAGE_BYTES_MAX: usize = 64 << 20;

/// A response, and what its connection shows of the server.
pub struct Visit {
    /// An error if the port does not serve plain HTTP.
    pub response: io::Result<Response<Bytes>>,
    /// The server's certificate, if the connection uses TLS.
    pub certificate: Option<CertificateDer<'static>>,
    /// When the request was sent and when the response was complete, in milliseconds since 1970 by this machine's
    /// clock.
    pub sent_unix_ms: i64,
    pub received_unix_ms: i64,
}

/// Requests a page.
///
/// Errors: the server cannot be reached.
pub async fn visit(endpoint: &str, tls: Option<&tls::ClientTls>, path: &str) -> io::Result<Visit> {
    let endpoint = Endpoint::parse(endpoint);
    let host = endpoint.authority.clone();
    let connector = Connector::new(endpoint, tls.map(tls::ClientTls::for_http1));
    let (stream, certificate) = connector.connect_and_identify().await?;
    let request = Request::get(path).version(Version::HTTP_10).header(header::HOST, host);
    let request = request.body(Bytes::new()).map_err(io::Error::other)?;
    let sent_unix_ms = Utc::now().timestamp_millis();
    let response = http_client::send(stream, request, PAGE_BYTES_MAX).await;
    let received_unix_ms = Utc::now().timestamp_millis();
    Ok(Visit { response, certificate, sent_unix_ms, received_unix_ms })
}

/// Returns the body of a page.
///
/// Errors: the server cannot be reached, or its status is not 200.
pub async fn page(endpoint: &str, tls: Option<&tls::ClientTls>, path: &str) -> io::Result<String> {
    let response = visit(endpoint, tls, path).await?.response?;
    if response.status() != StatusCode::OK {
        return Err(io::Error::other(format!("{:?} {}", response.version(), response.status())));
    }
    Ok(String::from_utf8_lossy(response.body()).into_owned())
}
