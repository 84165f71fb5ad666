//! Finds the prefixes that take most, in a tree of the keys' parts between slashes.
//!
//! Each node counts all keys below it. When the tree becomes too large, its smallest nodes are removed; their parents
//! have counted them already.

use std::collections::BTreeMap;

/// Number of nodes in the tree.
const NODES_MAX: usize = 20_000;
/// Number of parts by which a key is sorted into the tree. This also limits the recursion.
const PARTS_MAX: usize = 16;
/// A prefix is named if it takes at least the 20th part of anything, without the prefixes below it that are named. A
/// single key has to take more, so that the keys of a small directory are not listed one by one.
const PREFIX_SHARE: u64 = 20;
const KEY_SHARE: u64 = 10;

/// What a set of keys takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub keys: u64,
    /// Of keys and values.
    pub bytes: u64,
    /// Changes of keys, including deletions.
    pub writes: u64,
    /// Keys that are attached to a lease.
    pub leased: u64,
    pub watchers: u64,
}

impl Usage {
    fn combined(self, other: Usage, combine: impl Fn(u64, u64) -> u64) -> Usage {
        Usage {
            keys: combine(self.keys, other.keys),
            bytes: combine(self.bytes, other.bytes),
            writes: combine(self.writes, other.writes),
            leased: combine(self.leased, other.leased),
            watchers: combine(self.watchers, other.watchers),
        }
    }

    fn plus(self, other: Usage) -> Usage {
        self.combined(other, u64::saturating_add)
    }

    fn minus(self, other: Usage) -> Usage {
        self.combined(other, u64::saturating_sub)
    }

    /// Each measure with that of `total`, except for those that are zero everywhere. The number of keys does not count:
    /// many small keys take little.
    fn measures(self, total: Usage) -> impl Iterator<Item = (u64, u64)> {
        let all = [
            (self.bytes, total.bytes),
            (self.writes, total.writes),
            (self.leased, total.leased),
            (self.watchers, total.watchers),
        ];
        all.into_iter().filter(|(_, total)| *total > 0)
    }

    /// Whether this is at least one part of `parts` in any measure.
    fn is_part_of(self, total: Usage, parts: u64) -> bool {
        self.measures(total).any(|(own, total)| own.saturating_mul(parts) >= total)
    }

    /// The sum of the shares in all measures.
    fn weight(self, total: Usage) -> f64 {
        self.measures(total).map(|(own, total)| own as f64 / total as f64).sum()
    }
}

#[derive(Debug, Default)]
struct Node {
    usage: Usage,
    children: BTreeMap<Box<[u8]>, Node>,
}

/// A prefix that takes much.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// A key, unless it ends with a slash.
    pub prefix: Vec<u8>,
    pub usage: Usage,
    /// Whether keys with this prefix are missing, because a longer prefix has a row of its own.
    pub is_rest: bool,
}

#[derive(Debug, Default)]
pub struct Prefixes {
    root: Node,
    node_count: usize,
}

impl Prefixes {
    pub fn total(&self) -> Usage {
        self.root.usage
    }

    /// What the keys of a row take in this tree, without those of the other rows.
    pub(crate) fn of_row(&self, row: &Row, rows: &[Row]) -> Usage {
        let below = |row: &Row| {
            let mut parts = row.prefix.split_inclusive(|byte| *byte == b'/');
            parts
                .try_fold(&self.root, |node, part| node.children.get(part))
                .map(|node| node.usage)
                .unwrap_or_default()
        };
        let contains = |outer: &Row, inner: &Row| {
            outer.is_rest && outer != inner && inner.prefix.starts_with(&outer.prefix)
        };
        let is_child = |inner: &&Row| {
            contains(row, inner)
                && !rows.iter().any(|middle| contains(row, middle) && contains(middle, inner))
        };
        rows.iter().filter(is_child).map(below).fold(below(row), Usage::minus)
    }

    /// Adds what a key takes.
    pub fn add(&mut self, key: &[u8], usage: Usage) {
        self.root.usage = self.root.usage.plus(usage);
        let mut node = &mut self.root;
        for part in key.split_inclusive(|byte| *byte == b'/').take(PARTS_MAX) {
            if !node.children.contains_key(part) {
                node.children.insert(part.into(), Node::default());
                self.node_count += 1;
            }
            node = node.children.get_mut(part).expect("inserted above");
            node.usage = node.usage.plus(usage);
        }
        if self.node_count > NODES_MAX {
            self.prune();
        }
    }

    /// Adds what the keys of a directory take, estimated from one of them.
    pub fn add_estimate(&mut self, key: &[u8], usage: Usage) {
        let end = key.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        self.add(&key[..end], usage);
    }

