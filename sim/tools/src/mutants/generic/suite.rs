//! The core's unit tests, with which generic mutants are tested: built once, then run in stages until one fails, the
//! cheapest first.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::super::limits::{End, read, run_within};
use super::super::{MutationError, Tree};
use super::points::Point;
use super::schemata::VARIABLE;

/// How much longer than without a mutant a stage may take, and the time that it may take in any case.
const SLOWER_MAX: u32 = 5;
const TIMEOUT: Duration = Duration::from_secs(5);

/// A part of the core's unit tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stage {
    pub name: &'static str,
    /// Runs the tests whose name contains this.
    filter: &'static str,
    /// Prefix of the paths of the mutated files for which this stage is run, relative to `core/src`.
    files: &'static str,
}

const fn own_tests(filter: &'static str, files: &'static str) -> Stage {
    Stage { name: "own unit tests", filter, files }
}

/// Modules whose tests use no other modules except for the basic ones, so that they only test their own mutants.
const SELF_CONTAINED: [&str; 5] = ["raft::", "wal::", "checkpoint::", "mvcc::", "lease::"];

/// The tests of all other modules.
const OTHER_TESTS: Stage = Stage { name: "other unit tests of the core", filter: "", files: "" };

/// The cheapest first.
pub const STAGES: [Stage; 8] = [
    own_tests("raft::", "raft/"),
    own_tests("node::", "node/"),
    own_tests("wal::", "wal/"),
    own_tests("checkpoint::", "checkpoint/"),
    own_tests("recover::", "recover.rs"),
    own_tests("mvcc::", "mvcc/"),
    own_tests("lease::", "lease"),
    OTHER_TESTS,
];

impl Stage {
    /// Whether this stage tests a mutant.
    pub fn is_for(&self, point: &Point) -> bool {
        let file = point.file.strip_prefix("core/src/").unwrap_or(&point.file);
        file.starts_with(self.files)
    }

    /// The name under which its run without a mutant is stored among the results.
    pub fn key(&self) -> String {
        format!("clean: {} {}", self.name, self.filter)
    }
}

/// A compiler error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompileError {
    pub file: String,
    pub line: usize,
    pub what: String,
}

/// The built tests.
pub struct Suite {
    binary: PathBuf,
    /// The directory in which they run.
    folder: PathBuf,
    output: PathBuf,
}

impl Suite {
    /// Builds the tests in a tree. The inner `Err` contains the compiler's errors.
    pub fn build(tree: &Tree, output: PathBuf) -> Result<Result<Suite, Vec<CompileError>>, MutationError> {
        let mut cargo = tree.cargo("test");
        cargo.args(["--no-run", "--message-format", "json", "-p", "holdfast-core", "--lib"]);
        let command_output = cargo.output().map_err(|error| MutationError::io(Path::new("cargo"), error))?;
        let text = String::from_utf8_lossy(&command_output.stdout);
        let messages: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let binary = messages.iter().find_map(|message| message["executable"].as_str());
        if let Some(binary) = binary.filter(|_| command_output.status.success()) {
            return Ok(Ok(Suite { binary: binary.into(), folder: tree.root.join("core"), output }));
        }
        let errors: Vec<CompileError> =
            messages.iter().filter_map(|message| parse_error(&message["message"])).collect();
        let output_text = String::from_utf8_lossy(&command_output.stderr).into_owned();
        if errors.is_empty() { Err(MutationError::Build { output: output_text }) } else { Ok(Err(errors)) }
    }

    /// Runs a stage with an active mutant (0: none). `clean` is the time that the stage takes without a mutant, if
    /// known. Returns the name of the test that failed, and the processor time.
    pub fn run(
        &self,
        stage: &Stage,
        number: usize,
        clean: Option<Duration>,
    ) -> Result<(Option<String>, Duration), MutationError> {
        let mut command = Command::new(&self.binary);
        command.current_dir(&self.folder).env(VARIABLE, number.to_string());
        command.args(["--test-threads", "2", stage.filter]);
        if *stage == OTHER_TESTS {
            command.args(SELF_CONTAINED.iter().flat_map(|module| ["--skip", *module]));
        }
        let time_limit = clean.map_or(Duration::from_secs(3600), |clean| TIMEOUT + clean * SLOWER_MAX);
        let (end, cpu_time) =
            run_within(&command, &self.output, time_limit, |text| text.contains("FAILED\n"))?;
        let failed_test = match end {
            End::Exit(status) if status.success() => None,
            End::TooLong => Some("it exceeded the time limit".to_owned()),
            End::Exit(status) => {
                Some(first_failed_test(&read(&self.output)?).unwrap_or_else(|| status.to_string()))
            }
            End::OutputAccepted => first_failed_test(&read(&self.output)?),
        };
        Ok((failed_test, cpu_time))
    }
}

/// The first test that failed. Other output may be between its name and its result.
fn first_failed_test(text: &str) -> Option<String> {
    let before = &text[..text.find("FAILED\n")?];
    let name = before.rsplit("test ").find_map(|rest| rest.split_once(" ...").map(|(name, _)| name))?;
    Some(name.to_owned())
}

/// A compiler error with its position. For an error in a macro this is the position of the macro call.
fn parse_error(message: &Value) -> Option<CompileError> {
    if message["level"] != "error" {
        return None;
    }
    let spans = message["spans"].as_array()?;
    let mut span = spans.iter().find(|span| span["is_primary"] == true)?;
    while !span["expansion"].is_null() {
        span = &span["expansion"]["span"];
    }
    Some(CompileError {
        file: span["file_name"].as_str()?.to_owned(),
        line: span["line_start"].as_u64()? as usize,
        what: message["message"].as_str()?.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn name_of_the_failed_test_is_found() {
        let text = "running 2 tests\ntest wal::a ... ok\ntest wal::b ... FAILED\n";
        assert_eq!(first_failed_test(text).as_deref(), Some("wal::b"));
        assert_eq!(
            first_failed_test("test seeds ... FAIL safety/read  x\nFAILED\n").as_deref(),
            Some("seeds")
        );
        assert_eq!(first_failed_test("test wal::a ... ok\n"), None);
    }

    #[test]
    fn error_in_a_macro_has_the_position_of_its_call() {
        let inner = json!({ "file_name": "core/src/x.rs", "line_start": 7, "expansion": null });
        let span = json!({
            "is_primary": true, "file_name": "macros.rs", "line_start": 1, "expansion": { "span": inner },
        });
        let message = json!({ "level": "error", "message": "mismatched types", "spans": [span] });
        let (file, what) = ("core/src/x.rs".to_owned(), "mismatched types".to_owned());
        assert_eq!(parse_error(&message), Some(CompileError { file, line: 7, what }));
    }
}
