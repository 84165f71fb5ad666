//! A client of the election service. That service sends requests to the node on behalf of its callers, by another way
//! than the services of keys and leases. The history contains the transaction that each call stands for.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::request as core;
use holdfast_net::convert::txn_request;
use holdfast_net::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use holdfast_net::proto::etcdserverpb::{self as pb, request_op, response_op};
use holdfast_net::proto::v3electionpb::election_client::ElectionClient;
use holdfast_net::proto::v3electionpb::{LeaderKey, ProclaimRequest};
use tonic::Response;

use super::{CallResult, Client, header, put};
use crate::clients::history::{CallOutcome, ClientRequest};

/// Longer than a run, so that a leader stays one through any fault.
const TTL_S: i64 = 3600;

/// Attempts to revoke the lease. Some of the servers may have left the cluster.
const RESIGN_ATTEMPTS: usize = 40;

impl Client {
    /// Becomes the leader of an election of its own, and proclaims values while `continues` returns true. Returns the
    /// client, which must `resign` after the faults.
    pub async fn proclaim_while(mut self, continues: impl Fn() -> bool) -> Client {
        let mut leader = None;
        while continues() {
            self.think().await;
            let has_response = match (self.leases.last().copied(), &leader) {
                (None, _) => self.grant_for(TTL_S).await.map(|(_, lease)| self.leases.push(lease)),
                (Some(lease), None) => self.put_new_key(lease).await.map(|(rev, key)| {
                    leader = Some(LeaderKey { name: Bytes::new(), key: key.into(), rev, lease });
                }),
                (Some(_), Some(leader)) => self.proclaim(leader.clone()).await.map(drop),
            };
            if has_response.is_none() {
                self.back_off().await;
            }
        }
        self
    }

    /// Revokes the lease of `proclaim_while`. If that fails, the checks of the history find its keys.
    pub async fn resign(mut self) {
        let Some(lease) = self.leases.pop() else { return };
        self.cancels_early = false;
        for _ in 0..RESIGN_ATTEMPTS {
            if self.revoke_lease(lease).await.is_some() {
                return;
            }
            self.back_off().await;
        }
    }

    async fn proclaim(&mut self, leader: LeaderKey) -> CallResult<()> {
        let key = String::from_utf8(leader.key.to_vec()).expect("clients write only text");
        let value = self.value();
        let txn = pb::TxnRequest {
            compare: vec![pb::Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Create.into(),
                key: leader.key.clone(),
                range_end: Bytes::new(),
                target_union: Some(TargetUnion::CreateRevision(leader.rev)),
            }],
            success: vec![pb::RequestOp {
                request: Some(request_op::Request::RequestPut(put(&key, &value, leader.lease))),
            }],
            failure: Vec::new(),
        };
        let txn = core::Request::Txn(txn_request(txn).expect("it is not nested"));
        let message = ProclaimRequest { leader: Some(leader), value: value.clone().into() };
        let write = ClientRequest::Write { sets: BTreeMap::from([(key, Some(value))]), has_compare: true };
        let mut client = ElectionClient::new(self.channels[self.current].clone());
        let call = |request| async move {
            let header = client.proclaim(request).await?.into_inner().header;
            let put = response_op::Response::ResponsePut(pb::PutResponse { header, prev_kv: None });
            let responses = vec![pb::ResponseOp { response: Some(put) }];
            Ok(Response::new(pb::TxnResponse { header, succeeded: true, responses }))
        };
        let read = |txn: pb::TxnResponse| (header(txn.header), CallOutcome::Written { applied: true }, ());
        let result = self.call((write, txn), message, call, read).await?;
        self.record(|history, _| history.mark("proclamations"));
        Some(result)
    }
}
