//! How far each process run had applied the log.

use crate::history::{History, Moment};
use crate::oracle::members::Change;
use crate::oracle::model::ModelCommand;

/// What each run of a member had applied according to its responses, in their order.
pub struct RunProgress {
    runs: Vec<Vec<(u64, usize)>>,
    /// Number of entries that add the initial members. Every member has them from the start.
    pub initial: usize,
}

impl RunProgress {
    pub fn of(history: &History) -> RunProgress {
        let mut runs = vec![Vec::new(); history.runs.len()];
        for op in &history.ops {
            if let Some(response) = &op.response {
                runs[op.run].push((response.at.seq, response.applied as usize));
            }
        }
        runs.iter_mut().for_each(|of_run: &mut Vec<(u64, usize)>| of_run.sort_unstable());
        // The removals of a forced start have no proposer either.
        let is_initial = |command: &ModelCommand| matches!(command, ModelCommand::Member(Change::Add { .. }));
        let log = history.log.iter();
        let initial = log.take_while(|entry| entry.id.is_none() && is_initial(&entry.command)).count();
        RunProgress { runs, initial }
    }

    /// Lower bound of what a run had applied at a moment.
    pub fn applied_before(&self, run: usize, at: Moment) -> usize {
        let of_run = &self.runs[run];
        let end = of_run.partition_point(|(seq, _)| *seq < at.seq);
        end.checked_sub(1).map_or(0, |last| of_run[last].1).max(self.initial)
    }
}
