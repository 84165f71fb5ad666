//! The checks of ring 1, by what they look at.
//!
//! | module | looks at | when | example |
//! | --- | --- | --- | --- |
//! | `process` | the turns of one process, with its node and plan | in each turn | no request times out early |
//! | `cluster` | the logs and states of all members | in each step | a term has at most one leader |
//! | `history` | the requests, the responses and the log | after the run | a read is not stale |
//!
//! Rings 2 and 3 cannot see the log, so `crate::blackbox` searches for an order that explains their responses.

pub mod cluster;
pub mod history;
mod process;

use std::fmt;

use crate::history::Moment;

/// The names of all checks of ring 1. A check is a family of rules.
pub const NAMES: [&str; 54] = [
    "append",
    "assert",
    "auto_compaction",
    "busy",
    "calm_election",
    "calm_expiry",
    "calm_service",
    "codec",
    "corruption",
    "determinism",
    "downgrade",
    "durability",
    "election",
    "expect",
    "halt",
    "handover",
    "hash_kv",
    "identity",
    "learner",
    "lease_checkpoint",
    "lease_deadline",
    "lease_early",
    "lease_late",
    "lease_remaining",
    "leftover",
    "log_matching",
    "members",
    "memory",
    "no_progress",
    "peer",
    "permission",
    "raft",
    "read",
    "real_time",
    "recovery",
    "refusal",
    "replay",
    "reply",
    "report",
    "script",
    "scrub",
    "send",
    "stalled_leader",
    "state_hash",
    "state_machine",
    "strict",
    "takeover",
    "timeline",
    "timeout",
    "version",
    "watch",
    "wiped",
    "work",
    "write",
];

/// A guarantee that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the check that found it.
    pub check: &'static str,
    /// Name of the rule, which occurs in one place of the sources.
    pub rule: &'static str,
    pub what: String,
    pub at: Moment,
}

/// A broken rule, found by code that does not know its check or the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    pub rule: &'static str,
    pub what: String,
}

impl Broken {
    pub fn into_violation(self, check: &'static str, at: Moment) -> Violation {
        Violation { check, rule: self.rule, what: self.what, at }
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

/// Makes a `Broken` from the name of its rule and the arguments of `format!`.
macro_rules! broken {
    ($rule:literal, $($text:tt)+) => {
        $crate::checks::Broken { rule: $rule, what: format!($($text)+) }
    };
}
use broken;

/// Returns a `Violation` unless the condition holds. The text gives the numbers that were compared, and a caller adds
/// the moment.
macro_rules! require {
    ($check:literal, $rule:literal, $condition:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            let what = format!($($text)+);
            return Err($crate::checks::Violation { check: $check, rule: $rule, what, at: Default::default() });
        }
    };
}
pub(crate) use require;
