//! Executes a checked plan, step by step.

use std::vec::IntoIter;

use super::plan::TxnStep;
use super::write::{DeleteRun, complete_deletion, put_key};
use crate::lease::Leases;
use crate::mvcc::Mvcc;
use crate::range::RangeRun;
use crate::request::{RangeRequest, ResponseOp, TxnResponse};
use crate::work::spend_bytes;

/// A plan that is being executed in the open revision.
#[derive(Debug)]
pub(super) struct Executor {
    steps: IntoIter<TxnStep>,
    current: Option<Current>,
    responses: TxnResponses,
}

/// A step that may take several slices.
#[derive(Debug)]
enum Current {
    Range(Box<RangeRun>),
    DeleteRange(DeleteRun),
}

impl Executor {
    pub fn new(steps: Vec<TxnStep>) -> Executor {
        Executor { steps: steps.into_iter(), current: None, responses: TxnResponses::default() }
    }

    /// Continues, and returns the response of the outermost step when everything is done.
    pub fn step(&mut self, mvcc: &mut Mvcc, leases: &mut Leases, work: &mut u32) -> Option<ResponseOp> {
        loop {
            match &mut self.current {
                Some(Current::Range(run)) => {
                    let mut response = run.step(mvcc, work)?;
                    response.header.revision = visible_revision(mvcc);
                    self.responses.add(ResponseOp::Range(response));
                }
                Some(Current::DeleteRange(run)) => {
                    let response = run.step(mvcc, leases, work)?;
                    self.responses.add(ResponseOp::DeleteRange(response));
                }
                None => {}
            }
            self.current = None;
            if self.steps.as_slice().is_empty() {
                return Some(self.responses.take_root());
            }
            if matches!(self.steps.as_slice(), [TxnStep::Put(put), ..] if !mvcc.is_writable(&put.key))
                && !complete_deletion(mvcc, leases, work)
            {
                return None;
            }
            *work = work.checked_sub(1)?;
            match self.steps.next()? {
                TxnStep::Enter { succeeded } => self.responses.enter(succeeded),
                TxnStep::Leave => self.responses.leave(),
                TxnStep::Put(put) => {
                    let before_bytes = mvcc.bytes();
                    self.responses.add(ResponseOp::Put(put_key(mvcc, leases, &put)));
                    // With `ignore_value`, a put copies more than its request contains.
                    spend_bytes(work, mvcc.bytes().saturating_sub(before_bytes));
                }
                TxnStep::DeleteRange(delete) => {
                    self.current = Some(Current::DeleteRange(DeleteRun::new(delete)));
                }
                TxnStep::Range(range) => {
                    let revision = range_revision(&range, visible_revision(mvcc));
                    self.current = Some(Current::Range(Box::new(RangeRun::new(&range, revision))));
                }
            }
        }
    }
}

/// The revision that a step sees and returns in its header: the open one after the first change, the previous one
/// before. As in etcd.
pub(super) fn visible_revision(mvcc: &Mvcc) -> i64 {
    mvcc.revision() + i64::from(mvcc.changes() > 0)
}

/// The revision that a range in a txn reads. It has been checked.
pub(super) fn range_revision(range: &RangeRequest, visible: i64) -> i64 {
    if range.revision > 0 { range.revision } else { visible }
}

/// Builds the nested responses from the responses of the steps.
#[derive(Debug, Default)]
pub(super) struct TxnResponses {
    /// The current txn and those around it, the innermost last.
    open: Vec<TxnResponse>,
    root: Option<ResponseOp>,
}

impl TxnResponses {
    pub fn enter(&mut self, succeeded: bool) {
        self.open.push(TxnResponse { succeeded, ..Default::default() });
    }

    pub fn leave(&mut self) {
        let txn = self.open.pop().expect("each `Enter` has its `Leave`");
        self.add(ResponseOp::Txn(txn));
    }

    pub fn add(&mut self, response: ResponseOp) {
        match self.open.last_mut() {
            Some(txn) => txn.responses.push(response),
            None => {
                assert!(self.root.is_none(), "a plan has one outermost step");
                self.root = Some(response);
            }
        }
    }

    pub fn take_root(&mut self) -> ResponseOp {
        assert!(self.open.is_empty(), "each `Enter` has its `Leave`");
        self.root.take().expect("a plan has one outermost step")
    }
}
