//! The key index: finds the changes of a key, and counts keys.
//!
//! It is a B+tree with the number of keys in each subtree. Cost: 20 bytes a key in the leaves, a little more with
//! unused capacity, and about 200 bytes for each leaf. The leaves contain no keys: the history has them. With a million
//! keys, a look-up passes three levels and reads one key in each. The lower two are not in the cache.

use super::changes::{Change, Changes};
use super::history::History;
use super::node::{Child, HEIGHT_MAX, Node, child_position, guessed_child_position};
use super::sorted::Sorted;
use super::walk::Walk;
use crate::base::{Key, KeyRange, Revision};

/// All keys of which the history contains a change. Methods that may read keys get the history, which must contain the
/// newest change of each key.
#[derive(Debug)]
pub(super) struct Index {
    root: Child,
    /// Number of inner levels.
    height: usize,
    /// The way to the key that was changed last. The next one is often near it.
    last_steps: [u16; HEIGHT_MAX],
    /// The sum of `entry_bytes` and `Changes::allocated_bytes` over all keys.
    pub allocated_bytes: u64,
}

/// The position of a key in the index, or where it would be. Valid until the index changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexPosition {
    /// Position of the child at each inner level, from the root.
    steps: [u16; HEIGHT_MAX],
    /// Position in the leaf.
    slot: u16,
    /// Whether the index contains the key.
    pub found: bool,
}

impl IndexPosition {
    /// The position in the leaf.
    pub fn slot(&self) -> usize {
        usize::from(self.slot)
    }
}

/// The memory of a key in the index: its entry in a leaf, and its share of the two keys that each leaf has a copy of.
fn entry_bytes(key: &[u8]) -> u64 {
    28 + key.len() as u64 / 48
}

impl Default for Index {
    fn default() -> Index {
        let root = Child {
            first: Key::from([]),
            live: 0,
            main_max: Revision(0),
            node: Node::Leaf(Sorted::default()),
        };
        Index { root, height: 0, last_steps: [0; HEIGHT_MAX], allocated_bytes: 0 }
    }
}

impl Index {
    /// Number of existing keys: their newest change is not a tombstone.
    pub fn live(&self) -> u64 {
        self.root.live
    }

    pub fn get(&self, key: &[u8], history: &History) -> Option<&Changes> {
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Inner(children) => node = &children.items()[child_position(children, key)].node,
                Node::Leaf(keys) => {
                    let slot = keys.search(key, history).ok()?;
                    return Some(&keys.items()[slot]);
                }
            }
        }
    }

    pub fn locate(&self, key: &[u8], history: &History) -> IndexPosition {
        let mut steps = [0; HEIGHT_MAX];
        let mut level = 0;
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Inner(children) => {
                    let at = guessed_child_position(children, key, self.last_steps[level].into());
                    steps[level] = at as u16;
                    level += 1;
                    node = &children.items()[at].node;
                }
                Node::Leaf(keys) => {
                    let (slot, found) = match keys.search(key, history) {
                        Ok(slot) => (slot, true),
                        Err(slot) => (slot, false),
                    };
                    return IndexPosition { steps, slot: slot as u16, found };
                }
            }
        }
    }

    /// The changes of a key that was found.
    pub fn changes(&self, position: &IndexPosition) -> &Changes {
        assert!(position.found, "only a key that was found has changes");
        let mut node = &self.root.node;
        let mut steps = position.steps.iter();
        loop {
            match node {
                Node::Inner(children) => {
                    let step = *steps.next().expect("a step for each level");
                    node = &children.items()[usize::from(step)].node;
                }
                Node::Leaf(keys) => return &keys.items()[position.slot()],
            }
        }
    }

    /// Adds a change of a key that is in the index.
    pub fn push(&mut self, position: &IndexPosition, change: Change) {
        let was_live = self.changes(position).newest().live;
        self.last_steps = position.steps;
        let mut child = &mut self.root;
        let mut steps = position.steps.iter();
        loop {
            child.live -= u64::from(was_live);
            child.add(u64::from(change.live), change.main);
            match &mut child.node {
                Node::Inner(children) => {
                    let step = *steps.next().expect("a step for each level");
                    child = &mut children.items_mut()[usize::from(step)];
                }
                Node::Leaf(keys) => {
                    let changes = &mut keys.items_mut()[position.slot()];
                    self.allocated_bytes -= changes.allocated_bytes();
                    changes.push(change);
                    self.allocated_bytes += changes.allocated_bytes();
                    return;
                }
            }
        }
    }

    /// Adds a key that is not in the index, with its first change.
    pub fn insert(&mut self, position: &IndexPosition, key: &[u8], change: Change, history: &History) {
        assert!(!position.found, "the key is not in the index yet");
        self.allocated_bytes += entry_bytes(key);
        self.last_steps = position.steps;
        let steps = &position.steps[..self.height];
        let slot = position.slot();
        let Some(right) = self.root.insert(steps, slot, key, change, history) else { return };
        let left = std::mem::replace(&mut self.root, Index::default().root);
        self.root = Child::parent_of(left, right);
        self.height += 1;
        assert!(self.height <= HEIGHT_MAX, "32^8 keys do not fit in memory");
    }

    /// The changes of all keys in the leaf of `position`. They must not be emptied.
    pub fn leaf_mut(&mut self, position: &IndexPosition) -> &mut [Changes] {
        let mut node = &mut self.root.node;
        let mut steps = position.steps.iter();
        loop {
            match node {
                Node::Inner(children) => {
                    let step = *steps.next().expect("a step for each level");
                    node = &mut children.items_mut()[usize::from(step)].node;
                }
                Node::Leaf(keys) => return keys.items_mut(),
            }
        }
    }

    /// Removes the keys at the ascending `slots` from the leaf of `position`. Their newest changes must be tombstones.
    pub fn remove(&mut self, position: &IndexPosition, slots: &[usize], history: &History) {
        let keys = self.leaf_mut(position);
        let freed_bytes: u64 = slots.iter().map(|slot| entry_bytes(history.key_of(&keys[*slot]))).sum();
        self.allocated_bytes -= freed_bytes;
        self.root.remove(&position.steps[..self.height], slots, history);
        if let Node::Inner(children) = &mut self.root.node
            && children.len() == 1
        {
            self.root = children.pop().expect("the root has one child");
            self.height -= 1;
        }
    }

    /// Visits the keys of `range` in order, from the first one at `bound` or after it; strictly after it if `after` is
    /// set.
    pub fn walk<'a>(
        &'a self,
        range: &'a KeyRange,
        bound: &[u8],
        after: bool,
        history: &'a History,
    ) -> Walk<'a> {
        Walk::new(&self.root, range, bound, after, history)
    }

    /// The root, and the number of inner levels.
    pub fn root(&self) -> (&Child, usize) {
        (&self.root, self.height)
    }
}

#[cfg(test)]
mod tests;
