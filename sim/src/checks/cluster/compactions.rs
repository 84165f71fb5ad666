//! Checks automatic compactions: leaders must not compact revisions that they have to keep. Also checks the hashes that
//! members compute when they compact.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::AutoCompaction;
use holdfast_core::boundary::PastRevision;

use super::Checks;
use crate::marks::Mark;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// Clocks with a rate other than 1 round their times.
const ROUNDING_NS: u64 = 1000;

/// The compactions of all members.
#[derive(Debug, Default)]
pub struct Compactions {
    /// Automatic compactions, by process run and counter.
    pub automatic: BTreeSet<(usize, u64)>,
    /// Hashes that members computed when they compacted, by revision and previous compact revision.
    hashes: BTreeMap<(i64, i64), u32>,
    /// The last compaction whose hashes were not equal.
    pub differing: Option<i64>,
    /// When that was seen.
    pub differing_ns: u64,
    /// The true time at which the first member has reached each revision. That member may have lost its disk since.
    pub reached: Vec<(u64, i64)>,
}

impl Checks {
    /// Records the revision with which a process starts.
    pub fn note_first_revision(&mut self, env: &Environment, machines: &Machines, m: usize) {
        let process = machines[m].process.as_ref().expect("it has just started");
        let clock = process.clock.at(env.clock.now_ns).0.cast_signed();
        self.runs[m].revisions = vec![(clock, process.node.state().kv.revision())];
        // A start can apply entries that no turn has applied yet.
        self.note_revision(env, machines, m);
    }

    /// Records the revisions of earlier runs that a process receives.
    pub fn note_recalled(
        &mut self,
        env: &Environment,
        machines: &Machines,
        m: usize,
        moments: &[PastRevision],
    ) {
        let process = machines[m].process.as_ref().expect("it has just started");
        let clock = process.clock.at(env.clock.now_ns).0.cast_signed();
        let mut revisions: Vec<(i64, i64)> =
            moments.iter().map(|past| (clock - past.age_ns.cast_signed(), past.revision)).collect();
        // The process may already have reached a later revision when it receives them.
        let newest = revisions.last().map_or(0, |(_, revision)| *revision);
        let known = &mut self.runs[m].revisions;
        revisions.extend(known.drain(..).filter(|(_, revision)| *revision > newest));
        *known = revisions;
    }

    /// Records the revision after a start or a turn, if it is higher than all before.
    pub fn note_revision(&mut self, env: &Environment, machines: &Machines, m: usize) {
        if env.plan.settings.auto_compaction.is_none() && env.plan.member(m).free_space_ns.is_none() {
            return;
        }
        let process = machines[m].process.as_ref().expect("it is running");
        let revision = process.node.state().kv.revision();
        let of_run = &mut self.runs[m].revisions;
        if of_run.last().is_none_or(|(_, earlier)| *earlier < revision) {
            of_run.push((process.clock.at(env.clock.now_ns).0.cast_signed(), revision));
        }
        for known in [&mut self.members[m].revision_history, &mut self.compactions.reached] {
            if known.last().is_none_or(|(_, earlier)| *earlier < revision) {
                known.push((env.clock.now_ns, revision));
            }
        }
    }

    /// The revision of a process at the time `clock` of its own clock. `None`: before the first one that it knows.
    fn revision_at(&self, m: usize, clock: i64) -> Option<i64> {
        let revisions = &self.runs[m].revisions;
        let earlier = revisions.partition_point(|(at, _)| *at <= clock);
        Some(revisions[earlier.checked_sub(1)?].1)
    }

    /// Without journals, a process receives the true revisions or some of them.
    pub fn true_past_revisions(&self, env: &Environment, machines: &Machines, m: usize) -> Vec<PastRevision> {
        let Some(AutoCompaction::Periodic { .. }) = env.plan.settings.auto_compaction else {
            return Vec::new();
        };
        let mut rng = env.random.rng_for("recall", m as u64, machines[m].run_count);
        let kept = *rng.pick(&[0.0, 0.0, 0.1, 0.5, 1.0, 1.0]);
        let clock_rate = machines[m].process.as_ref().expect("it has just started").clock.rate;
        let age_ns = |at_ns: u64| ((env.clock.now_ns - at_ns) as f64 * clock_rate) as u64;
        let known = self.members[m].revision_history.iter().filter(|_| rng.chance(kept));
        known.map(|(at_ns, revision)| PastRevision { age_ns: age_ns(*at_ns), revision: *revision }).collect()
    }

