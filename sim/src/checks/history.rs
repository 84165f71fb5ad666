//! Checks that compare the history of a run with the model, in the order of the log.
//!
//! The log gives the order of the writes. Each write is found in it by its id, and compared with the result that the
//! model predicts at that position. Each read gets the earliest position that real time and its own revision allow.
//! Watches are compared with the events of the log. This needs no search. If all members agree on the log, a history
//! that passes is strictly serializable: the log with the reads inserted is the order that proves it.

pub mod auth;
mod backup;
mod calm;
pub mod hashes;
pub mod lease;
mod lease_elections;
pub mod matching;
pub mod members;
pub mod order;
mod progress;
mod reports;
mod tokens;
pub mod watch;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::MemberId;
use holdfast_core::internal::command::RequestId;

use super::Violation;
use crate::counts;
use crate::history::{History, LogEntry};
use crate::oracle::expect::Expected;
use crate::oracle::model::{Model, ModelCommand};

counts! {
    /// How much was checked, so that a check that never runs is noticed.
    Checked {
        writes,
        reads,
        refusals,
        events,
        progress,
        /// Watches that were due a progress notification after faults stopped.
        silences,
        leases,
        digests,
        /// Requests and watches whose authorization was checked.
        authorizations,
        /// Modest requests that had to be served in time.
        modest,
        /// Responses to membership changes.
        changes,
        /// `unanswered_applied`: requests without a response that are in the log. `unanswered_lost`: those that are
        /// not.
        unanswered_applied,
        unanswered_lost,
    }
}

/// The log as applied by the model.
pub struct AppliedLog {
    pub model: Model,
    /// The response that the proposer of each entry must receive. The entry with index i is at i - 1.
    pub expected: Vec<Option<Expected>>,
    /// Entries without effect, because their request had already been applied.
    pub repeats: Vec<bool>,
}

/// Recognizes requests that were already applied: each takes effect once, and none from an earlier run of a member
/// after one from a later run.
#[derive(Clone, Debug, Default)]
pub struct RepeatFilter {
    ids: BTreeSet<RequestId>,
    newest_epoch: BTreeMap<MemberId, u64>,
}

impl RepeatFilter {
    /// Records the next entry of the log, and returns whether it has no effect.
    pub fn is_repeat(&mut self, entry: &LogEntry) -> bool {
        if matches!(entry.command, ModelCommand::Restore { .. }) {
            *self = RepeatFilter::default();
        }
        let Some(id) = entry.id.filter(|_| !entry.is_from_etcd()) else { return false };
        let newest = self.newest_epoch.entry(id.member).or_insert(id.epoch);
        let is_old = id.epoch < *newest;
        *newest = id.epoch.max(*newest);
        is_old || !self.ids.insert(id)
    }
}

impl AppliedLog {
    pub fn of(history: &History) -> AppliedLog {
        let mut model = Model::default();
        let mut seen = RepeatFilter::default();
        let mut repeats = Vec::with_capacity(history.log.len());
        let mut expected = Vec::with_capacity(history.log.len());
        for entry in &history.log {
            let is_repeat = seen.is_repeat(entry);
            let command = if is_repeat { &ModelCommand::Nothing } else { &entry.command };
            model.follows_etcd = entry.is_from_etcd();
            expected.push(model.apply_by(entry.term, &entry.by, command));
            repeats.push(is_repeat);
        }
        AppliedLog { model, expected, repeats }
    }
}

/// Checks a history. Errors: the first broken guarantee.
pub fn check(history: &History) -> Result<Checked, Violation> {
    let applied_log = AppliedLog::of(history);
    let mut checked = Checked::default();
    check_digests(history, &mut checked)?;
    let mut matched = matching::find(history, &applied_log, &mut checked)?;
    members::find(history, &applied_log, &mut matched.positions, &mut checked)?;
    let floors = order::check(history, &applied_log, &matched.positions, &mut checked)?;
    auth::check(history, &applied_log, &matched.positions, &floors.own, &mut checked)?;
    tokens::check(history, &applied_log, &floors.own)?;
    lease::check(history, &applied_log, &matched, &floors.all, &mut checked)?;
    watch::check(history, &applied_log, &mut checked)?;
    calm::check(history, &applied_log, &matched.expiries, &mut checked)?;
    reports::check(history, &applied_log)?;
    Ok(checked)
}

/// Members that have applied the same log prefix have the same state, in every run.
fn check_digests(history: &History, checked: &mut Checked) -> Result<(), Violation> {
    let mut first = BTreeMap::new();
    for digest in &history.digests {
        let known = first.entry(digest.applied).or_insert(*digest);
        checked.digests += 1;
        if known.hash != digest.hash {
            let what = format!(
                "the state after entry {} has the hash {:016x} in run {}, and {:016x} in run {}",
                digest.applied, known.hash, known.run, digest.hash, digest.run
            );
            return Err(Violation {
                check: "state_hash",
                rule: "same-state-in-history",
                what,
                at: digest.at,
            });
        }
    }
    Ok(())
}
