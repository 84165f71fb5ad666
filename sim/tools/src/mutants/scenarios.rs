//! Tests whether scenarios detect the mutants that their files name.
//!
//! The same seeds of a scenario are run without a mutant and with each mutant that it names. Without a mutant all seeds
//! must pass. With it one must fail, within a time limit.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use holdfast_sim::scenario::Scenario;
use holdfast_sim::workspace::scenarios;

use super::results::{self, Key, MutantResult, Results};
use super::tools::{Tool, Tools};
use super::trial::Trial;
use super::{MutationError, MutationRun, MutationSummary, Patch, Tree, describe, outcome, published};

/// Published results of all scenarios, relative to the root of the workspace.
const PUBLISHED: &str = "scenarios/results.tsv";
/// Seeds for each scenario.
pub const SEEDS: u64 = 200;
/// Processor time in which a mutant must be detected.
const SECONDS_MAX: f64 = 60.0;

/// A scenario and a mutant that it names.
struct Pair<'a> {
    scenario: &'a Scenario,
    patch: &'a Patch,
    outcome: Option<MutantResult>,
}

/// The scenarios with each mutant that they name. Errors: a name without a mutant, with file and line.
fn pairs<'a>(scenarios: &'a [Scenario], patches: &'a [Patch]) -> Result<Vec<Pair<'a>>, MutationError> {
    let mut pairs = Vec::new();
    for scenario in scenarios {
        for detected in &scenario.detects {
            let Some(patch) = patches.iter().find(|patch| patch.name == detected.mutant) else {
                let what = format!("line {}: unknown mutant {}", detected.line, detected.mutant);
                return Err(MutationError::File { path: scenario.path.clone(), what });
            };
            pairs.push(Pair { scenario, patch, outcome: None });
        }
    }
    Ok(pairs)
}

/// Checks that every mutant named in a scenario exists, for tests. Returns the number of names.
pub fn check_names(workspace: &Path, patches: &[Patch]) -> Result<usize, MutationError> {
    Ok(pairs(&scenarios(workspace)?, patches)?.len())
}

impl MutationRun {
    /// Runs each scenario without a mutant and with each one that it names, and publishes the results. `only` is a
    /// prefix of the mutant's or the scenario's name.
    pub fn run_scenarios(&self, print: &mut dyn FnMut(&str)) -> Result<MutationSummary, MutationError> {
        let patches = self.all_patches()?;
        let scenarios = scenarios(&self.workspace)?;
        let mut pairs = pairs(&scenarios, &patches)?;
        if let Some(only) = &self.only {
            pairs.retain(|Pair { scenario, patch, .. }| {
                let stem = scenario.path.file_stem().unwrap_or_default().to_string_lossy();
                patch.name.starts_with(only.as_str()) || stem.starts_with(only.as_str())
            });
            if pairs.is_empty() {
                return Err(MutationError::NoSuchMutant { only: only.clone() });
            }
        }
        let folder = self.workspace.join("target").join("mutants");
        let tree = Tree::refresh(&self.workspace, &folder, self.ring)?;
        let mut results = Results::read(folder.join("stories.tsv"))?;
        self.check_scenarios(&tree, &folder, &pairs, &mut results, print)?;
        pairs.sort_by(|first, second| first.patch.name.cmp(&second.patch.name));
        let tools = Tools::new(&tree, &folder, patches.clone());
        for pair in &mut pairs {
            let name = pair.name();
            let key = self.key(pair);
            let reusable_result = results.reusable(&key, SEEDS, tree.digest).filter(|_| !self.fresh);
            let outcome = match reusable_result {
                Some(outcome) => outcome.clone(),
                None => {
                    let trial = self.trial(tools.with(pair.patch)?, &folder, pair.scenario);
                    let verdict = trial.run("run", self.base, SEEDS)?;
                    let outcome = outcome(&tree, verdict.seeds, verdict.cpu_time, verdict.failed_check);
                    results.record(key, outcome.clone())?;
                    outcome
                }
            };
            print(&describe(&name, &outcome));
            pair.outcome = Some(outcome);
        }
        let survivors = pairs.iter().filter(|pair| !pair.is_killed()).map(Pair::name).collect();
        let run_summary = MutationSummary {
            summary: summary(&pairs),
            undetected: survivors,
            unexpectedly_found: Vec::new(),
        };
        self.publish_scenarios(&scenarios, &patches, &results)?;
        Ok(run_summary)
    }

    /// Writes the results of this machine into the repository. Scenarios that it has not run keep their published
    /// result. Returns all results as a table whose last line is the summary.
    fn publish_scenarios(
        &self,
        scenarios: &[Scenario],
        patches: &[Patch],
        results: &Results,
    ) -> Result<String, MutationError> {
        let path = self.workspace.join(PUBLISHED);
        let earlier = published::read(&path)?;
        let mut pairs = pairs(scenarios, patches)?;
        for pair in &mut pairs {
            pair.outcome =
                results.last(&self.key(pair)).or_else(|| earlier.get(&pair.published_name())).cloned();
        }
        let known_results =
            pairs.iter().filter_map(|pair| Some((pair.published_name(), pair.outcome.as_ref()?)));
        published::write(&path, known_results)?;
        Ok(describe_table(scenarios, &pairs))
    }

