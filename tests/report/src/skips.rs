//! Checks that cannot run on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::Write;
use std::path::PathBuf;

use crate::records;

/// If this variable is set, a check that cannot run fails its test.
const NO_SKIPS: &str = "HOLDFAST_NO_SKIPS";

const FILE: &str = "skips";

/// Reports that the running test omits a check. `reason` names what is missing, and what to install.
///
/// Only a lack of the machine is a reason to skip. A program that is present and fails must fail the test.
///
/// # Panics
/// If `HOLDFAST_NO_SKIPS` is set, as in CI.
#[track_caller]
pub fn skip(reason: impl Display) {
    assert!(std::env::var_os(NO_SKIPS).is_none(), "a check cannot run, and {NO_SKIPS} is set: {reason}");
    let thread = std::thread::current();
    let test = thread.name().map_or_else(|| std::panic::Location::caller().to_string(), str::to_owned);
    let reason = reason.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    // The test harness captures `eprintln!`, but not this.
    let line = format!("SKIPPED in {test}: {reason}\n");
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
    records::append(FILE, &format!("{test} {reason}"));
}

/// Returns what a check needs, or [skips](skip) the check with the error as its reason.
#[track_caller]
pub fn or_skip<T>(needed: Result<T, impl Display>) -> Option<T> {
    match needed {
        Ok(value) => Some(value),
        Err(reason) => {
            skip(reason);
            None
        }
    }
}

/// Returns whether all `programs` are in the `PATH`. Otherwise [skips](skip) the check that needs them.
#[must_use]
#[track_caller]
pub fn is_installed(programs: &[&str]) -> bool {
    let mut has_all = true;
    for program in programs {
        has_all &= or_skip(on_path(program)).is_some();
    }
    has_all
}

/// Returns whether this system is Linux. Otherwise [skips](skip) the check that needs it.
#[must_use]
#[track_caller]
pub fn is_linux() -> bool {
    if !cfg!(target_os = "linux") {
        skip("this check needs Linux");
    }
    cfg!(target_os = "linux")
}

/// Finds a program in the `PATH`. The error is a reason to [`skip`].
pub fn on_path(program: &str) -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join(program)).find(|path| path.is_file());
    found.ok_or_else(|| format!("{program} is not in the PATH; install {}", package_of(program)))
}

/// Path of a Chromium: the one in `HOLDFAST_CHROMIUM`, or the first on the path.
pub fn chromium() -> Result<PathBuf, &'static str> {
    let names = ["chromium", "chromium-browser", "google-chrome"];
    std::env::var_os("HOLDFAST_CHROMIUM")
        .map(PathBuf::from)
        .or_else(|| names.into_iter().find_map(|name| on_path(name).ok()))
        .ok_or("chromium is not in the PATH; install Chromium, or set HOLDFAST_CHROMIUM to its path")
}

/// What to install for a program.
fn package_of(program: &str) -> &str {
    match program {
        "go" => "Go",
        "java" | "javac" => "a JDK",
        "mvn" => "Maven",
        "node" | "npm" => "Node.js",
        "promtool" => "Prometheus",
        "find" | "xargs" => "findutils",
        "mount" | "script" | "unshare" => "util-linux",
        _ => "it",
    }
}

pub fn closing_lines() -> Vec<String> {
    summarize(&records::read(FILE).unwrap_or_default())
}

/// The number of tests that have skipped a check, then each reason with its tests.
fn summarize(records: &str) -> Vec<String> {
    let mut tests_by_reason: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (test, reason) in records.lines().filter_map(|line| line.split_once(' ')) {
        tests_by_reason.entry(reason).or_default().insert(test);
    }
    let tests: BTreeSet<&str> = tests_by_reason.values().flatten().copied().collect();
    let mut lines = vec![match tests.len() {
        0 => "skipped: nothing".to_owned(),
        1 => "SKIPPED: 1 test has omitted a check".to_owned(),
        count => format!("SKIPPED: {count} tests have omitted checks"),
    }];
    for (reason, tests) in tests_by_reason {
        let first = tests.first().expect("a reason was recorded with a test");
        let others = if tests.len() > 1 { format!(" and {} more", tests.len() - 1) } else { String::new() };
        lines.push(format!("  {reason} ({first}{others})"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_has_each_reason_once() {
        assert_eq!(summarize(""), ["skipped: nothing"]);
        assert_eq!(
            summarize("b install Go\na install Go\nb install Go\nb install curl\n"),
            ["SKIPPED: 2 tests have omitted checks", "  install Go (a and 1 more)", "  install curl (b)"]
        );
    }

    #[test]
    fn missing_program_is_named() {
        let reason = on_path("no-such-program").expect_err("there is no such program");
        assert_eq!(reason, "no-such-program is not in the PATH; install it");
    }
}
