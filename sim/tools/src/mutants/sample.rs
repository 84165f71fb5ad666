//! Measures which share of machine-made bugs the random seeds of ring 1 find.
//!
//! cargo-mutants lists thousands of small changes of the core. A random sample of them is built into one copy of the
//! simulator, each behind a switch. Nobody has chosen these bugs, so they also show what nobody has thought of.

mod change;
mod judge;
mod new_lines;
mod planting;
mod progress;
mod report;
mod switches;

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use holdfast_sim::rng::{derive, mix};
use holdfast_sim::threads::run_each;

use super::limits::{End, read, run_within};
use super::{MutationError, Ring, Tree};
use judge::{Outcome, Run};
use progress::Progress;

/// The changes that have no effect, relative to the root of the workspace.
const NO_EFFECT: &str = "sim/mutants/no-effect.tsv";
/// The progress is stored after this many seeds.
const BATCH_SEEDS: u64 = 50;
/// Processor time after which a run counts as a hang, as long as no run of its seed has passed.
const FIRST_RUN_TIME_MAX: Duration = Duration::from_secs(60);
/// Later runs may be this many times slower than the one that passed, and take `SPARE_TIME` more.
const SLOWER_MAX: u32 = 10;
const SPARE_TIME: Duration = Duration::from_secs(2);

/// Options for judging a sample.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Root of the workspace.
    pub workspace: PathBuf,
    /// The number of changes.
    pub count: usize,
    /// Only files whose path begins with this text are changed.
    pub only: String,
    /// Every second change is in a line that is newer than this commit.
    pub since: Option<String>,
    /// Whether to discard an earlier attempt.
    pub fresh: bool,
    /// Determines which changes are drawn.
    pub draw: u64,
    /// Base from which the seeds are derived.
    pub base: u64,
    pub seeds: u64,
    /// The number of seeds with which a change runs alone before it joins other survivors.
    pub alone_seeds: u64,
    pub jobs: usize,
}

impl Sample {
    /// Judges the sample, or continues an earlier attempt on the same sources. `print` receives a line for each step.
    /// Returns the report.
    pub fn run(&self, print: &mut (dyn FnMut(&str) + Send)) -> Result<String, MutationError> {
        let no_effect = report::read_no_effect(&self.workspace.join(NO_EFFECT))?;
        let mutants = self.workspace.join("target").join("mutants");
        let tree = Tree::refresh(&self.workspace, &mutants, Ring::Core)?;
        let folder = mutants.join(format!("sample-{}-of-{}", self.draw, self.count));
        fs::create_dir_all(&folder).map_err(|error| MutationError::io(&folder, error))?;
        let tool = folder.join("holdfast-sim");
        let stored = folder.join("progress.tsv");
        let sources = mix(derive(derive(tree.digest, self.base), self.alone_seeds), self.only.as_bytes());
        let sources = self.since.as_ref().map_or(sources, |commit| mix(sources, commit.as_bytes()));
        let earlier = Progress::read(&stored).filter(|progress| progress.sources == sources && !self.fresh);
        let mut progress = match earlier {
            Some(progress) => progress,
            None => {
                let mut drawn = change::draw(change::list(&self.workspace)?, self.draw);
                drawn.retain(|change| change.file.starts_with(&self.only));
                if let Some(commit) = &self.since {
                    drawn = new_lines::NewLines::since(&self.workspace, commit)?.alternate(drawn);
                }
                let (built, tallies) = planting::build(&tree, &drawn, self.count, print)?;
                fs::copy(built, &tool).map_err(|error| MutationError::io(&tool, error))?;
                let progress = Progress { sources, seeds: 0, unexplained: 0, tallies };
                progress.write(&stored)?;
                progress
            }
        };
        while progress.seeds < self.seeds {
            progress = self.judge_batch(progress, &tool, print)?;
            progress.write(&stored)?;
            if progress.seeds.is_multiple_of(10 * BATCH_SEEDS) {
                print(&format!("{} of {} seeds have run", progress.seeds, self.seeds));
            }
        }
        Ok(report::describe(&progress, &no_effect))
    }

