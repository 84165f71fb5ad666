//! Measures the two processes that are never restarted, and decides whether something grows.
//!
//! This finds coarse growth under faults. A leak of a few bytes for each event is left to
//! `server/member/tests/growth.rs`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use holdfast_bench::load::Measured;
use holdfast_bench::uploader::Uploader;
use holdfast_tests::process::memory_mb;

use crate::plot;
use crate::site::{MEMORY_LIMIT_BYTES, SPARED, Site};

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
    /// By how much the medians of the last two thirds may differ without a leak.
    noise: f64,
}

impl Samples {
    pub async fn add(&mut self, at: Duration, site: &Site, uploader: &Uploader, updates: &Measured) {
        for member in &site.cluster.members {
            let peak_mb = member.peak_rss_mb();
            assert!(peak_mb * 1e6 < MEMORY_LIMIT_BYTES as f64, "{} has used {peak_mb} MB", member.name());
        }

        let member = &site.cluster.members[SPARED];
        // The load keeps the data at one size. So it is judged like the rest. Each measure has its noise.
        let measures = [
            ("data, MB", site.status(SPARED).await.db_size_in_use as f64 / 1e6, 5.0),
            ("anonymous memory of m1, MB", memory_mb(member.pid(), ANONYMOUS), 10.0),
            ("open files of m1", count(member.pid(), "fd"), 8.0),
            ("threads of m1", count(member.pid(), "task"), 1.0),
            ("disk of m1, MB", size_mb(member.directory()), 70.0),
            ("median of updates, ms", updates.quantile_ms(0.5), 2.0),
            ("p99 of updates, ms", updates.quantile_ms(0.99), 20.0),
            ("anonymous memory of the uploader, MB", uploader.memory_mb(ANONYMOUS), 10.0),
            ("open files of the uploader", count(uploader.process.id(), "fd"), 3.0),
            ("archive, MB", size_mb(&uploader.archive), 20.0),
        ];

        if self.series.is_empty() {
            self.series.extend(measures.map(|(name, _, noise)| Series { name, values: Vec::new(), noise }));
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

    /// Panics if a measure grows. Returns the verdict for the closing line.
    pub fn check(&self) -> &'static str {
        if self.minutes.last() < Some(&JUDGED_MINUTES_MIN) {
            return "unjudged";
        }

        let growing: Vec<&str> = self.series.iter().filter(|it| it.grows()).map(|it| it.name).collect();
        assert!(growing.is_empty(), "these measures grow: {growing:?}");
        "none"
    }
}

impl Series {
    /// Prints the figures on which the verdict depends.
    fn grows(&self) -> bool {
        let len = self.values.len();
        let middle = median(&self.values[len / 3..2 * len / 3]);
        let last = median(&self.values[2 * len / 3..]);
        println!("{}: {middle:.1} in the second third, {last:.1} in the last", self.name);

        last > middle * (1.0 + RISE_MAX) + self.noise
    }
}

fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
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
        Series { name: "data", values: (0..120).map(f64::from).map(value).collect(), noise: 5.0 }.grows()
    }

    /// The verdict of a run with three samples a minute.
    fn check_memory(length_minutes: u32, value: impl Fn(f64) -> f64) -> &'static str {
        let minutes: Vec<f64> = (0..3 * length_minutes).map(|sample| f64::from(sample) / 3.0).collect();
        let values = minutes.iter().copied().map(value).collect();
        Samples { minutes, series: vec![Series { name: "memory", values, noise: 10.0 }] }.check()
    }

    #[test]
    fn run_that_is_too_short_reports_that() {
        assert_eq!(check_memory(20, |_| 80.0), "unjudged");
        assert_eq!(check_memory(120, |_| 80.0), "none");
    }

    #[test]
    #[should_panic(expected = "these measures grow")]
    fn growing_memory_fails_the_run() {
        check_memory(120, |minute| 80.0 + minute / 2.0);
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
