//! Mutants: known bugs, planted one by one in a copy of the tree. The simulator must detect each.
//!
//! A simulator that finds no bug proves little. One that detects planted bugs shows which real ones it would detect.
//! Results are stored, so that an interrupted run can continue. A failure with a mutant counts only if the unmodified
//! tree passes, so each failing seed is repeated there.

mod limits;
mod patch;
mod published;
mod results;
mod ring;
mod scenarios;
mod switches;
mod tools;
mod tree;
mod trial;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_sim::workspace::Unreadable;
pub use patch::Patch;
use results::{Key, MutantResult, Results, Table};
pub use ring::Ring;
pub use scenarios::check_names;
use tools::{Tool, Tools};
pub use tree::Tree;
use trial::{Trial, TrialResult};

/// Number of seeds in the first run with a mutant, and the most in a later one. The first run is short because it
/// detects most mutants, and endless loops.
const FIRST_RUN_SEEDS: u64 = 50;
const RUN_SEEDS_MAX: u64 = 2_000;
/// If a mutant's header names a profile, one in this many of its seeds is first run with that profile.
const PROFILE_SHARE: u64 = 10;
/// One in this many seeds of a mutant that survived is run twice. The traces must be the same.
const REPEATED_SHARE: u64 = 50;
/// Seeds that the unmodified tree must pass first. Their time determines the timeouts of all runs.
const CONTROL_SEEDS: u64 = 200;
/// The name of the unmodified tree among the results.
const CONTROL: &str = "control";

/// Options for testing all mutants, or some.
#[derive(Clone, Debug)]
pub struct MutationRun {
    /// Root of the workspace.
    pub workspace: PathBuf,
    /// The ring whose mutants are tested.
    pub ring: Ring,
    /// Only mutants whose name begins with this. `None`: all.
    pub only: Option<String>,
    pub seeds: u64,
    /// Base from which the seeds are derived.
    pub base: u64,
    pub jobs: usize,
    /// Also test mutants again that were already detected.
    pub fresh: bool,
}

/// Why mutants cannot be tested.
#[derive(Debug)]
pub enum MutationError {
    Io {
        path: PathBuf,
        error: std::io::Error,
    },
    /// A file has invalid contents.
    File {
        path: PathBuf,
        what: String,
    },
    Build {
        output: String,
    },
    Git {
        output: String,
    },
    /// The tree fails without a mutant, so nothing can be learned from mutants.
    Control {
        check: String,
        message: String,
    },
    /// The user or another program ended a run. Results up to then are kept.
    Interrupted,
    /// No mutant has a name with this prefix.
    NoSuchMutant {
        only: String,
    },
}

impl MutationError {
    pub fn io(path: &Path, error: std::io::Error) -> MutationError {
        MutationError::Io { path: path.to_owned(), error }
    }
}

impl From<Unreadable> for MutationError {
    fn from(Unreadable { path, what }: Unreadable) -> MutationError {
        MutationError::File { path, what }
    }
}

impl fmt::Display for MutationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MutationError::Io { path, error } => write!(f, "{}: {error}", path.display()),
            MutationError::File { path, what } => write!(f, "{}: {what}", path.display()),
            MutationError::Build { output } => write!(f, "the tree cannot be built:\n{output}"),
            MutationError::Git { output } => write!(f, "git: {output}"),
            MutationError::Control { check, message } => {
                write!(f, "the tree without any mutant fails: {check}  {message}")
            }
            MutationError::Interrupted => write!(f, "a run was interrupted"),
            MutationError::NoSuchMutant { only } => write!(f, "no mutant has a name that begins with {only}"),
        }
    }
}

impl std::error::Error for MutationError {}

/// The results of testing mutants.
#[derive(Clone, Debug, Default)]
pub struct MutationSummary {
    /// `killed= of= median_seeds=`
    pub summary: String,
    /// Mutants that survived, although their header does not contain a reason.
    pub undetected: Vec<String>,
    /// Mutants that were detected although their header says that they survive. The header is out of date.
    pub unexpectedly_found: Vec<String>,
}

impl MutationRun {
    /// The mutants to test.
    pub fn patches(&self) -> Result<Vec<Patch>, MutationError> {
        let mut patches = self.all_patches()?;
        if let Some(only) = &self.only {
            patches.retain(|patch| patch.name.starts_with(only.as_str()));
            if patches.is_empty() {
                return Err(MutationError::NoSuchMutant { only: only.clone() });
            }
        }
        Ok(patches)
    }

