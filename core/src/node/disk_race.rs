//! Notices that the disk of a leader is much slower than those of its followers.
//!
//! A leader applies only what is on its own disk, so its clients and all renewals of leases wait for that disk. Under
//! another leader, they would not. One entry at a time is timed: until a majority has it, and until this disk has it.

use crate::base::{Instant, LogIndex};
use crate::raft::Consensus;

/// An entry may first wait for an earlier flush, so equal disks already differ by a factor of two.
const SLOWER_TIMES_MIN: u64 = 4;

/// A smaller delay is not worth a change of leader.
const DELAY_NS_MIN: u64 = 20_000_000;

/// A lost race adds this to the score, and another one subtracts 1. So the score rises if more than a third are lost,
/// which equal disks do not reach even if they are often slow.
const POINTS_PER_LOSS: u64 = 2;

/// A verdict needs this score, over this time. Both double after each, since a transfer that fails stops writes for an
/// election timeout.
const SCORE_MIN: u64 = 20;
const LOSING_NS_MIN: u64 = 3_000_000_000;

/// How far the log of the leader has come.
#[derive(Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "these are the positions of Raft")]
pub struct LogProgress {
    pub last: LogIndex,
    pub committed: LogIndex,
    pub persisted: LogIndex,
}

impl LogProgress {
    pub(super) fn of(consensus: &Consensus) -> LogProgress {
        LogProgress {
            last: consensus.last_index(),
            committed: consensus.committed(),
            persisted: consensus.persisted(),
        }
    }
}

#[derive(Default)]
pub(super) struct DiskRace {
    /// The last entry after the previous turn.
    last: LogIndex,
    timed: Option<TimedEntry>,
    score: u64,
    losing_since: Instant,
    verdict_count: u32,
}

struct TimedEntry {
    index: LogIndex,
    logged_at: Instant,
    committed_at: Option<Instant>,
}

/// How long the last timed entry has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlowDisk {
    pub index: LogIndex,
    pub own_ns: u64,
    pub majority_ns: u64,
}

impl DiskRace {
    /// Once in each turn. Returns a verdict if the leader should hand over.
    pub fn follow(&mut self, now: Instant, log: LogProgress) -> Option<SlowDisk> {
        if let Some(timed) = self.timed.as_mut().filter(|timed| timed.index <= log.committed) {
            timed.committed_at.get_or_insert(now);
        }
        let finished = self.timed.take_if(|timed| timed.index <= log.persisted);

        if std::mem::replace(&mut self.last, log.last) < log.last {
            self.timed.get_or_insert(TimedEntry { index: log.last, logged_at: now, committed_at: None });
        }
        self.judge(now, &finished?)
    }

    /// Whether the followers have not shown that they can store the timed entry within this time.
    pub fn may_majority_exceed(&self, limit_ns: u64) -> bool {
        let is_late =
            |timed: &TimedEntry| timed.committed_at.is_none_or(|at| at.since_ns(timed.logged_at) > limit_ns);
        self.timed.as_ref().is_some_and(is_late)
    }

    fn judge(&mut self, now: Instant, timed: &TimedEntry) -> Option<SlowDisk> {
        let own_ns = now.since_ns(timed.logged_at);
        let majority_ns = timed.committed_at.unwrap_or(now).since_ns(timed.logged_at);
        if own_ns < (SLOWER_TIMES_MIN * majority_ns).max(majority_ns + DELAY_NS_MIN) {
            self.score = self.score.saturating_sub(1);
            return None;
        }

        if self.score == 0 {
            self.losing_since = timed.logged_at;
        }
        self.score += POINTS_PER_LOSS;

        let patience = 2_u64.saturating_pow(self.verdict_count);
        if self.score / patience < SCORE_MIN || now.since_ns(self.losing_since) / patience < LOSING_NS_MIN {
            return None;
        }
        self.score = 0;
        self.verdict_count += 1;
        Some(SlowDisk { index: timed.index, own_ns, majority_ns })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// The entries, of 80 at this interval, after which there is a verdict.
    fn verdicts(interval_ms: u64, majority_ms: u64, own_ms: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut race = DiskRace::default();
        let has_verdict = |index: &u64| {
            let at = |ms| Instant((index * interval_ms + ms) * MS);
            let last = LogIndex(*index);
            let before = LogIndex(index - 1);

            race.follow(at(0), LogProgress { last, committed: before, persisted: before });
            race.follow(at(majority_ms), LogProgress { last, committed: last, persisted: before });
            race.follow(at(own_ms(*index)), LogProgress { last, committed: last, persisted: last }).is_some()
        };
        (1..=80).filter(has_verdict).collect()
    }

    #[test]
    fn verdict_needs_ten_entries_and_three_seconds_and_then_twice_as_much() {
        assert_eq!(verdicts(1000, 1, |_| 21), [10, 30, 70]);
        assert_eq!(verdicts(100, 25, |_| 100), [30]);
    }

    #[test]
    fn small_or_passing_delays_are_no_reason() {
        assert!(verdicts(1000, 1, |_| 20).is_empty());
        assert!(verdicts(1000, 25, |_| 99).is_empty());
        assert!(verdicts(1000, 1, |index| if index.is_multiple_of(4) { 500 } else { 1 }).is_empty());
    }

    #[test]
    fn disk_that_is_slow_every_second_time_gets_a_verdict() {
        assert_eq!(verdicts(1000, 1, |index| if index.is_multiple_of(2) { 500 } else { 1 }), [38]);
    }
}
