//! Generic mutants: operators, function bodies and match arms, changed by rule as cargo-mutants does, and tested with
//! the core's unit tests.
//!
//! cargo-mutants builds each mutant on its own, which would build the core two hundred times. Here one build contains
//! all of them (`schemata`), and an environment variable selects the one that is active in a process. Mutants that do
//! not compile, such as those of a `const fn`, are replaced by the next ones of the sample.

mod points;
mod report;
mod schemata;
mod suite;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use points::Point;
use report::{EquivalentMutants, TestedMutant};
use schemata::Schemata;
use suite::{CompileError, STAGES, Suite};

use super::results::{Key, MutantResult, Results};
use super::{MutationError, MutationRun, MutationSummary, Ring, Tree, outcome};

/// The kind of result for a mutant that does not compile.
const UNVIABLE: &str = "unviable";
/// Share of the mutants that the tests must detect, not counting equivalent ones.
pub const KILLED_SHARE_MIN: f64 = 0.85;

/// A tree that contains mutants, with their results.
struct Planted {
    tree: Tree,
    points: Vec<Point>,
    results: Results,
}

impl MutationRun {
    /// Tests `count` generic mutants with the core's unit tests. If all were tested, a table of the results is printed.
    pub fn run_generic(
        &self,
        count: usize,
        print: &mut dyn FnMut(&str),
    ) -> Result<MutationSummary, MutationError> {
        let equivalent = EquivalentMutants::read(&self.workspace)?;
        let (mut planted, suite) = self.plant(count, print)?;
        let mut selected: Vec<usize> = (0..planted.points.len()).collect();
        if let Some(only) = &self.only {
            selected.retain(|at| planted.points[*at].name.starts_with(only.as_str()));
            if selected.is_empty() {
                return Err(MutationError::NoSuchMutant { only: only.clone() });
            }
        }
        for at in selected.iter().filter(|_| self.fresh) {
            planted.results.forget(&self.point_key(&planted.points[*at]));
        }
        planted.test_all(self, &suite, &selected, print)?;
        let selected = selected.into_iter().map(|at| planted.points[at].clone());
        let tested = self.tested(selected, &planted.results, &equivalent);
        if self.only.is_none() {
            print(&report::describe_table(&tested));
        }
        Ok(report::summarize(&tested))
    }

    /// Prints the known results of the sample, without testing anything.
    pub fn print_generic_results(
        &self,
        count: usize,
        print: &mut dyn FnMut(&str),
    ) -> Result<MutationSummary, MutationError> {
        let results = Results::read(self.generic_folder()?.join("results.tsv"))?;
        let sample = self.sample(&mut BTreeMap::new(), &results)?;
        let tested =
            self.tested(sample.into_iter().take(count), &results, &EquivalentMutants::read(&self.workspace)?);
        print(&report::describe_table(&tested));
        Ok(report::summarize(&tested))
    }

    /// The known results of mutants. Mutants that have not been tested are left out.
    fn tested(
        &self,
        points: impl Iterator<Item = Point>,
        results: &Results,
        equivalent: &EquivalentMutants,
    ) -> Vec<TestedMutant> {
        let tested = points.filter_map(|point| {
            let (outcome, equivalent_reason) =
                (results.last(&self.point_key(&point))?.clone(), equivalent.reason_of(&point.name));
            Some(TestedMutant { point, outcome, equivalent_reason })
        });
        tested.collect()
    }

    fn generic_folder(&self) -> Result<PathBuf, MutationError> {
        let folder = self.workspace.join("target").join("mutants").join("generic");
        std::fs::create_dir_all(&folder).map_err(|error| MutationError::io(&folder, error))?;
        Ok(folder)
    }

    /// All mutants in the order of the sample, except for those that are known not to compile.
    fn sample(
        &self,
        sources: &mut BTreeMap<String, String>,
        results: &Results,
    ) -> Result<Vec<Point>, MutationError> {
        let mut sample = points::shuffle(points::list(&self.workspace, sources)?, self.base);
        sample.retain(|point| {
            results.last(&self.point_key(point)).is_none_or(|outcome| kind(outcome) != Some(UNVIABLE))
        });
        Ok(sample)
    }