    fn all_patches(&self) -> Result<Vec<Patch>, MutationError> {
        Patch::read_all(&self.workspace.join(self.ring.patches()))
    }

    /// Plants and tests each mutant. `print` receives a line for each. If all were tested, their results are published.
    pub fn run(&self, print: &mut dyn FnMut(&str)) -> Result<MutationSummary, MutationError> {
        let patches = self.patches()?;
        let folder = self.workspace.join("target").join("mutants");
        let tree = Tree::refresh(&self.workspace, &folder, self.ring)?;
        let mut results = Results::read(folder.join(self.ring.results()))?;
        let clean = self.check_control(&tree, &folder, &mut results, print)?;
        let tools = Tools::new(&tree, &folder, self.all_patches()?);
        let mut table = Table::new();
        let found_by = self.found_by_scenarios()?;
        for patch in &patches {
            let key = Key::new(&patch.name, &patch.diff, self.base);
            let reusable = results.reusable(&key, self.seeds, tree.digest);
            let outcome = match reusable.filter(|_| !self.fresh) {
                Some(outcome) => outcome.clone(),
                None => {
                    let outcome = self.test_mutant(&tree, patch, tools.with(patch)?, &clean)?;
                    results.record(key, outcome.clone())?;
                    outcome
                }
            };
            let outcome = with_scenario_result(outcome, found_by.get(&patch.name));
            print(&describe(&patch.name, &outcome));
            table.push((patch, outcome));
        }
        if self.only.is_none() {
            self.publish(&patches, &results)?;
        }
        let named = |is_selected: &dyn Fn(&Patch, &MutantResult) -> bool| {
            let selected = table.iter().filter(|(patch, outcome)| is_selected(patch, outcome));
            selected.map(|(patch, _)| patch.name.clone()).collect::<Vec<_>>()
        };
        let undetected = named(&|patch, outcome| patch.survives.is_none() && outcome.killed.is_none());
        let unexpectedly_found =
            named(&|patch, outcome| patch.survives.is_some() && outcome.killed.is_some());
        Ok(MutationSummary { summary: results::summary(&table), undetected, unexpectedly_found })
    }

    /// Publishes the known results without running anything, and returns them as a table whose last line is the
    /// summary.
    pub fn write_docs(&self) -> Result<String, MutationError> {
        let patches = self.patches()?;
        let results = Results::read(self.workspace.join("target").join("mutants").join(self.ring.results()))?;
        self.publish(&patches, &results)
    }

    /// Writes the results of this machine into the repository. Mutants that it has not tested keep their published
    /// result.
    fn publish(&self, patches: &[Patch], results: &Results) -> Result<String, MutationError> {
        let mut table = Table::new();
        let mut untested = Vec::new();
        let path = self.workspace.join(self.ring.published());
        let earlier = published::read(&path)?;
        let found_by = self.found_by_scenarios()?;
        for patch in patches {
            let known = results.last(&Key::new(&patch.name, &patch.diff, self.base));
            match known.or_else(|| earlier.get(&patch.name)) {
                Some(outcome) => table.push((patch, outcome.clone())),
                None => untested.push(patch.name.as_str()),
            }
        }
        published::write(&path, table.iter().map(|(patch, outcome)| (patch.name.clone(), outcome)))?;
        for (patch, outcome) in &mut table {
            *outcome = with_scenario_result(outcome.clone(), found_by.get(&patch.name));
        }
        Ok(results::describe_table(&table, &untested))
    }

    /// Checks that the unmodified tree passes. Keeps its tool, and the time that it takes for a seed.
    fn check_control(
        &self,
        tree: &Tree,
        folder: &Path,
        results: &mut Results,
        print: &mut dyn FnMut(&str),
    ) -> Result<Trial, MutationError> {
        let key = Key::new(CONTROL, "", self.base);
        let known = results.reusable(&key, CONTROL_SEEDS, tree.digest);
        let clean_tool = folder.join(self.ring.clean_tool());
        let mut trial = Trial {
            tool: Tool::at(&clean_tool),
            output: folder.join("output.txt"),
            jobs: self.jobs,
            profile: None,
            scenario: None,
            seed_takes: Duration::from_secs(2),
        };
        if let Some(known) = known.filter(|_| clean_tool.is_file()) {
            trial.seed_takes = Duration::from_secs_f64(known.seconds / known.seeds as f64);
            return Ok(trial);
        }
        std::fs::copy(tree.build()?, &clean_tool).map_err(|error| MutationError::io(&clean_tool, error))?;
        let TrialResult { seeds, failed_check, cpu_time, .. } = trial.run("run", self.base, CONTROL_SEEDS)?;
        let outcome = outcome(tree, seeds, cpu_time, failed_check.clone());
        print(&describe(CONTROL, &outcome));
        if let Some((check, message)) = failed_check {
            return Err(MutationError::Control { check, message });
        }
        trial.seed_takes = cpu_time / CONTROL_SEEDS as u32;
        results.record(key, outcome)?;
        Ok(trial)
    }

