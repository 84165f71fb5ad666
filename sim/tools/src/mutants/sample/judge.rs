//! Judges all changes of a sample by one seed, with few runs of it.
//!
//! A change runs alone with the first seeds that reach it, which find most bugs. Survivors then run in two groups: the
//! *quiet* ones, which seldom alter a trace, and the *loud* ones. So a seed takes about two runs, however many survive.
//!
//! A loud change can hide the failure of another, or fail only together with it. So each seed takes a random half of
//! the loud ones. A change counts as found only if a seed fails with it alone, and passes without it. The measured
//! share may therefore be too low, but not too high.

use std::collections::BTreeSet;

use holdfast_sim::rng::derive;

use super::progress::Tally;
use crate::mutants::MutationError;

/// A change is loud if it alters more than one in this many of the runs that reach it.
const LOUD_SHARE: u64 = 10;
/// A loud change keeps running alone if at most one in this many seeds reaches it.
const RARE_SHARE: u64 = 50;
/// One in this many seeds also runs without changes, to see whether the quiet ones alter its trace.
const COMPARED_SHARE: u64 = 16;

/// One run of a seed.
#[derive(Clone, Debug)]
pub struct Run {
    pub outcome: Outcome,
    /// The switches that it has asked for.
    pub reached: BTreeSet<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed { trace_hash: String },
    Failed { check: String },
}

impl Outcome {
    pub fn failed(check: &str) -> Outcome {
        Outcome::Failed { check: check.to_owned() }
    }
}

/// What a seed has shown. Changes are identified by the index of their tally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    Reached(usize),
    Compared { at: usize, is_changed: bool },
    Found { at: usize, check: String },
    Unexplained { check: String },
    FailsWithoutChanges { check: String },
}

/// How a change that has not been found is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Company {
    Alone,
    Quiet,
    Loud,
}

impl Company {
    fn of(tally: &Tally, seeds: u64, alone_seeds: u64) -> Company {
        if tally.compared < alone_seeds {
            Company::Alone
        } else if tally.changed * LOUD_SHARE <= tally.compared {
            Company::Quiet
        } else if tally.reached * RARE_SHARE <= seeds {
            Company::Alone
        } else {
            Company::Loud
        }
    }
}

/// Runs the seed with the given switches on.
pub type Runner<'a> = dyn FnMut(&[usize]) -> Result<Run, MutationError> + 'a;

/// Judges the changes by the seed with this number. Each change runs alone with `alone_seeds` before it joins a group.
pub fn judge(
    number: u64,
    tallies: &[Tally],
    alone_seeds: u64,
    run: &mut Runner,
) -> Result<Vec<Finding>, MutationError> {
    let mut run = |changes: &[usize]| run(&Vec::from_iter(changes.iter().map(|at| tallies[*at].switch)));
    let survivors = (0..tallies.len()).filter(|at| tallies[*at].found_by.is_none());
    let is_in = |at: &usize, company| Company::of(&tallies[*at], number, alone_seeds) == company;
    let with_quiet = run(&Vec::from_iter(survivors.clone().filter(|at| is_in(at, Company::Quiet))))?;
    let is_reached = |run: &Run, at: usize| run.reached.contains(&tallies[at].switch);
    let reached = |company| {
        Vec::from_iter(survivors.clone().filter(|at| is_reached(&with_quiet, *at) && is_in(at, company)))
    };
    let quiet = reached(Company::Quiet);
    let mut loud = reached(Company::Loud);
    let mut alone = reached(Company::Alone);
    let mut findings =
        Vec::from_iter([&quiet, &loud, &alone].into_iter().flatten().copied().map(Finding::Reached));

    loud.retain(|at| derive(number, *at as u64).is_multiple_of(2));
    let mut failure = failed_check(&with_quiet);
    if let Some(check) = if loud.is_empty() { None } else { failed_check(&run(&loud)?) } {
        failure = Some(check);
        alone.extend(loud);
    }
    if alone.is_empty() && failure.is_none() && !number.is_multiple_of(COMPARED_SHARE) {
        return Ok(findings);
    }
    let clean = if quiet.is_empty() { with_quiet.clone() } else { run(&[])? };
    if let Some(check) = failed_check(&clean) {
        return Ok(vec![Finding::FailsWithoutChanges { check }]);
    }
    // A quiet change may skip the code of another one.
    for at in survivors.filter(|at| is_reached(&clean, *at) && !is_reached(&with_quiet, *at)) {
        findings.push(Finding::Reached(at));
        alone.push(at);
    }
    if with_quiet.outcome == clean.outcome {
        findings.extend(quiet.into_iter().map(|at| Finding::Compared { at, is_changed: false }));
    } else {
        alone.extend(quiet);
    }
    for at in alone {
        findings.push(match run(&[at])?.outcome {
            Outcome::Failed { check } => {
                failure = None;
                Finding::Found { at, check }
            }
            passed => Finding::Compared { at, is_changed: passed != clean.outcome },
        });
    }
    findings.extend(failure.map(|check| Finding::Unexplained { check }));
    Ok(findings)
}

