//! Tests with hand-written HTTP/2 frames, for sequences that no client library can produce reliably.

use std::time::Duration;

use holdfast_net::listen::SocketOptions;
use holdfast_net::proto::etcdserverpb as pb;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::{Port, get};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;

/// A wrong frame of the server arrives within this time.
const WRONG_FRAME_TIMEOUT: Duration = Duration::from_millis(100);

/// Encodes an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("the length fits").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes the headers of a call. All of them are literals, which need no compression table.
fn headers(stream: u32, path: &str, authority: &str) -> Vec<u8> {
    headers_with(stream, path, authority, &[])
}

/// Encodes the headers of a call with further metadata.
fn headers_with(stream: u32, path: &str, authority: &str, metadata: &[(&str, &str)]) -> Vec<u8> {
    let header = |name: &str, value: &str| {
        let text =
            |text: &str| [&[u8::try_from(text.len()).expect("the length fits")], text.as_bytes()].concat();
        [vec![0], text(name), text(value)].concat()
    };
    let headers = [
        header(":method", "POST"),
        header(":scheme", "http"),
        header(":path", path),
        header(":authority", authority),
        header("content-type", "application/grpc"),
        header("te", "trailers"),
    ];
    let metadata = metadata.iter().map(|(name, value)| header(name, value));
    frame(HEADERS, 4, stream, &headers.into_iter().chain(metadata).flatten().collect::<Vec<_>>())
}

/// A message of a call, in a single frame.
fn message(flags: u8, stream: u32, message: &impl Message) -> Vec<u8> {
    let message = message.encode_to_vec();
    let head = [0, 0, 0, 0, u8::try_from(message.len()).expect("the length fits")];
    frame(DATA, flags, stream, &[&head[..], &message].concat())
}

/// A complete range request to the server `authority`.
fn range_at(stream: u32, authority: &str) -> Vec<u8> {
    [headers(stream, "/etcdserverpb.KV/Range", authority), message(1, stream, &get("a"))].concat()
}

fn range(stream: u32) -> Vec<u8> {
    range_at(stream, "localhost:2379")
}

async fn connect(port: &Port) -> TcpStream {
    let mut socket = TcpStream::connect(port.address).await.expect("the port is open");
    let preface = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])].concat();
    socket.write_all(&preface).await.expect("the server reads");
    socket
}

/// Returns the type and the stream of the next frame.
async fn next(socket: &mut TcpStream) -> (u8, u32) {
    let (kind, stream, _) = next_with_payload(socket).await;
    (kind, stream)
}

async fn next_with_payload(socket: &mut TcpStream) -> (u8, u32, Vec<u8>) {
    let mut head = [0; 9];
    socket.read_exact(&mut head).await.expect("the connection is open");
    let [a, b, c, kind, _, stream @ ..] = head;
    let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
    socket.read_exact(&mut payload).await.expect("the connection is open");
    (kind, u32::from_be_bytes(stream), payload)
}

#[tokio::test]
async fn many_cancelled_calls_do_not_end_the_connection() {
    let port = Port::open().await;
    let mut socket = connect(&port).await;
    let cancelled = (0..100).flat_map(|call| {
        let stream = 2 * call + 1;
        [range(stream), frame(RESET, 0, stream, &8_u32.to_be_bytes())].concat()
    });
    let last = 1001;
    let all: Vec<u8> = cancelled.chain(range(last)).collect();
    socket.write_all(&all).await.expect("the server reads");
    loop {
        match next(&mut socket).await {
            (GOAWAY, _) => panic!("the server ends the connection, and with it the last call"),
            (HEADERS, stream) if stream == last => return,
            _ => {}
        }
    }
}

#[tokio::test]
async fn interval_of_zero_does_not_cause_constant_pings() {
    let port =
        Port::open_with(SocketOptions { keepalive_interval: Duration::ZERO, ..SocketOptions::default() })
            .await;
    let mut socket = connect(&port).await;
    let ping = async { while next(&mut socket).await.0 != PING {} };
    timeout(WRONG_FRAME_TIMEOUT, ping).await.expect_err("a ping has arrived");
}

