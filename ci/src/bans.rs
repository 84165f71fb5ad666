//! Finds banned code that clippy cannot: keywords, whole modules, and the bodies of macros. The types and functions
//! that the core must not use are in `core/clippy.toml`.

use crate::source;
use crate::tree::{Finding, Tree};

/// Unfinished work, remains of debugging, and tests that do not run.
const NEVER_COMMITTED: [&str; 4] = ["todo!", "unimplemented!", "dbg!", "#[ignore"];

const IMPURE_WORDS: [&str; 6] = ["async", "await", "static mut", "atomic", "mpsc", "core::time"];
const IMPURE_STD_MODULES: [&str; 6] = ["time", "thread", "fs", "net", "env", "process"];

/// Folders whose code also runs in ring 2, where the order of branches must depend only on the seed.
const SIMULATED: [&str; 3] = ["net/", "server/member/", "sim/"];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources("") {
        let code = source::code(text);
        for (at, word) in source::words(&code, &NEVER_COMMITTED) {
            findings.push(Finding::at(path, &code, at, format!("`{word}` must not be committed")));
        }
        if SIMULATED.iter().any(|folder| path.starts_with(folder)) {
            for (at, word) in source::words(&code, &["select!"]) {
                if !code[at + word.len()..].trim_start_matches([' ', '\n', '{']).starts_with("biased;") {
                    findings.push(Finding::at(path, &code, at, "`select!` is random without `biased;`"));
                }
            }
        }
    }
    for (path, code) in tree.code_without_tests("core/src/") {
        let modules =
            source::names_after(&code, "std::").filter(|(_, name)| IMPURE_STD_MODULES.contains(name));
        for (at, word) in source::words(&code, &IMPURE_WORDS).chain(modules) {
            findings.push(Finding::at(path, &code, at, format!("a pure core cannot use `{word}`")));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::lines;

    #[test]
    fn banned_code_is_found_only_where_it_is_banned() {
        let tree = Tree::of(&[
            (
                "core/src/a.rs",
                "async fn asynchronous() {} // std::net\nuse std::{fmt::{self, env}, fs::File};",
            ),
            ("core/src/a/tests.rs", "use std::fs;\n#[ignore]"),
            ("tests/src/a.rs", "select! { () = a => std::fs::read(\"todo!\") }"),
            ("net/src/a.rs", "select! {\n biased; }\nselect! { () = a => {} }"),
        ]);
        assert_eq!(
            lines(&check(&tree)),
            [
                "core/src/a/tests.rs:2: `#[ignore` must not be committed",
                "net/src/a.rs:3: `select!` is random without `biased;`",
                "core/src/a.rs:1: a pure core cannot use `async`",
                "core/src/a.rs:2: a pure core cannot use `fs`",
            ]
        );
    }
}
