//! The lines of the core that are newer than a commit. An even draw would hardly meet them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use super::change::Change;
use crate::mutants::MutationError;

/// Files and numbers of lines.
pub struct NewLines(BTreeSet<(String, usize)>);

impl NewLines {
    pub fn since(workspace: &Path, commit: &str) -> Result<NewLines, MutationError> {
        let mut git = Command::new("git");
        git.current_dir(workspace).args([
            "diff-index",
            "--unified=0",
            "--end-of-options",
            commit,
            "--",
            "core/src",
        ]);

        let output = git.output().map_err(|error| MutationError::io(Path::new("git"), error))?;
        if !output.status.success() {
            return Err(MutationError::Git { output: String::from_utf8_lossy(&output.stderr).into_owned() });
        }
        Ok(NewLines::of_diff(&String::from_utf8_lossy(&output.stdout)))
    }

    fn of_diff(diff: &str) -> NewLines {
        let mut lines = BTreeSet::new();
        let mut file = "";
        let mut number = 0;

        for line in diff.lines() {
            if let Some(name) = line.strip_prefix("+++ ") {
                file = name.trim_start_matches("b/");
            } else if let Some(first) = first_line_of_hunk(line) {
                number = first;
            } else if line.starts_with('+') {
                lines.insert((file.to_owned(), number));
                number += 1;
            }
        }
        NewLines(lines)
    }

    /// Takes a change in a new line and one in an old line in turn, as long as there are both.
    pub fn alternate(&self, changes: Vec<Change>) -> Vec<Change> {
        let is_new = |change: &Change| self.0.contains(&(change.file.clone(), change.span.start.0));
        let (new, old): (Vec<_>, Vec<_>) = changes.into_iter().partition(is_new);
        new.into_iter().zip(old).flat_map(|(new, old)| [new, old]).collect()
    }
}

/// The 12 of `@@ -10,2 +12,3 @@`.
fn first_line_of_hunk(header: &str) -> Option<usize> {
    let (_, added) = header.strip_prefix("@@ ")?.split_once('+')?;
    added.split([',', ' ']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_added_lines_are_new() {
        let diff = "--- a/x\n+++ b/x\n@@ -1 +1,2 @@\n-a\n+b\n+c\n@@ -5 +5,0 @@\n-d\n@@ -8,0 +9 @@ fn f\n+e";
        assert_eq!(NewLines::of_diff(diff).0, [1, 2, 9].map(|line| ("x".to_owned(), line)).into());
    }
}
