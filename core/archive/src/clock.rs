//! Steps of the uploader's clock, and the times that they make ambiguous.
//!
//! A replay relies on the samples passing a time exactly once. That holds for each time that no step has skipped or
//! repeated, and all others are refused. Only after a `Detour` are skipped times shown once, and can be restored.

use std::fmt;
use std::ops::{Range, RangeInclusive};

use crate::catalog::Generation;
use crate::chain::Chain;
use crate::link::{ArchivedMoment, Base, ClockStep, LinkSummary};
use crate::objects::{ObjectReadError, Objects};

/// A clock that jumps by no more than the interval of the samples has not stepped.
const TOLERANCE_MS: u64 = 1000;

/// Each link repeats the steps, so the oldest are merged beyond this number.
const STEPS_MAX: usize = 32;

/// The first sample after a base can be so many links after the one that names it.
const LINKS_AFTER_BASE: u64 = 2;

/// A time for which the user has to choose a revision.
#[derive(Debug, Default)]
pub struct Ambiguous {
    /// The samples at which the clock has shown the time.
    pub shown: Vec<ArchivedMoment>,
    /// The samples on both sides of each jump over it.
    pub around: Vec<ArchivedMoment>,
    is_repeated: bool,
    detours: Vec<Detour>,
}

/// A clock has jumped far ahead, and has been corrected. Without this case, a year's error would cost a year.
#[derive(Clone, Debug)]
pub(crate) struct Detour {
    /// From the jump to its correction, by the right clock and by the wrong one.
    right_ms: RangeInclusive<i64>,
    wrong_ms: RangeInclusive<i64>,
    correction: ClockStep,
}

impl Detour {
    fn of(jump: ClockStep, correction: ClockStep) -> Option<Detour> {
        let between =
            |one: i64, other: i64, margin_ms| one.min(other) - margin_ms..=one.max(other) + margin_ms;
        let right_ms = between(jump.from_ms, correction.to_ms, 0);
        let wrong_ms = between(jump.to_ms, correction.from_ms, ArchivedMoment::PRECISION_MS);

        let is_far_ahead = !jump.is_back() && right_ms.end() < wrong_ms.start();
        is_far_ahead.then_some(Detour { right_ms, wrong_ms, correction })
    }

    /// When it ended, by the right clock.
    pub fn end_ms(&self) -> i64 {
        *self.right_ms.end()
    }

    pub fn has_shown(&self, unix_ms: i64) -> bool {
        self.wrong_ms.contains(&unix_ms)
    }

    /// Whether it had ended when the right clock showed this time.
    pub fn is_before(&self, unix_ms: i64) -> bool {
        self.end_ms() < unix_ms
    }

    /// Whether its samples come before this time, although they show a later one.
    fn is_over(&self, unix_ms: i64) -> bool {
        self.is_before(unix_ms) && unix_ms < *self.wrong_ms.start()
    }
}

impl ClockStep {
    pub(crate) fn between(from_ms: i64, to_ms: i64) -> Option<ClockStep> {
        (from_ms.abs_diff(to_ms) > TOLERANCE_MS).then_some(ClockStep { from_ms, to_ms, link: 0 })
    }

    pub(crate) fn back(from_ms: i64, to_ms: i64) -> Option<ClockStep> {
        ClockStep::between(from_ms, to_ms).filter(|step| step.is_back())
    }

    /// Adds this step to a list, unless that has it.
    pub(crate) fn add_to(self, steps: &mut Vec<ClockStep>) {
        if !self.is_among(steps) {
            steps.push(self);
        }

        if steps.len() > STEPS_MAX {
            let oldest = steps.remove(0);
            (steps[0].from_ms, steps[0].to_ms) = oldest.times_with(steps[0]).into_inner();
        }
    }

    /// Whether a list has this very step. A wider one is not enough, since it may be or become part of a `Detour`.
    pub(crate) fn is_among(self, steps: &[ClockStep]) -> bool {
        steps.iter().any(|other| other.from_ms == self.from_ms && other.to_ms == self.to_ms)
    }

    /// Whether this step has jumped over all the times of another, in the same direction.
    fn covers(self, other: ClockStep) -> bool {
        self.is_back() == other.is_back() && self.times_with(other) == self.times()
    }

    fn is_back(self) -> bool {
        self.to_ms < self.from_ms
    }

