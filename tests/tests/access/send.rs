//! Sends a request of the table in one of the protocols, and reduces the response to a result.
//!
//! Each request also claims to come from root, in all fields in which a server might pass on a user.

use std::error::Error;
use std::io::Write as _;

use bytes::{Bytes, BytesMut};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use holdfast_net::tls::{Socket, Stream, TlsDialer};
use holdfast_tests::wait::WITHIN;
use http::{HeaderMap, HeaderName, Request, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::net::{TcpStream, UnixStream};
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::{self, Message};
use tonic::body::Body;
use tonic::{Code, Status};

use super::callers::{Caller, Identity, Token};
use super::site::{Address, Site};
use super::table::{ENDS, OK, Row};
use super::ways::{ABSENT, CLOSED, NAME_IGNORED, Protocol, Shape, Way};

const CLAIMS: [&str; 4] =
    ["holdfast-certified-user", "grpc-metadata-holdfast-certified-user", "x-remote-user", "x-forwarded-user"];

/// Bytes before a gRPC message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// Errors: the connection has failed.
type Sent<T = String> = Result<T, Box<dyn Error>>;

/// A caller on one way.
pub struct Sender<'a> {
    way: &'a Way,
    caller: &'a Caller,
    connector: Option<TlsDialer>,
    /// Calls share a connection where they can, because TLS handshakes are slow in a build for tests.
    http2: Option<http2::SendRequest<Body>>,
    http1: Option<http1::SendRequest<String>>,
}

impl<'a> Sender<'a> {
    pub fn new(way: &'a Way, caller: &'a Caller, site: &Site) -> Sender<'a> {
        let connector = caller.certificate.map(|identity| site.connector(identity));
        Sender { way, caller, connector, http2: None, http1: None }
    }

    /// Returns `OK`, the text of an error, or one of the other results of `table` and `ways`.
    pub async fn send(&mut self, row: &Row, site: &Site) -> String {
        let token = self.caller.token.map(|token| site.token(token));
        let call = async {
            match self.way.protocol {
                Protocol::Grpc(shape) => self.grpc(row, token, body(row, shape, site), shape).await,
                Protocol::Json => self.json(row, token).await,
                Protocol::Websocket => self.websocket(row, token).await,
            }
        };
        let sent = tokio::time::timeout(WITHIN, call).await;
        let sent =
            sent.unwrap_or_else(|_| panic!("no response to {} through {}", row.method.path, self.way.name));
        sent.unwrap_or_else(|error| format!("{CLOSED}: {error}"))
    }

    /// `protocol`: its name in the TLS handshake.
    async fn connect(&self, protocol: &[u8]) -> Sent<Stream> {
        let addresses = &self.way.addresses;
        let socket = match if self.connector.is_some() { &addresses.tls } else { &addresses.plain } {
            Address::Unix(path) => Socket::Unix(UnixStream::connect(path).await?),
            Address::Tcp(port) => {
                let socket = TcpStream::connect(("127.0.0.1", *port)).await?;
                socket.set_nodelay(true)?;
                Socket::Tcp(socket)
            }
        };
        let Some(connector) = &self.connector else { return Ok(Stream::Plain(socket)) };
        Ok(Stream::Tls(Box::new(connector.connect("localhost", &[protocol], socket).await?.into())))
    }

    async fn grpc(&mut self, row: &Row, token: Option<String>, body: Body, shape: Shape) -> Sent {
        let mut request = Request::post(format!("http://localhost{}", row.method.path)).body(body)?;
        *request.headers_mut() = fields("token", token);
        request.headers_mut().insert("content-type", "application/grpc".parse()?);
        request.headers_mut().insert("te", "trailers".parse()?);
        if shape == Shape::Compressed {
            request.headers_mut().insert("grpc-encoding", "gzip".parse()?);
        }
        if self.http2.is_none() {
            let stream = TokioIo::new(self.connect(b"h2").await?);
            let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
            tokio::spawn(connection);
            self.http2 = Some(sender);
        }
        let connection = self.http2.as_mut().expect("it was opened above");
        let (head, body) = connection.send_request(request).await?.into_parts();
        match Status::from_header_map(&head.headers) {
            _ if head.status == StatusCode::NOT_FOUND => Ok(ABSENT.to_owned()),
            Some(status) => Ok(of_status(&status)),
            None => first_message(row, body).await,
        }
    }

    async fn json(&mut self, row: &Row, token: Option<String>) -> Sent {
        let mut request =
            Request::post(row.route.expect("the method has a route")).body(row.request.clone())?;
        *request.headers_mut() = fields("authorization", token);
        request.headers_mut().insert("host", "localhost".parse()?);
        // Without this header, etcd treats the call as one with the certificate of the server.
        request.headers_mut().insert("accept", "*/*".parse()?);
        if self.http1.is_none() {
            let (sender, connection) =
                http1::handshake(TokioIo::new(self.connect(b"http/1.1").await?)).await?;
            tokio::spawn(connection);
            self.http1 = Some(sender);
        }
        let mut connection = self.http1.take().expect("it was opened above");
        connection.ready().await?;
        let (head, mut body) = connection.send_request(request).await?.into_parts();
        if head.status == StatusCode::NOT_FOUND && head.headers["content-type"] != "application/json" {
            return Ok(ABSENT.to_owned());
        }
        let is_stream = row.method.is_server_streaming;
        let mut text = Vec::new();
        while !(is_stream && text.contains(&b'\n'))
            && let Some(frame) = body.frame().await
        {
            text.extend(frame?.into_data().unwrap_or_default());
        }
        if !is_stream && head.headers.get("connection").is_none_or(|value| value != "close") {
            self.http1 = Some(connection);
        }
        Ok(of_json(&text))
    }

    async fn websocket(&self, row: &Row, token: Option<String>) -> Sent {
        let mut request =
            format!("ws://localhost{}", row.route.expect("the method has a route")).into_client_request()?;
        request.headers_mut().extend(fields("cookie", token.map(|token| format!("token={token}"))));
        let mut socket = match client_async(request, self.connect(b"http/1.1").await?).await {
            Err(tungstenite::Error::Http(refusal)) if refusal.status() == StatusCode::BAD_REQUEST => {
                return Ok(NAME_IGNORED.to_owned());
            }
            opened => opened?.0,
        };
        socket.send(Message::text(&row.request)).await?;
        match socket.next().await.transpose()? {
            Some(Message::Text(text)) => Ok(of_json(text.as_bytes())),
            _ => Ok(ENDS.to_owned()),
        }
    }
}

