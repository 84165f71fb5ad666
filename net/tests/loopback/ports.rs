//! Tests of a port: unknown services and methods, plain HTTP, sizes of headers and responses, and closing.

use holdfast_net::listen::whole_body;
use holdfast_net::proto::etcdserverpb as pb;
use http::uri::PathAndQuery;
use http_body_util::BodyExt;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::codec::CompressionEncoding;
use tonic::codegen::Service;
use tonic::{Code, Request, Status};

use crate::fake_node::NodeEvent;
use crate::{Port, get, get_from, new_router, put};

/// Calls the method at `path`, which is expected to fail.
async fn call(port: &Port, path: &'static str) -> Status {
    let mut client = tonic::client::Grpc::new(port.channel().await);
    client.ready().await.expect("the port is open");
    let codec = tonic_prost::ProstCodec::<pb::RangeRequest, pb::RangeResponse>::default();
    let path = PathAndQuery::from_static(path);
    client.unary(Request::new(get("a")), path, codec).await.expect_err("the service or the method is unknown")
}

#[tokio::test]
async fn unknown_services_and_methods_have_the_errors_of_grpc_go() {
    let port = Port::open().await;
    let cases = [
        ("/etcdserverpb.KV/Frobnicate", "unknown method Frobnicate for service etcdserverpb.KV"),
        ("/etcdserverpb.Nothing/Range", "unknown service etcdserverpb.Nothing"),
        ("/grpc.reflection.v1.ServerReflection/X", "unknown service grpc.reflection.v1.ServerReflection"),
        ("/nothing", "malformed method name: \"/nothing\""),
    ];
    for (path, text) in cases {
        let status = call(&port, path).await;
        assert_eq!((status.code(), status.message()), (Code::Unimplemented, text));
    }
}

/// The whole response to a GET request.
async fn get_page(port: &Port, target: &str) -> String {
    let mut socket = TcpStream::connect(port.address).await.expect("connect");
    let request = format!("GET {target} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await.expect("the socket is open");
    let mut response = String::new();
    socket.read_to_string(&mut response).await.expect("read");
    response
}

#[tokio::test]
async fn plain_http_is_served_on_the_same_port() {
    let port = Port::open().await;
    port.kv().await.put(put("a", "1")).await.expect("the put succeeds");
    let response = get_page(&port, "/health?serializable=true").await;
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(response.ends_with("plain GET /health"), "{response}");
}

/// Long headers must be accepted because tokens can be long.
#[tokio::test]
async fn many_and_long_headers_are_accepted() {
    let port = Port::open().await;
    let many: String = (0..900).map(|number| format!("x-{number}: y\r\n")).collect();
    for headers in [many, format!("x: {}\r\n", "y".repeat(1_000_000))] {
        let response = get_page(&port, &format!("/health HTTP/1.1\r\n{headers}x:")).await;
        assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    }
    let mut request = Request::new(get("a"));
    request.metadata_mut().insert("token", "y".repeat(1_000_000).parse().expect("the value is valid"));
    port.kv().await.range(request).await.expect("etcd accepts a header of this length too");
}

#[tokio::test]
async fn endpoint_with_trailing_slash_is_redirected() {
    let port = Port::open().await;
    let cases = [("//health?a=b", "/health?a=b"), ("/x/./../v3//kv/", "/v3/kv/"), ("//..", "/")];
    for (target, location) in cases {
        let response = get_page(&port, target).await;
        assert!(response.starts_with("HTTP/1.1 307 Temporary Redirect\r\n"), "{response}");
        assert!(response.contains(&format!("\r\nLocation: {location}\r\n")), "{response}");
    }
    assert!(
        get_page(&port, "//\x7f").await.starts_with("HTTP/1.1 "),
        "a path that is not valid in a header gets a response too"
    );
}

#[tokio::test]
async fn compressed_requests_get_compressed_responses() {
    let port = Port::open().await;
    // tonic sees the large response only if it is to be compressed.
    let values = [("small", "1".repeat(5000)), ("large", "1".repeat(1 << 20))];
    for (key, value) in &values {
        port.kv().await.put(put(key, value.clone())).await.expect("the put succeeds");
    }
    let reads = port.kv().await.accept_compressed(CompressionEncoding::Gzip);
    for (mut kv, encoding) in
        [(reads.clone(), None), (reads.send_compressed(CompressionEncoding::Gzip), Some("gzip"))]
    {
        for (key, value) in &values {
            let response = kv.range(get(key)).await.expect("the range request succeeds");
            let found = response.metadata().get("grpc-encoding").map(|value| value.as_bytes());
            assert_eq!(found, encoding.map(str::as_bytes));
            assert_eq!(response.into_inner().kvs[0].value, value);
        }
    }
}

/// Other tasks of the thread can run between two chunks.
#[tokio::test]
async fn large_responses_are_sent_in_chunks() {
    const VALUE_BYTES: usize = 100_000;
    let port = Port::open().await;
    let mut kv = port.kv().await;
    for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        kv.put(put(key, "v".repeat(VALUE_BYTES))).await.expect("the put succeeds");
    }
    let message = get_from("a").encode_to_vec();
    let length = u32::try_from(message.len()).expect("the message is short");
    let request = http::Request::post("/etcdserverpb.KV/Range")
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .body(whole_body([&[0][..], &length.to_be_bytes(), &message].concat().into()))
        .expect("the request is valid");
    let mut response =
        new_router(&port.core_handle).call(request).await.expect("the router cannot fail").into_body();
    let mut chunks = Vec::new();
    while let Some(frame) = response.frame().await {
        chunks.extend(frame.expect("the node responds").into_data().map(|data| data.len()));
    }
    assert!(chunks.iter().sum::<usize>() > 8 * VALUE_BYTES);
    assert!(chunks.iter().all(|bytes| *bytes < 2 * VALUE_BYTES), "{chunks:?}");
}

#[tokio::test]
async fn closing_port_finishes_calls_in_flight() {
    let mut port = Port::open().await;
    let mut kv = port.kv().await;
    let call = tokio::spawn(async move { kv.put(put("hang", "")).await });
    assert!(matches!(port.events.recv().await, Some(NodeEvent::Pending(_))));
    port.close.send(()).expect("the port is served");
    // The port is closed when it accepts no more connections.
    while TcpStream::connect(port.address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    assert!(!call.is_finished());
    port.node.abort();
    let status = call.await.expect("the caller does not panic").expect_err("the node has stopped");
    assert_eq!(status.message(), "etcdserver: server stopped");
    port.served.await.expect("the server does not panic");
}
