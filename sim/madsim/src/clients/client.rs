//! A client that makes one call at a time through the generated stubs and records each in the history.

mod election;

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use holdfast_core::base::LeaseId;
use holdfast_core::request as core;
use holdfast_net::convert::{delete_range_request, put_request, range_request, txn_request};
use holdfast_net::core_response::IntoCoreResponse;
use holdfast_net::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use holdfast_net::proto::etcdserverpb::request_op::Request as Op;
use holdfast_net::proto::etcdserverpb::{self as pb, kv_client::KvClient, lease_client::LeaseClient};
use holdfast_net::proto::mvccpb;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use super::history::{CallOutcome, ClientRequest, History, Keys, ObservedKey};
use holdfast_sim::exceptions::Exception;
use holdfast_sim::rng::Rng;

/// Timeout of calls after the faults have ended.
const FINAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest pause after a call without a response.
const PAUSE_NS: u64 = 200_000_000;

/// Settings and history that all clients of one run share.
#[derive(Clone)]
pub struct Shared {
    pub history: Arc<Mutex<History>>,
    pub began: Instant,
    /// Bounds of the pause between two calls, in ns.
    pub think_ns: (u64, u64),
    pub value_bytes_max: u64,
    /// Longest time to live of a lease, in seconds.
    pub lease_s_max: u64,
    /// Timeout of calls that are not cancelled early.
    pub timeout: Duration,
}

/// A member as a client sees it.
#[derive(Clone)]
pub struct Server {
    pub url: String,
    /// Number of the current run of the member's process, unique among all members.
    pub run: Arc<AtomicUsize>,
}

impl Server {
    pub fn channel(&self) -> Channel {
        Endpoint::from_shared(self.url.clone()).expect("members have valid URLs").connect_lazy()
    }

    pub fn run_number(&self) -> usize {
        self.run.load(Ordering::Relaxed)
    }
}

impl Shared {
    /// Adds to the history, with the current time.
    pub fn record<T>(&self, note: impl FnOnce(&mut History, u64) -> T) -> T {
        let now_ns = self.now_ns();
        note(&mut self.history.lock().expect("no thread panics while it holds the lock"), now_ns)
    }

    /// Counts that a check has forgiven something, or that a fault was held back.
    pub fn excuse(&self, exception: Exception) {
        self.record(|history, _| history.excuses.count(exception));
    }

    /// Time since the beginning of the run.
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).expect("runs are short")
    }
}

pub struct Client {
    servers: Vec<Server>,
    /// Index of the server that receives the next call.
    current: usize,
    /// Whether some of its calls are cancelled early.
    cancels_early: bool,
    /// Index of the server that responded last.
    last_responder: usize,
    number: u64,
    rng: Rng,
    shared: Shared,
    channels: Vec<Channel>,
    /// Last seen mod revisions, for the compares of transactions.
    seen: BTreeMap<String, i64>,
    leases: Vec<i64>,
    written: u64,
}

/// Revision and content of a successful response.
type CallResult<T> = Option<(i64, T)>;

impl Client {
    /// Creates a client of these servers. It calls a random one first.
    pub fn new(number: u64, seed: u64, shared: Shared, servers: &[Server]) -> Client {
        let mut rng = Rng::named(seed, &format!("client {number}"));
        let current = rng.below(servers.len() as u64) as usize;
        Client {
            servers: servers.to_vec(),
            current,
            cancels_early: true,
            last_responder: current,
            number,
            rng,
            shared,
            channels: servers.iter().map(Server::channel).collect(),
            seen: BTreeMap::new(),
            leases: Vec::new(),
            written: 0,
        }
    }

    /// Makes calls while `continues` returns true.
    pub async fn run(mut self, continues: impl Fn() -> bool) {
        while continues() {
            self.think().await;
            let result = match self.rng.weighted(&[30, 8, 14, 22, 8, 6, 4, 5, 3]) {
                0 => self.put().await,
                1 => self.delete().await,
                2 => self.compare_and_put().await,
                3 => self.read(false).await,
                4 => self.read(true).await,
                5 => self.grant().await,
                6 => self.put_leased().await,
                7 => self.keep_alive().await,
                _ => self.revoke().await,
            };
            if result.is_none() {
                self.back_off().await;
            }
        }
    }

