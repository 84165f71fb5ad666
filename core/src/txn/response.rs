//! Builds the response to a write or a txn in two parts: first its outline, then the keys in it.
//!
//! The keys can take thousands of times the memory of the request, and only the member with the client needs them. So
//! applying a write only records where in the history each range is to be read.

use crate::base::{Header, Revision};
use crate::mvcc::{Mvcc, Point};
use crate::range::RangeRun;
use crate::request::{RangeRequest, RangeResponse, Response, ResponseOp, TxnResponse};

/// The nested responses of the steps so far, without the keys of their ranges.
#[derive(Debug, Default)]
pub(super) struct Outline {
    /// The current txn and those around it, the innermost last.
    open: Vec<TxnResponse>,
    root: Option<ResponseOp>,
    /// Number of operations so far, without txns.
    op_count: usize,
    ranges: Ranges,
}

impl Outline {
    pub fn enter(&mut self, succeeded: bool) {
        self.open.push(TxnResponse { succeeded, ..Default::default() });
    }

    pub fn leave(&mut self) {
        let txn = self.open.pop().expect("each `Enter` has its `Leave`");
        self.add(ResponseOp::Txn(txn));
    }

    pub fn add(&mut self, response: ResponseOp) {
        self.op_count += usize::from(!matches!(response, ResponseOp::Txn(_)));
        match self.open.last_mut() {
            Some(txn) => txn.responses.push(response),
            None => {
                assert!(self.root.is_none(), "a plan has one outermost step");
                self.root = Some(response);
            }
        }
    }

    /// Adds a range that is read at `current`, unless it names a revision. `revision`: that of its header.
    pub fn add_range(&mut self, request: RangeRequest, current: Point, revision: Revision) {
        let point = if request.revision > 0 { Point::after(Revision(request.revision)) } else { current };
        self.read_keys_of_next(request, point);
        let header = Header { revision: revision.0, ..Default::default() };
        self.add(ResponseOp::Range(RangeResponse { header, ..Default::default() }));
    }

    /// Records that the response of the next operation contains the keys of this range.
    pub fn read_keys_of_next(&mut self, request: RangeRequest, point: Point) {
        self.ranges.reads.push(RangeRead { op_index: self.op_count, request, point });
    }

    /// Returns the response of the outermost step, and the ranges that complete it. As in etcd, the `revision` after a
    /// txn is only in the outermost header.
    pub fn take(&mut self, revision: Revision) -> (Response, Ranges) {
        assert!(self.open.is_empty(), "each `Enter` has its `Leave`");
        let response = match self.root.take().expect("a plan has one outermost step") {
            ResponseOp::Put(put) => Response::Put(put),
            ResponseOp::DeleteRange(delete) => Response::DeleteRange(delete),
            ResponseOp::Range(_) => unreachable!("a range is part of a txn"),
            ResponseOp::Txn(mut txn) => {
                txn.header.revision = revision.0;
                Response::Txn(txn)
            }
        };
        (response, std::mem::take(&mut self.ranges))
    }
}

/// The ranges whose keys a response lacks. While they are read, the history from `oldest_revision()` on must stay.
#[derive(Debug, Default)]
pub(crate) struct Ranges {
    /// Ascending by operation.
    reads: Vec<RangeRead>,
    /// The results of the first reads.
    results: Vec<RangeResponse>,
    current: Option<Box<RangeRun>>,
    /// The memory of all results, and that of the largest.
    results_bytes: u64,
    result_bytes_max: u64,
    /// What all results have allocated.
    allocated_bytes: u64,
}

#[derive(Debug)]
struct RangeRead {
    op_index: usize,
    request: RangeRequest,
    point: Point,
}

impl Ranges {
    pub fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    pub fn oldest_revision(&self) -> Option<Revision> {
        self.reads.iter().map(|read| read.point.revision()).min()
    }

    /// The memory of the keys that have been read.
    pub fn held_bytes(&self) -> u64 {
        self.results_bytes + self.current_bytes()
    }

    /// The part of `held_bytes` that belongs to the largest range.
    pub fn largest_bytes(&self) -> u64 {
        self.result_bytes_max.max(self.current_bytes())
    }

    /// What the keys that have been read have allocated.
    pub fn allocated_bytes(&self) -> u64 {
        self.allocated_bytes + self.current.as_ref().map_or(0, |run| run.allocated_bytes())
    }

    fn current_bytes(&self) -> u64 {
        self.current.as_ref().map_or(0, |run| run.held_bytes())
    }

    /// Drops the keys that have been read, so that `step` starts again.
    pub fn restart(&mut self) {
        *self = Ranges { reads: std::mem::take(&mut self.reads), ..Ranges::default() };
    }

    /// Continues to read. Returns true when all ranges are read.
    pub fn step(&mut self, mvcc: &Mvcc, work: &mut u32) -> bool {
        while let Some(read) = self.reads.get(self.results.len()) {
            let run = self.current.get_or_insert_with(|| Box::new(RangeRun::at(&read.request, read.point)));
            let before = *work;
            let Some(result) = run.step(mvcc, work) else { return false };
            // An empty range visits no key, but has searched for one.
            *work = (*work).min(before.saturating_sub(1));
            self.results_bytes += run.held_bytes();
            self.allocated_bytes += run.allocated_bytes();
            self.result_bytes_max = self.result_bytes_max.max(run.held_bytes());
            self.results.push(result);
            self.current = None;
        }
        true
    }

    /// Moves the keys of all ranges, which have been read, into the outline of the response.
    pub fn fill(&mut self, response: &mut Response) {
        let op_indexes = self.reads.iter().map(|read| read.op_index);
        let mut results = op_indexes.zip(std::mem::take(&mut self.results)).peekable();
        let mut open = match response {
            Response::Txn(txn) => vec![txn.responses.iter_mut()],
            Response::DeleteRange(delete) => {
                delete.prev_kvs = results.next().map(|(_, result)| result.kvs).unwrap_or_default();
                return;
            }
            _ => return,
        };
        let mut op_index = 0;
        while let Some(ops) = open.last_mut() {
            match ops.next() {
                None => drop(open.pop()),
                Some(ResponseOp::Txn(nested)) => open.push(nested.responses.iter_mut()),
                Some(op) => {
                    match (op, results.next_if(|(index, _)| *index == op_index)) {
                        (_, None) => {}
                        (ResponseOp::Range(range), Some((_, result))) => {
                            *range = RangeResponse { header: range.header, ..result };
                        }
                        (ResponseOp::DeleteRange(delete), Some((_, result))) => delete.prev_kvs = result.kvs,
                        (other, Some(_)) => unreachable!("{other:?} has no range"),
                    }
                    op_index += 1;
                }
            }
        }
        assert!(results.next().is_none(), "each range has its operation");
    }
}
