//! Auto-compaction: the leader compacts history that is older than the configured retention.
//!
//! Every member records its revision at intervals, so that a new leader has the past revisions too. Only the leader
//! proposes compactions. A recorded revision may be too old, if the member lags behind the log, but never too new, so
//! the retention is always respected. After a restart, the program can supply earlier revisions (`Input::Recalled`).
//! Otherwise a member that restarts often would never compact.
//!
//! Source: etcd 3.7.4 server/etcdserver/api/v3compactor/{periodic,revision}.go.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{Proposals, Turn, View};
use crate::base::{Instant, Revision};
use crate::boundary::{Note, PastRevision};
use crate::command::Action;

/// The history that is kept (`--auto-compaction-mode`, `--auto-compaction-retention`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum AutoCompaction {
    /// Keep everything that is younger than this.
    Periodic { retention_ns: u64 },
    /// Keep this number of revisions. Checked every `every_ns`.
    Revision { retention: i64, every_ns: u64 },
}

/// Default interval between checks in the mode `revision`.
pub const REVISION_INTERVAL_NS: u64 = 300 * 1_000_000_000;

/// Maximum time between two compactions in the mode `periodic`.
const PERIOD_NS_MAX: u64 = 3600 * 1_000_000_000;

/// Samples in one period. A failed compaction is repeated with the next sample.
const SAMPLES_IN_A_PERIOD: u64 = 10;

impl AutoCompaction {
    /// Time between two samples.
    fn interval_ns(self) -> u64 {
        match self {
            AutoCompaction::Periodic { retention_ns } => {
                (retention_ns.min(PERIOD_NS_MAX) / SAMPLES_IN_A_PERIOD).max(1)
            }
            AutoCompaction::Revision { every_ns, .. } => every_ns,
        }
    }

    /// The ages of past revisions that are useful after a restart, ascending.
    pub fn ages_to_recall_ns(self) -> Vec<u64> {
        match self {
            AutoCompaction::Periodic { .. } => {
                (0..=self.samples_max() as u64).map(|count| count * self.interval_ns()).collect()
            }
            AutoCompaction::Revision { .. } => Vec::new(),
        }
    }

    /// Number of samples that are kept.
    fn samples_max(self) -> usize {
        match self {
            AutoCompaction::Periodic { retention_ns } => (retention_ns / self.interval_ns()) as usize + 1,
            AutoCompaction::Revision { .. } => 1,
        }
    }
}

/// Decides when to compact, and at which revision.
#[derive(Debug)]
pub(super) struct AutoCompactor {
    policy: AutoCompaction,
    /// When the next sample is due.
    due: Instant,
    /// Revisions at the previous samples, oldest first.
    samples: VecDeque<Revision>,
    /// When the last compaction was noticed; at first, when sampling began.
    idle_since: Instant,
    /// Minimum time from `idle_since` to the next compaction.
    wait_ns: u64,
    /// Revision of the last compaction.
    last: Revision,
    /// Revision that was proposed at the previous sample.
    proposed: Option<Revision>,
}

impl AutoCompactor {
    pub fn new(policy: AutoCompaction, now: Instant, revision: Revision) -> AutoCompactor {
        let wait_ns = match policy {
            // The first sample has to reach the age of the retention.
            AutoCompaction::Periodic { retention_ns } => retention_ns,
            AutoCompaction::Revision { .. } => 0,
        };
        let due = now.plus_ns(policy.interval_ns());
        let samples = VecDeque::from([revision]);
        AutoCompactor { policy, due, samples, idle_since: now, wait_ns, last: Revision(0), proposed: None }
    }

