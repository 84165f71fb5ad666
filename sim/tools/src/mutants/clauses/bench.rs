//! Tests whether the checks' tests detect a forced condition: with examples, recorded histories, and runs with planted
//! faults.
//!
//! This runs in the copy of the tree in which conditions can be forced, in one process for all of them. Each condition
//! is forced to both values. The tests detect this if a wrong history passes with one of the values, or is refused by
//! another check, or if correct histories are refused with both. If they are refused with only one value, that value
//! makes the check stricter, which proves nothing about the condition.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::corrupt::{Checker, Corpus, legal_reason};
use crate::examples::Example;
use holdfast_sim::check::Violation;
use holdfast_sim::clause::{self, ClauseValues};
use holdfast_sim::history::History;
use holdfast_sim::plan::{Plan, PlantedFault, Profile};
use holdfast_sim::rng::derive;
use holdfast_sim::run::run_plan;
use holdfast_sim::world::examples::WorldExample;

/// Corrupted histories of each kind.
const CASES_MAX: usize = 6;
/// Corrupted histories whose check evaluated at least this many other conditions later are only sampled.
const RECENT: usize = 25;
const SAMPLE: usize = 25;
/// Runs without a planted fault, and runs of each planted fault.
const CORRECT_RUNS: u64 = 24;
const FAULTY_RUNS: u64 = 12;
/// A condition that takes longer has sent a check into an endless loop.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The result for a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Detected by this example, kind of corruption, or planted fault.
    Noticed(String),
    Missed,
    /// No test evaluates the condition.
    Unreached,
}

/// A history or a run, and the conditions that its checks evaluate while none is forced.
struct Trial<T> {
    of: T,
    values: ClauseValues,
}

/// Correct histories or runs, and wrong ones that a check detects.
struct Tests<T> {
    correct: Vec<Trial<T>>,
    wrong: Vec<Trial<T>>,
}

/// A recorded history, corrupted or not.
struct Recording {
    history: usize,
    /// Index into `Corpus::cases`. `None`: the history is correct.
    case: Option<usize>,
    checker: Checker,
}

/// A simulated run, and the check that detects its planted fault.
struct Run {
    plan: Plan,
    detected_by: Option<&'static str>,
}

/// Everything that may detect a forced condition. The cheap tests come first, and the others are prepared when they are
/// needed.
pub struct TestSet {
    examples: Tests<Example>,
    observations: OnceCell<Tests<WorldExample>>,
    recordings: OnceCell<(Corpus, Tests<Recording>)>,
    runs: OnceCell<Tests<Run>>,
}

/// Tests the conditions from number `from` on, and reports each to `report`. If one causes an endless loop, the process
/// reports it and exits.
pub fn test_all(from: usize, count: usize, report: impl Fn(usize, &Finding)) {
    let test_set = TestSet::new();
    // Panics of checks count as refusals, and need no message.
    std::panic::set_hook(Box::new(|_| {}));
    let current = Arc::new(AtomicUsize::new(from));
    let watched = Arc::clone(&current);
    std::thread::spawn(move || watch(&watched));
    for number in from..count {
        current.store(number, Ordering::Relaxed);
        report(number, &test_set.test_clause(number));
    }
}

/// Ends the process if one condition takes too long.
fn watch(current: &AtomicUsize) {
    loop {
        let before = current.load(Ordering::Relaxed);
        std::thread::sleep(TIMEOUT);
        if current.load(Ordering::Relaxed) == before {
            println!("{before}\tnoticed\tendless loop");
            std::process::exit(3);
        }
    }
}

impl<T> Tests<T> {
    fn new(trials: impl Iterator<Item = Trial<T>>, is_correct: impl Fn(&T) -> bool) -> Tests<T> {
        let (correct, wrong) = trials.partition(|trial| is_correct(&trial.of));
        Tests { correct, wrong }
    }

    /// What detects a forced condition. `is_detected`: whether a test fails while the condition is forced. `None`: the
    /// tests do not evaluate it.
    fn test(
        &self,
        clause: usize,
        name: impl Fn(&T) -> String,
        fails: impl Fn(&T) -> bool,
    ) -> Option<Finding> {
        let fails_with = |trial: &Trial<T>, value: bool| {
            clause::force(Some((clause, value)));
            let fails = trial.values.differs(clause, value) && fails(&trial.of);
            clause::force(None);
            fails
        };
        for value in [false, true] {
            let found = nearest(&self.wrong, clause, value).find(|trial| fails_with(trial, value));
            if let Some(trial) = found {
                return Some(Finding::Noticed(name(&trial.of)));
            }
        }
        let refuses = |value: bool| self.correct.iter().any(|trial| fails_with(trial, value));
        if refuses(false) && refuses(true) {
            return Some(Finding::Noticed("correct histories".to_owned()));
        }
        let is_reached = |trial: &Trial<T>| [false, true].map(|value| trial.values.differs(clause, value));
        let mut trials = self.correct.iter().chain(&self.wrong);
        trials.any(|trial| is_reached(trial) != [false; 2]).then_some(Finding::Missed)
    }
}

/// The tests whose result a forced condition can change, those first that evaluate few others after it. The rest is
/// only sampled.
fn nearest<T>(trials: &[Trial<T>], clause: usize, value: bool) -> impl Iterator<Item = &Trial<T>> {
    let affected = trials.iter().filter(|trial| trial.values.differs(clause, value));
    let mut affected: Vec<(usize, &Trial<T>)> =
        affected.map(|trial| (trial.values.evaluated_after(clause), trial)).collect();
    affected.sort_by_key(|(evaluated_after, _)| *evaluated_after);
    let recent = affected.partition_point(|(evaluated_after, _)| *evaluated_after < RECENT);
    let every = 1 + (affected.len() - recent) / SAMPLE;
    let is_tried = move |n: &usize| *n < recent || (*n - recent).is_multiple_of(every);
    affected.into_iter().enumerate().filter(move |(n, _)| is_tried(n)).map(|(_, (_, trial))| trial)
}

