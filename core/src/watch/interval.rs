//! Finds the ranges that contain a key: single keys by look-up, other ranges in a treap ordered by their starts.
//!
//! Each node of the treap contains the largest end in its subtree, so that a search visits O(log n + hits) nodes.
//! Priorities are hashes of the ids, so the shape depends only on the contents.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::base::{KeyRange, RangeEnd};

/// Index of a node; `NONE` if there is no node.
type NodeIndex = u32;
const NONE: NodeIndex = NodeIndex::MAX;

/// Ranges by id. Several may be equal.
#[derive(Debug)]
pub struct Intervals {
    single: BTreeMap<Bytes, BTreeSet<u64>>,
    nodes: Vec<Node>,
    free: Vec<NodeIndex>,
    root: NodeIndex,
}

#[derive(Clone, Debug)]
struct Node {
    start: Bytes,
    /// `None`: no end.
    end: Option<Bytes>,
    id: u64,
    priority: u64,
    left: NodeIndex,
    right: NodeIndex,
    /// The largest end in the subtree.
    max_end: Option<Bytes>,
}

impl Default for Intervals {
    fn default() -> Intervals {
        Intervals { single: BTreeMap::new(), nodes: Vec::new(), free: Vec::new(), root: NONE }
    }
}

impl Intervals {
    pub fn insert(&mut self, range: &KeyRange, id: u64) {
        let Some(end) = bounds(range) else {
            self.single.entry(range.start.clone()).or_default().insert(id);
            return;
        };
        let node = Node {
            start: range.start.clone(),
            max_end: end.clone(),
            end,
            id,
            priority: mix(id),
            left: NONE,
            right: NONE,
        };
        let at = match self.free.pop() {
            Some(at) => {
                self.nodes[at as usize] = node;
                at
            }
            None => {
                self.nodes.push(node);
                NodeIndex::try_from(self.nodes.len() - 1).expect("so many watchers do not fit in memory")
            }
        };
        let (before, after) = self.split(self.root, &range.start, id);
        let left = self.merge(before, at);
        self.root = self.merge(left, after);
    }

