//! Mutants of the checks: each condition in them is forced to true or false, and the tests of the checks must detect
//! that.
//!
//! All mutants are in one build (`find`), and one process tries them one after the other (`bench`).

pub mod bench;
mod find;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::mpsc::Sender;
use std::time::Duration;

use serde_json::Value;

use super::limits::{read, run_within};
use super::{MutationError, MutationRun, MutationSummary, Ring, Tree};
use find::Clause;

/// Smallest share of the conditions whose mutants the tests must find.
const NOTICED_SHARE_MIN: f64 = 0.9;
/// Processor time for all conditions.
const TIME_MAX: Duration = Duration::from_secs(4 * 3600);

/// Sources of the checks. Other files in these folders do not check anything: they search, generate or print.
const FILES: [&str; 32] = [
    "sim/src/blackbox/response.rs",
    "sim/src/blackbox/facts.rs",
    "sim/src/blackbox/constraints.rs",
    "sim/src/blackbox/steps.rs",
    "sim/src/blackbox/watch.rs",
    "sim/src/check/auth.rs",
    "sim/src/check/entry_matcher.rs",
    "sim/src/check/lease.rs",
    "sim/src/check/matching.rs",
    "sim/src/check/members.rs",
    "sim/src/check.rs",
    "sim/src/check/order.rs",
    "sim/src/check/tokens.rs",
    "sim/src/check/watch.rs",
    "sim/src/world/checks.rs",
    "sim/src/world/checks/compactions.rs",
    "sim/src/world/checks/damage.rs",
    "sim/src/world/checks/liveness.rs",
    "sim/src/world/checks/load.rs",
    "sim/src/world/checks/member_log.rs",
    "sim/src/world/checks/members.rs",
    "sim/src/world/checks/past.rs",
    "sim/src/world/checks/quorum.rs",
    "sim/src/world/checks/quotas.rs",
    "sim/src/world/checks/raft.rs",
    "sim/src/world/checks/releases.rs",
    "sim/src/world/checks/stalls.rs",
    "sim/src/world/clients/streams.rs",
    "sim/src/world/crashes.rs",
    "sim/src/world/recovery.rs",
    "sim/src/world/releases.rs",
    "sim/src/replay.rs",
];

/// Calls that mark a function of `world` as a check.
const FAILURE_CALLS: [&str; 2] = ["fail", "Err"];

/// A condition, and the test that detects its mutants. `None`: no test does.
struct TestedClause {
    clause: Clause,
    found_by: Option<String>,
}

impl MutationRun {
    /// Forces each condition of the checks, or those whose `FILE:LINE` begins with `only`.
    pub fn run_checks(&self, print: &mut dyn FnMut(&str)) -> Result<MutationSummary, MutationError> {
        let folder = self.workspace.join("target").join("mutants").join("checks");
        std::fs::create_dir_all(&folder).map_err(|error| MutationError::io(&folder, error))?;
        let (left_out, mut clauses): (Vec<Clause>, Vec<Clause>) =
            self.clauses()?.into_iter().partition(|clause| clause.is_left_out);
        let tool = loop {
            let (texts, positions) = plant(&self.workspace, &clauses)?;
            let tree = Tree::refresh_with(&self.workspace, &folder, Ring::Core, &texts)?;
            match build(&tree)? {
                Ok(tool) => break tool,
                Err(errors) => {
                    let not_compiling = innermost_clauses(&errors, &positions)?;
                    if not_compiling.len() == clauses.len() {
                        let errors = errors.iter().map(|(file, _, text)| format!("{file}: {text}\n"));
                        return Err(MutationError::Build { output: errors.collect() });
                    }
                    print(&format!("{} conditions cannot be forced in this form", not_compiling.len()));
                    let mut number = 0..;
                    clauses
                        .retain(|_| !not_compiling.contains(&number.next().expect("the range has no end")));
                }
            }
        };
        let tested = run_tests(&tool, &folder, &clauses, self.jobs, print)?;
        Ok(summarize(&tested, &left_out))
    }