impl TestSet {
    fn new() -> TestSet {
        let mut wrong = Vec::new();
        let examples = Example::all().into_iter().map(|example| {
            let (verdict, values) = observe(|| example.check());
            if verdict != example.refused_by {
                wrong.push((example.name, verdict));
            }
            Trial { of: example, values }
        });
        let examples = Tests::new(examples, |example| example.refused_by.is_none());
        assert!(wrong.is_empty(), "examples get a wrong verdict: {wrong:#?}");
        let (observations, recordings, runs) = Default::default();
        TestSet { examples, observations, recordings, runs }
    }

    fn test_clause(&self, clause: usize) -> Finding {
        let by_examples =
            self.examples.test(clause, |example| example.name.to_owned(), |e| e.check() != e.refused_by);
        if let Some(finding @ Finding::Noticed(_)) = by_examples {
            return finding;
        }
        let observations = self.observations.get_or_init(observations);
        let by_observations =
            observations.test(clause, |example| example.name.to_owned(), |e| e.check() != e.refused_by);
        if let Some(finding @ Finding::Noticed(_)) = by_observations {
            return finding;
        }
        let (corpus, recordings) = self.recordings.get_or_init(record);
        let name = |recording: &Recording| {
            recording.case.map_or(String::new(), |case| corpus.cases[case].row.clone())
        };
        let fails = |recording: &Recording| refuses(corpus, recording) != Some(recording.case.is_some());
        let by_recordings = recordings.test(clause, name, fails);
        if by_examples.is_some() || by_recordings.is_some() {
            // Runs evaluate the checks of histories too, but recorded histories are far faster.
            return by_recordings.unwrap_or(Finding::Missed);
        }
        let runs = self.runs.get_or_init(simulate);
        let name =
            |run: &Run| run.plan.planted.map_or(String::new(), |fault| format!("planted {}", fault.name()));
        runs.test(clause, name, |run| failed_check(&run.plan) != run.detected_by)
            .unwrap_or(Finding::Unreached)
    }
}

/// Runs a check, and records the values of its conditions.
fn observe<T>(check: impl FnOnce() -> T) -> (T, ClauseValues) {
    clause::take_values();
    (check(), clause::take_values())
}

fn observations() -> Tests<WorldExample> {
    let examples = WorldExample::all().into_iter().map(|example| {
        let (verdict, values) = observe(|| example.check());
        assert_eq!(verdict, example.refused_by, "{}", example.name);
        Trial { of: example, values }
    });
    Tests::new(examples, |example| example.refused_by.is_none())
}

fn refuses(corpus: &Corpus, recording: &Recording) -> Option<bool> {
    let corrupted = recording.case.map(|case| corpus.corrupted(&corpus.cases[case]));
    let recorded: &History = &corpus.recorded[recording.history].history;
    recording.checker.refuses(corrupted.as_ref().unwrap_or(recorded))
}

fn record() -> (Corpus, Tests<Recording>) {
    let corpus = Corpus::record(CASES_MAX);
    let correct = (0..corpus.recorded.len()).map(|history| (history, None));
    let corrupted = corpus.cases.iter().enumerate().map(|(case, of)| (of.history, Some(case)));
    let mut trials = Vec::new();
    for (history, case) in correct.chain(corrupted) {
        for checker in corpus.checkers(history) {
            // A corruption that may be legal need not be refused, so no test depends on it.
            let is_legal = |case: usize| legal_reason(checker, &corpus.cases[case].row).is_some();
            if case.is_some_and(is_legal) {
                continue;
            }
            let recording = Recording { history, case, checker };
            let (is_refused, values) = observe(|| refuses(&corpus, &recording));
            // A history without a result proves nothing.
            let Some(is_refused) = is_refused else { continue };
            assert_eq!(is_refused, case.is_some(), "history {history}, case {case:?}");
            trials.push(Trial { of: recording, values });
        }
    }
    let tests = Tests::new(trials.into_iter(), |recording| recording.case.is_none());
    (corpus, tests)
}

fn failed_check(plan: &Plan) -> Option<&'static str> {
    run_plan(plan.clone(), false)
        .0
        .err()
        .map(|failure| failure.violation)
        .map(|Violation { check, .. }| check)
}

fn run(plan: Plan) -> Trial<Run> {
    let (detected_by, values) = observe(|| failed_check(&plan));
    Trial { of: Run { plan, detected_by }, values }
}

fn simulate() -> Tests<Run> {
    let correct = (0..CORRECT_RUNS).map(|n| {
        let mut plan = Plan::draw(derive(43, n), Profile::ALL[n as usize % (Profile::ALL.len() - 1)]);
        plan.clients.ops_max = 200;
        run(plan)
    });
    let faulty = PlantedFault::ALL.into_iter().flat_map(faulty_runs);
    Tests::new(correct.chain(faulty), |run| run.plan.planted.is_none())
}

/// Runs in which a planted fault is detected.
fn faulty_runs(planted: PlantedFault) -> impl Iterator<Item = Trial<Run>> {
    let size = if planted.needs_peers() { 3 } else { 1 };
    let plans = (0..FAULTY_RUNS).map(move |n| {
        let mut plan = Plan::draw_sized(derive(99, n), planted.best_profile(), size);
        plan.planted = Some(planted);
        plan
    });
    plans.map(run).filter(|trial| trial.of.detected_by.is_some()).take(2)
}
