//! The black-box checker: whether one order of all requests explains what clients saw, without the log.
//!
//! It works in three steps. `constraints` and `watch` read the history: the response to a write contains its revision,
//! so most of the order is known, and the times at which revisions were seen limit the rest. `search` then builds the
//! order from the first revision on. A call that changes nothing is placed as soon as it fits, which loses no solution.
//! If the maker of a revision is known, there is no choice. The rest is searched with memory of failed states, as
//! described by Wing and Gong, and by Lowe: revisions of writes without a response and of expired leases, and grants,
//! revokes and compactions that share a revision. When a revision is made, all watches that cover it and all local
//! reads at it must agree with it. The tests compare it with a slow search that has none of these ideas.

pub mod brief;
pub mod constraints;
pub mod export;
mod facts;
mod furthest;
pub mod history;
pub mod response;
mod search;
mod steps;
pub mod watch;

use std::fmt;

use constraints::Constraints;
use history::ClientHistory;
pub use search::Explanation;

/// A contradiction, and the calls that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// Name of the check that found it.
    pub check: &'static str,
    pub what: String,
    /// Indices into `ClientHistory::calls`.
    pub calls: Vec<usize>,
}

impl Conflict {
    fn of(check: &'static str, what: String, calls: impl Into<Vec<usize>>) -> Conflict {
        Conflict { check, what, calls: calls.into() }
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} (calls {:?})", self.check, self.what, self.calls)
    }
}

/// The result for a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// An order explains the history.
    Ok,
    /// No order explains it.
    Violation(Conflict),
    /// The search reached its limit.
    Undecided { why: String },
}

/// The names of the checks of this module, as in `Conflict::check`.
pub const CHECKS: [&str; 11] = [
    "blackbox_form",
    "blackbox_hash",
    "blackbox_lease",
    "blackbox_local",
    "blackbox_unexplained_revision",
    "blackbox_read",
    "blackbox_real_time",
    "blackbox_twice",
    "blackbox_watch",
    "blackbox_watch_order",
    "blackbox_write",
];

/// Checks a history.
pub fn check(history: &ClientHistory) -> Judgement {
    explain(history).0
}

/// Checks a history, and returns the order that was found.
pub fn explain(history: &ClientHistory) -> (Judgement, Option<Explanation>) {
    match Constraints::of(history) {
        Ok(constraints) => search::search(&constraints),
        Err(conflict) => (Judgement::Violation(conflict), None),
    }
}
