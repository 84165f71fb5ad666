//! The definitions of the types in `holdfast_ctl::exit`, which is the path to use.
//!
//! The client itself does not use them. They are in this crate because programs for earlier commits call `Client::new`,
//! which returns an `Exit`, and Rust allows a method only in the crate of its type.
//!
//! Source: etcd 3.7.4 pkg/cobrautl/error.go.

use std::fmt;

use crate::CallError;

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

impl From<CallError> for Exit {
    fn from(error: CallError) -> Exit {
        Exit::error(error)
    }
}

pub type CommandResult = Result<(), Exit>;
