//! A layer around the services that counts gRPC calls, messages and bytes, as go-grpc-middleware's interceptors do, and
//! logs slow calls.
//!
//! Cost of a unary call: one hash look-up of its path, about eight relaxed additions, and what `slow_calls` records.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use holdfast_net::headers;
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;
use prometheus::{Histogram, IntCounter, IntCounterVec};
use tower_layer::Layer;
use tower_service::Service;

use crate::http::slow_calls::SlowCallLog;
use crate::metrics::GrpcMetrics;

/// Names of the gRPC codes, used as labels. The index is the code.
pub const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
const CANCELED: usize = 1;
const UNKNOWN: usize = 2;

/// A service, its unary methods, and its streaming methods with their kind.
type ServiceRow = (&'static str, &'static [&'static str], &'static [(&'static str, &'static str)]);

const SERVICES: &[ServiceRow] = &[
    (
        "etcdserverpb.KV",
        &["Range", "Put", "DeleteRange", "Txn", "Compact"],
        &[("RangeStream", "server_stream")],
    ),
    ("etcdserverpb.Watch", &[], &[("Watch", "bidi_stream")]),
    (
        "etcdserverpb.Lease",
        &["LeaseGrant", "LeaseRevoke", "LeaseTimeToLive", "LeaseLeases"],
        &[("LeaseKeepAlive", "bidi_stream")],
    ),
    (
        "etcdserverpb.Cluster",
        &["MemberAdd", "MemberRemove", "MemberUpdate", "MemberList", "MemberPromote"],
        &[],
    ),
    (
        "etcdserverpb.Maintenance",
        &["Alarm", "Status", "Defragment", "Hash", "HashKV", "MoveLeader", "Downgrade"],
        &[("Snapshot", "server_stream")],
    ),
    (
        "etcdserverpb.Auth",
        &[
            "AuthEnable",
            "AuthDisable",
            "AuthStatus",
            "Authenticate",
            "UserAdd",
            "UserGet",
            "UserList",
            "UserDelete",
            "UserChangePassword",
            "UserGrantRole",
            "UserRevokeRole",
            "RoleAdd",
            "RoleGet",
            "RoleList",
            "RoleDelete",
            "RoleGrantPermission",
            "RoleRevokePermission",
        ],
        &[],
    ),
    ("grpc.health.v1.Health", &["Check", "List"], &[("Watch", "server_stream")]),
    ("v3lockpb.Lock", &["Lock", "Unlock"], &[]),
    ("v3electionpb.Election", &["Campaign", "Proclaim", "Leader", "Resign"], &[("Observe", "server_stream")]),
];

/// The counters of one method. They are looked up only once, because that is slow.
#[derive(Debug)]
struct Method {
    path: String,
    started: IntCounter,
    handled: [IntCounter; CODES.len()],
    received: IntCounter,
    sent: IntCounter,
    /// `unary` or `stream`, as a label.
    type_label: &'static str,
    /// `None` unless `--metrics=extensive` is set.
    seconds: Option<Histogram>,
}

/// A layer that counts the calls of every service of a listener.
#[derive(Clone, Debug)]
pub struct CountCalls {
    methods: Arc<HashMap<String, Arc<Method>>>,
    client_requests: IntCounterVec,
    bytes_received: IntCounter,
    bytes_sent: IntCounter,
    slow_after: Duration,
}

impl CountCalls {
    /// Creates the counters of every method and code with the value zero, so that rates can be computed from the first
    /// call on.
    /// `slow_after`: `--warning-unary-request-duration`.
    pub fn new(metrics: &GrpcMetrics, slow_after: Duration) -> CountCalls {
        let mut methods = HashMap::new();
        for (service, unary, streams) in SERVICES {
            let unary = unary.iter().map(|method| (*method, "unary"));
            for (method, kind) in unary.chain(streams.iter().copied()) {
                let method = Method::new(metrics, [kind, service, method]);
                methods.insert(method.path.clone(), Arc::new(method));
            }
        }
        CountCalls {
            methods: Arc::new(methods),
            client_requests: metrics.client_requests.clone(),
            bytes_received: metrics.bytes_received.clone(),
            bytes_sent: metrics.bytes_sent.clone(),
            slow_after,
        }
    }
}

impl Method {
    fn new(metrics: &GrpcMetrics, call: [&str; 3]) -> Method {
        let [kind, service, method] = call;
        Method {
            path: format!("/{service}/{method}"),
            started: metrics.started.with_label_values(&call),
            handled: CODES.map(|code| metrics.handled.with_label_values(&[kind, service, method, code])),
            received: metrics.messages_received.with_label_values(&call),
            sent: metrics.messages_sent.with_label_values(&call),
            type_label: if kind == "unary" { "unary" } else { "stream" },
            seconds: metrics.handling_seconds.as_ref().map(|seconds| seconds.with_label_values(&call)),
        }
    }
}

impl<S> Layer<S> for CountCalls {
    type Service = Counted<S>;

    fn layer(&self, service: S) -> Counted<S> {
        Counted { service, calls: Arc::new(self.clone()) }
    }
}

/// A service whose calls are counted.
#[derive(Clone, Debug)]
pub struct Counted<S> {
    service: S,
    /// Shared, because the service is cloned for each call.
    calls: Arc<CountCalls>,
}

impl<S, In, Out> Service<http::Request<In>> for Counted<S>
where
    S: Service<http::Request<CountedBody<In>>, Response = http::Response<Out>>,
{
    type Response = http::Response<CountedBody<Out>>;
    type Error = S::Error;
    type Future = CountedCall<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<In>) -> CountedCall<S::Future> {
        let method = self.calls.methods.get(request.uri().path()).cloned();
        let (received, sent) = match &method {
            Some(method) => {
                method.started.inc();
                let version = client_version(request.headers());
                self.calls.client_requests.with_label_values(&[method.type_label, version]).inc();
                let received = MessageCounter::new(&method.received, &self.calls.bytes_received);
                (Some(received), Some(MessageCounter::new(&method.sent, &self.calls.bytes_sent)))
            }
            None => (None, None),
        };
        let is_unary = method.as_ref().is_some_and(|method| method.type_label == "unary");
        let slow_call_log =
            is_unary.then(|| SlowCallLog::new(request.extensions().get().copied(), self.calls.slow_after));
        let first_frame = slow_call_log.as_ref().map(SlowCallLog::first_frame);
        let request =
            request.map(|body| CountedBody { body, counter: received, first_frame, call_guard: None });
        let started_at = Instant::now();
        let call_guard =
            method.map(|method| CallGuard { method, code: None, started_at, slow_call_log, sent_bytes: 0 });
        CountedCall { response: self.service.call(request), sent, call_guard }
    }
}