    /// Runs the next seeds.
    fn judge_batch(
        &self,
        progress: Progress,
        tool: &Path,
        print: &mut (dyn FnMut(&str) + Send),
    ) -> Result<Progress, MutationError> {
        const NO_PANIC: &str = "no thread panics while it holds the lock";
        let end = self.seeds.min(progress.seeds + BATCH_SEEDS);
        let numbers = progress.seeds..end;
        let progress = Mutex::new(progress);
        let judge = |number| {
            let seed = derive(self.base, number);
            let tallies = progress.lock().expect(NO_PANIC).tallies.clone();
            let mut runs = SeedRuns { tool, seed, time_limit: None };
            judge::judge(number, &tallies, self.alone_seeds, &mut |switches| runs.run(switches))
                .map(|findings| (number, seed, findings))
        };
        let mut result = Ok(());
        run_each(self.jobs, numbers, judge, |judged| match judged {
            Ok((number, seed, findings)) => {
                progress.lock().expect(NO_PANIC).add(number, seed, findings, print);
                ControlFlow::Continue(())
            }
            Err(error) => {
                result = Err(error);
                ControlFlow::Break(())
            }
        });
        result.map(|()| Progress { seeds: end, ..progress.into_inner().expect(NO_PANIC) })
    }
}

/// Runs one seed, each time in a process of its own: a change may loop, use up memory or abort.
struct SeedRuns<'a> {
    tool: &'a Path,
    seed: u64,
    /// `None`: no run has passed yet.
    time_limit: Option<Duration>,
}

impl SeedRuns<'_> {
    fn run(&mut self, switches: &[usize]) -> Result<Run, MutationError> {
        let output = self.tool.with_file_name(format!("{:016x}.txt", self.seed));
        let switches: Vec<String> = switches.iter().map(usize::to_string).collect();
        let mut command = Command::new(self.tool);
        command.args(["outcome", "--seed", &self.seed.to_string()]);
        command.env(super::switches::VARIABLE, switches.join(",")).env("MIMALLOC_PURGE_DELAY", "-1");
        let (end, cpu_time) = run_within(&command, &output, self.time_limit.unwrap_or(FIRST_RUN_TIME_MAX))?;
        let run = read_run(&read(&output)?, end);
        fs::remove_file(&output).map_err(|error| MutationError::io(&output, error))?;
        if matches!(run.outcome, Outcome::Passed { .. }) {
            self.time_limit.get_or_insert(cpu_time * SLOWER_MAX + SPARE_TIME);
        }
        Ok(run)
    }
}

/// Parses what the switches and the command `outcome` have printed.
fn read_run(text: &str, end: End) -> Run {
    let after = |word: &'static str| text.lines().filter_map(move |line| line.strip_prefix(word));
    let outcome = match (after("passed ").next(), after("FAIL ").next(), end) {
        (Some(trace_hash), _, _) => Outcome::Passed { trace_hash: trace_hash.to_owned() },
        (_, Some(failure), _) => Outcome::failed(failure.split(' ').next().unwrap_or(failure)),
        (_, _, End::TooLong) => Outcome::failed("hang"),
        (_, _, End::Exit(_)) => Outcome::failed("died"),
    };
    Run { outcome, reached: after("reached ").filter_map(|number| number.parse().ok()).collect() }
}

#[cfg(test)]
mod tests {
    use std::process::ExitStatus;

    use super::*;

    #[test]
    fn each_end_of_a_run_is_read() {
        let exit = End::Exit(ExitStatus::default());
        let run = read_run("reached 7\nreached 0\npassed 00ff\n", exit);
        assert_eq!(run.outcome, Outcome::Passed { trace_hash: "00ff".into() });
        assert_eq!(Vec::from_iter(run.reached), [0, 7]);
        assert_eq!(read_run("FAIL safety/read  stale\n", exit).outcome, Outcome::failed("safety/read"));
        assert_eq!(read_run("reached 1\n", exit).outcome, Outcome::failed("died"));
        assert_eq!(read_run("reached 1\n", End::TooLong).outcome, Outcome::failed("hang"));
    }
}
