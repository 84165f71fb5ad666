//! Executes the writes of a checked plan, step by step.

use std::vec::IntoIter;

use super::plan::TxnStep;
use super::response::Outline;
use super::write::{DeleteRun, complete_deletion, put_key};
use crate::base::Revision;
use crate::lease::Leases;
use crate::mvcc::Mvcc;
use crate::request::{DeleteRangeRequest, RangeRequest, ResponseOp};
use crate::work::spend_bytes;

/// A plan that is being executed in the open revision.
#[derive(Debug)]
pub(super) struct Executor {
    steps: IntoIter<TxnStep>,
    /// A deletion may take several slices.
    deletion: Option<DeleteRun>,
    pub outline: Outline,
}

impl Executor {
    pub fn new(steps: Vec<TxnStep>) -> Executor {
        Executor { steps: steps.into_iter(), deletion: None, outline: Outline::default() }
    }

    /// Continues, and returns `Some` when everything is done.
    pub fn step(&mut self, mvcc: &mut Mvcc, leases: &mut Leases, work: &mut u32) -> Option<()> {
        loop {
            if let Some(run) = &mut self.deletion {
                let response = run.step(mvcc, leases, work)?;
                self.outline.add(ResponseOp::DeleteRange(response));
                self.deletion = None;
            }
            if self.steps.as_slice().is_empty() {
                return Some(());
            }
            if matches!(self.steps.as_slice(), [TxnStep::Put(put), ..] if !mvcc.is_writable(&put.key))
                && !complete_deletion(mvcc, leases, work)
            {
                return None;
            }
            *work = work.checked_sub(1)?;
            match self.steps.next()? {
                TxnStep::Enter { succeeded } => self.outline.enter(succeeded),
                TxnStep::Leave => self.outline.leave(),
                TxnStep::Put(put) => {
                    let before_bytes = mvcc.bytes();
                    self.outline.add(ResponseOp::Put(put_key(mvcc, leases, &put)));
                    // With `ignore_value`, a put copies more than its request contains.
                    spend_bytes(work, mvcc.bytes().saturating_sub(before_bytes));
                }
                TxnStep::DeleteRange(delete) => self.start_deletion(delete, mvcc),
                TxnStep::Range(range) => self.outline.add_range(range, mvcc.point(), visible_revision(mvcc)),
            }
        }
    }

    /// The previous keys of a deletion are those of its range just before it.
    fn start_deletion(&mut self, delete: DeleteRangeRequest, mvcc: &Mvcc) {
        if delete.prev_kv {
            let (key, range_end) = (delete.key.clone(), delete.range_end.clone());
            self.outline
                .read_keys_of_next(RangeRequest { key, range_end, ..Default::default() }, mvcc.point());
        }
        self.deletion = Some(DeleteRun::new(delete));
    }
}

/// The revision that a step sees and returns in its header: the open one after the first change, the previous one
/// before. As in etcd.
pub(super) fn visible_revision(mvcc: &Mvcc) -> Revision {
    if mvcc.changes() > 0 { mvcc.current().next() } else { mvcc.current() }
}
