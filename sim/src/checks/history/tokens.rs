//! Compares simple tokens with the true time: a member refuses a token whose TTL has passed since its last use there,
//! and accepts one that it must still have.

use holdfast_core::Status;
use holdfast_core::boundary::StreamOp;
use holdfast_core::request::{Credentials, Request, Secret};

use super::AppliedLog;
use crate::checks::Violation;
use crate::history::{History, Moment, Op, StreamMessage};
use crate::oracle::auth::EntryUser;

const SECOND_NS: f64 = 1e9;

/// A request waits at least so long for the entry of its token, by the clock of its member.
/// Source: etcd 3.7.4 server/config/config.go (ReqTimeout).
const PATIENCE_NS: f64 = 5e9;

pub fn check(history: &History, applied_log: &AppliedLog, own_floors: &[usize]) -> Result<(), Violation> {
    for (op, own_floor) in history.ops.iter().zip(own_floors) {
        let (Credentials::Token(token), Some(arrived), Some(response)) =
            (&op.credentials, op.arrived, &op.response)
        else {
            continue;
        };
        if response.result == Err(Status::InvalidAuthToken) {
            let refusal = Refusal { run: op.run, arrived, at: response.at, applied: response.applied };
            check_refusal(history, applied_log, token, refusal)?;
        }
        // A member that has missed `auth enable` catches up before it takes a client for an anonymous one.
        if response.result == Err(Status::UserEmpty)
            && matches!(op.request, Request::Put(_) | Request::DeleteRange(_))
            && applied_log.model.token(token).is_some_and(|period| period.until as u64 > response.applied)
            && !has_lost_patience(history, arrived, response.at)
        {
            let what = format!("{} ignores the valid token of {:?}", history.names.of(op.member), op.request);
            return Err(Violation { check: "permission", rule: "token-not-ignored", what, at: response.at });
        }
        let end = applied_log.model.position().min(response.applied as usize);
        if response.result.is_err() || !needs_user(applied_log, op, *own_floor, end) {
            continue;
        }
        let Some(used) = last_use(history, applied_log, op, token, arrived) else { continue };
        let idle_ns = arrived.at_ns.saturating_sub(used.at_ns) as f64;
        let limit_ns = history.bounds.token_ttl_ns as f64 / (1.0 - history.bounds.drift);
        if idle_ns > limit_ns + history.bounds.token_slack_ns as f64 {
            let what = format!(
                "{} accepts a token for {:?} that was last used there {:.1} s ago and lasts {:.1} s",
                history.names.of(op.member),
                op.request,
                idle_ns / SECOND_NS,
                history.bounds.token_ttl_ns as f64 / SECOND_NS
            );
            return Err(Violation { check: "permission", rule: "idle-token-expires", what, at: response.at });
        }
    }
    Ok(())
}

/// Whether a member may have stopped waiting for the entry of a token by the moment `at`.
pub(super) fn has_lost_patience(history: &History, arrived: Moment, at: Moment) -> bool {
    (at.at_ns - arrived.at_ns) as f64 * history.bounds.fastest_rate() >= PATIENCE_NS
}

/// A process run refuses a token.
#[derive(Clone, Copy)]
pub(super) struct Refusal {
    pub run: usize,
    pub arrived: Moment,
    pub at: Moment,
    /// The last entry that it had applied by then.
    pub applied: u64,
}

/// Checks that a refused token was never issued, was revoked, may have expired, or is one that the process has missed.
pub(super) fn check_refusal(
    history: &History,
    applied_log: &AppliedLog,
    token: &Secret,
    Refusal { run, arrived, at, applied }: Refusal,
) -> Result<(), Violation> {
    let Some(period) = applied_log.model.token(token) else { return Ok(()) };
    let rate = history.bounds.fastest_rate();
    let skipped = history.skipped.iter().filter(|skipped| skipped.run == run && skipped.at < at);
    let is_missed =
        skipped.map(|skipped| skipped.through).max().is_none_or(|last| last >= period.from as u64);
    if is_missed || has_lost_patience(history, arrived, at) || period.until as u64 <= applied {
        return Ok(());
    }
    // The token lasts from its entry on, and from each request that has certainly found it valid.
    let ttl_ns = (history.bounds.token_ttl_ns as f64 / rate) as u64;
    let mut valid_until_ns = history.log[period.from - 1].seen.at_ns + ttl_ns;
    let credentials = Credentials::Token(token.clone());
    for op in history.ops.iter().filter(|op| op.run == run && op.credentials == credentials) {
        if let (Some(used), Some(response)) = (op.arrived, &op.response)
            && response.result.is_ok()
            && response.at.at_ns < valid_until_ns.min(arrived.at_ns)
        {
            valid_until_ns = valid_until_ns.max(used.at_ns + ttl_ns);
        }
    }
    // Clocks round their times.
    if at.at_ns + 1_000 >= valid_until_ns {
        return Ok(());
    }
    let what = format!(
        "{} refuses the token of entry {}, which is valid there for another {:.3} s",
        history.names.of(history.runs[run].member),
        period.from,
        (valid_until_ns - at.at_ns) as f64 / SECOND_NS
    );
    Err(Violation { check: "permission", rule: "token-lasts-its-ttl", what, at })
}

/// Whether a request without credentials is refused at every position that its member can have had.
fn needs_user(applied_log: &AppliedLog, op: &Op, from: usize, to: usize) -> bool {
    let is_refused = |position: usize| {
        applied_log.model.at(position).refusal(&EntryUser::default(), &op.request).is_some()
    };
    (from..=to).all(|position| applied_log.model.accounts_at(position).is_enabled && is_refused(position))
}

/// The last moment before `now` at which the run of the member that responds to `op` may have renewed the token.
/// `None`: it may not have had the token before.
fn last_use(
    history: &History,
    applied_log: &AppliedLog,
    op: &Op,
    token: &Secret,
    now: Moment,
) -> Option<Moment> {
    let created_at = applied_log.model.token(token)?.from as u64;
    let of_run = || history.ops.iter().filter(|other| other.run == op.run);
    let responses = of_run().filter_map(|other| other.response.as_ref());
    let known = responses.filter(|response| response.applied >= created_at && response.at.seq < now.seq);
    let first = known.map(|response| response.at).min()?;
    let has_token =
        |credentials: &Credentials| matches!(credentials, Credentials::Token(other) if other == token);
    let calls = of_run().filter(|other| has_token(&other.credentials)).filter_map(|other| other.arrived);
    let streams = history.streams.iter().filter(|stream| {
        let is_opened = |message: &StreamMessage| match message {
            StreamMessage::Op(StreamOp::Open { credentials }) => has_token(credentials),
            _ => false,
        };
        stream.run == op.run && stream.messages.iter().any(|(_, message)| is_opened(message))
    });
    let message = streams.flat_map(|stream| stream.messages.iter().map(|(at, _)| *at));
    calls.chain(message).filter(|at| at.seq < now.seq).chain([first]).max()
}
