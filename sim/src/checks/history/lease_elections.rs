//! With lease checkpoints, a lease that nobody renews does not outlive its time through several elections: each leader
//! records the remaining time, and the next one continues from there.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::LeaseId;
use holdfast_core::request::Request;

use super::AppliedLog;
use super::lease::led_since;
use crate::checks::Violation;
use crate::history::{History, LogEntry};
use crate::oracle::model::ModelCommand;
use crate::plan::SECOND;

/// Longest time from the moment at which a checkpoint is due until its entry, without faults.
const RECORDING_NS: u64 = 3 * SECOND;

/// A remaining time in the log.
struct Recorded<'a> {
    entry: &'a LogEntry,
    left_s: i64,
}

/// The remaining times of each lease that nobody has tried to renew, by its id and the position of its grant.
type Records<'a> = BTreeMap<(LeaseId, usize), Vec<Recorded<'a>>>;

pub(super) fn check(history: &History, applied_log: &AppliedLog) -> Result<(), Violation> {
    // A late copy of a renewal may take effect at any time, even on a later lease with the same id.
    let renewed: BTreeSet<LeaseId> = history
        .ops
        .iter()
        .filter_map(|op| if let Request::LeaseKeepAlive { id } = op.request { Some(id) } else { None })
        .collect();
    let mut records = Records::new();
    for (i, entry) in history.log.iter().enumerate() {
        let ModelCommand::Checkpoint { term, items } = &entry.command else { continue };
        if *term != entry.term || applied_log.repeats[i] {
            continue;
        }
        for item in items.iter().filter(|item| !renewed.contains(&item.id)) {
            records
                .entry((item.id, item.granted.0 as usize))
                .or_default()
                .push(Recorded { entry, left_s: item.left_s });
        }
    }
    check_not_growing(history, &records)?;
    check_recorded(history, applied_log, &renewed, &records)
}

/// A new leader adds only an election timeout to the remaining time that it finds.
fn check_not_growing(history: &History, records: &Records<'_>) -> Result<(), Violation> {
    let added_s = (history.bounds.election_ns + history.bounds.backlog_ns).div_ceil(SECOND) as i64;
    for ((id, _), records) in records {
        for [before, after] in records.array_windows() {
            let is_same_leader = before.entry.term == after.entry.term;
            if after.left_s > before.left_s + if is_same_leader { 0 } else { added_s } {
                let what = format!(
                    "lease {id} had {} s left in term {}, and has {} s in term {} without a renewal",
                    before.left_s, before.entry.term, after.left_s, after.entry.term
                );
                return Err(Violation {
                    check: "lease_checkpoint",
                    rule: "recorded-ttl-never-grows",
                    what,
                    at: after.entry.seen,
                });
            }
        }
    }
    Ok(())
}

/// Without faults, a leader records the remaining time of a lease that lasts for two intervals.
fn check_recorded(
    history: &History,
    applied_log: &AppliedLog,
    renewed: &BTreeSet<LeaseId>,
    records: &Records<'_>,
) -> Result<(), Violation> {
    let bounds = &history.bounds;
    let Some(interval_ns) = bounds.lease_checkpoint_ns else { return Ok(()) };
    // Nothing is recorded while the lease has its whole TTL, in whole seconds.
    let due_ns = (2 * interval_ns + SECOND + bounds.election_ns) as f64 / (1.0 - bounds.drift);
    let due_ns = due_ns as u64 + RECORDING_NS + 2 * bounds.backlog_ns;
    let elections = history.leaderships.iter().map(|leadership| led_since(history, leadership).at_ns);
    // A leader records nothing while it transfers its leadership.
    let transfers =
        history.ops.iter().filter(|op| matches!(op.request, Request::MoveLeader { .. } | Request::HandOver));
    let transfers = transfers.map(|op| op.call.at_ns + 2 * bounds.election_ns);
    let interruptions: Vec<u64> = elections.chain(transfers).collect();
    for (id, from, until, _) in applied_log.model.ended_leases().filter(|(id, ..)| !renewed.contains(id)) {
        let grant = &history.log[from - 1];
        let ended = history.log[until - 1].seen;
        let earlier =
            interruptions.iter().copied().filter(|at_ns| *at_ns < ended.at_ns + 2 * bounds.election_ns);
        let since_ns =
            earlier.fold(history.settled_ns().max(grant.led_ns.unwrap_or(grant.seen.at_ns)), u64::max);
        let last = records.get(&(id, from)).and_then(|records| records.last());
        if ended.at_ns > since_ns + due_ns && last.is_none_or(|last| last.entry.seen.at_ns < since_ns) {
            let seconds = (ended.at_ns - since_ns) as f64 / SECOND as f64;
            let what = format!(
                "the leader has not recorded the remaining time of lease {id} for {seconds:.1} s; an \
                 interval of {interval_ns} ns allows {due_ns} ns"
            );
            return Err(Violation { check: "lease_checkpoint", rule: "ttl-is-recorded", what, at: ended });
        }
    }
    Ok(())
}