    /// Whether this step takes back most of an earlier one.
    fn corrects(self, earlier: ClockStep) -> bool {
        let [own_ms, earlier_ms] = [self, earlier].map(|step| step.from_ms.abs_diff(step.to_ms));
        self.is_back() != earlier.is_back() && own_ms.abs_diff(earlier_ms) < own_ms.min(earlier_ms)
    }

    fn times(self) -> RangeInclusive<i64> {
        self.times_with(self)
    }

    fn times_with(self, other: ClockStep) -> RangeInclusive<i64> {
        let mut times = [self.from_ms, self.to_ms, other.from_ms, other.to_ms];
        times.sort_unstable();
        let [first, .., last] = times;
        first..=last
    }
}

/// Each step, with the next one if that corrects it.
fn corrected_steps(steps: &[ClockStep]) -> impl Iterator<Item = (ClockStep, Option<ClockStep>)> {
    let mut steps = steps.iter().copied().peekable();
    std::iter::from_fn(move || {
        let step = steps.next()?;
        Some((step, steps.next_if(|next| next.corrects(step))))
    })
}

/// The detour that two of the `steps` form.
fn detour(steps: &[ClockStep], step: ClockStep, correction: Option<ClockStep>) -> Option<Detour> {
    let may_be_merged = steps.len() >= STEPS_MAX;
    Detour::of(step, correction.filter(|_| !may_be_merged)?)
}

fn detours(steps: &[ClockStep]) -> impl Iterator<Item = Detour> {
    corrected_steps(steps).filter_map(|(step, correction)| detour(steps, step, correction))
}

impl LinkSummary {
    /// The step from the clock that has written this link back to another that shows `now_ms`, unless it is known.
    pub(crate) fn new_step_back_to(&self, now_ms: i64) -> Option<ClockStep> {
        let detours: Vec<Detour> = detours(&self.clock_steps).collect();
        let is_corrected =
            |unix_ms: &i64| detours.iter().any(|detour| detour.has_shown(*unix_ms) && detour.is_over(now_ms));
        let last_ms = [self.unix_ms, self.last_file.unix_ms].into_iter().filter(|ms| !is_corrected(ms)).max();
        let step = ClockStep::back(last_ms?, now_ms)?;

        // The times that a detour has jumped over are not ambiguous.
        let ends_detour = |known: ClockStep| detours.iter().any(|detour| detour.correction == known);
        let is_known = self.clock_steps.iter().any(|known| known.covers(step) && !ends_detour(*known));
        (!is_known).then_some(step)
    }
}

impl Generation {
    /// The times that the clock has skipped or repeated, and those between a step and its correction.
    pub fn ambiguous_times(&self) -> Vec<RangeInclusive<i64>> {
        let steps = &self.clock_steps;
        let times_of = |(step, correction)| match detour(steps, step, correction) {
            Some(Detour { right_ms, wrong_ms, .. }) => vec![right_ms, wrong_ms],
            None => vec![step.times_with(correction.unwrap_or(step))],
        };
        corrected_steps(steps).flat_map(times_of).collect()
    }

    pub(crate) fn detours(&self) -> impl Iterator<Item = Detour> {
        detours(&self.clock_steps)
    }

    /// The detours whose samples come before a time, although they show a later one.
    pub(crate) fn detours_over(&self, unix_ms: i64) -> Vec<Detour> {
        self.detours().filter(|detour| detour.is_over(unix_ms)).collect()
    }

    /// Whether the sample that shows `sample_ms` may really have been taken after `later_ms`. Its clock may have been
    /// behind, and its uploader replaced before it could record the correction.
    pub(crate) fn may_be_after(&self, sample_ms: i64, later_ms: i64) -> bool {
        let may_hide_it = |(step, correction): (ClockStep, Option<ClockStep>)| {
            let behind_ms = step.from_ms - step.to_ms;
            correction.is_none() && step.to_ms <= sample_ms && later_ms < sample_ms + behind_ms
        };
        later_ms - sample_ms > ArchivedMoment::PRECISION_MS
            && (self.is_ambiguous(sample_ms) || corrected_steps(&self.clock_steps).any(may_hide_it))
    }

