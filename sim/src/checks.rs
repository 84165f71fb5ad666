//! The checks of ring 1, by what they look at.
//!
//! | module | looks at | when | example |
//! | --- | --- | --- | --- |
//! | `process` | the inputs, effects and clock of one process | in each turn | a lost write is forwarded again |
//! | `cluster` | the logs and states of all members | in each step | a term has at most one leader |
//! | `history` | the requests, the responses and the log | after the run | a read is not stale |
//!
//! Rings 2 and 3 cannot see the log, so `crate::blackbox` searches for an order that explains their responses.

#[cfg(not(madsim))]
pub mod cluster;
pub mod history;
#[cfg(not(madsim))]
mod process;

use crate::history::Moment;

/// The names of all checks of ring 1.
pub const NAMES: [&str; 56] = [
    "append",
    "assert",
    "auto_compaction",
    "busy",
    "calm_election",
    "calm_expiry",
    "calm_service",
    "codec",
    "comparison",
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
    "retry",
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
    pub what: String,
    pub at: Moment,
}
