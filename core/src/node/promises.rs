//! The space that the proposals of this member will take when they are applied.

use std::collections::{BTreeMap, VecDeque};

use crate::base::Instant;

/// The tag of a promise of memory whose proposal gets its counter only when a password has been hashed.
pub(super) const AWAITS_HASH: u32 = 1;

#[derive(Default)]
pub(super) struct Promises {
    /// Oldest first.
    open: VecDeque<Promise>,
    total_bytes: u64,
    /// The sums by tag of the first `summed_count`. They are needed only near a quota.
    sums: BTreeMap<u32, u64>,
    summed_count: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Promise {
    pub counter: u64,
    pub at: Instant,
    pub bytes: u64,
    /// Tells apart the promises for different groups of keys.
    pub tag: u32,
}

impl Promises {
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    pub fn bytes_of(&mut self, tag: u32) -> u64 {
        for promise in self.open.range(self.summed_count..) {
            *self.sums.entry(promise.tag).or_default() += promise.bytes;
        }
        self.summed_count = self.open.len();
        self.sums.get(&tag).copied().unwrap_or(0)
    }

    pub fn add(&mut self, promise: Promise) {
        self.open.push_back(promise);
        self.total_bytes += promise.bytes;
    }

    /// Ties the oldest promise with the tag `AWAITS_HASH` to its proposal. `None`: the request was refused.
    pub fn on_hashed(&mut self, counter: Option<u64>) {
        let Some(at) = self.open.iter().position(|promise| promise.tag == AWAITS_HASH) else { return };

        match counter {
            Some(counter) => self.open[at] = Promise { counter, tag: 0, ..self.open[at] },
            None => self.total_bytes -= self.open.remove(at).expect("it was just found").bytes,
        }
    }

    pub fn count(&self) -> usize {
        self.open.len()
    }

    /// Takes back all but the first `count`, because their request was refused.
    pub fn truncate(&mut self, count: usize) {
        for (promise, at) in self.open.drain(count..).zip(count..) {
            self.total_bytes -= promise.bytes;
            if at < self.summed_count {
                self.sums.entry(promise.tag).and_modify(|bytes| *bytes -= promise.bytes);
            }
        }
        self.summed_count = self.summed_count.min(count);
    }

    /// Forgets the proposals that have ended. They do so in order, unless one is lost.
    pub fn end(&mut self, applied_counter: u64, has_ended: impl Fn(&Promise) -> bool) {
        if !self.sums.is_empty() {
            self.sums.clear();
            self.summed_count = 0;
        }

        while let Some(promise) = self.open.pop_front_if(|promise| has_ended(promise)) {
            self.total_bytes -= promise.bytes;
        }
        if self.open.front().is_some_and(|lost| lost.counter < applied_counter) {
            self.withdraw(has_ended);
        }
    }

    /// Forgets proposals out of order.
    pub fn withdraw(&mut self, has_ended: impl Fn(&Promise) -> bool) {
        self.open.retain(|promise| !has_ended(promise));
        self.total_bytes = self.open.iter().map(|promise| promise.bytes).sum();
        self.sums.clear();
        self.summed_count = 0;
    }

    pub fn assert_invariants(&self) {
        let total_bytes: u64 = self.open.iter().map(|promise| promise.bytes).sum();
        assert_eq!(self.total_bytes, total_bytes, "the total counts each open promise once");

        let summed = || self.open.range(..self.summed_count);
        for (tag, bytes) in &self.sums {
            let of_tag = summed().filter(|promise| promise.tag == *tag).map(|promise| promise.bytes);
            assert_eq!(*bytes, of_tag.sum::<u64>(), "a sum counts the promises with its tag");
        }
        assert!(summed().all(|promise| self.sums.contains_key(&promise.tag)), "each tag has its sum");
    }
}
