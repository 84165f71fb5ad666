//! The result of a request, and whether a step expects it.

use std::fmt;

use holdfast_core::request::Response;
use holdfast_core::status::Status;

use crate::step::{Expect, ExpectedResponse};

/// The result of a request, as a step sees it.
#[derive(Clone, Debug)]
pub enum RequestOutcome {
    Responded(Result<Response, Status>),
    /// The client timed out, or its connection broke.
    Unknown(String),
    /// The client could not connect.
    NoConnection,
}

impl fmt::Display for RequestOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequestOutcome::Responded(result) => write!(f, "{result:?}"),
            RequestOutcome::Unknown(why) => write!(f, "no response ({why})"),
            RequestOutcome::NoConnection => f.write_str("no connection"),
        }
    }
}

/// Refusals that leave open whether the request took effect: it may be in the log or not.
pub fn is_unknown(status: Status) -> bool {
    matches!(
        status,
        Status::Timeout
            | Status::Canceled
            | Status::TimeoutDueToLeaderFail
            | Status::TimeoutDueToConnectionLost
            | Status::TimeoutWaitAppliedIndex
            | Status::LeaderChanged
            | Status::NoLeader
            | Status::Stopped
            | Status::ProposalDropped
            | Status::Unhealthy
            | Status::ContextDeadlineExceeded
            | Status::NoSpace
    )
}

impl Expect {
    pub fn is_met_by(&self, outcome: &RequestOutcome) -> bool {
        match (self, outcome) {
            (Expect::Anything, _)
            | (Expect::Unknown, RequestOutcome::Unknown(_))
            | (Expect::NoConnection, RequestOutcome::NoConnection) => true,
            (Expect::Ok(expected), RequestOutcome::Responded(Ok(response))) => {
                let revision = response.header().map(|header| header.revision);
                expected.revision.is_none_or(|expected| revision == Some(expected))
                    && agrees(expected, response)
            }
            (Expect::Unknown, RequestOutcome::Responded(Err(status))) => is_unknown(*status),
            (Expect::Refused(expected), RequestOutcome::Responded(Err(status))) => expected == status,
            _ => false,
        }
    }
}

/// Whether a response contains the expected values.
fn agrees(expected: &ExpectedResponse, response: &Response) -> bool {
    let ExpectedResponse { value, count, succeeded, ttl, .. } = expected;
    match response {
        Response::Range(range) => {
            let first = range.kvs.first().map(|kv| &kv.value);
            value.as_ref().is_none_or(|value| first == Some(value))
                && count.is_none_or(|count| count == range.count)
        }
        Response::MemberList { members, .. }
        | Response::MemberAdd { members, .. }
        | Response::MemberRemove { members, .. }
        | Response::MemberUpdate { members, .. }
        | Response::MemberPromote { members, .. } => count.is_none_or(|count| count == members.len() as i64),
        Response::AlarmList { alarms, .. } => count.is_none_or(|count| count == alarms.len() as i64),
        Response::DeleteRange(delete) => count.is_none_or(|count| count == delete.deleted),
        Response::Txn(txn) => succeeded.is_none_or(|succeeded| succeeded == txn.succeeded),
        // This is how etcd reports that the lease is gone.
        Response::LeaseKeepAlive { ttl: 0, .. } => *ttl == Some(0),
        Response::LeaseKeepAlive { ttl: actual, .. }
        | Response::LeaseGrant { ttl: actual, .. }
        | Response::LeaseTimeToLive { ttl: actual, .. } => ttl.is_none_or(|ttl| ttl == *actual),
        _ => *expected == ExpectedResponse { revision: expected.revision, ..ExpectedResponse::default() },
    }
}
