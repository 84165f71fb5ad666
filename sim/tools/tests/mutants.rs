//! The planted bugs apply to the current sources and cover the bug catalogue.

use std::process::Command;

use holdfast_sim::workspace::workspace;
use holdfast_sim_tools::mutants::{MutationRun, Patch, Ring, check_names};

/// Numbers of the bugs in the catalogue.
const CATALOGUE: [u32; 64] = [
    1, 2, 3, 5, 6, 9, 11, 13, 16, 17, 18, 20, 21, 23, 25, 27, 28, 30, 32, 34, 36, 38, 39, 40, 42, 44, 46, 47,
    48, 49, 50, 53, 55, 56, 58, 60, 62, 64, 65, 67, 69, 71, 72, 76, 77, 78, 80, 82, 84, 85, 87, 89, 90, 92,
    94, 96, 97, 100, 102, 104, 106, 107, 109, 111,
];

fn patches(ring: Ring) -> Vec<Patch> {
    let run =
        MutationRun { workspace: workspace(), ring, only: None, seeds: 1, base: 1, jobs: 1, fresh: false };
    run.patches().expect("every patch has a header and a diff")
}

#[test]
fn every_mutant_applies_to_the_sources_as_they_are() {
    let mut refused = Vec::new();
    for patch in [Ring::Core, Ring::Server].into_iter().flat_map(patches) {
        let git =
            Command::new("git").args(["apply", "--check"]).arg(&patch.path).current_dir(workspace()).output();
        let output = git.expect("git is installed");
        if !output.status.success() {
            refused.push(format!("{}: {}", patch.name, String::from_utf8_lossy(&output.stderr).trim()));
        }
    }
    assert!(refused.is_empty(), "patches in sim/mutants that do not apply:\n{}", refused.join("\n"));
}

#[test]
fn every_entry_of_the_catalogue_is_planted_or_excused() {
    let path = workspace().join("sim/mutants/not-planted.txt");
    let not_planted = std::fs::read_to_string(path).expect("entries without a patch");
    let with_reason =
        not_planted.lines().filter(|line| line.starts_with('B')).flat_map(|line| line.split(", "));
    let with_reason: Vec<&str> = with_reason.map(|entry| entry.trim_start_matches('B')).collect();
    let planted: Vec<String> = patches(Ring::Core).into_iter().map(|patch| patch.name).collect();
    for entry in CATALOGUE {
        let number = format!("{entry:02}");
        let is_planted = planted.iter().any(|name| name.starts_with(&format!("B{number}-")));
        assert!(
            is_planted || with_reason.contains(&number.as_str()),
            "B{number} has neither a patch nor a reason why it has none"
        );
    }
}

#[test]
fn every_mutant_named_by_a_scenario_exists() {
    let named_mutants =
        check_names(&workspace(), &patches(Ring::Core)).unwrap_or_else(|error| panic!("{error}"));
    assert!(named_mutants > 0, "some scenarios name mutants");
}
