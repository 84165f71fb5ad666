//! Checks which packages depend on which.

use std::path::Path;

use crate::manifest;
use crate::source;
use crate::tree::{Finding, Tree};

/// The dependencies that a package of the workspace may have.
struct Rule {
    folder: &'static str,
    /// Packages of the workspace, without the prefix `holdfast-`.
    may: &'static [&'static str],
    /// Packages of the workspace that are allowed only under `cfg(madsim)`.
    may_under_madsim: &'static [&'static str],
}

impl Rule {
    /// The name of its crate, without the prefix `holdfast_`.
    fn name(&self) -> &'static str {
        match self.folder {
            "sim/tools" => "sim_tools",
            "sim/madsim" => "madsim",
            "tests/report" => REPORT,
            folder => folder,
        }
    }
}

/// The package that the tests of all others may use.
const REPORT: &str = "report";

const RULES: [Rule; 13] = [
    Rule { folder: "core", may: &[], may_under_madsim: &[] },
    Rule { folder: "incident", may: &["core"], may_under_madsim: &[] },
    Rule { folder: "scenarios", may: &["core"], may_under_madsim: &[] },
    Rule { folder: "net", may: &["core"], may_under_madsim: &[] },
    Rule { folder: "server", may: &["ctl", "net", "scenarios", "incident", "core"], may_under_madsim: &[] },
    Rule { folder: "sim", may: &["scenarios", "incident", "core"], may_under_madsim: &[] },
    Rule { folder: "sim/tools", may: &["sim", "scenarios", "incident", "core"], may_under_madsim: &[] },
    Rule { folder: "sim/madsim", may: &["sim", "scenarios", "core", "net"], may_under_madsim: &["server"] },
    Rule {
        folder: "tests",
        may: &["server", "ctl", "net", "madsim", "sim", "scenarios", "incident", "core", REPORT],
        may_under_madsim: &[],
    },
    Rule { folder: "tests/report", may: &[], may_under_madsim: &[] },
    Rule { folder: "ctl", may: &["net", "incident", "core"], may_under_madsim: &[] },
    Rule { folder: "lab/rust", may: &[], may_under_madsim: &[] },
    Rule { folder: "ci", may: &[], may_under_madsim: &[] },
];

/// All external dependencies that the core may have. None of them does I/O, waits, starts threads or reads a clock.
const CORE_MAY: [&str; 8] = ["bytes", "crc32c", "protobuf", "raft", "rand", "rand_chacha", "sha1", "slog"];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in &tree.files {
        let Some(folder) = path.strip_suffix("/Cargo.toml") else { continue };
        match RULES.iter().find(|rule| rule.folder == folder) {
            Some(rule) => {
                check_manifest(rule, path, text, &mut findings);
                check_sources(rule, tree, &mut findings);
            }
            None => {
                findings.push(Finding::new(path, 1, format!("{folder} has no rule in ci/src/imports.rs")))
            }
        }
    }
    findings
}

fn check_manifest(rule: &Rule, path: &str, text: &str, findings: &mut Vec<Finding>) {
    for dependency in manifest::dependencies(text) {
        let name = dependency.name;
        if !dependency.is_from_workspace() {
            let text =
                format!("{name}: the version belongs into the workspace table (`{name}.workspace = true`)");
            findings.push(Finding::new(path, dependency.line, text));
        }
        let refusal = match name.strip_prefix("holdfast-") {
            Some(REPORT) if dependency.is_dev() => continue,
            Some(package) if rule.may.contains(&package) => continue,
            Some(package) if rule.may_under_madsim.contains(&package) && dependency.is_madsim() => continue,
            Some(package) if rule.may_under_madsim.contains(&package) => {
                format!("{} may depend on {name} only under cfg(madsim)", rule.folder)
            }
            Some(_) => format!("{} may not depend on {name}", rule.folder),
            None if rule.folder == "core" && !dependency.is_dev() && !CORE_MAY.contains(&name) => {
                format!("core may not depend on {name} (see ci/src/imports.rs)")
            }
            None => continue,
        };
        findings.push(Finding::new(path, dependency.line, refusal));
    }
}

