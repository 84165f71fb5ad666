//! Elections among clients. Each candidate has a key whose prefix is the name of the election. The candidate with the
//! oldest key is the leader.
//!
//! As in etcd, the keys of the election `a/b` also have the prefix of the election `a`, so its candidates take part in
//! both.
//!
//! Source: etcd 3.7.4 `client/v3/concurrency/election.go`.

use std::collections::VecDeque;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::{Stream, stream};
use holdfast_api::convert;
use holdfast_api::proto::v3electionpb as pb;
use holdfast_api::wire;
use holdfast_core::base::{KeyValue, LeaseId};
use holdfast_core::boundary::EventKind;
use holdfast_core::request as core;
use tonic::{Request, Response, Status};

use super::call_options::{CallOptions, LimitedStream};
use super::session::{CallerSession, Prefix, SingleWatch, first_kv, get, is_created_at, put};
use crate::core_handle::CoreHandle;

const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";
const NO_LEADER_KEY: &str = "\"leader\" field must be provided";

/// Implements the gRPC service `v3electionpb.Election`.
#[derive(Clone, Debug)]
pub struct ElectionService {
    core_handle: CoreHandle,
}

/// The leaders that an observer receives, each with its value.
pub type Leaders = Pin<Box<dyn Stream<Item = Result<pb::LeaderResponse, Status>> + Send>>;

impl ElectionService {
    pub fn new(core_handle: CoreHandle) -> ElectionService {
        ElectionService { core_handle }
    }

    /// Checks the metadata of a call and creates its session.
    async fn open<T>(&self, request: Request<T>) -> Result<(CallOptions, CallerSession, T), Status> {
        let (metadata, extensions, message) = request.into_parts();
        let options = CallOptions::check(&self.core_handle, &metadata).await?;
        Ok((options, CallerSession::new(&self.core_handle, &metadata, &extensions), message))
    }
}

#[tonic::async_trait]
impl pb::election_server::Election for ElectionService {
    type ObserveStream = LimitedStream<Leaders>;

    async fn campaign(
        &self,
        request: Request<pb::CampaignRequest>,
    ) -> Result<Response<pb::CampaignResponse>, Status> {
        let (options, session, message) = self.open(request).await?;
        Ok(Response::new(options.run_call(&self.core_handle, campaign(&session, message)).await?))
    }

    async fn proclaim(
        &self,
        request: Request<pb::ProclaimRequest>,
    ) -> Result<Response<pb::ProclaimResponse>, Status> {
        let (options, session, message) = self.open(request).await?;
        let leader = message.leader.ok_or_else(|| Status::unknown(NO_LEADER_KEY))?;
        let call = async {
            let lease = session.lease(leader.lease).await?;
            proclaim(&session, (&leader.key, leader.rev), message.value, lease).await
        };
        let header = options.run_call(&self.core_handle, call).await?;
        let header = Some(convert::header(self.core_handle.identity(), header));
        Ok(Response::new(pb::ProclaimResponse { header }))
    }

