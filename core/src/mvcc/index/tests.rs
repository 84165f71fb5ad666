//! The invariants of the tree, checked for each node, also at sizes that need several levels.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::base::{Key, KeyRange, LeaseId, Revision};
use crate::mvcc::changes::Change;
use crate::mvcc::history::History;
use crate::mvcc::index::Index;
use crate::mvcc::invariants::check_index;
use crate::mvcc::node::{NODE_MAX, Node};
use crate::mvcc::record::{RecordRef, ValueRef};
use crate::mvcc::walk::WalkItem;

fn key(number: u32) -> Key {
    format!("/registry/pods/default/name-{number:06}").into_bytes().into()
}

/// An index with the history that it needs.
#[derive(Default)]
struct Indexed {
    index: Index,
    history: History,
    /// Number of changes, which determines their `sub`.
    count: u32,
}

impl Indexed {
    fn of_keys(numbers: impl Iterator<Item = u32>) -> Indexed {
        let mut indexed = Indexed::default();
        numbers.for_each(|number| indexed.set(&key(number), 2, true));
        indexed
    }

    fn set(&mut self, key: &[u8], main: i64, live: bool) {
        let change = Change { main: Revision(main), sub: self.count, live };
        self.count += 1;
        let value = ValueRef::EMPTY;
        let create = main;
        let version = i64::from(live);
        self.history.push(&RecordRef {
            main,
            sub: change.sub,
            key,
            value,
            create,
            version,
            lease: LeaseId(0),
        });
        let position = self.index.locate(key, &self.history);
        if position.found {
            self.index.push(&position, change)
        } else {
            self.index.insert(&position, key, change, &self.history)
        }
    }

    /// Deletes `key` and removes all of its changes.
    fn erase(&mut self, key: &[u8], main: i64) {
        self.set(key, main, false);
        let Indexed { index, history, .. } = self;
        let changes = index.get(key, history).expect("just set").to_vec();
        let position = index.locate(key, history);
        index.remove(&position, &[position.slot()], history);
        assert!(changes.iter().all(|change| history.remove(change.rev())));
        assert!(!index.locate(key, history).found);
    }

    fn check(&self, compacted: i64) -> usize {
        check_index(&self.index, &self.history, compacted)
    }

    /// The number of keys in `range` at revision `rev`, and that of visited items.
    fn count(&self, range: &KeyRange, rev: i64) -> (u64, u32) {
        let mut walk = self.index.walk(range, &[], false, &self.history);
        let mut live = 0;
        let mut steps = 0;
        while let Some(item) = walk.next(|child| child.main_max.0 <= rev) {
            steps += 1;
            live += match item {
                WalkItem::Subtree(child) => child.live,
                WalkItem::Key(changes) => {
                    u64::from(changes.live_at(crate::mvcc::Point::after(Revision(rev))).is_some())
                }
            };
        }
        (live, steps)
    }
}

const KEYS: u32 = 20_000;

fn orders() -> Vec<Vec<u32>> {
    let ascending: Vec<u32> = (0..KEYS).collect();
    let descending: Vec<u32> = (0..KEYS).rev().collect();
    let mut random = ascending.clone();
    random.shuffle(&mut ChaCha8Rng::seed_from_u64(7));
    vec![ascending, descending, random]
}

#[test]
fn tree_keeps_its_invariants_in_any_order_of_inserts_and_removals() {
    for inserts in orders() {
        for removals in orders() {
            let mut indexed = Indexed::default();
            for (at, &number) in inserts.iter().enumerate() {
                indexed.set(&key(number), at as i64 + 2, true);
            }
            assert_eq!(indexed.check(-1), KEYS as usize);
            assert_eq!(indexed.index.live(), u64::from(KEYS));
            let mut main = i64::from(KEYS) + 2;
            for (at, &number) in removals.iter().enumerate() {
                indexed.erase(&key(number), main);
                main += 1;
                if at % 4999 == 0 {
                    assert_eq!(indexed.check(main), KEYS as usize - at - 1);
                }
            }
            let (root, height) = indexed.index.root();
            assert_eq!((root.node.len(), height, indexed.index.live()), (0, 0, 0));
        }
    }
}

#[test]
fn keys_in_order_fill_leaves_to_three_quarters() {
    let indexed = Indexed::of_keys(0..KEYS);
    let Node::Inner(children) = &indexed.index.root().0.node else { panic!("the root is not a leaf") };
    let leaves: usize = children.items().iter().map(|child| child.node.len()).sum();
    assert!(leaves <= KEYS as usize / (NODE_MAX * 3 / 4) + 2, "{leaves} leaves");
}

#[test]
fn count_skips_unchanged_subtrees() {
    let mut indexed = Indexed::of_keys(0..KEYS);
    let range = KeyRange::new(Bytes::from(key(777).to_vec()), Bytes::from(key(19_222).to_vec()));
    let (live, steps) = indexed.count(&range, 2);
    assert_eq!(live, 19_222 - 777);
    assert!(steps <= 4 * NODE_MAX as u32, "{steps} steps");

    // A few later changes require a visit to their leaves, but only for reads at an older revision.
    (0..10).for_each(|at| indexed.set(&key(1000 + at * 1500), 3, at % 2 == 0));
    let (live, steps) = indexed.count(&range, 2);
    assert_eq!(live, 19_222 - 777);
    assert!(steps <= 14 * NODE_MAX as u32, "{steps} steps");
    let (live, steps) = indexed.count(&range, 3);
    assert_eq!(live, 19_222 - 777 - 5);
    assert!(steps <= 4 * NODE_MAX as u32, "{steps} steps");
}

#[test]
fn tree_equals_a_map_after_random_changes() {
    for seed in 0..20 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let keys = [30, 300, 3000][seed as usize % 3];
        let mut indexed = Indexed::default();
        let mut map: BTreeMap<Key, bool> = BTreeMap::new();
        for main in 2..6000 {
            let key = key(rng.random_range(0..keys));
            match rng.random_range(0..10) {
                // Long phases of growth and of shrinking, so that nodes are both split and joined.
                n if n < (if main / 1500 % 2 == 0 { 8 } else { 2 }) => {
                    let live = rng.random_bool(0.7);
                    indexed.set(&key, main, live);
                    map.insert(key, live);
                }
                _ => {
                    let Some((key, _)) = map.range(key..).next() else { continue };
                    let key = key.clone();
                    indexed.erase(&key, main);
                    map.remove(&key);
                }
            }
            if main % 100 == 0 {
                assert_eq!(indexed.check(main), map.len());
            }
        }
        let range = KeyRange::all();
        let Indexed { index, history, .. } = &indexed;
        let mut walk = index.walk(&range, &[], false, history);
        for (key, live) in &map {
            let Some(WalkItem::Key(changes)) = walk.next(|_| false) else { panic!("a key is missing") };
            assert_eq!((history.key_of(changes), changes.newest().live), (&key[..], *live));
            let found = index.get(key, history).map(|changes| changes.newest());
            assert_eq!(found, Some(changes.newest()));
        }
        assert!(walk.next(|_| false).is_none());
    }
}
