//! Where there is no fault, greedy clients cause no election, no early expiry, and no refusal of a modest client.
//!
//! No run may have an alarm without a reason (`cluster/quotas.rs`), so alarms need no rule here.

use holdfast_core::request::{Request, Response};
use holdfast_scenarios::is_unknown;

use super::matching::is_overload;
use super::{AppliedLog, Checked};
use crate::checks::Violation;
use crate::describe;
use crate::history::{History, Op};
use crate::oracle::model::ModelCommand;
use crate::plan::SECOND;
use crate::workload::greedy::{LEASES, is_modest};

/// Longest time until the response to a modest request. It takes up to three round trips between distant members.
const RESPONSE_NS_MAX: u64 = 2 * SECOND;

/// A renewal that is sent this long before the entry of an expiry has reached the leader in time.
const RENEWAL_NS_MAX: u64 = SECOND;

pub(super) fn check(
    history: &History,
    applied_log: &AppliedLog,
    expiries: &[usize],
    checked: &mut Checked,
) -> Result<(), Violation> {
    if !history.bounds.is_calm {
        return Ok(());
    }
    // The cluster has started when each member has published its name. The last power loss is a fault.
    let mut published =
        history.log.iter().filter(|entry| matches!(entry.command, ModelCommand::Publish { .. }));
    let start = published.nth(history.ids.len() - 1).map_or(0, |entry| entry.seen.seq);
    let end = history.runs.iter().filter_map(|run| run.until).min().unwrap_or(history.end).seq;
    let is_calm = |seq: u64| (start..end).contains(&seq);
    // A single member publishes its name in the turn of its first election.
    if let Some(leadership) = history.leaderships.iter().skip(1).find(|leadership| is_calm(leadership.at.seq))
    {
        let what = format!("there is no fault, but an election for term {}", leadership.term);
        return Err(Violation {
            check: "calm_election",
            rule: "no-election-without-fault",
            what,
            at: leadership.at,
        });
    }
    for op in history.ops.iter().filter(|op| is_calm(op.call.seq) && is_modest(&op.request)) {
        checked.modest += 1;
        check_served(history, op)?;
    }
    expiries.iter().try_for_each(|i| check_expiry(history, applied_log, *i))
}

fn check_served(history: &History, op: &Op) -> Result<(), Violation> {
    let at = op.response.as_ref().map_or(history.end, |response| response.at);
    let took_ns = at.at_ns - op.call.at_ns;
    let result = op.response.as_ref().map(|response| &response.result);
    let is_refused = matches!(result, Some(Err(status)) if is_overload(*status) || is_unknown(*status));
    if !is_refused && took_ns <= RESPONSE_NS_MAX {
        return Ok(());
    }
    let request = describe::request(&op.request);
    let seconds = took_ns as f64 / SECOND as f64;
    let result = result.map_or("nothing".to_owned(), describe::response);
    let what = format!(
        "there is no fault, but {} answers {request} after {seconds:.3} s with {result}; it is due in {} s",
        history.names.of(op.member),
        RESPONSE_NS_MAX / SECOND
    );
    Err(Violation { check: "calm_service", rule: "modest-request-in-time", what, at })
}

/// A lease of the greedy client lasts for its TTL after each renewal that was sent, even if that has no response yet.
fn check_expiry(history: &History, applied_log: &AppliedLog, i: usize) -> Result<(), Violation> {
    let entry = &history.log[i];
    let ModelCommand::Expire { id, .. } = entry.command else { return Ok(()) };
    let Some(ttl) = applied_log.model.at(i).lease(id).filter(|_| LEASES.contains(&id.0)) else {
        return Ok(());
    };
    let ttl_ns = (ttl as f64 * SECOND as f64 * history.bounds.shortest_share()) as u64;
    let is_ignored = |op: &&Op| {
        let result = op.response.as_ref().map(|response| (response.at, &response.result));
        // It has arrived before the lease was granted.
        let is_early =
            matches!(result, Some((at, Ok(Response::LeaseKeepAlive { ttl: 0, .. }))) if at < entry.seen);
        let age_ns = entry.seen.at_ns.saturating_sub(op.call.at_ns);
        op.request == Request::LeaseKeepAlive { id }
            && !is_early
            && (RENEWAL_NS_MAX..ttl_ns).contains(&age_ns)
    };
    let Some(renewal) = history.ops.iter().find(is_ignored) else { return Ok(()) };
    let seconds = (entry.seen.at_ns - renewal.call.at_ns) as f64 / SECOND as f64;
    let what = format!(
        "there is no fault, but lease {id} of {ttl} s expires {seconds:.3} s after a renewal was sent"
    );
    Err(Violation { check: "calm_expiry", rule: "renewed-lease-stays", what, at: entry.seen })
}
