//! Nodes of the key index: search, split and join.

use super::changes::{Change, Changes};
use super::history::History;
use super::sorted::{Keyed, Sorted};
use crate::base::{Key, Revision};

/// Maximum number of keys in a leaf, or of children in an inner node.
pub(super) const NODE_MAX: usize = 128;

/// Minimum number of keys or children, except in the root.
pub(super) const NODE_MIN: usize = NODE_MAX / 4;

/// Two neighbors are joined up to this size. Larger ones share their contents evenly, so that neither is soon full
/// again.
const NODE_JOIN_MAX: usize = NODE_MAX * 3 / 4;

/// Maximum number of inner levels, enough for 32^8 keys. It limits every recursion over nodes.
pub(super) const HEIGHT_MAX: usize = 8;

/// The history stores the key of these changes.
impl Keyed for Changes {
    type Keys = History;

    fn key<'a>(&'a self, history: &'a History) -> &'a [u8] {
        history.key_of(self)
    }
}

impl Keyed for Child {
    type Keys = ();

    fn key(&self, (): &()) -> &[u8] {
        &self.first
    }
}

/// A subtree, with sums that allow a count to skip it.
/// Invariant: `first` is not after any key of this subtree, and after all keys of the previous sibling. The first child
/// of an inner node has the `first` of that node.
#[derive(Debug)]
pub(super) struct Child {
    pub first: Key,
    /// Number of existing keys: their newest change is not a tombstone.
    pub live: u64,
    /// Highest main revision of a change in the subtree. It may belong to a change that was compacted, until the node
    /// is split or joined. This does no harm, because no revision before such a change can be read.
    pub main_max: Revision,
    pub node: Node,
}

#[derive(Debug)]
pub(super) enum Node {
    /// The changes of each key.
    Leaf(Sorted<Changes>),
    /// All of the same height.
    Inner(Sorted<Child>),
}

impl Node {
    pub fn len(&self) -> usize {
        match self {
            Node::Leaf(keys) => keys.len(),
            Node::Inner(children) => children.len(),
        }
    }
}

/// Position of the child that contains `key`, or would contain it.
pub(super) fn child_position(children: &Sorted<Child>, key: &[u8]) -> usize {
    children.search(key, &()).unwrap_or_else(|next| next.saturating_sub(1))
}

/// Like `child_position`, and faster if the result is `guess`.
pub(super) fn guessed_child_position(children: &Sorted<Child>, key: &[u8], guess: usize) -> usize {
    let begins_after = |at: usize| children.items().get(at).is_none_or(|child| *key < *child.first);
    if !begins_after(guess) && begins_after(guess + 1) { guess } else { child_position(children, key) }
}

impl Child {
    /// A subtree of `node`, which must not be empty.
    fn new(node: Node, history: &History) -> Child {
        let first = match &node {
            Node::Leaf(keys) => Key::from(history.key_of(&keys.items()[0])),
            Node::Inner(children) => children.items()[0].first.clone(),
        };
        let mut child = Child { first, live: 0, main_max: Revision(0), node };
        child.recount();
        child
    }

    /// The parent of the two halves of a root.
    pub fn parent_of(left: Child, right: Child) -> Child {
        let first = left.first.clone();
        let live = left.live + right.live;
        let main_max = left.main_max.max(right.main_max);
        let mut children = Sorted::default();
        for (at, child) in [left, right].into_iter().enumerate() {
            children.insert(at, &child.first.clone(), child);
        }
        Child { first, live, main_max, node: Node::Inner(children) }
    }

