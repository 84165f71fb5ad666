//! Compares leases with the true time: none expires early, and each expires in the end.

use holdfast_core::base::LeaseId;
use holdfast_core::internal::command::LeaseCheckpoint;
use holdfast_core::request::{Request, Response};

use super::matching::Matched;
use super::{AppliedLog, Checked, lease_elections};
use crate::checks::Violation;
use crate::history::{History, Leadership, Moment, Op};
use crate::oracle::model::ModelCommand;

/// Precision of a member's clock: a tick, and the turn that handles it.
const GRAIN_NS: f64 = 1e6;
const SECOND_NS: f64 = 1e9;
/// Longest time from the end of a lease to the entry that expires it, without faults.
const EXPIRY_NS: f64 = 2e9;

/// A moment from which a lease had its whole TTL again, and the request that proves it.
struct Renewal {
    id: LeaseId,
    ttl: i64,
    /// When the client sent the request. The lease was renewed at this moment or later.
    call: Moment,
    /// When the response arrived.
    answered: Moment,
    /// The lease was found between the log positions `floor` and `committed`.
    floor: usize,
    committed: usize,
    /// The position of the grant, if this is the grant.
    granted: Option<usize>,
}

pub fn check(
    history: &History,
    applied_log: &AppliedLog,
    matched: &Matched,
    floors: &[usize],
    checked: &mut Checked,
) -> Result<(), Violation> {
    let renewals = renewals(history, matched, floors);
    check_not_early(history, applied_log, &matched.expiries, &renewals, checked)?;
    check_remaining_ttls(history, applied_log, &renewals, checked)?;
    check_remaining(history, &renewals)?;
    check_on_time(history, applied_log)?;
    lease_elections::check(history, applied_log)?;
    check_expired(history, applied_log)
}

/// Acknowledged grants and keep-alives. If a keep-alive found no lease, its TTL is 0 and guarantees nothing.
fn renewals(history: &History, matched: &Matched, floors: &[usize]) -> Vec<Renewal> {
    let mut renewals = Vec::new();
    for ((op, position), floor) in history.ops.iter().zip(&matched.positions).zip(floors) {
        let Some(response) = &op.response else { continue };
        let (Ok(Response::LeaseGrant { id, ttl, .. }) | Ok(Response::LeaseKeepAlive { id, ttl, .. })) =
            &response.result
        else {
            continue;
        };
        renewals.push(Renewal {
            id: *id,
            ttl: *ttl,
            call: op.call,
            answered: response.at,
            floor: *floor,
            committed: response.committed as usize,
            granted: *position,
        });
    }
    renewals
}

/// No lease expires before its TTL has passed since the client sent its last acknowledged renewal, measured with the
/// slowest clock that the run allows.
fn check_not_early(
    history: &History,
    applied_log: &AppliedLog,
    expiries: &[usize],
    renewals: &[Renewal],
    checked: &mut Checked,
) -> Result<(), Violation> {
    for i in expiries {
        let entry = &history.log[*i];
        let ModelCommand::Expire { id, granted, .. } = &entry.command else { continue };
        let granted = *granted as usize;
        if applied_log.model.at(*i).lease_granted_at(*id) != Some(granted) {
            continue;
        }
        let of_lease = renewals_of(applied_log, renewals, *id, granted);
        for renewal in of_lease.filter(|renewal| renewal.call.seq <= entry.seen.seq) {
            checked.leases += 1;
            let floor = renewal.ttl as f64 * SECOND_NS * history.bounds.shortest_share() - GRAIN_NS;
            let age_ns = entry.seen.at_ns.saturating_sub(renewal.call.at_ns) as f64;
            if age_ns < floor {
                let what = format!(
                    "lease {id} of {} s expired (entry {}) {:.3} s after a renewal that was sent at \
                     {:.3} s and acknowledged at {:.3} s",
                    renewal.ttl,
                    i + 1,
                    age_ns / SECOND_NS,
                    renewal.call.at_ns as f64 / SECOND_NS,
                    renewal.answered.at_ns as f64 / SECOND_NS
                );
                return Err(Violation {
                    check: "lease_early",
                    rule: "lease-lasts-its-ttl",
                    what,
                    at: entry.seen,
                });
            }
        }
    }
    Ok(())
}

