//! The paths and methods under which programs for earlier commits use items that have moved or have another name.
//!
//! An earlier name in a module that still exists is a hidden `pub use` at the end of that module.

use std::ffi::OsStr;
use std::time::Duration;

use crate::cli::parsed_args::{FlagValue, ParsedArgs};
use crate::cli::spec::FlagSpec;

pub mod given {
    pub use crate::cli::parsed_args::ParsedArgs as Given;
}

pub mod duration {
    pub use holdfast_api::go::duration::format;

    pub fn parse(text: &str) -> Result<std::time::Duration, String> {
        holdfast_api::go::duration::parse(text).map_err(|error| error.to_string())
    }
}

pub mod number {
    use holdfast_api::go::number;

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

fn flag_by_name(parsed: &ParsedArgs, name: &str) -> &'static FlagSpec {
    let flag = parsed.path.specs.iter().rev().flat_map(|spec| spec.flags).find(|flag| flag.name == name);
    flag.expect("a command reads only its own flags")
}