/// The claims to be root, and the token in the field `name`.
fn fields(name: &'static str, token: Option<String>) -> HeaderMap {
    let claims = CLAIMS.map(|claim| (claim, "root".to_owned()));
    let fields = claims.into_iter().chain(token.map(|token| (name, token)));
    fields.map(|(name, value)| (HeaderName::from_static(name), value.parse().expect("text"))).collect()
}

/// The body of a gRPC request.
fn body(row: &Row, shape: Shape, site: &Site) -> Body {
    let framed = row.method.request_frame(row.request.as_bytes()).expect("the request is valid");
    let mut message = framed[PREFIX_BYTES..].to_vec();
    let mut trailers = None;
    match shape {
        Shape::Small => {}
        // Servers skip a field that they do not support.
        Shape::Large => prost::encoding::bytes::encode(999, &vec![0; 20_000], &mut message),
        Shape::Compressed => {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
            encoder.write_all(&message).expect("writing to memory cannot fail");
            message = encoder.finish().expect("writing to memory cannot fail");
        }
        Shape::Trailers => trailers = Some(fields("token", Some(site.token(Token::Of(Identity::Root))))),
    }
    let length = u32::try_from(message.len()).expect("the length fits").to_be_bytes();
    let data = Bytes::from([&[u8::from(shape == Shape::Compressed)], &length[..], &message].concat());
    let frames = [Frame::data(data)].into_iter().chain(trailers.map(Frame::trailers));
    Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Status>))))
}

/// Reads a gRPC response up to its first message or its status.
async fn first_message(row: &Row, mut body: Incoming) -> Sent {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        match frame?.into_data() {
            Ok(data) => bytes.extend(data),
            Err(trailers) => {
                let status = trailers.trailers_ref().and_then(Status::from_header_map);
                return Ok(of_status(&status.ok_or("there is no status")?));
            }
        }
        let Some(([is_compressed, length @ ..], rest)) = bytes.split_first_chunk::<PREFIX_BYTES>() else {
            continue;
        };
        let Some(mut message) = rest.get(..u32::from_be_bytes(*length) as usize).map(<[u8]>::to_vec) else {
            continue;
        };
        if *is_compressed == 1 {
            let mut decoder = flate2::write::GzDecoder::new(Vec::new());
            decoder.write_all(&message)?;
            message = decoder.finish()?;
        }
        return Ok(of_json(&row.method.response_json(message.into())?));
    }
    Err("there is no status".into())
}

fn of_status(status: &Status) -> String {
    match status.code() {
        Code::Ok => ENDS,
        Code::Unimplemented => ABSENT,
        _ => status.message(),
    }
    .to_owned()
}

/// The result of the first value in a text: a response, a line of a stream, or an error.
fn of_json(text: &[u8]) -> String {
    let value: Value = match serde_json::Deserializer::from_slice(text).into_iter().next() {
        None => return ENDS.to_owned(),
        Some(Err(_)) => return String::from_utf8_lossy(text).into_owned(),
        Some(Ok(value)) => value,
    };
    // A watch is refused in a response.
    let errors = ["/message", "/error/message", "/cancel_reason", "/result/cancel_reason"];
    match errors.iter().find_map(|path| value.pointer(path)?.as_str()) {
        Some(error) => error.split_once("desc = ").map_or(error, |(_, text)| text).to_owned(),
        None => OK.to_owned(),
    }
}
