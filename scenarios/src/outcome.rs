//! The result of a request, and whether a step expects it.

use std::fmt;

use holdfast_core::Status;
use holdfast_core::request::Response;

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
            RequestOutcome::Responded(Ok(response)) => {
                write!(f, "{{ {} }}", compared_fields(response).join(", "))
            }
            RequestOutcome::Responded(Err(status)) => write!(f, "\"{status:?}\""),
            RequestOutcome::Unknown(why) => write!(f, "no response ({why})"),
            RequestOutcome::NoConnection => f.write_str("no connection"),
        }
    }
}

/// A response in the words of `expect`.
fn compared_fields(response: &Response) -> Vec<String> {
    let mut fields = Vec::new();
    match response {
        Response::Range(range) => {
            fields.extend(range.kvs.first().map(|kv| format!("value = \"{}\"", kv.value.escape_ascii())));
        }
        Response::Txn(txn) => fields.push(format!("succeeded = {}", txn.succeeded)),
        Response::LeaseKeepAlive { ttl, .. }
        | Response::LeaseGrant { ttl, .. }
        | Response::LeaseTimeToLive { ttl, .. } => {
            fields.push(format!("ttl = {ttl}"));
        }
        _ => {}
    }

    fields.extend(count_of(response).map(|count| format!("count = {count}")));
    fields.extend(response.header().map(|header| format!("revision = {}", header.revision)));
    fields
}

fn count_of(response: &Response) -> Option<i64> {
    match response {
        Response::Range(range) => Some(range.count),
        Response::MemberList { members, .. }
        | Response::MemberAdd { members, .. }
        | Response::MemberRemove { members, .. }
        | Response::MemberUpdate { members, .. }
        | Response::MemberPromote { members, .. } => Some(members.len() as i64),
        Response::AlarmList { alarms, .. } => Some(alarms.len() as i64),
        Response::DeleteRange(delete) => Some(delete.deleted),
        _ => None,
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
        _ if count_of(response).is_some() => count.is_none() || *count == count_of(response),
        Response::Txn(txn) => succeeded.is_none_or(|succeeded| succeeded == txn.succeeded),
        // This is how etcd reports that the lease is gone.
        Response::LeaseKeepAlive { ttl: 0, .. } => *ttl == Some(0),
        Response::LeaseKeepAlive { ttl: actual, .. }
        | Response::LeaseGrant { ttl: actual, .. }
        | Response::LeaseTimeToLive { ttl: actual, .. } => ttl.is_none_or(|ttl| ttl == *actual),
        _ => *expected == ExpectedResponse { revision: expected.revision, ..ExpectedResponse::default() },
    }
}
