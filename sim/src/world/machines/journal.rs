//! Revisions that members record with the time, by clocks that may be hours wrong. Automatic compactions and queries
//! about earlier times depend on them.

use std::collections::BTreeMap;

use holdfast_core::boundary::PastRevision;
use holdfast_core::internal::past::{Clocks, Noted, Past};
use holdfast_scenarios::{Action, MemberRef};

use super::Machines;
use super::machine::Machine;
use crate::checks::cluster::past::check_recalled;
use crate::marks::Mark;
use crate::plan::MS;
use crate::world::environment::{Environment, Phase};

/// The wall clock time at the beginning of a run.
pub const START_MS: i64 = 1_800_000_000_000;

/// The reading of a right wall clock at a time of the run.
pub fn true_ms(now_ns: u64) -> i64 {
    START_MS + (now_ns / MS).cast_signed()
}

/// Pause between two records, as in the server.
const RECORD_INTERVAL_NS: u64 = 100 * MS;

/// Error of a wrong wall clock, in seconds: time zones and hardware clocks that were never set cause such errors.
const CLOCK_ERROR_S: (u64, u64) = (600, 14 * 3600);

/// Probability that a machine loses its records.
const LOSS_PROBABILITY: f64 = 0.05;

/// The clocks of a machine, and the revisions that its member has recorded.
#[derive(Debug, Default)]
pub struct Journal {
    /// How far the wall clock is ahead of the true time.
    pub ahead_ms: i64,
    /// How far it has been ahead whenever it was wrong.
    pub errors_ms: Vec<i64>,
    /// How often the machine was started, and the time of the last start.
    boot: u64,
    booted_ns: u64,
    moments: BTreeMap<i64, Noted>,
    /// Records of the current process run, after the member has published its name.
    pub past: Option<Past<BTreeMap<i64, Noted>>>,
    begins: bool,
    /// Each record with its true time.
    pub recorded: Vec<(u64, i64)>,
    /// For each record, whether the member knows that no revision has come and gone since the previous one.
    follows: Vec<bool>,
    /// Whether a record has had a wrong time, or has contradicted an earlier one.
    is_doubtful: bool,
}

impl Journal {
    pub fn clocks(&self, now_ns: u64) -> Clocks {
        Clocks {
            unix_ms: true_ms(now_ns) + self.ahead_ms,
            boot: self.boot,
            uptime_ns: now_ns - self.booted_ns,
        }
    }

    pub fn set_clock(&mut self, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
        if ahead_ms != 0 {
            self.errors_ms.push(ahead_ms);
        }
    }

    /// Loses all records.
    fn lose(&mut self) {
        self.past = None;
        self.moments.clear();
        self.recorded.clear();
        self.follows.clear();
        self.is_doubtful = false;
    }

    /// Whether the member must know the revision at a time that so many records precede.
    pub fn must_know(&self, record_count: usize) -> bool {
        record_count > 0 && self.follows.get(record_count).is_none_or(|follows| *follows && !self.is_doubtful)
    }

    /// The revision that was recorded up to a time, if the member can measure the age of that record.
    pub fn revision_at(&self, at_ns: u64) -> Option<i64> {
        let (recorded_ns, revision) = self.recorded.iter().rfind(|(recorded_ns, _)| *recorded_ns <= at_ns)?;
        (!self.is_doubtful && *recorded_ns > self.booted_ns).then_some(*revision)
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
            let last = self.recorded.last();
            let is_unchanged =
                last.is_some_and(|(at_ns, known)| *at_ns > self.booted_ns && *known == revision);
            self.follows.push(!self.begins || is_unchanged);
            self.is_doubtful |= self.ahead_ms != 0 || last.is_some_and(|(_, known)| *known > revision);
            let Ok(()) = past.note(now, revision, std::mem::take(&mut self.begins));
            self.recorded.push((now_ns, revision));
        }
    }
}

impl Machines {
    /// From now on, the wall clock of a machine is this many seconds ahead.
    pub fn set_wall_clock(&mut self, env: &mut Environment, m: usize, ahead_s: i64) {
        env.record_action(None, Action::WallClock { member: MemberRef::Number(m), ahead_s });
        self[m].journal.set_clock(ahead_s * 1000);
    }

    /// Starts a run of the process, with a wall clock that may be wrong. Returns the revisions that the member
    /// receives, with their ages.
    pub fn recorded_past_revisions(
        &mut self,
        env: &mut Environment,
        m: usize,
        ages_ns: &[u64],
    ) -> Vec<PastRevision> {
        let mut rng = env.random.rng_for("wall clock", m as u64, self[m].run_count);
        let wrong_share = env.plan.clocks.wall_wrong;
        if wrong_share > 0.0 {
            let error_s = rng.between(CLOCK_ERROR_S.0, CLOCK_ERROR_S.1).cast_signed();
            let sign = if rng.chance(0.5) { 1 } else { -1 };
            let is_wrong = env.phase == Phase::Faults && rng.chance(wrong_share);
            self[m].journal.set_clock(if is_wrong { sign * error_s * 1000 } else { 0 });
            if rng.chance(LOSS_PROBABILITY) {
                self[m].journal.lose();
            }
        }
        let now_ns = env.clock.now_ns;
        let journal = &mut self[m].journal;
        env.marks.hit_if(Mark::WallClockWrong, journal.ahead_ms != 0);
        let recalled = journal.begin_run(now_ns, ages_ns);
        check_recalled(env, m, journal, &recalled);
        recalled
    }

    /// Records the revision after a turn in the journal. Returns whether it is the first record of this process.
    pub fn record_revision(&mut self, env: &Environment, m: usize) -> bool {
        if !env.properties.has_journals {
            return false;
        }
        let Machine { process, journal, .. } = &mut self[m];
        let revision = process.as_ref().expect("it is running").node.state().kv.revision();
        let is_first = journal.begins && journal.past.is_some();
        journal.note(env.clock.now_ns, revision);
        is_first && !journal.begins
    }
}
