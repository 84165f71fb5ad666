//! Converts generated responses back to the core's types, so that tests can compare what clients received with a model.
//!
//! Member ids and terms are omitted, because the model cannot predict them.

use std::sync::Arc;

use holdfast_core::base::{self, LeaseId, MemberId, WatchId};
use holdfast_core::boundary::WatchResponse;
use holdfast_core::request as core;

use crate::proto::etcdserverpb as pb;
use crate::wire;

/// A generated response that can be converted to a response of the core.
pub trait IntoCoreResponse {
    fn response(&self) -> core::Response;

    /// The term in the response header: the term of the last entry that the responding member had applied.
    fn term(&self) -> u64;
}

/// Converts a response of a watch stream, except for the reason why a watch was canceled.
pub fn watch_response(response: &pb::WatchResponse) -> WatchResponse {
    WatchResponse {
        revision: header(&response.header).revision,
        raft_term: 0,
        watch_id: WatchId(response.watch_id),
        created: response.created,
        canceled: response.canceled,
        compact_revision: response.compact_revision,
        cancel_reason: "",
        fragment: response.fragment,
        events: Arc::new(response.events.to_vec()),
    }
}

fn header(header: &Option<pb::ResponseHeader>) -> core::Header {
    core::Header { revision: header.as_ref().map_or(0, |header| header.revision), raft_term: 0 }
}

fn kvs(kvs: &[wire::KeyValue]) -> Vec<base::KeyValue> {
    kvs.iter().map(|kv| kv.0.clone()).collect()
}

fn range(range: &pb::RangeResponse) -> core::RangeResponse {
    let pb::RangeResponse { more, count, .. } = *range;
    core::RangeResponse { header: header(&range.header), kvs: kvs(&range.kvs), more, count }
}

fn put(put: &pb::PutResponse) -> core::PutResponse {
    core::PutResponse { header: header(&put.header), prev_kv: put.prev_kv.as_ref().map(|kv| kv.0.clone()) }
}

fn delete(delete: &pb::DeleteRangeResponse) -> core::DeleteRangeResponse {
    let prev_kvs = kvs(&delete.prev_kvs);
    core::DeleteRangeResponse { header: header(&delete.header), deleted: delete.deleted, prev_kvs }
}

/// Recursion is bounded by the decoder, which limits nested messages.
fn txn(txn: &pb::TxnResponse) -> core::TxnResponse {
    let responses = txn.responses.iter().filter_map(response_op).collect();
    core::TxnResponse { header: header(&txn.header), succeeded: txn.succeeded, responses }
}

fn response_op(op: &pb::ResponseOp) -> Option<core::ResponseOp> {
    use pb::response_op::Response;
    Some(match op.response.as_ref()? {
        Response::ResponseRange(response) => core::ResponseOp::Range(range(response)),
        Response::ResponsePut(response) => core::ResponseOp::Put(put(response)),
        Response::ResponseDeleteRange(response) => core::ResponseOp::DeleteRange(delete(response)),
        Response::ResponseTxn(response) => core::ResponseOp::Txn(txn(response)),
    })
}

fn member(member: &pb::Member) -> core::Member {
    core::Member {
        id: MemberId(member.id),
        name: member.name.clone(),
        peer_urls: member.peer_ur_ls.clone(),
        client_urls: member.client_ur_ls.clone(),
        is_learner: member.is_learner,
    }
}

fn members(members: &[pb::Member]) -> Vec<core::Member> {
    members.iter().map(member).collect()
}

/// Implements `IntoCoreResponse` for each message type after `in`. In the expression after `is`, the message has the
/// name before `in`.
macro_rules! into_core_response {
    ($($message:ident in $type:ident is $response:expr;)*) => {
        $(impl IntoCoreResponse for pb::$type {
            fn response(&self) -> core::Response {
                let $message = self;
                $response
            }

            fn term(&self) -> u64 {
                self.header.as_ref().map_or(0, |header| header.raft_term)
            }
        })*
    };
}

into_core_response! {
    a in RangeResponse is core::Response::Range(range(a));
    a in PutResponse is core::Response::Put(put(a));
    a in DeleteRangeResponse is core::Response::DeleteRange(delete(a));
    a in TxnResponse is core::Response::Txn(txn(a));
    a in LeaseGrantResponse is
        core::Response::LeaseGrant { header: header(&a.header), id: LeaseId(a.id), ttl: a.ttl };
    a in LeaseKeepAliveResponse is
        core::Response::LeaseKeepAlive { header: header(&a.header), id: LeaseId(a.id), ttl: a.ttl };
    a in LeaseRevokeResponse is core::Response::LeaseRevoke { header: header(&a.header) };
    a in CompactionResponse is core::Response::Compact { header: header(&a.header) };
    a in LeaseTimeToLiveResponse is core::Response::LeaseTimeToLive {
        header: header(&a.header),
        id: LeaseId(a.id),
        ttl: a.ttl,
        granted_ttl: a.granted_ttl,
        keys: a.keys.clone(),
    };
    a in MemberListResponse is
        core::Response::MemberList { header: header(&a.header), members: members(&a.members) };
    a in MemberAddResponse is core::Response::MemberAdd {
        header: header(&a.header),
        member: Box::new(a.member.as_ref().map(member).unwrap_or_default()),
        members: members(&a.members),
    };
    a in HashKvResponse is core::Response::HashKv {
        header: header(&a.header),
        hash: a.hash,
        compact_revision: a.compact_revision,
        hash_revision: a.hash_revision,
    };
    a in AlarmResponse is core::Response::AlarmList {
        header: header(&a.header),
        alarms: a.alarms
            .iter()
            .filter_map(|m| Some((MemberId(m.member_id), core::Alarm::from_number(m.alarm)?)))
            .collect(),
    };
    a in MemberRemoveResponse is
        core::Response::MemberRemove { header: header(&a.header), members: members(&a.members) };
    a in MemberPromoteResponse is
        core::Response::MemberPromote { header: header(&a.header), members: members(&a.members) };
}
