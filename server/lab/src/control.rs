//! The control port of a lab: HTTP with JSON, for `holdfast lab do` and for tests in any language.
//! docs/use/lab.md has the routes.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use holdfast_net::listen::{Bound, Incoming, PortSecurity, SocketOptions, serve};
use http::uri::Authority;
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use serde_json::{Value, json};
use tower_service::Service;

use super::cluster::Lab;
use super::error::{ActionError, OpenError};
use super::settings::LabSettings;

/// Limit of the length of a request's body.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Starts a cluster with a control port on the loopback interface. Returns the URL of the port.
pub async fn start(settings: LabSettings) -> Result<(Arc<Lab>, String), OpenError> {
    let (configs, reservations) = settings.configs()?;
    let mut lab = Lab::open(configs, settings.data_dir.as_deref(), settings.journal_dir.as_deref()).await?;
    lab.reservations = reservations;
    let lab = Arc::new(lab);
    let watching = Arc::clone(&lab);
    tokio::spawn(async move { watching.watch_leader().await });
    let url = open(Arc::clone(&lab), settings).map_err(OpenError::Listen)?;
    Ok((lab, url))
}

/// Serves a control port until the cluster ends. Returns its URL.
fn open(lab: Arc<Lab>, settings: LabSettings) -> io::Result<String> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let url = format!("http://{}", listener.local_addr()?);
    let ended = Arc::clone(&lab);
    let ended = async move { ended.ended().await };
    let listener = Bound::Tcp(listener).open()?;
    let control = Control { lab, settings };
    tokio::spawn(serve(listener, PortSecurity::Plain, control, SocketOptions::default(), ended));
    Ok(url)
}

#[derive(Clone)]
struct Control {
    lab: Arc<Lab>,
    /// Those of the cluster.
    settings: LabSettings,
}

impl Control {
    async fn respond(self, request: http::Request<Incoming>) -> (StatusCode, Value) {
        let refuse = |status, error: String| (status, json!({ "error": error }));
        // Browsers send this header. Other web pages must not be able to control a lab.
        if request.headers().contains_key(header::ORIGIN) {
            return refuse(StatusCode::FORBIDDEN, "web pages cannot control a lab".to_owned());
        }
        // A page can also let its own name resolve to this machine. Its GET requests then have no origin.
        if !request.headers().get(header::HOST).is_none_or(is_own_host) {
            return refuse(StatusCode::FORBIDDEN, "the host of a lab is 127.0.0.1 or localhost".to_owned());
        }
        match (request.method().clone(), request.uri().path()) {
            (Method::GET, "/") => (StatusCode::OK, self.lab.state().await),
            (Method::GET, "/report") => (StatusCode::OK, json!({ "report": self.lab.history.report() })),
            (Method::POST, path @ ("/do" | "/new" | "/member")) => {
                let path = path.to_owned();
                let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await;
                let body = match body {
                    Ok(body) => body.to_bytes(),
                    Err(error) => return refuse(StatusCode::BAD_REQUEST, error.to_string()),
                };
                // If a client closes its connection, the action is completed all the same.
                let acting = tokio::spawn(async move {
                    match path.as_str() {
                        "/new" => self.start_another(body).await,
                        "/member" => self.lab.describe_member(&String::from_utf8_lossy(&body)).await,
                        _ => self.act(body).await,
                    }
                });
                match acting.await {
                    Ok(Ok(done)) => (StatusCode::OK, done),
                    Ok(Err(error)) => refuse(StatusCode::BAD_REQUEST, error.to_string()),
                    Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
                }
            }
            (method, path) => refuse(
                StatusCode::NOT_FOUND,
                format!(
                    "there is no {method} {path}; use GET /, GET /report, POST /do, POST /member or POST /new"
                ),
            ),
        }
    }

    async fn act(self, body: Bytes) -> Result<Value, ActionError> {
        let done = self.lab.act(&words_in(&body)).await?;
        Ok(json!({ "done": done }))
    }

    /// Starts a cluster in memory, with the flags of this one. The field `members` can change the number of members.
    async fn start_another(self, body: Bytes) -> Result<Value, ActionError> {
        let fields: Value = serde_json::from_slice(&body).unwrap_or_default();
        let member_count = match &fields["members"] {
            Value::Null => self.settings.member_count,
            members => (members.as_u64().and_then(|count| usize::try_from(count).ok()))
                .ok_or_else(|| OpenError::MembersField(members.clone()))?,
        };
        let settings =
            LabSettings { member_count, data_dir: None, journal_dir: None, client_port: 0, ..self.settings };
        let (lab, url) = start(settings).await?;
        Ok(json!({ "endpoints": lab.endpoints().join(","), "lab": url }))
    }
}

fn is_own_host(host: &HeaderValue) -> bool {
    Authority::try_from(host.as_bytes()).is_ok_and(|host| ["127.0.0.1", "localhost"].contains(&host.host()))
}

/// The words in a body: the field `do` of a JSON object, or else the whole text.
fn words_in(body: &[u8]) -> String {
    let fields: Result<Value, _> = serde_json::from_slice(body);
    match fields.ok().and_then(|fields| fields["do"].as_str().map(str::to_owned)) {
        Some(words) => words,
        None => String::from_utf8_lossy(body).into_owned(),
    }
}

impl Service<http::Request<Incoming>> for Control {
    type Response = http::Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Incoming>) -> Self::Future {
        let control = self.clone();
        Box::pin(async move {
            let (status, fields) = control.respond(request).await;
            let mut response = http::Response::new(Full::new(Bytes::from(format!("{fields}\n"))));
            *response.status_mut() = status;
            let json = HeaderValue::from_static("application/json");
            response.headers_mut().insert(header::CONTENT_TYPE, json);
            Ok(response)
        })
    }
}