fn failed_check(run: &Run) -> Option<String> {
    match &run.outcome {
        Outcome::Passed { .. } => None,
        Outcome::Failed { check } => Some(check.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::progress::Progress;
    use super::*;

    const SEEDS: u64 = 1000;

    /// Judges six changes by a made-up simulator, and counts its runs. No seed reaches change 0, the changes 1 and 2
    /// alter no trace, and the others alter all traces. After seed 500, change 1 skips the code of change 2.
    fn judge_all(alone_seeds: u64, fails: &dyn Fn(u64, &[usize]) -> bool) -> (Progress, u64) {
        let tallies = (0..6).map(|switch| Tally { switch, ..Tally::default() }).collect();
        let mut progress = Progress { tallies, ..Progress::default() };
        let mut runs = 0;
        for number in 0..SEEDS {
            let mut run = |on: &[usize]| {
                runs += 1;
                let is_skipped = |switch: &usize| *switch == 2 && number >= 500 && on.contains(&1);
                let reached: BTreeSet<usize> = (1..6).filter(|switch| !is_skipped(switch)).collect();
                let on = &Vec::from_iter(on.iter().copied().filter(|switch| reached.contains(switch)));
                let trace_hash = format!("{:?}", Vec::from_iter(on.iter().filter(|switch| **switch > 2)));
                let outcome =
                    if fails(number, on) { Outcome::failed("read") } else { Outcome::Passed { trace_hash } };
                Ok(Run { outcome, reached })
            };
            let findings = judge(number, &progress.tallies, alone_seeds, &mut run).expect("every run ends");
            progress.add(number, number, findings, &mut |_| {});
        }
        (progress, runs)
    }

    fn found(progress: &Progress) -> Vec<usize> {
        progress.tallies.iter().filter(|tally| tally.found_by.is_some()).map(|tally| tally.switch).collect()
    }

    #[test]
    fn survivors_are_told_apart_with_about_two_runs_for_each_seed() {
        let (progress, runs) = judge_all(10, &|_, _| false);
        let facts = progress.tallies.iter().map(|tally| (tally.reached > 500, tally.changed > 0));
        let expected =
            [(false, false), (true, false), (true, false), (true, true), (true, true), (true, true)];
        assert_eq!(Vec::from_iter(facts), expected);
        assert!(runs < SEEDS * 22 / 10, "{runs} runs");
    }

    #[test]
    fn failure_of_late_seeds_is_traced_to_its_change_in_either_group() {
        let fails =
            |number, on: &[usize]| number == 401 && on.contains(&2) || number > 990 && on.contains(&4);
        let (progress, _) = judge_all(10, &fails);
        assert_eq!((found(&progress), progress.unexplained), (vec![2, 4], 0));
    }

    #[test]
    fn change_that_another_one_skips_is_found_by_a_compared_seed() {
        assert_eq!(found(&judge_all(10, &|number, on| number > 900 && on.contains(&2)).0), [2]);
    }

    #[test]
    fn nothing_is_hidden_if_changes_run_alone_with_all_seeds() {
        let fails = |number, on: &[usize]| number == 701 && on.contains(&2);
        assert_eq!(found(&judge_all(10, &fails).0), [] as [usize; 0]);
        assert_eq!(found(&judge_all(SEEDS, &fails).0), [2]);
    }

    #[test]
    fn failure_that_needs_two_changes_finds_neither() {
        let (progress, _) = judge_all(10, &|number, on| number > 900 && on.contains(&3) && on.contains(&4));
        assert_eq!(found(&progress), [] as [usize; 0]);
        assert!((10..50).contains(&progress.unexplained), "the two meet in about a fourth of the seeds");
    }

    #[test]
    fn seed_that_fails_without_changes_finds_nothing() {
        let (progress, _) = judge_all(10, &|number, _| number == 3 || number == 701);
        assert_eq!((found(&progress), progress.unexplained), (vec![], 0));
    }
}
