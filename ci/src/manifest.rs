//! Finds the dependencies in a `Cargo.toml`, with their line numbers.
//! It reads lines instead of parsing TOML, because findings refer to lines, and each dependency has a line of its own.

/// A dependency in a manifest.
#[derive(Debug, PartialEq, Eq)]
pub struct Dependency<'a> {
    pub name: &'a str,
    pub line: usize,
    /// The header of its section, without the brackets.
    pub section: &'a str,
    /// The text after the name, including the comment.
    pub rest: &'a str,
    /// Whether the line before it is a comment.
    pub has_comment: bool,
}

impl Dependency<'_> {
    /// Whether it is used only by tests, examples and benches.
    pub fn is_dev(&self) -> bool {
        self.section.contains("dev-dependencies")
    }

    /// Whether it is used only in the simulator with whole servers (ring 2).
    pub fn is_madsim(&self) -> bool {
        self.section.contains("cfg(madsim)")
    }

    /// Whether its version comes from the workspace table.
    pub fn is_from_workspace(&self) -> bool {
        let value = without_comment(self.rest).replace(' ', "");
        value.contains("workspace=true")
    }
}

/// The dependencies in all sections whose name ends in `dependencies`, including the workspace table.
pub fn dependencies(text: &str) -> Vec<Dependency<'_>> {
    let mut found = Vec::new();
    let mut section = "";
    let mut is_comment = false;
    for (at, line) in text.lines().enumerate() {
        let line = line.trim();
        let has_comment = std::mem::replace(&mut is_comment, line.starts_with("# "));
        if let Some(header) = line.strip_prefix('[') {
            section = header.split(']').next().unwrap_or(header);
            // In `[dependencies.name]`, the name is in the header.
            if let Some((before, name)) = section.rsplit_once("dependencies.") {
                let section = &section[..before.len() + "dependencies".len()];
                found.push(Dependency { name, line: at + 1, section, rest: "", has_comment });
            }
        } else if section.ends_with("dependencies") {
            let end = line
                .find(|c: char| !(c.is_ascii_alphanumeric() || c == '-' || c == '_'))
                .unwrap_or(line.len());
            let (name, rest) = line.split_at(end);
            if !name.is_empty() && without_comment(rest).contains('=') {
                found.push(Dependency { name, line: at + 1, section, rest, has_comment });
            }
        }
    }
    found
}

/// The part of a line before its comment.
pub fn without_comment(line: &str) -> &str {
    before(line, '#')
}

/// The part of a line before the first `mark` that is not in a string.
pub fn before(line: &str, mark: char) -> &str {
    let mut quote = None;
    for (at, c) in line.char_indices() {
        match (quote, c) {
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), c) if open == c => quote = None,
            (None, c) if c == mark => return &line[..at],
            _ => {}
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_of_all_sections() {
        let text = "[package]\nname = \"x\"\n[dependencies]\n# why\na.workspace = true\n# b = \"1\"\n\
                    [dev-dependencies]\nc = { workspace = true }\n[target.'cfg(madsim)'.dependencies]\nd = \"1#2\"\n\
                    [dependencies.e]\nversion = \"1\"\n[lints]\nworkspace = true\n";
        let found = dependencies(text);
        let names: Vec<(&str, usize, bool)> =
            found.iter().map(|found| (found.name, found.line, found.is_from_workspace())).collect();
        assert_eq!(names, [("a", 5, true), ("c", 8, true), ("d", 10, false), ("e", 11, false)]);
        assert!(found[0].has_comment && !found[2].has_comment);
        assert!(found[1].is_dev() && found[2].is_madsim() && !found[0].is_dev() && !found[0].is_madsim());
    }
}
