//! Runs many seeds of ring 2, each on its own thread, and sums up the results.

use std::ops::ControlFlow;
use std::time::Instant;

use super::random_run::{MARKS, RandomRunReport, run_random_seed};
use holdfast_sim::exceptions::Excuses;
use holdfast_sim::rng::derive;
use holdfast_sim::threads::run_each;

/// One in this many seeds is run twice.
const REPEATED_SHARE: u64 = 20;

/// The last line names this many marks with the number of seeds that hit them.
const RAREST: usize = 8;

/// Selects the seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Ring2Runner {
    /// Number from which the seeds are derived.
    pub base: u64,
    /// Number of the first seed.
    pub first: u64,
    pub seeds: u64,
    pub jobs: usize,
    /// After this many failures, no further seeds are started.
    pub failures_max: usize,
}

/// A seed that failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Failed {
    pub number: u64,
    pub seed: u64,
    /// The check that failed, two spaces, and its message.
    pub why: String,
}

/// The results of many seeds.
#[derive(Debug)]
pub struct Ring2Results<T> {
    pub reports: Vec<T>,
    /// Sorted by number.
    pub failed: Vec<Failed>,
    pub tried: u64,
    pub wall_s: f64,
}

impl Ring2Runner {
    /// Runs the seeds with `run_random_seed`.
    pub fn random_runs(self) -> Ring2Results<RandomRunReport> {
        self.run(run_and_check_determinism)
    }

    /// Calls `run` for each seed.
    pub fn run<T: Send>(self, run: impl Fn(u64) -> Result<T, String> + Sync) -> Ring2Results<T> {
        let began = Instant::now();
        let (mut reports, mut failed) = (Vec::new(), Vec::new());
        let run = |number| {
            let seed = derive(self.base, number);
            run(seed).map_err(|why| Failed { number, seed, why })
        };
        run_each(self.jobs, self.first..self.first + self.seeds, run, |result| {
            match result {
                Ok(report) => reports.push(report),
                Err(failure) => failed.push(failure),
            }
            if failed.len() < self.failures_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        failed.sort();
        let tried = (reports.len() + failed.len()) as u64;
        Ring2Results { reports, failed, tried, wall_s: began.elapsed().as_secs_f64() }
    }
}

/// Runs one seed, and some of the seeds twice.
pub fn run_and_check_determinism(seed: u64) -> Result<RandomRunReport, String> {
    let report = run_random_seed(seed)?;
    if seed.is_multiple_of(REPEATED_SHARE) {
        let again = run_random_seed(seed)?;
        if again.trace != report.trace {
            return Err(format!("twice/trace  two runs differ: {:x} and {:x}", report.trace, again.trace));
        }
    }
    Ok(report)
}

impl Ring2Results<RandomRunReport> {
    pub fn sum(&self, of: fn(&RandomRunReport) -> u64) -> u64 {
        self.reports.iter().map(of).sum()
    }

    fn marks(&self) -> impl Iterator<Item = (&'static str, u64)> {
        MARKS
            .iter()
            .map(|mark| (*mark, self.reports.iter().filter_map(|report| report.marks.get(mark)).sum::<u64>()))
    }

    /// Marks that no seed hit.
    pub fn missing(&self) -> Vec<&'static str> {
        self.marks().filter(|(_, count)| *count == 0).map(|(mark, _)| mark).collect()
    }

    /// Each mark with the number of seeds that hit it, the rarest first.
    fn seeds_by_mark(&self) -> Vec<(&'static str, usize)> {
        let hits = |mark| self.reports.iter().filter(|report| report.marks.get(mark) > Some(&0)).count();
        let mut marks: Vec<_> = MARKS.iter().map(|mark| (*mark, hits(mark))).collect();
        marks.sort_by_key(|(_, seeds)| *seeds);
        marks
    }

    /// The last line of the output.
    pub fn line(&self) -> String {
        let marks: Vec<String> = self.marks().map(|(mark, count)| format!("{mark}={count}")).collect();
        let missing = self.missing();
        let rarest: Vec<String> =
            self.seeds_by_mark()[..RAREST].iter().map(|(mark, seeds)| format!("{mark}:{seeds}")).collect();
        let mut excuses = Excuses::default();
        self.reports.iter().for_each(|report| excuses.add(&report.excuses));

        format!(
            "ring2 seeds={} failed={} ops={} acked={} events={} {} marks_missing={} marks_rarest={} undecided={} \
             excused={} wall_s={:.1}",
            self.tried,
            self.failed.len(),
            self.sum(|report| report.calls),
            self.sum(|report| report.acknowledged),
            self.sum(|report| report.events),
            marks.join(" "),
            if missing.is_empty() { "none".to_owned() } else { missing.join(",") },
            rarest.join(","),
            self.sum(|report| report.undecided),
            excuses.describe(),
            self.wall_s,
        )
    }
}

impl Failed {
    /// The output for a failed seed: the check, and the command that repeats it.
    pub fn text(&self) -> String {
        format!("FAIL {}\n replay   cargo madsim replay --seed {:#x}", self.why, self.seed)
    }

    /// The exit code for the failed check, as in ring 1.
    pub fn exit_code(&self) -> u8 {
        exit_code(&self.why)
    }
}

/// 10: an assertion, or a process that ended unexpectedly; 11: a broken guarantee; 12: no progress; 13: two runs
/// differ.
pub fn exit_code(why: &str) -> u8 {
    match why.split_once('/').map(|(kind, _)| kind) {
        Some("safety") => 11,
        Some("liveness") => 12,
        Some("twice") => 13,
        _ => 10,
    }
}
