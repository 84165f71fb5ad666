//! Finds the log entry of each write of a client, and checks that the log has no entry which no client requested.

use holdfast_core::base::LeaseId;
use holdfast_core::request::{AuthRequest, CompactRequest, LeaseGrantRequest, Request};
use holdfast_core::status::Status;
use holdfast_scenarios::is_unknown;

use super::entry_matcher::{EntryMatcher, free_position};
use super::{AppliedLog, Checked, auth};
use crate::checks::Violation;
use crate::history::{History, LogEntry, Op};
use crate::oracle::model::{ModelCommand, is_read_only};
use crate::oracle::refuse::static_refusal;

/// Log position after the entry of each request. `None` for reads, refusals and requests that were lost.
pub type LogPositions = Vec<Option<usize>>;

/// Requests with their entries.
pub struct Matched {
    pub positions: LogPositions,
    /// Entries (from 0) that expire a lease and take effect.
    pub expiries: Vec<usize>,
}

/// Matches requests with entries, separately for each run of a member. An acknowledged write must be in the log, with
/// the response that the model predicts there. An entry must belong to a request. A refused request must not be in the
/// log.
pub fn find(
    history: &History,
    applied_log: &AppliedLog,
    checked: &mut Checked,
) -> Result<Matched, Violation> {
    let mut positions: LogPositions = vec![None; history.ops.len()];
    let mut owned = vec![false; history.log.len()];
    for (own_entries, ops) in entries_by_run(history, applied_log).iter().zip(ops_by_run(history)) {
        match_acknowledged(history, applied_log, &ops, own_entries, &mut owned, &mut positions)?;
        match_unanswered(history, applied_log, &ops, own_entries, &mut owned, &mut positions);
    }
    let expiries = check_owners(history, applied_log, &owned)?;
    count(history, &positions, checked);
    Ok(Matched { positions, expiries })
}

/// The entries that each run of a member proposed, in the order of their proposal. Those of a follower reach the log
/// through the leader.
fn entries_by_run(history: &History, applied_log: &AppliedLog) -> Vec<Vec<usize>> {
    let mut runs = vec![Vec::new(); history.runs.len()];
    for (i, entry) in history.log.iter().enumerate() {
        if !applied_log.repeats[i] {
            runs[entry.run].push(i);
        }
    }
    for own_entries in &mut runs {
        own_entries.sort_by_key(|i| history.log[*i].id.map(|id| id.counter));
    }
    runs
}

fn ops_by_run(history: &History) -> Vec<Vec<usize>> {
    let mut runs = vec![Vec::new(); history.runs.len()];
    for (o, op) in history.ops.iter().enumerate() {
        runs[op.run].push(o);
    }
    runs
}

/// The requests to one run of a member whose results the log determines, in the order of their entries. A request that
/// waits for a password hash, or for the entry of its token, is proposed later than it arrives, so with such requests
/// the order is that of the responses.
fn in_order(history: &History, ops: &[usize], is_mixed: bool) -> Vec<usize> {
    let has_known_result = |o: &usize| has_result_from_log(&history.ops[*o], history.bounds.txn_ops_max);
    let mut ops: Vec<usize> = ops.iter().copied().filter(has_known_result).collect();
    ops.sort_by_key(|o| {
        let op = &history.ops[*o];
        // A refused grant whose id the proposer chose fits any refused grant, so grants that name an id come first.
        if is_mixed {
            (has_generated_lease_id(op), op.response.as_ref().map(|response| response.at))
        } else {
            (false, op.arrived)
        }
    });
    ops
}

fn match_acknowledged(
    history: &History,
    applied_log: &AppliedLog,
    ops: &[usize],
    own_entries: &[usize],
    owned: &mut [bool],
    positions: &mut LogPositions,
) -> Result<(), Violation> {
    let is_mixed = history.ops.iter().any(auth::may_be_proposed_late);
    let matcher = EntryMatcher { history, applied_log, own_entries };
    let mut owners = vec![None; own_entries.len()];
    let mut from = 0;
    for o in in_order(history, ops, is_mixed) {
        let entry_index = if is_mixed { matcher.any(o, &mut owners) } else { matcher.first(o, from) };
        let Some(position) = entry_index else {
            if auth::is_refused_early(&history.ops[o]) {
                continue;
            }
            return Err(matcher.not_found(o, from, &owners));
        };
        owners[position] = Some(o);
        from = if is_mixed { 0 } else { position + 1 };
    }
    for (i, o) in own_entries.iter().zip(owners) {
        owned[*i] = o.is_some();
        if let Some(o) = o {
            positions[o] = Some(i + 1);
        }
    }
    Ok(())
}