    /// Adds the revisions of an earlier run before the first sample. Only possible until the samples cover the whole
    /// retention.
    pub fn recall(&mut self, now: Instant, moments: &[PastRevision]) {
        let samples_max = self.policy.samples_max();
        let interval_ns = self.policy.interval_ns();
        let is_first_window =
            self.last == Revision(0) && self.proposed.is_none() && self.samples.len() < samples_max;
        if !is_first_window {
            return;
        }
        let first_ns = now.since_ns(self.idle_since);
        let mut added = 0;
        while self.samples.len() < samples_max {
            let age_ns = first_ns + (added + 1) * interval_ns;
            let older = moments.partition_point(|moment| moment.age_ns >= age_ns);
            let Some(moment) = older.checked_sub(1).map(|newest| moments[newest]) else { break };
            self.samples.push_front(Revision(moment.revision));
            added += 1;
        }
        self.wait_ns = self.wait_ns.saturating_sub(added * interval_ns);
        // After a restart, the state is that of the checkpoint, which may be older than the last revision of the
        // earlier run.
        let mut newest = Revision(0);
        for sample in &mut self.samples {
            newest = newest.max(*sample);
            *sample = newest;
        }
    }

    /// Takes a sample if it is due, and returns the revision to compact at, if any. `leads`: whether this member may
    /// propose it. `compacted`: the current compact revision.
    fn poll(
        &mut self,
        now: Instant,
        leads: bool,
        revision: Revision,
        compacted: Revision,
    ) -> Option<Revision> {
        if now < self.due {
            return None;
        }
        self.due = now.plus_ns(self.policy.interval_ns());
        if let Some(proposed) = self.proposed.take()
            && compacted >= proposed
        {
            self.on_compacted(now, proposed);
        }
        let oldest = match self.policy {
            AutoCompaction::Periodic { .. } => self.samples[0],
            AutoCompaction::Revision { retention, .. } => Revision(revision.0 - retention),
        };
        self.samples.push_back(revision);
        if self.samples.len() > self.policy.samples_max() {
            self.samples.pop_front();
        }
        let is_due = leads && now.since_ns(self.idle_since) >= self.wait_ns;
        if !is_due || oldest <= Revision(0) || oldest == self.last {
            return None;
        }
        if let AutoCompaction::Periodic { retention_ns } = self.policy {
            self.wait_ns = retention_ns.min(PERIOD_NS_MAX);
        }
        if compacted >= oldest {
            // Another client or member has already compacted.
            self.on_compacted(now, oldest);
            return None;
        }
        self.proposed = Some(oldest);
        self.proposed
    }

    /// On each tick: proposes a compaction if one is due.
    pub fn tick(&mut self, turn: &mut Turn<'_>, view: &View<'_>, proposals: &mut Proposals) {
        let kv = &view.state.kv;
        let consensus = view.consensus;
        let due = self.poll(turn.now, consensus.is_leader(), kv.current(), kv.compacted());
        if let Some(Revision(revision)) = due {
            turn.note(Note::AutoCompaction { revision, counter: proposals.next_counter() });
            proposals.propose_as_leader(turn, consensus.term(), Action::Compact { revision });
        }
    }

    fn on_compacted(&mut self, now: Instant, revision: Revision) {
        (self.last, self.idle_since) = (revision, now);
    }

