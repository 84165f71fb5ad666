//! The spans of the requests that a traced call sends to the node, with the names and attributes of etcd.
//!
//! Source: etcd 3.7.4 server/etcdserver/v3_server.go, tracing.go, api/v3rpc/watch.go.

use bytes::Bytes;
use holdfast_core::boundary::WatchCreate;
use holdfast_core::internal::txn::is_read_only;
use holdfast_core::request::{Request, RequestOp, TxnRequest};

use super::{CURRENT_PARENT, Parent, Span};

/// Stands for the lease of a transaction without a put.
const NO_PUT: i64 = -1;

/// `None`: the call is not traced, or etcd has no span for the request.
pub fn begin(request: &Request) -> Option<Box<Span>> {
    CURRENT_PARENT.with_borrow(|parent| span_of(parent.as_ref()?, request).map(Box::new))
}

/// Exports the creation of a watcher. A span for its whole life would take memory that no budget counts.
pub fn record_watch(create: &WatchCreate) {
    let Some(span) = CURRENT_PARENT.with_borrow(|parent| Some(Span::begin(parent.as_ref()?, "watch"))) else {
        return;
    };
    span.with("key", &create.key)
        .with("range_end", &create.range_end)
        .with("start_rev", create.start_revision)
        .with("progress_notify", create.progress_notify)
        .with("prev_kv", create.prev_kv)
        .with("fragment", create.fragment);
}

fn span_of(parent: &Parent, request: &Request) -> Option<Span> {
    let span = |name| Span::begin(parent, name);
    Some(match request {
        Request::Range(range) => span(if parent.is_range_stream { "range_streaming" } else { "range" })
            .with("range_begin", &range.key)
            .with("range_end", &range.range_end)
            .with("rev", range.revision)
            .with("limit", range.limit)
            .with("count_only", range.count_only)
            .with("keys_only", range.keys_only),
        Request::Put(put) => span("put").with("key", &put.key),
        Request::DeleteRange(delete) => {
            span("delete_range").with("range_begin", &delete.key).with("range_end", &delete.range_end)
        }
        Request::Txn(txn) => describe_txn(span("txn"), txn),
        Request::Compact(compact) => {
            span("compact").with("is_physical", compact.physical).with("rev", compact.revision)
        }
        Request::LeaseGrant(grant) => span("lease_grant").with("id", grant.id.0).with("ttl", grant.ttl),
        Request::LeaseRevoke { id } => span("lease_revoke").with("id", id.0),
        Request::LeaseKeepAlive { id } => span("lease_renew").with("id", id.0),
        _ => return None,
    })
}

fn describe_txn(span: Span, txn: &TxnRequest) -> Span {
    let no_key = Bytes::new();
    let first_key = txn.success.iter().find_map(|op| match op {
        RequestOp::Put(put) => Some(&put.key),
        RequestOp::Range(range) => Some(&range.key),
        RequestOp::DeleteRange(delete) => Some(&delete.key),
        RequestOp::Txn(_) | RequestOp::Unset => None,
    });
    let first_type = txn.success.iter().find_map(|op| match op {
        RequestOp::Put(_) => Some("put"),
        RequestOp::Range(_) => Some("range"),
        RequestOp::DeleteRange(_) => Some("delete_range"),
        RequestOp::Txn(_) => Some("txn"),
        RequestOp::Unset => None,
    });
    let first_lease = txn.success.iter().find_map(|op| match op {
        RequestOp::Put(put) => Some(put.lease.0),
        _ => None,
    });

    span.with("compare_first_key", txn.compare.first().map_or(&no_key, |compare| &compare.key))
        .with("success_first_key", first_key.unwrap_or(&no_key))
        .with("success_first_type", first_type.unwrap_or_default())
        .with("success_first_lease", first_lease.unwrap_or(NO_PUT))
        .with("compare_len", txn.compare.len() as i64)
        .with("success_len", txn.success.len() as i64)
        .with("failure_len", txn.failure.len() as i64)
        .with("read_only", is_read_only(txn))
}
