//! Measures the two processes that are never restarted, and decides whether something grows.

use std::fs;
use std::path::Path;
use std::time::Duration;

use holdfast_bench::load::Measured;
use holdfast_bench::uploader::Uploader;
use holdfast_tests::process::memory_mb;

use crate::plot;
use crate::site::{MEMORY_LIMIT_BYTES, SPARED, Site};
use crate::trend::{MB_PER_DAY_MAX, Trend, Verdict, median};

/// The first third of a run is not judged. It must be long enough for the history, the log and the archive to fill.
const JUDGED_MINUTES_MIN: f64 = 29.0;

/// The share by which a measure may rise from the second third of a run to the last, besides its noise.
const RISE_MAX: f64 = 0.05;

/// The resident set without the pages of files, which the kernel loads and evicts as it likes.
const ANONYMOUS: &str = "RssAnon:";

#[derive(Default)]
pub struct Samples {
    minutes: Vec<f64>,
    series: Vec<Series>,
}

pub struct Series {
    pub name: &'static str,
    pub values: Vec<f64>,
    rule: Rule,
}

/// How a measure is judged.
#[derive(Clone, Copy)]
enum Rule {
    /// By its `Trend`. The measure is in MB.
    Rate,
    /// By the medians of the last two thirds, which may differ by `noise` without a leak.
    Thirds { noise: f64 },
}

impl Samples {
    pub async fn add(&mut self, at: Duration, site: &Site, uploader: &Uploader, updates: &Measured) {
        for member in &site.cluster.members {
            let peak_mb = member.peak_rss_mb();
            assert!(peak_mb * 1e6 < MEMORY_LIMIT_BYTES as f64, "{} has used {peak_mb} MB", member.name());
        }

        let member = &site.cluster.members[SPARED];
        let thirds = |noise| Rule::Thirds { noise };
        // The load keeps the data at one size. So it is judged like the rest, and excuses no growth.
        let measures = [
            ("data, MB", site.status(SPARED).await.db_size_in_use as f64 / 1e6, thirds(5.0)),
            ("anonymous memory of m1, MB", memory_mb(member.pid(), ANONYMOUS), Rule::Rate),
            ("open files of m1", count(member.pid(), "fd"), thirds(8.0)),
            ("threads of m1", count(member.pid(), "task"), thirds(1.0)),
            ("disk of m1, MB", size_mb(member.directory()), thirds(70.0)),
            ("median of updates, ms", updates.quantile_ms(0.5), thirds(2.0)),
            ("p99 of updates, ms", updates.quantile_ms(0.99), thirds(20.0)),
            ("anonymous memory of the uploader, MB", uploader.memory_mb(ANONYMOUS), Rule::Rate),
            ("open files of the uploader", count(uploader.process.id(), "fd"), thirds(3.0)),
            ("archive, MB", size_mb(&uploader.archive), thirds(20.0)),
        ];

        if self.series.is_empty() {
            self.series.extend(measures.map(|(name, _, rule)| Series { name, values: Vec::new(), rule }));
        }
        self.minutes.push(at.as_secs_f64() / 60.0);
        for (series, (_, value, _)) in self.series.iter_mut().zip(measures) {
            series.values.push(value);
        }
    }

    pub fn write(&self, directory: &Path) {
        let picture = plot::draw(&self.minutes, &self.series);
        fs::write(directory.join("soak.svg"), picture).expect("the directory is writable");
    }

    /// Panics if a measure grows. Returns the verdict for the closing line, which is `none` only if all measures have
    /// been judged.
    pub fn check(&self) -> &'static str {
        if self.minutes.last() < Some(&JUDGED_MINUTES_MIN) {
            return "unjudged";
        }

        let mut growing = Vec::new();
        let mut growth = "none";
        for series in &self.series {
            match series.judge(&self.minutes) {
                Verdict::Steady => {}
                Verdict::Grows => growing.push(series.name),
                Verdict::Unjudged => {
                    println!("{}: not judged, because the run is too short for its noise", series.name);
                    growth = "unjudged";
                }
            }
        }

        assert!(growing.is_empty(), "these measures grow: {growing:?}");
        growth
    }
}

impl Series {
    /// Prints the figures on which the verdict depends.
    fn judge(&self, minutes: &[f64]) -> Verdict {
        match self.rule {
            Rule::Rate => self.judge_rate(minutes),
            Rule::Thirds { noise } => self.judge_thirds(noise),
        }
    }

    fn judge_rate(&self, minutes: &[f64]) -> Verdict {
        let Some(trend) = Trend::of(minutes, &self.values) else { return Verdict::Unjudged };
        println!(
            "{}: {:+.0} a day with a standard error of {:.0}; {MB_PER_DAY_MAX} are allowed",
            self.name, trend.mb_per_day, trend.error_mb_per_day
        );
        trend.verdict()
    }

    fn judge_thirds(&self, noise: f64) -> Verdict {
        let len = self.values.len();
        let middle = median(&self.values[len / 3..2 * len / 3]);
        let last = median(&self.values[2 * len / 3..]);
        println!("{}: {middle:.1} in the second third, {last:.1} in the last", self.name);

        if last > middle * (1.0 + RISE_MAX) + noise { Verdict::Grows } else { Verdict::Steady }
    }
}

/// The number of entries in a directory of `/proc/PID`.
fn count(pid: u32, directory: &str) -> f64 {
    fs::read_dir(format!("/proc/{pid}/{directory}")).expect("the process runs").count() as f64
}

/// The size of a file or a tree. Files that are deleted meanwhile count as empty.
fn size_mb(path: &Path) -> f64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size_mb(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0.0, |file| file.len() as f64 / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grows(value: impl Fn(f64) -> f64) -> bool {
        let minutes: Vec<f64> = (0..120).map(f64::from).collect();
        let values = minutes.iter().copied().map(value).collect();
        Series { name: "data", values, rule: Rule::Thirds { noise: 5.0 } }.judge(&minutes) == Verdict::Grows
    }

    /// The verdict of a run with three samples a minute.
    fn check_memory(length_minutes: u32, value: impl Fn(f64) -> f64) -> &'static str {
        let minutes: Vec<f64> = (0..3 * length_minutes).map(|sample| f64::from(sample) / 3.0).collect();
        let values = minutes.iter().copied().map(value).collect();
        Samples { minutes, series: vec![Series { name: "memory", values, rule: Rule::Rate }] }.check()
    }

    #[test]
    fn run_that_has_not_judged_memory_reports_that() {
        assert_eq!(check_memory(35, |_| 80.0), "unjudged");
        assert_eq!(check_memory(120, |_| 80.0), "none");
    }

    #[test]
    #[should_panic(expected = "these measures grow")]
    fn leak_of_100_mb_a_day_fails_the_run() {
        check_memory(120, |minute| 80.0 + 100.0 * minute / (24.0 * 60.0));
    }

    #[test]
    fn steady_rise_is_growth_also_under_a_sawtooth() {
        assert!(grows(|minute| 100.0 + minute / 2.0));
        assert!(grows(|minute| 100.0 + minute / 2.0 + minute % 7.0 * 10.0));
    }

    #[test]
    fn warm_up_sawtooth_and_late_peak_are_no_growth() {
        assert!(!grows(|minute| 10.0 * minute.min(30.0)));
        assert!(!grows(|minute| 100.0 + minute % 7.0 * 10.0));
        assert!(!grows(|minute| if minute > 115.0 { 500.0 } else { 100.0 }));
    }
}
