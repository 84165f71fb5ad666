//! A leader compacts the history that it need not keep, as often as etcd does. `checks::compactions` checks that it
//! keeps the rest.

use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::node::AutoCompaction;

use super::{After, Before, Monitor, Verdict, require};

/// A member samples its revision so many times in a period.
const SAMPLES: usize = 10;
const PERIOD_NS_MAX: u64 = 3600 * crate::plan::SECOND;

#[derive(Debug, Default)]
pub struct AutoCompactions {
    sampled_at: Instant,
    samples: Vec<i64>,
    /// The number of samples for which the leader has kept needless history.
    late_count: usize,
    /// A revision of an earlier run that was old enough at the start. It counts for one period, or one proposal.
    recalled: i64,
    /// The last proposal, with the number of samples up to it.
    proposal: Option<(i64, usize)>,
    /// When the member last saw that its proposal had taken effect.
    compacted_at: Option<Instant>,
}

impl AutoCompactions {
    pub fn new(now: Instant) -> AutoCompactions {
        AutoCompactions { sampled_at: now, ..AutoCompactions::default() }
    }

    fn on_periodic_sample(&mut self, after: &After<'_>, period_ns: u64, proposed: Option<i64>) -> Verdict {
        let now = after.turn.now;
        let compacted = after.before.compact_revision.max(0);
        if self.proposal.is_some_and(|(revision, count)| revision <= compacted && count == self.samples.len())
        {
            self.compacted_at = Some(now);
        }
        let needless = self.samples.iter().rev().nth(SAMPLES).copied().unwrap_or(0);
        self.samples.push(after.before.revision);
        if self.samples.len() > SAMPLES {
            self.recalled = 0;
        }
        let is_kept = |revision| after.has_led() && proposed.is_none() && revision > compacted;
        self.late_count = if is_kept(needless) { self.late_count + 1 } else { 0 };
        require!(
            "auto_compaction",
            self.late_count <= SAMPLES + 1,
            "keeps revision {needless} for two periods"
        );
        require!("auto_compaction", !is_kept(self.recalled), "ignores the age of revision {}", self.recalled);
        let Some(revision) = proposed else { return Ok(()) };
        require!("auto_compaction", revision >= needless, "compacts at {revision} instead of {needless}");
        let has_paused = self.compacted_at.is_none_or(|at| now.since_ns(at) >= period_ns);
        require!("auto_compaction", has_paused, "compacts twice in a period");
        self.proposal = Some((revision, self.samples.len()));
        self.recalled = 0;
        Ok(())
    }
}

impl Monitor for AutoCompactions {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        if let Input::Recalled { moments } = input
            && let Some(AutoCompaction::Periodic { retention_ns }) = before.env.plan.settings.auto_compaction
        {
            let age_ns = retention_ns + before.now.since_ns(self.sampled_at);
            self.recalled =
                moments.iter().rfind(|moment| moment.age_ns >= age_ns).map_or(0, |old| old.revision);
        }
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let Some(policy) = after.env.plan.settings.auto_compaction.filter(|_| turn.has_tick) else {
            return Ok(());
        };
        let proposed = turn.effects.iter().find_map(|effect| match effect {
            Effect::Note(Note::AutoCompaction { revision, .. }) => Some(*revision),
            _ => None,
        });
        let interval_ns = match policy {
            // No run lasts as long as such a retention.
            AutoCompaction::Periodic { retention_ns: PERIOD_NS_MAX.. } => return Ok(()),
            AutoCompaction::Periodic { retention_ns } => retention_ns / SAMPLES as u64,
            AutoCompaction::Revision { every_ns, .. } => every_ns,
        };
        if turn.now.since_ns(self.sampled_at) < interval_ns {
            require!("auto_compaction", proposed.is_none(), "compacts before its interval has passed");
            return Ok(());
        }
        self.sampled_at = turn.now;
        match policy {
            AutoCompaction::Periodic { retention_ns } => {
                self.on_periodic_sample(after, retention_ns, proposed)
            }
            AutoCompaction::Revision { retention, .. } => {
                let needless = after.before.revision - retention;
                let due = (needless > after.before.compact_revision.max(0)).then_some(needless);
                require!(
                    "auto_compaction",
                    !after.has_led() || proposed == due,
                    "compacts at {proposed:?}, not {due:?}"
                );
                Ok(())
            }
        }
    }
}
