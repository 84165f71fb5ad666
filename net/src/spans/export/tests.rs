//! The exporter beside a collector whose answers the test chooses.

use std::convert::Infallible;

use http::{HeaderMap, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::super::collector::PREFIX_BYTES;
use super::super::queue::SPANS_MAX;
use super::*;

/// A call that waits for the test's answer.
struct Call {
    spans: Vec<Bytes>,
    /// Takes the encoded response. Without an answer, the stream is reset.
    answer: oneshot::Sender<Result<&'static [u8], Status>>,
}

struct Site {
    queue: Arc<Queue>,
    calls: mpsc::UnboundedReceiver<Call>,
    is_stopping: watch::Sender<bool>,
    exporter: JoinHandle<()>,
}

impl Site {
    async fn start() -> Site {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let (sender, calls) = mpsc::unbounded_channel();
        tokio::spawn(collect(listener, sender));

        let (tracer, exporter) = Exporter::new(&address, "etcd", "", 0);
        let (is_stopping, stop) = watch::channel(false);
        Site { queue: tracer.queue, calls, is_stopping, exporter: tokio::spawn(exporter.run(stop)) }
    }

    async fn next_call(&mut self) -> Call {
        self.calls.recv().await.expect("the collector runs")
    }

    /// Answers the next call, and returns its spans.
    async fn answer(&mut self, answer: Result<&'static [u8], Status>) -> Vec<Bytes> {
        let call = self.next_call().await;
        call.answer.send(answer).expect("the call waits");
        call.spans
    }

    /// Stops the exporter, which must send nothing more.
    async fn stop(self) {
        self.is_stopping.send_replace(true);
        self.exporter.await.expect("it does not panic");
        assert!(self.calls.is_empty());
    }
}

async fn collect(listener: TcpListener, calls: mpsc::UnboundedSender<Call>) {
    while let Ok((socket, _)) = listener.accept().await {
        let calls = calls.clone();
        let service = service_fn(move |request| respond(request, calls.clone()));
        tokio::spawn(
            http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(socket), service),
        );
    }
}

async fn respond(
    request: http::Request<Incoming>,
    calls: mpsc::UnboundedSender<Call>,
) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>, oneshot::error::RecvError> {
    let body = request.into_body().collect().await.expect("a whole request").to_bytes();
    let batch = ExportRequest::decode(body.slice(PREFIX_BYTES..)).expect("a batch");

    let (answer, answered) = oneshot::channel();
    calls.send(Call { spans: batch.resource_spans.scope_spans.spans, answer }).ok();
    let (body, status) = match answered.await? {
        Ok(message) => ([&[0, 0, 0, 0, message.len() as u8], message].concat(), Status::ok("")),
        Err(status) => (Vec::new(), status),
    };

    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).expect("a valid status");
    Ok(Response::new(Full::from(body).with_trailers(std::future::ready(Some(Ok(trailers))))))
}

fn throttled(pause: Duration) -> Status {
    Status::with_error_details(Code::ResourceExhausted, "full", ErrorDetails::with_retry_info(Some(pause)))
}

#[tokio::test]
async fn batch_is_sent_again_after_a_reset_and_after_the_pause_that_the_collector_asks_for() {
    let mut site = Site::start().await;
    site.queue.push("a".into());
    drop(site.next_call().await);
    site.queue.push("b".into());

    let asked_pause = Duration::from_secs(2);
    assert_eq!(site.answer(Err(throttled(asked_pause))).await, ["a"]);
    let throttled_at = Instant::now();
    assert_eq!(site.answer(Ok(b"")).await, ["a"]);
    assert!(throttled_at.elapsed() >= asked_pause);

    assert_eq!(site.answer(Ok(b"")).await, ["b"]);
    site.stop().await;
}

#[tokio::test]
async fn batch_is_not_sent_again_after_a_refusal_or_a_partial_success() {
    // It claims nine spans of a batch that has one, and its reason is not UTF-8.
    const NINE_REJECTED: &[u8] = b"\x0a\x08\x08\x09\x12\x04old\xff";

    let mut site = Site::start().await;
    let answers = [Err(Status::invalid_argument("")), Ok(NINE_REJECTED), Ok(b"no message"), Ok(b"")];
    for (span, answer) in ["a", "b", "c", "d"].into_iter().zip(answers) {
        site.queue.push(span.into());
        assert_eq!(site.answer(answer).await, [span]);
    }

    let losses = site.queue.losses().borrow().clone();
    assert_eq!((losses.count, &*losses.last_reason), (2, "the collector has rejected them: old\u{fffd}"));
    site.stop().await;
}

#[tokio::test]
async fn oldest_spans_outlast_an_outage_and_the_batch_counts_for_the_limit() {
    let spans: Vec<Bytes> = (0..2 * SPANS_MAX).map(|number| number.to_string().into()).collect();
    let (before, during) = spans.split_at(10);

    let mut site = Site::start().await;
    before.iter().for_each(|span| site.queue.push(span.clone()));
    site.answer(Err(Status::unavailable(""))).await;
    during.iter().for_each(|span| site.queue.push(span.clone()));

    let mut arrived = Vec::new();
    while arrived.len() < SPANS_MAX {
        arrived.extend(site.answer(Ok(b"")).await);
    }
    assert_eq!(arrived, spans[..SPANS_MAX]);
    assert_eq!(site.queue.losses().borrow().count, SPANS_MAX as u64);
    site.stop().await;
}

#[tokio::test]
async fn shutdown_sends_nothing_to_a_collector_that_has_asked_for_a_pause() {
    let mut site = Site::start().await;
    site.queue.push("a".into());
    site.answer(Err(throttled(Duration::from_mins(5)))).await;
    site.stop().await;
}

#[test]
fn address_may_name_a_resolver_of_go() {
    assert!(is_address("dns:///otel:4317") && is_address("passthrough:///otel:4317"));
    assert!(!is_address("dns:///otel"));
}
