//! The changes of the core that cargo-mutants lists, and the order in which they are drawn.

use std::ops::Range;
use std::path::Path;

use holdfast_sim::rng::mix;
use serde_json::Value;

use crate::mutants::MutationError;

/// A change of the core: it replaces a part of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Its place and description, such as `core/src/seen.rs:49:21: replace < with <= in AppliedRequests::admit`.
    pub name: String,
    /// Relative to the root of the workspace.
    pub file: String,
    /// Lines and columns of the replaced part. Both count from 1, and columns count characters.
    pub span: Range<(usize, usize)>,
    pub replacement: String,
    /// The kind of change, as cargo-mutants calls it.
    pub genre: String,
}

impl Change {
    fn parse(listed: &Value) -> Option<Change> {
        let text = |field: &str| listed[field].as_str().map(str::to_owned);
        let number = |end: &str, field: &str| usize::try_from(listed["span"][end][field].as_u64()?).ok();
        let place = |end: &str| number(end, "line").zip(number(end, "column"));
        Some(Change {
            name: text("name")?.replace(['\t', '\n'], " "),
            file: text("file")?,
            span: place("start")?..place("end")?,
            replacement: text("replacement")?,
            genre: text("genre")?,
        })
    }

    /// The bytes of its file that it replaces.
    pub fn bytes(&self, source: &str) -> Range<usize> {
        let offset = |(line, column): (usize, usize)| {
            let start: usize = source.split_inclusive('\n').take(line - 1).map(str::len).sum();
            start + source[start..].chars().take(column - 1).map(char::len_utf8).sum::<usize>()
        };
        offset(self.span.start)..offset(self.span.end)
    }

    /// Its line after the change. With the description, this identifies a change even after other lines have moved.
    pub fn changed_line(&self, source: &str) -> String {
        let bytes = self.bytes(source);
        let before = source[..bytes.start].rsplit('\n').next().unwrap_or_default();
        let after = source[bytes.end..].split('\n').next().unwrap_or_default();
        let line = format!("{before}{}{after}", self.replacement);
        // A deleted line is known by its old text.
        let line =
            if line.trim().is_empty() { source[bytes].lines().next().unwrap_or_default() } else { &line };
        line.trim().to_owned()
    }
}

/// Lists all changes of the core outside of its tests. Errors: cargo-mutants is missing, or prints something else.
pub fn list(workspace: &Path) -> Result<Vec<Change>, MutationError> {
    let mut cargo = holdfast_sim::workspace::cargo(workspace);
    cargo.args(["mutants", "--list", "--json", "--package", "holdfast-core"]);
    let output = cargo.output().map_err(|error| MutationError::io(Path::new("cargo"), error))?;
    let listed: Option<Vec<Value>> = serde_json::from_slice(&output.stdout).ok();
    let changes = listed.and_then(|listed| listed.iter().map(Change::parse).collect());
    changes
        .ok_or_else(|| MutationError::List { output: String::from_utf8_lossy(&output.stderr).into_owned() })
}

/// Shuffles the changes. The same `draw` gives the same order.
pub fn draw(mut changes: Vec<Change>, draw: u64) -> Vec<Change> {
    changes.sort_by_cached_key(|change| mix(draw, change.name.as_bytes()));
    changes
}

/// The change that replaces the first `old` of `source`.
#[cfg(test)]
pub fn example(source: &str, genre: &str, old: &str, new: &str) -> Change {
    let start = source.find(old).expect("the source contains the old text");
    let place = |offset: usize| {
        let mut lines = source[..offset].split('\n');
        (lines.clone().count(), lines.next_back().unwrap_or_default().chars().count() + 1)
    };
    let name = format!("a.rs:1:1: replace {old} with {new}");
    let span = place(start)..place(start + old.len());
    Change { name, file: "a.rs".into(), span, replacement: new.into(), genre: genre.into() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn listed_change_is_found_in_its_file() {
        let span = json!({"start": {"line": 2, "column": 13}, "end": {"line": 2, "column": 14}});
        let listed = json!({"name": "n", "file": "a.rs", "span": span, "replacement": "<=", "genre": "BinaryOperator"});
        let change = Change::parse(&listed).expect("all fields are there");
        let source = "fn f() {\n    g(\"§\", a< b)\n}\n";
        assert_eq!(&source[change.bytes(source)], "<");
        assert_eq!(change.changed_line(source), "g(\"§\", a<= b)");
        assert_eq!(Change::parse(&json!({"name": "n"})), None);
    }

    #[test]
    fn order_depends_only_on_the_draw() {
        let changes: Vec<Change> =
            (0..20).map(|new| example("a", "FnValue", "a", &new.to_string())).collect();
        let reversed = changes.iter().rev().cloned().collect();
        assert_eq!(draw(changes.clone(), 1), draw(reversed, 1));
        assert_ne!(draw(changes.clone(), 1), draw(changes, 2));
    }
}
