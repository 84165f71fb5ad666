//! Finds the log entry of each write of a client, and checks that the log has no entry which no client requested.

use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::request::{AuthRequest, CompactRequest, LeaseGrantRequest, Request};
use holdfast_scenarios::is_unknown;

use super::{AppliedLog, Checked, auth};
use crate::checks::{Broken, Violation, broken};
use crate::describe;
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

/// An acknowledged write must be in the log, with the response that the model predicts there. An entry must contain its
/// request. A refused request must not be in the log. `members` checks the changes of the membership.
pub fn find(
    history: &History,
    applied_log: &AppliedLog,
    checked: &mut Checked,
) -> Result<Matched, Violation> {
    let mut matched = Matched { positions: vec![None; history.ops.len()], expiries: Vec::new() };
    for (i, entry) in history.log.iter().enumerate().filter(|(i, _)| !applied_log.repeats[*i]) {
        matched.add(history, applied_log, i).map_err(|broken| broken.into_violation("write", entry.seen))?;
    }

    for (op, position) in history.ops.iter().zip(&matched.positions) {
        let Some(response) = &op.response else { continue };
        check_response(history, applied_log, op, *position)
            .map_err(|broken| broken.into_violation("write", response.at))?;
    }

    count(history, &matched.positions, checked);
    Ok(matched)
}

impl Matched {
    /// Adds the entry `i` (from 0).
    fn add(&mut self, history: &History, applied_log: &AppliedLog, i: usize) -> Result<(), Broken> {
        let entry = &history.log[i];
        let index = i + 1;
        let command = &entry.command;

        let o = match (command, history.request_of(entry)) {
            (ModelCommand::Member(_), _) => return Ok(()),
            // The model has no command for a downgrade.
            (ModelCommand::Nothing, Some(o))
                if matches!(history.ops[o].request, Request::Downgrade { .. }) =>
            {
                return Ok(());
            }
            (_, Some(o)) => o,
            // If users change during a login, its entry is refused and the login is proposed again.
            (ModelCommand::Login { .. }, None) if is_refused(applied_log, i) => return Ok(()),
            (ModelCommand::Login { user, .. }, None) => {
                self.login_of(history, applied_log, i).ok_or_else(|| {
                    broken!(
                        "token-has-login",
                        "entry {index} creates a token for {user} without a login request"
                    )
                })?
            }
            (ModelCommand::Expire { term, .. }, None) => {
                self.expiries.extend((*term == entry.term).then_some(i));
                return Ok(());
            }
            (ModelCommand::Request(Request::AlarmSet { activate: false, .. }), None)
                if history.bounds.frees_space =>
            {
                return Ok(());
            }
            (ModelCommand::Request(request), None) => {
                return Err(broken!("entry-has-request", "entry {index} belongs to no request: {request:?}"));
            }
            (_, None) => return Ok(()),
        };

        let op = &history.ops[o];
        if !is_entry_of(history, applied_log, op, entry) {
            return Err(broken!(
                "entry-contains-request",
                "entry {index} is {command:?} by {:?}, but its id is that of {:?} by {:?}",
                entry.by,
                op.request,
                op.credentials
            ));
        }
        if let Some(first) = self.positions[o].replace(index) {
            return Err(broken!(
                "request-applies-once",
                "{:?} has the entries {first} and {index}",
                op.request
            ));
        }
        Ok(())
    }

    /// The login for which the entry `i` creates a token. Nodes do not report that, but a token names its entry. Logins
    /// of one user that have received none cannot be told apart, so each entry uses up one of these.
    fn login_of(&self, history: &History, applied_log: &AppliedLog, i: usize) -> Option<usize> {
        let entry = &history.log[i];
        let logins = || {
            let of_run = history
                .ops
                .iter()
                .enumerate()
                .filter(|(o, op)| op.run == entry.run && self.positions[*o].is_none());
            of_run.filter(|(_, op)| is_entry_of(history, applied_log, op, entry))
        };

        let with_token = logins().find(|(_, op)| is_predicted(applied_log, op, i));
        with_token.or_else(|| logins().find(|(_, op)| is_open(op))).map(|(o, _)| o)
    }
}

/// Checks the response to a request, whose entry ends at `position` if it has one.
fn check_response(
    history: &History,
    applied_log: &AppliedLog,
    op: &Op,
    position: Option<usize>,
) -> Result<(), Broken> {
    let response = op.response.as_ref().expect("the caller has found it");
    let answers = || {
        format!(
            "{} answers {} with {}",
            history.names.of(op.member),
            describe::request(&op.request),
            describe::response(&response.result)
        )
    };
    let is_from_log = has_result_from_log(op, history.bounds.txn_ops_max);

    let Some(position) = position else {
        if is_from_log && !auth::is_refused_early(op) {
            return Err(broken!(
                "acknowledged-write-in-log",
                "{}, but the request is not in the log",
                answers()
            ));
        }
        return Ok(());
    };

    // NOSPACE is a definite refusal: if the request has an entry, that entry has changed nothing.
    let has_no_space = response.result == Err(Status::NoSpace);
    if is_open(op) && !has_no_space {
        return Ok(());
    }
    if !is_from_log && !has_no_space {
        return Err(broken!("refused-write-not-in-log", "{}, but it is entry {position}", answers()));
    }
    if response.applied < position as u64 {
        return Err(broken!(
            "response-after-entry",
            "{} with entry {} applied, but it is entry {position}",
            answers(),
            response.applied
        ));
    }
    if !is_predicted(applied_log, op, position - 1) {
        let expected = applied_log.expected[position - 1].as_ref().map(|expected| &expected.result);
        return Err(broken!(
            "write-matches-model",
            "the response to {:?} is {:?}, but entry {position} predicts {expected:?}",
            op.request,
            response.result
        ));
    }
    Ok(())
}

/// Whether a request has the response that the model predicts for the entry `i`.
fn is_predicted(applied_log: &AppliedLog, op: &Op, i: usize) -> bool {
    let (Some(expected), Some(response)) = (&applied_log.expected[i], &op.response) else { return false };
    expected.agrees(&op.request, &response.result)
}

fn is_refused(applied_log: &AppliedLog, i: usize) -> bool {
    applied_log.expected[i].as_ref().is_some_and(|expected| expected.result.is_err())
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

/// Whether an entry follows the arrival of this request, and contains it. The proposer fills in lease ids and raises
/// TTLs that are too small.
fn is_entry_of(history: &History, applied_log: &AppliedLog, op: &Op, entry: &LogEntry) -> bool {
    if !goes_through_log(&op.request) || !auth::may_be_from(&applied_log.model, op, entry) {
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
