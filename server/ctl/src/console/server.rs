//! The HTTP server of the console, which serves only its own page.
//!
//! Every path starts with a secret token, so other users of this machine get nothing. A cookie would not do: browsers
//! send it to all ports of a host. The checks of `Host` and `Origin` keep other pages out, even if they know the token.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{LocalBoxStream, StreamExt as _};
use http::{HeaderName, Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::de::DeserializeOwned;
use subtle::ConstantTimeEq as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use super::failure::ConsoleFailure;
use super::question::PageQuestion;
use super::{Console, files, keys};
use crate::exit::Exit;

/// Enough for the largest value that a cluster accepts by default, with the escapes of JSON.
const BODY_BYTES_MAX: usize = 10 << 20;

/// Pause while the system has no resources for another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The headers of each response. With trusted types, no script of the page can turn text into markup.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
         trusted-types 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

const JSON: &str = "application/json";

type Body = Either<Full<Bytes>, StreamBody<LocalBoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;
type Response = http::Response<Body>;

struct Server {
    console: Console,
    /// The values of `Host` that name this server.
    hosts: [String; 2],
    token: String,
}

/// Returns the URL of the page.
pub async fn start(console: Console, port: u16) -> io::Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    let port = match listener.local_addr()?.port() {
        80 => String::new(),
        port => format!(":{port}"),
    };
    let hosts = ["127.0.0.1", "localhost"].map(|host| format!("{host}{port}"));
    let token = format!("{:032x}", rand::random::<u128>());
    let url = format!("http://{}/{token}/", hosts[0]);
    let server = Rc::new(Server { console, hosts, token });
    spawn_local(async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(spawn_local(Rc::clone(&server).serve(stream))),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    });
    Ok(url)
}

impl Server {
    /// When the browser closes the connection, the work on its question ends.
    async fn serve(self: Rc<Self>, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let service = service_fn(|request| async { Ok::<_, Infallible>(self.respond(request).await) });
        let connection =
            http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
        connection.await.map_err(io::Error::other)
    }

    /// The path after the token. `None`: the host, the origin or the token is not that of this server.
    fn admit(&self, request: &Request<Incoming>) -> Option<String> {
        let header = |name: HeaderName| request.headers().get(name);
        let host = self.hosts.iter().find(|host| header(header::HOST).is_some_and(|named| named == *host))?;
        let is_own_page = header(header::ORIGIN).is_none_or(|origin| *origin == format!("http://{host}"));
        let (token, path) = request.uri().path().strip_prefix('/')?.split_once('/')?;
        let has_token = bool::from(token.as_bytes().ct_eq(self.token.as_bytes()));
        (is_own_page && has_token).then(|| path.to_owned())
    }

    async fn respond(&self, request: Request<Incoming>) -> Response {
        let Some(path) = self.admit(&request) else {
            return refusal(
                StatusCode::FORBIDDEN,
                "Open the exact address that the console printed at its start.\n",
            );
        };
        let answered = match (request.method(), path.as_str()) {
            (&Method::POST, "ask") => self.ask(request).await,
            (&Method::POST, "watch") => self.watch(request).await,
            (method, path) => Ok(match files::find(path).filter(|_| method == Method::GET) {
                Some((content_type, text)) => whole(content_type, text),
                None => refusal(StatusCode::NOT_FOUND, "The console has no such page.\n"),
            }),
        };
        answered.unwrap_or_else(|failure| whole(JSON, format!("{}\n", failure.json())))
    }

    async fn ask(&self, request: Request<Incoming>) -> Result<Response, ConsoleFailure> {
        let question: PageQuestion = read(request).await?;
        Ok(whole(JSON, question.answer(&self.console).await?.to_string()))
    }

    /// Responds with a line of JSON for each update.
    async fn watch(&self, request: Request<Incoming>) -> Result<Response, ConsoleFailure> {
        let updates = keys::watch(&self.console, read(request).await?).await?;
        let lines = updates.map(|update| {
            Ok(Frame::data(format!("{}\n", update.unwrap_or_else(ConsoleFailure::json)).into()))
        });
        Ok(response(JSON, Either::Right(StreamBody::new(lines.boxed_local()))))
    }
}

async fn read<T: DeserializeOwned>(request: Request<Incoming>) -> Result<T, Exit> {
    let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await;
    let body =
        body.map_err(|error| Exit::error(format!("cannot read a request of at most 10 MiB: {error}")))?;
    // In two steps, the error about a user's input does not name a position in JSON that the user has never seen.
    serde_json::from_slice(&body.to_bytes()).and_then(serde_json::from_value).map_err(Exit::error)
}

fn refusal(status: StatusCode, text: &'static str) -> Response {
    let mut response = whole("text/plain", text);
    *response.status_mut() = status;
    response
}

fn whole(content_type: &str, body: impl Into<Bytes>) -> Response {
    response(content_type, Either::Left(Full::new(body.into())))
}

fn response(content_type: &str, body: Body) -> Response {
    let typed =
        http::Response::builder().header(header::CONTENT_TYPE, format!("{content_type}; charset=utf-8"));
    let builder = HEADERS.into_iter().fold(typed, |builder, (name, value)| builder.header(name, value));
    builder.body(body).expect("the headers are valid")
}
