//! The limit of a machine: a gRPC server that returns constant responses and stores nothing. Before the response to a
//! write, it flushes one block. Requests that arrive during a flush share the next one.

#![cfg(not(madsim))]

use std::error::Error;
use std::future::ready;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{LazyLock, mpsc};

use bytes::{BufMut, Bytes};
use holdfast_bench::load;
use holdfast_core::base;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::wire::KeyValue;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

const BLOCK: [u8; 4096] = [1; 4096];
const FILE_BLOCKS: u64 = 16_384;
const HEADER: pb::ResponseHeader =
    pb::ResponseHeader { cluster_id: 1, member_id: 1, revision: 1, raft_term: 1 };

/// A request that waits for a flush.
type Waiting = oneshot::Sender<()>;

/// Creates a file whose blocks have been written once, like a log segment.
fn create(path: &Path) -> std::fs::File {
    let file = std::fs::File::create(path).expect("the directory is writable");
    (0..FILE_BLOCKS).for_each(|block| write(&file, block));
    file.sync_all().expect("the disk has space");
    file
}

/// Flushes a block for all waiting requests, again and again.
fn flush_blocks(file: &std::fs::File, requests: mpsc::Receiver<Waiting>) {
    for block in (0..FILE_BLOCKS).cycle() {
        let Ok(first) = requests.recv() else { return };
        let waiting: Vec<Waiting> = std::iter::once(first).chain(requests.try_iter()).collect();
        write(file, block);
        file.sync_data().expect("the disk works");
        waiting.into_iter().for_each(|request| {
            request.send(()).ok();
        });
    }
}

fn write(file: &std::fs::File, block: u64) {
    file.write_all_at(&BLOCK, block * BLOCK.len() as u64).expect("the disk has space");
}

/// A gRPC message with its prefix.
fn framed(message: impl Message) -> Bytes {
    let mut frame = vec![0];
    frame.put_u32(message.encoded_len() as u32);
    message.encode_raw(&mut frame);
    frame.into()
}

/// A response with `count` keys like those of the benchmarks.
fn range(count: u32) -> Bytes {
    let key_value = |index| {
        let (key, value) = (load::key(index)[..].into(), load::value(index));
        KeyValue(base::KeyValue { key, value, ..KeyValue::default().0 })
    };
    let kvs = (0..count).map(key_value).collect();
    framed(pb::RangeResponse { header: Some(HEADER), kvs, count: count.into(), more: false })
}

/// The response to a call with one request.
async fn response_to(method: &str, request: Bytes, flushes: &mpsc::Sender<Waiting>) -> Bytes {
    static ONE_KEY: LazyLock<Bytes> = LazyLock::new(|| range(1));
    static MANY_KEYS: LazyLock<Bytes> = LazyLock::new(|| range(load::RANGE_LIMIT));
    let header = Some(HEADER);
    let response = match method {
        "Range" => {
            let request = pb::RangeRequest::decode(request.slice(5..)).expect("a valid request");
            return if request.limit > 1 { MANY_KEYS.clone() } else { ONE_KEY.clone() };
        }
        "Txn" => framed(pb::TxnResponse { header, succeeded: true, ..Default::default() }),
        "LeaseGrant" => framed(pb::LeaseGrantResponse { header, id: 1, ttl: 1, ..Default::default() }),
        _ => framed(pb::PutResponse { header, prev_kv: None }),
    };
    let (sender, flushed) = oneshot::channel();
    flushes.send(sender).expect("the thread runs as long as the process");
    flushed.await.expect("every request is flushed");
    response
}

/// Responds to each renewal of a lease. The clients of the benchmarks send one at a time, so each frame is one.
fn renewals(requests: Incoming) -> impl Body<Data = Bytes, Error = hyper::Error> {
    let response = framed(pb::LeaseKeepAliveResponse { header: Some(HEADER), id: 1, ttl: 1 });
    let respond = move |request: Bytes| if request.is_empty() { request } else { response.clone() };
    requests.map_frame(move |frame| frame.map_data(&respond))
}

async fn respond(
    request: Request<Incoming>,
    flushes: mpsc::Sender<Waiting>,
) -> Result<Response<impl Body<Data = Bytes, Error = Box<dyn Error + Send + Sync>>>, hyper::Error> {
    let (head, request) = request.into_parts();
    let method = head.uri.path().rsplit('/').next().unwrap_or_default();
    let body = match method {
        "health" => Either::Left(Full::from("{\"health\":\"true\"}")),
        "LeaseKeepAlive" => Either::Right(renewals(request)),
        _ if head.method == Method::GET => Either::Left(Full::default()),
        _ => {
            Either::Left(Full::new(response_to(method, request.collect().await?.to_bytes(), &flushes).await))
        }
    };
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from(0))]);
    let trailers = (head.method == Method::POST).then_some(Ok(trailers));
    let mut response = Response::new(body.with_trailers(ready(trailers)));
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    Ok(response)
}

/// Takes the flags of a server, of which it uses two.
#[tokio::main(flavor = "current_thread")]
async fn main() {
    let flags: Vec<String> = std::env::args().collect();
    let flag = |name: &str| {
        let at = flags.iter().position(|flag| flag == name);
        at.and_then(|at| flags.get(at + 1)).unwrap_or_else(|| panic!("{name} is missing")).clone()
    };
    let address = flag("--listen-client-urls").replace("http://", "");
    let file = create(Path::new(&flag("--data-dir")));
    let listener = TcpListener::bind(&address).await.unwrap_or_else(|error| panic!("{address}: {error}"));
    let (flushes, requests) = mpsc::channel();
    std::thread::spawn(move || flush_blocks(&file, requests));
    loop {
        let (stream, _) = listener.accept().await.expect("a client connects");
        stream.set_nodelay(true).expect("a socket has this option");
        let flushes = flushes.clone();
        tokio::spawn(async move {
            let service = service_fn(move |request| respond(request, flushes.clone()));
            let connection = Builder::new(TokioExecutor::new());
            connection.serve_connection(TokioIo::new(stream), service).await.ok();
        });
    }
}
