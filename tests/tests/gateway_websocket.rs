//! Calls of the JSON gateway over websockets, as pages in browsers make them. They also run on a real etcd if one is
//! installed.

use std::path::Path;

use futures_util::{SinkExt, StreamExt};
use holdfast_net::tls::{Socket, TlsDialer, TlsSettings};
use holdfast_tests::etcd::all_programs;
use holdfast_tests::http::{HttpReply, send, send_over};
use holdfast_tests::pki::{Authority, Pair};
use holdfast_tests::process::{Program, Schemes, Server};
use http::HeaderMap;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

/// `w` in base64.
const KEY: &str = "dw==";

async fn open<S>(stream: S, path: &str, headers: &[(&'static str, &str)]) -> (WebSocketStream<S>, HeaderMap)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut request = format!("ws://localhost{path}").into_client_request().expect("a URL");
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().expect("text"));
    }
    let (socket, response) = client_async(request, stream).await.expect("a websocket");
    (socket, response.headers().clone())
}

async fn plain(server: &Server) -> TcpStream {
    TcpStream::connect(("127.0.0.1", server.client_port)).await.expect("it listens")
}

async fn send_text<S: AsyncRead + AsyncWrite + Unpin>(socket: &mut WebSocketStream<S>, text: impl ToString) {
    socket.send(Message::text(text.to_string())).await.expect("it is open");
}

/// The next message; `None` if the other end has closed, with or without a close message.
async fn receive<S: AsyncRead + AsyncWrite + Unpin>(socket: &mut WebSocketStream<S>) -> Option<Value> {
    match socket.next().await {
        Some(Ok(Message::Text(text))) => Some(serde_json::from_str(&text).expect("JSON")),
        None | Some(Ok(Message::Close(_)) | Err(Error::Protocol(_) | Error::Io(_))) => None,
        Some(other) => panic!("no message: {other:?}"),
    }
}

/// A watch that receives the changes of its key until the client closes.
async fn watch<S: AsyncRead + AsyncWrite + Unpin>(stream: S, server: &Server, path: &str) {
    let (mut socket, _) = open(stream, path, &[]).await;
    send_text(&mut socket, json!({ "create_request": { "key": KEY } })).await;
    let created = receive(&mut socket).await.expect("a response");
    assert_eq!(created["result"]["created"], true, "{created}");
    let (mut keep_alive, _) = open(plain(server).await, "/v3/lease/keepalive", &[]).await;
    send_text(&mut keep_alive, json!({ "ID": "7" })).await;
    assert_eq!(
        receive(&mut keep_alive).await.expect("a response")["result"]["ID"],
        "7",
        "a second stream on another connection"
    );
    let put = json!({ "key": KEY, "value": "MQ==" }).to_string();
    assert_eq!(send(server.client_port, "POST", "/v3/kv/put", &[], &put).await.status, 200);
    let event = receive(&mut socket).await.expect("an event");
    assert_eq!(event["result"]["events"][0]["kv"]["value"], "MQ==", "{event}");
    // A message with two requests, the second of which is incomplete.
    let create = json!({ "create_request": { "key": KEY } }).to_string();
    send_text(&mut socket, format!("{create}{}", &create[..9])).await;
    assert_eq!(receive(&mut socket).await.expect("the second watch")["result"]["watch_id"], "1");
    socket.close(None).await.expect("it was open");
    while receive(&mut socket).await.is_some() {}
}

async fn check(program: Program) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(program, scratch.path(), &[]);
    watch(plain(&server).await, &server, "/v3/watch?method=GET").await;
    watch(plain(&server).await, &server, "/v3beta/watch").await;
    let (mut socket, headers) =
        open(plain(&server).await, "/v3/nothing", &[("sec-websocket-protocol", "Bearer, x")]).await;
    assert_eq!(headers["sec-websocket-protocol"], "Bearer");
    assert_eq!(receive(&mut socket).await, Some(json!({ "code": 5, "message": "Not Found" })));
    assert_eq!(receive(&mut socket).await, None, "the call has ended");
    check_token(&server).await;
}

/// With auth enabled a watch needs a token, which is sent in `sec-websocket-protocol`.
async fn check_token(server: &Server) {
    let post = async |path: &str, body: Value| -> Value {
        let response = send(server.client_port, "POST", path, &[], &body.to_string()).await;
        assert_eq!(response.status, 200, "{path}");
        serde_json::from_str(&response.text().await).expect("JSON")
    };
    post("/v3/auth/user/add", json!({ "name": "root", "password": "pw" })).await;
    post("/v3/auth/user/grant", json!({ "user": "root", "role": "root" })).await;
    post("/v3/auth/enable", json!({})).await;
    let login = post("/v3/auth/authenticate", json!({ "name": "root", "password": "pw" })).await;
    let token = login["token"].as_str().expect("a token").to_owned();
    for (protocol, refused) in [(format!("Bearer, {token}"), false), ("Bearer, no.1".to_owned(), true)] {
        let headers = [("sec-websocket-protocol", protocol.as_str())];
        let (mut socket, _) = open(plain(server).await, "/v3/watch", &headers).await;
        send_text(&mut socket, json!({ "create_request": { "key": KEY } })).await;
        let created = receive(&mut socket).await.expect("a response");
        let is_refused = created["result"]["canceled"] == true || !created["error"].is_null();
        assert_eq!(is_refused, refused, "{protocol}: {created}");
    }
}

