//! Executes a read-only txn at one revision, without the log.

use std::vec::IntoIter;

use super::plan::{Planner, TxnStep};
use super::precheck::check_range_revision;
use super::response::{Outline, Ranges};
use crate::base::Revision;
use crate::mvcc::{Mvcc, Point};
use crate::request::{RequestOp, Response, TxnRequest, TxnResponse};
use crate::status::Status;

/// A read-only txn (`is_read_only`) that is being executed at a fixed revision. Meanwhile the history from
/// `oldest_revision()` on must stay, so later compactions wait.
#[derive(Debug)]
pub struct ReadTxnRun {
    revision: Revision,
    /// The compact revision at the start. Compactions during the txn do not affect it.
    compact_revision: Revision,
    oldest_revision: Revision,
    phase: Phase,
    ranges: Ranges,
}

#[derive(Debug)]
enum Phase {
    Plan(Planner),
    Check(IntoIter<TxnStep>, Outline),
    Respond(Response),
    Done,
}

impl ReadTxnRun {
    /// Starts the txn on the current state of the store.
    pub fn new(request: TxnRequest, mvcc: &Mvcc) -> ReadTxnRun {
        let revision = mvcc.current();
        let compact_revision = mvcc.compacted();
        let revisions = request.success.iter().chain(&request.failure).filter_map(|op| match op {
            RequestOp::Range(range) if range.revision > 0 => Some(Revision(range.revision)),
            _ => None,
        });
        let oldest_revision = revisions.fold(revision, Revision::min);
        let phase = Phase::Plan(Planner::new(request));
        ReadTxnRun { revision, compact_revision, oldest_revision, phase, ranges: Ranges::default() }
    }

    /// The revision at which the txn is executed.
    pub fn revision(&self) -> i64 {
        self.revision.0
    }

    /// The oldest revision that any of its ranges may read.
    pub fn oldest_revision(&self) -> i64 {
        self.oldest_revision.0
    }

    /// The ranges of the chosen branch, once they are checked.
    pub(crate) fn ranges(&self) -> &Ranges {
        &self.ranges
    }

    /// Continues for about `work` keys. Returns the response when it is complete; the caller fills in the term. Errors:
    /// `FutureRev`, `Compacted`; the client's fault.
    pub fn step(&mut self, mvcc: &Mvcc, work: &mut u32) -> Option<Result<TxnResponse, Status>> {
        loop {
            match &mut self.phase {
                Phase::Plan(planner) => {
                    let steps = planner.step(mvcc, self.revision, work)?;
                    self.phase = Phase::Check(steps.into_iter(), Outline::default());
                }
                Phase::Check(steps, outline) => {
                    while !steps.as_slice().is_empty() {
                        *work = work.checked_sub(1)?;
                        match steps.next()? {
                            TxnStep::Enter { succeeded } => outline.enter(succeeded),
                            TxnStep::Leave => outline.leave(),
                            TxnStep::Range(range) => {
                                let checked =
                                    check_range_revision(&range, mvcc, self.revision, self.compact_revision);
                                if let Err(status) = checked {
                                    self.phase = Phase::Done;
                                    return Some(Err(status));
                                }
                                outline.add_range(range, Point::after(self.revision), self.revision);
                            }
                            TxnStep::Put(_) | TxnStep::DeleteRange(_) => {
                                panic!("a read-only txn has no writes")
                            }
                        }
                    }
                    let (response, ranges) = outline.take(self.revision);
                    self.phase = Phase::Respond(response);
                    self.ranges = ranges;
                }
                Phase::Respond(response) => {
                    if !self.ranges.step(mvcc, work) {
                        return None;
                    }
                    self.ranges.fill(response);
                    let Phase::Respond(Response::Txn(txn)) = std::mem::replace(&mut self.phase, Phase::Done)
                    else {
                        unreachable!("the outermost step of a txn is a txn")
                    };
                    return Some(Ok(txn));
                }
                Phase::Done => panic!("`step` was called after the response"),
            }
        }
    }
}
