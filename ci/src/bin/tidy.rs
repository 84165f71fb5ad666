//! `cargo tidy`: checks the formatting, then runs `holdfast_ci::check`. The exit code is 1 if anything was found.

use holdfast_ci::tree::{Tree, cargo};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

fn main() -> ExitCode {
    let root = root();
    let is_formatted = is_formatted(&root);
    let tree = match Tree::read(&root) {
        Ok(tree) => tree,
        Err(error) => {
            eprintln!("tidy: cannot read {}: {error}", root.display());
            return ExitCode::FAILURE;
        }
    };
    let findings = holdfast_ci::check(&tree);
    for finding in &findings {
        eprintln!("{finding}");
    }
    if !findings.is_empty() {
        eprintln!("tidy: {} findings", findings.len());
    }
    if !is_formatted {
        eprintln!("tidy: run `cargo fmt --all`");
    }
    if findings.is_empty() && is_formatted { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The repository. Cargo sets the package's folder at run time, which stays correct after a checkout was moved.
fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    package.parent().map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// Runs `cargo fmt --check`, which prints the file and line of each difference.
fn is_formatted(root: &Path) -> bool {
    match cargo(root).args(["fmt", "--all", "--check"]).status() {
        Ok(status) => status.success(),
        Err(error) => {
            eprintln!("tidy: cannot run cargo fmt: {error}");
            false
        }
    }
}
