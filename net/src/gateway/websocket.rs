//! Calls of the gateway over websockets, for pages in browsers. Each received message is a part of the request body,
//! and each line of the response body is sent as a message.
//!
//! Source: etcd 3.7.4 server/embed/serve.go (createMux), github.com/tmc/grpc-websocket-proxy (wsproxy).

use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::unfold;
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, HeaderMap, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT,
    SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{Method, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt, Join, ReadHalf, Sink, WriteHalf};
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::frame::{Frame as SocketFrame, FrameHeader};
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};
use tonic::Status;
use tonic::body::Body;

use super::plain_error;
use crate::listen::{LongTexts, copy_text};

/// How long the server waits for the client to close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Limit of the messages that wait until the call reads them.
const QUEUED_MESSAGES_MAX: usize = 16;

/// Source: RFC 6455, section 4.1.
const KEY_BYTES: usize = 16;

const TEXT: OpCode = OpCode::Data(Data::Text);
const PONG: OpCode = OpCode::Control(Control::Pong);
const CLOSE: OpCode = OpCode::Control(Control::Close);

/// The messages of the client. tungstenite needs a whole frame in memory to send it, so it only reads, and its own
/// replies are discarded.
type Messages = WebSocketStream<Join<ReadHalf<TokioIo<Upgraded>>, Sink>>;

/// The sending half of a connection, which is locked for each frame. `None`: the closing frame has been sent.
struct FrameWriter(Mutex<Option<WriteHalf<TokioIo<Upgraded>>>>);

/// Returns whether a request is a websocket handshake.
pub fn is_upgrade_request(headers: &HeaderMap) -> bool {
    has_token(headers, CONNECTION, "upgrade") && has_token(headers, UPGRADE, "websocket")
}

fn has_token(headers: &HeaderMap, header: HeaderName, token: &str) -> bool {
    let values = headers.get_all(header).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|name| name.trim().eq_ignore_ascii_case(token))
}