    fn test_mutant(
        &self,
        tree: &Tree,
        patch: &Patch,
        tool: Tool,
        clean: &Trial,
    ) -> Result<MutantResult, MutationError> {
        let trial = Trial { tool, ..clean.clone() };
        let with_profile = Trial { profile: patch.profile.clone(), ..trial.clone() };
        let seeds_with_profile = if patch.profile.is_some() { self.seeds.div_ceil(PROFILE_SHARE) } else { 0 };
        let first = match seeds_with_profile {
            0 => TrialResult::default(),
            seeds => with_profile.run("run", self.base, seeds)?,
        };
        check_clean(&Trial { profile: patch.profile.clone(), ..clean.clone() }, "run", self.base, &first)?;
        match (first.failed_check, &patch.profile) {
            (Some((check, message)), Some(profile)) => {
                let killed = Some((format!("{check} ({profile})"), message));
                Ok(outcome(tree, first.seeds, first.cpu_time, killed))
            }
            _ => self.try_seeds(tree, &trial, clean, first.cpu_time),
        }
    }

    /// Runs seeds until one fails, or all of them.
    fn try_seeds(
        &self,
        tree: &Tree,
        trial: &Trial,
        clean: &Trial,
        mut cpu_time: Duration,
    ) -> Result<MutantResult, MutationError> {
        let mut seeds_run = 0;
        let mut run_seeds = FIRST_RUN_SEEDS;
        let mut killed = None;
        let mut base = self.base;
        while killed.is_none() && seeds_run < self.seeds {
            let verdict = trial.run("run", base, run_seeds.min(self.seeds - seeds_run))?;
            check_clean(clean, "run", base, &verdict)?;
            seeds_run += verdict.seeds;
            cpu_time += verdict.cpu_time;
            killed = verdict.failed_check;
            base += 1;
            run_seeds = (run_seeds * 4).min(RUN_SEEDS_MAX);
        }
        if killed.is_none() && self.ring.has_determinism_command() {
            let verdict = trial.run("check-determinism", self.base, self.seeds.div_ceil(REPEATED_SHARE))?;
            check_clean(clean, "check-determinism", self.base, &verdict)?;
            cpu_time += verdict.cpu_time;
            killed = verdict.failed_check;
        }
        Ok(outcome(tree, seeds_run, cpu_time, killed))
    }
}

/// A mutant that survived its seeds may still be detected by a scenario. The result keeps the number of seeds that it
/// survived.
fn with_scenario_result(mut outcome: MutantResult, check: Option<&String>) -> MutantResult {
    outcome.killed = outcome.killed.or_else(|| check.map(|check| (check.clone(), String::new())));
    outcome
}

fn outcome(tree: &Tree, seeds: u64, cpu_time: Duration, killed: Option<(String, String)>) -> MutantResult {
    let sources = tree.digest;
    let commit = tree.commit.clone();
    let day = tree.day.clone();
    MutantResult { seeds, seconds: cpu_time.as_secs_f64(), killed, sources, commit, day }
}

/// Checks that a seed that failed with a mutant passes without it.
fn check_clean(clean: &Trial, command: &str, base: u64, verdict: &TrialResult) -> Result<(), MutationError> {
    if verdict.failed_check.is_none() {
        return Ok(());
    }
    let without_mutant = match &verdict.replay {
        Some(arguments) => clean.replay(arguments)?,
        None => clean.run(command, base, verdict.seeds)?,
    };
    match without_mutant.failed_check {
        None => Ok(()),
        Some((check, message)) => {
            let replay = without_mutant.replay.or(verdict.replay.clone()).unwrap_or_default();
            Err(MutationError::Control { check, message: format!("{message} ({replay})") })
        }
    }
}

fn describe(name: &str, outcome: &MutantResult) -> String {
    let MutantResult { seeds, seconds, killed, .. } = outcome;
    match killed {
        Some((check, message)) => {
            let message: String = message.chars().take(90).collect();
            format!("{name:48} found    seeds={seeds} s={seconds:.1} {check}  {message}")
        }
        None => format!("{name:48} survived seeds={seeds} s={seconds:.1}"),
    }
}