/// Checks the remaining TTLs that checkpoints write to the log. Each is less than the TTL of the lease, or no
/// checkpoint would be needed, and no less than the acknowledged renewals guarantee: otherwise the next leader expires
/// the lease early.
fn check_remaining_ttls(
    history: &History,
    applied_log: &AppliedLog,
    renewals: &[Renewal],
    checked: &mut Checked,
) -> Result<(), Violation> {
    for (i, entry) in history.log.iter().enumerate() {
        let ModelCommand::Checkpoint { term, items } = &entry.command else { continue };
        if applied_log.repeats[i] || *term != entry.term {
            continue;
        }
        let before = applied_log.model.at(i);
        for LeaseCheckpoint { id, granted, left_s } in items.iter().filter(|item| item.left_s > 0) {
            let granted = granted.0 as usize;
            let Some(ttl) = before.lease(*id).filter(|_| before.lease_granted_at(*id) == Some(granted))
            else {
                continue;
            };
            let of_lease = renewals_of(applied_log, renewals, *id, granted);
            let least_ns = of_lease
                .filter(|renewal| renewal.answered.seq < entry.seen.seq)
                .map(|renewal| {
                    let passed = entry.seen.at_ns.saturating_sub(renewal.call.at_ns) as f64;
                    renewal.ttl as f64 * SECOND_NS - passed * history.bounds.fastest_rate() - GRAIN_NS
                })
                .fold(0.0, f64::max);
            checked.leases += 1;
            if *left_s >= ttl || (*left_s as f64) * SECOND_NS < least_ns {
                let what = format!(
                    "entry {} records {left_s} s as the remaining TTL of lease {id} of {ttl} s, but the \
                     renewals guarantee {:.3} s",
                    i + 1,
                    least_ns / SECOND_NS
                );
                return Err(Violation {
                    check: "lease_checkpoint",
                    rule: "recorded-ttl",
                    what,
                    at: entry.seen,
                });
            }
        }
    }
    Ok(())
}

/// Renewals of the lease `id` that was granted at `granted`. A renewal that may have found another lease with the same
/// id is left out.
fn renewals_of<'a>(
    applied_log: &AppliedLog,
    renewals: &'a [Renewal],
    id: LeaseId,
    granted: usize,
) -> impl Iterator<Item = &'a Renewal> {
    renewals.iter().filter(move |renewal| {
        renewal.id == id
            && match renewal.granted {
                Some(position) => position == granted,
                None => {
                    let end = renewal.committed.min(applied_log.model.position());
                    applied_log.model.grants_within(id, renewal.floor..=end).eq([granted])
                }
            }
    })
}

/// The remaining TTL in a TimeToLive response lies between what the renewals guarantee and the whole TTL. It is -1 if
/// there is no such lease, and `order` checks that.
fn check_remaining(history: &History, renewals: &[Renewal]) -> Result<(), Violation> {
    for op in &history.ops {
        let Some(response) = &op.response else { continue };
        let Ok(Response::LeaseTimeToLive { id, ttl, granted_ttl, .. }) = &response.result else { continue };
        // A new leader adds an election timeout to the TTL of each lease.
        let added_ns = history.bounds.election_ns + history.bounds.backlog_ns;
        let limit = *granted_ttl + 1 + added_ns.div_ceil(1_000_000_000) as i64;
        let minimum = renewals
            .iter()
            .filter(|r| r.id == *id && r.ttl == *granted_ttl && r.answered.seq < op.call.seq)
            .map(|r| {
                let passed = (response.at.at_ns - r.call.at_ns) as f64 * history.bounds.fastest_rate();
                ((r.ttl as f64 * SECOND_NS - passed - GRAIN_NS) / SECOND_NS).floor() as i64
            })
            .max();
        // An expired lease that is still to be revoked has 0 or less.
        if *ttl > limit || minimum.is_some_and(|minimum| minimum > 0 && *ttl < minimum) {
            let what = format!(
                "lease {id} of {granted_ttl} s has a remaining TTL of {ttl} s, which must be between \
                 {minimum:?} and {limit}"
            );
            return Err(Violation { check: "lease_remaining", rule: "reported-ttl", what, at: response.at });
        }
    }
    Ok(())
}

