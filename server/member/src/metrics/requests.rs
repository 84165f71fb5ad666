//! Updates the metrics of requests from their responses, and those of the node from its events. The operations of
//! writes are counted when their entries are applied.

use std::time::{Duration, Instant};

use holdfast_api::clock::WallClock;
use holdfast_core::Status;
use holdfast_core::boundary::Note;
use holdfast_core::internal::txn::{is_read_only, is_serializable};
use holdfast_core::request::{AuthRequest, Request, Response, ResponseOp, TxnResponse};

use crate::logs::entries::cause;
use crate::metrics::{Metrics, Share, success};

/// Kinds of requests that have metrics of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A request that etcd writes to its log, except for a membership change.
    Proposal,
    /// A read that requires a confirmation from other members. A login begins with one.
    Read,
    Promotion,
    Defragment,
    Hash,
    HashKv,
    Other,
}

/// A linearizable read that takes longer counts as slow. etcd sends another request to the leader after this time.
/// Source: etcd 3.7.4 server/etcdserver/read/read.go (readIndexRetryTime).
pub const SLOW_READ_MIN: Duration = Duration::from_millis(500);

/// A request that has no response yet.
#[derive(Debug)]
pub struct RequestTimer {
    pub kind: RequestKind,
    /// The name of the request in etcd's metrics; empty if its duration is not measured.
    name: &'static str,
    began: Instant,
}

impl RequestKind {
    pub fn of(request: &Request) -> RequestKind {
        match request {
            Request::Range(range) if !range.serializable => RequestKind::Read,
            Request::Txn(txn) if is_read_only(txn) && is_serializable(txn) => RequestKind::Other,
            Request::Txn(txn) if is_read_only(txn) => RequestKind::Read,
            Request::MemberList { linearizable: true } | Request::Auth(AuthRequest::Authenticate { .. }) => {
                RequestKind::Read
            }
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke { .. }
            | Request::AlarmList { .. }
            | Request::AlarmSet { .. }
            | Request::Auth(_) => RequestKind::Proposal,
            Request::MemberPromote { .. } => RequestKind::Promotion,
            Request::Defragment => RequestKind::Defragment,
            Request::Hash => RequestKind::Hash,
            Request::HashKv { .. } => RequestKind::HashKv,
            _ => RequestKind::Other,
        }
    }
}

impl RequestTimer {
    pub fn begin(metrics: &Metrics, request: &Request) -> RequestTimer {
        let kind = RequestKind::of(request);
        if kind == RequestKind::Defragment {
            metrics.disk.defrags.inc();
        }
        RequestTimer { kind, name: name(request), began: Instant::now() }
    }

    /// Counts a request that has ended, and returns its duration. One whose client has given up has the refusal
    /// `ContextCanceled`.
    pub fn end(&self, metrics: &Metrics, refusal: Option<Status>) -> Duration {
        let took = self.began.elapsed();
        let is_unfinished = refusal.is_some_and(is_unfinished);
        match self.kind {
            RequestKind::Proposal if is_unfinished => metrics.raft.failed.inc(),
            RequestKind::Read => {
                if is_unfinished && refusal != Some(Status::ContextCanceled) {
                    metrics.raft.read_indexes_failed.inc();
                }
                // A login spends its time on the password.
                if took >= SLOW_READ_MIN && (is_unfinished || self.name != "Authenticate") {
                    metrics.raft.read_indexes_slow.inc();
                }
            }
            RequestKind::Defragment => {
                metrics.disk.defrags.dec();
                if refusal.is_none() {
                    metrics.disk.defrag_seconds.observe(took.as_secs_f64());
                }
            }
            RequestKind::Hash => metrics.store.hash_seconds.observe(took.as_secs_f64()),
            RequestKind::HashKv => metrics.store.hash_kv_seconds.observe(took.as_secs_f64()),
            _ => {}
        }
        if let Some(is_ok) = self.label(refusal) {
            let labels = [self.name, success(is_ok)];
            metrics.raft.request_seconds.with_label_values(&labels).observe(took.as_secs_f64());
        }
        took
    }

    /// The label `success` of the request's duration; `None` if etcd does not measure it. A proposal has succeeded if
    /// it was applied, whatever the result.
    /// Source: etcd 3.7.4 server/etcdserver/v3_server.go (processInternalRaftRequestOnce).
    fn label(&self, refusal: Option<Status>) -> Option<bool> {
        match refusal {
            _ if self.name.is_empty() => None,
            None => Some(true),
            Some(status) if is_malformed(status) || self.name == "Authenticate" => None,
            Some(_) if self.kind != RequestKind::Proposal => Some(false),
            Some(Status::InvalidAuthToken) => None,
            Some(status) => Some(!is_unfinished(status) && status != Status::RequestTooLarge),
        }
    }

    /// Counts the ranges of a read. `share`: the part of the node's time that is attributed to the request.
    pub fn count_ranges(&self, metrics: &Metrics, result: &Result<Response, Status>, share: Share) {
        let ranges = match result {
            Ok(Response::Range(_)) => {
                metrics.work.record_range(true, share);
                1
            }
            Err(Status::Compacted | Status::FutureRev) if self.name == "Range" => {
                metrics.work.record_range(false, share);
                1
            }
            Ok(Response::Txn(txn)) if self.kind != RequestKind::Proposal => ranges_of(txn),
            _ => return,
        };
        metrics.store.ranges.inc_by(ranges);
        if ranges > 1 {
            metrics.store.txns.inc();
        }
    }
}

