//! Writes of keys. Each one is a single revision, however many turns it takes.
//!
//! Every write takes the same steps: decide which branches are executed (`plan`), check that all of their operations
//! are possible (`precheck`), and execute them (`execute`). Compares and checks see the state before the write; each
//! operation sees the results of earlier ones. After the checks nothing can fail, so a refused write changes nothing.
//! Ranges are read afterwards, from the history (`response`).
//!
//! Source: etcd 3.7.4 server/etcdserver/txn/txn.go, put.go, delete.go.
//! Cost of a plain put: two allocations here (plan and value), one look-up for the put itself, and another one only if
//! a lease changes or `ignore_value` or `ignore_lease` is set.

mod class;
mod compare;
mod execute;
mod plan;
mod precheck;
mod read;
mod response;
mod write;

pub use class::{
    GRANT_COST_BYTES, has_put, is_read_only, is_serializable, put_cost_bytes, quota_cost_bytes,
    txn_cost_bytes,
};
pub use plan::Operations;
pub(crate) use precheck::check_range_revision;
pub use read::ReadTxnRun;
pub(crate) use response::Ranges;
pub use write::{RevokeRun, complete_deletion};

use crate::lease::Leases;
use crate::mvcc::Mvcc;
use crate::request::{DeleteRangeRequest, PutRequest, Response, TxnRequest};
use crate::status::Status;
use execute::Executor;
use plan::{Planner, TxnStep};
use precheck::PlanChecker;

/// A Put, DeleteRange or Txn that is being applied.
///
/// While it is executed, the main revision `revision() + 1` is open in the store, and `Leases` may be incomplete.
/// Meanwhile nothing else may be applied, and responses that list the keys of a lease wait.
#[derive(Debug)]
pub struct TxnRun {
    phase: Phase,
    /// Empty until the checks have passed.
    pub(crate) operations: Operations,
}

#[derive(Debug)]
enum Phase {
    Plan(Planner),
    Check(PlanChecker),
    Execute(Executor),
    Respond(Response, Ranges),
    Done,
}

impl TxnRun {
    fn new(phase: Phase) -> TxnRun {
        TxnRun { phase, operations: Operations::default() }
    }

    pub fn put(request: PutRequest) -> TxnRun {
        TxnRun::new(Phase::Check(PlanChecker::new(vec![TxnStep::Put(request)])))
    }

    pub fn delete_range(request: DeleteRangeRequest) -> TxnRun {
        TxnRun::new(Phase::Check(PlanChecker::new(vec![TxnStep::DeleteRange(request)])))
    }

    /// `request` has passed `check_request` before it was proposed.
    pub fn txn(request: TxnRequest) -> TxnRun {
        TxnRun::new(Phase::Plan(Planner::new(request)))
    }

    /// Continues for about `work` keys. Returns the response when it is complete; the caller fills in the term.
    /// Errors, all the client's fault and without any change: `LeaseNotFound`, `KeyNotFound` (`ignore_value` or
    /// `ignore_lease` with a missing key), `FutureRev`, `Compacted`.
    pub fn step(
        &mut self,
        mvcc: &mut Mvcc,
        leases: &mut Leases,
        work: &mut u32,
    ) -> Option<Result<Response, Status>> {
        if !matches!(self.phase, Phase::Respond(..)) {
            match self.write(mvcc, leases, work)? {
                Ok((outline, ranges)) => self.phase = Phase::Respond(outline, ranges),
                Err(status) => return Some(Err(status)),
            }
        }
        let Phase::Respond(mut response, mut ranges) = std::mem::replace(&mut self.phase, Phase::Done) else {
            unreachable!("the write is complete")
        };
        if ranges.step(mvcc, work) {
            ranges.fill(&mut response);
            return Some(Ok(response));
        }
        self.phase = Phase::Respond(response, ranges);
        None
    }

    /// Like `step`, but reads no range: returns the outline of the response, and the ranges that complete it.
    pub(crate) fn write(
        &mut self,
        mvcc: &mut Mvcc,
        leases: &mut Leases,
        work: &mut u32,
    ) -> Option<Result<(Response, Ranges), Status>> {
        loop {
            match &mut self.phase {
                Phase::Plan(planner) => {
                    let steps = planner.step(mvcc, mvcc.current(), work)?;
                    self.phase = Phase::Check(PlanChecker::new(steps));
                }
                Phase::Check(checker) => match checker.step(mvcc, leases, work)? {
                    Err(status) => {
                        self.phase = Phase::Done;
                        return Some(Err(status));
                    }
                    Ok(steps) => {
                        self.operations = Operations::of(&steps);
                        mvcc.begin();
                        self.phase = Phase::Execute(Executor::new(steps));
                    }
                },
                Phase::Execute(executor) => {
                    executor.step(mvcc, leases, work)?;
                    mvcc.end();
                    let written = executor.outline.take(mvcc.current());
                    self.phase = Phase::Done;
                    return Some(Ok(written));
                }
                Phase::Respond(..) | Phase::Done => panic!("the write is complete"),
            }
        }
    }
}

#[cfg(test)]
mod tests;