/// Without faults, a lease that expires does so on time: a renewal extends it by one TTL and no more, and so does a
/// change of leader.
fn check_on_time(history: &History, applied_log: &AppliedLog) -> Result<(), Violation> {
    let settled_ns = history.settled_ns();
    let elections: Vec<Moment> =
        history.leaderships.iter().map(|leadership| led_since(history, leadership)).collect();
    for (id, from, until, ttl) in applied_log.model.ended_leases() {
        let ended = history.log[until - 1].seen;
        if ended.at_ns < settled_ns {
            continue;
        }
        let full_ttl_requests = full_ttl_requests(history, id).map(|op| match &op.response {
            Some(response) => response.at,
            // Messages may have been delayed until faults stopped, and the renewal with them.
            None => op.call.max(Moment { at_ns: settled_ns, ..op.call }),
        });
        let last_renewal = full_ttl_requests
            .chain(elections.iter().copied())
            .filter(|at| at.seq < ended.seq)
            .map(|at| at.at_ns)
            .max();
        let grant = &history.log[from - 1];
        let renewed_ns = last_renewal.unwrap_or(0).max(grant.led_ns.unwrap_or(grant.seen.at_ns));
        let ttl_ns = ttl as f64 * SECOND_NS + history.bounds.election_ns as f64;
        let lasts_ns = ttl_ns / (1.0 - history.bounds.drift) + history.suspended_ns(renewed_ns) as f64;
        let due_ns = (renewed_ns as f64 + lasts_ns).max(settled_ns as f64);
        // A leader cannot revoke leases while it transfers its leadership, which fails after an election timeout.
        let transfers = history.ops.iter().filter(|op| {
            let is_over = op.response.as_ref().is_some_and(|response| response.at.at_ns < renewed_ns);
            matches!(op.request, Request::MoveLeader { .. } | Request::HandOver)
                && op.call.at_ns < ended.at_ns
                && !is_over
        });
        let transfers_ns = transfers.count() as f64 * history.bounds.election_ns as f64;
        let end_ns_max = due_ns + EXPIRY_NS + transfers_ns + history.bounds.backlog_ns as f64;
        if ended.at_ns as f64 > end_ns_max {
            let what = format!(
                "lease {id} of {ttl} s ended {:.1} s after its last renewal or the last election (entry {until}); \
                 its TTL, elections, transfers and other leases allow {:.1} s",
                (ended.at_ns - renewed_ns) as f64 / SECOND_NS,
                (end_ns_max - renewed_ns as f64) / SECOND_NS
            );
            return Err(Violation { check: "lease_late", rule: "lease-ends-on-time", what, at: ended });
        }
    }
    Ok(())
}

/// When a new leader gave each lease its deadline: as soon as it had applied the first entry of its term.
pub(super) fn led_since(history: &History, leadership: &Leadership) -> Moment {
    let first = history.log.iter().find(|entry| entry.term == leadership.term);
    let applied_ns = first.and_then(|entry| entry.led_ns).unwrap_or_default();
    Moment { at_ns: leadership.at.at_ns.max(applied_ns), ..leadership.at }
}

/// Requests that may have given a lease its whole TTL again.
fn full_ttl_requests(history: &History, id: LeaseId) -> impl Iterator<Item = &Op> {
    history.ops.iter().filter(move |op| match &op.request {
        Request::LeaseKeepAlive { id: kept } => *kept == id,
        Request::LeaseGrant(grant) => match op.response.as_ref().map(|response| &response.result) {
            Some(Ok(Response::LeaseGrant { id: granted, .. })) => *granted == id,
            _ => grant.id == id || grant.id == LeaseId(0),
        },
        _ => false,
    })
}

/// A lease that was not renewed after faults stopped is gone at the end of the run.
fn check_expired(history: &History, applied_log: &AppliedLog) -> Result<(), Violation> {
    let end = applied_log.model.at(applied_log.model.position());
    for id in end.leases() {
        let ttl = end.lease(id).expect("the lease is in the list");
        let last_renewal = full_ttl_requests(history, id)
            .map(|op| op.response.as_ref().map_or(op.call, |response| response.at))
            .max()
            .unwrap_or_default()
            .max(history.recovery_since)
            .max(history.waited_until);
        let slack_ns = history.bounds.expiry_slack_ns + history.bounds.backlog_ns;
        let limit = ttl as f64 * SECOND_NS / (1.0 - history.bounds.drift) + slack_ns as f64;
        let age_ns = history.end.at_ns.saturating_sub(last_renewal.at_ns) as f64;
        if age_ns > limit {
            let what = format!(
                "lease {id} of {ttl} s still exists {:.1} s after its last renewal; its TTL and \
                 the recovery allow {:.1} s",
                age_ns / SECOND_NS,
                limit / SECOND_NS
            );
            return Err(Violation {
                check: "lease_late",
                rule: "lease-ends-after-faults",
                what,
                at: history.end,
            });
        }
    }
    Ok(())
}
