//! Every check must have a test that makes it fail. A check in the sources whose name is not in the table fails here.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_sim::blackbox::CHECKS;
use holdfast_sim::plan::{Plan, PlantedFault, Profile};
use holdfast_sim::run::run_plan;
use holdfast_sim::workspace::workspace;

use crate::examples::Example;
use crate::planted;
use crate::world_examples::WorldExample;

/// The test that makes a check fail.
enum Canary {
    /// A planted fault (canary.rs) that this check detects.
    Fault(PlantedFault),
    /// An example (examples.rs, world_examples.rs) that this check refuses.
    Example,
    /// A test in this file.
    ThisFile,
    /// A unit test next to the check: file and name.
    Unit(&'static str, &'static str),
    /// A script in scenarios.rs whose expectations are not met.
    Script,
    /// No test, and the reason.
    Untested(&'static str),
}

/// All checks except for those of the black-box checker. Those are listed in `CHECKS`, and each has an example.
const TABLE: [(&str, Canary); 54] = [
    ("append", Canary::Fault(PlantedFault::GarbledAppend)),
    ("assert", Canary::Untested("any panic of the core")),
    ("auto_compaction", Canary::Fault(PlantedFault::EarlyCompaction)),
    ("busy", Canary::Fault(PlantedFault::NeedlessTurns)),
    ("calm_election", Canary::Example),
    ("calm_expiry", Canary::Example),
    ("calm_service", Canary::Example),
    ("codec", Canary::Fault(PlantedFault::GarbledMessage)),
    ("corruption", Canary::Fault(PlantedFault::DivergentValue)),
    (
        "determinism",
        Canary::Untested("compares two runs of one seed: needs a core that is not deterministic"),
    ),
    ("downgrade", Canary::Example),
    ("durability", Canary::Fault(PlantedFault::EarlyAck)),
    ("election", Canary::Fault(PlantedFault::GrantedVote)),
    ("expect", Canary::Script),
    ("halt", Canary::Fault(PlantedFault::HaltsWithoutReason)),
    ("handover", Canary::Example),
    ("hash_kv", Canary::Example),
    ("identity", Canary::Example),
    ("learner", Canary::Fault(PlantedFault::LearnersRefusal)),
    ("lease_checkpoint", Canary::Example),
    ("lease_deadline", Canary::Example),
    ("lease_early", Canary::Example),
    ("lease_late", Canary::Example),
    ("lease_remaining", Canary::Example),
    ("leftover", Canary::Example),
    (
        "log_matching",
        Canary::Unit("checks/cluster/member_log.rs", "logs_that_diverge_and_converge_do_not_match"),
    ),
    ("members", Canary::Example),
    ("memory", Canary::Fault(PlantedFault::IgnoredCredit)),
    ("no_progress", Canary::ThisFile),
    ("peer", Canary::Fault(PlantedFault::UncountedForgery)),
    ("permission", Canary::Example),
    ("raft", Canary::Fault(PlantedFault::WrongSender)),
    ("read", Canary::Example),
    ("real_time", Canary::Example),
    ("recovery", Canary::Fault(PlantedFault::FlushIsNoFlush)),
    ("refusal", Canary::Example),
    ("replay", Canary::Example),
    ("reply", Canary::Fault(PlantedFault::RepeatedResponse)),
    ("report", Canary::Example),
    ("script", Canary::Script),
    ("scrub", Canary::Example),
    ("send", Canary::Fault(PlantedFault::WrongReceiver)),
    (
        "stalled_leader",
        Canary::Unit("checks/cluster/stalls.rs", "a_leader_may_wait_for_its_disk_for_two_election_timeouts"),
    ),
    ("state_hash", Canary::Example),
    ("state_machine", Canary::Fault(PlantedFault::DivergentEntry)),
    ("strict", Canary::Example),
    ("takeover", Canary::Example),
    ("timeline", Canary::Example),
    ("timeout", Canary::Example),
    ("version", Canary::Fault(PlantedFault::FalseVersion)),
    ("watch", Canary::Example),
    ("wiped", Canary::Example),
    ("work", Canary::Example),
    ("write", Canary::Example),
];

/// The text of the sources in a directory.
fn sources_in(dir: &Path) -> String {
    let mut text = String::new();
    for entry in std::fs::read_dir(dir).expect("the sources are here") {
        let path = entry.expect("the sources are here").path();
        if path.is_dir() {
            text += &sources_in(&path);
        } else if path.extension().is_some_and(|ext| ext == "rs") {
            text += &std::fs::read_to_string(&path).expect("a source is text");
        }
    }
    text
}

/// The string literal with which a text begins, and what follows its comma.
fn literal(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.trim_start().strip_prefix('"')?.split_once('"')?;
    Some((name, rest.trim_start_matches(',')))
}

/// The literals that follow one of `starts`, each with the text after it.
fn literals_after<'a>(text: &'a str, starts: &'a [&str]) -> impl Iterator<Item = (&'a str, &'a str)> {
    starts.iter().flat_map(|start| text.split(*start).skip(1)).filter_map(literal)
}