    fn clauses(&self) -> Result<Vec<Clause>, MutationError> {
        let mut clauses = Vec::new();
        for file in FILES {
            let text = source(&self.workspace, file)?;
            // Only some functions of `world` check something.
            let is_in_world = file.starts_with("sim/src/world/");
            let can_fail = |body: &str| FAILURE_CALLS.iter().any(|name| body.contains(&format!("{name}(")));
            let is_check = |body: &str| !is_in_world || can_fail(body);
            clauses.extend(find::find(file, &text, is_check));
        }
        if let Some(only) = &self.only {
            clauses.retain(|clause| format!("{}:{}", clause.file, clause.line).starts_with(only.as_str()));
            if clauses.is_empty() {
                return Err(MutationError::NoSuchMutant { only: only.clone() });
            }
        }
        Ok(clauses)
    }
}

fn source(workspace: &Path, file: &str) -> Result<String, MutationError> {
    let path = workspace.join(file);
    std::fs::read_to_string(&path).map_err(|error| MutationError::io(&path, error))
}

/// The positions of conditions in modified files: first byte, end and number.
type Positions = BTreeMap<String, Vec<(usize, usize, usize)>>;

fn plant(
    workspace: &Path,
    clauses: &[Clause],
) -> Result<(BTreeMap<String, String>, Positions), MutationError> {
    let mut texts = BTreeMap::new();
    let mut positions = Positions::new();
    for file in FILES {
        let of_file = clauses.iter().enumerate().filter(|(_, clause)| clause.file == file);
        let (text, planted) = find::plant(&source(workspace, file)?, &of_file.collect::<Vec<_>>());
        texts.insert(file.to_owned(), text);
        positions.insert(file.to_owned(), planted);
    }
    Ok((texts, positions))
}

/// A compiler error: the file, the byte in it, and the text.
type CompileError = (String, usize, String);

/// Builds the tool. The inner error contains the compiler's errors.
fn build(tree: &Tree) -> Result<Result<std::path::PathBuf, Vec<CompileError>>, MutationError> {
    let mut cargo = tree.cargo("build");
    // The profile of tests, which also detects overflows.
    cargo.args(["-p", "holdfast-sim-tools", "--message-format", "json"]);
    let output = cargo.output().map_err(|error| MutationError::io(Path::new("cargo"), error))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let messages: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    if output.status.success()
        && let Some(tool) = messages.iter().rev().find_map(|message| message["executable"].as_str())
    {
        return Ok(Ok(tool.into()));
    }
    let errors: Vec<CompileError> = messages
        .iter()
        .map(|message| &message["message"])
        .filter(|message| message["level"] == "error")
        .filter_map(|message| {
            let span = message["spans"].as_array()?.iter().find(|span| span["is_primary"] == true)?;
            let byte = span["byte_start"].as_u64()? as usize;
            Some((span["file_name"].as_str()?.to_owned(), byte, message["message"].as_str()?.to_owned()))
        })
        .collect();
    let output = String::from_utf8_lossy(&output.stderr).into_owned();
    if errors.is_empty() { Err(MutationError::Build { output }) } else { Ok(Err(errors)) }
}

/// The innermost condition around each error.
fn innermost_clauses(
    errors: &[(String, usize, String)],
    positions: &Positions,
) -> Result<BTreeSet<usize>, MutationError> {
    let of = |(file, byte, message): &(String, usize, String)| {
        let conditions =
            positions.get(file).into_iter().flatten().filter(|(from, to, _)| (from..to).contains(&byte));
        let innermost = conditions.min_by_key(|(from, to, _)| to - from);
        let output = format!("{file}: byte {byte}: {message}");
        innermost.map(|(_, _, number)| *number).ok_or(MutationError::Build { output })
    };
    errors.iter().map(of).collect()
}