pin_project! {
    /// A call that has no response yet.
    pub struct CountedCall<F> {
        #[pin]
        response: F,
        sent: Option<MessageCounter>,
        call_guard: Option<CallGuard>,
    }
}

impl<F, Out, E> Future for CountedCall<F>
where
    F: Future<Output = Result<http::Response<Out>, E>>,
{
    type Output = Result<http::Response<CountedBody<Out>>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let response = ready!(this.response.poll(cx))?;
        let mut call_guard = this.call_guard.take();
        if let Some(call_guard) = &mut call_guard {
            // If there are no messages, the headers contain the status.
            call_guard.code = status_code(response.headers());
        }
        let counter = this.sent.take();
        Poll::Ready(Ok(response.map(|body| CountedBody { body, counter, first_frame: None, call_guard })))
    }
}

/// Counts a call as handled when this value is dropped, however the call has ended.
#[derive(Debug)]
struct CallGuard {
    method: Arc<Method>,
    code: Option<usize>,
    started_at: Instant,
    /// `None` for streams.
    slow_call_log: Option<SlowCallLog>,
    sent_bytes: usize,
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        // Without a status, the client cancelled the call.
        self.method.handled[self.code.unwrap_or(CANCELED)].inc();
        let took = self.started_at.elapsed();
        if let Some(seconds) = &self.method.seconds {
            seconds.observe(took.as_secs_f64());
        }
        if let Some(slow_call_log) = &self.slow_call_log {
            let code = CODES[self.code.unwrap_or(CANCELED)];
            slow_call_log.log_if_slow(&self.method.path, code, took, self.sent_bytes);
        }
    }
}

