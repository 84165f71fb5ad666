//! Sets of keys, made from the ranges of requests. They may be infinite.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use crate::base::{KeyRange, RangeEnd};

/// A union of key ranges.
/// Cost: O(log n) for a look-up, amortized O(log n) for an insertion (ranges that the new one covers are removed).
#[derive(Clone, Debug, Default)]
pub(crate) struct KeySet {
    points: BTreeSet<Bytes>,
    /// Start and end (exclusive; `None`: no end). Invariant: no two spans touch.
    spans: BTreeMap<Bytes, Option<Bytes>>,
}

/// The end of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpanEnd<'a> {
    /// Before this key.
    At(&'a Bytes),
    Unbounded,
}

impl KeySet {
    /// Adds the keys of `range`.
    pub fn insert(&mut self, range: &KeyRange) {
        match &range.end {
            RangeEnd::Single => {
                self.points.insert(range.start.clone());
            }
            RangeEnd::Before(_) if range.is_empty() => {}
            RangeEnd::Before(end) => self.insert_span(range.start.clone(), Some(end.clone())),
            RangeEnd::Unbounded => self.insert_span(range.start.clone(), None),
        }
    }

    /// Adds the keys of `range`, with a single key as an interval that can merge with its neighbors. Needed for sets
    /// on which `covers` is called.
    pub fn insert_as_span(&mut self, range: &KeyRange) {
        match &range.end {
            RangeEnd::Single => self.insert_span(range.start.clone(), Some(successor(&range.start))),
            RangeEnd::Before(_) | RangeEnd::Unbounded => self.insert(range),
        }
    }

    /// Whether one span contains all keys of `range`. For an empty range, whether it contains the first key.
    pub fn covers(&self, range: &KeyRange) -> bool {
        let Some(span_end) = self.span_end(&range.start) else { return false };
        match (&range.end, span_end) {
            (_, SpanEnd::Unbounded) | (RangeEnd::Single, _) => true,
            (RangeEnd::Before(end), SpanEnd::At(span_end)) => end <= span_end,
            (RangeEnd::Unbounded, SpanEnd::At(_)) => false,
        }
    }

    /// The end of the span that contains `key`, if there is one.
    pub fn span_end(&self, key: &[u8]) -> Option<SpanEnd<'_>> {
        let (_, end) = self.span_from(key)?;
        match end {
            None => Some(SpanEnd::Unbounded),
            Some(end) => (key < &end[..]).then_some(SpanEnd::At(end)),
        }
    }

    /// Number of spans, for tests of merging.
    #[cfg(test)]
    pub fn span_count(&self) -> usize {
        self.spans.len()
    }

    /// Adds all keys of `other`.
    pub fn append(&mut self, mut other: KeySet) {
        self.points.append(&mut other.points);
        for (start, end) in other.spans {
            self.insert_span(start, end);
        }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.points.contains(key) || self.span_contains(key)
    }

    fn span_contains(&self, key: &[u8]) -> bool {
        self.span_end(key).is_some()
    }

    /// The last span that starts at or before `key`.
    fn span_from(&self, key: &[u8]) -> Option<(&Bytes, &Option<Bytes>)> {
        self.spans.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
    }

    fn insert_span(&mut self, mut start: Bytes, mut end: Option<Bytes>) {
        // Merges the spans that touch the new one: the one before it, then those that start inside it or at its end.
        let before = self.span_from(&start).filter(|(_, end)| end.as_ref().is_none_or(|end| *end >= start));
        if let Some((earlier, _)) = before {
            start = earlier.clone();
        }
        while let Some((touching, touching_end)) = self.spans.range(start.clone()..).next() {
            if end.as_ref().is_some_and(|end| touching > end) {
                break;
            }
            end = match (end, touching_end) {
                (Some(end), Some(touching_end)) => Some(end.max(touching_end.clone())),
                _ => None,
            };
            let touching = touching.clone();
            self.spans.remove(&touching);
        }
        self.spans.insert(start, end);
    }
}

/// The smallest key after `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &'static str, end: &'static str) -> KeyRange {
        KeyRange::new(Bytes::from(key), Bytes::from(end))
    }

    #[test]
    fn touching_spans_are_merged() {
        let mut set = KeySet::default();
        for (key, end) in [("b", "d"), ("f", "h"), ("d", "f"), ("x", "a"), ("m", "")] {
            set.insert(&range(key, end));
        }
        assert_eq!(set.spans.len(), 1);
        for inside in ["b", "d", "ff", "m"] {
            assert!(set.contains(inside.as_bytes()), "{inside}");
        }
        for outside in ["a", "h", "x", "mm"] {
            assert!(!set.contains(outside.as_bytes()), "{outside}");
        }
    }

    #[test]
    fn unbounded_span_replaces_all_later_spans() {
        let mut set = KeySet::default();
        set.insert(&range("p", "q"));
        set.insert(&range("c", "\0"));
        set.insert(&range("a", "b"));
        assert_eq!(set.spans.len(), 2);
        assert!(set.contains(b"zzz"));
        assert!(!set.contains(b"bb"));
    }

    #[test]
    fn set_covers_ranges_without_gaps() {
        let mut set = KeySet::default();
        for (key, end) in [("a", "c"), ("c", ""), ("c\0", "e"), ("x", "\0")] {
            set.insert_as_span(&range(key, end));
        }
        assert_eq!(set.spans.len(), 2);
        for (key, end) in [("a", "e"), ("b", "c\0"), ("d", ""), ("x", "\0"), ("y", "z"), ("d", "a")] {
            assert!(set.covers(&range(key, end)), "{key} {end}");
        }
        for (key, end) in [("a", "f"), ("d", "\0"), ("e", ""), ("e", "f"), ("e", "a"), ("w", "y")] {
            assert!(!set.covers(&range(key, end)), "{key} {end}");
        }
    }

    /// Compares a set made from random ranges with a plain list of them.
    #[test]
    fn agrees_with_a_list_of_ranges() {
        use rand::{Rng, SeedableRng};
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(7);
        for _ in 0..300 {
            let mut set = KeySet::default();
            let mut other = KeySet::default();
            let mut list = Vec::new();
            for _ in 0..rng.random_range(0..12) {
                let mut key = || Bytes::copy_from_slice(&[rng.random_range(1..12)]);
                let (start, end) = (key(), key());
                let range = match rng.random_range(0..8) {
                    0 => KeyRange::single(start),
                    1 => KeyRange { start, end: RangeEnd::Unbounded },
                    _ => KeyRange { start, end: RangeEnd::Before(end) },
                };
                if rng.random() { &mut set } else { &mut other }.insert(&range);
                list.push(range);
            }
            set.append(other);
            for key in 0..14 {
                let listed = list.iter().any(|range| range.contains(&[key]));
                assert_eq!(set.contains(&[key]), listed, "key {key} of {list:?}");
            }
        }
    }
}
