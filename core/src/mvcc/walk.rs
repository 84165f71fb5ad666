//! Visits a range of the key index, and can skip whole subtrees.

use super::changes::Changes;
use super::history::History;
use super::node::{Child, HEIGHT_MAX, Node, child_position};
use super::sorted::Sorted;
use crate::base::{Key, KeyRange, RangeEnd};

/// The position in one inner node.
#[derive(Clone, Copy, Debug, Default)]
struct Frame<'a> {
    /// Children that have not been visited.
    rest: &'a [Child],
    /// A key after all keys of the node; `None` at the right edge of the tree.
    upper: Option<&'a [u8]>,
}

/// The next item of a walk.
#[derive(Debug)]
pub(super) enum WalkItem<'a> {
    /// The changes of a key.
    Key(&'a Changes),
    /// A subtree that is completely in the range, and that the caller need not enter.
    Subtree(&'a Child),
}

impl WalkItem<'_> {
    /// A key that is not after any key of this item, and after all earlier keys.
    pub fn bound(&self, history: &History) -> Key {
        match self {
            WalkItem::Key(changes) => Key::from(history.key_of(changes)),
            WalkItem::Subtree(child) => child.first.clone(),
        }
    }
}

/// The keys of a range, in order.
#[derive(Debug)]
pub(super) struct Walk<'a> {
    range: &'a KeyRange,
    history: &'a History,
    frames: [Frame<'a>; HEIGHT_MAX],
    depth: usize,
    /// The rest of the current leaf, up to the end of the range.
    keys: &'a [Changes],
}

impl<'a> Walk<'a> {
    /// Starts at the first key of `range` at `bound` or after it. With `after`, `bound` must be a key of the range, and
    /// the walk starts strictly after it.
    pub fn new(
        root: &'a Child,
        range: &'a KeyRange,
        bound: &[u8],
        after: bool,
        history: &'a History,
    ) -> Walk<'a> {
        let mut walk = Walk { range, history, frames: [Frame::default(); HEIGHT_MAX], depth: 0, keys: &[] };
        let start = bound.max(&range.start[..]);
        let mut node = &root.node;
        let mut upper = None;
        loop {
            match node {
                Node::Inner(children) => {
                    let at = child_position(children, start);
                    walk.enter(&children.items()[at + 1..], upper);
                    upper = children.items().get(at + 1).map_or(upper, |next| Some(&next.first[..]));
                    node = &children.items()[at].node;
                }
                Node::Leaf(keys) => {
                    let found = keys.search(start, history);
                    let from = found.map_or_else(|slot| slot, |slot| slot + usize::from(after));
                    if range.is_single() {
                        let to = found.map_or(from, |slot| slot + 1);
                        (walk.depth, walk.keys) = (0, &keys.items()[from..to]);
                    } else {
                        walk.enter_leaf(keys, from, upper);
                    }
                    return walk;
                }
            }
        }
    }

    /// The next key, or the next subtree for which `can_skip` returns true, because its sums are sufficient.
    pub fn next(&mut self, can_skip: impl Fn(&Child) -> bool) -> Option<WalkItem<'a>> {
        loop {
            if let Some((changes, rest)) = self.keys.split_first() {
                self.keys = rest;
                return Some(WalkItem::Key(changes));
            }
            let (child, upper) = self.next_child()?;
            if can_skip(child) && self.range_contains_all_before(upper) {
                return Some(WalkItem::Subtree(child));
            }
            match &child.node {
                Node::Inner(children) => self.enter(children.items(), upper),
                Node::Leaf(keys) => self.enter_leaf(keys, 0, upper),
            }
        }
    }

    fn enter(&mut self, rest: &'a [Child], upper: Option<&'a [u8]>) {
        self.frames[self.depth] = Frame { rest, upper };
        self.depth += 1;
    }

    /// Continues with the keys of a leaf from position `from` to the end of the range. `upper`: a key after all of
    /// them.
    fn enter_leaf(&mut self, keys: &'a Sorted<Changes>, from: usize, upper: Option<&[u8]>) {
        let mut to = keys.len();
        if let RangeEnd::Before(end) = &self.range.end
            && !self.range_contains_all_before(upper)
        {
            to = keys.search(end, self.history).unwrap_or_else(|slot| slot).max(from);
        }
        self.keys = &keys.items()[from..to];
    }

    /// The next subtree that may contain a key of the range, and a key after all of its keys.
    fn next_child(&mut self) -> Option<(&'a Child, Option<&'a [u8]>)> {
        loop {
            let frame = &mut self.frames[self.depth.checked_sub(1)?];
            let Some((child, rest)) = frame.rest.split_first() else {
                self.depth -= 1;
                continue;
            };
            frame.rest = rest;
            if !self.range.is_before_end(&child.first) {
                return None;
            }
            let upper = rest.first().map_or(frame.upper, |next| Some(&next.first[..]));
            return Some((child, upper));
        }
    }

    /// Whether all keys before `upper` are before the end of the range.
    fn range_contains_all_before(&self, upper: Option<&[u8]>) -> bool {
        match (&self.range.end, upper) {
            (RangeEnd::Unbounded, _) => true,
            (RangeEnd::Before(end), Some(upper)) => upper <= &end[..],
            (RangeEnd::Before(_), None) | (RangeEnd::Single, _) => false,
        }
    }
}