#[tokio::test]
async fn streams_are_served_over_websockets_as_in_etcd() {
    for program in all_programs() {
        check(program).await;
    }
}

#[tokio::test]
async fn unary_call_uses_the_first_message_and_closes_the_connection() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let (mut socket, _) = open(plain(&server).await, "/v3/kv/put", &[]).await;
    send_text(&mut socket, " ").await;
    send_text(&mut socket, json!({ "key": KEY })).await;
    assert_eq!(receive(&mut socket).await.expect("a response")["header"]["revision"], "2");
    assert_eq!(receive(&mut socket).await, None);
    let no_key = [("connection", "upgrade"), ("upgrade", "websocket"), ("sec-websocket-version", "13")];
    let response = send(server.client_port, "GET", "/v3/watch", &no_key, "").await;
    assert_eq!((response.status, response.text().await.as_str()), (400, "Bad Request\n"));
}

/// Makes TLS connections with this client certificate.
fn tls_connector(server: &Server, ca: &Path, pair: &Pair) -> impl AsyncFn() -> TlsStream + use<> {
    let text = |path: &Path| path.to_str().expect("text").to_owned();
    let settings = TlsSettings {
        cert_file: text(&pair.cert),
        key_file: text(&pair.key),
        trusted_ca_file: text(ca),
        ..TlsSettings::default()
    };
    let connector = TlsDialer::new(settings).expect("good files");
    let port = server.client_port;
    async move || {
        let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
        connector
            .connect("127.0.0.1", &[b"http/1.1"], Socket::Tcp(socket))
            .await
            .expect("the certificate is accepted")
    }
}

type TlsStream = holdfast_net::tls::client::TlsStream<Socket>;

/// With `--client-cert-auth` and auth enabled, the gateway refuses requests whose client certificate has a common name:
/// the gateway cannot use it as the user, and the client should know that.
async fn check_tls(program: Program) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let authority = Authority::new("tests");
    let ca = authority.write(&scratch.path().join("ca.pem"));
    let own = authority.issue(&scratch.path().join("server"), "server", &["127.0.0.1"]);
    let named = authority.issue(&scratch.path().join("named"), "root", &["127.0.0.1"]);
    let nameless = authority.issue(&scratch.path().join("nameless"), "", &["127.0.0.1"]);
    let text = |path: &Path| path.to_str().expect("text").to_owned();
    let (cert, key, trusted) = (text(&own.cert), text(&own.key), text(&ca));
    // Host names are not checked on TLS connections.
    let flags = [
        ["--cert-file", &cert, "--key-file", &key].as_slice(),
        &["--client-cert-auth", "--trusted-ca-file", &trusted, "--host-whitelist", "db.example"],
    ]
    .concat();
    let schemes = Schemes { client: "https", peer: "http" };
    let server = Server::start_as(program, schemes, scratch.path(), &flags);
    let named = tls_connector(&server, &ca, &named);
    let nameless = tls_connector(&server, &ca, &nameless);
    watch_over_tls(named().await).await;
    let post = async |stream: TlsStream, path: &str, body: Value| -> HttpReply {
        // Without `accept`, etcd treats the call as one with its own certificate.
        let headers = [("host", "elsewhere.example"), ("accept", "*/*")];
        send_over(stream, "POST", path, &headers, &body.to_string()).await
    };
    for (path, body) in [
        ("/v3/auth/user/add", json!({ "name": "root", "password": "pw" })),
        ("/v3/auth/user/grant", json!({ "user": "root", "role": "root" })),
        ("/v3/auth/enable", json!({})),
    ] {
        assert_eq!(post(named().await, path, body).await.status, 200, "{path}: auth is disabled");
    }
    let refused = post(named().await, "/v3/kv/range", json!({ "key": KEY })).await;
    assert_eq!(refused.status, 400);
    let expected =
        "CommonName of client sending a request against gateway will be ignored and not used as expected\n";
    assert_eq!(refused.text().await, expected);
    assert_eq!(send_over(named().await, "GET", "/version", &[("host", "x")], "").await.status, 200);
    let anonymous = post(nameless().await, "/v3/kv/range", json!({ "key": KEY })).await;
    let body = anonymous.text().await;
    assert!(body.contains("etcdserver: user name is empty"), "{body}");
}

async fn watch_over_tls(stream: TlsStream) {
    let (mut socket, _) = open(stream, "/v3/watch", &[]).await;
    send_text(&mut socket, json!({ "create_request": { "key": KEY } })).await;
    assert_eq!(receive(&mut socket).await.expect("a response")["result"]["created"], true);
}

#[tokio::test]
async fn tls_requests_with_any_host_or_a_named_certificate_match_etcd() {
    for program in all_programs() {
        check_tls(program).await;
    }
}
