//! The paths and methods under which programs for earlier commits use items that have moved or have another name.
//!
//! An earlier name in a module that still exists is a hidden `pub use` at the end of that module.

use std::ffi::OsStr;
use std::time::Duration;

use tonic::Status;

use crate::cli::parsed_args::{FlagValue, ParsedArgs};
use crate::cli::spec::FlagSpec;
use crate::client::connect::Connector;
use crate::client::pool::Picked;
use crate::client::queue::QueueEntry;
use crate::client::{CallError, Client, LoginMethod};

pub mod given {
    pub use crate::cli::parsed_args::ParsedArgs as Given;
}

pub mod duration {
    pub use holdfast_net::go::duration::format;

    pub fn parse(text: &str) -> Result<std::time::Duration, String> {
        holdfast_net::go::duration::parse(text).map_err(|error| error.to_string())
    }
}

pub mod number {
    use holdfast_net::go::number;

    pub fn parse_bool(text: &str) -> Result<bool, String> {
        number::parse_bool(text).map_err(|error| error.to_string())
    }

    pub fn parse_int(text: &str, base: u32) -> Result<i64, String> {
        number::parse_int(text, base).map_err(|error| error.to_string())
    }

    pub fn parse_uint(text: &str, base: u32) -> Result<u64, String> {
        number::parse_uint(text, base).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl Client {
    pub async fn take_place(&self, prefix: &[u8], lease: i64, value: &[u8]) -> Result<QueueEntry, CallError> {
        self.join_queue(prefix, lease, value).await
    }
}

#[doc(hidden)]
impl Connector {
    pub async fn greeted(&self) -> Result<(), String> {
        self.wait_for_http2().await
    }
}

#[doc(hidden)]
impl LoginMethod {
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Nobody: LoginMethod = LoginMethod::Anonymous;
}

#[doc(hidden)]
impl ParsedArgs {
    pub fn bool(&self, name: &str) -> bool {
        FlagValue::read(self, flag_by_name(self, name))
    }

    pub fn duration(&self, name: &str) -> Duration {
        FlagValue::read(self, flag_by_name(self, name))
    }

    pub fn int(&self, name: &str) -> i64 {
        FlagValue::read(self, flag_by_name(self, name))
    }

    pub fn is_typed(&self, name: &str) -> bool {
        self.is_on_command_line(*flag_by_name(self, name))
    }

    pub fn os_words(&self) -> Vec<&OsStr> {
        self.os_arguments()
    }

    pub fn list(&self, name: &str) -> Vec<String> {
        FlagValue::read(self, flag_by_name(self, name))
    }

    pub fn text(&self, name: &str) -> String {
        FlagValue::read(self, flag_by_name(self, name))
    }

    pub fn uint(&self, name: &str) -> u64 {
        FlagValue::read(self, flag_by_name(self, name))
    }
}

#[doc(hidden)]
impl Picked {
    pub fn answered<T>(&self, response: Result<T, Status>) -> Result<T, CallError> {
        self.with_endpoint(response)
    }
}

fn flag_by_name(parsed: &ParsedArgs, name: &str) -> &'static FlagSpec {
    let flag = parsed.path.specs.iter().rev().flat_map(|spec| spec.flags).find(|flag| flag.name == name);
    flag.expect("a command reads only its own flags")
}
