//! Finds lines of pages and manifests that do not fit an editor.

use crate::tree::{Finding, Tree};

pub const COLUMNS_MAX: usize = 120;

/// The output of a program cannot be wrapped, so blocks of plain text may be wider.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in
        tree.files.iter().filter(|(path, _)| path.ends_with(".md") || path.ends_with("Cargo.toml"))
    {
        let mut is_output = false;
        for (at, line) in text.lines().enumerate() {
            if let Some(language) = line.trim_start().strip_prefix("```") {
                is_output = language == "text";
            }
            let columns = line.chars().count();
            if columns > COLUMNS_MAX && !is_output {
                let text = format!("a line of {columns} columns (at most {COLUMNS_MAX})");
                findings.push(Finding::new(path, at + 1, text));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::lines;

    #[test]
    fn long_lines_are_found_except_in_output() {
        let (fits, long) = ("µ".repeat(120), "x".repeat(121));
        let page = format!("{fits}\n```text\n{long}\n```\n{long}\n");
        let tree = Tree::of(&[("a.md", &page), ("core/Cargo.toml", &long), ("core/src/lib.rs", &long)]);
        assert_eq!(
            lines(&check(&tree)),
            [
                "a.md:5: a line of 121 columns (at most 120)",
                "core/Cargo.toml:1: a line of 121 columns (at most 120)"
            ]
        );
    }
}
