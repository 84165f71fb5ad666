//! The past revisions of a member's state with their times, over all runs of the member.
//!
//! The member records them next to its data, where they may be lost. Periodic compaction and queries about past times
//! depend on them. The wall clock may be wrong by hours until it is set, so neither relies on it alone:
//!
//! - The age of a moment is measured by the time since the machine started, which cannot be set. The time between two
//!   starts of the machine counts as zero, so an age is never more than the true one. Even if a member restarts often,
//!   its moments get older with each run.
//! - Wall times of moments are compared with that clock. If the two disagree, the revision at that time is unknown.

use crate::boundary::PastRevision;

/// The clocks of a machine at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clocks {
    /// The wall clock: milliseconds since 1970.
    pub unix_ms: i64,
    /// Identifies the start of the machine from which `uptime_ns` counts.
    pub boot: u64,
    pub uptime_ns: u64,
}

/// A moment at which the state was at `revision`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Noted {
    pub unix_ms: i64,
    pub revision: i64,
    /// What happened between the previous moment and this one is unknown: a run begins, or moments in between were
    /// dropped.
    pub begins: bool,
    /// `None`: recorded by an earlier release, which used the wall clock only.
    pub measured: Option<Measured>,
}

impl Noted {
    fn clocks(&self) -> Option<Clocks> {
        let Measured { boot, uptime_ns, .. } = self.measured?;
        Some(Clocks { unix_ms: self.unix_ms, boot, uptime_ns })
    }
}

/// The measurements of a moment besides the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measured {
    pub boot: u64,
    pub uptime_ns: u64,
    /// Minimum time that has passed since the first moment.
    pub elapsed_ns: u64,
    /// Moments of an earlier run, up to this wall time, contradict the clock of this run.
    pub disputed_until_ms: i64,
    /// Earlier moments were dropped because they contradicted this one.
    pub drops: bool,
}

/// Storage for moments, sorted by wall time.
pub trait Moments {
    type Error;
    /// The last moment before `unix_ms`.
    fn before(&self, unix_ms: i64) -> Result<Option<Noted>, Self::Error>;
    /// The first moment after `unix_ms`.
    fn after(&self, unix_ms: i64) -> Result<Option<Noted>, Self::Error>;
    fn insert(&mut self, noted: Noted) -> Result<(), Self::Error>;
    fn remove(&mut self, unix_ms: i64) -> Result<(), Self::Error>;
}

/// Why the revision of a time is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unknown {
    Future,
    Empty,
    /// The time is before the first moment.
    BeforeFirst {
        first_ms: i64,
    },
    /// The member did not run all the time between these moments, and the revision may have changed.
    Between {
        from_ms: i64,
        until_ms: i64,
    },
    /// The clock was wrong around this time, or is wrong now.
    WrongClock,
}

/// Tolerance for the difference of two wall times: a constant, and one part in 10,000 of that difference. Clocks are
/// set by a few seconds now and then, and virtual machines pause while they are migrated.
const TOLERANCE_MS: u64 = 60_000;
const TOLERANCE_DIVISOR: u64 = 10_000;

/// A wall clock that gains more than this between two moments has skipped times, for which the first cannot stand.
const SKIP_MS_MAX: u64 = 5000;

/// The moments of a member, and the clock by which their ages are measured.
#[derive(Debug)]
pub struct Past<M> {
    pub moments: M,
    newest: Measured,
}

impl<M: Moments> Past<M> {
    /// Continues the history in `moments` with a new run.
    pub fn open(moments: M, now: Clocks) -> Result<Past<M>, M::Error> {
        let mut newest = moments.before(i64::MAX)?;
        while let Some(Noted { unix_ms, measured: None, .. }) = newest {
            newest = moments.before(unix_ms)?;
        }
        let Clocks { boot, uptime_ns, .. } = now;
        let none = Measured { boot, uptime_ns, elapsed_ns: 0, disputed_until_ms: 0, drops: false };
        let newest = newest.and_then(|noted| noted.measured).unwrap_or(none);
        let mut past = Past { moments, newest };
        past.elapsed_ns(now);
        Ok(past)
    }

