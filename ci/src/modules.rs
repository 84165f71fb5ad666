//! Checks that each source file is compiled: it is the root of a crate, or a module of another file. The compiler does
//! not mention other files, and `cargo test` would miss the tests in them. Also checks the names of the files.

use crate::source;
use crate::tree::{Finding, Tree};

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, _) in tree.sources("") {
        if path.ends_with("/mod.rs") {
            findings.push(Finding::new(path, 1, "name this file after its module"));
        } else if path.ends_with("_tests.rs") {
            findings.push(Finding::new(path, 1, "make this file a part `tests` of its module"));
        } else if !(is_root(tree, path) || is_declared(tree, path) || is_named(tree, path)) {
            findings.push(Finding::new(path, 1, "no `mod` names this file, so it is not compiled"));
        }
    }
    findings
}

/// Whether the file is the root of a crate.
fn is_root(tree: &Tree, path: &str) -> bool {
    let targets = tree.packages.values().filter_map(|package| package["targets"].as_array()).flatten();
    let end = format!("/{path}");
    targets.filter_map(|target| target["src_path"].as_str()).any(|root| root.ends_with(&end))
}

/// Whether the file above it in the tree of modules has a `mod` for it. That may be any root in the same folder.
fn is_declared(tree: &Tree, path: &str) -> bool {
    let stem = path.trim_end_matches(".rs");
    let (folder, name) = stem.rsplit_once('/').unwrap_or(("", stem));
    let declaration = format!("mod {name};");
    let is_above = |other: &str| {
        let is_beside = other.rsplit_once('/').is_some_and(|(others_folder, _)| others_folder == folder);
        other.strip_suffix(".rs") == Some(folder) || (is_beside && is_root(tree, other))
    };
    tree.sources("").any(|(other, text)| is_above(other) && source::code(text).contains(&declaration))
}

/// Whether an attribute or a manifest has its path.
fn is_named(tree: &Tree, path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let ends = [format!("/{name}\""), format!("\"{name}\"")];
    let mut lines = tree.files.values().flat_map(|text| text.lines());
    lines.any(|line| line.contains("path = ") && ends.iter().any(|end| line.contains(end)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::lines;

    #[test]
    fn lost_and_misnamed_files_are_found() {
        let mut tree = Tree::of(&[
            ("src/lib.rs", "mod used;\n// mod unused;\n#[path = \"named.rs\"]\nmod tests;\n"),
            ("src/used.rs", "mod part;\n"),
            ("src/used/part.rs", ""),
            ("src/named.rs", ""),
            ("src/unused.rs", ""),
            ("src/a/mod.rs", ""),
            ("src/a_tests.rs", ""),
        ]);
        let package = serde_json::json!({"targets": [{"src_path": "/a/src/lib.rs"}]});
        tree.packages.insert("Cargo.toml".into(), package);
        assert_eq!(
            lines(&check(&tree)),
            [
                "src/a/mod.rs:1: name this file after its module",
                "src/a_tests.rs:1: make this file a part `tests` of its module",
                "src/unused.rs:1: no `mod` names this file, so it is not compiled"
            ]
        );
    }
}
