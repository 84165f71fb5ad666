//! Checks for CI and for developers.
//!
//! `cargo tidy` checks what the compiler and clippy do not: dependencies between packages and between the server's
//! modules, files that are not compiled, words that are banned in the core, sizes of files, functions and lines, and
//! versions of dependencies. Each check receives the repository as texts in memory and returns findings, so that its
//! tests can use a repository of three lines with an error.
//! This package has no dependencies, so that it builds in a second and never causes a version conflict.

pub mod bans;
pub mod dependencies;
pub mod exceptions;
pub mod floors;
pub mod imports;
pub mod manifest;
pub mod modules;
pub mod sizes;
pub mod source;
pub mod tree;
pub mod widths;

use tree::{Finding, Tree};

/// Runs all checks. The findings are sorted by file and line.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(imports::check(tree));
    findings.extend(floors::check(tree));
    findings.extend(modules::check(tree));
    findings.extend(bans::check(tree));
    findings.extend(sizes::check(tree));
    findings.extend(widths::check(tree));
    findings.extend(dependencies::check(tree));
    let mut findings = exceptions::settle(tree, findings);
    findings.sort();
    findings
}