    /// Inserts a key with its first change, whose record is in the history. `steps`: the position at each inner level;
    /// `slot`: the position in the leaf. Returns the right half if the node had to be split. Recursion: one call for
    /// each level.
    pub fn insert(
        &mut self,
        steps: &[u16],
        slot: usize,
        key: &[u8],
        change: Change,
        history: &History,
    ) -> Option<Child> {
        self.add(u64::from(change.live), change.main);
        // Only possible at the left edge of the tree.
        let is_at_start = steps.first().map_or(slot, |step| usize::from(*step)) == 0;
        let is_first = is_at_start && (self.node.len() == 0 || *key < *self.first);
        if is_first {
            self.first = Key::from(key);
        }
        let at = match &mut self.node {
            Node::Leaf(keys) => {
                keys.insert(slot, key, Changes::One(change));
                slot
            }
            Node::Inner(children) => {
                let (&step, steps) = steps.split_first().expect("a step for each level");
                let at = usize::from(step);
                if is_first {
                    children.lower_first(key);
                }
                let right = children.items_mut()[at].insert(steps, slot, key, change, history)?;
                children.insert(at + 1, &right.first.clone(), right);
                at + 1
            }
        };
        let len = self.node.len();
        // Keys that arrive in ascending order never touch the left half again, so it stays nearly full.
        let keep = if at + 1 == len { NODE_JOIN_MAX } else { len / 2 };
        (len > NODE_MAX).then(|| self.split(keep, history))
    }

    /// Removes keys, whose newest changes must be tombstones. `steps`: the position at each inner level; `slots`: the
    /// ascending positions in the leaf. Recursion: one call for each level.
    pub fn remove(&mut self, steps: &[u16], slots: &[usize], history: &History) {
        match &mut self.node {
            Node::Leaf(keys) => {
                for slot in slots.iter().rev() {
                    let changes = keys.remove(*slot);
                    assert!(!changes.newest().live, "a live key stays in the index");
                }
            }
            Node::Inner(children) => {
                let (&step, steps) = steps.split_first().expect("a step for each level");
                children.items_mut()[usize::from(step)].remove(steps, slots, history);
                rebalance(children, usize::from(step), history);
            }
        }
    }

    /// Updates the sums after a change at revision `main` that added `live` existing keys.
    pub fn add(&mut self, live: u64, main: Revision) {
        self.live += live;
        self.main_max = self.main_max.max(main);
    }

    fn recount(&mut self) {
        let of_key = |change: Change| (u64::from(change.live), change.main);
        let sum = |(live, max): (u64, Revision), (more, main): (u64, Revision)| (live + more, max.max(main));
        (self.live, self.main_max) = match &self.node {
            Node::Leaf(keys) => {
                keys.items().iter().map(|changes| of_key(changes.newest())).fold((0, Revision(0)), sum)
            }
            Node::Inner(children) => {
                children.items().iter().map(|child| (child.live, child.main_max)).fold((0, Revision(0)), sum)
            }
        };
    }

    /// Keeps the first `keep` keys or children, and returns a node with the others.
    fn split(&mut self, keep: usize, history: &History) -> Child {
        let right = match &mut self.node {
            Node::Leaf(keys) => Node::Leaf(keys.split_off(keep, history)),
            Node::Inner(children) => Node::Inner(children.split_off(keep, &())),
        };
        self.recount();
        Child::new(right, history)
    }

    /// Appends the contents of the next sibling, which has the same height.
    fn join(&mut self, right: Child) {
        self.live += right.live;
        self.main_max = self.main_max.max(right.main_max);
        match (&mut self.node, right.node) {
            (Node::Leaf(keys), Node::Leaf(more)) => keys.append(more),
            (Node::Inner(children), Node::Inner(more)) => children.append(more),
            (Node::Leaf(_), Node::Inner(_)) | (Node::Inner(_), Node::Leaf(_)) => {
                unreachable!("siblings have the same height")
            }
        }
    }
}

/// Joins the child at `at` with a neighbor if it has become too small.
fn rebalance(children: &mut Sorted<Child>, at: usize, history: &History) {
    if children.items()[at].node.len() >= NODE_MIN {
        return;
    }
    assert!(children.len() >= 2, "an inner node has two children");
    let left = at.saturating_sub(1);
    let right = children.remove(left + 1);
    let left_child = &mut children.items_mut()[left];
    left_child.join(right);
    let len = left_child.node.len();
    if len > NODE_JOIN_MAX {
        let right = left_child.split(len / 2, history);
        children.insert(left + 1, &right.first.clone(), right);
    }
}