/// Whether the proposer chooses the id of the lease.
fn has_generated_lease_id(op: &Op) -> bool {
    matches!(&op.request, Request::LeaseGrant(grant) if grant.id == LeaseId(0))
}

/// A request without a definite response may be in the log once, after it arrived.
fn match_unanswered(
    history: &History,
    applied_log: &AppliedLog,
    ops: &[usize],
    own_entries: &[usize],
    owned: &mut [bool],
    positions: &mut LogPositions,
) {
    let mut open: Vec<(usize, &Op)> =
        ops.iter().map(|o| (*o, &history.ops[*o])).filter(|(_, op)| is_open(op)).collect();
    // A grant whose id the proposer chose fits any grant, so grants that name an id come first. Otherwise the order is
    // that of the proposals, so that no request takes the entry of an equal one before it.
    open.sort_by_key(|(_, op)| (has_generated_lease_id(op), op.arrived));
    for (o, op) in &open {
        let is_free = |i: &usize| !owned[*i] && may_own_unanswered(history, applied_log, op, *i);
        if let Some(i) = own_entries.iter().copied().find(is_free) {
            owned[i] = true;
            positions[*o] = Some(i + 1);
        }
    }
    // Of several equal requests, one may have been given the entry of another. Only refused entries need no owner.
    let may_own = |i: usize, k: usize| may_own_unanswered(history, applied_log, open[k].1, i);
    let mut entries: Vec<Option<usize>> = open
        .iter()
        .map(|(o, _)| positions[*o].map(|position| position - 1).filter(|i| !is_refused(applied_log, *i)))
        .collect();
    for i in own_entries.iter().copied().filter(|i| !owned[*i] && !is_refused(applied_log, *i)) {
        if let Some(k) = free_position(i, &mut entries, &mut vec![false; open.len()], &may_own) {
            entries[k] = Some(i);
        }
    }
    for ((o, _), i) in open.iter().zip(entries) {
        let Some(i) = i else { continue };
        owned[i] = true;
        if let Some(before) = positions[*o].replace(i + 1) {
            owned[before - 1] = !is_refused(applied_log, before - 1);
        }
    }
}

fn is_refused(applied_log: &AppliedLog, i: usize) -> bool {
    applied_log.expected[i].as_ref().is_some_and(|expected| expected.result.is_err())
}

/// Whether the entry `i` can be that of a request without a definite response.
fn may_own_unanswered(history: &History, applied_log: &AppliedLog, op: &Op, i: usize) -> bool {
    let Some(arrived) = op.arrived else { return false };
    let entry = &history.log[i];
    // If users changed during a login, it is proposed again. Only its last entry counts.
    let is_refused_login = matches!(entry.command, ModelCommand::Login { .. }) && is_refused(applied_log, i);
    // NOSPACE is a definite refusal: if the request has an entry, that entry changed nothing.
    let has_no_space = op.response.as_ref().is_some_and(|response| response.result == Err(Status::NoSpace));
    let is_full =
        applied_log.expected[i].as_ref().is_some_and(|expected| expected.result == Err(Status::NoSpace));
    (!has_no_space || is_full)
        && !is_refused_login
        && entry.seen.seq >= arrived.seq
        && matches_request(history, applied_log, op, entry)
}

