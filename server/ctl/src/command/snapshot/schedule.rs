//! When the next backup is due.

use std::time::Duration;

use chrono::{DateTime, Utc};

/// The pause after a failed backup. It doubles with each further one, up to the interval.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Follows the wall clock, like the names of backups. So a restarted process continues where the last one was, and does
/// not replace old backups sooner than intended.
#[derive(Debug)]
pub struct Schedule {
    interval: Duration,
    /// When the last good backup began.
    last: Option<DateTime<Utc>>,
    /// The number of failed attempts since then.
    pub failures: u32,
}

impl Schedule {
    pub fn new(interval: Duration, last: Option<DateTime<Utc>>) -> Schedule {
        Schedule { interval, last, failures: 0 }
    }

    pub fn on_success(&mut self, began: DateTime<Utc>) {
        self.last = Some(began);
        self.failures = 0;
    }

    pub fn on_failure(&mut self) {
        self.failures += 1;
    }

    /// How long to wait for the next attempt.
    pub fn pause(&self, now: DateTime<Utc>) -> Duration {
        if let Some(repeated) = self.failures.checked_sub(1) {
            return RETRY_PAUSE.saturating_mul(2_u32.saturating_pow(repeated)).min(self.interval);
        }
        // If the clock was set back, the age is negative, and unknown.
        let age = self.last.and_then(|last| (now - last).to_std().ok());
        age.map_or(Duration::ZERO, |age| self.interval.saturating_sub(age))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn at(time: &str) -> DateTime<Utc> {
        format!("2026-12-24T{time}Z").parse().expect("a time")
    }

    #[test]
    fn a_backup_is_due_an_interval_after_the_last_one_began() {
        let pause = |last, now| Schedule::new(60 * MINUTE, last).pause(at(now));
        assert_eq!(pause(None, "18:00:00"), Duration::ZERO);
        assert_eq!(pause(Some(at("17:20:00")), "18:00:00"), 20 * MINUTE);
        assert_eq!(pause(Some(at("17:00:00")), "18:00:00"), Duration::ZERO);
        assert_eq!(pause(Some(at("03:00:00")), "18:00:00"), Duration::ZERO);
        // The clock was set back.
        assert_eq!(pause(Some(at("19:00:00")), "18:00:00"), Duration::ZERO);
    }

    #[test]
    fn pauses_between_failures_double_up_to_the_interval() {
        let mut schedule = Schedule::new(5 * MINUTE, Some(at("17:00:00")));
        for minutes in [1, 2, 4, 5, 5] {
            schedule.on_failure();
            assert_eq!(schedule.pause(at("18:00:00")), minutes * MINUTE);
        }
        schedule.failures = u32::MAX;
        assert_eq!(schedule.pause(at("18:00:00")), 5 * MINUTE);
        schedule.on_success(at("18:00:00"));
        assert_eq!(schedule.pause(at("18:01:00")), 4 * MINUTE);
        let mut short = Schedule::new(Duration::from_secs(1), None);
        short.on_failure();
        assert_eq!(short.pause(at("18:00:00")), Duration::from_secs(1));
    }
}
