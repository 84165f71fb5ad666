//! Sends the requests of `object_store` with our own HTTP and TLS, each on a connection of its own.

use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use holdfast_api::http_client;
use holdfast_client::connect::Connector;
use holdfast_client::{Endpoint, tls};
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Method, Request, Response, Uri, header};
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::time::timeout;

use super::s3::S3SetupError;
use crate::output::print_error_line;

/// Limit of a response. Bases are read in parts.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// How long a write may take, besides the time for its body. SeaweedFS can take 15 seconds to make room.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const BYTES_PER_SECOND_MIN: u64 = 100_000;

/// How long other requests may take. The size of their responses is unknown.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The time between two lines about errors, and until a slow request is reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Http {
    tls: Arc<tls::ClientTls>,
    /// No other server is contacted.
    only_server: Option<Authority>,
    /// Whether to print the errors after which a request is repeated.
    pub reports_errors: bool,
    history: Arc<Mutex<History>>,
}

#[derive(Debug, Default)]
struct History {
    has_response: bool,
    reported_at: Option<Instant>,
}

impl Http {
    /// `has_keys`: no service for credentials is needed, so requests can go only to `endpoint`, if there is one.
    pub fn new(
        endpoint: Option<&str>,
        has_keys: bool,
        ca_file: Option<String>,
    ) -> Result<Http, S3SetupError> {
        let server =
            endpoint.map(|endpoint| server_of(endpoint).ok_or(S3SetupError::Endpoint)).transpose()?;
        let tls = tls::ClientTls::new(&tls::Flags {
            cacert: ca_file.unwrap_or_default(),
            ..tls::Flags::default()
        })?;
        Ok(Http {
            tls: tls.expect("TLS was asked for").for_http1(),
            only_server: server.filter(|_| has_keys),
            reports_errors: false,
            history: Arc::default(),
        })
    }

    async fn send(&self, mut request: Request<Bytes>) -> io::Result<Response<Bytes>> {
        let uri = request.uri().clone();
        let is_allowed = |server: &&Authority| {
            self.only_server.as_ref().is_none_or(|only| only.host().eq_ignore_ascii_case(server.host()))
        };
        let server = uri.authority().filter(is_allowed);
        let server = server.ok_or_else(|| io::Error::other("the request is not for AWS_ENDPOINT_URL"))?;
        let (scheme, port) = if uri.scheme() == Some(&Scheme::HTTP) { ("http", 80) } else { ("https", 443) };
        let endpoint =
            Endpoint::parse(&format!("{scheme}://{}:{}", server.host(), server.port_u16().unwrap_or(port)));
        let connector = Connector::new(endpoint, Some(Arc::clone(&self.tls)));

        *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let host = HeaderValue::from_str(server.as_str()).map_err(io::Error::other)?;
        request.headers_mut().entry(header::HOST).or_insert(host);
        let length = request.body().len() as u64;
        if [Method::PUT, Method::POST].contains(request.method()) {
            request.headers_mut().insert(header::CONTENT_LENGTH, length.into());
        }
        if request.method() == Method::PUT {
            let md5 = HeaderValue::from_str(&STANDARD.encode(Md5::digest(request.body())))
                .map_err(io::Error::other)?;
            request.headers_mut().insert("content-md5", md5);
        }

        let limit = match *request.method() {
            Method::PUT => WRITE_TIMEOUT + Duration::from_secs(length / BYTES_PER_SECOND_MIN),
            _ => TIMEOUT,
        };
        let mut exchange =
            pin!(async { http_client::send(connector.connect().await?, request, RESPONSE_BYTES_MAX).await });

        let began = Instant::now();
        loop {
            if let Ok(response) = timeout(REPORT_INTERVAL, &mut exchange).await {
                return response;
            }

            let waited = began.elapsed();
            let late = format!("{server} has not responded within {} seconds", waited.as_secs());
            if waited >= limit {
                return Err(io::Error::other(late));
            }
            self.report(&late);
        }
    }

    /// Reports a passing error. Returns whether any request has had a response.
    fn note(&self, result: &io::Result<Response<Bytes>>) -> bool {
        self.history().has_response |= result.is_ok();
        let has_response = self.history().has_response;

        match result {
            Ok(response) if response.status().is_server_error() => {
                self.report(&response.status().to_string())
            }
            Err(error) if has_response => self.report(&error.to_string()),
            _ => {}
        }
        has_response
    }

    fn report(&self, why: &str) {
        let mut history = self.history();
        if self.reports_errors && history.reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            history.reported_at = Some(Instant::now());
            print_error_line(&format!("Waiting for the store: {why}"));
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no panic while it is held")
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[tonic::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let response = self.send(Request::from_parts(head, body.collect().await?.to_bytes())).await;

        // The library repeats only the first kind. An address that has never responded is probably wrong.
        let kind = if self.note(&response) { HttpErrorKind::Interrupted } else { HttpErrorKind::Unknown };
        let response = response.map_err(|error| HttpError::new(kind, error))?;
        let is_success = response.status().is_success();
        Ok(response.map(|body| if is_success { body.into() } else { error_code(&body).into() }))
    }
}

fn server_of(endpoint: &str) -> Option<Authority> {
    let uri: Uri = endpoint.parse().ok()?;
    let is_valid = matches!(uri.scheme_str()?, "http" | "https") && !endpoint.contains(['@', '?']);
    uri.authority().filter(|_| is_valid).cloned()
}

/// Only the code of an error may be logged. The rest repeats the id of the key and the session token.
fn error_code(body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body);
    let (_, code) = body.split_once("<Code>").unwrap_or_default();
    code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_is_reduced_to_its_code() {
        let body = b"<Error><Code>ExpiredToken</Code><Token-0>secret</Token-0></Error>";
        assert_eq!(error_code(body), "ExpiredToken");
        assert_eq!(error_code(b"Authorization: secret"), "");
    }

    #[tokio::test]
    async fn client_with_keys_reaches_only_its_endpoint() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let uri = format!("http://{}/", listener.local_addr().expect("it is bound"));
        let http = Http::new(Some("http://s3.invalid"), true, None).expect("the endpoint is valid");
        let sent = http.send(Request::get(uri).body(Bytes::new()).expect("the request is valid")).await;
        assert_eq!(sent.expect_err("refused").to_string(), "the request is not for AWS_ENDPOINT_URL");
    }
}
