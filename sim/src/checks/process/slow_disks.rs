//! A leader hands over if a majority stores entry after entry much sooner than it does, and not for less.

use std::collections::VecDeque;

use holdfast_core::base::{Instant, LogIndex};
use holdfast_core::boundary::FurtherOutput;

use super::{After, Monitor, Verdict, require};
use crate::plan::{MS, SECOND};

/// An entry is late if the leader's disk takes this many times as long as a majority, and this much longer.
const SLOWER_TIMES: u64 = 4;
const DELAY_NS: u64 = 20 * MS;

/// A leader hands over after this many late entries, if they span this time.
const LATE_COUNT: usize = 10;
const LATE_NS: u64 = 3 * SECOND;

/// The leader times other entries than this monitor does, so it may count this many less at each end of a series.
const SPARE_COUNT: usize = 3;

/// What has happened in the current term of leadership.
#[derive(Debug, Default)]
pub struct SlowDisks {
    /// The last entry of each turn that is not on the leader's disk yet.
    unstored: VecDeque<Logged>,
    late_count: usize,
    first_late_at: Option<Instant>,
    /// When the entries of the current series were logged. All are late, and none overlaps the next.
    series: Vec<Instant>,
    series_end: Instant,
    /// Whether it has tried to hand over, or could not have. It then waits longer.
    is_patient: bool,
}

#[derive(Debug)]
struct Logged {
    index: LogIndex,
    at: Instant,
    committed_at: Option<Instant>,
}

impl SlowDisks {
    fn on_stored(&mut self, now: Instant, entry: &Logged) {
        let own_ns = now.since_ns(entry.at);
        let majority_ns = entry.committed_at.unwrap_or(now).since_ns(entry.at);
        if own_ns < SLOWER_TIMES * majority_ns || own_ns < majority_ns + DELAY_NS {
            return self.series.clear();
        }

        self.late_count += 1;
        self.first_late_at.get_or_insert(entry.at);
        if entry.at >= self.series_end {
            self.series.push(entry.at);
            self.series_end = now;
        }
    }

    fn is_overdue(&self) -> bool {
        let certain = self.series.get(SPARE_COUNT..self.series.len().saturating_sub(SPARE_COUNT));
        certain.is_some_and(|times| {
            times.len() >= LATE_COUNT && times[times.len() - 1].since_ns(times[0]) >= LATE_NS
        })
    }
}

impl Monitor for SlowDisks {
    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        if !turn.gauges.is_leader {
            if after.before.is_leader {
                *self = SlowDisks::default();
            }
            return Ok(());
        }

        let log = turn.node.log_progress();
        for entry in self.unstored.iter_mut().take_while(|entry| entry.index <= log.committed) {
            entry.committed_at.get_or_insert(turn.now);
        }
        while let Some(entry) = self.unstored.pop_front_if(|entry| entry.index <= log.persisted) {
            self.on_stored(turn.now, &entry);
        }
        if log.last.0 > after.before.last_index || !after.before.is_leader {
            self.unstored.push_back(Logged { index: log.last, at: turn.now, committed_at: None });
        }

        if turn.outputs.iter().any(|output| matches!(output, FurtherOutput::SlowDisk { .. })) {
            let has_lasted = self.first_late_at.is_some_and(|at| turn.now.since_ns(at) >= LATE_NS);
            let late_count = self.late_count;
            require!(
                "election",
                has_lasted && late_count >= LATE_COUNT,
                "hands over after {late_count} late entries"
            );
        }

        self.is_patient |= after.may_drop()
            || !after.env.plan.orders_elections(turn.member)
            || turn.node.state().follows_etcd()
            || after.has_changed_members(after.before.applied);
        require!("no_progress", self.is_patient || !self.is_overdue(), "keeps leading with the slowest disk");
        Ok(())
    }
}
