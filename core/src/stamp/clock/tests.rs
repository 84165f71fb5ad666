use super::*;

const SECOND: i64 = 1000;
const HOUR: i64 = 3600 * SECOND;
const YEAR: i64 = 365 * 24 * HOUR;
const START: i64 = 1_800_000_000_000;

/// A log with one revision a second.
#[derive(Default)]
struct Log {
    clock: LogClock,
    /// Of the revisions from 2 on.
    logged_ms: Vec<i64>,
    true_ms: i64,
}

impl Log {
    /// Two revisions for each clock, which is so far ahead. `is_set`: one leader's clock is set. Otherwise each belongs
    /// to a new leader.
    fn of(ahead_ms: &[i64], is_set: bool) -> Log {
        let mut log = Log::default();
        for ahead_ms in ahead_ms {
            log.write(*ahead_ms, is_set);
            log.write(*ahead_ms, true);
        }
        log
    }

    fn write(&mut self, ahead_ms: i64, is_measured: bool) {
        self.true_ms += SECOND;
        let passed_ns = if is_measured { 1_000_000_000 } else { 0 };
        let time = LeaderTime::new(START + self.true_ms + ahead_ms, passed_ns, is_measured);
        self.clock.advance(time, self.current().next());
        self.logged_ms.push(self.clock.running_ms().expect("it has just been set"));
    }

    fn current(&self) -> Revision {
        Revision(1 + self.logged_ms.len() as i64)
    }

    /// The seconds since the start, or -1 for a time that does not count.
    fn seconds(&self) -> Vec<i64> {
        let second = |(revision, ms): (i64, &i64)| {
            if self.clock.counts_for(Revision(revision), *ms) { (ms - START) / SECOND } else { -1 }
        };
        (2..).zip(&self.logged_ms).map(second).collect()
    }

    fn at(&self, after_ms: i64, compacted: i64) -> Result<i64, UnknownTime> {
        let logged_ms = |revision: Revision| self.logged_ms.get(revision.0 as usize - 2).copied();
        let readable = Revision(compacted)..=self.current();
        self.clock.revision_at(START + after_ms, readable, logged_ms).map(|revision| revision.0)
    }
}

#[test]
fn revision_at_a_time_needs_an_earlier_and_a_later_time() {
    let log = Log::of(&[0, 0], false);
    assert_eq!([1000, 1999, 2000, 3999].map(|ms| log.at(ms, -1)), [2, 2, 3, 4].map(Ok));
    assert_eq!(log.at(999, -1), Err(UnknownTime::BeforeFirst));
    assert_eq!(log.at(4000, -1), Err(UnknownTime::NotReached));
    assert_eq!([1999, 2000].map(|ms| log.at(ms, 3)), [Err(UnknownTime::Compacted), Ok(3)]);
}

#[test]
fn time_waits_for_a_clock_that_is_a_little_behind() {
    assert_eq!(Log::of(&[0, -3 * SECOND, 0], false).seconds(), [1, 2, 2, 2, 5, 6]);
}

#[test]
fn wrong_clock_loses_only_its_own_times_when_it_is_corrected() {
    for is_set in [false, true] {
        for wrong_ms in [YEAR, HOUR, 20 * SECOND, -20 * SECOND, -HOUR, -YEAR] {
            let log = Log::of(&[0, wrong_ms, 0, wrong_ms, 0], is_set);
            assert_eq!(log.seconds(), [1, 2, -1, -1, 5, 6, -1, -1, 9, 10], "{wrong_ms} ms, {is_set}");

            let answers = [1500, 3500, 5500, 7500, 9500].map(|ms| log.at(ms, -1).ok());
            assert_eq!(answers, [Some(2), None, Some(6), None, Some(10)], "{wrong_ms} ms, {is_set}");
        }
    }
}

#[test]
fn cluster_that_was_founded_a_year_ahead_has_right_times_after_the_correction() {
    let log = Log::of(&[YEAR, 0], false);
    assert_eq!(log.seconds(), [-1, -1, 3, 4]);
    assert_eq!(log.at(3500, -1), Ok(4));
}

#[test]
fn times_that_a_clock_has_skipped_have_no_revision() {
    let log = Log::of(&[-HOUR, 0], true);
    assert_eq!(log.at(-HOUR / 2, -1), Err(UnknownTime::WrongClock));
}

#[test]
fn quiet_time_before_a_clock_is_set_keeps_its_revision() {
    for wrong_ms in [YEAR, -YEAR] {
        let mut log = Log::of(&[0], true);
        log.write(wrong_ms, true);
        log.write(0, true);
        assert_eq!([2500, 3500].map(|ms| log.at(ms, -1)), [Ok(3), Err(UnknownTime::WrongClock)]);
    }
}

#[test]
fn outage_reopens_no_dispute_that_has_ended() {
    let mut log = Log::of(&[0, HOUR, 0], false);
    for _ in 0..2 * 3600 {
        log.write(0, true);
    }
    log.true_ms += HOUR;
    log.write(0, false);
    assert_eq!(log.seconds()[..6], [1, 2, -1, -1, 5, 6]);
}

#[test]
fn times_that_count_ascend_whatever_the_clocks_do() {
    use rand::{Rng, SeedableRng};

    for seed in 0..200 {
        let rng = &mut rand_chacha::ChaCha8Rng::seed_from_u64(seed);
        let mut log = Log::default();
        for _ in 0..30 {
            log.write([0, 0, 3, -4, 7, -9, 30, -30][rng.random_range(0..8)] * SECOND, rng.random());
            let counted =
                (2..).zip(&log.logged_ms).filter(|(it, ms)| log.clock.counts_for(Revision(*it), **ms));
            assert!(counted.map(|(_, ms)| ms).is_sorted(), "seed {seed}: {:?}", log.seconds());
        }
    }
}

#[test]
fn clock_that_is_set_again_and_again_takes_bounded_memory() {
    let log = Log::of(&[0, HOUR].repeat(600), true);
    assert_eq!(log.clock.eras.len(), ERAS_MAX);
}