    async fn think(&mut self) {
        let (low, high) = self.shared.think_ns;
        sleep(Duration::from_nanos(self.rng.between(low, high))).await;
    }

    /// Pauses after a call without a response, and usually changes to the next server.
    async fn back_off(&mut self) {
        if self.rng.chance(0.7) {
            self.current = (self.current + 1) % self.servers.len();
        }
        sleep(Duration::from_nanos(self.rng.between(1, PAUSE_NS))).await;
    }

    /// Turns off early cancellation of calls.
    pub fn without_early_cancellation(mut self) -> Client {
        self.cancels_early = false;
        self
    }

    /// Puts a random key.
    pub async fn put_random(&mut self) -> CallResult<()> {
        self.put().await
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channels[self.current].clone())
    }

    fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channels[self.current].clone())
    }

    async fn put(&mut self) -> CallResult<()> {
        let (key, value) = (self.key(), self.value());
        let sets = BTreeMap::from([(key.clone(), Some(value.clone()))]);
        let mut kv = self.kv();
        let call = |request| async move { kv.put(request).await };
        let message = put(&key, &value, 0);
        let request = core::Request::Put(put_request(message.clone()));
        let requests = (ClientRequest::Write { sets, has_compare: false }, request);
        self.call(requests, message, call, |response| {
            (header(response.header), CallOutcome::Written { applied: true }, ())
        })
        .await
    }

    async fn delete(&mut self) -> CallResult<()> {
        let key = self.key();
        let sets = BTreeMap::from([(key.clone(), None)]);
        let mut kv = self.kv();
        let call = |request| async move { kv.delete_range(request).await };
        let message = pb::DeleteRangeRequest { key: key.into_bytes().into(), ..Default::default() };
        let request = core::Request::DeleteRange(delete_range_request(message.clone()));
        self.call((ClientRequest::Write { sets, has_compare: false }, request), message, call, |response| {
            (header(response.header), CallOutcome::Written { applied: response.deleted > 0 }, ())
        })
        .await
    }

    /// Puts two keys in one transaction if the first has its last seen mod revision, else reads it.
    async fn compare_and_put(&mut self) -> CallResult<()> {
        let (first, value) = (self.key(), self.value());
        let (second, other) = (format!("{first}-second"), self.value());
        let message = pb::TxnRequest {
            compare: vec![pb::Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Mod.into(),
                key: first.clone().into_bytes().into(),
                range_end: Bytes::new(),
                target_union: Some(TargetUnion::ModRevision(self.seen.get(&first).copied().unwrap_or(0))),
            }],
            success: [put(&first, &value, 0), put(&second, &other, 0)]
                .map(|put| pb::RequestOp { request: Some(Op::RequestPut(put)) })
                .to_vec(),
            failure: vec![pb::RequestOp { request: Some(Op::RequestRange(range_of_key(&first))) }],
        };
        let sets = BTreeMap::from([(first.clone(), Some(value)), (second, Some(other))]);
        let mut kv = self.kv();
        let call = |request| async move { kv.txn(request).await };
        let request = txn_request(message.clone()).expect("it is not nested");
        let requests = (ClientRequest::Write { sets, has_compare: true }, core::Request::Txn(request));
        let result = self
            .call(requests, message, call, |response| {
                (header(response.header), CallOutcome::Written { applied: response.succeeded }, response)
            })
            .await;
        let (revision, response) = result?;
        let found = match response.responses.into_iter().next().and_then(|response| response.response) {
            Some(pb::response_op::Response::ResponseRange(range)) => keys(range.kvs),
            _ => Keys::new(),
        };
        let seen =
            if response.succeeded { revision } else { found.get(&first).map_or(0, |seen| seen.modified) };
        self.seen.insert(first, seen);
        Some((revision, ()))
    }

    async fn read(&mut self, serializable: bool) -> CallResult<()> {
        let (from, to) = if self.rng.chance(0.5) {
            ("a".to_owned(), "z".to_owned())
        } else {
            let key = self.key();
            (key.clone(), format!("{key}\0"))
        };
        self.range(from, to, 0, serializable).await.map(|(revision, _)| (revision, ()))
    }

    /// Live keys of `from..to`, at `revision` if it is not 0.
    pub async fn range(
        &mut self,
        from: String,
        to: String,
        revision: i64,
        serializable: bool,
    ) -> CallResult<Keys> {
        let message = pb::RangeRequest {
            key: from.clone().into_bytes().into(),
            range_end: to.clone().into_bytes().into(),
            revision,
            serializable,
            ..Default::default()
        };
        let client_request = match revision {
            0 => ClientRequest::Read { from, to, serializable },
            _ => ClientRequest::ReadAt { revision },
        };
        let mut kv = self.kv();
        let call = |request| async move { kv.range(request).await };
        let result = self
            .call(
                (client_request, core::Request::Range(range_request(message.clone()))),
                message,
                call,
                |response| {
                    let keys = keys(response.kvs);
                    (header(response.header), CallOutcome::Read(keys.clone()), keys)
                },
            )
            .await;
        if let Some((_, keys)) = &result {
            self.seen.extend(keys.iter().map(|(key, seen)| (key.clone(), seen.modified)));
        }
        result
    }

    async fn grant(&mut self) -> CallResult<()> {
        let ttl = self.rng.between(1, self.shared.lease_s_max) as i64;
        let (revision, lease) = self.grant_for(ttl).await?;
        self.leases.push(lease);
        self.put_leased().await;
        Some((revision, ()))
    }

    /// Returns the id of the lease.
    async fn grant_for(&mut self, ttl: i64) -> CallResult<i64> {
        let message = pb::LeaseGrantRequest { ttl, id: 0 };
        let mut client = self.lease();
        let call = |request| async move { client.lease_grant(request).await };
        let request = core::Request::LeaseGrant(core::LeaseGrantRequest { id: LeaseId(0), ttl: message.ttl });
        self.call((ClientRequest::Renew { is_grant: true }, request), message, call, |response| {
            let outcome = CallOutcome::Renewed { lease: response.id, ttl_s: response.ttl };
            (header(response.header), outcome, response.id)
        })
        .await
    }

    /// Puts a key that is attached to the newest lease.
    async fn put_leased(&mut self) -> CallResult<()> {
        let (revision, _) = self.put_new_key(*self.leases.last()?).await?;
        Some((revision, ()))
    }

    /// Creates a key that is attached to a lease, and returns it.
    async fn put_new_key(&mut self, lease: i64) -> CallResult<String> {
        let value = self.value();
        let key = format!("leased-{value}");
        let sets = BTreeMap::from([(key.clone(), Some(value.clone()))]);
        let mut kv = self.kv();
        let call = |request| async move { kv.put(request).await };
        let message = put(&key, &value, lease);
        let request = core::Request::Put(put_request(message.clone()));
        let requests = (ClientRequest::Write { sets, has_compare: false }, request);
        self.call(requests, message, call, |response| {
            (header(response.header), CallOutcome::Written { applied: true }, key)
        })
        .await
    }

    async fn keep_alive(&mut self) -> CallResult<()> {
        let lease = *self.leases.last()?;
        let mut client = self.lease();
        let call = |request: Request<pb::LeaseKeepAliveRequest>| async move {
            // The request stream must stay open while the response is awaited.
            let requests = stream::once(ready(request.into_inner())).chain(stream::pending());
            let mut responses = client.lease_keep_alive(requests).await?.into_inner();
            let response = responses.message().await?;
            response.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended"))
        };
        let request = core::Request::LeaseKeepAlive { id: LeaseId(lease) };
        self.call(
            (ClientRequest::Renew { is_grant: false }, request),
            pb::LeaseKeepAliveRequest { id: lease },
            call,
            |response| {
                (
                    header(response.header),
                    CallOutcome::Renewed { lease: response.id, ttl_s: response.ttl },
                    (),
                )
            },
        )
        .await
    }

    async fn revoke(&mut self) -> CallResult<()> {
        let id = self.leases.pop()?;
        self.revoke_lease(id).await
    }

    async fn revoke_lease(&mut self, id: i64) -> CallResult<()> {
        let mut client = self.lease();
        let call = |request| async move { client.lease_revoke(request).await };
        let request = core::Request::LeaseRevoke { id: LeaseId(id) };
        self.call(
            (ClientRequest::Revoke { lease: id }, request),
            pb::LeaseRevokeRequest { id },
            call,
            |response| (header(response.header), CallOutcome::Revoked, ()),
        )
        .await
    }

    /// Makes one call and records it. Some calls are cancelled early, either by dropping them or by a deadline that is
    /// sent to the server.
    async fn call<M, R, T, F>(
        &mut self,
        (client_request, core_request): (ClientRequest, core::Request),
        message: M,
        call: impl FnOnce(Request<M>) -> F,
        read: impl FnOnce(R) -> (i64, CallOutcome, T),
    ) -> CallResult<T>
    where
        R: IntoCoreResponse,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let mut request = Request::new(message);
        let may_cancel = self.cancels_early && !matches!(client_request, ClientRequest::ReadAt { .. });
        let default_timeout = if self.cancels_early { self.shared.timeout } else { FINAL_TIMEOUT };
        let mut call_timeout = default_timeout;
        let short_timeout = Duration::from_nanos(self.rng.log_between(10_000, 50_000_000));
        match self.rng.weighted(&[8, 1, 1]) {
            1 if may_cancel => call_timeout = short_timeout,
            2 if may_cancel => request.set_timeout(short_timeout),
            _ => {}
        }
        let id =
            self.record(|history, now_ns| history.begin(self.number, now_ns, client_request, core_request));
        let run = self.run_number();
        let result = timeout(call_timeout, call(request)).await;
        let has_failed_over = result.as_ref().is_ok_and(Result::is_ok) && self.last_responder != self.current;
        if has_failed_over {
            self.last_responder = self.current;
        }
        self.record(|history, now_ns| match result {
            Ok(Ok(response)) => {
                let response = response.into_inner();
                let same_run = Some(run).filter(|run| *run == self.run_number());
                history.record_response(id, now_ns, response.response(), same_run);
                history.leader_terms.insert(response.term());
                if has_failed_over {
                    history.mark("failovers");
                }
                let (revision, outcome, content) = read(response);
                history.succeeded(id, now_ns, revision, outcome);
                Some((revision, content))
            }
            Ok(Err(status)) => {
                history.failed(id, now_ns, &format!("{:?} {}", status.code(), status.message()));
                if matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) {
                    history.mark("deadlines");
                }
                if status.message().starts_with(holdfast_core::Status::Timeout.text()) {
                    history.mark("server_timeouts");
                }
                None
            }
            Err(_) => {
                history.failed(id, now_ns, "timed out");
                history.mark(if call_timeout == default_timeout { "timed_out" } else { "cancelled" });
                None
            }
        })
    }

    fn record<T>(&self, note: impl FnOnce(&mut History, u64) -> T) -> T {
        self.shared.record(note)
    }

    /// Number of the process run that is called now.
    fn run_number(&self) -> usize {
        self.servers[self.current].run_number()
    }

    fn key(&mut self) -> String {
        format!("key{}", self.rng.below(6))
    }

    /// A value that no other write has.
    fn value(&mut self) -> String {
        self.written += 1;
        let padding = self.rng.log_between(1, self.shared.value_bytes_max) as usize;
        format!("{}.{}{}", self.number, self.written, "-".repeat(padding))
    }
}

fn put(key: &str, value: &str, lease: i64) -> pb::PutRequest {
    let (key, value) = (key.to_owned().into_bytes().into(), value.to_owned().into_bytes().into());
    pb::PutRequest { key, value, lease, ..Default::default() }
}

fn range_of_key(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into_bytes().into(), ..Default::default() }
}

fn header(header: Option<pb::ResponseHeader>) -> i64 {
    header.expect("every response has a header").revision
}

fn keys(kvs: Vec<mvccpb::KeyValue>) -> Keys {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("clients write only text");
    let seen = |kv: &mvccpb::KeyValue| ObservedKey {
        value: text(&kv.value),
        create: kv.create_revision,
        modified: kv.mod_revision,
        version: kv.version,
        lease: kv.lease.0,
    };
    kvs.iter().map(|kv| (text(&kv.key), seen(kv))).collect()
}