    pub fn remove(&mut self, range: &KeyRange, id: u64) {
        if bounds(range).is_none() {
            if let Some(ids) = self.single.get_mut(&range.start) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.single.remove(&range.start);
                }
            }
            return;
        }
        let (before, rest) = self.split(self.root, &range.start, id);
        let (found, after) = self.split(rest, &range.start, id + 1);
        if found != NONE {
            self.free.push(found);
        }
        self.root = self.merge(before, after);

        // A burst of watchers must not keep its memory.
        if self.free.len() > self.nodes.len() / 4 * 3 {
            let nodes = std::mem::take(&mut self.nodes);
            self.free = Vec::new();
            self.root = self.copy_subtree(&nodes, self.root);
        }
    }

    /// Returns the new index of its root. Recursion: one call for each level of the treap.
    fn copy_subtree(&mut self, from: &[Node], root: NodeIndex) -> NodeIndex {
        let Some(node) = from.get(root as usize) else { return NONE };
        let left = self.copy_subtree(from, node.left);
        let right = self.copy_subtree(from, node.right);
        self.nodes.push(Node { left, right, ..node.clone() });
        self.nodes.len() as NodeIndex - 1
    }

    /// The number of single keys and of ranges that take memory.
    pub fn count(&self) -> usize {
        self.single.len() + self.nodes.len() - self.free.len()
    }

    /// Adds the ids of all ranges that contain `key` to `hits`.
    pub fn find_containing(&self, key: &[u8], hits: &mut Vec<u64>) {
        if let Some(ids) = self.single.get(key) {
            hits.extend(ids);
        }
        let mut stack = Vec::new();
        if self.root != NONE {
            stack.push(self.root);
        }
        while let Some(at) = stack.pop() {
            let node = &self.nodes[at as usize];
            if node.max_end.as_ref().is_some_and(|max_end| &max_end[..] <= key) {
                continue;
            }
            if node.left != NONE {
                stack.push(node.left);
            }
            if &node.start[..] <= key {
                if node.end.as_ref().is_none_or(|end| key < &end[..]) {
                    hits.push(node.id);
                }
                if node.right != NONE {
                    stack.push(node.right);
                }
            }
        }
    }

    /// Splits a tree into the nodes before `(start, id)` and the others. Recursion: the depth of the treap, about 50
    /// with a million ranges.
    fn split(&mut self, at: NodeIndex, start: &[u8], id: u64) -> (NodeIndex, NodeIndex) {
        if at == NONE {
            return (NONE, NONE);
        }
        let node = &self.nodes[at as usize];
        if (&node.start[..], node.id) < (start, id) {
            let (before, after) = self.split(node.right, start, id);
            self.nodes[at as usize].right = before;
            self.refresh(at);
            (at, after)
        } else {
            let (before, after) = self.split(node.left, start, id);
            self.nodes[at as usize].left = after;
            self.refresh(at);
            (before, at)
        }
    }

    /// Joins two trees. All nodes of `left` are before those of `right`. Recursion: the depth of the treap.
    fn merge(&mut self, left: NodeIndex, right: NodeIndex) -> NodeIndex {
        if left == NONE {
            return right;
        }
        if right == NONE {
            return left;
        }
        if self.nodes[left as usize].priority >= self.nodes[right as usize].priority {
            let before = self.nodes[left as usize].right;
            self.nodes[left as usize].right = self.merge(before, right);
            self.refresh(left);
            left
        } else {
            let before = self.nodes[right as usize].left;
            self.nodes[right as usize].left = self.merge(left, before);
            self.refresh(right);
            right
        }
    }

    /// Checks the root. With too large an end, a search would skip nothing.
    pub fn assert_invariants(&self) {
        let Some(root) = self.nodes.get(self.root as usize) else { return };
        let children = || [root.left, root.right].into_iter().filter_map(|at| self.nodes.get(at as usize));
        assert!(children().all(|child| child.priority <= root.priority), "priorities keep the tree balanced");
        let is_an_end = root.max_end == root.end || children().any(|child| child.max_end == root.max_end);
        assert!(is_an_end, "the largest end is that of a range");
    }

    fn refresh(&mut self, at: NodeIndex) {
        let node = &self.nodes[at as usize];
        let mut max_end = node.end.clone();
        for child in [node.left, node.right] {
            if child != NONE {
                let other = &self.nodes[child as usize].max_end;
                max_end = match (max_end, other) {
                    (Some(a), Some(b)) => Some(a.max(b.clone())),
                    _ => None,
                };
            }
        }
        self.nodes[at as usize].max_end = max_end;
    }
}

/// The end of a range with more than one key; `Some(None)` if it has no end. `None`: a single key.
fn bounds(range: &KeyRange) -> Option<Option<Bytes>> {
    match &range.end {
        RangeEnd::Single => None,
        RangeEnd::Before(end) => Some(Some(end.clone())),
        RangeEnd::Unbounded => Some(None),
    }
}

/// splitmix64: mixes the bits of `x`.
fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn key(rng: &mut ChaCha8Rng) -> Bytes {
        let len = rng.random_range(1..4);
        (0..len).map(|_| rng.random_range(b'a'..b'e')).collect::<Vec<u8>>().into()
    }

    #[test]
    fn find_containing_equals_a_scan_of_all_ranges() {
        let mut rng = ChaCha8Rng::seed_from_u64(3);
        let mut intervals = Intervals::default();
        let mut model: BTreeMap<u64, KeyRange> = BTreeMap::new();
        for id in 0..3000 {
            let end = match rng.random_range(0..5) {
                0 => RangeEnd::Single,
                1 => RangeEnd::Unbounded,
                _ => RangeEnd::Before(key(&mut rng)),
            };
            let range = KeyRange { start: key(&mut rng), end };
            intervals.insert(&range, id);
            model.insert(id, range);
            if rng.random_bool(0.45) {
                let removed = *model.keys().nth(rng.random_range(0..model.len())).expect("not empty");
                let range = model.remove(&removed).expect("the id was taken from the model");
                intervals.remove(&range, removed);
            }
            let probe = key(&mut rng);
            let mut hits = Vec::new();
            intervals.find_containing(&probe, &mut hits);
            hits.sort_unstable();
            let expected: Vec<u64> =
                model.iter().filter(|(_, range)| range.contains(&probe)).map(|(id, _)| *id).collect();
            assert_eq!(hits, expected);
        }
    }
}