    fn key(&self, pair: &Pair<'_>) -> Key {
        Key::new(&pair.name(), &(pair.patch.diff.clone() + pair.scenario.text()), self.base)
    }

    /// Publishes the known results without running anything, and returns them as a table whose last line is the
    /// summary.
    pub fn write_scenario_docs(&self) -> Result<String, MutationError> {
        let results = Results::read(self.workspace.join("target").join("mutants").join("stories.tsv"))?;
        self.publish_scenarios(&scenarios(&self.workspace)?, &self.patches()?, &results)
    }

    /// For each mutant that a scenario detects, the check that failed, from the published results.
    pub(super) fn found_by_scenarios(&self) -> Result<BTreeMap<String, String>, MutationError> {
        if !self.ring.has_scenarios() {
            return Ok(BTreeMap::new());
        }
        let published = published::read(&self.workspace.join(PUBLISHED))?;
        let found = published.into_iter().filter_map(|(names, outcome)| {
            let (name, mutant) = names.split_once(' ')?;
            outcome.killed.map(|(check, _)| (mutant.to_owned(), format!("{check} ({name})")))
        });
        Ok(found.collect())
    }

    fn trial(&self, tool: Tool, folder: &Path, scenario: &Scenario) -> Trial {
        Trial {
            tool,
            output: folder.join("output.txt"),
            jobs: 1,
            profile: None,
            scenario: Some(self.workspace.join(&scenario.path)),
            seed_takes: std::time::Duration::from_millis(200),
        }
    }

    /// Every scenario must pass its seeds in the unmodified tree.
    fn check_scenarios(
        &self,
        tree: &Tree,
        folder: &Path,
        pairs: &[Pair<'_>],
        results: &mut Results,
        print: &mut dyn FnMut(&str),
    ) -> Result<(), MutationError> {
        let mut tool: Option<PathBuf> = None;
        let mut checked: Vec<&Path> = Vec::new();
        for Pair { scenario, .. } in pairs {
            if checked.contains(&scenario.path.as_path()) {
                continue;
            }
            checked.push(&scenario.path);
            let name = scenario.path.display().to_string();
            let key = Key::new(&name, scenario.text(), self.base);
            if results.reusable(&key, SEEDS, tree.digest).is_some() {
                continue;
            }
            let built = tool.take().map_or_else(|| tree.build(), Ok)?;
            let verdict = self.trial(Tool::at(&built), folder, scenario).run("run", self.base, SEEDS)?;
            tool = Some(built);
            let outcome = outcome(tree, verdict.seeds, verdict.cpu_time, verdict.failed_check.clone());
            print(&describe(&name, &outcome));
            if let Some((check, message)) = verdict.failed_check {
                return Err(MutationError::Control { check, message: format!("{name}: {message}") });
            }
            results.record(key, outcome)?;
        }
        Ok(())
    }
}

impl Pair<'_> {
    fn name(&self) -> String {
        format!("{} {}", self.scenario.path.display(), self.patch.name)
    }

    /// The name among the published results.
    fn published_name(&self) -> String {
        format!("{} {}", name_of(self.scenario), self.patch.name)
    }

    fn is_killed(&self) -> bool {
        self.outcome
            .as_ref()
            .is_some_and(|outcome| outcome.killed.is_some() && outcome.seconds <= SECONDS_MAX)
    }
}

fn summary(pairs: &[Pair<'_>]) -> String {
    let killed = pairs.iter().filter(|pair| pair.is_killed()).count();
    let seconds = pairs.iter().filter_map(|pair| pair.outcome.as_ref()).map(|outcome| outcome.seconds);
    let longest = seconds.fold(0.0, f64::max);
    format!("stories_kill={killed} of={} longest_s={longest:.1}", pairs.len())
}

/// All scenarios and their results as text, with the summary as its last line.
fn describe_table(scenarios: &[Scenario], pairs: &[Pair<'_>]) -> String {
    let mut text = "| scenario | what it tests |\n| --- | --- |\n".to_owned();
    for scenario in scenarios {
        text += &format!("| {} | {} |\n", name_of(scenario), scenario.about);
    }
    text += "\n| scenario | mutant | what is wrong with it | seeds | seconds | found by | commit |\n";
    text += "| --- | --- | --- | ---: | ---: | --- | --- |\n";
    for Pair { scenario, patch, outcome } in pairs {
        let Some(MutantResult { seeds, seconds, killed, commit, day, .. }) = outcome else { continue };
        let check = killed.as_ref().map_or(results::UNDETECTED, |(check, _)| check.as_str());
        let name = name_of(scenario);
        let mutant = &patch.name;
        let what = &patch.what;
        text +=
            &format!("| {name} | {mutant} | {what} | {seeds} | {seconds:.1} | {check} | {commit} {day} |\n");
    }
    text + "\n" + &summary(pairs)
}

/// The name of a scenario: its folder and file name without the extension.
fn name_of(scenario: &Scenario) -> String {
    let path = scenario.path.strip_prefix("scenarios").unwrap_or(&scenario.path);
    path.with_extension("").display().to_string()
}
