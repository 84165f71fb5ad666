//! Which hashes must be equal. HashKV changes its formula with the state version `ETCD_SINCE`.

use std::collections::BTreeMap;

use holdfast_core::internal::command::Command;
use holdfast_core::internal::raft::Payload;
use holdfast_core::internal::state::ETCD_SINCE;

use crate::history::{History, LogEntry, Moment, Op};
use crate::oracle::model::ModelCommand;

/// The formula of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Formula {
    Earlier,
    /// It is known only to be the same for the request of this moment, during which the version may have changed.
    Either(Moment),
    Etcd,
}

/// When the members of a run have changed the formula.
pub struct Formulas {
    /// The first entry that may have raised the version.
    index: u64,
    /// For each process run, its first response that shows the new version.
    changed: BTreeMap<usize, Moment>,
}

impl Formulas {
    pub fn of(history: &History) -> Formulas {
        let raises = |entry: &LogEntry| match &entry.payload {
            Payload::Command(bytes) => Command::state_version_of(bytes) >= Some(ETCD_SINCE),
            _ => matches!(
                entry.command,
                ModelCommand::ForcedStart | ModelCommand::Restore { skips_revisions: true, .. }
            ),
        };
        let raising =
            || history.log.iter().zip(1..).filter(|(entry, _)| raises(entry)).map(|(_, index)| index);
        // In a cluster that moves from etcd, the first command raises the version.
        let of_etcd =
            history.log.iter().zip(1..).find(|(entry, _)| entry.is_from_etcd()).map(|(_, index)| index);
        // An entry has no effect if its member has restarted since it proposed it, and then there is another one.
        let is_restore = |entry: &LogEntry| matches!(entry.command, ModelCommand::Restore { .. });
        // A cluster that an earlier release has restored begins with the first version again.
        let restored = history.log.iter().rposition(is_restore).unwrap_or(0) as u64;
        let is_current = |index: &u64| *index > restored;
        let last = of_etcd.filter(is_current).or(raising().filter(is_current).last()).unwrap_or(u64::MAX);
        let mut changed = BTreeMap::new();
        for op in &history.ops {
            if let Some(response) = op.response.as_ref().filter(|response| response.applied >= last) {
                let at: &mut Moment = changed.entry(op.run).or_insert(response.at);
                *at = response.at.min(*at);
            }
        }
        Formulas { index: of_etcd.or(raising().next()).unwrap_or(u64::MAX), changed }
    }

    pub fn of_response(&self, op: &Op) -> Formula {
        if op.response.as_ref().is_some_and(|response| response.applied < self.index) {
            Formula::Earlier
        } else if self.changed.get(&op.run).is_some_and(|at| *at < op.call) {
            Formula::Etcd
        } else {
            Formula::Either(op.call)
        }
    }

    /// The formula of the last responses of the run.
    pub fn last(&self) -> Formula {
        if self.index == u64::MAX { Formula::Earlier } else { Formula::Etcd }
    }
}
