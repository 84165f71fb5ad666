//! Executes a RangeRequest at a fixed revision, in slices of work.
//!
//! Cost: a page of N keys takes one descent of the index, N copies of a key and its value, and a count in O(log keys).
//! Another order than that of the keys reads the whole range, and keeps the best N keys in a heap.

mod filter;
mod sort;

use std::ops::ControlFlow;

use crate::base::{KeyRange, Revision};
use crate::mvcc::{Mvcc, Point, RecordRef, Resume, ValueRef};
use crate::request::{RangeRequest, RangeResponse, SortOrder, SortTarget};
use crate::status::Status;
use filter::Filter;
use sort::{Order, Sorter};

/// The revision that a range outside of a txn reads. 0 and negative numbers mean the current one.
/// Errors: `FutureRev`, then `Compacted`; the client's fault.
pub fn read_revision(revision: i64, current: i64, compact_revision: i64) -> Result<i64, Status> {
    if revision > current {
        return Err(Status::FutureRev);
    }
    let revision = if revision <= 0 { current } else { revision };
    if revision < compact_revision { Err(Status::Compacted) } else { Ok(revision) }
}

impl RangeRequest {
    /// Whether the limit applies to the keys in their natural order. As in etcd, this also holds for `SortOrder::None`
    /// with another target than the key: the response is sorted after the limit was applied.
    pub fn is_key_ordered(&self) -> bool {
        match self.sort_order {
            SortOrder::None => true,
            SortOrder::Ascend => self.sort_target == SortTarget::Key,
            SortOrder::Descend | SortOrder::Unknown(_) => false,
        }
    }

    /// Whether a bound on revisions is set. Negative bounds are.
    pub fn has_filters(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        bounds.iter().any(|bound| *bound != 0)
    }
}

/// A RangeRequest that is being executed. Meanwhile the history at `revision()` must stay, so compactions above it
/// wait.
/// Source: etcd 3.7.4 server/etcdserver/txn/range.go.
#[derive(Debug)]
pub struct RangeRun {
    range: KeyRange,
    point: Point,
    /// Maximum number of keys in the response; `u64::MAX` without a limit.
    limit: u64,
    /// Maximum number of keys read from the store, before filtering and sorting.
    fetch_max: u64,
    filter: Filter,
    projection: Projection,
    phase: Phase,
    from: Option<Resume>,
    fetched: u64,
    /// Number of keys that passed the filter.
    matched: u64,
    /// Number of existing keys in the range, regardless of limit and filters, as in etcd.
    count: i64,
    sorter: Sorter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Fetch,
    Count,
    Sort,
}

/// The fields of a key in the response.
///
/// With `keys_only` the lease is kept, as in etcd 3.6. etcd 3.7 omits it unless it sorts by value. Clients that find
/// locks by their lease then find none (etcd-io/etcd#22209).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Projection {
    Whole,
    /// Everything except for the value.
    Key,
    /// Everything. The value is needed for sorting, and removed afterwards.
    KeyByValue,
}

impl RangeRun {
    /// Starts a range at `revision`, which `read_revision` has checked.
    pub fn new(request: &RangeRequest, revision: i64) -> RangeRun {
        RangeRun::at(request, Point::after(Revision(revision)))
    }

    /// Starts a range at a point that may be inside a revision.
    pub(crate) fn at(request: &RangeRequest, point: Point) -> RangeRun {
        let limit = if request.limit <= 0 { u64::MAX } else { request.limit as u64 };
        // One key more than the limit is read, to find out whether there are more. With another order or with filters,
        // all keys have to be read first.
        let is_limit_pushed = request.is_key_ordered() && !request.has_filters();
        let fetch_max = if is_limit_pushed { limit.saturating_add(1) } else { u64::MAX };
        let projection = match (request.keys_only, request.sort_target) {
            (false, _) => Projection::Whole,
            (true, SortTarget::Value) => Projection::KeyByValue,
            (true, _) => Projection::Key,
        };
        RangeRun {
            range: KeyRange::new(request.key.clone(), request.range_end.clone()),
            point,
            limit,
            fetch_max,
            filter: Filter::new(request),
            projection,
            phase: if request.count_only { Phase::Count } else { Phase::Fetch },
            from: None,
            fetched: 0,
            matched: 0,
            count: 0,
            sorter: Sorter::new(Order::of(request), limit, projection == Projection::KeyByValue),
        }
    }

    /// The revision that is read.
    pub fn revision(&self) -> i64 {
        self.point.revision().0
    }

    /// The memory of the keys in the response so far.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.sorter.held_bytes()
    }

    /// What these keys have allocated.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.sorter.allocated_bytes()
    }

    /// Continues for about `work` keys. Returns the response when it is complete; the caller fills in the header.
    pub fn step(&mut self, mvcc: &Mvcc, work: &mut u32) -> Option<RangeResponse> {
        if self.phase == Phase::Fetch {
            self.fetch(mvcc, work)?;
        }
        if self.phase == Phase::Count {
            self.count(mvcc, work)?;
        }
        assert!(self.phase == Phase::Sort, "counting is followed by sorting");
        let kvs = self.sorter.step(work)?;
        Some(RangeResponse { more: self.matched > self.limit, count: self.count, kvs, ..Default::default() })
    }

    /// Reads the keys for the response, then starts the next phase.
    fn fetch(&mut self, mvcc: &Mvcc, work: &mut u32) -> Option<()> {
        loop {
            if *work == 0 {
                return None;
            }
            let RangeRun { filter, projection, sorter, fetched, matched, fetch_max, .. } = self;
            let rest = mvcc.scan_at(&self.range, self.point, self.from.as_ref(), work, &mut |record| {
                *fetched += 1;
                if filter.passes(&record) {
                    *matched += 1;
                    sorter.push(projection.of(record));
                }
                if *fetched == *fetch_max || sorter.is_slow() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
            self.sorter.spend_comparisons(work);
            if rest.is_none() {
                self.count = i64::try_from(self.fetched).expect("keys fit into memory");
                self.phase = Phase::Sort;
                return Some(());
            }
            if self.fetched == self.fetch_max {
                self.from = None;
                self.phase = Phase::Count;
                return Some(());
            }
            self.from = rest;
        }
    }

    fn count(&mut self, mvcc: &Mvcc, work: &mut u32) -> Option<()> {
        if *work == 0 {
            return None;
        }
        self.from = mvcc.count_at(&self.range, self.point, self.from.as_ref(), work, &mut self.count);
        if self.from.is_some() {
            return None;
        }
        self.phase = Phase::Sort;
        Some(())
    }
}

impl Projection {
    fn of(self, record: RecordRef) -> RecordRef {
        match self {
            Projection::Whole | Projection::KeyByValue => record,
            Projection::Key => RecordRef { value: ValueRef::EMPTY, ..record },
        }
    }
}

#[cfg(test)]
mod tests;