    /// Adds the first mutants of the sample that compile to a tree, and builds the core's tests there.
    fn plant(&self, count: usize, print: &mut dyn FnMut(&str)) -> Result<(Planted, Suite), MutationError> {
        let folder = self.generic_folder()?;
        let mut results = Results::read(folder.join("results.tsv"))?;
        let path = self.workspace.join("core/src/lib.rs");
        let lib = std::fs::read_to_string(&path).map_err(|error| MutationError::io(&path, error))?;
        let mut sources = BTreeMap::new();
        let mut sample = self.sample(&mut sources, &results)?;
        loop {
            let points = sample[..count.min(sample.len())].to_vec();
            let schemata = Schemata::new(&sources, &lib, &points);
            let tree = Tree::refresh_with(&self.workspace, &folder, Ring::Core, &schemata.texts)?;
            let mut planted = Planted { tree, points, results };
            let errors = match Suite::build(&planted.tree, folder.join("output.txt"))? {
                Ok(suite) => return Ok((planted, suite)),
                Err(errors) => errors,
            };
            let mut not_compiling = BTreeSet::new();
            for error in &errors {
                let numbers = schemata.mutants_at(&error.file, error.line);
                if numbers.is_empty() {
                    return Err(build_error(error));
                }
                for at in numbers.iter().map(|number| number - 1) {
                    let failed_check = Some((UNVIABLE.to_owned(), error.what.clone()));
                    let outcome = outcome(&planted.tree, 0, Duration::ZERO, failed_check);
                    planted.results.record(self.point_key(&planted.points[at]), outcome)?;
                    not_compiling.insert(planted.points[at].name.clone());
                }
            }
            print(&format!("{} mutants do not compile and are replaced by others", not_compiling.len()));
            sample.retain(|point| !not_compiling.contains(&point.name));
            results = planted.results;
        }
    }

    fn point_key(&self, point: &Point) -> Key {
        Key::new(&point.name, &point.change, self.base)
    }
}

impl Planted {
    /// Tests the mutants that have no result yet.
    fn test_all(
        &mut self,
        run: &MutationRun,
        suite: &Suite,
        selected: &[usize],
        print: &mut dyn FnMut(&str),
    ) -> Result<(), MutationError> {
        let mut clean = None;
        for &at in selected {
            let key = run.point_key(&self.points[at]);
            let outcome = match self.results.reusable(&key, 0, self.tree.digest) {
                Some(reusable_result) => reusable_result.clone(),
                None => {
                    if clean.is_none() {
                        clean = Some(self.check_clean(run, suite, print)?);
                    }
                    let outcome = self.test(suite, at, clean.as_deref().unwrap_or(&[]))?;
                    self.results.record(key, outcome.clone())?;
                    outcome
                }
            };
            print(&report::describe(&self.points[at], &outcome));
        }
        Ok(())
    }

    /// Checks that all tests pass twice without a mutant. The times of these runs determine the timeouts of the others.
    fn check_clean(
        &mut self,
        run: &MutationRun,
        suite: &Suite,
        print: &mut dyn FnMut(&str),
    ) -> Result<Vec<Duration>, MutationError> {
        let mut clean = Vec::new();
        for stage in &STAGES {
            let key = Key::new(&stage.key(), "", run.base);
            if let Some(reusable_result) = self.results.reusable(&key, 0, self.tree.digest) {
                clean.push(Duration::from_secs_f64(reusable_result.seconds));
                continue;
            }
            let mut longest = Duration::ZERO;
            for _ in 0..2 {
                let (failed_check, cpu_time) = suite.run(stage, 0, None)?;
                if let Some(test) = failed_check {
                    return Err(MutationError::Control { check: stage.key(), message: test });
                }
                longest = longest.max(cpu_time);
            }
            print(&format!("{}  s={:.1}", stage.key(), longest.as_secs_f64()));
            self.results.record(key, outcome(&self.tree, 0, longest, None))?;
            clean.push(longest);
        }
        Ok(clean)
    }

    /// Runs the stages with one active mutant until a stage fails.
    fn test(&self, suite: &Suite, at: usize, clean: &[Duration]) -> Result<MutantResult, MutationError> {
        let mut cpu_time = Duration::ZERO;
        for (stage, clean) in STAGES.iter().zip(clean).filter(|(stage, _)| stage.is_for(&self.points[at])) {
            let (failed_check, stage_cpu_time) = suite.run(stage, at + 1, Some(*clean))?;
            cpu_time += stage_cpu_time;
            if let Some(test) = failed_check {
                return Ok(outcome(&self.tree, 0, cpu_time, Some((stage.name.to_owned(), test))));
            }
        }
        Ok(outcome(&self.tree, 0, cpu_time, None))
    }
}

fn build_error(error: &CompileError) -> MutationError {
    MutationError::Build { output: format!("{}:{}: {}", error.file, error.line, error.what) }
}

fn kind(outcome: &MutantResult) -> Option<&str> {
    outcome.killed.as_ref().map(|(kind, _)| kind.as_str())
}
