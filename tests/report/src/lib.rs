//! The closing lines of `cargo test`: the figures of the rings, and the checks that were skipped.
//!
//! cargo hides the output of successful tests, and runs them package by package. Therefore tests write what they want to
//! report to files. The last test, `tests/tests/verdict.rs`, prints it.

mod records;
pub mod rings;
mod skips;

pub use skips::{chromium, is_installed, is_linux, on_path, or_skip, skip};

/// Whether slow tests run at their full size. `.ci/run` requests that by setting `HOLDFAST_FULL`.
pub fn is_full_run() -> bool {
    std::env::var_os("HOLDFAST_FULL").is_some()
}

/// Returns the closing lines. Removes the records of this run, and those of aborted runs.
pub fn take_closing_lines() -> Vec<String> {
    let lines = [rings::closing_lines(), skips::closing_lines()].concat();
    records::clear();
    lines
}
