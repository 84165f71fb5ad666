//! Checks how dependencies and cargo's settings are written, which `cargo metadata` does not show.

use crate::tree::{Finding, Tree};

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in
        tree.files.iter().filter(|(path, _)| path.ends_with(".toml") || path.starts_with(".cargo/"))
    {
        let mut section = "";
        let mut previous = "";
        for (at, line) in text.lines().enumerate() {
            if line.starts_with('[') {
                section = line;
            }
            findings.extend(fault(section, previous, line).map(|text| Finding::new(path, at + 1, text)));
            previous = line;
        }
    }
    findings
}

fn fault(section: &str, previous: &str, line: &str) -> Option<&'static str> {
    let (key, _) = line.split('#').next()?.split_once('=')?;
    let is_in_string = key.matches('"').count() % 2 == 1;
    if key.contains("rustflags") && !is_in_string {
        Some("rustflags here would also apply to the release build")
    } else if section.starts_with("[workspace.dependencies") {
        let has_reason = key.starts_with("holdfast-") || previous.starts_with("# ");
        (!has_reason).then_some("a dependency needs a comment with its reason")
    } else {
        let has_own_version = section.contains("dependencies") && !line.contains("workspace = true");
        has_own_version.then_some("the version belongs in the workspace table")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::lines;

    #[test]
    fn compiler_flags_missing_reasons_and_own_versions_are_found() {
        let tree = Tree::of(&[
            (".cargo/config.toml", "# rustflags = []\na = [\n\"build.rustflags=[]\"]\nbuild.rustflags = []"),
            ("Cargo.toml", "[workspace.dependencies]\nholdfast-a = {}\n# Why.\nb = '1'\n## Heading\nc = '1'"),
            ("net/Cargo.toml", "[dependencies]\nb.workspace = true\nc = '1'\n[lib]\ntest = false"),
        ]);
        assert_eq!(
            lines(&check(&tree)),
            [
                ".cargo/config.toml:4: rustflags here would also apply to the release build",
                "Cargo.toml:6: a dependency needs a comment with its reason",
                "net/Cargo.toml:3: the version belongs in the workspace table",
            ]
        );
    }
}