/// Returns the API version that a client reports. Any other text becomes `unknown`, because clients could otherwise
/// create any number of labels.
fn client_version(headers: &http::HeaderMap) -> &str {
    let version = headers::find(headers, "client-api-version").and_then(|version| version.to_str().ok());
    let is_version = |text: &&str| {
        (1..=8).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
    };
    version.filter(is_version).unwrap_or("unknown")
}

fn status_code(headers: &http::HeaderMap) -> Option<usize> {
    let code = headers::find(headers, "grpc-status")?.to_str().ok()?.parse::<usize>().ok()?;
    Some(if code < CODES.len() { code } else { UNKNOWN })
}

/// Counts the messages and bytes of one direction of a call.
/// Shape: gRPC frames: one flag byte, a big-endian length of four bytes, then the message.
#[derive(Debug)]
struct MessageCounter {
    messages: IntCounter,
    bytes: IntCounter,
    header: [u8; 5],
    header_bytes: usize,
    /// Number of bytes of the current message that have not been counted yet.
    message_bytes_left: usize,
}

impl MessageCounter {
    fn new(messages: &IntCounter, bytes: &IntCounter) -> MessageCounter {
        MessageCounter {
            messages: messages.clone(),
            bytes: bytes.clone(),
            header: [0; 5],
            header_bytes: 0,
            message_bytes_left: 0,
        }
    }

    fn count(&mut self, mut bytes: &[u8]) {
        self.bytes.inc_by(bytes.len() as u64);
        while !bytes.is_empty() {
            let skipped = self.message_bytes_left.min(bytes.len());
            self.message_bytes_left -= skipped;
            bytes = &bytes[skipped..];
            let taken = (self.header.len() - self.header_bytes).min(bytes.len());
            self.header[self.header_bytes..][..taken].copy_from_slice(&bytes[..taken]);
            self.header_bytes += taken;
            bytes = &bytes[taken..];
            if self.header_bytes == self.header.len() {
                let [_, length @ ..] = self.header;
                self.message_bytes_left = u32::from_be_bytes(length) as usize;
                self.header_bytes = 0;
                self.messages.inc();
            }
        }
    }
}

pin_project! {
    /// A body that counts the data that passes through it.
    pub struct CountedBody<B> {
        #[pin]
        body: B,
        counter: Option<MessageCounter>,
        // Receives the first data frame.
        first_frame: Option<Arc<OnceLock<Bytes>>>,
        call_guard: Option<CallGuard>,
    }
}

