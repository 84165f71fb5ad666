//! Checks that each top-level module imports only from lower floors. ARCHITECTURE.md explains the floors.

use crate::source;
use crate::tree::{Finding, Tree};

/// The top-level modules of a crate, lowest floor first.
type Floors = &'static [&'static [&'static str]];

const FOLDERS: &[(&str, Floors)] =
    &[("core/src/", CORE), ("server/member/src/", MEMBER), ("server/ctl/src/", CTL)];

const CORE: Floors = &[
    &["codec"],
    &["encoded"],
    &["base", "byte_queue", "disk", "footprint", "holdings", "memory", "quotas", "status", "url", "work"],
    &["cluster_version", "keyset", "lineage", "sizes", "stamp", "wal"],
    &["auth", "checkpoint", "lease", "members", "mvcc", "raft", "seen"],
    &["ledger", "state"],
    &["changes"],
    &["request"],
    &["check", "command", "introduction", "range"],
    &["conf", "peer", "permit", "txn", "verdict"],
    &["entry_report", "etcd_peer", "snapshot"],
    &["backup", "boundary"],
    &["apply", "clients", "options", "past", "read"],
    &["admit", "recover", "watch"],
    &["trust"],
    &["node"],
    &["driver", "to_etcd"],
];

const MEMBER: Floors = &[
    &["config"],
    &["event", "host", "users"],
    &["logs", "tls"],
    &["journal", "metrics"],
    &["disk", "http"],
    &["peers"],
    &["member"],
    &["check_config", "serve"],
    &["embed"],
];

const CTL: Floors = &[
    &["exit", "go", "screen", "signals", "terminal", "time", "undo"],
    &["cluster"],
    &["read"],
    &["output"],
    &["cli"],
    &["archive", "diagnosis"],
    &["console"],
    &["command"],
    &["unknown"],
];

/// The module of ctl that only judges, and the words that would bring I/O or a clock into it.
const JUDGING: (&str, &[&str]) = ("server/ctl/src/cluster", &["async", "Client", "Instant", "Utc", "tokio"]);

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings: Vec<Finding> =
        FOLDERS.iter().flat_map(|(folder, floors)| check_folder(tree, folder, floors)).collect();

    let (module, banned) = JUDGING;
    for (path, code) in tree.code_without_tests(module) {
        for (at, word) in source::words(&code, banned) {
            findings.push(Finding::at(path, &code, at, format!("`{word}` belongs in the module read")));
        }
    }
    findings
}

fn check_folder(tree: &Tree, folder: &str, floors: Floors) -> Vec<Finding> {
    let floor_of = |module: &str| floors.iter().position(|modules| modules.contains(&module));
    let mut findings = Vec::new();
    for (path, code) in tree.code_without_tests(folder) {
        let names: Vec<&str> = path[folder.len()..].trim_end_matches(".rs").split('/').collect();
        let module = names[0];
        if module == "lib" {
            continue;
        }
        let Some(floor) = floor_of(module) else {
            findings.push(Finding::new(path, 1, format!("{module} has no floor in ci/src/floors.rs")));
            continue;
        };
        let root = "super::".repeat(names.len());
        for (at, other) in source::names_after(&code, "crate::").chain(source::names_after(&code, &root)) {
            // A type that the root re-exports may come from any floor.
            let is_reexport = other.starts_with(char::is_uppercase) && code[at..].starts_with("crate");
            if is_reexport || (other != module && floor_of(other) >= Some(floor)) {
                findings.push(Finding::at(path, &code, at, format!("{module} may not use crate::{other}")));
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
    fn imports_from_the_same_or_a_higher_floor_are_found() {
        let floors: Floors = &[&["config", "host"], &["disk", "http"], &["lab", "logs", "member", "peers"]];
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
            lines(&check_folder(&tree, "server/src/", floors)),
            [
                "server/src/config/file.rs:3: config may not use crate::lab",
                "server/src/disk.rs:1: disk may not use crate::http",
                "server/src/disk.rs:2: disk may not use crate::peers",
                "server/src/extra.rs:1: extra has no floor in ci/src/floors.rs",
            ]
        );
    }
}
