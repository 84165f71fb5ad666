//! Converts errors of the node to gRPC statuses, and errors of tonic to those of grpc-go.

use holdfast_api::convert::TooDeep;
use holdfast_core::Status as Refusal;
use holdfast_core::internal::read::{READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
use holdfast_core::internal::txn;
use holdfast_core::request::Request;
use tonic::{Code, Status};

/// Converts an error of the node to a gRPC status with etcd's code and text.
pub fn refusal(status: Refusal) -> Status {
    Status::new(Code::from_i32(status.code() as i32), status.text())
}

/// Returns the conversion for the errors of a request. Where etcd has no error for a cause, the node uses one
/// that these requests have for no other cause.
pub fn for_request(request: &Request) -> fn(Refusal) -> Status {
    match request {
        Request::Range(_) | Request::LeaseLeases | Request::LeaseTimeToLive { .. } => read_refusal,
        Request::Txn(request) if txn::is_read_only(request) => read_refusal,
        Request::Txn(_) => write_refusal,
        Request::DeleteRange(_) => deletion_refusal,
        Request::Auth(_) | Request::AlarmSet { .. } => metadata_refusal,
        Request::MemberAdd { .. }
        | Request::MemberRemove { .. }
        | Request::MemberUpdate { .. }
        | Request::MemberPromote { .. } => membership_refusal,
        _ => refusal,
    }
}

pub fn read_refusal(status: Refusal) -> Status {
    match status {
        READ_WITHOUT_MEMORY => Status::resource_exhausted(
            "holdfast: the member has no memory for this response (--client-memory-bytes, --memory-limit-bytes); \
             request fewer keys, or try again later",
        ),
        other => refusal(other),
    }
}

fn write_refusal(status: Refusal) -> Status {
    match status {
        WRITE_WITHOUT_MEMORY => Status::resource_exhausted(
            "holdfast: the request was applied, but the member has no memory for its response (--client-memory-bytes)",
        ),
        other => refusal(other),
    }
}

fn deletion_refusal(status: Refusal) -> Status {
    match status {
        Refusal::NoSpace => Status::resource_exhausted(
            "holdfast: the member has no memory for so many tombstones (--memory-limit-bytes); delete the keys in \
             parts, and compact after each",
        ),
        other => write_refusal(other),
    }
}

fn metadata_refusal(status: Refusal) -> Status {
    match status {
        Refusal::NoSpace => Status::resource_exhausted(
            "holdfast: the member has no memory for more users, roles or alarms (--memory-limit-bytes); delete some",
        ),
        other => refusal(other),
    }
}

fn membership_refusal(status: Refusal) -> Status {
    match status {
        Refusal::NotCapable => Status::failed_precondition(
            "holdfast: the cluster is moving from etcd; send changes of the membership to a member that runs etcd",
        ),
        other => refusal(other),
    }
}

/// All errors of the node as gRPC statuses.
pub fn all_refusals() -> impl Iterator<Item = Status> {
    Refusal::ALL.iter().copied().map(refusal)
}

/// Replaces an error of tonic's decoder with the one of grpc-go. Every other status is returned unchanged.
/// Source: tonic 0.14 src/codec/decode.rs (texts of tonic), grpc-go rpc_util.go (texts of grpc-go).
pub fn with_grpc_go_text(status: Status) -> Status {
    match status.code() {
        Code::OutOfRange => oversize(status.message()).unwrap_or(status),
        Code::Internal if status.message().ends_with("recursion limit reached") => TooDeep.into(),
        _ => status,
    }
}

fn oversize(message: &str) -> Option<Status> {
    let sizes = message.strip_prefix("Error, decoded message length too large: found ")?;
    let (found, limit) = sizes.split_once(" bytes, the limit is: ")?;
    let limit = limit.strip_suffix(" bytes")?;
    let text = format!("grpc: received message larger than max ({found} vs. {limit})");
    Some(Status::resource_exhausted(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_keeps_code_and_text() {
        for &refused in Refusal::ALL {
            let status = refusal(refused);
            assert_eq!(status.code() as i32, refused.code() as i32);
            assert_eq!(status.message(), refused.text());
        }
    }

    #[test]
    fn oversize_message_has_the_error_of_grpc_go() {
        let text =
            "Error, decoded message length too large: found 2097153 bytes, the limit is: 2097152 bytes";
        let status = with_grpc_go_text(Status::out_of_range(text));
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(status.message(), "grpc: received message larger than max (2097153 vs. 2097152)");
    }

    #[test]
    fn other_out_of_range_errors_are_unchanged() {
        let status = with_grpc_go_text(refusal(Refusal::Compacted));
        assert_eq!(status.code(), Code::OutOfRange);
        assert_eq!(status.message(), Refusal::Compacted.text());
    }
}
