//! Output of a failed run: its plan and trace as files, and command lines to paste.

use std::path::PathBuf;
use std::process::Command;

use holdfast_sim::plan::Plan;
use holdfast_sim::run::{Failure, program, run_plan};
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::write::{Origin, write_plan};

/// Number of characters of a failure's text that go into the first line of a plan.
const ABOUT_CHARS_MAX: usize = 200;

/// The folder for the files of a seed.
pub fn folder(seed: u64) -> PathBuf {
    PathBuf::from(format!("target/sim/{seed:016x}"))
}

/// The commit of the working tree, and whether the tree has changes.
pub fn commit() -> String {
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
        String::from_utf8(output.stdout).ok()
    };
    match (git(&["rev-parse", "--short", "HEAD"]), git(&["status", "--porcelain"])) {
        (Some(commit), Some(changes)) => {
            let state = if changes.trim().is_empty() { "clean" } else { "changed" };
            format!("{} {state}", commit.trim())
        }
        _ => "unknown".to_owned(),
    }
}

/// Warns if a recorded plan comes from another commit, as its run may differ here.
pub fn warn_about_commit(scenario: &Scenario) {
    let current = commit();
    if let Some(recorded_at) = scenario.commit.as_ref().filter(|recorded_at| **recorded_at != current) {
        eprintln!("{}: recorded at {recorded_at}, run at {current}", scenario.path.display());
    }
}

/// Reports that a plan which once failed a check passes all of them.
pub fn report_passed(scenario: &Scenario) {
    if let (Some(check), Some(recorded_at)) = (scenario.failed_check, &scenario.commit) {
        println!(
            "{}: it failed `{check}` at {recorded_at} and passes all checks at {}",
            scenario.path.display(),
            commit()
        );
    }
}

/// The text of a scenario file that repeats a failure. Errors: a part of the plan that scenario files cannot contain.
pub fn plan_text(plan: &Plan, failure: &Failure) -> Result<String, String> {
    let about = failure.violation.what.chars().take(ABOUT_CHARS_MAX).collect();
    write_plan(plan, &Origin { about, commit: commit(), failed_check: failure.violation.check })
}

/// Prints a failure, and writes its plan and trace into the folder of the seed.
pub fn report(failure: &Failure) {
    println!("{failure}");
    println!(" commit   {}", commit());
    let Some(recorded_plan) = &failure.recorded_plan else { return };
    let folder = folder(failure.seed);
    let written = plan_text(recorded_plan, failure).and_then(|plan| {
        let (_, lines) = run_plan((**recorded_plan).clone(), true);
        let trace = lines.join("\n");
        let write = || -> std::io::Result<()> {
            std::fs::create_dir_all(&folder)?;
            std::fs::write(folder.join("plan.toml"), plan)?;
            std::fs::write(folder.join("trace.txt"), trace)
        };
        write().map_err(|error| error.to_string())
    });
    match written {
        Ok(()) => {
            println!(
                " shrink   {program} shrink {}",
                folder.join("plan.toml").display(),
                program = program()
            );
            println!(" plan and trace: {}", folder.display());
        }
        Err(why) => println!(" no plan was written: {why}"),
    }
}