    pub fn assert_invariants(&self) {
        assert!(!self.samples.is_empty(), "there is always an oldest sample");
        assert!(self.samples.len() <= self.policy.samples_max(), "older samples are dropped");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn poll(
        compactor: &mut AutoCompactor,
        now: Instant,
        leads: bool,
        revision: i64,
        compacted: i64,
    ) -> Option<i64> {
        compactor.poll(now, leads, Revision(revision), Revision(compacted)).map(|revision| revision.0)
    }

    /// Calls `poll` every tenth of a second, while the revision rises by one each time. Returns the compactions with
    /// their times.
    fn compactions(policy: AutoCompaction, seconds: u64, leads: impl Fn(u64) -> bool) -> Vec<(u64, i64)> {
        let mut compactor = AutoCompactor::new(policy, Instant(0), Revision(1));
        let mut compacted = -1;
        let mut found = Vec::new();
        for tenth in 1..seconds * 10 {
            let now = Instant(tenth * SECOND / 10);
            if let Some(revision) = poll(&mut compactor, now, leads(tenth), 1 + tenth as i64, compacted) {
                assert!(revision > compacted);
                compacted = revision;
                found.push((tenth, revision));
            }
        }
        found
    }

    #[test]
    fn history_younger_than_the_retention_is_kept() {
        let policy = AutoCompaction::Periodic { retention_ns: 10 * SECOND };
        let found = compactions(policy, 60, |_| true);
        // As in etcd, the first compaction comes after one period, and then one in each period. Each removes only what
        // is older than a period.
        assert_eq!(found.len(), 5);
        assert!(found[0].0 >= 100);
        for (tenth, revision) in found {
            let age_tenths = tenth as i64 - (revision - 1);
            assert!((100..=110).contains(&age_tenths), "{revision} at {tenth}");
        }
    }

    #[test]
    fn long_periods_are_compacted_every_hour() {
        let policy = AutoCompaction::Periodic { retention_ns: 24 * 3600 * SECOND };
        assert_eq!(policy.interval_ns(), 360 * SECOND);
        assert_eq!(policy.samples_max(), 241);
    }

    #[test]
    fn number_of_kept_revisions_can_be_configured() {
        let policy = AutoCompaction::Revision { retention: 30, every_ns: 5 * SECOND };
        assert_eq!(compactions(policy, 16, |_| true), [(50, 21), (100, 71), (150, 121)]);
    }

    #[test]
    fn new_leader_knows_the_revisions_before_its_term() {
        let policy = AutoCompaction::Periodic { retention_ns: 10 * SECOND };
        let found = compactions(policy, 40, |tenth| tenth > 305);
        assert_eq!(found[0].0, 310, "at the first sample as leader");
        assert!(found[0].1 >= 200, "the compaction includes history from before this member led");
    }

    /// The revision has always risen by one every tenth of a second, also before the restart. The new run starts when
    /// it is 1001, with a state at revision 900.
    fn compactions_after_recall(recalled_s: u64, recalled_at: u64) -> Vec<(u64, i64)> {
        let policy = AutoCompaction::Periodic { retention_ns: 10 * SECOND };
        let mut compactor = AutoCompactor::new(policy, Instant(0), Revision(900));
        let mut found = Vec::new();
        for tenth in 1..150 {
            let now = Instant(tenth * SECOND / 10);
            if tenth == recalled_at {
                let ages = (tenth..=tenth + recalled_s * 10).rev();
                let moments = ages.map(|age| PastRevision {
                    age_ns: age * SECOND / 10,
                    revision: 1001 + tenth as i64 - age as i64,
                });
                compactor.recall(now, &moments.collect::<Vec<_>>());
            }
            let compacted = found.last().map_or(-1, |(_, revision)| *revision);
            found.extend(
                poll(&mut compactor, now, true, 1001 + tenth as i64, compacted).map(|at| (tenth, at)),
            );
        }
        found
    }

    #[test]
    fn schedule_continues_after_a_restart() {
        for (recalled_s, recalled_at, first) in [(60, 1, 10), (60, 25, 30), (4, 1, 60), (0, 1, 100)] {
            let found = compactions_after_recall(recalled_s, recalled_at);
            assert_eq!(found[0].0, first, "{recalled_s} s recalled at {recalled_at}");
            for (tenth, revision) in found.into_iter().filter(|_| recalled_s > 0) {
                let age_tenths = 1001 + tenth as i64 - revision;
                assert!((100..=120).contains(&age_tenths), "{revision} at {tenth}");
            }
        }
    }

    /// A lost proposal is repeated with the next sample, not a period later.
    #[test]
    fn lost_proposals_are_repeated() {
        let policy = AutoCompaction::Periodic { retention_ns: 10 * SECOND };
        let mut compactor = AutoCompactor::new(policy, Instant(0), Revision(5));
        let mut proposed = Vec::new();
        for second in 1..=13 {
            let now = Instant(second * SECOND);
            proposed.extend(poll(&mut compactor, now, true, 5, -1).map(|revision| (second, revision)));
        }
        assert_eq!(proposed, [(10, 5), (11, 5), (12, 5), (13, 5)]);
        assert_eq!(poll(&mut compactor, Instant(14 * SECOND), true, 5, 5), None, "the proposal was applied");
    }
}