/// The response that turns the connection into a websocket, or that refuses an invalid handshake.
/// Source: gorilla/websocket server.go (Upgrade).
pub fn handshake_response<B>(request: &http::Request<B>) -> http::Response<Body> {
    let refusal = |code: StatusCode| {
        let mut response = plain_error(code, code.canonical_reason().unwrap_or_default());
        response.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
        response
    };
    if request.method() != Method::GET {
        return refusal(StatusCode::METHOD_NOT_ALLOWED);
    }
    let is_valid = |key: &&HeaderValue| STANDARD.decode(key).is_ok_and(|key| key.len() == KEY_BYTES);
    let key = request.headers().get(SEC_WEBSOCKET_KEY).filter(is_valid);
    let Some(key) = key.filter(|_| has_token(request.headers(), SEC_WEBSOCKET_VERSION, "13")) else {
        return refusal(StatusCode::BAD_REQUEST);
    };
    let accept =
        HeaderValue::try_from(derive_accept_key(key.as_bytes())).expect("base64 is valid in a header");
    let mut response = http::Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    if protocol(request.headers()).starts_with("Bearer") {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    response
}

fn protocol(headers: &HeaderMap) -> &str {
    headers.get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The headers of the call. Pages in browsers cannot set the header Authorization, so they send their token either in
/// the list of protocols, as `Bearer, TOKEN`, or in a cookie. The cookie takes precedence.
pub fn call_headers(headers: &HeaderMap) -> HeaderMap {
    let protocol = protocol(headers);
    let protocol_token =
        protocol.split_once("Bearer,").map(|(_, token)| format!("Bearer {}", token.trim_matches(' ')));
    let protocol_token = (!protocol.is_empty()).then(|| protocol_token.unwrap_or_default());
    let cookies = headers.get_all(COOKIE).into_iter().filter_map(|value| value.to_str().ok());
    let mut cookies = cookies.flat_map(|value| value.split(';'));
    let cookie_token = cookies.find_map(|cookie| cookie.trim().strip_prefix("token="));
    let cookie_token = cookie_token.map(|token| format!("Bearer {}", token.trim_matches('"')));
    let value = cookie_token.or(protocol_token).and_then(|token| HeaderValue::try_from(token).ok());
    value.map(|value| (AUTHORIZATION, value)).into_iter().collect()
}

/// Serves one call. `respond` calls the method with the body of the request. The call ends when either side closes the
/// connection. If `is_client_streaming` is set, the body ends with the connection, otherwise with its first message. In
/// the latter case, etcd 3.7.4 waits for the end of the connection, and thus never responds.
pub async fn serve<F>(
    socket: Upgraded,
    message_bytes_max: usize,
    is_client_streaming: bool,
    respond: impl FnOnce(Body) -> F,
) where
    F: Future<Output = http::Response<Body>>,
{
    // The default buffer of 128 KiB would take four times the memory of the connection.
    let config = WebSocketConfig::default()
        .read_buffer_size(4 << 10)
        .max_message_size(Some(message_bytes_max))
        .max_frame_size(Some(message_bytes_max));
    let (reader, writer) = tokio::io::split(TokioIo::new(socket));
    let reader = tokio::io::join(reader, tokio::io::sink());
    let messages = Messages::from_raw_socket(reader, Role::Server, Some(config)).await;
    let writer = FrameWriter(Mutex::new(Some(writer)));
    let (chunks, received) = mpsc::channel(QUEUED_MESSAGES_MAX);
    let received = unfold(received, |mut received| async move {
        let chunk: Bytes = received.recv().await?;
        Some((Ok::<_, Status>(Frame::data(chunk)), received))
    });
    let mut receiving = std::pin::pin!(receive(messages, &writer, chunks, is_client_streaming));
    let responding = async {
        let response = respond(Body::new(StreamBody::new(received))).await;
        // The client may have closed the connection already.
        writer.send_response(response).await.ok();
    };
    tokio::select! {
        biased;
        () = &mut receiving => return,
        () = responding => {}
    }
    // If a connection is closed while it has unread bytes, the client may lose the last messages.
    timeout(CLOSE_TIMEOUT, receiving).await.ok();
}

/// Reads until the client has closed the connection. This also responds to pings.
async fn receive(
    mut messages: Messages,
    writer: &FrameWriter,
    chunks: mpsc::Sender<Bytes>,
    is_client_streaming: bool,
) {
    let mut chunks = Some(chunks);
    while let Some(Ok(message)) = messages.next().await {
        // If a reply cannot be sent, the connection has ended, which the next read reports.
        let chunk = match message {
            Message::Text(_) | Message::Binary(_) => message.into_data(),
            Message::Ping(payload) => {
                writer.send(PONG, &payload).await.ok();
                continue;
            }
            Message::Close(reason) => {
                writer.send(CLOSE, SocketFrame::close(reason).payload()).await.ok();
                return;
            }
            Message::Pong(_) | Message::Frame(_) => continue,
        };
        let is_blank = chunk.iter().all(u8::is_ascii_whitespace);
        if let Some(chunks) = &chunks {
            // The call may have ended before it has read all messages.
            chunks.send(chunk).await.ok();
        }
        if !is_client_streaming && !is_blank {
            chunks = None;
        }
    }
}

impl FrameWriter {
    /// Sends each line of a response as one frame, and then the closing frame.
    async fn send_response(&self, mut response: http::Response<Body>) -> io::Result<()> {
        let texts: LongTexts = response.extensions_mut().remove().unwrap_or_default();
        let mut body = response.into_body();
        while let Some(Ok(frame)) = body.frame().await {
            let Some(text) = texts.take() else {
                self.send(TEXT, frame.into_data().unwrap_or_default().trim_ascii_end()).await?;
                continue;
            };
            let mut stream = self.0.lock().await;
            let stream = stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
            stream.write_all(&frame_header(TEXT, text.bytes)).await?;
            copy_text(text, frame, &mut body, stream).await?;
            stream.flush().await?;
        }
        self.send(CLOSE, &[]).await
    }

    async fn send(&self, opcode: OpCode, payload: &[u8]) -> io::Result<()> {
        let mut open = self.0.lock().await;
        let stream = open.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        stream.write_all(&[&frame_header(opcode, payload.len()), payload].concat()).await?;
        stream.flush().await?;
        open.take_if(|_| opcode == CLOSE);
        Ok(())
    }
}

fn frame_header(opcode: OpCode, payload_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    let header = FrameHeader { opcode, ..FrameHeader::default() };
    header.format(payload_bytes as u64, &mut bytes).expect("writing to memory cannot fail");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(of: &[(&'static str, &'static str)]) -> HeaderMap {
        let header = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        of.iter().map(header).collect()
    }

    #[test]
    fn token_is_read_from_the_protocols_or_a_cookie() {
        fn token(of: &[(&'static str, &'static str)]) -> Option<HeaderValue> {
            call_headers(&headers(of)).remove(AUTHORIZATION)
        }
        let protocol = "sec-websocket-protocol";
        assert_eq!(token(&[]), None);
        assert_eq!(token(&[("authorization", "Bearer x")]), None, "browsers cannot set this header");
        assert_eq!(token(&[(protocol, "Bearer, a.1")]).expect("there is a token"), "Bearer a.1");
        assert_eq!(token(&[(protocol, "Bearer,a.1")]).expect("there is a token"), "Bearer a.1");
        assert_eq!(
            token(&[(protocol, "json")]).expect("there is a value"),
            "",
            "the token is empty, and thus invalid"
        );
        let both = [(protocol, "Bearer, a.1"), ("cookie", "x=1; token=b.2")];
        assert_eq!(token(&both).expect("there is a token"), "Bearer b.2");
    }

    #[test]
    fn upgrade_requires_both_headers() {
        assert!(is_upgrade_request(&headers(&[
            ("connection", "keep-alive, Upgrade"),
            ("upgrade", "WebSocket")
        ])));
        assert!(!is_upgrade_request(&headers(&[("connection", "keep-alive"), ("upgrade", "websocket")])));
        assert!(!is_upgrade_request(&headers(&[("connection", "upgrade"), ("upgrade", "h2c")])));
    }
}
