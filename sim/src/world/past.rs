//! Revisions that members record with the time, by clocks that may be hours wrong. Automatic compactions and queries
//! about earlier times depend on them.

use std::collections::BTreeMap;

use holdfast_core::base::Instant;
use holdfast_core::boundary::PastRevision;
use holdfast_core::past::{Clocks, Noted, Past};
use holdfast_scenarios::{Action, MemberRef};

use super::{Phase, World};
use crate::marks::Mark;
use crate::plan::{MS, SECOND};

/// The wall clock time at the beginning of a run.
const START_MS: i64 = 1_800_000_000_000;

/// Pause between two records, as in the server.
const RECORD_INTERVAL_NS: u64 = 100 * MS;

/// Error of a wrong wall clock, in seconds: time zones and hardware clocks that were never set cause such errors.
const CLOCK_ERROR_S: (u64, u64) = (600, 14 * 3600);

/// Probability that a machine loses its records.
const LOSS_PROBABILITY: f64 = 0.05;

/// Queries about earlier times in each run of a member's process.
const QUERIES: u64 = 4;

/// The clocks of a machine, and the revisions that its member has recorded.
#[derive(Debug, Default)]
pub struct Journal {
    /// How far the wall clock is ahead of the true time.
    pub(super) ahead_ms: i64,
    /// How often the machine was started, and the time of the last start.
    boot: u64,
    booted_ns: u64,
    moments: BTreeMap<i64, Noted>,
    /// Records of the current process run, after the member has published its name.
    past: Option<Past<BTreeMap<i64, Noted>>>,
    begins: bool,
    /// Each record with its true time.
    pub(super) recorded: Vec<(u64, i64)>,
}

impl Journal {
    fn clocks(&self, now_ns: u64) -> Clocks {
        let true_ms = START_MS + (now_ns / MS).cast_signed();
        Clocks { unix_ms: true_ms + self.ahead_ms, boot: self.boot, uptime_ns: now_ns - self.booted_ns }
    }

    /// Loses all records.
    fn lose(&mut self) {
        self.past = None;
        self.moments.clear();
        self.recorded.clear();
    }

    /// The machine restarts after a power loss.
    pub fn reboot(&mut self, now_ns: u64) {
        (self.boot, self.booted_ns) = (self.boot + 1, now_ns);
    }

    /// Starts a run of the process. Returns the revisions of earlier runs that it receives.
    fn begin_run(&mut self, now_ns: u64, ages_ns: &[u64]) -> Vec<PastRevision> {
        if let Some(past) = self.past.take() {
            self.moments = past.moments;
        }
        let now = self.clocks(now_ns);
        let Ok(mut past) = Past::open(std::mem::take(&mut self.moments), now);
        let Ok(recalled) = past.recall(now, ages_ns);
        (self.moments, self.begins) = (past.moments, true);
        recalled
    }

    /// The member has published its name. From now on it records its revisions.
    pub fn begin(&mut self, now_ns: u64) {
        if self.past.is_none() {
            let now = self.clocks(now_ns);
            let Ok(past) = Past::open(std::mem::take(&mut self.moments), now);
            self.past = Some(past);
        }
    }

    fn note(&mut self, now_ns: u64, revision: i64) {
        let now = self.clocks(now_ns);
        let Some(past) = &mut self.past else { return };
        let is_due = self.recorded.last().is_none_or(|(at, _)| now_ns - at >= RECORD_INTERVAL_NS);
        if is_due && (self.begins || self.recorded.last().is_none_or(|(_, known)| *known != revision)) {
            let Ok(()) = past.note(now, revision, std::mem::take(&mut self.begins));
            self.recorded.push((now_ns, revision));
        }
    }
}

impl World {
    /// From now on, the wall clock of a machine is this many seconds ahead.
    pub(super) fn set_wall_clock(&mut self, m: usize, ahead_s: i64) {
        self.record_action(None, Action::WallClock { member: MemberRef::Number(m), ahead_s });
        self.machines[m].journal.ahead_ms = ahead_s * 1000;
    }

    /// Starts a run of the process, with a wall clock that may be wrong. Returns the revisions that the member
    /// receives, with their ages.
    pub(super) fn recorded_past_revisions(&mut self, m: usize, ages_ns: &[u64]) -> Vec<PastRevision> {
        let mut rng = self.rng_for("wall clock", m as u64, self.machines[m].run_count);
        let wrong_share = self.plan.clocks.wall_wrong;
        if wrong_share > 0.0 {
            let error_s = rng.between(CLOCK_ERROR_S.0, CLOCK_ERROR_S.1).cast_signed();
            let sign = if rng.chance(0.5) { 1 } else { -1 };
            let is_wrong = self.phase == Phase::Faults && rng.chance(wrong_share);
            self.machines[m].journal.ahead_ms = if is_wrong { sign * error_s * 1000 } else { 0 };
            if rng.chance(LOSS_PROBABILITY) {
                self.machines[m].journal.lose();
            }
        }
        let now_ns = self.now_ns;
        let journal = &mut self.machines[m].journal;
        self.marks.hit_if(Mark::WallClockWrong, journal.ahead_ms != 0);
        journal.begin_run(now_ns, ages_ns)
    }

    /// Records the revision after a turn. Once in each run of a process, also checks queries about earlier times.
    pub(super) fn note_revision(&mut self, m: usize, clock: Instant) {
        if self.plan.settings.auto_compaction.is_some() {
            self.machines[m].note_revision(self.now_ns, clock);
        }
        if !self.properties.has_journals {
            return;
        }
        let process = self.machines[m].process.as_ref().expect("it is running");
        let revision = process.node.state().kv.revision();
        let (now_ns, journal) = (self.now_ns, &mut self.machines[m].journal);
        let is_first = journal.begins && journal.past.is_some();
        journal.note(now_ns, revision);
        if is_first && !journal.begins {
            self.check_past(m);
        }
    }

    /// Checks that a query for the revision at an earlier time has a correct result, or none. Clients whose clock
    /// differs from the member's get no result.
    pub(super) fn check_past(&mut self, m: usize) {
        let mut rng = self.rng_for("question", m as u64, self.now_ns);
        let journal = &self.machines[m].journal;
        let Some(past) = journal.past.as_ref().filter(|_| journal.ahead_ms == 0) else { return };
        for _ in 0..QUERIES {
            let at_ns = rng.between(0, self.now_ns) / MS * MS;
            let Ok(response) = past.at(START_MS + (at_ns / MS).cast_signed(), journal.clocks(self.now_ns));
            let Ok(found) = response else { continue };
            let recorded =
                journal.recorded.partition_point(|(recorded_ns, _)| recorded_ns / MS * MS <= at_ns);
            let correct_revision = recorded.checked_sub(1).map(|last| journal.recorded[last].1);
            if correct_revision != Some(found.revision) {
                let (revision, second) = (found.revision, at_ns as f64 / SECOND as f64);
                let what = format!(
                    "m{m} reports revision {revision} for {second} s, but it was {correct_revision:?}"
                );
                return self.fail("read", what);
            }
            self.marks.hit(Mark::PastRevisionReported);
        }
    }

    /// The latest revision that any member had reached at this time.
    pub(super) fn newest_revision_at(&self, at_ns: u64) -> Option<i64> {
        let newest = self.machines.iter().filter_map(|machine| {
            let known = machine.revision_history.partition_point(|(since_ns, _)| *since_ns <= at_ns);
            Some(machine.revision_history[known.checked_sub(1)?].1)
        });
        newest.max()
    }
}