    /// Updates and returns the minimum time that has passed since the first moment.
    fn elapsed_ns(&mut self, now: Clocks) -> u64 {
        let Clocks { boot, uptime_ns, .. } = now;
        let newest = &mut self.newest;
        if newest.boot == boot {
            newest.elapsed_ns += uptime_ns.saturating_sub(newest.uptime_ns);
        }
        (newest.boot, newest.uptime_ns) = (boot, uptime_ns);
        newest.elapsed_ns
    }

    /// Records that the state is at `revision`. Drops earlier moments that contradict this, because a clock was set
    /// back or the state has lost revisions. `begins`: this is the first moment of a run.
    pub fn note(&mut self, now: Clocks, revision: i64, begins: bool) -> Result<(), M::Error> {
        self.elapsed_ns(now);
        self.newest.drops = false;
        while let Some(last) = self.moments.before(i64::MAX)? {
            if last.unix_ms < now.unix_ms && last.revision <= revision {
                break;
            }
            let is_of_this_boot = last.measured.is_some_and(|measured| measured.boot == now.boot);
            // If a clock is set while the member runs, it was wrong before. Between two runs, either clock may be the
            // wrong one.
            if last.unix_ms >= now.unix_ms && (begins || !is_of_this_boot) {
                self.newest.disputed_until_ms = self.newest.disputed_until_ms.max(last.unix_ms);
            }
            self.moments.remove(last.unix_ms)?;
            self.newest.drops = true;
        }
        let measured = Some(self.newest);
        let begins = begins || self.newest.drops;
        self.moments.insert(Noted { unix_ms: now.unix_ms, revision, begins, measured })
    }

    /// Minimum age of a moment. `None`: it was recorded with the wall clock only, which is not reliable.
    pub fn age_ns(&mut self, now: Clocks, noted: &Noted) -> Option<u64> {
        let elapsed_ns = self.elapsed_ns(now);
        noted.measured.map(|then| elapsed_ns.saturating_sub(then.elapsed_ns))
    }

    /// The revisions at these ages, for `Input::Recalled`. `ages_ns` ascend; the result begins with the oldest
    /// revision.
    pub fn recall(&mut self, now: Clocks, ages_ns: &[u64]) -> Result<Vec<PastRevision>, M::Error> {
        let mut recalled = Vec::with_capacity(ages_ns.len());
        let mut noted = self.moments.before(i64::MAX)?;
        for &age_ns in ages_ns {
            while let Some(later) = noted
                && self.age_ns(now, &later).is_none_or(|actual_ns| actual_ns < age_ns)
            {
                noted = self.moments.before(later.unix_ms)?;
            }
            let Some(Noted { revision, .. }) = noted else { break };
            recalled.push(PastRevision { age_ns, revision });
        }
        recalled.reverse();
        Ok(recalled)
    }

    /// The last moment at or before a wall time. Inner error: why the revision at that time is unknown.
    pub fn at(&self, unix_ms: i64, now: Clocks) -> Result<Result<Noted, Unknown>, M::Error> {
        if unix_ms > now.unix_ms {
            return Ok(Err(Unknown::Future));
        }
        let Some(found) = self.moments.before(unix_ms.saturating_add(1))? else {
            return Ok(Err(match self.moments.after(i64::MIN)? {
                Some(first) => Unknown::BeforeFirst { first_ms: first.unix_ms },
                None => Unknown::Empty,
            }));
        };
        let next = self.moments.after(found.unix_ms)?;
        let next_clocks = next.map_or(Some(now), |next| next.clocks());
        if !self.has_reliable_time(&found, now)? || next_clocks.is_some_and(|next| has_skipped(&found, next))
        {
            return Ok(Err(Unknown::WrongClock));
        }
        let Some(next) = next else { return Ok(Ok(found)) };
        if !self.has_reliable_time(&next, now)? {
            return Ok(Err(Unknown::WrongClock));
        }
        if next.begins && !(next.revision == found.revision && is_uninterrupted(&found, &next)) {
            return Ok(Err(Unknown::Between { from_ms: found.unix_ms, until_ms: next.unix_ms }));
        }
        Ok(Ok(found))
    }

