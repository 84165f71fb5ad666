//! Calls of the gateway over websockets, for pages in browsers. Each received message is a part of the request body,
//! and each line of the response body is sent as a message.
//!
//! Source: etcd 3.7.4 server/embed/serve.go (createMux), github.com/tmc/grpc-websocket-proxy (wsproxy).

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{SplitSink, SplitStream, unfold};
use futures_util::{SinkExt, StreamExt};
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, HeaderMap, HeaderName, HeaderValue, SEC_WEBSOCKET_PROTOCOL, UPGRADE,
};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Utf8Bytes;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};
use tonic::Status;
use tonic::body::Body;

/// How long the server waits for the client to close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Limit of the messages that wait until the call reads them.
const QUEUED_MESSAGES_MAX: usize = 16;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// Returns whether a request is a websocket handshake.
pub fn is_upgrade_request(headers: &HeaderMap) -> bool {
    has_token(headers, CONNECTION, "upgrade") && has_token(headers, UPGRADE, "websocket")
}

fn has_token(headers: &HeaderMap, header: HeaderName, token: &str) -> bool {
    let values = headers.get_all(header).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|name| name.trim().eq_ignore_ascii_case(token))
}

/// The response that turns the connection into a websocket. `None`: the request is not a valid handshake.
pub fn handshake_response<B>(request: &http::Request<B>) -> Option<http::Response<Body>> {
    let mut response = create_response_with_body(request, Body::empty).ok()?;
    if protocol(request.headers()).starts_with("Bearer") {
        response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    Some(response)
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
    let config = WebSocketConfig::default()
        .max_message_size(Some(message_bytes_max))
        .max_frame_size(Some(message_bytes_max));
    let socket = Socket::from_raw_socket(TokioIo::new(socket), Role::Server, Some(config)).await;
    let (mut sink, messages) = socket.split();
    let (chunks, received) = mpsc::channel(QUEUED_MESSAGES_MAX);
    let received = unfold(received, |mut received| async move {
        let chunk: Bytes = received.recv().await?;
        Some((Ok::<_, Status>(Frame::data(chunk)), received))
    });
    let mut receiving = std::pin::pin!(receive(messages, chunks, is_client_streaming));
    let responding = async {
        let response = respond(Body::new(StreamBody::new(received))).await;
        send_response(response.into_body(), &mut sink).await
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
async fn receive(mut messages: SplitStream<Socket>, chunks: mpsc::Sender<Bytes>, is_client_streaming: bool) {
    let mut chunks = Some(chunks);
    while let Some(Ok(message)) = messages.next().await {
        if !message.is_text() && !message.is_binary() {
            continue;
        }
        let chunk = message.into_data();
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

async fn send_response(mut response: Body, sink: &mut SplitSink<Socket, Message>) {
    let mut bytes = BytesMut::new();
    while let Some(Ok(frame)) = response.frame().await {
        for part in frame.into_data().unwrap_or_default().split_inclusive(|byte| *byte == b'\n') {
            bytes.extend_from_slice(part);
            if part.ends_with(b"\n") && !send_line(bytes.split(), sink).await {
                return;
            }
        }
    }
    if send_line(bytes, sink).await {
        // The client may have closed the connection already.
        sink.close().await.ok();
    }
}

/// Sends a line as a message. Returns false if the client has disconnected.
async fn send_line(line: BytesMut, sink: &mut SplitSink<Socket, Message>) -> bool {
    let line = line.freeze();
    let line = line.slice(..line.trim_ascii_end().len());
    if line.is_empty() {
        return true;
    }
    let text = Utf8Bytes::try_from(line).expect("JSON is UTF-8");
    sink.send(Message::Text(text)).await.is_ok()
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
