//! Collects the keys of a range, and sorts them in slices.

use std::cmp::Ordering;
use std::collections::{BinaryHeap, VecDeque};

use crate::base::{KeyValue, Value};
use crate::mvcc::{RecordRef, ValueRef, copy_bytes};
use crate::request::{RangeRequest, SortOrder, SortTarget};
use crate::work::{is_long, spend_bytes};

/// The memory of a key in a response besides its bytes: a `KeyValue`, and the counters of its shared key.
const KV_OVERHEAD_BYTES: u64 = size_of::<KeyValue>() as u64 + 16;

/// The work to take a key from the heap. It is mostly waiting for memory.
const POP_WORK: u32 = 4;

/// The order of a response. Ties are in key order; etcd leaves their order open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Order {
    target: SortTarget,
    descends: bool,
}

impl Order {
    /// `None`: ascending by key, as in the store. `SortOrder::None` with another target means ascending.
    pub fn of(request: &RangeRequest) -> Option<Order> {
        let descends = request.sort_order == SortOrder::Descend;
        let is_natural = request.sort_target == SortTarget::Key && !descends;
        (!is_natural).then_some(Order { target: request.sort_target, descends })
    }

    fn compare(self, a: &RecordRef, b: &RecordRef) -> Ordering {
        let by_target = match self.target {
            SortTarget::Key | SortTarget::Unknown(_) => a.key.cmp(b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create.cmp(&b.create),
            SortTarget::Mod => a.main.cmp(&b.main),
            SortTarget::Value => a.value.as_slice().cmp(b.value.as_slice()),
        };
        let by_target = if self.descends { by_target.reverse() } else { by_target };
        by_target.then_with(|| a.key.cmp(b.key))
    }

    /// The most bytes of a record that a comparison reads.
    fn compared_bytes(self, record: &RecordRef) -> u64 {
        if self.target == SortTarget::Value { record.bytes() } else { record.key.len() as u64 }
    }
}

/// Takes keys in ascending order, and returns the first `limit` in another order. It never keeps more than these.
#[derive(Debug)]
pub(super) struct Sorter {
    order: Option<Order>,
    limit: usize,
    /// Values are only used for sorting, and removed from the response.
    drops_values: bool,
    /// The keys that are still to be sorted. The one that comes last in the response is at the top.
    heap: BinaryHeap<Ranked>,
    /// The response. Without an order it grows at its end, otherwise at its start.
    sorted: VecDeque<KeyValue>,
    /// The memory of the keys in both.
    held_bytes: u64,
    /// The same as the allocator counts it, without the values that they share with the store.
    allocated_bytes: u64,
    /// The most bytes that one comparison reads. Any operation on the heap may compare the longest keys.
    compared_bytes_max: u64,
}

impl Sorter {
    /// `drops_values`: values are only used for sorting, and removed from the response.
    pub fn new(order: Option<Order>, limit: u64, drops_values: bool) -> Sorter {
        Sorter {
            order,
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
            drops_values,
            heap: BinaryHeap::new(),
            sorted: VecDeque::new(),
            held_bytes: 0,
            allocated_bytes: 0,
            compared_bytes_max: 0,
        }
    }

    /// Adds a key, unless `limit` others come before it.
    pub fn push(&mut self, record: RecordRef) {
        let Some(order) = self.order else {
            if self.sorted.len() < self.limit {
                self.held_bytes += KV_OVERHEAD_BYTES + record.bytes();
                self.allocated_bytes += allocated_bytes(&record);
                self.sorted.push_back(record.to_kv());
            }
            return;
        };
        self.compared_bytes_max = self.compared_bytes_max.max(order.compared_bytes(&record));
        if self.heap.len() < self.limit {
            self.held_bytes += KV_OVERHEAD_BYTES + record.bytes();
            self.allocated_bytes += allocated_bytes(&record);
            return self.heap.push(Ranked { order, kv: record.to_kv() });
        }
        let mut last = self.heap.peek_mut().expect("a limit is at least 1");
        if order.compare(&record, &last.record()).is_lt() {
            self.held_bytes = self.held_bytes - last.record().bytes() + record.bytes();
            self.allocated_bytes =
                self.allocated_bytes - allocated_bytes(&last.record()) + allocated_bytes(&record);
            last.kv = record.to_kv();
        }
    }

    /// Whether comparisons are so long that each `push` has to be followed by `spend_comparisons`.
    pub fn is_slow(&self) -> bool {
        is_long(self.compared_bytes_max)
    }

    /// Subtracts the comparisons of one operation on the heap from `work`.
    pub fn spend_comparisons(&self, work: &mut u32) {
        let height = usize::BITS - self.heap.len().leading_zeros();
        if self.is_slow() {
            spend_bytes(work, self.compared_bytes_max * u64::from(height));
        }
    }

    pub fn held_bytes(&self) -> u64 {
        self.held_bytes
    }

    pub fn allocated_bytes(&self) -> u64 {
        self.allocated_bytes
    }

    /// Continues after the last `push`, until it returns the sorted response.
    pub fn step(&mut self, work: &mut u32) -> Option<Vec<KeyValue>> {
        // A deque without spare room ends up starting at its allocation, so it becomes a vector without a copy.
        self.sorted.reserve_exact(self.heap.len());
        while !self.heap.is_empty() {
            if *work == 0 {
                return None;
            }
            *work = work.saturating_sub(POP_WORK);
            self.spend_comparisons(work);
            let mut kv = self.heap.pop()?.kv;
            if self.drops_values {
                self.held_bytes -= kv.value.len() as u64;
                kv.value = Value::new();
            }
            self.sorted.push_front(kv);
        }
        Some(std::mem::take(&mut self.sorted).into())
    }
}

/// A list that grows has its old and its new allocation for a moment, and the heap is copied into the response.
fn allocated_bytes(record: &RecordRef) -> u64 {
    2 * size_of::<Ranked>() as u64 + copy_bytes(record.key, &record.value)
}

/// A key that is ordered as in the response.
#[derive(Debug)]
struct Ranked {
    order: Order,
    kv: KeyValue,
}

impl Ranked {
    fn record(&self) -> RecordRef<'_> {
        let KeyValue { key, value, create_revision: create, mod_revision: main, version, lease } = &self.kv;
        let value = ValueRef::Shared(value);
        RecordRef { main: *main, sub: 0, key, value, create: *create, version: *version, lease: *lease }
    }
}

impl Ord for Ranked {
    fn cmp(&self, other: &Ranked) -> Ordering {
        self.order.compare(&self.record(), &other.record())
    }
}

impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Ranked) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked {
    fn eq(&self, other: &Ranked) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ranked {}