impl<B> Body for CountedBody<B>
where
    B: Body<Data = Bytes>,
{
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.project();
        let frame = ready!(this.body.poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                if let (Some(counter), Some(bytes)) = (this.counter, frame.data_ref()) {
                    counter.count(bytes.chunk());
                    if let Some(first_frame) = this.first_frame.take() {
                        first_frame.set(bytes.clone()).expect("the value is set once");
                    }
                    if let Some(call_guard) = this.call_guard.as_mut() {
                        call_guard.sent_bytes += bytes.len();
                    }
                }
                if let (Some(call_guard), Some(trailers)) = (this.call_guard.as_mut(), frame.trailers_ref()) {
                    call_guard.code = status_code(trailers).or(Some(UNKNOWN));
                }
            }
            Some(Err(_)) => {}
            // The end of the body is the end of the call. Without a status, the client reports `Unknown`.
            None => drop(this.call_guard.take()),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;

    use super::*;
    use crate::metrics::{MetricLabels, Metrics};

    /// A body with these frames.
    struct Frames(VecDeque<Frame<Bytes>>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(Ok))
        }
    }

    /// Reads the request, and responds with two messages that are split between frames, and with status 5.
    #[derive(Clone)]
    struct FixedResponse;

    impl Service<http::Request<CountedBody<Frames>>> for FixedResponse {
        type Response = http::Response<Frames>;
        type Error = Infallible;
        type Future = Pin<Box<dyn Future<Output = Result<http::Response<Frames>, Infallible>>>>;

        fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: http::Request<CountedBody<Frames>>) -> Self::Future {
            Box::pin(async move {
                drain(request.into_body()).await;
                let mut trailers = http::HeaderMap::new();
                trailers.insert("grpc-status", http::HeaderValue::from_static("5"));
                let data = |bytes: &'static [u8]| Frame::data(Bytes::from_static(bytes));
                let frames =
                    [data(b"\0\0"), data(b"\0\0\x03ab"), data(b"c\0\0\0\0\0"), Frame::trailers(trailers)];
                Ok(http::Response::new(Frames(frames.into())))
            })
        }
    }

    async fn drain<B: Body<Data = Bytes>>(body: B) {
        let mut body = std::pin::pin!(body);
        while std::future::poll_fn(|cx| body.as_mut().poll_frame(cx)).await.is_some() {}
    }

    fn request(path: &str) -> http::Request<Frames> {
        let message = Frame::data(Bytes::from_static(b"\0\0\0\0\x02xy"));
        http::Request::builder().uri(path).body(Frames([message].into())).expect("the path is a URI")
    }

    fn metrics() -> Metrics {
        Metrics::new(MetricLabels {
            member_id: 1,
            extensive: false,
            server_version: "3.7.4",
            cluster_version: "3.7",
            features: &[],
        })
    }

    fn line(metrics: &Metrics, start: &str) -> String {
        let text = String::from_utf8(metrics.text()).expect("the text is ASCII");
        let line = text.lines().find(|line| line.starts_with(start));
        line.unwrap_or_else(|| panic!("{start} is missing in\n{text}")).to_owned()
    }

    const PUT: &str = r#"{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;

    fn handled(code: &str) -> String {
        format!(
            "grpc_server_handled_total{{grpc_code=\"{code}\",grpc_method=\"Put\",\
             grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}}"
        )
    }

    #[tokio::test]
    async fn call_is_counted_by_method_and_code() {
        let metrics = metrics();
        let mut service = CountCalls::new(&metrics.grpc, Duration::MAX).layer(FixedResponse);
        let response = service.call(request("/etcdserverpb.KV/Put")).await.expect("the service cannot fail");
        drain(response.into_body()).await;
        for (start, value) in [
            (format!("grpc_server_started_total{PUT}"), 1),
            (format!("grpc_server_msg_received_total{PUT}"), 1),
            (format!("grpc_server_msg_sent_total{PUT}"), 2),
            (handled("NotFound"), 1),
            (handled("OK"), 0),
            ("etcd_network_client_grpc_received_bytes_total".to_owned(), 7),
            ("etcd_network_client_grpc_sent_bytes_total".to_owned(), 13),
        ] {
            assert_eq!(line(&metrics, &start), format!("{start} {value}"));
        }
    }

    #[tokio::test]
    async fn cancelled_call_is_counted_as_canceled() {
        let metrics = metrics();
        let mut service = CountCalls::new(&metrics.grpc, Duration::MAX).layer(FixedResponse);
        drop(service.call(request("/etcdserverpb.KV/Put")));
        assert_eq!(line(&metrics, &handled("Canceled")), format!("{} 1", handled("Canceled")));
    }

    #[tokio::test]
    async fn request_to_an_unknown_path_is_not_counted() {
        let metrics = metrics();
        let mut service = CountCalls::new(&metrics.grpc, Duration::MAX).layer(FixedResponse);
        let response = service.call(request("/metrics")).await.expect("the service cannot fail");
        drain(response.into_body()).await;
        let sent = "etcd_network_client_grpc_sent_bytes_total";
        assert_eq!(line(&metrics, sent), format!("{sent} 0"));
    }
}
