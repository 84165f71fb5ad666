use std::collections::BTreeMap;

use super::*;

const START: i64 = 1_800_000_000_000;
const SECOND: i64 = 1000;
const HOUR: i64 = 3600 * SECOND;

/// A machine with a member that records its revisions. Times are in milliseconds; `now` is the true time.
struct Machine {
    past: Past<BTreeMap<i64, Noted>>,
    now: i64,
    ahead: i64,
    boot: u64,
    booted_at: i64,
    /// No moment has been recorded in this run.
    begins: bool,
}

impl Machine {
    fn new() -> Machine {
        let now = START;
        let boot = 1;
        let clocks = Clocks { unix_ms: now, boot, uptime_ns: 0 };
        let past = Past::open(BTreeMap::new(), clocks).expect("memory has no errors");
        Machine { past, now, ahead: 0, boot, booted_at: now, begins: true }
    }

    fn clocks(&self) -> Clocks {
        let uptime_ns = (self.now - self.booted_at).cast_unsigned() * 1_000_000;
        Clocks { unix_ms: self.now + self.ahead, boot: self.boot, uptime_ns }
    }

    /// Begins another run after the time `down`, with a wall clock that is ahead by `ahead`.
    fn restart(&mut self, down: i64, ahead: i64) {
        (self.now, self.ahead, self.begins) = (self.now + down, ahead, true);
        let moments = std::mem::take(&mut self.past.moments);
        self.past = Past::open(moments, self.clocks()).expect("memory has no errors");
    }

    fn reboot(&mut self, down: i64, ahead: i64) {
        (self.boot, self.booted_at) = (self.boot + 1, self.now + down);
        self.restart(down, ahead);
    }

    /// Runs for this number of seconds. The revision increases by one in each second except the first.
    fn run(&mut self, seconds: i64) {
        let mut revision = self.past.moments.last_key_value().map_or(0, |(_, last)| last.revision);
        for second in 0..seconds {
            revision += i64::from(second > 0);
            let begins = std::mem::take(&mut self.begins);
            self.past.note(self.clocks(), revision, begins).expect("memory has no errors");
            self.now += SECOND;
        }
    }

    fn at(&self, unix_ms: i64) -> Result<i64, Unknown> {
        self.past.at(unix_ms, self.clocks()).expect("memory has no errors").map(|found| found.revision)
    }

    /// The latest revision that is at least `age_s` seconds old.
    fn recall(&mut self, age_s: u64) -> Option<i64> {
        let recalled =
            self.past.recall(self.clocks(), &[age_s * 1_000_000_000]).expect("memory has no errors");
        recalled.first().map(|past| past.revision)
    }
}

#[test]
fn age_never_exceeds_the_true_age() {
    for ahead in [-3 * HOUR, 0, 3 * HOUR] {
        let mut machine = Machine::new();
        machine.run(100);
        machine.restart(10 * SECOND, ahead);
        assert_eq!((machine.recall(50), machine.recall(200)), (Some(60), None), "ahead by {ahead}");
        machine.reboot(10 * SECOND, ahead);
        assert_eq!(machine.recall(50), Some(49), "the time between two boots does not count");
    }
}

#[test]
fn ages_add_up_over_many_short_runs() {
    let mut machine = Machine::new();
    for run in 0..30 {
        machine.run(10);
        machine.reboot(SECOND, if run % 2 == 0 { HOUR } else { -HOUR });
    }
    assert!(machine.recall(100).is_some());
}

#[test]
fn revision_is_unknown_at_times_with_a_wrong_clock() {
    for ahead in [-3 * HOUR, 3 * HOUR] {
        for reboots in [false, true] {
            let restart: fn(&mut Machine, i64, i64) =
                if reboots { Machine::reboot } else { Machine::restart };
            let mut machine = Machine::new();
            machine.run(100);
            restart(&mut machine, 10 * SECOND, ahead);
            machine.run(100);
            restart(&mut machine, 10 * SECOND, 0);
            machine.run(100);
            let context = format!("ahead by {ahead}, reboots: {reboots}");
            for second in 0..320 {
                // The revision increases in each second of a run except the first, and not in the pauses of ten
                // seconds.
                let run = second / 110;
                let expected = (second - 11 * run).min(99 * (run + 1));
                let found = machine.at(START + second * SECOND);
                assert!(found.is_err() || found == Ok(expected), "{second} s: {found:?}, {context}");
            }
            assert_eq!(machine.at(START + 300 * SECOND), Ok(278), "{context}");
            for wrong in [START + ahead + 150 * SECOND, START + ahead] {
                assert!(machine.at(wrong).is_err(), "{context}");
            }
        }
    }
}

#[test]
fn correcting_the_clock_makes_earlier_times_unknown() {
    let mut machine = Machine::new();
    machine.ahead = 2 * HOUR;
    machine.run(60);
    machine.ahead = 0;
    machine.run(60);
    assert_eq!(machine.at(START + 90 * SECOND), Ok(89));
    assert!(machine.at(START + 30 * SECOND).is_err());
    machine.reboot(SECOND, 0);
    assert_eq!(machine.at(START + 90 * SECOND), Ok(89), "the corrected clock counts");
}

#[test]
fn clock_that_was_briefly_behind_gives_no_later_revision() {
    let mut machine = Machine::new();
    machine.run(100);
    machine.ahead = -50 * SECOND;
    machine.run(2);
    machine.ahead = 0;

    for seconds in [0, 10] {
        machine.run(seconds);
        assert_eq!(machine.at(START + 40 * SECOND), Ok(40));
        assert_eq!(machine.at(START + 80 * SECOND), Err(Unknown::WrongClock));
    }
    assert_eq!(machine.at(START + 105 * SECOND), Ok(103));
}

#[test]
fn moments_of_an_earlier_release_have_a_time_but_no_age() {
    let mut machine = Machine::new();
    for second in 0..10 {
        let unix_ms = START + second * SECOND;
        let old = Noted { unix_ms, revision: second, begins: second == 0, measured: None };
        machine.past.moments.insert(unix_ms, old);
    }
    machine.restart(100 * SECOND, 0);
    assert_eq!((machine.at(START + 5 * SECOND), machine.recall(10)), (Ok(5), None));
    machine.run(20);
    assert_eq!(machine.recall(10), Some(19));
}