/// Tests all conditions with `jobs` processes at a time, each with a part of them. Prints each result as it arrives.
fn run_tests(
    tool: &Path,
    folder: &Path,
    clauses: &[Clause],
    jobs: usize,
    print: &mut dyn FnMut(&str),
) -> Result<Vec<TestedClause>, MutationError> {
    let (results, received) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let jobs = jobs.clamp(1, clauses.len());
        let parts: Vec<_> = (0..jobs)
            .map(|job| {
                let part = clauses.len() * job / jobs..clauses.len() * (job + 1) / jobs;
                let output = folder.join(format!("output-{job}.txt"));
                let results = results.clone();
                scope.spawn(move || run_part(tool, &output, clauses, part, &results))
            })
            .collect();
        drop(results);
        for line in received {
            print(&line);
        }
        let mut tested = Vec::new();
        for part in parts {
            tested.extend(part.join().expect("the thread does not panic")?);
        }
        Ok(tested)
    })
}

/// Runs the tool until it has tried the conditions of `part`. A condition that causes an endless loop ends the process,
/// and the next process continues after it.
fn run_part(
    tool: &Path,
    output: &Path,
    clauses: &[Clause],
    part: Range<usize>,
    results: &Sender<String>,
) -> Result<Vec<TestedClause>, MutationError> {
    let mut tested = Vec::new();
    while tested.len() < part.len() {
        let next = part.start + tested.len();
        let mut command = std::process::Command::new(tool);
        command.args(["force-clauses", "--from", &next.to_string(), "--count", &part.end.to_string()]);
        let (end, _) = run_within(&command, output, TIME_MAX, |_| false)?;
        for line in read(output)?.lines() {
            let fields: Vec<&str> = line.split('\t').collect();
            let [number, finding, found_by] = fields[..] else { continue };
            let expected = part.start + tested.len();
            if number.parse() != Ok(expected) {
                continue;
            }
            let clause = clauses[expected].clone();
            let text = format!("{}:{} {finding:9} {found_by:40} {}", clause.file, clause.line, clause.text);
            results.send(text).expect("the receiver waits for all parts");
            tested
                .push(TestedClause { clause, found_by: (finding == "noticed").then(|| found_by.to_owned()) });
        }
        if part.start + tested.len() == next {
            return Err(MutationError::Control {
                check: String::from("checks"),
                message: format!("{end:?}"),
            });
        }
    }
    Ok(tested)
}

/// A table with the numbers of each file: tried, noticed, left, and left out by a comment.
fn table(tested: &[TestedClause], left_out: &[Clause]) -> String {
    let mut files: BTreeMap<&str, [usize; 4]> = BTreeMap::new();
    for TestedClause { clause, found_by } in tested {
        let [tried, noticed, left, _] = files.entry(&clause.file).or_default();
        *tried += 1;
        *(if found_by.is_some() { noticed } else { left }) += 1;
    }
    for clause in left_out {
        files.entry(&clause.file).or_default()[3] += 1;
    }
    let lines = files.iter().map(|(file, [tried, noticed, left, left_out])| {
        format!("{file:42} tried={tried} noticed={noticed} left={left} left_out={left_out}\n")
    });
    lines.collect()
}

fn summarize(tested: &[TestedClause], left_out: &[Clause]) -> MutationSummary {
    let survivors: Vec<&TestedClause> = tested.iter().filter(|clause| clause.found_by.is_none()).collect();
    let descriptions = survivors.iter().map(|TestedClause { clause, .. }| {
        format!("{}:{} in {}: {}", clause.file, clause.line, clause.function, clause.text)
    });
    MutationSummary {
        summary: format!(
            "{}tried={} noticed={} left={} left_out={}",
            table(tested, left_out),
            tested.len(),
            tested.len() - survivors.len(),
            survivors.len(),
            left_out.len()
        ),
        too_many_survivors: survivors.len() as f64 > (1.0 - NOTICED_SHARE_MIN) * tested.len() as f64,
        undetected: descriptions.collect(),
        unexpectedly_found: Vec::new(),
    }
}
