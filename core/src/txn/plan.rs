//! Decides which branches of a txn and its nested txns are executed, by their compares.

use std::vec::IntoIter;

use super::compare::CompareRun;
use crate::base::Revision;
use crate::mvcc::Mvcc;
use crate::request::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

/// One step of a plan. A plan contains the operations of the chosen branches in order, with each txn between `Enter`
/// and `Leave`.
#[derive(Debug)]
pub(super) enum TxnStep {
    /// A txn starts, which may be the outermost one.
    Enter {
        succeeded: bool,
    },
    Range(RangeRequest),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    /// The innermost txn ends.
    Leave,
}

/// The numbers of operations in a plan, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations {
    pub ranges: u64,
    pub puts: u64,
    pub deletes: u64,
    /// The keys and values in the requests of the puts.
    pub put_bytes: u64,
}

impl Operations {
    pub(super) fn of(steps: &[TxnStep]) -> Operations {
        let mut operations = Operations::default();
        for step in steps {
            match step {
                TxnStep::Range(_) => operations.ranges += 1,
                TxnStep::Put(put) => {
                    operations.puts += 1;
                    operations.put_bytes += (put.key.len() + put.value.len()) as u64;
                }
                TxnStep::DeleteRange(_) => operations.deletes += 1,
                TxnStep::Enter { .. } | TxnStep::Leave => {}
            }
        }
        operations
    }
}

/// Turns a txn into a plan. As in etcd, all compares see the state before the txn.
#[derive(Debug)]
pub(super) struct Planner {
    /// The txn whose compares are being evaluated.
    undecided: Option<Branches>,
    /// The remaining operations of the chosen branches, the innermost last.
    open: Vec<IntoIter<RequestOp>>,
    steps: Vec<TxnStep>,
}

#[derive(Debug)]
struct Branches {
    current: Option<CompareRun>,
    compares: IntoIter<Compare>,
    success: Vec<RequestOp>,
    failure: Vec<RequestOp>,
}

impl Planner {
    pub fn new(txn: TxnRequest) -> Planner {
        Planner { undecided: Some(Branches::new(txn)), open: Vec::new(), steps: Vec::new() }
    }

    /// Continues, and returns the plan when it is complete. `revision` must be the same in each call.
    pub fn step(&mut self, mvcc: &Mvcc, revision: Revision, work: &mut u32) -> Option<Vec<TxnStep>> {
        loop {
            if let Some(branches) = &mut self.undecided {
                let succeeded = branches.step(mvcc, revision, work)?;
                let branches = self.undecided.take().expect("it was set above");
                self.steps.push(TxnStep::Enter { succeeded });
                self.open.push(if succeeded { branches.success } else { branches.failure }.into_iter());
            }
            let Some(branch) = self.open.last_mut() else {
                return Some(std::mem::take(&mut self.steps));
            };
            *work = work.checked_sub(1)?;
            match branch.next() {
                None => {
                    self.open.pop();
                    self.steps.push(TxnStep::Leave);
                }
                // `check_request` refuses these. etcd skips them here, too.
                Some(RequestOp::Unset) => {}
                Some(RequestOp::Range(range)) => self.steps.push(TxnStep::Range(range)),
                Some(RequestOp::Put(put)) => self.steps.push(TxnStep::Put(put)),
                Some(RequestOp::DeleteRange(delete)) => self.steps.push(TxnStep::DeleteRange(delete)),
                Some(RequestOp::Txn(nested)) => self.undecided = Some(Branches::new(*nested)),
            }
        }
    }
}

impl Branches {
    fn new(txn: TxnRequest) -> Branches {
        let TxnRequest { compare, success, failure } = txn;
        Branches { current: None, compares: compare.into_iter(), success, failure }
    }

    /// Whether all compares are true. True if there are none.
    fn step(&mut self, mvcc: &Mvcc, revision: Revision, work: &mut u32) -> Option<bool> {
        loop {
            if let Some(compare) = &mut self.current {
                if !compare.step(mvcc, revision, work)? {
                    return Some(false);
                }
                self.current = None;
            }
            let Some(compare) = self.compares.next() else { return Some(true) };
            self.current = Some(CompareRun::new(compare));
        }
    }
}
