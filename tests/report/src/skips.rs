//! Checks that do not run: those that this machine cannot run, and those of groups that are not selected.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Write;
use std::path::PathBuf;

use crate::{Group, records};

/// If this variable is set, a check that cannot run fails its test.
const NO_SKIPS: &str = "HOLDFAST_NO_SKIPS";

const FILE: &str = "skips";

/// Why a check does not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Skip {
    /// What this machine lacks, and what to install.
    Missing(String),
    /// The check belongs to a group that is not selected.
    NotSelected(Group),
}

impl<T: AsRef<str>> From<T> for Skip {
    fn from(reason: T) -> Skip {
        Skip::Missing(reason.as_ref().to_owned())
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Skip::Missing(reason) => f.write_str(reason),
            Skip::NotSelected(group) => write!(f, "this check needs HOLDFAST_GROUPS={}", group.name()),
        }
    }
}

/// Reports that the running test omits a check. A program that is present and fails must fail the test.
///
/// # Panics
/// If the machine lacks something and `HOLDFAST_NO_SKIPS` is set, as in CI.
#[track_caller]
pub fn skip(reason: impl Into<Skip>) {
    // The closing lines name the groups that are not selected.
    let Skip::Missing(reason) = reason.into() else { return };
    assert!(std::env::var_os(NO_SKIPS).is_none(), "a check cannot run, and {NO_SKIPS} is set: {reason}");
    let thread = std::thread::current();
    let test = thread.name().map_or_else(|| std::panic::Location::caller().to_string(), str::to_owned);
    let reason = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    // The test harness captures `eprintln!`, but not this.
    let line = format!("SKIPPED in {test}: {reason}\n");
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
    records::append(FILE, &format!("{test} {reason}"));
}

/// Returns what a check needs, or [skips](skip) the check with the error as its reason.
#[track_caller]
pub fn or_skip<T>(needed: Result<T, impl Into<Skip>>) -> Option<T> {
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

/// Finds a program in the `PATH`.
pub fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|folder| folder.join(program)).find(|path| path.is_file())
}

/// Finds a program that a check needs. The error is a reason to [`skip`].
pub fn on_path(program: &str) -> Result<PathBuf, Skip> {
    if let Some(group) = group_of(program) {
        group.check_selected()?;
    }
    find_program(program)
        .ok_or_else(|| format!("{program} is not in the PATH; install {}", package_of(program)).into())
}

/// The group without which a program is not used, even if it is installed. Small tools of the system have none.
fn group_of(program: &str) -> Option<Group> {
    match program {
        "git" => Some(Group::Patches),
        "node" | "npm" if Group::Console.is_selected() => Some(Group::Console),
        "go" | "java" | "javac" | "mvn" | "node" | "npm" | "pytest" | "python3" => Some(Group::Clients),
        "haproxy" | "nginx" | "promtool" | "weed" => Some(Group::Clients),
        _ => None,
    }
}

/// Path of a Chromium: the one in `HOLDFAST_CHROMIUM`, or the first on the path.
pub fn chromium() -> Result<PathBuf, Skip> {
    Group::Console.check_selected()?;
    let names = ["chromium", "chromium-browser", "google-chrome"];
    std::env::var_os("HOLDFAST_CHROMIUM")
        .map(PathBuf::from)
        .or_else(|| names.into_iter().find_map(find_program))
        .ok_or("chromium is not in the PATH; install Chromium, or set HOLDFAST_CHROMIUM to its path".into())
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
        assert_eq!(reason.to_string(), "no-such-program is not in the PATH; install it");
    }
}
