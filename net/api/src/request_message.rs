//! Converts core requests about keys back to generated messages.

use holdfast_core::request::{
    Compare, CompareResult, CompareTarget, CompareUnion, DeleteRangeRequest, PutRequest, RangeRequest,
    RequestOp, SortOrder, SortTarget, TxnRequest,
};

use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::compare::TargetUnion;
use crate::proto::etcdserverpb::request_op::Request as Op;

pub fn range(request: RangeRequest) -> pb::RangeRequest {
    pb::RangeRequest {
        key: request.key,
        range_end: request.range_end,
        limit: request.limit,
        revision: request.revision,
        sort_order: match request.sort_order {
            SortOrder::None => 0,
            SortOrder::Ascend => 1,
            SortOrder::Descend => 2,
            SortOrder::Unknown(number) => number,
        },
        sort_target: match request.sort_target {
            SortTarget::Key => 0,
            SortTarget::Version => 1,
            SortTarget::Create => 2,
            SortTarget::Mod => 3,
            SortTarget::Value => 4,
            SortTarget::Unknown(number) => number,
        },
        serializable: request.serializable,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    }
}

pub fn put(request: PutRequest) -> pb::PutRequest {
    pb::PutRequest {
        key: request.key,
        value: request.value,
        lease: request.lease.0,
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    }
}

pub fn delete(request: DeleteRangeRequest) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: request.key, range_end: request.range_end, prev_kv: request.prev_kv }
}

/// Converts a transaction. The recursion is as deep as it is nested.
pub fn txn(request: TxnRequest) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: request.compare.into_iter().map(compare).collect(),
        success: request.success.into_iter().map(request_op).collect(),
        failure: request.failure.into_iter().map(request_op).collect(),
    }
}

fn request_op(op: RequestOp) -> pb::RequestOp {
    let request = match op {
        RequestOp::Unset => None,
        RequestOp::Range(request) => Some(Op::RequestRange(range(request))),
        RequestOp::Put(request) => Some(Op::RequestPut(put(request))),
        RequestOp::DeleteRange(request) => Some(Op::RequestDeleteRange(delete(request))),
        RequestOp::Txn(request) => Some(Op::RequestTxn(txn(*request))),
    };
    pb::RequestOp { request }
}

fn compare(request: Compare) -> pb::Compare {
    pb::Compare {
        result: match request.result {
            CompareResult::Equal => 0,
            CompareResult::Greater => 1,
            CompareResult::Less => 2,
            CompareResult::NotEqual => 3,
            CompareResult::Unknown(number) => number,
        },
        target: match request.target {
            CompareTarget::Version => 0,
            CompareTarget::Create => 1,
            CompareTarget::Mod => 2,
            CompareTarget::Value => 3,
            CompareTarget::Lease => 4,
            CompareTarget::Unknown(number) => number,
        },
        key: request.key,
        range_end: request.range_end,
        target_union: match request.union {
            CompareUnion::Unset => None,
            CompareUnion::Version(version) => Some(TargetUnion::Version(version)),
            CompareUnion::Create(revision) => Some(TargetUnion::CreateRevision(revision)),
            CompareUnion::Mod(revision) => Some(TargetUnion::ModRevision(revision)),
            CompareUnion::Value(value) => Some(TargetUnion::Value(value)),
            CompareUnion::Lease(lease) => Some(TargetUnion::Lease(lease)),
        },
    }
}
