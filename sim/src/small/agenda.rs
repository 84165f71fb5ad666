//! Things that are due at certain times.

use std::collections::BTreeMap;

pub struct Agenda<T> {
    /// By time, and then in the order in which they were added.
    items: BTreeMap<(u64, u64), T>,
    added_count: u64,
}

impl<T> Default for Agenda<T> {
    fn default() -> Self {
        Agenda { items: BTreeMap::new(), added_count: 0 }
    }
}

impl<T> Agenda<T> {
    pub fn add(&mut self, at_ns: u64, item: T) {
        self.added_count += 1;
        self.items.insert((at_ns, self.added_count), item);
    }

    pub fn next_ns(&self) -> Option<u64> {
        self.items.first_key_value().map(|((at_ns, _), _)| *at_ns)
    }

    pub fn take_due(&mut self, now_ns: u64) -> Option<T> {
        let first = self.items.first_entry().filter(|first| first.key().0 <= now_ns)?;
        Some(first.remove())
    }
}
