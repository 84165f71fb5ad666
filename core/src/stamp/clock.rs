//! The time of the log, and which of its earlier times count.
//!
//! The rule: **times never go back, and where two clocks contradict each other, the one that has led last is right.**
//!
//! A clock that is a little behind makes the log's time wait. A larger step begins an *era*, within which times ascend.
//! No time is erased. Each era has a window, outside of which its times contradict an era with a better claim, and do
//! not count. Eras with the same offset are from the same clock, so when a right clock leads again, all its earlier
//! times count again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use bytes::BufMut;

use crate::base::Revision;
use crate::codec::{DecodeError, Decoder, Encoder, put_short, take_short};

/// A larger difference shows that a clock was set, or is wrong.
const STEP_MS_MAX: i64 = 5000;

/// The times of older eras no longer count.
const ERAS_MAX: usize = 1024;

/// Nearly 9,000 years. Sums of a few such values cannot overflow.
const MS_MAX: i64 = 1 << 48;

/// A reading of the leader's clock, as an entry contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderTime {
    pub unix_ms: i64,
    /// How much time has passed since the previous reading in the log, by a clock that cannot be set. It tells an idle
    /// cluster from a clock that has jumped.
    passed_ms: i64,
    /// Whether the same leader has taken that reading. If not, more time may have passed.
    is_measured: bool,
}

impl LeaderTime {
    pub fn new(unix_ms: i64, passed_ns: u64, is_measured: bool) -> LeaderTime {
        let passed_ms = (passed_ns / 1_000_000).cast_signed();
        LeaderTime { unix_ms: unix_ms.clamp(1, MS_MAX), passed_ms, is_measured }
    }

    pub(super) fn encode(self, bytes: &mut impl BufMut) {
        put_short(bytes, self.unix_ms.cast_unsigned());
        put_short(bytes, 2 * self.passed_ms.cast_unsigned() + u64::from(self.is_measured));
    }

    pub(super) fn decode(bytes: &mut &[u8]) -> Result<LeaderTime, DecodeError> {
        let unix_ms = check_ms(take_short(bytes)?.cast_signed())?;
        let passed = take_short(bytes)?;
        Ok(LeaderTime {
            unix_ms,
            passed_ms: check_ms((passed / 2).cast_signed())?,
            is_measured: passed % 2 == 1,
        })
    }
}

/// A time of the log, with the number of its era.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub era: u64,
    pub unix_ms: i64,
}

/// Why the log does not tell the revision at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownTime {
    /// The log has no time yet, or only later ones.
    BeforeFirst,
    /// The log has no later time, so revisions with this one may still come, or be on their way to this member.
    NotReached,
    /// A leader's clock was wrong, or was set.
    WrongClock,
    Compacted,
}

/// The clock of the log. Part of the replicated state.
#[derive(Debug, Default)]
pub struct LogClock {
    eras: VecDeque<Era>,
    dropped_era_count: u64,
    /// Valid if there is an era.
    beginning: Beginning,
    /// Whether the leader of the last entry has logged a time.
    is_running: bool,
    /// Whether a revision without a stamp has ended the last era.
    has_missed_revision: bool,
}

/// Where the times of the log begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Beginning {
    /// It differs between two clusters, even if they have the same id.
    pub unix_ms: i64,
    /// The first revision that can have a stamp.
    pub revision: Revision,
}

#[derive(Clone, Debug)]
struct Era {
    /// The next revision at its beginning.
    first: Revision,
    from_ms: i64,
    until_ms: i64,
    /// How far its clock is ahead of that of the first era.
    offset_ms: i64,
    /// The times that count. `judge` derives it from all eras.
    window: RangeInclusive<i64>,
}

impl LogClock {
    /// The newest time of the log.
    pub fn now_ms(&self) -> Option<i64> {
        self.eras.back().map(|era| era.until_ms)
    }

    pub fn beginning(&self) -> Option<Beginning> {
        (!self.eras.is_empty()).then_some(self.beginning)
    }

    /// The time of the entry that is being applied, if it has one.
    pub(crate) fn running_ms(&self) -> Option<i64> {
        self.now_ms().filter(|_| self.is_running)
    }

    pub(super) fn reading(&self) -> Option<Reading> {
        let unix_ms = self.running_ms()?;
        Some(Reading { era: self.dropped_era_count + self.eras.len() as u64 - 1, unix_ms })
    }

    /// A term begins. Its leader may have no clock.
    pub(crate) fn stop(&mut self) {
        self.is_running = false;
    }

