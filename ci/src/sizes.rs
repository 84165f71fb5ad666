//! Finds files and lines that are too long. Clippy limits functions.

use crate::tree::{Finding, Tree};

const FILE_LINES_MAX: usize = 600;
const COLUMNS_MAX: usize = 120;

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources("") {
        if text.lines().count() > FILE_LINES_MAX {
            findings.push(Finding::new(path, 1, format!("a file of more than {FILE_LINES_MAX} lines")));
        }
    }
    for (path, text) in tree.files.iter().filter(|(path, _)| !path.starts_with(".cargo/")) {
        // The output of a program cannot be wrapped, so blocks of plain text in a page may be wider.
        let mut is_output = false;
        for (at, line) in text.lines().enumerate() {
            if let Some(language) = line.trim_start().strip_prefix("```") {
                is_output = language == "text";
            }
            if line.chars().count() > COLUMNS_MAX && !is_output {
                findings.push(Finding::new(
                    path,
                    at + 1,
                    format!("a line of more than {COLUMNS_MAX} columns"),
                ));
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
    fn long_files_and_lines_are_found() {
        let long = "x".repeat(121);
        let tree = Tree::of(&[
            ("a.md", &format!("{}\n```text\n{long}\n```\n{long}\n", "µ".repeat(120))),
            ("a.rs", &("\n".repeat(600) + &long)),
        ]);
        assert_eq!(
            lines(&check(&tree)),
            [
                "a.rs:1: a file of more than 600 lines",
                "a.md:5: a line of more than 120 columns",
                "a.rs:601: a line of more than 120 columns",
            ]
        );
    }
}