    /// Whether the sample that ends a pause may really have been taken before `earlier_ms`, a time in that pause. Its
    /// uploader may have started with a clock that was ahead, so that only the correction is recorded.
    pub(crate) fn may_end_before(&self, pause_ms: Range<i64>, earlier_ms: i64) -> bool {
        let Range { start, end } = pause_ms;
        let may_hide_it = |(step, _): (ClockStep, Option<ClockStep>)| {
            let ahead_ms = step.from_ms - step.to_ms;
            end <= step.from_ms && (start..earlier_ms).contains(&(end - ahead_ms))
        };
        earlier_ms - start > ArchivedMoment::PRECISION_MS
            && (self.is_ambiguous(end) || corrected_steps(&self.clock_steps).any(may_hide_it))
    }

    pub fn is_ambiguous(&self, unix_ms: i64) -> bool {
        self.ambiguous_times().iter().any(|times| times.contains(&unix_ms))
    }
}

impl Ambiguous {
    pub(crate) fn next_to(samples: &[ArchivedMoment]) -> Ambiguous {
        Ambiguous { around: samples.to_vec(), ..Ambiguous::default() }
    }

    /// `None`: the time has one meaning. Earlier releases have recorded no steps, so the samples are searched too.
    /// Cost: reads the deltas of the base before the time and, if it is ambiguous, those of the bases before steps.
    pub(crate) fn find(
        objects: &dyn Objects,
        generation: &Generation,
        unix_ms: i64,
    ) -> Result<Option<Ambiguous>, ObjectReadError> {
        let is_recorded = generation.is_ambiguous(unix_ms);
        let mut found = Ambiguous { detours: generation.detours_over(unix_ms), ..Ambiguous::default() };

        for (at, base) in generation.bases.iter().enumerate() {
            let next = generation.bases.get(at + 1);
            let end_ms = next.map_or(i64::MAX, |next| next.file.unix_ms);
            let links = base.first_link..=next.map_or(u64::MAX, |next| next.number + LINKS_AFTER_BASE);

            let has_time = (base.file.unix_ms..end_ms).contains(&unix_ms);
            let has_step = generation.clock_steps.iter().any(|step| links.contains(&step.link));
            if has_time || end_ms < base.file.unix_ms || (is_recorded && has_step) {
                found.search(Chain::after(objects, generation, base), *links.end(), unix_ms)?;
            }
            if let Some(next) = next.map(Base::moment).filter(|_| end_ms < base.file.unix_ms) {
                found.compare(base.moment(), next, unix_ms);
            }
        }

        for moments in [&mut found.shown, &mut found.around] {
            moments.sort_by_key(|moment| moment.revision);
            moments.dedup_by_key(|moment| moment.revision);
        }
        Ok((is_recorded || found.is_repeated).then_some(found))
    }

    fn search(&mut self, mut chain: Chain<'_>, last_link: u64, unix_ms: i64) -> Result<(), ObjectReadError> {
        let mut previous = None;
        // The replay reports the damage that matters.
        while chain.next_number <= last_link
            && let Some(link) = chain.next(&mut Vec::new())?
        {
            for next in link.samples.iter().map(|sample| sample.moment) {
                if let Some(previous) = previous.replace(next) {
                    self.compare(previous, next, unix_ms);
                }
            }
        }
        Ok(())
    }

    /// Notes whether the clock has passed a time between two moments.
    fn compare(&mut self, previous: ArchivedMoment, next: ArchivedMoment, unix_ms: i64) {
        let step_back = ClockStep::back(previous.unix_ms, next.unix_ms);
        let goes_back = step_back.is_some_and(|step| step.times().contains(&unix_ms));
        let precedes_step =
            step_back.is_some() && (0..=ArchivedMoment::PRECISION_MS).contains(&(unix_ms - previous.unix_ms));
        let passes = (previous.unix_ms..next.unix_ms).contains(&unix_ms);

        self.is_repeated |=
            goes_back && !self.detours.iter().any(|detour| detour.has_shown(previous.unix_ms));
        if passes && next.unix_ms - previous.unix_ms <= ArchivedMoment::PRECISION_MS {
            self.shown.push(previous);
        } else if passes || goes_back || precedes_step {
            self.around.extend([previous, next]);
        }
    }
}

impl fmt::Display for Ambiguous {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "that time is ambiguous, because the clock of the uploader has jumped; choose a revision")?;
        if self.shown.is_empty() && self.around.is_empty() {
            write!(f, " among those that `holdfastutl snapshot status` lists")?;
        }
        for moment in &self.shown {
            write!(f, "\n  --rev {}: the clock showed that time", moment.revision)?;
        }
        for moment in &self.around {
            write!(f, "\n  --rev {}: next to a jump, at {}", moment.revision, moment.time())?;
        }
        Ok(())
    }
}
