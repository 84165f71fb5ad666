//! Errors of calls and of the creation of a client, in the words of etcd's client.
//!
//! Source: etcd 3.7.4 client/v3/client.go (ContextError), api/v3rpc/rpctypes (Error).

use std::fmt;

use holdfast_core::Status as Refusal;
use tonic::{Code, Status};

/// Why a call has failed.
#[derive(Clone, Debug)]
pub enum CallError {
    /// The server has responded with an error.
    Status { code: Code, text: String },
    /// The connection is broken, or there was none. `unsent`: the request was not sent to any server.
    Connection { endpoint: String, why: String, unsent: bool },
    /// The deadline has passed.
    TimedOut,
    /// The client has cancelled the call.
    Canceled,
    /// An error that this client has found itself.
    Own(String),
}

impl From<Status> for CallError {
    fn from(status: Status) -> CallError {
        // A status that was received from a server has no source error.
        match std::error::Error::source(&status) {
            Some(source) => {
                let endpoint = String::new();
                let why = innermost(source);
                CallError::Connection { endpoint, why, unsent: is_connect_error(source) }
            }
            None => CallError::Status { code: status.code(), text: status.message().to_owned() },
        }
    }
}

/// The innermost source of an error. It describes the cause, while the others describe where it was noticed.
pub fn innermost(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

/// Returns whether the error means that there was no connection to send the request on.
fn is_connect_error(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source()).any(|error| error.is::<tonic::ConnectError>())
}

impl CallError {
    /// Returns whether the server responded with this error.
    pub fn is(&self, refusal: Refusal) -> bool {
        matches!(self, CallError::Status { text, .. } if text == refusal.text())
    }

    /// Returns whether the server may be available again soon.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, CallError::Status { code: Code::Unavailable, .. } | CallError::Connection { .. })
    }

    /// Returns whether no server has accepted the request, so that it can be sent to the next one.
    pub fn is_unsent(&self) -> bool {
        matches!(self, CallError::Connection { unsent: true, .. }) || self.is(Refusal::DiskStalled)
    }

    /// Returns whether another attempt is useless, because the request was refused rather than lost.
    pub fn is_final(&self) -> bool {
        let may_pass = matches!(self, CallError::Status { code: Code::Unavailable | Code::Internal, .. });
        !(may_pass || matches!(self, CallError::Connection { .. })) || self.is(Refusal::NoLeader)
    }
}

/// Returns whether etcd's client recognizes this text as an error of the server. Such errors are printed without their
/// code.
pub fn is_server_error(text: &str) -> bool {
    text.starts_with("etcdserver: ") && Refusal::ALL.iter().any(|refusal| refusal.text() == text)
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::Status { text, .. } if is_server_error(text) => f.write_str(text),
            CallError::Status { code, text } => {
                let name = match code {
                    Code::Cancelled => "Canceled".to_owned(),
                    code => format!("{code:?}"),
                };
                write!(f, "rpc error: code = {name} desc = {text}")
            }
            CallError::Connection { endpoint, why, .. } => {
                let gap = if endpoint.is_empty() { "" } else { ": " };
                write!(f, "rpc error: code = Unavailable desc = connection error: {endpoint}{gap}{why}")
            }
            CallError::TimedOut => f.write_str("context deadline exceeded"),
            CallError::Canceled => f.write_str("context canceled"),
            CallError::Own(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for CallError {}

/// Why a client cannot be created.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// The configuration allows longer requests than responses.
    #[error(
        "gRPC message recv limit ({receive_bytes_max} bytes) must be greater than send limit ({send_bytes_max} bytes)"
    )]
    SendLimitTooHigh { send_bytes_max: usize, receive_bytes_max: usize },
    /// The list of endpoints is empty.
    #[error("etcdclient: no available endpoints")]
    NoEndpoints,
    /// The password is wrong, or no endpoint can be reached to check it.
    #[error(transparent)]
    Login(CallError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_errors_are_printed_without_code_and_others_with_it() {
        let known = CallError::from(Status::out_of_range(Refusal::FutureRev.text()));
        assert_eq!(known.to_string(), "etcdserver: mvcc: required revision is a future revision");
        let other = CallError::from(Status::unavailable("gone"));
        assert_eq!(other.to_string(), "rpc error: code = Unavailable desc = gone");
        assert!(other.is_unavailable() && !other.is_final());
        assert!(known.is_final());
        let canceled = CallError::from(Status::cancelled("x"));
        assert_eq!(canceled.to_string(), "rpc error: code = Canceled desc = x");
        assert_eq!(CallError::TimedOut.to_string(), "context deadline exceeded");
    }
}
