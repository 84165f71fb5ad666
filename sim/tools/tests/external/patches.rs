//! The planted bugs apply to the current sources.

use std::process::Command;

use holdfast_sim::workspace::workspace;
use holdfast_sim_tools::mutants::{MutationRun, Patch, Ring};

fn patches(ring: Ring) -> Vec<Patch> {
    let run =
        MutationRun { workspace: workspace(), ring, only: None, seeds: 1, base: 1, jobs: 1, fresh: false };
    run.patches().expect("every patch has a header and a diff")
}

#[test]
fn every_mutant_applies_to_the_sources_as_they_are() {
    if !holdfast_report::is_installed(&["git"]) {
        return;
    }
    let mut refused = Vec::new();
    let workspace = workspace();
    for patch in [Ring::Core, Ring::Server].into_iter().flat_map(patches) {
        let mut git = Command::new("git");
        git.args(["apply", "--check"]).arg(&patch.path).current_dir(&workspace);
        // If the sources have no repository of their own, git must not use one that contains them.
        git.env("GIT_CEILING_DIRECTORIES", workspace.parent().unwrap_or(&workspace));
        let output = git.output().expect("git starts");
        if !output.status.success() {
            refused.push(format!("{}: {}", patch.name, String::from_utf8_lossy(&output.stderr).trim()));
        }
    }
    assert!(refused.is_empty(), "patches in sim/mutants that do not apply:\n{}", refused.join("\n"));
}