    pub(crate) fn miss_revision(&mut self) {
        self.has_missed_revision = !self.eras.is_empty();
    }

    /// Applies the time of an entry. `next`: the revision that the next change gets.
    pub(crate) fn advance(&mut self, time: LeaderTime, next: Revision) {
        self.is_running = true;
        let Some(era) = self.eras.back() else {
            self.beginning = Beginning { unix_ms: time.unix_ms, revision: next };
            return self.begin_era(next, time.unix_ms, 0);
        };

        let step_ms = time.unix_ms - era.until_ms - time.passed_ms;
        let goes_back = time.unix_ms < era.until_ms - STEP_MS_MAX;
        let is_other_clock = goes_back || (time.is_measured && step_ms > STEP_MS_MAX);
        let may_be_other_clock = is_other_clock || step_ms > STEP_MS_MAX;

        if let Some(earlier) =
            may_be_other_clock.then(|| self.era_of_clock(time, step_ms, is_other_clock)).flatten()
        {
            self.prolong_last_era(time.passed_ms);
            self.begin_era(next, time.unix_ms.max(earlier.until_ms), earlier.offset_ms);
        } else if is_other_clock {
            let offset_ms = (era.offset_ms + step_ms).clamp(-MS_MAX, MS_MAX);
            self.prolong_last_era(time.passed_ms);
            self.begin_era(next, time.unix_ms, offset_ms);
        } else if self.has_missed_revision {
            self.begin_era(next, time.unix_ms.max(era.until_ms), era.offset_ms);
        } else if let Some(era) = self.eras.back_mut() {
            era.until_ms = era.until_ms.max(time.unix_ms);
        }
    }

    /// The last era of the earlier clock to which a step leads back, if there is one.
    fn era_of_clock(&self, time: LeaderTime, step_ms: i64, is_certain: bool) -> Option<Era> {
        let current = self.eras.back()?;
        let by_offset: BTreeMap<i64, &Era> = self.eras.iter().map(|era| (era.offset_ms, era)).collect();
        let error_ms = |era: &&Era| (era.offset_ms - current.offset_ms - step_ms).abs();

        let candidates = by_offset.into_values().filter(|era| {
            let is_near = 2 * error_ms(era) <= (era.offset_ms - current.offset_ms).abs();
            let continues = time.unix_ms >= era.until_ms - STEP_MS_MAX;
            // An uncertain step may be the time in which all members were down. It reopens no dispute that has ended.
            is_near && continues && (is_certain || era.until_ms > current.until_ms)
        });
        candidates.min_by_key(error_ms).cloned()
    }

    /// Adds the time without changes before a step, for which the era's last revision is then known.
    fn prolong_last_era(&mut self, passed_ms: i64) {
        if let Some(era) = self.eras.back_mut().filter(|_| !self.has_missed_revision) {
            era.until_ms = (era.until_ms + passed_ms).min(MS_MAX);
        }
    }

    fn begin_era(&mut self, first: Revision, unix_ms: i64, offset_ms: i64) {
        if self.eras.len() == ERAS_MAX {
            self.eras.pop_front();
            self.dropped_era_count += 1;
        }
        self.eras.push_back(Era { first, from_ms: unix_ms, until_ms: unix_ms, offset_ms, window: 0..=0 });
        self.has_missed_revision = false;
        self.judge();
    }

    /// Gives each era the window that those with a better claim leave it.
    fn judge(&mut self) {
        let last_of_clock: BTreeMap<i64, usize> =
            self.eras.iter().enumerate().map(|(at, era)| (era.offset_ms, at)).collect();
        let mut by_claim: Vec<usize> = (0..self.eras.len()).collect();
        by_claim.sort_by_key(|at| (last_of_clock[&self.eras[*at].offset_ms], *at));

        // The times that count ascend with the eras, so only the nearest neighbors matter.
        let mut accepted: BTreeMap<usize, RangeInclusive<i64>> = BTreeMap::new();
        for at in by_claim.into_iter().rev() {
            let floor_ms = accepted.range(..at).next_back().map_or(i64::MIN, |(_, times)| *times.end());
            let ceiling_ms = accepted.range(at..).next().map_or(i64::MAX, |(_, times)| *times.start());
            let era = &mut self.eras[at];
            era.window = floor_ms..=ceiling_ms;

            let times = era.from_ms.max(floor_ms)..=era.until_ms.min(ceiling_ms);
            if !times.is_empty() {
                accepted.insert(at, times);
            }
        }
    }

