//! Exit codes and error messages, as in etcdctl, and the codes for the errors of the client.
//!
//! A call that fails ends a command with the code 1: `?` converts a `CallError`. A `ConnectError` has no such
//! conversion, because its code depends on the command.
//!
//! Source: etcd 3.7.4 pkg/cobrautl/error.go.

use std::fmt;

use holdfast_client::{CallError, ConnectError};

/// Exit codes. 0 is success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitKind {
    Error = 1,
    BadConnection = 2,
    /// Invalid input for `txn` or `watch`, or keys that `check` would delete.
    InvalidInput = 3,
    /// A flag has an unsupported value.
    BadFeature = 4,
    Interrupted = 5,
    BadArguments = 128,
}

/// Why a command has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    pub code: u8,
    /// The text that is printed to standard error after `Error: `. `None` if everything has been printed already.
    pub text: Option<String>,
}

impl Exit {
    pub fn new(code: ExitKind, text: impl fmt::Display) -> Exit {
        Exit { code: code as u8, text: Some(text.to_string()) }
    }

    /// An error with the code 1.
    pub fn error(text: impl fmt::Display) -> Exit {
        Exit::new(ExitKind::Error, text)
    }

    pub fn arguments(text: impl fmt::Display) -> Exit {
        Exit::new(ExitKind::BadArguments, text)
    }

    /// An error whose text has been printed already.
    pub fn silent(code: u8) -> Exit {
        Exit { code, text: None }
    }
}

impl From<CallError> for Exit {
    fn from(error: CallError) -> Exit {
        Exit::error(error)
    }
}

pub type CommandResult = Result<(), Exit>;

/// The error with which most commands end if their client cannot be created.
pub fn bad_connection(error: ConnectError) -> Exit {
    Exit::new(ExitKind::BadConnection, error)
}

#[cfg(test)]
mod tests {
    use holdfast_client::{Client, Config};
    use holdfast_core::Status as Refusal;
    use tonic::Status;

    use super::*;

    fn exit(code: u8, text: &str) -> Exit {
        Exit { code, text: Some(text.to_owned()) }
    }

    /// Configurations that are refused without any connection, each with its text.
    fn invalid_configs() -> [(Config, &'static str); 2] {
        let without_endpoints = Config::new(Vec::new());
        let with_limits = Config { send_bytes_max: 9, receive_bytes_max: 8, ..without_endpoints.clone() };
        [
            (without_endpoints, "etcdclient: no available endpoints"),
            (with_limits, "gRPC message recv limit (8 bytes) must be greater than send limit (9 bytes)"),
        ]
    }

    #[tokio::test]
    async fn invalid_config_has_code_2() {
        for (config, text) in invalid_configs() {
            assert_eq!(Client::connect(config).await.err().map(bad_connection), Some(exit(2, text)));
        }
    }

    #[test]
    fn failed_login_has_code_2_and_the_text_of_its_cause() {
        let wrong_password = CallError::from(Status::invalid_argument(Refusal::AuthFailed.text()));
        for (cause, text) in [
            (wrong_password, "etcdserver: authentication failed, invalid user ID or password"),
            (CallError::TimedOut, "context deadline exceeded"),
        ] {
            assert_eq!(bad_connection(ConnectError::Login(cause)), exit(2, text));
        }
    }

    #[test]
    fn failed_call_has_code_1() {
        let broken =
            CallError::Connection { endpoint: "a:1".to_owned(), why: "reset".to_owned(), unsent: false };
        for (error, text) in [
            (Status::unavailable(Refusal::NoLeader.text()).into(), "etcdserver: no leader"),
            (Status::unavailable("gone").into(), "rpc error: code = Unavailable desc = gone"),
            (broken, "rpc error: code = Unavailable desc = connection error: a:1: reset"),
            (CallError::TimedOut, "context deadline exceeded"),
            (CallError::Canceled, "context canceled"),
            (CallError::Own("lost".to_owned()), "lost"),
        ] {
            assert_eq!(Exit::from(error), exit(1, text));
        }
    }
}
