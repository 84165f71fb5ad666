//! The rate at which the memory of a process grows, and whether a run can tell that rate from noise.
//!
//! Memory rises and falls by several MB from one sample to the next, and consecutive samples are not independent. So
//! the samples are divided into periods of several minutes, and a line is fitted to the medians of these periods. Their
//! scatter around the line gives the standard error of its slope.

/// The allowance. Two hours have a standard error of about 20 MB a day, so a lower one would fail runs without a leak.
pub const MB_PER_DAY_MAX: f64 = 50.0;

/// The history, the log and the allocator's pools fill during this time.
const WARM_UP_MINUTES: f64 = 30.0;
const MINUTES_PER_DAY: f64 = 24.0 * 60.0;

const PERIOD_COUNT: usize = 8;
const PERIOD_SAMPLES_MIN: usize = 5;

/// The highest standard error of a run that is judged: a leak of twice the allowance must be three errors above zero.
const ERROR_MB_PER_DAY_MAX: f64 = 2.0 * MB_PER_DAY_MAX / 3.0;
/// A rate that exceeds the allowance by this many standard errors is a leak even in a run with a higher error.
const CERTAIN_ERRORS: f64 = 4.0;

/// The slope of a measure over the last two thirds of a run, without the warm-up.
#[derive(Clone, Copy, Debug)]
pub struct Trend {
    pub mb_per_day: f64,
    /// The standard error of the slope.
    pub error_mb_per_day: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Steady,
    Grows,
    /// The run is too short or too noisy.
    Unjudged,
}

impl Trend {
    /// `None`: there are too few samples after the warm-up.
    pub fn of(minutes: &[f64], values_mb: &[f64]) -> Option<Trend> {
        let start = WARM_UP_MINUTES.max(minutes.last()? / 3.0);
        let first = minutes.partition_point(|minute| *minute < start);
        if minutes.len() - first < PERIOD_COUNT * PERIOD_SAMPLES_MIN {
            return None;
        }

        let days = centred_medians(&minutes[first..]).map(|minute| minute / MINUTES_PER_DAY);
        let sizes = centred_medians(&values_mb[first..]);
        let points = || days.iter().zip(&sizes);

        let spread: f64 = days.iter().map(|day| day * day).sum();
        let mb_per_day = points().map(|(day, size)| day * size).sum::<f64>() / spread;

        let scatter: f64 = points().map(|(day, size)| (size - mb_per_day * day).powi(2)).sum();
        let degrees_of_freedom = (PERIOD_COUNT - 2) as f64;
        Some(Trend { mb_per_day, error_mb_per_day: (scatter / degrees_of_freedom / spread).sqrt() })
    }

    pub fn verdict(self) -> Verdict {
        let excess = self.mb_per_day - MB_PER_DAY_MAX;
        if excess > CERTAIN_ERRORS * self.error_mb_per_day {
            Verdict::Grows
        } else if self.error_mb_per_day > ERROR_MB_PER_DAY_MAX {
            Verdict::Unjudged
        } else if excess > 0.0 {
            Verdict::Grows
        } else {
            Verdict::Steady
        }
    }
}

/// The median of each period, minus the mean of these medians.
fn centred_medians(values: &[f64]) -> [f64; PERIOD_COUNT] {
    let start = |period: usize| period * values.len() / PERIOD_COUNT;
    let medians = std::array::from_fn(|period| median(&values[start(period)..start(period + 1)]));

    let mean = medians.iter().sum::<f64>() / PERIOD_COUNT as f64;
    medians.map(|median| median - mean)
}

pub fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A round with a fault takes about 21 seconds.
    const SAMPLES_PER_HOUR: u32 = 168;

    fn verdict(hours: f64, mut size_mb: impl FnMut(f64) -> f64) -> Verdict {
        let minutes = (1..).map(|sample| f64::from(sample) * 60.0 / f64::from(SAMPLES_PER_HOUR));
        let minutes: Vec<f64> = minutes.take_while(|minute| *minute <= hours * 60.0).collect();
        let values: Vec<f64> = minutes.iter().map(|minute| size_mb(*minute)).collect();
        Trend::of(&minutes, &values).map_or(Verdict::Unjudged, Trend::verdict)
    }

    /// A member that warms up for 25 minutes, and whose memory jumps at random times and then decays. As in a real run,
    /// the noise has a standard deviation of 2.2 MB, and consecutive samples have a correlation of 0.6.
    fn member(seed: u64, leak_mb_per_day: f64) -> impl FnMut(f64) -> f64 {
        let mut state = seed;
        let mut uniform = move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 32) as f64 / f64::from(u32::MAX)
        };

        let mut tooth_mb = 0.0;
        move |minute| {
            let jump_mb = if uniform() < 0.2 { 1.0 + 6.0 * uniform() } else { 0.0 };
            tooth_mb = 0.6 * tooth_mb + jump_mb;
            50.0 + minute.min(25.0) + tooth_mb + leak_mb_per_day * minute / MINUTES_PER_DAY
        }
    }

    /// How many of 1,000 runs end with the verdicts `Steady`, `Grows` and `Unjudged`.
    fn counts(hours: f64, leak_mb_per_day: f64) -> [usize; 3] {
        let verdicts: Vec<_> = (0..1000).map(|seed| verdict(hours, member(seed, leak_mb_per_day))).collect();
        [Verdict::Steady, Verdict::Grows, Verdict::Unjudged]
            .map(|kind| verdicts.iter().filter(|verdict| **verdict == kind).count())
    }

    #[test]
    fn leak_of_100_mb_a_day_fails_in_two_hours() {
        let [steady, grows, _] = counts(2.0, 100.0);
        assert!(grows >= 970, "{grows}");
        assert!(steady <= 10, "{steady}");
    }

    #[test]
    fn noise_without_a_leak_passes_in_two_hours() {
        let [steady, grows, _] = counts(2.0, 0.0);
        assert!(steady >= 970, "{steady}");
        assert!(grows <= 10, "{grows}");
    }

    #[test]
    fn longer_run_separates_rates_near_the_allowance() {
        assert_eq!(counts(8.0, 40.0), [1000, 0, 0]);
        assert_eq!(counts(8.0, 60.0), [0, 1000, 0]);
    }

    #[test]
    fn short_run_is_unjudged_unless_the_leak_is_far_beyond_its_noise() {
        assert_eq!(counts(0.5, 100.0), [0, 0, 1000]);

        let [_, _, unjudged] = counts(1.0, 100.0);
        assert!(unjudged >= 950, "{unjudged}");
        assert_eq!(counts(1.0, 2000.0), [0, 1000, 0]);
    }

    #[test]
    fn late_peak_is_no_growth() {
        assert_eq!(verdict(2.0, |minute| if minute > 116.0 { 500.0 } else { 100.0 }), Verdict::Steady);
    }
}