/// Every entry belongs to a request, except for the expiry of leases, which the leader proposes.
fn check_owners(
    history: &History,
    applied_log: &AppliedLog,
    owned: &[bool],
) -> Result<Vec<usize>, Violation> {
    let mut expiries = Vec::new();
    let is_mixed = history.ops.iter().any(auth::may_be_proposed_late);
    for (i, entry) in history.log.iter().enumerate() {
        match &entry.command {
            _ if owned[i] || applied_log.repeats[i] => {}
            ModelCommand::Expire { term, .. } if *term == entry.term => expiries.push(i),
            ModelCommand::Request(Request::AlarmSet { activate: false, .. })
                if history.bounds.frees_space => {}
            // The entry changes nothing, and may have been assigned to another request with the same refusal.
            ModelCommand::Request(_) if is_mixed && is_refused(applied_log, i) => {}
            ModelCommand::Request(request) => {
                let what = format!("entry {} belongs to no request, or to a refused one: {request:?}", i + 1);
                return Err(Violation { check: "write", rule: "entry-has-request", what, at: entry.seen });
            }
            // If users change during a login, its entry is refused and the login is proposed again.
            ModelCommand::Login { .. } if is_refused(applied_log, i) => {}
            ModelCommand::Login { user, .. } => {
                let what = format!("entry {} creates a token for {user} without a login request", i + 1);
                return Err(Violation { check: "write", rule: "token-has-login", what, at: entry.seen });
            }
            ModelCommand::Nothing
            | ModelCommand::NoSpace(_)
            | ModelCommand::AutoCompaction { .. }
            | ModelCommand::Expire { .. }
            | ModelCommand::Checkpoint { .. }
            | ModelCommand::Member(_)
            | ModelCommand::Restore(_)
            | ModelCommand::Publish { .. } => {}
        }
    }
    Ok(expiries)
}

fn count(history: &History, positions: &LogPositions, checked: &mut Checked) {
    for (op, position) in history.ops.iter().zip(positions) {
        match (goes_through_log(&op.request), op.response.is_some(), position.is_some()) {
            (true, true, true) => checked.writes += 1,
            (true, false, true) => checked.unanswered_applied += 1,
            (true, false, false) => checked.unanswered_lost += 1,
            _ => {}
        }
    }
}

/// Whether a request becomes a log entry, unless it is refused as invalid.
pub fn goes_through_log(request: &Request) -> bool {
    match request {
        Request::Put(_)
        | Request::DeleteRange(_)
        | Request::Compact(_)
        | Request::LeaseGrant(_)
        | Request::LeaseRevoke { .. }
        | Request::AlarmSet { .. } => true,
        Request::Txn(txn) => !is_read_only(txn),
        Request::Auth(request) => !auth::is_query(request),
        _ => false,
    }
}

/// Refusals before the proposal that depend on the member's load or disk, not on the state.
pub fn is_overload(status: Status) -> bool {
    matches!(status, Status::TooManyRequests | Status::RequestTooLarge | Status::DiskStalled)
}

/// Whether the response to a write was determined when its entry was applied.
fn has_result_from_log(op: &Op, txn_ops_max: usize) -> bool {
    let Some(response) = &op.response else { return false };
    goes_through_log(&op.request)
        && static_refusal(&op.request, txn_ops_max).is_none()
        && !response.result.as_ref().is_err_and(|status| {
            is_unknown(*status) || is_overload(*status) || *status == Status::NotSupportedForLearner
        })
}

/// Whether a request has no response that states if it took effect.
pub fn is_open(op: &Op) -> bool {
    match &op.response {
        None => true,
        Some(response) => response.result.as_ref().is_err_and(|status| is_unknown(*status)),
    }
}

/// Whether an entry can come from this request. The proposer fills in lease ids and raises TTLs that are too small.
pub(super) fn matches_request(
    history: &History,
    applied_log: &AppliedLog,
    op: &Op,
    entry: &LogEntry,
) -> bool {
    if !auth::may_be_by(&applied_log.model, &op.credentials, entry) {
        return false;
    }
    let logged = match (&op.request, &entry.command) {
        (_, ModelCommand::Request(logged)) => logged,
        (Request::Auth(AuthRequest::Authenticate { name, .. }), ModelCommand::Login { user, .. }) => {
            return name == user;
        }
        _ => return false,
    };
    match (&op.request, logged) {
        // The entry has no password, even if the request had one.
        (
            Request::Auth(AuthRequest::UserAdd { name, no_password: true, .. }),
            Request::Auth(AuthRequest::UserAdd { name: added, no_password: true, .. }),
        ) => name == added,
        (Request::LeaseGrant(request), Request::LeaseGrant(LeaseGrantRequest { id, ttl })) => {
            let is_chosen = request.id == LeaseId(0) && id.0 > 0;
            (is_chosen || request.id == *id) && *ttl == request.ttl.max(history.bounds.ttl_min_s)
        }
        (Request::Compact(request), Request::Compact(CompactRequest { revision, .. })) => {
            request.revision == *revision
        }
        (request, logged) => request == logged,
    }
}
