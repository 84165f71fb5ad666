//! Checks that no two public types of the product have one name, so that a search for it finds one thing.

use std::collections::BTreeMap;

use crate::source;
use crate::tree::{Finding, Tree};

const PRODUCT: [&str; 3] = ["core/", "net/", "server/"];

/// The manual shows two types with each of these names.
const DOCUMENTED: [&str; 2] = ["Config", "Member"];

/// The files whose types are named by the protocol of another project, and those that replace another in ring 2.
const EXEMPT_ENDINGS: [&str; 4] = ["/wire.rs", "/otlp.rs", "/directory/messages.rs", "/simulated.rs"];

pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut first_paths: BTreeMap<&str, &str> = BTreeMap::new();
    for (path, text) in PRODUCT.iter().flat_map(|folder| tree.sources(folder)) {
        if path.contains("/tests") || EXEMPT_ENDINGS.iter().any(|ending| path.ends_with(ending)) {
            continue;
        }

        for (line, name) in
            (1..).zip(text.lines()).filter_map(|(number, line)| Some((number, type_name(line)?)))
        {
            let first = *first_paths.entry(name).or_insert(path);
            if first != path && !DOCUMENTED.contains(&name) {
                findings.push(Finding::new(path, line, format!("{first} has a type {name} too")));
            }
        }
    }
    findings
}

fn type_name(line: &str) -> Option<&str> {
    let rest =
        ["pub struct ", "pub enum ", "pub trait "].iter().find_map(|start| line.strip_prefix(start))?;
    rest.split(|c| !source::is_word(c)).next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::lines;

    #[test]
    fn second_public_type_with_a_name_is_found() {
        let tree = Tree::of(&[
            ("core/src/a.rs", "pub struct Report;\npub struct Config;"),
            ("net/src/b.rs", "struct Report;\npub struct Config;"),
            ("server/src/c.rs", "\npub enum Report<T> {}"),
        ]);
        assert_eq!(lines(&check(&tree)), ["server/src/c.rs:2: core/src/a.rs has a type Report too"]);
    }
}
