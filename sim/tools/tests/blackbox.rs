//! Runs the black-box checker, which does not see the log, on histories of correct runs. It must accept them.

use std::io::Write;
use std::sync::Mutex;
use std::time::Instant;

use holdfast_report::Group::Ring1;
use holdfast_sim::blackbox::history::ClientHistory;
use holdfast_sim::blackbox::{Judgement, check};
use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::rng::derive;
use holdfast_sim::threads;
use holdfast_sim::world::World;

/// Seeds of each profile.
const SEEDS: u64 = 12;

/// Results of the histories so far.
#[derive(Default)]
struct Totals {
    ops: usize,
    undecided: Vec<String>,
    spent_ms: Vec<f64>,
}

#[test]
fn histories_of_ring_1_are_accepted_without_their_log() {
    let profiles = Profile::ALL.into_iter().filter(|profile| profile.suits_blackbox());
    let runs = (0..).zip(profiles).flat_map(|(p, profile)| (0..SEEDS).map(move |n| (p, profile, n)));
    // The sample has a seed of nearly every profile, with one member and with three in turn.
    let runs = runs.step_by(Ring1.sample_or_full(SEEDS as usize + 1, 1));
    let totals = Mutex::new(Totals::default());
    threads::map(threads::processor_count(), runs, |(p, profile, n)| check_history(p, profile, n, &totals));
    let Totals { ops, undecided, mut spent_ms } = totals.into_inner().expect("every history was accepted");
    let runs = spent_ms.len() as u64;
    spent_ms.sort_by(f64::total_cmp);
    let median_ms = spent_ms[spent_ms.len() / 2];
    let all_ms = spent_ms.iter().sum::<f64>();
    let line = format!(
        "blackbox: histories={runs} ops={ops} undecided={} median_ms={median_ms:.1} all_ms={all_ms:.0}\n",
        undecided.len()
    );
    std::io::stdout().write_all(line.as_bytes()).expect("standard output is open");
    // About a fifth of the runs with targeted crashes remain undecided, and hardly any others.
    let undecided_max = runs / Ring1.sample_or_full(4, 12);
    assert!(undecided.len() as u64 <= undecided_max, "{} of {runs}: {undecided:#?}", undecided.len());
}

/// Runs a seed, and checks what its clients observed.
fn check_history(p: u64, profile: Profile, n: u64, totals: &Mutex<Totals>) {
    let plan = Plan::draw_for_blackbox(derive(5 + p, n), profile, [1, 3][n as usize % 2]);
    let outcome = World::new(plan, false).run();
    assert_eq!(outcome.failed, None, "{profile:?} {n}");
    let history = ClientHistory::from(&outcome.history);
    let start = Instant::now();
    let verdict = check(&history);
    let spent_ms = start.elapsed().as_secs_f64() * 1e3;
    let undecided = match verdict {
        Judgement::Ok => None,
        Judgement::Violation(conflict) => panic!("{profile:?} {n}: {conflict}"),
        Judgement::Undecided { why } => Some(format!("{profile:?} {n}: {why}")),
    };
    let mut totals = totals.lock().expect("no thread panics while it holds the lock");
    totals.spent_ms.push(spent_ms);
    totals.ops += history.calls.len();
    totals.undecided.extend(undecided);
}
