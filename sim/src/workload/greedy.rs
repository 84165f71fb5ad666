//! The requests of the greedy client. They are recognized by their keys and lease ids, also in a recorded plan.

use std::ops::Range;

use bytes::Bytes;
use holdfast_core::base::LeaseId;
use holdfast_core::boundary::WatchCreate;
use holdfast_core::request::{
    DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, Request, RequestOp, SortOrder,
    SortTarget, TxnRequest,
};

use crate::plan::GreedPlan;
use crate::rng::Rng;

/// The start of its keys, and the end of their range.
const PREFIX: &[u8] = b"greedy/";
const PREFIX_END: &[u8] = b"greedy0";

/// The ids of its leases, and their TTL.
pub const LEASES: Range<i64> = 1_000..2_000;
pub const TTL_S: i64 = 3;

/// Bytes after which a txn of `fill` ends.
const FILL_BYTES_MAX: u64 = 64 << 10;

/// Whether a key belongs to the greedy client.
pub fn owns(key: &[u8]) -> bool {
    key.starts_with(PREFIX)
}

/// Whether a request is from the greedy client.
pub fn is_greedy(request: &Request) -> bool {
    match request {
        Request::Range(range) => owns(&range.key),
        Request::DeleteRange(delete) => owns(&delete.key),
        Request::Txn(txn) => {
            matches!(txn.success.first(), Some(RequestOp::Put(put)) if owns(&put.key))
        }
        Request::LeaseGrant(LeaseGrantRequest { id, .. }) | Request::LeaseKeepAlive { id } => {
            LEASES.contains(&id.0)
        }
        _ => false,
    }
}

/// Whether a request takes little work and memory, so that it must be served in time whatever other clients do.
pub fn is_modest(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.range_end.is_empty() && !is_greedy(request),
        Request::LeaseGrant(_) | Request::LeaseKeepAlive { .. } => !is_greedy(request),
        Request::Put(_) | Request::LeaseRevoke { .. } | Request::Status | Request::MemberList { .. } => true,
        Request::LeaseTimeToLive { keys, .. } => !keys,
        _ => false,
    }
}

fn put(number: u64, value_bytes: u64, rng: &mut Rng) -> RequestOp {
    let mut value = format!("g{:x}", rng.next()).into_bytes();
    value.resize(value.len().max(value_bytes as usize), b'.');
    let key = [PREFIX, format!("{number:04}").as_bytes()].concat();
    RequestOp::Put(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() })
}

/// The txns that write all of its keys.
pub fn fill(plan: &GreedPlan, rng: &mut Rng) -> Vec<Request> {
    let puts: Vec<RequestOp> = (0..plan.keys).map(|number| put(number, plan.value_bytes, rng)).collect();
    let chunks = puts.chunks((FILL_BYTES_MAX / plan.value_bytes).clamp(1, 128) as usize);
    chunks.map(|puts| Request::Txn(TxnRequest { success: puts.to_vec(), ..TxnRequest::default() })).collect()
}

pub fn delete_all(rng: &mut Rng) -> Request {
    Request::DeleteRange(DeleteRangeRequest {
        key: PREFIX.into(),
        range_end: PREFIX_END.into(),
        prev_kv: rng.chance(0.5),
    })
}

pub fn list(rng: &mut Rng) -> RangeRequest {
    let key = Bytes::from_static(PREFIX);
    let range_end = Bytes::from_static(PREFIX_END);
    let all = RangeRequest { key, range_end, serializable: rng.chance(0.5), ..RangeRequest::default() };
    if rng.chance(0.2) {
        RangeRequest { sort_order: SortOrder::Descend, sort_target: SortTarget::Value, limit: 10, ..all }
    } else {
        all
    }
}

/// A txn with one short put, and as many lists as it may have.
pub fn write_with_lists(rng: &mut Rng) -> Request {
    let list = RangeRequest { key: PREFIX.into(), range_end: PREFIX_END.into(), ..RangeRequest::default() };
    let lists = std::iter::repeat_n(RequestOp::Range(list), 127);
    let success = std::iter::once(put(0, 0, rng)).chain(lists).collect();
    Request::Txn(TxnRequest { success, ..TxnRequest::default() })
}

/// A watch of all its keys, or of a tenth of the first hundred.
pub fn watch(start_revision: i64, rng: &mut Rng) -> WatchCreate {
    let tenth = |digit: u64| Bytes::from([PREFIX, &[b'0', b'0', b'0' + digit as u8]].concat());
    let (key, range_end) = match rng.below(12) {
        digit @ 0..10 => (tenth(digit), tenth(digit + 1)),
        _ => (PREFIX.into(), PREFIX_END.into()),
    };
    WatchCreate { key, range_end, start_revision, prev_kv: rng.chance(0.2), ..WatchCreate::default() }
}

pub fn grant(number: u64) -> Request {
    Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(LEASES.start + number as i64), ttl: TTL_S })
}

pub fn renewal(number: u64) -> Request {
    Request::LeaseKeepAlive { id: LeaseId(LEASES.start + number as i64) }
}
