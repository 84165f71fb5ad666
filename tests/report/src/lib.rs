//! The closing lines of `cargo test`: the figures of the rings, the checks that were skipped, and the times.
//!
//! cargo hides the output of successful tests, and runs them package by package. Therefore tests write what they want
//! to report to files. The last test, `tests/tests/verdict.rs`, prints it.

mod groups;
mod records;
pub mod rings;
mod skips;
pub mod times;

use std::io::Write;

pub use groups::Group;
pub use skips::{Skip, chromium, find_program, is_installed, is_linux, on_path, or_skip, skip};

/// The number in a variable of the environment: decimal, or hexadecimal after `0x`.
pub fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    let parsed = match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(hex, 16),
        None => text.parse(),
    };
    Some(parsed.unwrap_or_else(|error| panic!("{variable}={text}: {error}")))
}

/// Prints a line at once. The test harness holds back the output of `println!`.
pub fn show(line: &str) {
    std::io::stdout().write_all(format!("{line}\n").as_bytes()).expect("standard output is open");
}

/// Returns the closing lines. Removes the records of this run, and those of aborted runs.
pub fn take_closing_lines() -> Vec<String> {
    let lines =
        [rings::closing_lines(), skips::closing_lines(), groups::closing_lines(), times::closing_lines()]
            .concat();
    records::clear();
    lines
}
