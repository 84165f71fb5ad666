//! Exit codes and error messages, as in etcdctl.
//!
//! Source: etcd 3.7.4 pkg/cobrautl/error.go.

use std::fmt;

/// Exit codes. 0 is success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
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
    pub fn new(code: Code, text: impl fmt::Display) -> Exit {
        Exit { code: code as u8, text: Some(text.to_string()) }
    }

    /// An error with the code 1.
    pub fn error(text: impl fmt::Display) -> Exit {
        Exit::new(Code::Error, text)
    }

    pub fn arguments(text: impl fmt::Display) -> Exit {
        Exit::new(Code::BadArguments, text)
    }

    /// An error whose text has been printed already.
    pub fn silent(code: u8) -> Exit {
        Exit { code, text: None }
    }
}

pub type CommandResult = Result<(), Exit>;

#[doc(hidden)]
pub use CommandResult as Outcome;
