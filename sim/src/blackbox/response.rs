//! What one response implies about the state of the database.

use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::request::{CompactRequest, LeaseGrantRequest, Request, Response};

use super::history::Call;
use crate::oracle::expect::Expected;
use crate::oracle::model::{Model, is_read_only};
use crate::oracle::{range, txn};

/// Whether a write changes only what has no revision, except for the keys that a lease revoke deletes.
pub fn is_unversioned(request: &Request) -> bool {
    matches!(request, Request::Compact(_) | Request::LeaseGrant(_) | Request::LeaseRevoke { .. })
}

/// Whether a revoke may end a lease. A refused one does not.
pub fn may_end_lease(call: &Call) -> bool {
    call.response.as_ref().is_none_or(|response| !matches!(response.result, Err(Status::LeaseNotFound)))
}

/// The log entry that a write becomes. For a grant it contains the id and the effective TTL, from the response if the
/// server chose the id. `None` if the response cannot belong to the request.
pub fn command_of(call: &Call, ttl_min_s: i64) -> Option<Request> {
    match &call.request {
        Request::LeaseGrant(grant) => {
            let ttl = grant.ttl.max(ttl_min_s);
            let id = match call.response.as_ref().map(|response| &response.result) {
                Some(Ok(Response::LeaseGrant { id, .. })) => *id,
                _ => grant.id,
            };
            let is_same_lease = grant.id == id || (grant.id == LeaseId(0) && id.0 > 0);
            is_same_lease.then_some(Request::LeaseGrant(LeaseGrantRequest { id, ttl }))
        }
        Request::Compact(compact) => {
            Some(Request::Compact(CompactRequest { revision: compact.revision, physical: false }))
        }
        other => Some(other.clone()),
    }
}

/// Whether a read was refused for a reason that does not exist. Only revisions that the member does not have are
/// refused.
pub fn is_wrong_refusal(call: &Call) -> bool {
    let names_revision = match &call.request {
        Request::Range(range) => range.revision > 0,
        Request::HashKv { revision } => *revision > 0,
        Request::Txn(txn) if is_read_only(txn) => true,
        Request::LeaseLeases
        | Request::MemberList { .. }
        | Request::AlarmList { .. }
        | Request::Status
        | Request::Hash
        | Request::Backup
        | Request::Defragment => false,
        _ => return false,
    };
    let status = call.response.as_ref().and_then(|response| response.result.as_ref().err());
    let is_about_revision = |status: &Status| matches!(status, Status::Compacted | Status::FutureRev);
    status.is_some_and(|status| !names_revision || !is_about_revision(status))
}

/// Whether the response to a read is correct for the current state of the model. The keys of a lease may be those of
/// any revision from the current one to `ceiling`, since they are collected while other clients write.
pub fn fits(model: &Model, call: &Call, ceiling: i64) -> bool {
    let Some(response) = &call.response else { return false };
    let now = model.now();
    match (&call.request, &response.result) {
        (Request::Range(request), got) => now.range(request).agrees(&call.request, got),
        (Request::Txn(request), got) => now.read_txn(request).agrees(&call.request, got),
        (Request::LeaseKeepAlive { id }, Ok(Response::LeaseKeepAlive { id: response_id, ttl, .. })) => {
            id == response_id && *ttl == now.lease(*id).unwrap_or(0)
        }
        (
            Request::LeaseTimeToLive { id, keys: keys_requested },
            Ok(Response::LeaseTimeToLive { id: response_id, ttl, granted_ttl, keys, .. }),
        ) => {
            let is_not_found = (*ttl, *granted_ttl, keys.len()) == (-1, 0, 0);
            let is_correct = match now.lease(*id) {
                None => is_not_found,
                Some(granted) => granted == *granted_ttl && (*keys_requested || keys.is_empty()),
            };
            // If nothing was written meanwhile, the keys are exact.
            let has_correct_keys =
                ceiling > now.revision() || !*keys_requested || *keys == now.keys_of_lease(*id);
            id == response_id && is_correct && has_correct_keys
        }
        _ => false,
    }
}

/// Whether the response `got` shows the store as it was at a revision.
pub fn shows(model: &Model, call: &Call, got: &Result<Response, Status>, revision: i64) -> bool {
    let (mut response, pools) = match &call.request {
        Request::Range(request) => {
            let (response, pool) = range::evaluate(&model.store, request, revision);
            (Response::Range(response), vec![pool])
        }
        Request::Txn(request) => {
            let path = txn::Path::choose(&model.store, revision, request);
            let mut pools = Vec::new();
            (Response::Txn(txn::execute_reads(&model.store, &path, revision, &mut pools)), pools)
        }
        _ => return false,
    };
    // An explicit revision may be older than the member's current one, which is in the header.
    let header = got.as_ref().ok().and_then(Response::header).copied();
    if let (Some(to), Some(header)) = (response.header_mut(), header) {
        *to = header;
    }
    Expected { result: Ok(response), pools }.agrees(&call.request, got)
}