    async fn leader(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<pb::LeaderResponse>, Status> {
        let (options, session, message) = self.open(request).await?;
        let first = Prefix::of(&message.name).first_created();
        let range = options.run_call(&self.core_handle, session.range(first)).await?;
        let header = range.header;
        let kv = range.kvs.into_iter().next().ok_or_else(|| Status::unknown(NO_LEADER))?;
        Ok(Response::new(describe(&self.core_handle, header, kv)))
    }

    async fn observe(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let (options, session, message) = self.open(request).await?;
        let prefix = Prefix::of(&message.name);
        let observer = Observer { session, prefix, watch: None, unsent: VecDeque::new() };
        // An error ends the stream without a status of its own, as in etcd.
        let leaders: Leaders = Box::pin(stream::unfold(observer, |mut observer| async move {
            let leader = observer.next().await.ok()?;
            Some((Ok(leader), observer))
        }));
        Ok(Response::new(options.limit_endless(&self.core_handle, leaders)))
    }

    async fn resign(
        &self,
        request: Request<pb::ResignRequest>,
    ) -> Result<Response<pb::ResignResponse>, Status> {
        let (options, session, message) = self.open(request).await?;
        let leader = message.leader.ok_or_else(|| Status::unknown(NO_LEADER_KEY))?;
        let call = session.txn(resignation(&leader.key, leader.rev));
        let resigned = options.run_call(&self.core_handle, call).await?;
        let header = Some(convert::header(self.core_handle.identity(), resigned.header));
        Ok(Response::new(pb::ResignResponse { header }))
    }
}

fn describe(core_handle: &CoreHandle, header: core::Header, kv: KeyValue) -> pb::LeaderResponse {
    pb::LeaderResponse {
        header: Some(convert::header(core_handle.identity(), header)),
        kv: Some(wire::KeyValue(kv)),
    }
}

/// Adds a candidate and waits until it is elected. If the caller disconnects before that, the key is deleted.
async fn campaign(
    session: &CallerSession,
    message: pb::CampaignRequest,
) -> Result<pb::CampaignResponse, Status> {
    let lease = session.lease(message.lease).await?;
    let prefix = Prefix::of(&message.name);
    let key = prefix.key(lease);
    let registered = session
        .txn(core::TxnRequest {
            compare: vec![is_created_at(&key, 0)],
            success: vec![put(&key, message.value.clone(), lease)],
            failure: vec![core::RequestOp::Range(get(&key))],
        })
        .await?;
    let existing = first_kv(&registered, 0);
    let created = existing.map_or(registered.header.revision, |kv| kv.create_revision);
    let candidacy = session.send_on_drop(core::Request::Txn(resignation(&key, created)));
    if existing.is_some_and(|kv| kv.value != message.value) {
        proclaim(session, (&key, created), message.value, lease).await?;
    }
    if let Err(status) = session.wait_for_earlier(&prefix, created - 1).await {
        // The key is deleted only if the caller disconnects. After an error it remains.
        candidacy.disarm();
        return Err(status);
    }
    // The lease may have expired while the candidate was waiting. etcd does not check that.
    let own = session.range(get(&key)).await;
    candidacy.disarm();
    if own?.kvs.first().is_none_or(|kv| kv.create_revision != created) {
        return Err(Status::unknown(NOT_LEADER));
    }
    let leader = pb::LeaderKey { name: message.name, key, rev: created, lease: lease.0 };
    let header = Some(convert::header(session.core_handle.identity(), registered.header));
    Ok(pb::CampaignResponse { header, leader: Some(leader) })
}

/// Sets the value of a leader, if the leader's key still has the create revision `created`.
async fn proclaim(
    session: &CallerSession,
    (key, created): (&Bytes, i64),
    value: Bytes,
    lease: LeaseId,
) -> Result<core::Header, Status> {
    let response = session
        .txn(core::TxnRequest {
            compare: vec![is_created_at(key, created)],
            success: vec![put(key, value, lease)],
            failure: Vec::new(),
        })
        .await?;
    if response.succeeded { Ok(response.header) } else { Err(Status::unknown(NOT_LEADER)) }
}

/// The transaction that deletes the key of a candidate, unless the key has been deleted and created again.
fn resignation(key: &Bytes, created: i64) -> core::TxnRequest {
    let delete = core::DeleteRangeRequest { key: key.clone(), ..core::DeleteRangeRequest::default() };
    core::TxnRequest {
        compare: vec![is_created_at(key, created)],
        success: vec![core::RequestOp::DeleteRange(delete)],
        failure: Vec::new(),
    }
}

/// Follows the leaders of an election.
struct Observer {
    session: CallerSession,
    prefix: Prefix,
    /// A watch of the key of the last leader that was sent. `None`: the current leader is unknown.
    watch: Option<SingleWatch>,
    unsent: VecDeque<pb::LeaderResponse>,
}

impl Observer {
    async fn next(&mut self) -> Result<pb::LeaderResponse, Status> {
        loop {
            if let Some(leader) = self.unsent.pop_front() {
                return Ok(leader);
            }
            let Some(watch) = &mut self.watch else { return self.find().await };
            let response = watch.next().await?;
            let header = core::Header { revision: response.revision, raft_term: response.raft_term };
            for event in response.events.iter() {
                if event.kind == EventKind::Delete {
                    self.watch = None;
                    break;
                }
                self.unsent.push_back(describe(&self.session.core_handle, header, event.kv.clone()));
            }
        }
    }

    /// Returns the current leader, or waits for the first one, and then watches its key.
    async fn find(&mut self) -> Result<pb::LeaderResponse, Status> {
        let range = self.session.range(self.prefix.first_created()).await?;
        let mut header = range.header;
        let kv = match range.kvs.into_iter().next() {
            Some(kv) => kv,
            None => {
                let (start, end) = (self.prefix.start(), self.prefix.end());
                let mut watch = self.session.watch(start, end, header.revision)?;
                loop {
                    let response = watch.next().await?;
                    let put = response.events.iter().find(|event| event.kind == EventKind::Put);
                    if let Some(event) = put {
                        // The response may contain later changes of the key, so the watch starts after this one.
                        header =
                            core::Header { revision: event.kv.mod_revision, raft_term: response.raft_term };
                        break event.kv.clone();
                    }
                }
            }
        };
        let key = Bytes::copy_from_slice(&kv.key);
        self.watch = Some(self.session.watch(key, Bytes::new(), header.revision + 1)?);
        Ok(describe(&self.session.core_handle, header, kv))
    }
}
