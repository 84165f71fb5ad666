//! Runs every scenario in `scenarios/` with a few seeds. All checks must pass, and all marks that a file requires must
//! be hit.

use std::io::Write;
use std::path::Path;

use holdfast_report::rings::{self, Ring};
use holdfast_sim::run::run_plan;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::runner::ScenarioRunner;
use holdfast_sim::workspace::{scenarios, workspace};

/// Seeds of each scenario.
const SEEDS: u64 = 8;

/// Seeds of a scenario whose first ones have not hit all its marks.
const SEEDS_FOR_MARKS: u64 = 200;

#[test]
fn every_scenario_passes_and_hits_its_marks() {
    let _part = super::begin_part("scenarios");
    let workspace = &workspace();
    let scenarios = scenarios(workspace).unwrap_or_else(|error| panic!("{error}"));
    let base = holdfast_sim::seeds::base();
    let mut failures = Vec::new();
    for scenario in &scenarios {
        let runner = ScenarioRunner {
            scenario,
            base,
            seeds: SEEDS,
            jobs: holdfast_sim::threads::processor_count(),
            twice: false,
            failures_max: 1,
        };
        let mut results = runner.run();
        if results.failures.is_empty() && !runner.unhit(&results).is_empty() {
            results = ScenarioRunner { seeds: SEEDS_FOR_MARKS, ..runner.clone() }.run();
        }
        failures.extend(results.failures.iter().map(|failure| failure.to_string()));
        let unhit = runner.unhit(&results);
        if !unhit.is_empty() && results.failures.is_empty() {
            failures.push(format!("{}: no seed hit {unhit:?}", scenario.path.display()));
        }
    }
    for fault in &failures {
        // Printed directly to standard output, as lines to paste.
        std::io::stdout().write_all(format!("{fault}\n").as_bytes()).expect("standard output is open");
    }
    rings::record(Ring::Core, &format!("stories={} stories_failed={}", scenarios.len(), failures.len()));
    assert!(failures.is_empty(), "{} of {} scenarios fail", failures.len(), scenarios.len());
}

fn failure_of(text: &str) -> String {
    let scenario = Scenario::parse(Path::new("broken.toml"), text.to_owned()).expect("the file is valid");
    let failure = run_plan(scenario.plan(1), false).0.expect_err("the run fails");
    format!("{}: {}", failure.violation.check, failure.violation.what)
}

#[test]
fn unexpected_response_fails_the_run() {
    let message = failure_of(
        "about = \"x\"\n[[step]]\nwhen = \"leader\"\n[[step]]\nget = { to = 0, key = \"k\" }\nexpect = { count = 1 }\n",
    );
    assert_eq!(
        message,
        "expect: line 4: `get k` returns `0 keys` at revision 1, but the step expects the count 1"
    );
}

#[test]
fn condition_that_is_not_met_in_time_fails_the_run() {
    let message = failure_of(
        "about = \"x\"\n[[step]]\ncut = { between = \"all\", and = \"all\" }\n[[step]]\nwhen = \"leader\"\n\
         within = \"9s\"\n",
    );
    let sentence =
        "no_progress: line 4: the step has waited 9 s in vain until a member leads; m0 does not lead";
    assert!(message.starts_with(sentence), "{message}");
}

#[test]
fn role_without_a_member_fails_the_run() {
    let message = failure_of("about = \"x\"\n[[step]]\nget = { to = \"leader\", key = \"k\" }\n");
    assert_eq!(message, "script: line 2: there is no leader");
}

/// Runs a scenario that must pass.
fn pass(text: &str) {
    let scenario = Scenario::parse(Path::new("valid.toml"), text.to_owned()).expect("the file is valid");
    for seed in 0..20 {
        if let Err(failure) = run_plan(scenario.plan(seed), false).0 {
            panic!("{failure}");
        }
    }
}

#[test]
fn slow_disks_delay_writes() {
    pass(
        r#"
about = "x"
step = [
  { when = "leader", as = "a" },
  { after = "1s", put = { to = "a", key = "k" }, expect = "ok" },
  { slow_disk = { member = "all", sync = "2s" } },
  { put = { to = "a", key = "k" }, timeout = "1s", expect = "unknown" },
]
"#,
    );
}

/// The first delete gets no response in time, and is committed after the second, which has the same request and result.
/// Each must be matched with its own entry.
#[test]
fn equal_requests_match_the_entries_applied_before_their_responses() {
    let text = r#"
about = "x"
limits = { log_tail_bytes_max = 65536 }
timing = { election_ticks = 10 }
step = [
  { when = "leader", as = "a" },
  { member = "follower", as = "f" },
  { after = "1s" },
  { copy = { kind = "forward", from = "f", count = 1 }, as = "late" },
  { drop = { kind = "forward", from = "f" }, as = "lost" },
  { delete = { to = "f", key = "k" }, timeout = "30s", expect = "unknown", waits = true },
  { heal = "lost" },
  { delete = { to = "f", key = "k" }, expect = { count = 0, revision = 1 } },
  { release = { messages = "late" } },
  { after = "1s" },
]
"#;
    pass(text);
}