    /// Members with the same data compute the same hash when they compact it.
    pub fn check_compaction_hash(
        &mut self,
        env: &mut Environment,
        m: usize,
        compaction: (i64, i64),
        hash: u32,
    ) {
        let known = *self.compactions.hashes.entry(compaction).or_insert(hash);
        if known != hash {
            self.compactions.differing = Some(compaction.0);
            self.compactions.differing_ns = env.clock.now_ns;
            let what = format!(
                "{m} computes the hash {hash} for the compaction {compaction:?}, another member {known}",
                m = env.plan.names.of(m)
            );
            env.fail("hash_kv", "same-compaction-hash", what);
        }
    }

    /// Checks a compaction that a leader proposes: the revision must be old enough by the leader's own clock, or by the
    /// number of later revisions.
    pub fn on_auto_compaction(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        revision: i64,
        counter: u64,
    ) {
        let process = machines[m].process.as_ref().expect("it is running");
        let run = process.run;
        let clock = process.clock.at(env.clock.now_ns);
        let state = process.node.state();
        let newest = match env.plan.settings.auto_compaction {
            None => None,
            Some(AutoCompaction::Revision { retention, .. }) => Some(state.kv.revision() - retention),
            Some(AutoCompaction::Periodic { retention_ns }) => {
                self.revision_at(m, clock.0.cast_signed() - retention_ns.cast_signed())
            }
        };
        if newest.is_none_or(|newest| revision > newest) {
            let what = format!(
                "{m} compacts at revision {revision}, but {:?} allows only {newest:?}",
                env.plan.settings.auto_compaction,
                m = env.plan.names.of(m)
            );
            return env.fail("auto_compaction", "retention-by-own-clock", what);
        }
        self.check_true_age(env, m, revision);
        // A leader that applied its own removal in this turn was still leader when it decided to compact.
        let status = self.statuses[m];
        if !status.leads && !status.led {
            let what =
                format!("{m} compacts at {revision} although it does not lead", m = env.plan.names.of(m));
            return env.fail("auto_compaction", "only-leader-compacts", what);
        }
        if let Some(AutoCompaction::Periodic { retention_ns }) = env.plan.settings.auto_compaction {
            // Clocks run less than twice as fast as true time.
            let age_ns = env.clock.now_ns - env.history.runs[run].from.at_ns;
            env.marks.hit_if(Mark::CompactedAfterRestart, age_ns < retention_ns / 2);
        }
        self.compactions.automatic.insert((run, counter));
        env.marks.hit(Mark::AutoCompacted);
    }

    /// Checks a compaction with which any member relieves its store: it must keep the history of its retention.
    pub fn on_freeing_space(
        &mut self,
        env: &mut Environment,
        turn: &super::Turn<'_>,
        revision: i64,
        counter: u64,
    ) {
        let m = turn.member;
        let newest = env.plan.member(m).free_space_ns.and_then(|retention_ns| {
            self.revision_at(m, turn.now.0.cast_signed() - retention_ns.cast_signed())
        });
        if newest.is_none_or(|newest| revision > newest) {
            let retention_ns = env.plan.member(m).free_space_ns;
            let what = format!(
                "{m} compacts at {revision}, but a retention of {retention_ns:?} ns allows {newest:?}",
                m = env.plan.names.of(m)
            );
            env.fail("auto_compaction", "retention-of-free-space", what);
        }
        self.compactions.automatic.insert((turn.run, counter));
        env.marks.hit(Mark::SpaceFreed);
    }

    /// Checks the true age of the compacted revision. The clocks of members may be wrong, but run too fast by at most
    /// the drift of the plan.
    fn check_true_age(&self, env: &mut Environment, m: usize, revision: i64) {
        let Some(AutoCompaction::Periodic { retention_ns }) = env.plan.settings.auto_compaction else {
            return;
        };
        let kept_ns = (retention_ns as f64 / env.history.bounds.fastest_rate()) as u64;
        let is_old = |(at_ns, _): &&(u64, i64)| at_ns + kept_ns <= env.clock.now_ns + ROUNDING_NS;
        let newest = self.compactions.reached.iter().rfind(is_old).map(|(_, revision)| *revision);
        if newest.is_none_or(|newest| revision > newest) {
            let kept_s = kept_ns as f64 / 1e9;
            let what = format!(
                "{m} compacts at revision {revision}, but {kept_s} s ago the newest revision was {newest:?}",
                m = env.plan.names.of(m)
            );
            env.fail("auto_compaction", "retention-in-true-time", what);
        }
    }
}
