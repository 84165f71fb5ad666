//! Checks which packages depend on which.

use serde_json::Value;

use crate::source;
use crate::tree::{Finding, Tree};

/// Each package, and the packages that it may import. The names lack the prefix `holdfast-`.
const IMPORTS: &[(&str, &[&str])] = &[
    ("core", &[]),
    ("protobuf-build", &[]),
    ("archive", &["core"]),
    ("incident", &["core"]),
    ("scenarios", &["core"]),
    ("api", &["core"]),
    ("client", &["api", "core"]),
    ("etcd-files", &["api", "core"]),
    ("net", &["etcd-files", "api", "core"]),
    ("ctl", &["archive", "client", "etcd-files", "api", "incident", "core"]),
    ("member", &["net", "client", "api", "incident", "core"]),
    ("lab-server", &["member", "ctl", "net", "api", "scenarios", "incident", "core"]),
    ("proxy", &["member", "ctl", "net", "client", "api", "core"]),
    ("server", &["lab-server", "proxy", "member", "ctl", "archive", "net", "api", "incident", "core"]),
    ("sim", &["archive", "scenarios", "incident", "core"]),
    ("sim-tools", &["sim", "scenarios", "incident", "core"]),
    ("madsim", &["member", "net", "sim", "scenarios", "core"]),
    (
        "tests",
        &[
            "server",
            "lab-server",
            "proxy",
            "member",
            "ctl",
            "archive",
            "net",
            "madsim",
            "sim",
            "scenarios",
            "incident",
            "core",
            REPORT,
        ],
    ),
    ("bench", &["tests", "member", "net", "sim", "core", REPORT]),
    ("counts", &["core"]),
    (REPORT, &[]),
    ("lab", &[]),
    ("ci", &[]),
];

/// The imports that are allowed only under `cfg(madsim)`.
const ONLY_UNDER_MADSIM: &[(&str, &str)] = &[("madsim", "member")];

/// The package that the tests of all others may use.
const REPORT: &str = "report";

/// All libraries that the core may use. None of them does I/O, waits, starts threads or reads a clock.
const CORE_LIBRARIES: &[&str] =
    &["bytes", "crc32c", "protobuf", "raft", "rand", "rand_chacha", "serde", "sha1", "slog"];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for path in tree.files.keys().filter(|path| path.ends_with("/Cargo.toml")) {
        let package = tree.packages.get(path).unwrap_or(&Value::Null);
        let Some((name, allowed)) = IMPORTS.iter().find(|(name, _)| short_name(package) == Some(name)) else {
            findings.push(Finding::new(
                path,
                1,
                "add this package to the workspace and to ci/src/imports.rs",
            ));
            continue;
        };
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            if !is_allowed(name, allowed, dependency) {
                findings.push(Finding::new(
                    path,
                    1,
                    format!("ci/src/imports.rs forbids {}", dependency["name"]),
                ));
            }
        }
    }
    // The re-export of a whole crate would let other packages import it without a dependency.
    for (path, text) in tree.sources("").filter(|(_, text)| text.contains("pub use holdfast_")) {
        let code = source::code(text);
        for (at, start) in code.match_indices("pub use holdfast_") {
            if code[at + start.len()..].trim_start_matches(source::is_word).starts_with(';') {
                findings.push(Finding::at(path, &code, at, "re-export items, not a whole crate"));
            }
        }
    }
    findings
}

fn is_allowed(name: &str, allowed: &[&str], dependency: &Value) -> bool {
    let is_for_tests = dependency["kind"] == "dev";
    match short_name(dependency) {
        Some(REPORT) if is_for_tests => true,
        // The recipes in Rust are examples of ctl, and import the messages as users do.
        Some("net") if name == "ctl" => is_for_tests,
        Some(other) if ONLY_UNDER_MADSIM.contains(&(name, other)) => dependency["target"] == "cfg(madsim)",
        Some(other) => allowed.contains(&other),
        None => {
            name != "core"
                || is_for_tests
                || CORE_LIBRARIES.iter().any(|library| dependency["name"] == *library)
        }
    }
}

/// The name of a package or a dependency in `IMPORTS`; `None` if it is not ours.
fn short_name(package: &Value) -> Option<&str> {
    match package["name"].as_str()? {
        "holdfast" => Some("server"),
        "protobuf-build" => Some("protobuf-build"),
        name => name.strip_prefix("holdfast-"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn forbidden_dependencies_are_found() {
        for (name, dependency, finding_count) in [
            ("holdfast-core", json!({"name": "bytes"}), 0),
            ("holdfast-core", json!({"name": "tokio"}), 1),
            ("holdfast-core", json!({"name": "holdfast-report", "kind": "dev"}), 0),
            ("holdfast-core", json!({"name": "holdfast-report"}), 1),
            ("holdfast-madsim", json!({"name": "holdfast-member", "target": "cfg(madsim)"}), 0),
            ("holdfast-madsim", json!({"name": "holdfast-member"}), 1),
            ("holdfast-unknown", json!({"name": "bytes"}), 1),
        ] {
            let mut tree = Tree::of(&[("a/Cargo.toml", "")]);
            tree.packages.insert("a/Cargo.toml".into(), json!({"name": name, "dependencies": [dependency]}));
            assert_eq!(check(&tree).len(), finding_count, "{name}: {dependency}");
        }
        assert_eq!(
            check(&Tree::of(&[("a.rs", "pub use holdfast_net;\npub use holdfast_net::tls;")])).len(),
            1
        );
    }
}