/// Go's clientv3 renews all leases of a client on one stream, twice a second.
#[tokio::test]
async fn burst_of_renewals_does_not_end_the_connection() {
    const LEASES: i64 = 60_000;
    let port = Port::open().await;
    let mut socket = connect(&port).await;
    // The larger window is valid from the client's acknowledgment of the settings on.
    while next(&mut socket).await.0 != SETTINGS {}
    let acknowledged = [frame(SETTINGS, 1, 0, &[]), headers(1, "/etcdserverpb.Lease/LeaseKeepAlive", "a")];
    socket.write_all(&acknowledged.concat()).await.expect("the server reads");
    let renewal = |lease| message(0, 1, &pb::LeaseKeepAliveRequest { id: i64::MAX - lease });
    let renewals: Vec<u8> = (0..LEASES).flat_map(renewal).collect();
    // The client reads no responses yet, so the server cannot keep up.
    socket.write_all(&renewals).await.expect("the server reads");
    socket.write_all(&range(3)).await.expect("the server reads");
    while next(&mut socket).await != (HEADERS, 3) {}
}

/// Go's clientv3 3.5.0 sends such names, and so does gRPC's C core for several addresses and for socket files.
#[tokio::test]
async fn authority_may_be_any_name() {
    let port = Port::open().await;
    let mut socket = connect(&port).await;
    let names =
        ["#initially=[http://127.0.0.1:2379]", "a:1,b:2", "%2Frun%2Fetcd.sock", "/run/etcd.sock", "ä"];
    for (stream, name) in (1..).step_by(2).zip(names) {
        socket.write_all(&range_at(stream, name)).await.expect("the server reads");
        loop {
            match next(&mut socket).await {
                (RESET | GOAWAY, _) => panic!("{name} is refused"),
                (HEADERS, responding) if responding == stream => break,
                _ => {}
            }
        }
    }
}

#[tokio::test]
async fn call_ends_at_its_deadline_while_its_request_is_incomplete() {
    let port = Port::open().await;
    let mut socket = connect(&port).await;
    let whole = message(0, 1, &get("a")).split_off(9);
    let mut streams = (1..).step_by(2);
    for path in ["/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream"] {
        for encoding in ["identity", "gzip"] {
            // Nothing, a part of the message, and all of it without the end of the stream.
            for (sent, stream) in [&[][..], &whole[..6], &whole].into_iter().zip(&mut streams) {
                let metadata = [("grpc-timeout", "10m"), ("grpc-encoding", encoding)];
                let mut frames = headers_with(stream, path, "a", &metadata);
                if !sent.is_empty() {
                    frames.extend(frame(DATA, 0, stream, sent));
                }
                socket.write_all(&frames).await.expect("the server reads");
                let response = async { while next(&mut socket).await != (HEADERS, stream) {} };
                let ended = timeout(Duration::from_secs(60), response).await;
                assert!(ended.is_ok(), "{path} with {encoding} is still open after {sent:?}");
            }
        }
    }
}

#[tokio::test]
async fn response_is_not_compressed_if_the_encoding_of_the_request_is_none() {
    let port = Port::open().await;
    let mut socket = connect(&port).await;
    for (stream, encoding) in [(1, "identity"), (3, "")] {
        let metadata = [("grpc-encoding", encoding), ("grpc-accept-encoding", "identity,gzip")];
        let call =
            [headers_with(stream, "/etcdserverpb.KV/Range", "a", &metadata), message(1, stream, &get("a"))];
        socket.write_all(&call.concat()).await.expect("the server reads");
        let response = loop {
            if let (DATA, _, payload) = next_with_payload(&mut socket).await {
                break payload;
            }
        };
        assert_eq!(response[0], 0, "the flag for compression is set after {encoding:?}");
    }
}