    /// Removes the smallest nodes, until half of them are left.
    fn prune(&mut self) {
        let mut parts = NODES_MAX as u64;
        while self.node_count > NODES_MAX / 2 {
            self.node_count = self.root.prune(self.root.usage, parts);
            parts /= 2;
        }
    }

    /// The prefixes that take most, the heaviest first. No key counts in two rows.
    pub fn heaviest(&self, count_max: usize) -> Vec<Row> {
        let mut rows = Vec::new();
        self.root.collect(&mut Vec::new(), self.total(), &mut rows);
        let weight = |row: &Row| row.usage.weight(self.total());
        rows.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
        rows.truncate(count_max);
        rows
    }
}

impl Node {
    /// Removes nodes that are less than one part of `parts` in every measure. Returns the number of nodes below this
    /// one.
    fn prune(&mut self, total: Usage, parts: u64) -> usize {
        self.children.retain(|_, child| child.usage.is_part_of(total, parts));
        self.children.values_mut().map(|child| 1 + child.prune(total, parts)).sum()
    }

    /// Adds rows for this node and those below it. Returns the usage that is in none of them.
    fn collect(&self, prefix: &mut Vec<u8>, total: Usage, rows: &mut Vec<Row>) -> Usage {
        let mut rest = self.usage;
        for (part, child) in self.children.iter().filter(|(_, it)| it.usage.is_part_of(total, PREFIX_SHARE)) {
            let length = prefix.len();
            prefix.extend_from_slice(part);
            let unnamed = child.collect(prefix, total, rows);
            rest = rest.minus(child.usage).plus(unnamed);
            prefix.truncate(length);
        }
        let share = if prefix.ends_with(b"/") { PREFIX_SHARE } else { KEY_SHARE };
        if prefix.is_empty() || !rest.is_part_of(total, share) {
            return rest;
        }
        rows.push(Row { prefix: prefix.clone(), usage: rest, is_rest: rest != self.usage });
        Usage::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(bytes: u64) -> Usage {
        Usage { keys: 1, bytes, ..Usage::default() }
    }

    fn rows(prefixes: &Prefixes) -> Vec<(String, u64, u64, bool)> {
        let text = |row: Row| {
            let prefix = String::from_utf8(row.prefix).expect("text");
            (prefix, row.usage.keys, row.usage.bytes, row.is_rest)
        };
        prefixes.heaviest(10).into_iter().map(text).collect()
    }

    #[test]
    fn prefixes_are_split_as_long_as_a_part_takes_much() {
        let mut prefixes = Prefixes::default();
        for number in 0..100 {
            prefixes.add(format!("/registry/events/default/{number}").as_bytes(), key(60));
            prefixes.add(format!("/registry/pods/{}/{number}", number % 50).as_bytes(), key(30));
            prefixes.add(format!("/registry/kind{number}/x").as_bytes(), key(9));
        }
        prefixes.add(b"flag", Usage { writes: 50, ..key(1) });
        let row = |prefix: &str, keys, bytes, is_rest| (prefix.to_owned(), keys, bytes, is_rest);
        assert_eq!(
            rows(&prefixes),
            [
                row("flag", 1, 1, false),
                row("/registry/events/default/", 100, 6000, false),
                row("/registry/pods/", 100, 3000, false),
                row("/registry/", 100, 900, true),
            ]
        );
        assert_eq!(prefixes.total(), Usage { keys: 301, bytes: 9901, writes: 50, ..Usage::default() });
    }

    #[test]
    fn the_tree_is_bounded_and_keeps_what_takes_much() {
        let mut prefixes = Prefixes::default();
        for number in 0..100_000 {
            prefixes.add(format!("a/{number}/{number}").as_bytes(), key(1));
            prefixes.add(format!("b/{number}").as_bytes(), key(2));
            assert!(prefixes.node_count <= NODES_MAX);
        }
        prefixes.add(&b"x/".repeat(1000), key(100_000));
        let deep = "x/".repeat(PARTS_MAX);
        assert_eq!(
            rows(&prefixes),
            [
                ("b/".to_owned(), 100_000, 200_000, false),
                ("a/".to_owned(), 100_000, 100_000, false),
                (deep, 1, 100_000, false)
            ]
        );
    }

    #[test]
    fn an_estimate_concerns_the_directory_and_not_the_key() {
        let mut prefixes = Prefixes::default();
        prefixes.add(b"d/k", Usage { keys: 1, ..Usage::default() });
        prefixes.add_estimate(b"d/k", Usage { bytes: 500, ..Usage::default() });
        prefixes.add_estimate(b"k", Usage { bytes: 500, ..Usage::default() });
        assert_eq!(rows(&prefixes), [("d/".to_owned(), 1, 500, false)]);
        assert_eq!(prefixes.total().bytes, 1000);
    }
}
