//! Changes one thing in recorded histories of correct runs. The checks must refuse the result.
//!
//! Every field of every kind of response is changed in turn (`fields`). Responses, deliveries and log entries are
//! removed, repeated, moved and exchanged (`changes`). Each such change is a row. `Corpus` has a few cases of each row,
//! spread over all histories.

mod changes;
mod fields;
mod legal;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;

use changes::Change;
use holdfast_sim::blackbox::history::ClientHistory;
use holdfast_sim::blackbox::{self, Verdict};
use holdfast_sim::check;
use holdfast_sim::history::History;
use holdfast_sim::plan::{AuthPlan, Plan, Profile, SECOND};
use holdfast_sim::rng::derive;
use holdfast_sim::world::World;
pub use legal::legal_reason;

/// Requests in a history. With so few, thousands of histories are checked in seconds.
const OPS_MAX: u64 = 160;

/// A set of checks that a corrupted history is passed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Checker {
    /// The checks that follow the committed log (`check`).
    Log,
    /// The check of what clients saw (`blackbox`).
    Clients,
}

impl Checker {
    pub fn name(self) -> &'static str {
        match self {
            Checker::Log => "log",
            Checker::Clients => "clients",
        }
    }

    /// Whether it refuses the history. A panic counts too, since it also fails a run. `None`: the search for an order
    /// has reached its limit.
    pub fn refuses(self, history: &History) -> Option<bool> {
        let run_check = || match self {
            Checker::Log => Some(check::check(history).is_err()),
            Checker::Clients => match blackbox::check(&ClientHistory::from(history)) {
                Verdict::Ok(_) => Some(false),
                Verdict::Violation(_) => Some(true),
                Verdict::Undecided { .. } => None,
            },
        };
        std::panic::catch_unwind(AssertUnwindSafe(run_check)).unwrap_or(Some(true))
    }
}

/// A recorded history of a correct run.
#[derive(Clone, Debug)]
pub struct Recorded {
    pub name: &'static str,
    pub history: History,
    /// Whether clients see enough of the run for the black-box checker.
    pub suits_blackbox: bool,
}

/// A corrupted history. Some corruptions are legal.
#[derive(Clone, Debug)]
pub struct Case {
    pub row: String,
    /// Index into `Corpus::recorded`.
    pub history: usize,
    change: Change,
}

/// Recorded histories, and the changes to make in them.
#[derive(Clone, Debug, Default)]
pub struct Corpus {
    pub recorded: Vec<Recorded>,
    /// Sorted by row.
    pub cases: Vec<Case>,
}

impl Corpus {
    /// Records runs, and selects at most `cases_max` cases of each row.
    pub fn record(cases_max: usize) -> Corpus {
        let mut corpus = Corpus { recorded: record(), cases: Vec::new() };
        let mut rows: BTreeMap<String, Vec<(usize, Change)>> = BTreeMap::new();
        for (n, recorded) in corpus.recorded.iter().enumerate() {
            for (row, change) in changes::find_all(&recorded.history) {
                rows.entry(row).or_default().push((n, change));
            }
        }
        for (row, changes) in rows {
            let count = changes.len().min(cases_max);
            let chosen = (0..count).map(|n| changes[n * changes.len() / count].clone());
            let cases = chosen.map(|(history, change)| Case { row: row.clone(), history, change });
            corpus.cases.extend(cases);
        }
        corpus
    }

    /// The checks that can be applied to a recorded history.
    pub fn checkers(&self, recorded: usize) -> Vec<Checker> {
        match self.recorded[recorded].suits_blackbox {
            true => vec![Checker::Log, Checker::Clients],
            false => vec![Checker::Log],
        }
    }

    /// The corrupted history of a case.
    pub fn corrupted(&self, case: &Case) -> History {
        let mut history = self.recorded[case.history].history.clone();
        case.change.apply(&mut history);
        history
    }
}

fn record() -> Vec<Recorded> {
    let mut recorded = Vec::new();
    let mut add = |name: &'static str, profile: Profile, runs: u64, adapt: fn(&mut Plan)| {
        for n in 0..runs {
            let mut plan = Plan::draw(derive(41, n), profile);
            (plan.clients.ops_max, plan.auth, plan.settings.auto_compaction) = (OPS_MAX, None, None);
            adapt(&mut plan);
            // If members crash, the black-box checker sometimes reaches its limit without a result.
            let suits_blackbox = plan.profile == Profile::NoFaults && plan.auth.is_none();
            let outcome = World::new(plan, false).run();
            assert_eq!(outcome.failed, None, "{name} {n}: the recorded run must not fail");
            recorded.push(Recorded { name, history: outcome.history, suits_blackbox });
        }
    };
    add("no-faults", Profile::NoFaults, 16, |plan| plan.streams.count = 3);
    add("standard", Profile::Standard, 8, |plan| plan.streams.count = 2);
    add("leases", Profile::LeaseClocks, 8, |plan| plan.settings.lease_checkpoint_ns = Some(SECOND));
    add("users", Profile::NoFaults, 12, |plan| {
        (plan.auth, plan.streams.count) = (Some(AuthPlan { share: 0.2 }), 2);
    });
    add("members", Profile::Membership, 12, |_| {});
    add("quota", Profile::FullDisk, 4, |_| {});
    add("compactions", Profile::Standard, 4, |plan| {
        let every_ns = SECOND;
        plan.settings.auto_compaction =
            Some(holdfast_core::node::AutoCompaction::Revision { retention: 20, every_ns });
    });
    recorded
}