/// Returns the name of the request in etcd's metrics.
/// Source: etcd 3.7.4 server/etcdserver/v3_server.go (getRequestType).
fn name(request: &Request) -> &'static str {
    match request {
        Request::Range(_) => "Range",
        Request::Put(_) => "Put",
        Request::DeleteRange(_) => "DeleteRange",
        Request::Txn(txn) if is_read_only(txn) => "ReadonlyTxn",
        Request::Txn(_) => "Txn",
        Request::Compact(_) => "Compaction",
        Request::LeaseGrant(_) => "LeaseGrant",
        Request::LeaseRevoke { .. } => "LeaseRevoke",
        Request::AlarmList { .. } | Request::AlarmSet { .. } => "Alarm",
        Request::Auth(request) => match request {
            AuthRequest::Authenticate { .. } => "Authenticate",
            AuthRequest::Enable => "AuthEnable",
            AuthRequest::Disable => "AuthDisable",
            AuthRequest::Status => "AuthStatus",
            AuthRequest::UserAdd { .. } => "AuthUserAdd",
            AuthRequest::UserDelete { .. } => "AuthUserDelete",
            AuthRequest::UserChangePassword { .. } => "AuthUserChangePassword",
            AuthRequest::UserGrantRole { .. } => "AuthUserGrantRole",
            AuthRequest::UserGet { .. } => "AuthUserGet",
            AuthRequest::UserRevokeRole { .. } => "AuthUserRevokeRole",
            AuthRequest::RoleAdd { .. } => "AuthRoleAdd",
            AuthRequest::RoleGrantPermission { .. } => "AuthRoleGrantPermission",
            AuthRequest::RoleGet { .. } => "AuthRoleGet",
            AuthRequest::RoleRevokePermission { .. } => "AuthRoleRevokePermission",
            AuthRequest::RoleDelete { .. } => "AuthRoleDelete",
            AuthRequest::UserList => "AuthUserList",
            AuthRequest::RoleList => "AuthRoleList",
        },
        _ => "",
    }
}

fn ranges_of(txn: &TxnResponse) -> u64 {
    let mut ranges = 0;
    let mut remaining = vec![txn];
    while let Some(txn) = remaining.pop() {
        for response in &txn.responses {
            match response {
                ResponseOp::Txn(txn) => remaining.push(txn),
                _ => ranges += 1,
            }
        }
    }
    ranges
}

/// Counts a promotion that this leader has checked.
pub fn count_promotion(metrics: &Metrics, refusal: Option<Status>) {
    match refusal {
        None => metrics.raft.promotions.inc(),
        Some(status) => metrics.raft.promotions_failed.with_label_values(&[cause(status)]).inc(),
    }
}

/// Counts an event of the node.
pub fn count_note(metrics: &Metrics, note: &Note, wall: WallClock) {
    match note {
        Note::LeaderChanged { leader: Some(_), .. } => metrics.raft.leader_changes.inc(),
        Note::LeaseExpired { .. } => metrics.store.lease_expired.inc(),
        Note::SnapshotReceiving { .. } => metrics.raft.installing.set(1),
        Note::SnapshotInstalled { .. } => metrics.raft.installing.set(0),
        Note::ClusterVersion { versions, .. } => {
            metrics.cluster_version.reset();
            metrics.cluster_version.with_label_values(&[&versions.cluster.to_string()]).set(1);
        }
        Note::Compacted { .. } => metrics.store.compacted_at.set(wall.unix_s() as i64),
        _ => {}
    }
}

/// Whether the member did not accept the request, or did not complete it while the client waited.
pub fn is_unfinished(status: Status) -> bool {
    matches!(
        status,
        Status::Timeout
            | Status::TimeoutDueToLeaderFail
            | Status::TimeoutDueToConnectionLost
            | Status::ContextCanceled
            | Status::ContextDeadlineExceeded
            | Status::DiskStalled
            | Status::LeaderChanged
            | Status::ProposalDropped
            | Status::TooManyRequests
    )
}

/// Whether etcd's gRPC services refuse the request before they pass it on.
fn is_malformed(status: Status) -> bool {
    matches!(
        status,
        Status::EmptyKey
            | Status::ValueProvided
            | Status::LeaseProvided
            | Status::TooManyOps
            | Status::DuplicateKey
            | Status::InvalidSortOption
            | Status::NotSupportedForLearner
    )
}

#[cfg(test)]
mod tests {
    use holdfast_core::request::{PutRequest, RangeRequest, TxnRequest};

    use super::*;
    use crate::metrics::MetricLabels;

    #[test]
    fn write_fails_if_it_times_out_or_its_client_gives_up() {
        let metrics = Metrics::new(MetricLabels {
            member_id: 1,
            extensive: false,
            server_version: "3.7.4",
            cluster_version: "3.7",
            features: &[],
        });
        let requests = [
            Request::Put(PutRequest::default()),
            Request::Auth(AuthRequest::Enable),
            Request::Range(RangeRequest::default()),
            Request::Txn(TxnRequest::default()),
        ];
        for request in &requests {
            for refusal in
                [None, Some(Status::EmptyKey), Some(Status::Timeout), Some(Status::ContextCanceled)]
            {
                RequestTimer::begin(&metrics, request).end(&metrics, refusal);
            }
        }
        assert_eq!((metrics.raft.failed.get(), metrics.raft.read_indexes_failed.get()), (4, 1));
    }
}
