//! Compares simple tokens with the true time: a member refuses a token whose TTL has passed since its last use there.

use holdfast_core::boundary::StreamOp;
use holdfast_core::request::{Credentials, Secret};

use super::{AppliedLog, Violation};
use crate::history::{History, Moment, Op, StreamMessage};
use crate::oracle::auth::EntryUser;

const SECOND_NS: f64 = 1e9;

pub fn check(history: &History, applied_log: &AppliedLog, own_floors: &[usize]) -> Result<(), Violation> {
    for (op, own_floor) in history.ops.iter().zip(own_floors) {
        let (Credentials::Token(token), Some(arrived), Some(response)) =
            (&op.credentials, op.arrived, &op.response)
        else {
            continue;
        };
        let end = applied_log.model.position().min(response.applied as usize);
        if response.result.is_err() || !needs_user(applied_log, op, *own_floor, end) {
            continue;
        }
        let Some(used) = last_use(history, applied_log, op, token, arrived) else { continue };
        let idle_ns = arrived.at_ns.saturating_sub(used.at_ns) as f64;
        let limit_ns = history.bounds.token_ttl_ns as f64 / (1.0 - history.bounds.drift);
        if idle_ns > limit_ns + history.bounds.token_slack_ns as f64 {
            let what = format!(
                "m{} accepts a token for {:?} that was last used there {:.1} s ago and lasts {:.1} s",
                op.member,
                op.request,
                idle_ns / SECOND_NS,
                history.bounds.token_ttl_ns as f64 / SECOND_NS
            );
            return Err(Violation { check: "permission", what, at: response.at });
        }
    }
    Ok(())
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
