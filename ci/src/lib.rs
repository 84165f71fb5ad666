//! The checks of `cargo tidy`: the rules of this repository that the compiler, clippy and cargo-deny cannot express.
//!
//! Each check receives the repository in memory and returns findings, so that its tests can use a repository of three
//! lines with an error. The only dependency reads the output of `cargo metadata`, so that the package builds quickly.

mod bans;
mod dependencies;
mod floors;
mod imports;
mod modules;
mod sizes;
mod source;
pub mod tree;
mod type_names;

use tree::{Finding, Tree};

/// Runs all checks. The findings are sorted by file and line.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let checks = [
        bans::check,
        dependencies::check,
        floors::check,
        imports::check,
        modules::check,
        sizes::check,
        type_names::check,
    ];
    let mut findings: Vec<Finding> = checks.iter().flat_map(|check| check(tree)).collect();
    findings.sort();
    findings
}