/// Checks the paths in sources, because a package can also reach another one through a re-export.
fn check_sources(rule: &Rule, tree: &Tree, findings: &mut Vec<Finding>) {
    let prefix = format!("{}/", rule.folder);
    for (path, text) in tree.sources(&prefix).filter(|(path, _)| folder_of(path) == Some(rule.folder)) {
        for (at, line) in source::code(text).lines().enumerate() {
            for part in line.split("holdfast_").skip(1) {
                let package: String = part.chars().take_while(|c| source::is_word(*c)).collect();
                let package = package.as_str();
                let is_package = RULES.iter().any(|other| other.name() == package);
                let may = package == rule.name()
                    || package == REPORT
                    || rule.may.contains(&package)
                    || rule.may_under_madsim.contains(&package);
                if is_package && !may {
                    findings.push(Finding::new(
                        path,
                        at + 1,
                        format!("{} may not use holdfast_{package}", rule.folder),
                    ));
                }
            }
        }
    }
}

/// The folder of the package that contains a file. Packages can be inside the folders of others.
fn folder_of(path: &str) -> Option<&'static str> {
    let folders = RULES.iter().map(|rule| rule.folder);
    folders.filter(|folder| Path::new(path).starts_with(folder)).max_by_key(|folder| folder.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::lines;

    #[test]
    fn forbidden_dependencies_are_found() {
        let tree = Tree::of(&[
            ("Cargo.toml", "[workspace.dependencies]\nanything = \"1\"\n"),
            (
                "core/Cargo.toml",
                "[dependencies]\nbytes.workspace = true\ntokio.workspace = true\n[dev-dependencies]\ninsta.workspace = true\n",
            ),
            (
                "net/Cargo.toml",
                "[dependencies]\nholdfast-core.workspace = true\nholdfast-server.workspace = true\n",
            ),
            (
                "sim/madsim/Cargo.toml",
                "[dependencies]\nholdfast-server.workspace = true\n[target.'cfg(madsim)'.dependencies]\nholdfast-server.workspace = true\n",
            ),
            ("server/Cargo.toml", "[dependencies]\nserde = \"1\"\nholdfast-ci.workspace = true\n"),
            ("extra/Cargo.toml", ""),
        ]);
        assert_eq!(
            lines(&check(&tree)),
            [
                "core/Cargo.toml:3: core may not depend on tokio (see ci/src/imports.rs)",
                "extra/Cargo.toml:1: extra has no rule in ci/src/imports.rs",
                "net/Cargo.toml:3: net may not depend on holdfast-server",
                "server/Cargo.toml:2: serde: the version belongs into the workspace table (`serde.workspace = true`)",
                "server/Cargo.toml:3: server may not depend on holdfast-ci",
                "sim/madsim/Cargo.toml:2: sim/madsim may depend on holdfast-server only under cfg(madsim)",
            ]
        );
    }

    #[test]
    fn forbidden_imports_are_found() {
        let tree = Tree::of(&[
            ("net/Cargo.toml", ""),
            (
                "net/src/lib.rs",
                "use holdfast_core::Node;\n// holdfast_server\nuse holdfast_server::config;\nlet holdfast_x = holdfast_net::y;\n",
            ),
            ("sim/Cargo.toml", ""),
            ("sim/src/lib.rs", "use holdfast_sim_tools::demo;\n"),
            ("sim/madsim/Cargo.toml", ""),
            ("sim/madsim/src/lib.rs", "use holdfast_net::proto;\n"),
        ]);
        assert_eq!(
            lines(&check(&tree)),
            [
                "net/src/lib.rs:3: net may not use holdfast_server",
                "sim/src/lib.rs:1: sim may not use holdfast_sim_tools"
            ]
        );
    }
}