#[test]
fn no_two_places_share_the_name_of_a_rule() {
    let text = sources_in(&workspace().join("sim/src"));
    let after_checks = literals_after(&text, &["fail(", "fail!(", "fail_step(", "require!("])
        .filter_map(|(_, rest)| literal(rest));
    let rules = literals_after(&text, &["rule: ", "broken!("]).chain(after_checks);
    let mut rules: Vec<&str> = rules.map(|(rule, _)| rule).filter(|rule| !rule.is_empty()).collect();
    assert!(rules.len() > 4 * TABLE.len(), "only {} rules are found", rules.len());

    rules.sort_unstable();
    for [rule, next] in rules.array_windows() {
        assert_ne!(rule, next, "two places have this name");
    }
}

#[test]
fn failure_names_its_check_and_its_rule() {
    let failure = planted::results(PlantedFault::WrongSender).flatten().next().expect("it is detected");

    assert!(failure.to_string().starts_with("FAIL safety/raft  [own-sender] m"), "{failure}");
}

#[test]
fn every_check_has_a_canary() {
    let text = sources_in(&workspace().join("sim/src"));
    let starts =
        ["check: ", "fail(", "fail_step(", "broken(", "require!(", "into_violation(", "Conflict::of("];
    let names: BTreeSet<String> = literals_after(&text, &starts).map(|(name, _)| name.to_owned()).collect();
    let mut listed: BTreeSet<String> = TABLE.iter().map(|(name, _)| (*name).to_owned()).collect();
    listed.extend(CHECKS.map(str::to_owned));
    assert_eq!(names, listed);
    assert_eq!(holdfast_sim::checks::NAMES.to_vec(), TABLE.map(|(name, _)| name).to_vec());
    let mut examples: Vec<_> = Example::all().iter().map(|example| example.refused_by).collect();
    examples.extend(WorldExample::all().iter().map(|example| example.refused_by));
    for name in CHECKS {
        assert!(examples.contains(&Some(name)), "{name}: no example");
    }
    for (name, canary) in &TABLE {
        match canary {
            Canary::Fault(fault) if !planted::faults().contains(fault) => {}
            Canary::Fault(fault) => assert!(is_detected(*fault, name), "{name}: does not detect {fault:?}"),
            Canary::Example => assert!(examples.contains(&Some(name)), "{name}: no example"),
            Canary::ThisFile => {}
            Canary::Script => {
                let scripts = include_str!("../../tests/scenarios.rs");
                assert!(scripts.contains(&format!("\"{name}: ")), "{name}: no script in scenarios.rs");
            }
            Canary::Unit(file, test) => {
                let path = workspace().join("sim/src").join(file);
                let text = std::fs::read_to_string(path).expect("the sources are here");
                assert!(text.contains(&format!("fn {test}()")), "{name}: no test {test} in {file}");
            }
            Canary::Untested(why) => assert!(!why.is_empty()),
        }
    }
}

/// Whether this check detects a planted fault in at least one seed.
fn is_detected(fault: PlantedFault, check: &str) -> bool {
    planted::results(fault).take(200).flatten().any(|failure| failure.violation.check == check)
}

#[test]
fn disk_that_never_flushes_is_no_progress() {
    let mut plan = Plan::draw_sized(1, Profile::NoFaults, 1);
    plan.members[0].disk.sync_ns = (1 << 50, 1 << 50);
    let failure = run_plan(plan, false).0.expect_err("nothing can be acknowledged");
    assert_eq!(failure.violation.check, "no_progress");
}