    /// Whether a moment's wall time agrees with the current clocks or, if the machine was restarted since, with the
    /// last clocks that were recorded before the restart.
    fn has_reliable_time(&self, noted: &Noted, now: Clocks) -> Result<bool, M::Error> {
        // There is no measurement that could contradict the wall time.
        let Some(then) = noted.measured else { return Ok(true) };
        if then.boot == now.boot {
            return Ok(agree(noted.unix_ms, then, now));
        }
        if noted.unix_ms <= then.disputed_until_ms {
            return Ok(false);
        }
        let last = self.last_of_boot(noted, then.boot)?;
        Ok(last.is_none_or(|last| agree(noted.unix_ms, then, last)))
    }

    /// The clocks at the last moment with the same `boot` as `noted`. Moments of one boot are adjacent, which allows a
    /// binary search.
    fn last_of_boot(&self, noted: &Noted, boot: u64) -> Result<Option<Clocks>, M::Error> {
        let of_boot = |found: Option<Noted>| found?.clocks().filter(|clocks| clocks.boot == boot);
        let newest = self.moments.before(i64::MAX)?.map_or(noted.unix_ms, |newest| newest.unix_ms);
        let mut last = None;
        let (mut low, mut high) = (noted.unix_ms, newest);
        while low <= high {
            let middle = low + (high - low) / 2;
            match of_boot(self.moments.before(middle + 1)?) {
                Some(clocks) => (last, low) = (Some(clocks), middle + 1),
                None => high = middle - 1,
            }
        }
        Ok(last)
    }
}

/// Whether the revision cannot have changed between two moments that have the same one. If the machine was restarted in
/// between, or moments were dropped, the time between them is unknown.
fn is_uninterrupted(found: &Noted, next: &Noted) -> bool {
    match (found.measured, next.measured) {
        (Some(found), Some(next)) => found.boot == next.boot && !next.drops,
        _ => true,
    }
}

/// Whether the wall clock and the uptime advanced by the same time between a moment and a later one.
fn agree(unix_ms: i64, then: Measured, later: Clocks) -> bool {
    let passed_ms = later.uptime_ns.saturating_sub(then.uptime_ns) / 1_000_000;
    let wall_ms = later.unix_ms.saturating_sub(unix_ms);
    wall_ms.abs_diff(passed_ms.cast_signed()) <= TOLERANCE_MS + passed_ms / TOLERANCE_DIVISOR
}

/// Whether the wall clock has jumped forward between a moment and the next clocks. It may have been behind before, so
/// the moment may be later than the skipped times.
fn has_skipped(noted: &Noted, next: Clocks) -> bool {
    let Some(then) = noted.clocks().filter(|then| then.boot == next.boot) else { return false };

    let passed_ms = next.uptime_ns.saturating_sub(then.uptime_ns) / 1_000_000;
    let allowed_ms = passed_ms + SKIP_MS_MAX + passed_ms / TOLERANCE_DIVISOR;
    next.unix_ms.saturating_sub(then.unix_ms) > allowed_ms.cast_signed()
}

/// Moments in memory, for tests and simulation.
impl Moments for std::collections::BTreeMap<i64, Noted> {
    type Error = std::convert::Infallible;

    fn before(&self, unix_ms: i64) -> Result<Option<Noted>, Self::Error> {
        Ok(self.range(..unix_ms).next_back().map(|(_, noted)| *noted))
    }

    fn after(&self, unix_ms: i64) -> Result<Option<Noted>, Self::Error> {
        use std::ops::Bound::{Excluded, Unbounded};
        Ok(self.range((Excluded(unix_ms), Unbounded)).next().map(|(_, noted)| *noted))
    }

    fn insert(&mut self, noted: Noted) -> Result<(), Self::Error> {
        self.insert(noted.unix_ms, noted);
        Ok(())
    }

    fn remove(&mut self, unix_ms: i64) -> Result<(), Self::Error> {
        self.remove(&unix_ms);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
