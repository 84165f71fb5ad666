//! Checks that each module of the server imports only from lower floors. ARCHITECTURE.md explains the floors.

use crate::source;
use crate::tree::{Finding, Tree};

const SERVER: &str = "server/src/";

/// The top-level modules of the server, lowest floor first.
const FLOORS: [&[&str]; 9] = [
    &["config"],
    &["event", "host", "relay", "users"],
    &["logs", "tls"],
    &["journal", "metrics"],
    &["disk", "http"],
    &["peers"],
    &["member"],
    &["check_config", "lab", "proxy", "serve"],
    &["command"],
];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources(SERVER) {
        let mut names = path[SERVER.len()..].trim_end_matches(".rs").split('/');
        let module = names.next().unwrap_or_default();
        let is_top = names.clone().next().is_none();
        if ["bin", "earlier_names", "lib"].contains(&module) || names.any(|name| name == "tests") {
            continue;
        }
        let Some(floor) = floor_of(module) else {
            findings.push(Finding::new(path, 1, format!("{module} has no floor in ci/src/floors.rs")));
            continue;
        };
        let code = source::code_without_tests(text);
        let roots: &[&str] = if is_top { &["crate::", "super::"] } else { &["crate::"] };
        for (at, root) in roots.iter().flat_map(|root| code.match_indices(root)) {
            for other in first_names(&code[at + root.len()..]) {
                if other != module && floor_of(other).is_some_and(|other| other >= floor) {
                    let line = 1 + code[..at].matches('\n').count();
                    findings.push(Finding::new(path, line, format!("{module} may not use {other}")));
                }
            }
        }
    }
    findings
}

fn floor_of(module: &str) -> Option<usize> {
    FLOORS.iter().position(|modules| modules.contains(&module))
}

/// The first name of the path at the start of `code`, or of each path in its braces.
fn first_names(code: &str) -> Vec<&str> {
    let mut starts = Vec::new();
    let mut depth = 0;
    for (at, c) in code.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ if depth == 0 => starts.push(at),
            _ => {}
        }
        if depth == 0 {
            break;
        }
        if depth == 1 && matches!(c, '{' | ',') {
            starts.push(at + 1);
        }
    }
    starts
        .into_iter()
        .filter_map(|at| code[at..].trim_start().split(|c| !source::is_word(c)).next())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::lines;

    #[test]
    fn imports_from_the_same_or_a_higher_floor_are_found() {
        let tree = Tree::of(&[
            (
                "server/src/config/file.rs",
                "use crate::config::Url;\nuse super::logs;\nfn f() { crate::lab::g() }\n",
            ),
            ("server/src/disk.rs", "use crate::{config::{member, lab}, http};\nuse super::peers;\n"),
            ("server/src/disk/tests.rs", "use crate::member;\n"),
            ("server/src/extra.rs", ""),
            ("server/src/host.rs", "#[cfg(test)]\nmod tests { use crate::member; }\n"),
        ]);
        assert_eq!(
            lines(&check(&tree)),
            [
                "server/src/config/file.rs:3: config may not use lab",
                "server/src/disk.rs:1: disk may not use http",
                "server/src/disk.rs:2: disk may not use peers",
                "server/src/extra.rs:1: extra has no floor in ci/src/floors.rs",
            ]
        );
    }
}
