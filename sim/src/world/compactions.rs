//! Checks automatic compactions: leaders must not compact revisions that they have to keep. Also checks the hashes that
//! members compute when they compact.

use holdfast_core::boundary::{Input, PastRevision};
use holdfast_core::node::AutoCompaction;

use super::World;
use super::machine::Machine;
use crate::marks::Mark;

/// Clocks with a rate other than 1 round their times.
const ROUNDING_NS: u64 = 1000;

impl World {
    /// Passes the revisions of earlier runs to a process that starts: all of them, some, or none.
    pub(super) fn restore_past_revisions(&mut self, m: usize) {
        let ages_ns =
            self.plan.settings.auto_compaction.map(AutoCompaction::ages_to_recall_ns).unwrap_or_default();
        let moments = match self.properties.has_journals {
            true => self.recorded_past_revisions(m, &ages_ns),
            false => self.true_past_revisions(m),
        };
        if ages_ns.is_empty() {
            return;
        }
        let now_ns = self.now_ns;
        let process = self.machines[m].process.as_mut().expect("it has just started");
        let clock = process.clock(now_ns).0.cast_signed();
        let mut revisions: Vec<(i64, i64)> =
            moments.iter().map(|past| (clock - past.age_ns.cast_signed(), past.revision)).collect();
        // The process may already have reached a later revision when it receives them.
        let newest = revisions.last().map_or(0, |(_, revision)| *revision);
        revisions.extend(process.revisions.drain(..).filter(|(_, revision)| *revision > newest));
        process.revisions = revisions;
        process.inbox.push(Input::Recalled { moments });
    }

    /// Without journals, a process receives the true revisions or some of them.
    fn true_past_revisions(&mut self, m: usize) -> Vec<PastRevision> {
        let Some(AutoCompaction::Periodic { .. }) = self.plan.settings.auto_compaction else {
            return Vec::new();
        };
        let mut rng = self.rng_for("recall", m as u64, self.machines[m].run_count);
        let kept = *rng.pick(&[0.0, 0.0, 0.1, 0.5, 1.0, 1.0]);
        let (now_ns, Machine { revision_history, process, .. }) = (self.now_ns, &self.machines[m]);
        let clock_rate = process.as_ref().expect("it has just started").clock_rate;
        let age_ns = |at_ns: u64| ((now_ns - at_ns) as f64 * clock_rate) as u64;
        let known = revision_history.iter().filter(|_| rng.chance(kept));
        known.map(|(at_ns, revision)| PastRevision { age_ns: age_ns(*at_ns), revision: *revision }).collect()
    }

    /// Members with the same data compute the same hash when they compact it.
    pub(super) fn check_compaction_hash(&mut self, m: usize, compaction: (i64, i64), hash: u32) {
        let known = *self.checker.compaction_hashes.entry(compaction).or_insert(hash);
        if known != hash {
            self.checker.differing_compaction = Some(compaction.0);
            self.fail(
                "hash_kv",
                format!(
                    "m{m} computes the hash {hash} for the compaction {compaction:?}, another member {known}"
                ),
            );
        }
    }

    /// Checks a compaction that a leader proposes: the revision must be old enough by the leader's own clock, or by the
    /// number of later revisions.
    pub(super) fn on_auto_compaction(&mut self, m: usize, revision: i64, counter: u64) {
        let process = self.machines[m].process.as_ref().expect("it is running");
        let (run, clock) = (process.run, process.clock(self.now_ns));
        let state = process.node.state();
        let newest = match self.plan.settings.auto_compaction {
            None => None,
            Some(AutoCompaction::Revision { retention, .. }) => Some(state.kv.revision() - retention),
            Some(AutoCompaction::Periodic { retention_ns }) => {
                process.revision_at(clock.0.cast_signed() - retention_ns.cast_signed())
            }
        };
        if newest.is_none_or(|newest| revision > newest) {
            let what = format!("m{m} compacts at revision {revision}, but must not compact after {newest:?}");
            return self.fail("auto_compaction", what);
        }
        self.check_true_age(m, revision);
        // A leader that applied its own removal in this turn was still leader when it decided to compact.
        let status = self.checker.statuses[m];
        if !status.leads && !status.led {
            return self
                .fail("auto_compaction", format!("m{m} compacts at {revision} although it does not lead"));
        }
        if let Some(AutoCompaction::Periodic { retention_ns }) = self.plan.settings.auto_compaction {
            // Clocks run less than twice as fast as true time.
            let age_ns = self.now_ns - self.history.runs[run].from.at_ns;
            self.marks.hit_if(Mark::CompactedAfterRestart, age_ns < retention_ns / 2);
        }
        self.checker.compactions.insert((run, counter));
        self.marks.hit(Mark::AutoCompacted);
    }

    /// Checks the true age of the compacted revision. The clocks of members may be wrong, but run too fast by at most
    /// the drift of the plan.
    fn check_true_age(&mut self, m: usize, revision: i64) {
        let Some(AutoCompaction::Periodic { retention_ns }) = self.plan.settings.auto_compaction else {
            return;
        };
        let kept_ns = (retention_ns as f64 / (1.0 + self.plan.drift)) as u64;
        let newest = self.now_ns.checked_sub(kept_ns.saturating_sub(ROUNDING_NS));
        let newest = newest.and_then(|at_ns| self.newest_revision_at(at_ns));
        if newest.is_none_or(|newest| revision > newest) {
            let kept_s = kept_ns as f64 / 1e9;
            let what = format!(
                "m{m} compacts at revision {revision}, but {kept_s} s ago the newest revision was {newest:?}"
            );
            self.fail("auto_compaction", what);
        }
    }
}