    pub(super) fn counts(&self, Reading { era, unix_ms }: Reading) -> bool {
        let at = era.checked_sub(self.dropped_era_count).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.eras.get(at)).is_some_and(|era| era.window.contains(&unix_ms))
    }

    /// Whether the time with which a revision was logged counts.
    pub(super) fn counts_for(&self, revision: Revision, unix_ms: i64) -> bool {
        let begun_count = self.eras.partition_point(|era| era.first <= revision);
        begun_count.checked_sub(1).is_some_and(|at| self.eras[at].window.contains(&unix_ms))
    }

    /// The last revision at or before a time. There is an answer only between two times of one era that both count.
    /// `logged_ms` returns the time of a readable revision.
    pub(super) fn revision_at(
        &self,
        unix_ms: i64,
        readable: RangeInclusive<Revision>,
        logged_ms: impl Fn(Revision) -> Option<i64>,
    ) -> Result<Revision, UnknownTime> {
        let contains = |era: &Era| {
            (era.from_ms..era.until_ms).contains(&unix_ms)
                && (*era.window.start()..*era.window.end()).contains(&unix_ms)
        };
        let Some(at) = self.eras.iter().position(contains) else {
            return Err(match self.now_ms() {
                Some(now_ms) if unix_ms >= now_ms => UnknownTime::NotReached,
                Some(_) if unix_ms >= self.beginning.unix_ms => UnknownTime::WrongClock,
                _ => UnknownTime::BeforeFirst,
            });
        };
        let era = &self.eras[at];
        let end = self.eras.get(at + 1).map_or(readable.end().next(), |next| next.first);
        let time_of = |revision| (era.first..end).contains(&revision).then(|| logged_ms(revision)).flatten();

        // A bisection for the first revision that is later. Those without a stamp are at the end of their era.
        let mut later = era.first.max(*readable.start())..end;
        while later.start < later.end {
            let middle = Revision(later.start.0.midpoint(later.end.0 - 1));
            if time_of(middle).is_some_and(|logged_ms| logged_ms <= unix_ms) {
                later.start = middle.next();
            } else {
                later.end = middle;
            }
        }

        let revision = later.start.previous();
        let before_ms = time_of(revision).unwrap_or(era.from_ms);
        let after_ms = time_of(later.start).unwrap_or(era.until_ms);
        if revision < *readable.start() {
            Err(UnknownTime::Compacted)
        } else if era.window.contains(&before_ms) && era.window.contains(&after_ms) {
            Ok(revision)
        } else {
            Err(UnknownTime::WrongClock)
        }
    }

    pub(crate) fn allocated_bytes(&self) -> u64 {
        (self.eras.capacity() * size_of::<Era>()) as u64
    }

    pub(crate) fn encode(&self, e: &mut Encoder<'_>) {
        e.u64(self.dropped_era_count).i64(self.beginning.unix_ms).i64(self.beginning.revision.0);
        e.bool(self.is_running).bool(self.has_missed_revision).list_len(self.eras.len());
        for Era { first, from_ms, until_ms, offset_ms, window: _ } in &self.eras {
            e.i64(first.0).i64(*from_ms).i64(*until_ms).i64(*offset_ms);
        }
    }

    /// `next`: the revision that the next change gets.
    pub(crate) fn decode(d: &mut Decoder, next: Revision) -> Result<LogClock, DecodeError> {
        let mut clock = LogClock {
            eras: VecDeque::new(),
            dropped_era_count: check_ms(d.i64()?)?.unsigned_abs(),
            beginning: Beginning { unix_ms: d.i64()?, revision: Revision(d.i64()?) },
            is_running: d.bool()?,
            has_missed_revision: d.bool()?,
        };
        for _ in 0..d.list_len()? {
            let first = Revision(d.i64()?);
            let earliest = clock.eras.back().map_or(Revision(1), |era| era.first);
            if !(earliest..=next).contains(&first) || clock.eras.len() == ERAS_MAX {
                return Err(DecodeError("the eras of the log's clock are out of order"));
            }

            let [from_ms, until_ms, offset_ms] = [d.i64()?, d.i64()?, d.i64()?].map(check_ms);
            let window = 0..=0;
            clock.eras.push_back(Era {
                first,
                from_ms: from_ms?,
                until_ms: until_ms?,
                offset_ms: offset_ms?,
                window,
            });
        }
        clock.judge();
        Ok(clock)
    }
}

fn check_ms(ms: i64) -> Result<i64, DecodeError> {
    (-MS_MAX..=MS_MAX).contains(&ms).then_some(ms).ok_or(DecodeError("a time is out of range"))
}

#[cfg(test)]
mod tests;
