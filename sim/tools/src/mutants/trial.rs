//! Runs seeds with a built tool, in a separate process: a mutant may loop, use up memory or abort.

use std::path::PathBuf;
use std::time::Duration;

use super::MutationError;
use super::limits::{End, read, run_within};
use super::tools::Tool;

/// Processor time that a run may always take.
const RUN_TIME_MIN: Duration = Duration::from_secs(60);
/// How many times slower than a run without a mutant a run may be.
const SLOWER_MAX: u32 = 10;

/// A built tool and how to run it.
#[derive(Clone, Debug)]
pub struct Trial {
    pub tool: Tool,
    /// The file for its output.
    pub output: PathBuf,
    pub jobs: usize,
    /// `None`: each seed determines its own.
    pub profile: Option<String>,
    /// Runs seeds of this scenario file instead of a profile.
    pub scenario: Option<PathBuf>,
    /// Processor time for one seed without a mutant.
    pub seed_takes: Duration,
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrialResult {
    pub seeds: u64,
    /// Kind and name of the check that failed, and its message. `None`: every seed passed.
    pub failed_check: Option<(String, String)>,
    /// Arguments that make the tool run the failing seed alone, as printed by the tool.
    pub replay: Option<String>,
    /// Processor time of the run.
    pub cpu_time: Duration,
}

impl Trial {
    /// Runs `command` over `seeds` seeds derived from `base`, up to the first failure.
    pub fn run(&self, command: &str, base: u64, seeds: u64) -> Result<TrialResult, MutationError> {
        let jobs = self.jobs.to_string();
        let seeds_text = seeds.to_string();
        let base = base.to_string();
        let fixed = [command, "--failures", "1", "--jobs", &jobs, "--seeds", &seeds_text, "--from", &base];
        let scenario = self.scenario.as_ref().map(|path| path.to_string_lossy());
        let profile = self.profile.iter().flat_map(|name| ["--profile", name]);
        let args: Vec<&str> = fixed.into_iter().chain(profile).chain(scenario.as_deref()).collect();
        self.spawn(&args, seeds)
    }

    /// Runs one seed, with the arguments that the tool printed for it.
    pub fn replay(&self, arguments: &str) -> Result<TrialResult, MutationError> {
        let arguments: Vec<&str> = arguments.split_whitespace().chain(["--last", "0"]).collect();
        self.spawn(&arguments, 1)
    }

    fn spawn(&self, args: &[&str], seeds: u64) -> Result<TrialResult, MutationError> {
        let mut command = self.tool.command();
        command.args(args);
        let seeds_u32 = u32::try_from(seeds).unwrap_or(u32::MAX);
        let time_limit = RUN_TIME_MIN + self.seed_takes * SLOWER_MAX * seeds_u32;
        let (end, cpu_time) = run_within(&command, &self.output, time_limit)?;
        let verdict = match end {
            End::Exit(status) => {
                let text = read(&self.output)?;
                read_verdict(&text, status.success(), &status.to_string(), seeds)
            }
            End::TooLong => {
                let failed_check = Some(("hang".into(), "it exceeded the time limit".into()));
                TrialResult { seeds, failed_check, replay: None, cpu_time }
            }
        };
        Ok(TrialResult { cpu_time, ..verdict })
    }
}

/// The failure of a check that covers all seeds together.
const CHECK_OF_ALL_SEEDS: &str = "liveness/acknowledged";

/// Parses the output of the tool.
fn read_verdict(text: &str, is_success: bool, status: &str, seeds: u64) -> TrialResult {
    let seeds_run = text
        .lines()
        .rev()
        .find_map(|line| {
            // Ring 2 begins its line with its name.
            line.strip_prefix("ring2 ").unwrap_or(line).strip_prefix("seeds=")
        })
        .and_then(|rest| {
            let number = rest.split_whitespace().next()?;
            number.parse().ok()
        });
    let mut failures = text.lines().filter_map(|line| line.strip_prefix("FAIL ")).peekable();
    let has_any = failures.peek().is_some();
    // If all seeds together acknowledged too little, no single seed is at fault.
    let failure = failures.find(|failure| !failure.starts_with(CHECK_OF_ALL_SEEDS));
    let failed_check = match (failure, is_success || has_any) {
        (Some(failure), _) => {
            let (check, message) = failure.split_once("  ").unwrap_or((failure, ""));
            Some((check.to_owned(), message.to_owned()))
        }
        (None, false) => Some(("died".to_owned(), status.to_owned())),
        (None, true) => None,
    };
    let replay = text.lines().find_map(|line| {
        let command = line.trim_start().strip_prefix("replay   ")?;
        ["cargo sim ", "cargo madsim ", "holdfast-sim "]
            .into_iter()
            .find_map(|program| command.strip_prefix(program))
    });
    let seeds = seeds_run.unwrap_or(seeds);
    let replay = replay.map(str::to_owned);
    TrialResult { seeds, failed_check, replay, cpu_time: Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_failure_and_number_of_seeds_are_read() {
        let text =
            "FAIL safety/write  Put was lost\n replay   cargo sim replay --seed 0x1\nseeds=17 failed=1\n";
        let verdict = read_verdict(text, false, "exit status: 11", 50);
        let failed_check = Some(("safety/write".to_owned(), "Put was lost".to_owned()));
        assert_eq!(
            verdict,
            TrialResult {
                seeds: 17,
                failed_check,
                replay: Some("replay --seed 0x1".to_owned()),
                cpu_time: Duration::ZERO
            }
        );
    }

    #[test]
    fn failure_of_all_seeds_together_is_ignored() {
        let rate = "FAIL liveness/acknowledged  59.4 % of 103030 operations\nseeds=100 failed=0\n";
        assert_eq!(read_verdict(rate, false, "exit status: 12", 100).failed_check, None);
        let both = format!("FAIL safety/read  stale\n{rate}");
        let failed_check = Some(("safety/read".to_owned(), "stale".to_owned()));
        assert_eq!(read_verdict(&both, false, "exit status: 11", 100).failed_check, failed_check);
    }

    #[test]
    fn output_of_ring_2_is_read() {
        let text = "FAIL liveness/progress  m0 acknowledges nothing\n replay   cargo madsim replay --seed 0x2\n\
                    ring2 seeds=3 failed=1 ops=7\n";
        let TrialResult { seeds, failed_check, replay, .. } =
            read_verdict(text, false, "exit status: 12", 50);
        assert_eq!((seeds, replay.as_deref()), (3, Some("replay --seed 0x2")));
        assert_eq!(failed_check.expect("a check failed").0, "liveness/progress");
    }

    #[test]
    fn crash_of_the_tool_is_a_failure() {
        let verdict = read_verdict("", false, "signal: 6 (SIGABRT)", 50);
        assert_eq!(verdict.failed_check, Some(("died".to_owned(), "signal: 6 (SIGABRT)".to_owned())));
        let clean = read_verdict("seeds=50 failed=0\n", true, "exit status: 0", 50);
        assert_eq!(
            clean,
            TrialResult { seeds: 50, failed_check: None, replay: None, cpu_time: Duration::ZERO }
        );
    }
}
