//! The requests of clients, on their way to the services: they are counted, held while time is turned, and their
//! replies can be lost.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use holdfast_api::tls::Remote;
use holdfast_core::request::Request;
use holdfast_net::listen::{Incoming, is_grpc};
use holdfast_net::service::Gate;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tower_service::Service;

use super::client_port::PortCommand;
use super::holders::Connections;

/// Methods that change data, over gRPC and through the JSON gateway.
const WRITES: [&str; 12] = [
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.KV/Compact",
    "/etcdserverpb.Lease/LeaseGrant",
    "/etcdserverpb.Lease/LeaseRevoke",
    "/v3/kv/put",
    "/v3/kv/deleterange",
    "/v3/kv/txn",
    "/v3/kv/compaction",
    "/v3/lease/grant",
    "/v3/lease/revoke",
];

/// Whether a request is one of those in `WRITES`.
pub fn is_write(request: &Request) -> bool {
    matches!(
        request,
        Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke { .. }
    )
}

/// Services whose calls wait for other clients, for instance until a lock is free. Their steps pass the gate one by
/// one.
const WAITING: [&str; 4] = ["/v3lockpb.", "/v3electionpb.", "/v3/lock/", "/v3/election/"];

/// How often each method was called, by method and error; the error is empty for successful calls.
pub type Counts = BTreeMap<(String, String), u64>;

/// The requests of all clients of a lab.
#[derive(Debug, Default)]
pub struct Requests {
    pub gate: Arc<Gate>,
    /// The number of writes whose replies will be lost.
    replies_to_lose: AtomicU64,
    counts: Mutex<Counts>,
}

impl Requests {
    /// Holds new requests, and waits at most `limit` for those in flight.
    pub async fn hold(&self, limit: Duration) {
        self.gate.set_closed(true);
        let deadline = Instant::now() + limit;
        while self.gate.has_requests_in_flight() && Instant::now() < deadline {
            sleep(Duration::from_millis(1)).await;
        }
    }

    pub fn release(&self) {
        self.gate.set_closed(false);
    }

    /// Sets for how many writes the client receives no reply.
    pub fn lose_replies(&self, count: u64) {
        self.replies_to_lose.store(count, Ordering::SeqCst);
    }

    /// Returns the counts since the last call.
    pub fn take_counts(&self) -> Counts {
        std::mem::take(&mut *self.counts.lock().expect("no thread panics while it holds the lock"))
    }

    /// Returns the counts since the last call of `take_counts`.
    pub fn counts(&self) -> Counts {
        self.counts.lock().expect("no thread panics while it holds the lock").clone()
    }

    fn count(&self, path: &str, error: String) {
        let mut counts = self.counts.lock().expect("no thread panics while it holds the lock");
        *counts.entry((path.to_owned(), error)).or_default() += 1;
    }

    /// Whether the reply to the write that has just happened is lost.
    pub fn take_lost_reply(&self) -> bool {
        let take_one = |left: u64| left.checked_sub(1);
        self.replies_to_lose.fetch_update(Ordering::SeqCst, Ordering::SeqCst, take_one).is_ok()
    }
}

/// The services of one member, behind `Requests`.
#[derive(Clone)]
pub struct Observed<S> {
    pub services: S,
    pub requests: Arc<Requests>,
    pub connections: Arc<Connections>,
    pub port: mpsc::UnboundedSender<PortCommand>,
}

impl<S, B> Service<http::Request<Incoming>> for Observed<S>
where
    S: Service<http::Request<Incoming>, Response = http::Response<B>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send + 'static,
    B: Send + 'static,
{
    type Response = http::Response<B>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<http::Response<B>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Incoming>) -> Self::Future {
        let Observed { mut services, requests, connections, port } = self.clone();
        if is_grpc(&request)
            && let Some(Remote::Tcp(address)) = request.extensions().get()
        {
            connections.add(*address);
        }
        let path = request.uri().path().to_owned();
        Box::pin(async move {
            let in_flight = if WAITING.iter().any(|service| path.starts_with(service)) {
                None
            } else {
                Some(requests.gate.pass().await)
            };
            let Ok(response) = services.call(request).await;
            drop(in_flight);
            // A call that fails has its status in the headers.
            let status = Status::from_header_map(response.headers());
            let error = status.filter(|status| status.code() != tonic::Code::Ok);
            let error = match error {
                Some(status) => status.message().to_owned(),
                None if response.status().is_success() => String::new(),
                None => response.status().to_string(),
            };
            if error.is_empty() && WRITES.contains(&&*path) && requests.take_lost_reply() {
                requests.count(&path, "the reply was lost".to_owned());
                // If the port is closed, so is this connection.
                port.send(PortCommand::CloseConnections).ok();
                return pending().await;
            }
            requests.count(&path, error);
            Ok(response)
        })
    }
}
