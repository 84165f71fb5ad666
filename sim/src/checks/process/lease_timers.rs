//! A leader gives inherited leases their time, revokes expired ones as fast as its limits allow, and records the
//! remaining time of the others. `checks::deadlines` follows the renewals.

use std::collections::{BTreeMap, VecDeque};

use holdfast_core::base::{Instant, LeaseId, LogIndex};
use holdfast_core::boundary::{Effect, Note};
use holdfast_core::lease::LeaseRecord;
use holdfast_core::raft::Payload;

use super::{After, Monitor, Verdict, require};
use crate::checks::cluster::timeouts::REVOCATION_RETRY_NS;
use crate::plan::SECOND;
use crate::world::boot::TTL_MIN_S;

/// The time for which `Sizes::window_revokes_max` counts.
const WINDOW_NS: u64 = SECOND / 2;

/// The timers of the current term.
#[derive(Debug, Default)]
pub struct LeaseTimers {
    /// The proposed revocations, with the grant of the lease and the time.
    pending: BTreeMap<LeaseId, (Option<LogIndex>, Instant)>,
    /// The times of those in the last window.
    recent: VecDeque<Instant>,
    /// When the leader last had an entry to apply.
    busy_at: Instant,
}

impl LeaseTimers {
    fn forget_ended(&mut self, after: &After<'_>) {
        let now = after.turn.now;
        let leases = &after.turn.node.state().leases;
        self.pending.retain(|id, (granted, at)| {
            leases.granted(*id) == *granted && now.since_ns(*at) < REVOCATION_RETRY_NS
        });
        self.recent.retain(|at| now.since_ns(*at) < WINDOW_NS);
    }

    fn check_lease(&self, after: &After<'_>, lease: &LeaseRecord) -> Verdict {
        let turn = after.turn;
        let sizes = &after.plan.sizes;
        let id = lease.id;
        let Some(deadline) = turn.node.lease_deadline(id) else { return Ok(()) };
        if deadline <= turn.now {
            let is_limited = self.pending.len() >= sizes.pending_revokes_max as usize
                || self.recent.len() >= sizes.window_revokes_max as usize;
            require!(
                "lease_late",
                is_limited || self.pending.contains_key(&id),
                "does not revoke the expired lease {id}"
            );
        } else if let Some(interval_ns) = after.env.plan.settings.lease_checkpoint_ns
            && turn.node.state().leases.len() <= sizes.checkpointed_leases_max as usize
        {
            // A lease needs no checkpoint while its time, in whole seconds, is its TTL.
            let has_aged = deadline.since_ns(turn.now) + interval_ns + SECOND <= ttl_ns(lease);
            let is_due = has_aged && recorded_ns(lease) > interval_ns;
            let is_idle = turn.now.since_ns(self.busy_at) > interval_ns;
            require!("lease_checkpoint", !(is_due && is_idle), "does not record the time of lease {id}");
        }
        Ok(())
    }
}

impl Monitor for LeaseTimers {
    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        let Effect::Note(Note::LeaseExpired { id }) = effect else { return Ok(()) };
        let turn = after.turn;
        let sizes = &after.plan.sizes;
        let id = LeaseId(*id);
        self.forget_ended(after);
        let earlier = self.pending.insert(id, (turn.node.state().leases.granted(id), turn.now));
        require!("busy", earlier.is_none(), "revokes lease {id} again without a pause");
        self.recent.push_back(turn.now);
        // The last half second may overlap two of the leader's windows.
        let is_within_limits = self.pending.len() <= sizes.pending_revokes_max as usize
            && self.recent.len() <= 2 * sizes.window_revokes_max as usize;
        require!("busy", is_within_limits, "revokes more leases than its limits allow");
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        if !turn.gauges.is_leader {
            return Ok(());
        }
        let state = turn.node.state();
        // etcd does not record which entry has granted a lease, so two leases with one id look alike.
        if !after.has_led() || after.plan.runs_etcd {
            *self = LeaseTimers { busy_at: turn.now, ..LeaseTimers::default() };
            return Ok(());
        }
        if after.before.applied < turn.gauges.last_index {
            self.busy_at = turn.now;
        }
        if after.before.applied < turn.gauges.applied
            && state.applied_term.0 == turn.gauges.term
            && matches!(after.env.history.log[turn.gauges.applied as usize - 1].payload, Payload::Empty)
        {
            check_inherited(after)?;
        }
        if turn.has_tick && !after.may_have_dropped() && !turn.node.is_applying() {
            self.forget_ended(after);
            state.leases.iter(None).try_for_each(|lease| self.check_lease(after, &lease))?;
        }
        Ok(())
    }
}

/// Checks the deadlines of a leader that has just applied the first entry of its term. Each lease has its recorded time
/// and an election timeout. Of many leases, each has the first second from then on that is not full.
fn check_inherited(after: &After<'_>) -> Verdict {
    let turn = after.turn;
    let leases = &turn.node.state().leases;
    let sizes = &after.plan.sizes;
    let per_s_max =
        if leases.len() >= sizes.spread_leases_min as usize { sizes.spread_leases_per_s } else { u32::MAX };
    let mut counts = BTreeMap::<u64, u32>::new();
    let mut skipped_seconds = Vec::new();
    for lease in leases.iter(None) {
        let left_ns = turn.node.lease_deadline(lease.id).map(|deadline| deadline.since_ns(turn.now));
        // The lease has no deadline yet, or may have been renewed already.
        let Some(left_ns) = left_ns.filter(|left_ns| *left_ns != ttl_ns(&lease)) else { return Ok(()) };
        let due_ns = recorded_ns(&lease) + after.election_ns;
        let is_right = left_ns >= due_ns && (left_ns - due_ns).is_multiple_of(SECOND);
        require!("lease_deadline", is_right, "gives lease {} {left_ns} ns instead of {due_ns}", lease.id);
        *counts.entry(left_ns / SECOND).or_default() += 1;
        skipped_seconds.push(due_ns / SECOND..left_ns / SECOND);
    }
    let is_spread = counts.values().all(|count| *count <= per_s_max)
        && skipped_seconds.into_iter().flatten().all(|second| counts.get(&second) == Some(&per_s_max));
    require!(
        "lease_deadline",
        is_spread || turn.node.is_applying(),
        "spreads deadlines wrongly over seconds: {counts:?}"
    );
    Ok(())
}

fn ttl_ns(lease: &LeaseRecord) -> u64 {
    lease.ttl_s.max(TTL_MIN_S).unsigned_abs() * SECOND
}

/// The time that a lease has according to the log.
fn recorded_ns(lease: &LeaseRecord) -> u64 {
    if lease.remaining_s > 0 { lease.remaining_s.unsigned_abs() * SECOND } else { ttl_ns(lease) }
}
