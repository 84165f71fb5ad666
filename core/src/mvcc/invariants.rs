//! The shape of the store. A store with a wrong shape may still answer correctly, but slowly or with too much memory.

use super::Mvcc;
use super::changes::Changes;
use super::history::History;
use super::index::Index;
use super::node::{Child, NODE_MAX, NODE_MIN, Node};
use crate::base::Revision;

impl Mvcc {
    /// Asserts the invariants of the index and the history. It reads everything, so only tests and the simulator call
    /// it.
    pub fn assert_invariants(&self) {
        check_index(&self.index, &self.history, self.compact_revision());
        self.assert_group_sizes();
        // The history has a gap until the tombstones of a large deletion are written.
        if !self.is_deleting() {
            self.history.check();
        }
    }
}

/// Checks the invariants of `Child` and `Node` in the whole tree, and returns its number of keys. `compacted`: sums may
/// still include removed changes up to this revision.
pub(super) fn check_index(index: &Index, history: &History, compacted: i64) -> usize {
    let (root, height) = index.root();
    let mut visit = Visit { history, compacted: Revision(compacted), key_count: 0, last_key: None };
    visit.check(root, height);
    visit.key_count
}

/// A visit of all keys in order.
struct Visit<'a> {
    history: &'a History,
    compacted: Revision,
    key_count: usize,
    last_key: Option<&'a [u8]>,
}

impl Visit<'_> {
    /// Checks a subtree, and returns its newest revision. Recursion: one call for each level.
    fn check(&mut self, child: &Child, height: usize) -> Revision {
        assert!(child.node.len() <= NODE_MAX, "a node has at most NODE_MAX items");
        assert!(self.last_key < Some(&child.first), "`first` is after all keys of the previous sibling");
        let mut live = 0;
        let mut main_max = Revision(0);
        match &child.node {
            Node::Leaf(keys) => {
                assert_eq!(height, 0, "all leaves have the same height");
                keys.check(self.history);
                for changes in keys.items() {
                    let key = self.history.key_of(changes);
                    assert!(*child.first <= *key, "`first` is not after any key");
                    if let Changes::Many(list) = changes {
                        assert!(list.len() > 1, "a single change is stored inline");
                        assert!(
                            list.iter().is_sorted_by(|one, next| one.rev() < next.rev()),
                            "changes ascend"
                        );
                    }
                    self.last_key = Some(key);
                    live += u64::from(changes.newest().live);
                    main_max = main_max.max(changes.newest().main);
                }
                self.key_count += keys.len();
            }
            Node::Inner(children) => {
                assert!(children.len() >= 2, "an inner node has two children");
                children.check(&());
                assert_eq!(
                    child.first,
                    children.items()[0].first,
                    "the first child has the `first` of its parent"
                );
                for below in children.items() {
                    assert!(below.node.len() >= NODE_MIN, "only the root may have fewer than NODE_MIN items");
                    live += below.live;
                    main_max = main_max.max(self.check(below, height - 1));
                }
            }
        }
        assert_eq!(live, child.live, "a subtree counts its keys");
        assert!(main_max <= child.main_max, "no change is later than `main_max`");
        assert!(
            main_max.max(self.compacted) >= child.main_max,
            "`main_max` is exact except for removed changes"
        );
        main_max
    }
}
